"""Lets the scenarios call the Python client. Each line of stdin is a request, and runs at once.

usage: driver.py blocking|asyncio
"""

import asyncio
import dataclasses
import inspect
import json
import os
import sys
import threading
import time

import paxos_client

IS_BLOCKING = sys.argv[1] == "blocking"
CLIENTS = {}
LOCKS = []
OUTPUT = threading.Lock()


def send(**fields):
    with OUTPUT:
        print(json.dumps(fields, default=dataclasses.asdict), flush=True)


def note(request, word, lock):
    LOCKS.append(lock)
    with open(request["log"], "a") as log:
        log.write(f"{word} {lock.token}\n")


def begin(request):
    """Calls the method of a request. Its result may be an iterator or a coroutine."""
    target = CLIENTS[request["client"]]
    if "of" in request:
        kind, name = request["of"]
        target = getattr(target, kind)(name)
    return getattr(target, request["method"])(*request["arguments"], **request["options"])


def run_blocking(request):
    result = begin(request)
    if request["method"] == "lock":
        with result as lock:
            note(request, "enter", lock)
            lock.wait_for_loss(request["seconds"])
            note(request, "leave", lock)
        return lock.token
    if inspect.isgenerator(result):
        for item in result:
            send(id=request["id"], item=item)
    return result


async def run_async(request):
    result = begin(request)
    if request["method"] == "lock":
        async with result as lock:
            note(request, "enter", lock)
            try:
                await asyncio.sleep(request["seconds"])
            finally:
                note(request, "leave", lock)
        return lock.token
    if inspect.isasyncgen(result):
        async for item in result:
            send(id=request["id"], item=item)
    return await result


def connect(request):
    kind = paxos_client.Client if IS_BLOCKING else paxos_client.AsyncClient
    CLIENTS[request["client"]] = kind(*request["arguments"], **request["options"])


def fill_pools(loop, pipe):
    for _ in range(0 if IS_BLOCKING else 40):
        loop.call_soon_threadsafe(loop.run_in_executor, None, open, pipe)


def move_date(seconds):
    now = time.time
    time.time = lambda: now() + seconds


def serve(request, loop):
    try:
        if request["method"] == "connect":
            result = connect(request)
        elif request["method"] == "is_last_lock_lost":
            result = LOCKS[-1].lost and LOCKS[-1].wait_for_loss()
        elif request["method"] == "fill_pools":
            result = fill_pools(loop, *request["arguments"])
        elif request["method"] == "move_date":
            result = move_date(*request["arguments"])
        elif IS_BLOCKING:
            result = run_blocking(request)
        else:
            result = asyncio.run_coroutine_threadsafe(run_async(request), loop).result()
        send(id=request["id"], result=result)
    except Exception as error:
        send(id=request["id"], error=type(error).__name__, text=str(error),
             **{name: getattr(error, name, None) for name in ("key", "status", "code", "detail")})


def main():
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    for line in sys.stdin:
        threading.Thread(target=serve, args=[json.loads(line), loop], daemon=True).start()
    os._exit(0)


if IS_BLOCKING:
    # At the end of the main thread, Python shuts all executors down.
    threading.Thread(target=main).start()
else:
    main()

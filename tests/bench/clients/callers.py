"""The sides of `benchmark` for Python.

usage: callers.py asyncio|threads PLAN
"""

import asyncio
import importlib
import json
import os
import socket
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, aclosing, closing, contextmanager

import aiohttp
import urllib3
from paxos_client import AsyncClient, Client

PLAN = json.loads(sys.argv[2])
ADDRESS = PLAN["address"]
URL = f"http://{ADDRESS}"
COMMAND_URL = f"{URL}/v1/command"
COMMAND = {"Incr": {"name": "hits", "by": 1}}


def body():
    return json.dumps(COMMAND).encode()


def headers():
    return {"Content-Type": "application/json", "Idempotency-Key": str(uuid.uuid4())}


def raw_command():
    text = json.dumps(COMMAND)
    return (f"POST /v1/command HTTP/1.1\r\nhost: {ADDRESS}\r\ncontent-type: application/json\r\n"
            f"idempotency-key: {uuid.uuid4()}\r\ncontent-length: {len(text)}\r\n\r\n"
            f"{text}").encode()


def raw_watch(after):
    path = f"/v1/events?topic=watched&after={after}"
    return f"GET {path} HTTP/1.1\r\nhost: {ADDRESS}\r\n\r\n".encode()


def raw_reply(answer):
    return json.loads(answer.partition(b"\r\n\r\n")[2])["reply"]


def is_event(line):
    """The raw sides ignore the chunks of HTTP: a node never ends one within a line."""
    return line.startswith(b"data: ") and "topic" in json.loads(line[6:])


@contextmanager
def measured(load, side):
    """The block adds its counts to the list."""
    counts, began, used = [], time.monotonic(), time.process_time()
    yield counts
    rate = sum(counts) / (time.monotonic() - began)
    cost = (time.process_time() - used) / sum(counts)
    print(json.dumps({"load": load, "side": side, "rate": rate, "cost": cost}), flush=True)


async def library_call(name):
    """Returns a function that makes one call with this library alone."""
    if name == "aiohttp":
        http = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=256),
                                     cookie_jar=aiohttp.DummyCookieJar(),
                                     timeout=aiohttp.ClientTimeout())

        async def content():
            async with http.post(COMMAND_URL, data=body(), headers=headers()) as response:
                return await response.read()
    elif name == "pyreqwest":
        http = importlib.import_module("pyreqwest.client").ClientBuilder().no_proxy().build()

        async def content():
            request = http.post(COMMAND_URL).headers(headers()).body_bytes(body()).build()
            return bytes(await (await request.send()).bytes())
    else:
        module = importlib.import_module(name)
        http = module.Client() if name == "pyqwest" else module.AsyncClient(timeout=None)

        async def content():
            return (await http.post(COMMAND_URL, content=body(), headers=headers())).content

    async def call():
        return json.loads(await content())["reply"]
    return call


async def raw_task_call(stack):
    reader, writer = await asyncio.open_connection(*ADDRESS.split(":"))
    stack.callback(writer.close)

    async def call():
        writer.write(raw_command())
        return raw_reply(await reader.readuntil(b"}}"))
    return call


async def fill_topic():
    """Returns the slot before the events."""
    async with AsyncClient(URL, timeout=600) as client:
        counter = client.counter("watched")
        slot = (await counter.read()).slot
        await asyncio.gather(*(counter.incr() for _ in range(PLAN["events"])))
        return slot


async def with_tasks():
    client = AsyncClient(URL, timeout=60)
    sides = {"client": lambda: client.command(COMMAND), "raw": None}
    sides |= {name: await library_call(name) for name in ["aiohttp", *PLAN["libraries"]]}

    async def call_until(call, end):
        count = 0
        while time.monotonic() < end:
            await call()
            count += 1
        return count

    for callers in PLAN["callers"] * PLAN["rounds"]:
        for side, shared in sides.items():
            # One round of these can take minutes.
            if side.startswith("httpx") and callers > 64:
                continue
            with ExitStack() as stack:
                calls = [shared or await raw_task_call(stack) for _ in range(callers)]
                await asyncio.gather(*(call() for call in calls))
                with measured(f"{callers} callers", side) as counts:
                    end = time.monotonic() + PLAN["seconds"]
                    counts += await asyncio.gather(*(call_until(call, end) for call in calls))

    after = await fill_topic()
    for _ in range(PLAN["rounds"]):
        with measured("events", "client") as counts:
            count = 0
            async with aclosing(client.watch("watched", after=after)) as events:
                async for event in events:
                    if (count := count + bool(event.topic)) == PLAN["events"]:
                        break
            counts.append(count)
        with measured("events", "raw") as counts:
            reader, writer = await asyncio.open_connection(*ADDRESS.split(":"))
            writer.write(raw_watch(after))
            count = 0
            while count < PLAN["events"]:
                count += is_event(await reader.readline())
            writer.close()
            counts.append(count)
    # The libraries would warn about their open connections.
    os._exit(0)


def raw_thread_call(stack):
    connection = stack.enter_context(socket.create_connection(ADDRESS.split(":")))

    def call():
        connection.sendall(raw_command())
        answer = connection.recv(4096)
        while not answer.endswith(b"}}"):
            answer += connection.recv(4096)
        return raw_reply(answer)
    return call


def blocking_call(name):
    """Like `library_call`, for the blocking clients of pyqwest and pyreqwest."""
    if name == "pyqwest":
        http = importlib.import_module(name).SyncClient()
        return lambda: http.post(COMMAND_URL, content=body(), headers=headers()).json()
    http = importlib.import_module("pyreqwest.client").SyncClientBuilder().no_proxy().build()
    return lambda: (http.post(COMMAND_URL).headers(headers()).body_bytes(body()).build().send()
                    .json())


def measure_threads(threads, calls, side):
    """Many threads take long to start and to end, so only the time between counts."""
    ready, is_over, ended = threading.Semaphore(0), threading.Event(), []
    # A shared barrier would release one thread after the other, against the busy ones.
    gates = [threading.Lock() for _ in calls]

    def repeat(call, gate):
        gate.acquire()
        try:
            call()
        finally:
            ready.release()
        gate.acquire()
        while not is_over.is_set():
            call()
            ended.append(None)

    def count_calls():
        before = len(ended)
        while len(ended) < before + len(calls):
            time.sleep(PLAN["seconds"])
        return len(ended) - before

    running = [threads.submit(repeat, *pair) for pair in zip(calls, gates, strict=True)]
    for _ in calls:
        ready.acquire()
    for gate in gates:
        gate.release()
    # A pool opens most of its connections only now. The raw side has opened its own before.
    count_calls()
    with measured(f"{len(calls)} callers", side) as counts:
        counts.append(count_calls())
    is_over.set()
    for one in running:
        one.result()


def with_threads():
    client, pool = Client(URL, timeout=60), urllib3.PoolManager(maxsize=1000)
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    in_loop = asyncio.run_coroutine_threadsafe(library_call("aiohttp"), loop).result()
    sides = {
        "client": lambda: client.command(COMMAND),
        "raw": None,
        "aiohttp on a thread": lambda: asyncio.run_coroutine_threadsafe(in_loop(), loop).result(),
        "urllib3": lambda: pool.request("POST", COMMAND_URL, body(), headers=headers()).json(),
    }
    sides |= {name: blocking_call(name) for name in PLAN["libraries"] if name.startswith("py")}

    for callers in PLAN["callers"] * PLAN["rounds"]:
        with ThreadPoolExecutor(callers) as threads:
            for side, shared in sides.items():
                # One round of this takes 13 ms of processor time for each call.
                if side == "pyqwest" and callers > 64:
                    continue
                with ExitStack() as stack:
                    calls = [shared or raw_thread_call(stack) for _ in range(callers)]
                    measure_threads(threads, calls, side)

    after = asyncio.run(fill_topic())
    for _ in range(PLAN["rounds"]):
        with measured("events", "client") as counts:
            count = 0
            with closing(client.watch("watched", after=after)) as events:
                while count < PLAN["events"]:
                    count += bool(next(events).topic)
            counts.append(count)
        with measured("events", "raw") as counts:
            with socket.create_connection(ADDRESS.split(":")) as connection:
                connection.sendall(raw_watch(after))
                count, lines = 0, connection.makefile("rb")
                while count < PLAN["events"]:
                    count += is_event(lines.readline())
                lines.close()
            counts.append(count)
    os._exit(0)


if sys.argv[1] == "asyncio":
    asyncio.run(with_tasks())
else:
    with_threads()

"""The callers of `run` in Python, with asyncio. usage: callers.py URL PLAN"""

import asyncio
import itertools
import json
import sys
import time

from paxos_client import AsyncClient

PLAN = json.loads(sys.argv[2])


async def count_calls(client, first, begin):
    value, count = "v" * PLAN["bytes"], 0
    for number in itertools.count(first, PLAN["callers"]):
        key = f"{PLAN['bytes']}-{number % PLAN['keys']}"
        if PLAN["method"] == "get":
            assert (await client.fetch("get", {"key": key})).answer == value
        else:
            await client.send(PLAN["method"], {"key": key, "value": value})
        now = time.monotonic()
        if now > begin + PLAN["seconds"]:
            return count
        count += now > begin


async def call_rate(client):
    begin = time.monotonic() + PLAN["warm_up"]
    callers = (count_calls(client, first, begin) for first in range(PLAN["callers"]))
    return sum(await asyncio.gather(*callers)) / PLAN["seconds"]


async def event_rate(client):
    began, count = time.monotonic(), 0
    async for change in client.watch("news", after=PLAN["after"]):
        assert change.event
        count += 1
        if count == PLAN["events"]:
            return count / (time.monotonic() - began)


async def main():
    async with AsyncClient(sys.argv[1]) as client:
        print(await (event_rate if "events" in PLAN else call_rate)(client))


asyncio.run(main())

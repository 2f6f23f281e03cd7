"""Follows a stream of server-sent events from one node to the next."""

import asyncio
import logging
from collections.abc import AsyncGenerator, Mapping
from typing import Any

import httpx
from httpx_sse import aconnect_sse

from .calls import PAUSE_MAX, Failure, Nodes, outcome_of
from .errors import Rejected
from .values import Lagged

SILENCE_MAX = 5.0
"""Seconds after which a silent node counts as failed. A node sends something every 2 s."""

LASTING_STATUSES = (400, 401, 403, 404, 409)

log = logging.getLogger("paxos_client")


async def follow(
    nodes: Nodes, path: str, params: Mapping[str, str | int]
) -> AsyncGenerator[Any, None]:
    """Yields the JSON of each event once, or `Lagged` for one that no node can deliver."""
    urls = nodes.in_order()
    resume: dict[str, str] = {}
    failures = 0
    while True:
        reason = "the stream has ended"
        try:
            async with aconnect_sse(
                nodes.http,
                "GET",
                urls[0] + path,
                params=dict(params),
                headers=dict(resume),
                timeout=SILENCE_MAX,
            ) as source:
                if source.response.status_code != 200:
                    reason = await refusal_of(source.response)
                else:
                    # The numbers of messages mean nothing in another cluster.
                    if "follow" in params:
                        resume["Cluster-Id"] = source.response.headers.get("Cluster-Id", "")
                    previous = ""
                    async for event in source.aiter_sse():
                        # The library repeats the last id in an event that has none.
                        has_id = event.id != previous
                        is_first = not previous
                        if has_id:
                            resume["Last-Event-ID"] = previous = event.id
                        if event.event == "error":
                            reason = event.json()["error"]
                            if has_id:
                                yield Lagged(reason)
                            break
                        # A node that cannot serve may still begin the stream.
                        if not is_first:
                            failures = 0
                        if event.data:
                            yield event.json()
        except (httpx.HTTPError, OSError) as error:
            reason = str(error) or type(error).__name__
        failures += 1
        level = logging.WARNING if failures == 2 * len(urls) else logging.DEBUG
        log.log(level, "a watch continues at another node than %s: %r", urls[0], reason)
        urls.rotate(-1)
        await asyncio.sleep(PAUSE_MAX if failures >= len(urls) else 0)


async def refusal_of(response: httpx.Response) -> str:
    """Returns the reason if another node may serve the stream, and raises it otherwise."""
    await response.aread()
    failure: Failure = outcome_of(response)
    if failure.status in LASTING_STATUSES:
        raise Rejected(failure.text, failure.status, failure.code)
    return failure.text

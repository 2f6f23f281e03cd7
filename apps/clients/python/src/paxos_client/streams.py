"""Follows a stream of server-sent events from one node to the next."""

import asyncio
import json
import logging
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, closing, suppress
from typing import Any, Generic, TypeVar

import aiohttp

from .calls import PAUSE_MAX, target
from .errors import Rejected
from .failures import Failure, Kind, failure_of, outcome_of
from .nodes import Nodes
from .values import Lagged

T = TypeVar("T")

SILENCE_MAX = 5.0
"""Seconds after which a silent node counts as failed. A node sends something every 2 s."""

LASTING_STATUSES = (400, 401, 403, 404, 409)

log = logging.getLogger("paxos_client")


class Stream(Generic[T]):
    def __init__(self, nodes: Nodes, path: str, item_of: Callable[[Any], T]) -> None:
        self.nodes = nodes
        self.path = path
        self.item_of = item_of
        self.resume: dict[str, str] = {}
        """The headers with which another node continues."""
        self.failures = 0
        self.failure = Failure(Kind.UNSENT, "")

    async def batches(self) -> AsyncGenerator[list[T | Lagged], None]:
        """Yields each event once, or `Lagged` for one that no node can deliver. The events that
        arrive together stay together, so that they pass to another thread in one step."""
        urls = self.nodes.in_order()
        denials = 0
        while True:
            self.nodes.check_is_open()
            self.failure = Failure(Kind.DIED, "the stream has ended")
            try:
                async with aclosing(self.batches_of(urls[0])) as batches:
                    async for batch in batches:
                        yield batch
            except Exception as error:
                self.failure = failure_of(error, is_sent=True)
            self.nodes.check_is_open()
            failure = self.failure
            denials = denials + 1 if failure.kind is Kind.DENIED else 0
            is_lasting = failure.kind is Kind.FINAL and failure.status in LASTING_STATUSES
            if is_lasting or denials == len(urls):
                raise Rejected(failure.text, failure.status, failure.code)
            self.failures += 1
            level = logging.WARNING if self.failures == 2 * len(urls) else logging.DEBUG
            log.log(level, "a watch continues at another node than %s: %r", urls[0], failure.text)
            urls.rotate(-1)
            if self.failures >= len(urls):
                with suppress(TimeoutError):
                    async with self.nodes.pool().within(max(PAUSE_MAX, failure.retry_after)):
                        await asyncio.Future()

    async def batches_of(self, url: str) -> AsyncGenerator[list[T | Lagged], None]:
        pool = self.nodes.pool()
        async with pool.within(SILENCE_MAX):
            response = await pool.http.get(
                target(url + self.path), headers=self.resume, allow_redirects=False
            )
        with closing(response):
            if response.status != 200:
                async with pool.within(SILENCE_MAX):
                    self.failure = outcome_of(response, await response.read(), "")
                return
            # The numbers of messages mean nothing in another cluster. The ids of `/v1/events`
            # name their cluster, and continue there with `Lagged`.
            if "?follow" in self.path and "Cluster-Id" in response.headers:
                self.resume["Cluster-Id"] = response.headers["Cluster-Id"]
            count = 0
            rest = bytearray()
            while blocks := await self.next_blocks(response, rest):
                batch, has_ended = self.batch_of(blocks)
                count += len(blocks)
                # A node that cannot serve may still begin the stream.
                if count > 1 and not has_ended:
                    self.failures = 0
                if batch:
                    yield batch
                if has_ended:
                    return

    async def next_blocks(self, response: aiohttp.ClientResponse, rest: bytearray) -> list[str]:
        """The texts of further events, or none at the end. `rest` keeps an incomplete one."""
        while not self.nodes.is_closed:
            async with self.nodes.pool().within(SILENCE_MAX):
                chunk = await response.content.readany()
            if not chunk:
                break
            searched = max(len(rest) - 1, 0)
            rest += chunk
            # A node ends each line with a line feed alone.
            if (end := rest.rfind(b"\n\n", searched)) >= 0:
                blocks = rest[:end].decode().split("\n\n")
                del rest[: end + 2]
                return blocks
        return []

    def batch_of(self, blocks: list[str]) -> tuple[list[T | Lagged], bool]:
        """Also returns whether the node has ended the stream with an error."""
        batch: list[T | Lagged] = []
        for block in blocks:
            fields = {}
            for line in block.split("\n"):
                name, _, value = line.partition(": ")
                fields[name] = value
            if "id" in fields:
                self.resume["Last-Event-ID"] = fields["id"]
            if "data" not in fields:
                continue
            try:
                body = json.loads(fields["data"])
                if fields.get("event") != "error":
                    batch.append(self.item_of(body))
                    continue
                self.failure = Failure(Kind.DIED, body["error"])
            except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
                batch.append(Lagged(f"an event cannot be decoded: {error!r}"))
                continue
            if "id" in fields:
                batch.append(Lagged(self.failure.text))
            return batch, True
        return batch, False

"""Follows a stream of server-sent events from one node to the next."""

import asyncio
import logging
import re
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, closing, suppress
from typing import Any, Generic, TypeVar

from .calls import PAUSE_MAX
from .connection import Address
from .errors import Rejected
from .events import Block, EventParser
from .failures import Failure, Kind, failure_of, outcome_of
from .nodes import Nodes
from .pool import Pool
from .values import Lagged, decode

T = TypeVar("T")

SILENCE_MAX = 5.0
"""Seconds after which a silent node counts as failed. A node sends something every 2 s."""

UNREAD_MAX = 65_536
"""With more unread bytes than this, the node has to wait for the program."""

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
        addresses = self.nodes.addresses
        address = self.nodes.preferred
        denials = 0
        while True:
            self.nodes.check_is_open()
            self.failure = Failure(Kind.DIED, "the stream has ended")
            try:
                async with aclosing(self.batches_of(address)) as batches:
                    async for batch in batches:
                        yield batch
            except Exception as error:
                self.failure = failure_of(error, is_sent=True)
            self.nodes.check_is_open()
            failure = self.failure
            denials = denials + 1 if failure.kind is Kind.DENIED else 0
            is_lasting = failure.kind is Kind.FINAL and failure.status in LASTING_STATUSES
            if is_lasting or denials == len(addresses):
                raise Rejected(failure.text, failure.status, failure.code, failure.detail)
            self.failures += 1
            level = logging.WARNING if self.failures == 2 * len(addresses) else logging.DEBUG
            log.log(level, "a watch leaves the node %s: %r", address.url, failure.text)
            address = self.nodes.after(address)[0]
            if self.failures >= len(addresses):
                with suppress(TimeoutError):
                    async with self.nodes.pool().within(max(PAUSE_MAX, failure.retry_after)):
                        await asyncio.Future()

    async def batches_of(self, address: Address) -> AsyncGenerator[list[T | Lagged], None]:
        # The values come from a server, and must not add a line to the request.
        resume = "".join(
            f"{name}: {re.sub('[^ -~]', '?', value)}\r\n" for name, value in self.resume.items()
        )
        request = f"{address.head('GET', self.path)}{resume}\r\n".encode()
        parser = EventParser()
        with closing(Download(self.nodes.pool(), address, request)) as download:
            response = download.connection.response
            count = 0
            while data := await download.next_bytes():
                # The numbers of messages mean nothing in another cluster. The ids of `/v1/events`
                # name their cluster, and continue there with `Lagged`.
                if not count and "?follow" in self.path:
                    if cluster := response.header(b"cluster-id"):
                        self.resume["Cluster-Id"] = cluster
                blocks = parser.read(data)
                batch, has_ended = self.batch_of(blocks)
                count += len(blocks)
                # A node that cannot serve may still begin the stream.
                if count > 1 and not has_ended:
                    self.failures = 0
                if batch:
                    yield batch
                if has_ended:
                    return
            if response.status != 200:
                self.failure = outcome_of(response, "")

    def batch_of(self, blocks: list[Block]) -> tuple[list[T | Lagged], bool]:
        """Also returns whether the node has ended the stream with an error."""
        batch: list[T | Lagged] = []
        for last_id, event, data in blocks:
            if last_id is not None:
                self.resume["Last-Event-ID"] = last_id
            if data is None:
                continue
            try:
                body = decode(data)
                if event != "error":
                    batch.append(self.item_of(body))
                    continue
                self.failure = Failure(Kind.DIED, str(body["error"]))
            except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
                batch.append(Lagged(f"an event cannot be decoded: {error!r}"))
                continue
            if last_id is not None:
                batch.append(Lagged(self.failure.text))
            return batch, True
        return batch, False


class Download:
    """The body of one response, as it arrives."""

    def __init__(self, pool: Pool, address: Address, request: bytes) -> None:
        self.pool = pool
        self.error: Exception | None = None
        self.changed = asyncio.Event()
        self.connection = pool.new_connection(address)
        self.connection.send(request, self.on_response)
        pool.on_close.add(self.close)

    async def next_bytes(self) -> bytes:
        """Returns none at the end. The body of an error stays in the response."""
        response = self.connection.response
        while True:
            if response.status == 200 and response.body:
                data = bytes(response.body)
                response.body.clear()
                self.connection.resume()
                return data
            if self.error:
                raise self.error
            if response.is_complete:
                return b""
            self.changed.clear()
            async with asyncio.timeout(SILENCE_MAX):
                await self.changed.wait()

    def close(self) -> None:
        self.pool.on_close.discard(self.close)
        self.connection.response.body.clear()
        self.connection.close(ConnectionError("the client is closed"))

    def on_response(self, error: Exception | None) -> None:
        self.error = error
        response = self.connection.response
        if len(response.body) > UNREAD_MAX:
            if response.status == 200:
                self.connection.pause()
            else:
                self.connection.close(ValueError(f"status {response.status} with a long text"))
        self.changed.set()

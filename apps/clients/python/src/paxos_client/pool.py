"""The connections of a client within one event loop, and the work that waits for them."""

import asyncio
import atexit
import socket
import ssl
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from typing import Any

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from aiohttp.connector import Connection

CALLS_MAX = 256
"""Further calls wait for their turn, within their timeout."""

IDLE_SECONDS = 2.0
"""A node closes an idle connection later than this, so no request meets that close."""

before_sending: ContextVar[Callable[[], None] | None] = ContextVar("before_sending", default=None)
"""The function to call when a request of this task has its connection."""


class Pool:
    def __init__(self, tls: ssl.SSLContext, headers: Mapping[str, str]) -> None:
        self.loop = asyncio.get_running_loop()
        self.tls = tls
        self.headers = headers
        self.http = self.new_session()
        # A client that is never closed needs no warning: the nodes close its idle connections.
        weakref.finalize(self, self.http.detach).atexit = False
        POOLS.add(self)
        self.turns = asyncio.Semaphore(CALLS_MAX)
        self.on_close: set[Callable[[], object]] = set()
        self.departures: set[asyncio.Future[None]] = set()
        """`close` waits for these, so that the process leaves no session of a lock behind."""

    def new_session(self) -> aiohttp.ClientSession:
        """It ignores a proxy of the environment, which would hide which node has failed."""
        connector = Connector(
            ssl=self.tls, resolver=Resolver(), limit=0, keepalive_timeout=IDLE_SECONDS
        )
        return aiohttp.ClientSession(
            connector=connector,
            headers=self.headers,
            cookie_jar=aiohttp.DummyCookieJar(),
            timeout=aiohttp.ClientTimeout(),
        )

    @asynccontextmanager
    async def within(self, seconds: float) -> AsyncIterator[None]:
        """Like `asyncio.timeout`, but `close` ends the time at once."""
        async with asyncio.timeout(seconds) as limit:

            def expire() -> None:
                if not limit.expired():
                    limit.reschedule(0)

            self.on_close.add(expire)
            try:
                yield
            finally:
                self.on_close.discard(expire)

    def delay_close(self, departure: asyncio.Future[None]) -> None:
        self.departures.add(departure)
        departure.add_done_callback(self.departures.discard)

    async def close(self) -> None:
        interrupted = set(self.on_close)
        for interrupt in interrupted:
            interrupt()
        try:
            while self.departures:
                await asyncio.wait(self.departures)
            # aiohttp would cancel the task of a caller that still waits for a lookup.
            while interrupted & self.on_close:
                await asyncio.sleep(0)
        finally:
            await self.http.close()


POOLS: weakref.WeakSet[Pool] = weakref.WeakSet()


# Python runs this after the handlers that the program adds later, which may still need a client.
@atexit.register
def detach_pools() -> None:
    for pool in list(POOLS):
        pool.http.detach()


class Connector(aiohttp.TCPConnector):
    async def connect(self, *arguments: Any, **options: Any) -> Connection:
        connection = await super().connect(*arguments, **options)
        try:
            if notify := before_sending.get():
                notify()
        except BaseException:
            connection.close()
            raise
        return connection

    def __del__(self, *_: object) -> None:
        """After a fork, aiohttp would remove the sockets from the event loop of the parent."""


class Resolver(AbstractResolver):
    """Gives each lookup a thread. The program can fill the executor of the loop, and Python shuts
    all executors down when the main thread ends."""

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        loop = asyncio.get_running_loop()
        results: asyncio.Queue[Any] = asyncio.Queue()

        def look_up() -> None:
            result: Any
            try:
                result = socket.getaddrinfo(host, port, family, socket.SOCK_STREAM)
            except Exception as error:
                result = error
            # The loop may be closed by now.
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(results.put_nowait, result)

        threading.Thread(target=look_up, daemon=True).start()
        found = await results.get()
        if isinstance(found, Exception):
            raise found
        flags = socket.AI_NUMERICHOST | socket.AI_NUMERICSERV
        return [
            ResolveResult(
                hostname=host, host=address[0], port=port, family=kind, proto=proto, flags=flags
            )
            for kind, _, proto, _, address in found
        ]

    async def close(self) -> None:
        pass

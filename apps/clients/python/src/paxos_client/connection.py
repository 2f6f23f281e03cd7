"""One connection of HTTP/1.1, with one request at a time.

Whole HTTP clients cost too much for each request: tests/bench/clients/benchmark compares them.
"""

import asyncio
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import cast

from aiohappyeyeballs import start_connection

from .names import Names
from .responses import Response

IDLE_SECONDS = 2.0
"""A node closes an idle connection later than this, so no request meets that close."""

CONNECT_SECONDS = 5.0

NEXT_ADDRESS_SECONDS = 0.25
"""After this time, a further address of the same host is tried too (RFC 8305)."""

CLOSED = "the other side has closed the connection"

Listener = Callable[[Exception | None], None]
"""It is called whenever the response has grown, and with the error if the rest cannot arrive."""


@dataclass(frozen=True, eq=False, repr=False)
class Address:
    url: str
    host: str
    port: int
    tls: ssl.SSLContext | None
    prefix: str
    """The path before `/v1`. A request adds its own as text: a URL would resolve a name `..`."""
    headers: str
    """The lines that each request has in its head."""

    def head(self, method: str, path: str) -> str:
        """The first lines of a request."""
        return f"{method} {self.prefix}{path} HTTP/1.1\r\n{self.headers}"


class Connection(asyncio.BufferedProtocol):
    def __init__(self, address: Address, names: Names, buffer: memoryview) -> None:
        """All connections of one event loop can share the buffer."""
        self.response = Response()
        self.has_sent = False
        """Whether the server may have received the last request."""
        self.buffer = buffer
        self.transport: asyncio.Transport | None = None
        self.unsent = b""
        self.listener: Listener | None = None
        self.is_closed = False
        self.idle_since = 0.0
        # `create_task` may start the task at once, and a failure would then precede the listener.
        self.connecting = asyncio.Task(self.connect(address, names), loop=names.loop)

    def is_usable(self) -> bool:
        """It asks the clock, because a blocked event loop delays the news of a close."""
        return not self.is_closed and time.monotonic() - self.idle_since < IDLE_SECONDS

    def send(self, request: bytes, listener: Listener) -> None:
        """`request` is the whole text, with the head."""
        self.listener = listener
        if self.transport:
            self.response.expect_next()
            self.has_sent = True
            self.transport.write(request)
        else:
            self.unsent = request

    def pause(self) -> None:
        """Makes the server wait, until `resume`."""
        if self.transport:
            self.transport.pause_reading()

    def resume(self) -> None:
        if self.transport:
            self.transport.resume_reading()

    def close(self, error: Exception | None = None) -> None:
        """Nothing is sent after this. The listener hears of it only if there is an error."""
        listener, self.listener = self.listener, None
        self.is_closed = True
        self.connecting.cancel()
        if self.transport:
            self.transport.abort()
            self.transport = None
        if listener and error:
            listener(error)

    async def connect(self, address: Address, names: Names) -> None:
        try:
            async with asyncio.timeout(CONNECT_SECONDS):
                found = await names.addresses(address.host, address.port)
                sock = await start_connection(found, happy_eyeballs_delay=NEXT_ADDRESS_SECONDS)
                name = address.host.rstrip(".") if address.tls else None
                await names.loop.create_connection(
                    lambda: self, sock=sock, ssl=address.tls, server_hostname=name
                )
        except Exception as error:
            self.close(error)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        if self.listener:
            self.send(self.unsent, self.listener)
        else:
            self.close()
        self.unsent = b""

    def get_buffer(self, sizehint: int) -> memoryview:
        return self.buffer

    def buffer_updated(self, nbytes: int) -> None:
        try:
            if not self.listener:
                raise ValueError("the server answers without a request")
            self.response.read(self.buffer[:nbytes])
        except ValueError as error:
            self.close(error)
        else:
            self.report()

    def eof_received(self) -> None:
        self.response.read_end()
        if self.response.is_complete:
            self.report()
        self.close(ConnectionError(CLOSED))

    def connection_lost(self, exc: Exception | None) -> None:
        self.transport = None
        self.close(exc or ConnectionError(CLOSED))

    def report(self) -> None:
        listener = self.listener
        if self.response.is_complete:
            self.listener = None
            self.idle_since = time.monotonic()
            # A server can refuse a large request before it has read all of it.
            is_writing = self.transport and self.transport.get_write_buffer_size()
            if is_writing or not self.response.keeps_connection:
                self.close()
        if listener:
            listener(None)

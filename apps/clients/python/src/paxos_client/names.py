"""The addresses of host names."""

import _thread
import asyncio
import ipaddress
import socket
from contextlib import suppress
from typing import Any

LOOKUP_SECONDS = 0.05
"""After this time, a new connection uses the earlier addresses of its host."""


class Names:
    """Gives each lookup a thread. The program can fill the executor of the loop, and Python shuts
    all executors down when the main thread ends."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.known: dict[tuple[str, int], list[Any]] = {}
        self.pending: dict[tuple[str, int], asyncio.Future[OSError | None]] = {}

    async def addresses(self, host: str, port: int) -> list[Any]:
        """Returns the same as `socket.getaddrinfo`."""
        with suppress(ValueError):
            family = socket.AF_INET if ipaddress.ip_address(host).version == 4 else socket.AF_INET6
            return [(family, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (host, port))]
        name = (host, port)
        if (lookup := self.pending.get(name)) is None:
            try:
                # `Thread.start` would block the loop until the thread runs.
                _thread.start_new_thread(self.look_up, (name,))
            except RuntimeError:
                if name in self.known:
                    return self.known[name]
                raise
            lookup = self.pending[name] = self.loop.create_future()
        await asyncio.wait([lookup], timeout=LOOKUP_SECONDS if name in self.known else None)
        if name not in self.known and (error := lookup.result()):
            raise error
        return self.known[name]

    def look_up(self, name: tuple[str, int]) -> None:
        found: list[Any] | OSError
        try:
            found = socket.getaddrinfo(*name, socket.AF_UNSPEC, socket.SOCK_STREAM)
        except Exception as error:
            found = OSError(f"cannot resolve {name[0]}: {error}")
        # The loop may be closed by now.
        with suppress(RuntimeError):
            self.loop.call_soon_threadsafe(self.on_found, name, found)

    def on_found(self, name: tuple[str, int], found: list[Any] | OSError) -> None:
        if not isinstance(found, OSError):
            self.known[name] = found
        self.pending.pop(name).set_result(found if isinstance(found, OSError) else None)

"""The connections of a client within one event loop, and the work that waits for them."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from .connection import IDLE_SECONDS, Address, Connection
from .names import Names
from .waits import Alarms, Listeners, Turns

CALLS_MAX = 256
"""Further calls wait for their turn, within their timeout."""


class Pool:
    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.names = Names(self.loop)
        self.buffer = memoryview(bytearray(65_536))
        self.idle: defaultdict[Address, list[Connection]] = defaultdict(list)
        """The last one of each list was used last."""
        self.sweeping: asyncio.TimerHandle | None = None
        self.connecting: set[asyncio.Task[None]] = set()
        self.alarms = Alarms(self.loop)
        self.turns = Turns(CALLS_MAX)
        self.turn_seconds = 0.0
        """How long the last call took, from its first attempt on."""
        self.on_close: Listeners = set()
        self.departures: set[asyncio.Future[None]] = set()
        """`close` waits for these, so that the process leaves no session of a lock behind."""

    def new_connection(self, address: Address) -> Connection:
        """The caller must close it, or pass it to `keep`."""
        connection = Connection(address, self.names, self.buffer)
        self.connecting.add(connection.connecting)
        connection.connecting.add_done_callback(self.connecting.discard)
        return connection

    def connection(self, address: Address) -> Connection:
        """Like `new_connection`, but it prefers an idle one."""
        idle = self.idle[address]
        while idle:
            if (connection := idle.pop()).is_usable():
                return connection
            connection.close()
        return self.new_connection(address)

    def keep(self, address: Address, connection: Connection) -> None:
        self.idle[address].append(connection)
        if not self.sweeping:
            self.sweeping = self.loop.call_later(IDLE_SECONDS, self.sweep)

    def sweep(self) -> None:
        """Closes the connections that have been idle for too long."""
        self.sweeping = None
        lists, self.idle = self.idle, defaultdict(list)
        for address, idle in lists.items():
            for connection in idle:
                if connection.is_usable():
                    self.keep(address, connection)
                else:
                    connection.close()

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
        for interrupt in list(self.on_close):
            interrupt()
        for idle in self.idle.values():
            while idle:
                idle.pop().close()
        while self.departures or self.connecting:
            await asyncio.wait(self.departures | self.connecting)
        # A transport closes its socket in the next step of the loop.
        await asyncio.sleep(0)

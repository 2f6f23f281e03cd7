"""What calls wait for. The cost of these waits does not depend on the number of calls."""

import asyncio
import math
from collections import OrderedDict
from collections.abc import Callable
from contextvars import Context

TICK = 0.01
"""The seconds by which an alarm can be late."""

Listeners = set[Callable[[], object]]


class Alarms:
    """All alarms of one tick share a timer. asyncio keeps timers in a heap, even cancelled ones."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.ticks: dict[int, Listeners] = {}

    def at(self, time: float) -> Listeners:
        """Returns the functions to call at this time. The caller adds and removes its own."""
        # The time can be infinite.
        tick = math.ceil(min(time, 1e12) / TICK)
        if tick not in self.ticks:
            self.ticks[tick] = set()
            # The variables of this caller's context must not reach the other callers.
            self.loop.call_at(tick * TICK, self.ring, tick, context=Context())
        return self.ticks[tick]

    def ring(self, tick: int) -> None:
        for listener in list(self.ticks.pop(tick)):
            listener()


class Turns:
    """Lets a limited number of callers work, in the order of their arrival."""

    def __init__(self, free: int) -> None:
        self.free = free
        self.waiting: OrderedDict[Callable[[], object], None] = OrderedDict()

    def ask(self, wake: Callable[[], object]) -> None:
        """Unless a turn is free, `wake` is in `waiting` until it is called."""
        if self.free:
            self.free -= 1
        else:
            self.waiting[wake] = None

    def end(self, wake: Callable[[], object]) -> None:
        """Also for a turn that has not come."""
        if not self.waiting:
            self.free += 1
        elif wake in self.waiting:
            del self.waiting[wake]
        else:
            self.waiting.popitem(last=False)[0]()

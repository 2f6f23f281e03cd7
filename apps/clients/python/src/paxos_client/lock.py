"""Acquires a lock of the service `lock`, renews it, and reports its loss."""

import asyncio
import json
import math
import os
import threading
import time
import uuid
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Any

from .attempt import Request
from .calls import PATIENCE, Call
from .errors import LockBusy, LockLost, OutcomeUnknown, PaxosError, Rejected, Unavailable
from .nodes import Nodes, segment
from .streams import Stream

RENEW_AFTER = 0.2
"""The part of the ttl between two renewals."""

LOST_AFTER = 0.7
"""The part of the ttl after which a lock counts as lost. The rest is the time of the holder to
stop, and covers a drift of the clocks."""

TTL_MIN = 0.5
"""The cluster refuses a shorter ttl."""

ANSWER_TIME = 3.0
"""The seconds that a request gets even at the end of a wait."""

CLOCK_INTERVAL = 0.5
"""The seconds between two looks at the clocks. Timers stand still while the host is suspended."""


class Moment:
    """The monotonic clock can stand still while the host is suspended, so both clocks count."""

    def __init__(self) -> None:
        self.monotonic = time.monotonic()
        self.wall = time.time()

    def age(self) -> float:
        return max(time.monotonic() - self.monotonic, time.time() - self.wall)


class HeldLock:
    """A lock while its block runs. After that, it counts as lost. Any thread may use it."""

    def __init__(self, name: str, token: int, ttl: float, renewed: Moment) -> None:
        self.name = name
        self.token = token
        """The fencing token. Send it with each write, and let the resource refuse lower ones."""
        self._ttl = ttl
        self._renewed = renewed
        """When the last successful renewal began. The cluster counts from a later moment."""
        self._lost = threading.Event()
        self._process = os.getpid()

    @property
    def lost(self) -> bool:
        """Whether the work must stop. It asks the clock, so it is also right after a pause."""
        # The child of a fork would not learn of the release.
        if os.getpid() != self._process:
            return True
        if self._seconds_left() <= 0:
            self._lost.set()
        return self._lost.is_set()

    def check(self) -> None:
        """Raises `LockLost` if the work must stop."""
        if self.lost:
            raise LockLost(f"the lock {self.name!r} with the token {self.token} is lost")

    def wait_for_loss(self, timeout: float | None = None) -> bool:
        """Blocks this thread until the lock is lost, or for `timeout` seconds. Returns `lost`."""
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        while not self.lost and (left := deadline - time.monotonic()) > 0:
            self._lost.wait(min(left, CLOCK_INTERVAL))
        return self.lost

    def _seconds_left(self) -> float:
        return self._ttl * LOST_AFTER - self._renewed.age()


class LockSession:
    """One attempt to hold one lock."""

    def __init__(self, nodes: Nodes, name: str, ttl: float, shared: bool, timeout: float) -> None:
        self.nodes = nodes
        self.name = name
        self.ttl = ttl
        self.mode = "shared" if shared else "exclusive"
        self.timeout = timeout
        self.path = f"/v1/locks/{segment(name)}"
        self.id: int | None = None
        self.key: str | None = None
        """The key of a request that may have opened a session, until its answer arrives."""

    @asynccontextmanager
    async def hold(
        self, wait: float | None, on_loss: Callable[[], object]
    ) -> AsyncIterator[HeldLock]:
        """Calls `on_loss` at most once, and raises `LockLost` at the end of that block."""
        self.nodes.check_is_open()
        pool = self.nodes.pool()
        waiting: asyncio.Future[None] = pool.loop.create_future()
        pool.delay_close(waiting)
        try:
            try:
                held = await self.acquire(math.inf if wait is None else time.monotonic() + wait)
            finally:
                waiting.set_result(None)
            guarding = asyncio.create_task(self.guard(held, on_loss))
            try:
                yield held
                held.check()
            finally:
                guarding.cancel()
                # Work can outlive the block, and must stop before the next holder begins.
                held._lost.set()
        finally:
            # A further cancellation must not end this task. anyio cancels each `await`.
            closing = asyncio.create_task(self.close())
            pool.delay_close(closing)
            await asyncio.shield(closing)

    async def acquire(self, deadline: float) -> HeldLock:
        changed = asyncio.Event()
        watching: asyncio.Task[None] | None = None
        try:
            while True:
                changed.clear()
                began = Moment()
                # Why the wait fails, unless another client holds the lock.
                outage = None
                try:
                    left = max(deadline - time.monotonic(), ANSWER_TIME)
                    token = await self.ask(min(left, self.timeout))
                except (Unavailable, OutcomeUnknown) as error:
                    token = None
                    outage = str(error)
                self.nodes.check_is_open()
                if token is not None:
                    # After a slow answer, too little of the ttl may be left to begin the work.
                    if began.age() < self.ttl * LOST_AFTER / 2:
                        return HeldLock(self.name, token, self.ttl, began)
                    outage = "the answers of the cluster are too slow for this ttl"
                    changed.set()
                left = deadline - time.monotonic()
                if left <= 0 and outage:
                    raise Unavailable(f"the lock {self.name!r} was not granted: {outage}")
                if left <= 0:
                    raise LockBusy(f"another client holds the lock {self.name!r}")
                watching = watching or asyncio.create_task(self.watch(changed))
                with suppress(TimeoutError):
                    async with self.nodes.pool().within(min(left, self.ttl * RENEW_AFTER)):
                        await changed.wait()
        finally:
            if watching:
                watching.cancel()

    async def ask(self, timeout: float, is_leaving: bool = False) -> int | None:
        """Joins the queue, or renews the place in it. Returns the token once there is one."""
        body: dict[str, Any] = {"wait": True, "mode": self.mode}
        body |= {"ttl": self.ttl} if self.id is None else {"session": self.id}
        is_first = self.id is None and self.key is None
        if is_first:
            self.key = str(uuid.uuid4())
        request = Request(
            "POST",
            self.path,
            "token",
            json.dumps(body).encode(),
            self.key,
            is_key_new=is_first,
            is_urgent=not is_first,
            outlives_client=is_leaving,
        )
        began = Moment()
        try:
            answer = await self.call(request, timeout)
        except (Unavailable, RuntimeError):
            # The second one means that the client was closed before it sent the key.
            self.key = None
            raise
        except Rejected as error:
            self.id = self.key = None
            # A session can expire during an outage, even before its first answer arrives.
            if error.status != 409 or (is_first and began.age() < self.ttl * LOST_AFTER):
                raise
            return None
        self.id, self.key = answer["session"], None
        token: int | None = answer["token"]
        return token

    async def watch(self, changed: asyncio.Event) -> None:
        """It only shortens the wait, so its errors do not matter."""
        stream = Stream(self.nodes, f"{self.path}?follow=true", self.may_be_granted)
        with suppress(PaxosError, RuntimeError):
            async with aclosing(stream.batches()) as batches:
                async for batch in batches:
                    if any(batch):
                        changed.set()

    def may_be_granted(self, change: Any) -> bool:
        """Whether a state or an event of the lock is a reason to ask again."""
        if self.id is None:
            return True
        if "event" in change:
            return bool(change["event"].get("Granted", {}).get("session") == self.id)
        # A state lists only the first holders of a shared lock.
        holders = [holder["session"] for holder in change["holders"]]
        return self.id in holders or (self.mode == "shared" and change["holding"] > len(holders))

    async def guard(self, held: HeldLock, on_loss: Callable[[], object]) -> None:
        renewing = asyncio.create_task(self.renew(held))
        try:
            while not (held.lost or renewing.done() or self.nodes.is_closed):
                await asyncio.wait([renewing], timeout=CLOCK_INTERVAL)
        finally:
            renewing.cancel()
            held._lost.set()
        on_loss()

    async def renew(self, held: HeldLock) -> None:
        """Returns at the loss of the lock."""
        # Unlike a renewal of the session, this notices that an administrator has taken the lock.
        body = json.dumps({"session": self.id, "mode": self.mode}).encode()
        request = Request("POST", self.path, "token", body, is_urgent=True)
        # The second one means that the client is closed.
        with suppress(PaxosError, RuntimeError):
            while not held.lost:
                if (left := self.ttl * RENEW_AFTER - held._renewed.age()) > 0:
                    await asyncio.sleep(min(left, CLOCK_INTERVAL))
                    continue
                began = Moment()
                answer = await self.call(request, held._seconds_left())
                if answer["token"] != held.token or held.lost:
                    return
                held._renewed = began

    async def close(self) -> None:
        """If this fails, the session expires."""
        with suppress(PaxosError):
            if self.key is not None:
                await self.ask(ANSWER_TIME, is_leaving=True)
            if self.id is not None:
                path = f"/v1/sessions/{self.id}"
                request = Request("DELETE", path, "session", is_urgent=True, outlives_client=True)
                await self.call(request, ANSWER_TIME)

    async def call(self, request: Request, timeout: float) -> Any:
        patience = min(PATIENCE, max(self.ttl, TTL_MIN) / 10)
        return await Call(self.nodes, request, patience).run(timeout)

"""Sends one request to the nodes until it has an answer, and decides what its failure means."""

import asyncio
from collections import deque
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

import aiohttp
from yarl import URL

from .errors import OutcomeUnknown, PaxosError, Rejected, Suspected, Unavailable
from .failures import Failure, Kind, failure_of, outcome_of
from .nodes import Nodes
from .pool import before_sending

PATIENCE = 1.0
"""Seconds after which a request gets a further attempt. The earlier one stays open."""

PAUSE_MIN, PAUSE_MAX = 0.02, 0.5
"""Seconds between two attempts, after each node has failed."""

DEATHS_MAX = 2

OPEN_PER_ADDRESS_MAX = 3
"""One address can stand for several nodes, as that of a proxy does."""


@dataclass(slots=True)
class Request:
    method: str
    path: str
    field: str
    """A field of the answer. A success without it does not come from a node."""
    body: bytes | None = None
    key: str | None = None
    """The idempotency key of a command. Any other request must be safe to repeat."""
    is_key_new: bool = True
    is_query: bool = False
    """A query can end the node that runs it, so it must not reach one node after the other."""
    is_urgent: bool = False
    """It keeps or ends a session of a lock, so it waits for no other call."""
    outlives_client: bool = False


class Attempt:
    def __init__(self, url: str) -> None:
        self.url = url
        self.task: asyncio.Task[None] | None = None
        self.is_sent = False
        self.is_stopped = False
        self.outcome: Any = None
        """The JSON of the answer, or a `Failure`."""

    def on_sending(self) -> None:
        # aiohttp repeats a GET whose connection has ended. That would hide the death of a node.
        if self.is_sent or self.is_stopped:
            raise ConnectionError("the connection has ended")
        self.is_sent = True

    def stop(self) -> None:
        """Nothing is sent after this."""
        self.is_stopped = True
        if self.task:
            self.task.cancel()


class Call:
    """The caller's task makes the first attempt, which usually suffices. Only if that fails or is
    slow does a supervisor begin, with a task for each further attempt."""

    def __init__(self, nodes: Nodes, request: Request, patience: float = PATIENCE) -> None:
        self.nodes = nodes
        self.pool = nodes.pool()
        self.request = request
        self.patience = patience
        self.urls: deque[str]
        self.open: list[Attempt] = []
        self.not_before: dict[str, float] = {}
        self.failures: dict[str, Failure] = {}
        self.supervisor: asyncio.Task[Any] | None = None
        self.wakeup: asyncio.Future[None] | None = None
        self.attempts = 0
        self.deaths = 0
        self.lost = 0
        """The attempts whose node has died, or may still die with the request."""
        self.may_have_run = False
        self.is_key_reused = False
        self.next_at = 0.0
        self.deadline = 0.0
        self.first_wait: asyncio.Timeout | None = None
        """Interrupts the caller's task while it makes the first attempt."""

    async def run(self, timeout: float) -> Any:
        """Returns the JSON of the answer."""
        self.deadline = self.pool.loop.time() + timeout
        if self.request.is_urgent:
            return await self.attempt()
        turns = self.pool.turns
        if turns.locked():
            try:
                async with asyncio.timeout_at(self.deadline):
                    await turns.acquire()
            except TimeoutError:
                raise self.unanswered() from None
        else:
            await turns.acquire()
        try:
            return await self.attempt()
        finally:
            turns.release()

    async def attempt(self) -> Any:
        loop = self.pool.loop
        now = loop.time()
        if now >= self.deadline or self.is_interrupted():
            raise self.unanswered()
        self.urls = self.nodes.in_order()
        first = self.new_attempt(self.urls[0], now)
        self.next_at = now + self.patience
        timer = loop.call_at(min(self.next_at, self.deadline), self.call_supervisor)
        self.pool.on_close.add(self.call_supervisor)
        try:
            try:
                async with asyncio.timeout(None) as self.first_wait:
                    await self.send(first, must_probe=False, follows_silence=False)
            except TimeoutError:
                pass
            finally:
                self.first_wait = None
            if isinstance(first.outcome, dict):
                self.nodes.preferred = first.url
                return first.outcome
            return await self.call_supervisor()
        finally:
            timer.cancel()
            self.pool.on_close.discard(self.call_supervisor)
            if self.supervisor:
                self.supervisor.cancel()
                self.stop_attempts()

    def call_supervisor(self) -> asyncio.Task[Any]:
        if self.supervisor is None:
            self.supervisor = self.pool.loop.create_task(self.supervise())
            self.supervisor.add_done_callback(self.on_verdict)
        self.wake()
        return self.supervisor

    def on_verdict(self, supervisor: asyncio.Task[Any]) -> None:
        # A caller that is cancelled meanwhile never asks for this error.
        if not supervisor.cancelled():
            supervisor.exception()
        if self.first_wait:
            self.first_wait.reschedule(0)

    async def supervise(self) -> Any:
        loop = self.pool.loop
        try:
            while True:
                for attempt in self.open:
                    if isinstance(attempt.outcome, dict):
                        self.nodes.preferred = attempt.url
                        return attempt.outcome
                for attempt in [attempt for attempt in self.open if attempt.outcome]:
                    self.on_failure(attempt, attempt.outcome)
                    self.next_at = min(self.next_at, loop.time() + self.pause())
                now = loop.time()
                if now >= self.deadline or self.is_interrupted():
                    raise self.unanswered()
                self.wakeup = loop.create_future()
                if now >= self.next_at:
                    self.next_at = self.begin_if_possible(now)
                timer = loop.call_at(min(self.next_at, self.deadline), self.wake)
                try:
                    await self.wakeup
                finally:
                    timer.cancel()
        finally:
            self.stop_attempts()

    def stop_attempts(self) -> None:
        for attempt in self.open:
            attempt.stop()

    def wake(self) -> None:
        if self.wakeup and not self.wakeup.done():
            self.wakeup.set_result(None)

    def is_interrupted(self) -> bool:
        return self.nodes.is_closed and not self.request.outlives_client

    def begin_if_possible(self, now: float) -> float:
        """Returns when to try that again."""
        next_at = now + self.patience
        for url in self.urls:
            if not self.has_room_at(url):
                continue
            if (not_before := self.not_before.get(url, now)) <= now:
                self.begin(url, now)
                return now + self.patience
            next_at = min(next_at, not_before)
        return next_at

    def has_room_at(self, url: str) -> bool:
        open_there = sum(attempt.url == url for attempt in self.open)
        if not self.request.is_query:
            return open_there < OPEN_PER_ADDRESS_MAX
        # A silent node may still die with the query. The second place is for another address, if
        # there is one.
        is_only_address = len(self.urls) == 1
        return self.lost + len(self.open) < DEATHS_MAX and (is_only_address or not open_there)

    def begin(self, url: str, now: float) -> None:
        # After one outage, a connection to another node can be dead too, and would count twice.
        must_probe = self.request.is_query and bool(self.lost or self.open)
        follows_silence = bool(self.open)
        attempt = self.new_attempt(url, now)
        attempt.task = self.pool.loop.create_task(self.send(attempt, must_probe, follows_silence))

    def new_attempt(self, url: str, now: float) -> Attempt:
        self.urls.remove(url)
        self.urls.append(url)
        self.not_before[url] = now + self.patience
        self.attempts += 1
        self.open.append(Attempt(url))
        return self.open[-1]

    def pause(self) -> float:
        rounds = self.attempts // len(self.urls)
        return min(PAUSE_MIN * 2.0 ** min(rounds, 8), PAUSE_MAX) if rounds else 0.0

    async def send(self, attempt: Attempt, must_probe: bool, follows_silence: bool) -> None:
        try:
            # Whatever has silenced one connection may have silenced the idle ones too.
            if follows_silence or self.nodes.is_closed:
                async with self.pool.new_session() as http:
                    attempt.outcome = await self.exchange(http, attempt, must_probe)
            else:
                attempt.outcome = await self.exchange(self.pool.http, attempt, must_probe)
        except Exception as error:
            attempt.outcome = failure_of(error, attempt.is_sent)
        self.wake()

    async def exchange(
        self, http: aiohttp.ClientSession, attempt: Attempt, must_probe: bool
    ) -> Any:
        request = self.request
        headers = {"Content-Type": "application/json"} if request.body is not None else {}
        if request.key is not None:
            headers["Idempotency-Key"] = request.key
        # A node that cannot be reached must not keep its place among the attempts.
        reach = self.patience * (self.attempts + 1)
        if must_probe:
            async with asyncio.timeout(reach):
                async with http.get(target(f"{attempt.url}/livez"), allow_redirects=False) as probe:
                    await probe.read()
        earlier = before_sending.set(attempt.on_sending)
        try:
            response = await http.request(
                request.method,
                target(attempt.url + request.path),
                data=request.body,
                headers=headers,
                allow_redirects=False,
                timeout=connect_timeout(reach),
            )
        finally:
            before_sending.reset(earlier)
        # However `read` ends, it releases the connection.
        return outcome_of(response, await response.read(), request.field)

    def on_failure(self, attempt: Attempt, failure: Failure) -> None:
        self.open.remove(attempt)
        self.failures[attempt.url] = failure
        # A longer pause could cost the lock.
        pause_max = self.patience if self.request.is_urgent else failure.retry_after
        self.not_before[attempt.url] = self.pool.loop.time() + min(failure.retry_after, pause_max)
        denials = sum(other.kind is Kind.DENIED for other in self.failures.values())
        if failure.kind is Kind.FINAL or denials == len(self.urls):
            self.is_key_reused = failure.code == "key_reused"
            raise self.error_of(attempt.url, failure)
        self.may_have_run |= failure.kind not in (Kind.UNSENT, Kind.DENIED)
        self.deaths += failure.kind is Kind.DIED
        self.lost += failure.kind in (Kind.DIED, Kind.SILENT)
        if self.request.is_query and self.lost >= DEATHS_MAX:
            if self.deaths < DEATHS_MAX or self.is_interrupted():
                raise self.unanswered()
            raise Suspected(f"two nodes have died with this query: {self.all_reasons()}")

    def error_of(self, url: str, failure: Failure) -> PaxosError:
        if failure.code == "suspected":
            return Suspected(failure.text)
        if failure.code == "outcome_unknown" or failure.status not in (400, 403, 409):
            is_open = self.is_outcome_open()
        else:
            # The node has looked for earlier effects of this key. But another node may still run a
            # request that this one cannot read, such as during an upgrade.
            is_open = failure.status == 400 and self.has_open_attempt()
        if self.request.key is not None and (is_open or failure.status in (422, 500)):
            return OutcomeUnknown(failure.text, self.request.key)
        if failure.code == "outcome_unknown":
            # Unlike the node, this client knows that there was no earlier attempt.
            text = failure.text.partition("; an earlier attempt")[0]
            return Rejected(f"{url}: {text}", failure.status)
        return Rejected(failure.text, failure.status, failure.code)

    def unanswered(self) -> PaxosError:
        reasons = "the client is closed" if self.is_interrupted() else self.all_reasons()
        if self.request.key is not None and self.is_outcome_open():
            return OutcomeUnknown(reasons, self.request.key)
        if self.is_interrupted():
            self.nodes.check_is_open()
        return Unavailable(reasons)

    def is_outcome_open(self) -> bool:
        return self.has_open_attempt() or not self.request.is_key_new

    def has_open_attempt(self) -> bool:
        return self.may_have_run or any(attempt.is_sent for attempt in self.open)

    def all_reasons(self) -> str:
        reasons = dict.fromkeys(self.not_before, "no answer in time")
        reasons |= {url: failure.text for url, failure in self.failures.items()}
        listed = "; ".join(f"{url}: {reason}" for url, reason in reasons.items())
        return listed or "the call has ended before its turn"


@lru_cache(maxsize=256)
def target(url: str) -> URL:
    """The path stays as it is, also with a name such as `..`."""
    return URL(url, encoded=True)


@lru_cache(maxsize=16)
def connect_timeout(seconds: float) -> aiohttp.ClientTimeout:
    return aiohttp.ClientTimeout(connect=seconds)

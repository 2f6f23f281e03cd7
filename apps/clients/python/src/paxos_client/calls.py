"""Sends one request to the nodes until it has an answer, and decides what its failure means.

The client for TypeScript follows the same rules. A call goes to the node that has answered last.
After a failure it asks the next one, and after 1 s without an answer it makes a further attempt on
a new connection. That also works with a single address for all nodes, such as that of a proxy. If a
command has certainly not run, no node is asked again shortly before the timeout, which could cut
that attempt off and leave the outcome unknown.

During a rolling upgrade, an old node cannot tell a new name from a typing error, so each other
address is asked once. A query may itself be what ends nodes, so at most two nodes that are dead or
silent have received it.
"""

import asyncio
from typing import Any

from .attempt import Attempt, Request
from .connection import Address
from .errors import OutcomeUnknown, PaxosError, Rejected, Suspected, Unavailable
from .failures import Failure, Kind
from .nodes import Nodes
from .waits import Listeners

PATIENCE = 1.0
"""Seconds after which a request gets a further attempt. The earlier one stays open."""

PAUSE_MIN, PAUSE_MAX = 0.02, 0.5
"""Seconds between two attempts, after each node has failed."""

LAST_PART = 0.25
"""A command is not repeated within this part of its timeout, if that is less than the patience."""

DEATHS_MAX = 2

OPEN_PER_ADDRESS_MAX = 3
"""One address can stand for several nodes, as that of a proxy does."""


class Call:
    """Each event calls `step`, which costs far less than a task and a timer for each attempt."""

    def __init__(self, nodes: Nodes, request: Request, patience: float = PATIENCE) -> None:
        self.nodes = nodes
        self.pool = nodes.pool()
        self.request = request
        self.patience = patience
        self.verdict: asyncio.Future[Any] = self.pool.loop.create_future()
        self.alarm: Listeners | None = None
        self.latest: Address | None = None
        """The address of the newest attempt."""
        self.open: list[Attempt] = []
        self.not_before: dict[Address, float] = {}
        self.failures: dict[Address, Failure] = {}
        self.attempts = 0
        self.deaths = 0
        self.lost = 0
        """The attempts whose node has died, or may still die with the request."""
        self.may_have_run = False
        self.is_key_reused = False
        self.next_at = 0.0
        self.timeout = 0.0
        self.deadline = 0.0
        self.began = 0.0
        """When the first attempt began."""

    async def run(self, timeout: float) -> Any:
        """Returns the JSON of the answer."""
        self.timeout = timeout
        self.deadline = self.pool.loop.time() + timeout
        step = self.step
        self.pool.on_close.add(step)
        if not self.request.is_urgent:
            self.pool.turns.ask(step)
        try:
            step()
            return await self.verdict
        finally:
            self.pool.on_close.discard(step)
            if self.alarm:
                self.alarm.discard(step)
            if self.open:
                self.stop_attempts()
            if not self.request.is_urgent:
                if self.latest:
                    self.pool.turn_seconds = self.pool.loop.time() - self.began
                self.pool.turns.end(step)

    def step(self) -> None:
        if self.verdict.done():
            return
        # The attempts stop with the verdict. Until the caller's task runs, one could still send.
        for attempt in self.open:
            if isinstance(attempt.outcome, dict):
                self.nodes.preferred = attempt.address
                self.verdict.set_result(attempt.outcome)
                self.stop_attempts()
                return
        try:
            self.go_on()
        except Exception as error:
            self.verdict.set_exception(error)
            self.stop_attempts()

    def go_on(self) -> None:
        """Raises an error if the call has failed."""
        now = self.pool.loop.time()
        for attempt in self.open.copy():
            if attempt.outcome:
                self.on_failure(attempt, attempt.outcome, now)
                self.next_at = min(self.next_at, now + self.pause())
        if self.failures:
            self.end_if_unrecognized(now)
        if now >= self.deadline or self.is_interrupted():
            raise self.unanswered()
        step = self.step
        if step in self.pool.turns.waiting:
            wake_at = self.deadline
        else:
            if now >= self.next_at:
                self.next_at = self.begin_if_possible(now)
            wake_at = min(self.next_at, self.deadline)
        if self.alarm:
            self.alarm.discard(step)
        self.alarm = self.pool.alarms.at(wake_at)
        self.alarm.add(step)

    def end_if_unrecognized(self, now: float) -> None:
        """Raises an error once each node is unreachable or does not know the call."""
        unrecognized = [
            (address, failure)
            for address, failure in self.failures.items()
            if failure.kind is Kind.UNRECOGNIZED
        ]
        if not unrecognized or any(attempt.is_sent() for attempt in self.open):
            return
        # A node that only lacks an argument (400) says more than one that lacks the method (404).
        if len(unrecognized) == len(self.nodes.addresses):
            address, failure = min(unrecognized, key=lambda pair: pair[1].status)
            raise self.error_of(address.url, failure)
        # Only a node that knows the call can report the outcome of an earlier attempt, so the call
        # then waits for such a node. Otherwise a typing error must not cost the whole timeout.
        unreachable = sum(self.is_unreachable(address, now) for address in self.nodes.addresses)
        if len(unrecognized) + unreachable == len(self.nodes.addresses) and not self.may_have_run:
            raise self.unanswered()

    def is_unreachable(self, address: Address, now: float) -> bool:
        """A node also counts if the client could not send it the request within the patience."""
        if failure := self.failures.get(address):
            return failure.is_unreachable()
        return address in self.not_before and self.not_before[address] <= now

    def stop_attempts(self) -> None:
        while self.open:
            self.open.pop().stop(None if self.nodes.is_closed else self.pool)

    def is_interrupted(self) -> bool:
        return self.nodes.is_closed and not self.request.outlives_client

    def begin_if_possible(self, now: float) -> float:
        """Returns when to try that again."""
        next_at = now + self.patience
        if not self.latest:
            if self.is_too_late_to_begin(now):
                raise self.unanswered()
            self.began = now
            self.begin(self.nodes.preferred, now)
            return next_at
        for address in self.nodes.after(self.latest):
            has_failed = address in self.failures
            if not self.has_room_at(address) or (has_failed and self.is_too_late_to_repeat(now)):
                continue
            if (not_before := self.not_before.get(address, now)) <= now:
                self.begin(address, now)
                return now + self.patience
            next_at = min(next_at, not_before)
        return next_at

    def is_too_late_to_begin(self, now: float) -> bool:
        """Under lasting overload, each turn comes just before the deadline of its call. If those
        calls were sent, none would succeed, and all outcomes would be unknown."""
        return self.deadline - now < min(2 * self.pool.turn_seconds, self.timeout / 2)

    def is_too_late_to_repeat(self, now: float) -> bool:
        """The deadline would cut the attempt off, and turn a certain "no effect" into "unknown"."""
        is_late = self.deadline - now < min(self.timeout * LAST_PART, self.patience)
        return is_late and self.request.key is not None and not self.is_outcome_open()

    def has_room_at(self, address: Address) -> bool:
        open_there = sum(attempt.address is address for attempt in self.open)
        if not self.request.is_query:
            return open_there < OPEN_PER_ADDRESS_MAX
        # A silent node may still die with the query. The second place is for another address, if
        # there is one.
        is_only_address = len(self.nodes.addresses) == 1
        return self.lost + len(self.open) < DEATHS_MAX and (is_only_address or not open_there)

    def begin(self, address: Address, now: float) -> None:
        self.latest = address
        self.not_before[address] = now + self.patience
        self.attempts += 1
        # Whatever has silenced one connection may have silenced the idle ones too.
        connect = self.pool.new_connection if self.open else self.pool.connection
        attempt = Attempt(self.request, address, connect(address), self.step)
        # After one outage, a connection to another node can be dead too, and would count twice. A
        # node that cannot be reached must not keep its place among the attempts of a query.
        must_probe = self.request.is_query and bool(self.lost or self.open)
        self.open.append(attempt)
        if must_probe:
            attempt.send_after_probe(self.pool, self.patience * (self.attempts + 1))
        else:
            attempt.send()

    def pause(self) -> float:
        rounds = self.attempts // len(self.nodes.addresses)
        return min(PAUSE_MIN * 2.0 ** min(rounds, 8), PAUSE_MAX) if rounds else 0.0

    def on_failure(self, attempt: Attempt, failure: Failure, now: float) -> None:
        attempt.stop(None if self.nodes.is_closed else self.pool)
        self.open.remove(attempt)
        self.failures[attempt.address] = failure
        # A longer pause could cost the lock.
        pause_max = self.patience if self.request.is_urgent else failure.retry_after
        self.not_before[attempt.address] = now + min(failure.retry_after, pause_max)
        # All nodes share the cluster's version. A further attempt could only lose its answer, and
        # leave the outcome unknown.
        if failure.code == "too_new":
            # An earlier attempt may wait at another node until the cluster has that version.
            if self.request.key is not None and self.has_open_attempt():
                raise OutcomeUnknown(failure.text, self.request.key)
            raise Unavailable(failure.text, failure.code)
        denials = sum(other.kind is Kind.DENIED for other in self.failures.values())
        if failure.kind is Kind.FINAL or denials == len(self.nodes.addresses):
            self.is_key_reused = failure.code == "key_reused"
            raise self.error_of(attempt.address.url, failure)
        self.may_have_run |= failure.kind not in (Kind.UNSENT, Kind.DENIED, Kind.UNRECOGNIZED)
        self.deaths += failure.kind is Kind.DIED
        self.lost += failure.kind in (Kind.DIED, Kind.SILENT)
        if self.request.is_query and self.lost >= DEATHS_MAX:
            if self.deaths < DEATHS_MAX or self.is_interrupted():
                raise self.unanswered()
            raise Suspected(f"two nodes have died with this query: {self.all_reasons()}")

    def error_of(self, url: str, failure: Failure) -> PaxosError:
        if failure.code == "suspected":
            return Suspected(failure.text)
        if failure.code == "refused":
            # The service has answered for this key, so each other attempt gets the same error.
            return Rejected(failure.text, failure.status, failure.code, failure.detail)
        is_unchecked = failure.code == "outcome_unknown" or failure.kind is Kind.UNRECOGNIZED
        if is_unchecked or failure.status not in (400, 403, 409):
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
        return self.may_have_run or any(attempt.is_sent() for attempt in self.open)

    def all_reasons(self) -> str:
        reasons = dict.fromkeys(self.not_before, "no answer in time")
        reasons |= {address: failure.text for address, failure in self.failures.items()}
        listed = "; ".join(f"{address.url}: {reason}" for address, reason in reasons.items())
        return listed or "the call has ended before its turn"

"""Sends one request to the nodes until it has an answer, and decides what its failure means."""

import asyncio
import time
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any
from urllib.parse import quote

import httpx

from .errors import OutcomeUnknown, PaxosError, Rejected, Suspected, Unavailable

PATIENCE = 1.0
"""Seconds after which a further node gets a request. The earlier attempt stays open."""

PAUSE_MIN, PAUSE_MAX = 0.02, 0.5
"""Seconds between two attempts, after each node has failed."""

DEATHS_MAX = 2


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    params: Mapping[str, str | int] = field(default_factory=dict)
    body: bytes | None = None
    key: str | None = None
    """The idempotency key of a command. Any other request must be safe to repeat."""
    is_key_new: bool = True
    is_query: bool = False
    """A query can end the node that runs it, so it must not reach one node after the other."""


class Kind(Enum):
    UNSENT = auto()
    """The node has not received the request, or has declined it for now."""
    UNKNOWN = auto()
    """The node, or a proxy, cannot say whether the command has run."""
    DIED = auto()
    """The connection has ended while the node had the request."""
    FINAL = auto()
    """Another attempt would not help."""


@dataclass(frozen=True)
class Failure:
    kind: Kind
    text: str
    status: int = 0
    code: str | None = None


class Nodes:
    """The addresses of the nodes, and the connections to them."""

    def __init__(self, urls: Sequence[str], http: httpx.AsyncClient) -> None:
        self.http = http
        self.urls = [url.rstrip("/") for url in urls]
        self.preferred = self.urls[0]
        """The node that has answered last."""

    def in_order(self) -> deque[str]:
        urls = deque(self.urls)
        urls.rotate(-self.urls.index(self.preferred))
        return urls

    async def call(self, request: Request, timeout: float, patience: float = PATIENCE) -> Any:
        """Returns the JSON of the answer."""
        return await Call(self, request, patience).run(time.monotonic() + timeout)


class Call:
    def __init__(self, nodes: Nodes, request: Request, patience: float) -> None:
        self.nodes = nodes
        self.request = request
        self.patience = patience
        self.idle = nodes.in_order()
        self.open: dict[asyncio.Task[Any], str] = {}
        self.sent: set[str] = set()
        """The nodes of those open attempts that have begun to send the request."""
        self.reasons: dict[str, str] = {}
        self.attempts = 0
        self.deaths = 0
        self.may_have_run = False

    async def run(self, deadline: float) -> Any:
        try:
            next_at = time.monotonic()
            while (now := time.monotonic()) < deadline:
                if now >= next_at and self.may_begin():
                    self.begin()
                    next_at = now + self.patience
                wake_at = min(next_at, deadline) if self.may_begin() else deadline
                for url, outcome in await self.ended_within(wake_at - now):
                    if not isinstance(outcome, Failure):
                        self.nodes.preferred = url
                        return outcome
                    self.on_failure(url, outcome)
                    next_at = min(next_at, time.monotonic() + self.pause())
            raise self.timed_out()
        finally:
            for task in self.open:
                task.cancel()
            await asyncio.gather(*self.open, return_exceptions=True)

    def may_begin(self) -> bool:
        # A silent node may still die with the query.
        at_risk = self.deaths + len(self.open) if self.request.is_query else 0
        return bool(self.idle) and at_risk < DEATHS_MAX

    def begin(self) -> None:
        url = self.idle.popleft()
        # After one outage, a connection to another node can be dead too, and would count twice.
        must_probe = self.request.is_query and bool(self.deaths or self.open)
        self.open[asyncio.create_task(self.attempt(url, must_probe))] = url
        self.reasons.setdefault(url, "no answer in time")
        self.attempts += 1

    def pause(self) -> float:
        rounds = self.attempts // len(self.nodes.urls)
        return min(PAUSE_MIN * 2.0 ** min(rounds, 8), PAUSE_MAX) if rounds else 0.0

    async def ended_within(self, seconds: float) -> list[tuple[str, Any]]:
        """The attempts that have ended, with a successful one first."""
        if not self.open:
            await asyncio.sleep(seconds)
            return []
        done, _ = await asyncio.wait(self.open, timeout=seconds, return_when="FIRST_COMPLETED")
        ended = [(self.open.pop(task), task.result()) for task in done]
        return sorted(ended, key=lambda pair: isinstance(pair[1], Failure))

    async def attempt(self, url: str, must_probe: bool) -> Any:
        """Returns the JSON of the answer, or a `Failure`."""
        request = self.request
        headers = {"Content-Type": "application/json"} if request.body is not None else {}
        if request.key is not None:
            headers["Idempotency-Key"] = request.key

        async def trace(step: str, _: object) -> None:
            if step.endswith("send_request_headers.started"):
                self.sent.add(url)

        # A node that cannot be reached must not keep its place among the attempts of a query.
        reach = self.patience * (self.attempts + 1)
        try:
            if must_probe:
                await self.nodes.http.get(f"{url}/livez", timeout=reach)
            response = await self.nodes.http.request(
                request.method,
                url + request.path,
                params=dict(request.params),
                content=request.body,
                headers=headers,
                timeout=httpx.Timeout(None, connect=reach),
                extensions={"trace": trace},
            )
        except (httpx.HTTPError, OSError) as error:
            kind = Kind.DIED if url in self.sent else Kind.UNSENT
            return Failure(kind, str(error) or type(error).__name__)
        return outcome_of(response)

    def on_failure(self, url: str, failure: Failure) -> None:
        self.sent.discard(url)
        self.idle.append(url)
        self.reasons[url] = failure.text
        if failure.kind is Kind.FINAL:
            raise self.error_of(url, failure)
        self.may_have_run |= failure.kind is not Kind.UNSENT
        self.deaths += failure.kind is Kind.DIED
        if self.request.is_query and self.deaths >= DEATHS_MAX:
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

    def timed_out(self) -> PaxosError:
        if self.request.key is not None and self.is_outcome_open():
            return OutcomeUnknown(self.all_reasons(), self.request.key)
        return Unavailable(self.all_reasons())

    def is_outcome_open(self) -> bool:
        return self.has_open_attempt() or not self.request.is_key_new

    def has_open_attempt(self) -> bool:
        return self.may_have_run or bool(self.sent)

    def all_reasons(self) -> str:
        return "; ".join(f"{url}: {reason}" for url, reason in self.reasons.items())


def segment(name: str) -> str:
    """A name as one part of a path. httpx would resolve `.` and `..`."""
    return quote(name, safe="").replace(".", "%2E")


def outcome_of(response: httpx.Response) -> Any:
    """The JSON of a successful answer, or a `Failure`."""
    status = response.status_code
    try:
        body = response.json()
    except ValueError:
        body = None
    if status == 200 and body is not None:
        return body
    if not isinstance(body, dict) or "error" not in body:
        # A proxy has answered. It may have passed the request on, and knows no other attempt.
        kind = Kind.FINAL if 300 <= status < 500 and status not in (408, 429) else Kind.UNKNOWN
        text = f"status {status} without an answer of a node"
        return Failure(Kind.DIED if status in (502, 504) else kind, text, status, "outcome_unknown")
    kinds = {408: Kind.UNSENT, 429: Kind.UNSENT, 503: Kind.UNSENT, 504: Kind.UNKNOWN}
    return Failure(kinds.get(status, Kind.FINAL), str(body["error"]), status, body.get("code"))

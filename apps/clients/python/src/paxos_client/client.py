"""The client for asyncio."""

import asyncio
import base64
import json
import os
import re
import time
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, Self

from .attempt import Request
from .calls import Call
from .credentials import tls_context
from .errors import OutcomeUnknown
from .lock import HeldLock, LockSession
from .nodes import Nodes, segment, with_parameters
from .streams import Stream
from .values import Event, Lagged, Message, Read, ReadLevel

KEY = re.compile(r"[!-~]([ -~]{0,238}[!-~])?")
PLAIN_JSON = json.JSONEncoder(allow_nan=False)
SORTED_JSON = json.JSONEncoder(
    allow_nan=False, ensure_ascii=False, separators=(",", ":"), sort_keys=True
)
NUMBER_AS_NAME = re.compile(r'[{,]"-?[0-9]')


class AsyncClient:
    """Calls any service. Each command runs once, also if nodes fail.

    It works on 256 calls at once. Further calls wait within their timeout, but renewals of locks do
    not. It refuses a node whose certificate is in a revocation list of its folder or of `ca`, and
    reads those files only once.
    """

    def __init__(
        self,
        urls: str | Sequence[str],
        credential: str | Path | None = None,
        *,
        token: str | None = None,
        ca: str | Path | None = None,
        timeout: float = 10.0,
        allow_plain_token: bool = False,
    ) -> None:
        """
        Args:
            urls: The nodes, such as `https://h1:8400`. One text can have several, with commas.
            credential: The value of `PAXOS_CREDENTIAL`, or a folder with the `.pem` files.
            token: A bearer token, instead of a credential.
            ca: A file with the authorities to trust, beside those of the credential. The
                authorities of the system apply only if you give neither.
            timeout: The seconds for one call, with all its attempts.
            allow_plain_token: Whether the token may go to another host over `http://`.
        """
        self._nodes = Nodes(urls, tls_context(credential, ca), token, allow_plain_token)
        self.timeout = timeout

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Ends all connections, calls and watches, and leaves the queues of locks."""
        await self._nodes.close()

    async def send(
        self,
        name: str,
        arguments: Mapping[str, Any] | None = None,
        *,
        key: str | None = None,
        timeout: float | None = None,
    ) -> Any:
        """Runs the command with this name once, and returns the JSON of its result.

        Raises `NoEffect` or `OutcomeUnknown`. If the method returns an error, `Rejected.detail`
        has it. Give `key` only to repeat an earlier call.
        """
        path = f"/v1/command/{segment(name)}"
        return await self._change("POST", path, "result", dict(arguments or {}), key, timeout)

    async def fetch(
        self,
        name: str,
        arguments: Mapping[str, Any] | None = None,
        level: ReadLevel = "linearizable",
        *,
        timeout: float | None = None,
    ) -> Read[Any]:
        """Runs the query with this name. Returns its result as `answer`, with the state's slot."""
        path = f"/v1/query/{segment(name)}"
        return await self._read(path, "result", dict(arguments or {}), level, timeout)

    async def command(
        self, command: Any, *, key: str | None = None, timeout: float | None = None
    ) -> Any:
        """Runs a command once, and returns its reply. Both have the JSON form of their types.

        Raises `NoEffect` or `OutcomeUnknown`. Give `key` only to repeat an earlier call.
        """
        return await self._change("POST", "/v1/command", "reply", command, key, timeout)

    async def query(
        self, query: Any, level: ReadLevel = "linearizable", *, timeout: float | None = None
    ) -> Any:
        """Runs a query, and returns its answer."""
        return (await self.read(query, level, timeout=timeout)).answer

    async def read(
        self, query: Any, level: ReadLevel = "linearizable", *, timeout: float | None = None
    ) -> Read[Any]:
        """Like `query`, with the slot of the state that has answered."""
        return await self._read("/v1/query", "answer", query, level, timeout)

    async def watch(
        self, topic: str | None = None, *, prefix: str | None = None, after: int | None = None
    ) -> AsyncGenerator[Event | Lagged, None]:
        """Yields each event once and in order. It waits for the cluster without a limit.

        It begins after the slot `after`, or else at some moment after the first iteration.
        """
        async with aclosing(self._events(topic, prefix, after).batches()) as batches:
            async for batch in batches:
                for event in batch:
                    yield event

    def counter(self, name: str) -> "AsyncCounter":
        """One counter of the service `counter`."""
        return AsyncCounter(self, name)

    def chat(self, room: str) -> "AsyncChat":
        """One room of the service `chat`."""
        return AsyncChat(self, room)

    @asynccontextmanager
    async def lock(
        self, name: str, *, ttl: float = 10.0, wait: float | None = None, shared: bool = False
    ) -> AsyncIterator[HeldLock]:
        """Holds a lock of the service `lock` during a block, and renews it.

        At a loss, the block is cancelled, and `LockLost` is raised. That happens a quarter of
        `ttl` before the cluster can grant the lock again. After `wait` seconds, raises `LockBusy`,
        or `Unavailable` if the cluster does not answer.
        """
        block = asyncio.timeout(None)
        session = LockSession(self._nodes, name, ttl, shared, self.timeout)
        async with session.hold(wait, on_loss=lambda: block.reschedule(0)) as held:
            try:
                async with block:
                    yield held
            except TimeoutError:
                # After a loss, `hold` raises the right error.
                if not block.expired():
                    raise

    def _events(
        self, topic: str | None, prefix: str | None, after: int | None
    ) -> Stream[Event | Lagged]:
        path = with_parameters("/v1/events", {"topic": topic, "prefix": prefix, "after": after})
        return Stream(self._nodes, path, event_of)

    async def _read(
        self, path: str, field: str, query: Any, level: ReadLevel, timeout: float | None
    ) -> Read[Any]:
        path = with_parameters(path, {"read": level})
        request = Request("POST", path, field, PLAIN_JSON.encode(query).encode(), is_query=True)
        body = await self._call(request, timeout)
        return Read(body[field], body["slot"], body.get("behind_ms"))

    async def _change(
        self, method: str, path: str, field: str, body: Any, key: str | None, timeout: float | None
    ) -> Any:
        """Returns one field of the answer."""
        if key is not None and not KEY.fullmatch(key):
            raise ValueError("a key must be 1 to 240 characters of ASCII, without outer spaces")
        timeout = self.timeout if timeout is None else timeout
        deadline = time.monotonic() + timeout
        plain = None if key is None else PLAIN_JSON.encode(body).encode()
        chosen = key or os.urandom(16).hex()
        request = Request(method, path, field, sorted_form(body), chosen, is_key_new=key is None)
        call = Call(self._nodes, request)
        try:
            return (await call.run(timeout))[field]
        except OutcomeUnknown:
            if not (call.is_key_reused and plain) or request.names_method():
                raise
        # The key may be from a client of release 0.5.0, which has sent the plain form.
        request = replace(request, body=plain)
        return (await self._call(request, deadline - time.monotonic()))[field]

    async def _call(self, request: Request, timeout: float | None = None) -> Any:
        return await Call(self._nodes, request).run(self.timeout if timeout is None else timeout)


class AsyncCounter:
    """A counter. Its changes are the events of the topic with its name."""

    def __init__(self, client: AsyncClient, name: str) -> None:
        self._client = client
        self._path = f"/v1/counters/{segment(name)}"

    async def incr(self, by: int = 1, *, key: str | None = None) -> int:
        """Returns the new value."""
        return await self._change("POST", "/incr", {"by": by}, key)

    async def set(self, value: int, *, if_value: int | None = None, key: str | None = None) -> int:
        """Raises `Rejected` if the counter differs from `if_value`."""
        return await self._change("PUT", "", present({"value": value, "if_value": if_value}), key)

    async def delete(self, *, key: str | None = None) -> None:
        await self._change("DELETE", "", {}, key)

    async def get(self, level: ReadLevel = "linearizable") -> int:
        return (await self.read(level)).answer

    async def read(self, level: ReadLevel = "linearizable") -> Read[int]:
        path = with_parameters(self._path, {"read": level})
        body = await self._client._call(Request("GET", path, "value", is_query=True))
        return Read(body["value"], body["slot"], body.get("behind_ms"))

    async def _change(self, method: str, suffix: str, body: Any, key: str | None) -> int:
        path = self._path + suffix
        return int(await self._client._change(method, path, "value", body, key, None))


class AsyncChat:
    """A room of the chat."""

    def __init__(self, client: AsyncClient, room: str) -> None:
        self._client = client
        self._path = f"/v1/rooms/{segment(room)}/messages"

    async def say(self, text: str, *, name: str | None = None, key: str | None = None) -> int:
        """Returns the number of the message. `name` is the author, for a client without one."""
        body = present({"text": text, "name": name})
        return int(await self._client._change("POST", self._path, "seq", body, key, None))

    async def history(
        self, *, before: int | None = None, after: int | None = None, limit: int | None = None
    ) -> list[Message]:
        """One page of messages, by default the newest 50."""
        path = with_parameters(self._path, {"before": before, "after": after, "limit": limit})
        page = await self._client._call(Request("GET", path, "messages", is_query=True))
        return [message_of(body) for body in page["messages"]]

    async def follow(self, *, after: int | None = None) -> AsyncGenerator[Message | Lagged, None]:
        """Yields each message after the one with this number, or else each new one."""
        async with aclosing(self._messages(after).batches()) as batches:
            async for batch in batches:
                for message in batch:
                    yield message

    def _messages(self, after: int | None) -> Stream[Message | Lagged]:
        path = with_parameters(self._path, {"follow": "true", "after": after})
        return Stream(self._client._nodes, path, message_or_gap_of)


def sorted_form(value: Any) -> bytes:
    """A node recognises a repeat by its bytes, so equal values must have equal ones. The
    TypeScript client writes the same."""
    try:
        text = SORTED_JSON.encode(value)
    except TypeError:
        text = None
    if text is None or NUMBER_AS_NAME.search(text):
        # Names such as the number 10 must be sorted as the strings that they become.
        text = SORTED_JSON.encode(json.loads(PLAIN_JSON.encode(value)))
    return text.encode(errors="backslashreplace")


def present(fields: Mapping[str, str | int | None]) -> dict[str, str | int]:
    return {name: value for name, value in fields.items() if value is not None}


def event_of(body: Any) -> Event | Lagged:
    if body.get("lagged"):
        return Lagged("the node does not have some events")
    event = base64.b64decode(body["bytes"]) if "bytes" in body else body["event"]
    return Event(body["topic"], body["slot"], event)


def message_or_gap_of(body: Any) -> Message | Lagged:
    if gone := body.get("gone"):
        return Lagged(f"the messages {gone['first']} to {gone['last']} are deleted")
    return message_of(body)


def message_of(body: Any) -> Message:
    return Message(body["seq"], body["author"], body["text"], body["said_at"])

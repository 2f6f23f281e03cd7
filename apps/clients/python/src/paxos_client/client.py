"""The client for asyncio."""

import asyncio
import base64
import json
import re
import uuid
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any, Self

import httpx

from .calls import Nodes, Request, segment
from .credentials import tls_context
from .lock import HeldLock, LockSession
from .streams import follow
from .values import Event, Lagged, Message, Read, ReadLevel

CONNECTIONS_MAX = 1000
"""Further calls wait for a connection, within their timeout."""

IDLE_SECONDS = 2.0
"""A node closes an idle connection later than this, so no request meets that close."""


class AsyncClient:
    """Calls any service. Each command runs once, also if nodes fail."""

    def __init__(
        self,
        urls: str | Sequence[str],
        credential: str | Path | None = None,
        *,
        token: str | None = None,
        ca: str | Path | None = None,
        timeout: float = 10.0,
    ) -> None:
        """
        Args:
            urls: The nodes, such as `https://h1:8400`. One text can have several, with commas.
            credential: The value of `PAXOS_CREDENTIAL`, or a folder with the `.pem` files.
            token: A bearer token, instead of a credential.
            ca: A file with further authorities to trust.
            timeout: The seconds for one call, with all its attempts.
        """
        urls = urls.replace(",", " ").split() if isinstance(urls, str) else list(urls)
        # Errors name the addresses and invalid headers, so neither may get far with a password.
        if not urls or not all(re.fullmatch(r"https?://[^@\s]+", url) for url in urls):
            raise ValueError("give each node as an address like https://h1:8400, without a user")
        token = token and token.strip()
        if token and not re.fullmatch(r"[ -~]+", token):
            raise ValueError("the token must be one line of ASCII")
        http = httpx.AsyncClient(
            verify=tls_context(credential, ca),
            headers={"Authorization": f"Bearer {token}"} if token else {},
            limits=httpx.Limits(max_connections=CONNECTIONS_MAX, keepalive_expiry=IDLE_SECONDS),
            # A proxy of the environment would hide which node has failed.
            trust_env=False,
        )
        self._nodes = Nodes(list(dict.fromkeys(urls)), http)
        self.timeout = timeout

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        await self._nodes.http.aclose()

    async def command(
        self, command: Any, *, key: str | None = None, timeout: float | None = None
    ) -> Any:
        """Runs a command once, and returns its reply. Both have the JSON form of their types.

        Raises `NoEffect` or `OutcomeUnknown`. Give `key` only to repeat an earlier call.
        """
        return (await self._change("POST", "/v1/command", command, key, timeout))["reply"]

    async def query(
        self, query: Any, level: ReadLevel = "linearizable", *, timeout: float | None = None
    ) -> Any:
        """Runs a query, and returns its answer."""
        return (await self.read(query, level, timeout=timeout)).answer

    async def read(
        self, query: Any, level: ReadLevel = "linearizable", *, timeout: float | None = None
    ) -> Read[Any]:
        """Like `query`, with the slot of the state that has answered."""
        request = Request("POST", "/v1/query", {"read": level}, encode(query), is_query=True)
        body = await self._call(request, timeout)
        return Read(body["answer"], body["slot"], body.get("behind_ms"))

    async def watch(
        self, topic: str | None = None, *, prefix: str | None = None, after: int | None = None
    ) -> AsyncGenerator[Event | Lagged, None]:
        """Yields each event once and in order. It waits for the cluster without a limit.

        It begins after the slot `after`, or else at some moment after the first iteration.
        """
        params = present({"topic": topic, "prefix": prefix, "after": after})
        async with aclosing(follow(self._nodes, "/v1/events", params)) as events:
            async for body in events:
                if isinstance(body, Lagged):
                    yield body
                elif body.get("lagged"):
                    yield Lagged("the node does not have some events")
                else:
                    event = base64.b64decode(body["bytes"]) if "bytes" in body else body["event"]
                    yield Event(body["topic"], body["slot"], event)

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

    async def _change(
        self, method: str, path: str, body: Any, key: str | None, timeout: float | None
    ) -> Any:
        chosen = str(uuid.uuid4()) if key is None else key
        if not re.fullmatch(r"[!-~]([ -~]{0,238}[!-~])?", chosen):
            raise ValueError("a key must be 1 to 240 characters of ASCII, without outer spaces")
        request = Request(method, path, body=encode(body), key=chosen, is_key_new=key is None)
        return await self._call(request, timeout)

    async def _call(self, request: Request, timeout: float | None = None) -> Any:
        return await self._nodes.call(request, self.timeout if timeout is None else timeout)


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
        body = await self._client._call(Request("GET", self._path, {"read": level}, is_query=True))
        return Read(body["value"], body["slot"], body.get("behind_ms"))

    async def _change(self, method: str, suffix: str, body: Any, key: str | None) -> int:
        answer = await self._client._change(method, self._path + suffix, body, key, None)
        return int(answer["value"])


class AsyncChat:
    """A room of the chat."""

    def __init__(self, client: AsyncClient, room: str) -> None:
        self._client = client
        self._path = f"/v1/rooms/{segment(room)}/messages"

    async def say(self, text: str, *, name: str | None = None, key: str | None = None) -> int:
        """Returns the number of the message. `name` is the author, for a client without one."""
        body = present({"text": text, "name": name})
        return int((await self._client._change("POST", self._path, body, key, None))["seq"])

    async def history(
        self, *, before: int | None = None, after: int | None = None, limit: int | None = None
    ) -> list[Message]:
        """One page of messages, by default the newest 50."""
        params = present({"before": before, "after": after, "limit": limit})
        page = await self._client._call(Request("GET", self._path, params, is_query=True))
        return [message_of(body) for body in page["messages"]]

    async def follow(self, *, after: int | None = None) -> AsyncGenerator[Message | Lagged, None]:
        """Yields each message after the one with this number, or else each new one."""
        params = present({"follow": "true", "after": after})
        async with aclosing(follow(self._client._nodes, self._path, params)) as events:
            async for body in events:
                if isinstance(body, Lagged):
                    yield body
                elif gone := body.get("gone"):
                    yield Lagged(f"the messages {gone['first']} to {gone['last']} are deleted")
                else:
                    yield message_of(body)


def encode(value: Any) -> bytes:
    return json.dumps(value, allow_nan=False).encode()


def present(fields: Mapping[str, str | int | None]) -> dict[str, str | int]:
    return {name: value for name, value in fields.items() if value is not None}


def message_of(body: Any) -> Message:
    return Message(body["seq"], body["author"], body["text"], body["said_at"])

"""The blocking client. It runs an `AsyncClient` on another thread, which also renews locks."""

import asyncio
import threading
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Self, TypeVar

from .client import AsyncClient
from .jobs import Job
from .lock import HeldLock, LockSession
from .streams import Stream
from .values import Event, Lagged, Message, Read, ReadLevel

T = TypeVar("T")


class Client:
    """Calls any service, from any number of threads. `AsyncClient` describes the methods."""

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
        self._inner = AsyncClient(
            urls,
            credential,
            token=token,
            ca=ca,
            timeout=timeout,
            allow_plain_token=allow_plain_token,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Also ends the calls and watches of other threads."""
        Job(self._inner.close()).result()

    def send(
        self,
        name: str,
        arguments: Mapping[str, Any] | None = None,
        *,
        key: str | None = None,
        timeout: float | None = None,
    ) -> Any:
        return Job(self._inner.send(name, arguments, key=key, timeout=timeout)).result()

    def fetch(
        self,
        name: str,
        arguments: Mapping[str, Any] | None = None,
        level: ReadLevel = "linearizable",
        *,
        timeout: float | None = None,
    ) -> Read[Any]:
        return Job(self._inner.fetch(name, arguments, level, timeout=timeout)).result()

    def command(self, command: Any, *, key: str | None = None, timeout: float | None = None) -> Any:
        return Job(self._inner.command(command, key=key, timeout=timeout)).result()

    def query(
        self, query: Any, level: ReadLevel = "linearizable", *, timeout: float | None = None
    ) -> Any:
        return Job(self._inner.query(query, level, timeout=timeout)).result()

    def read(
        self, query: Any, level: ReadLevel = "linearizable", *, timeout: float | None = None
    ) -> Read[Any]:
        return Job(self._inner.read(query, level, timeout=timeout)).result()

    def watch(
        self, topic: str | None = None, *, prefix: str | None = None, after: int | None = None
    ) -> Generator[Event | Lagged, None, None]:
        return iterate(self._inner._events(topic, prefix, after))

    def counter(self, name: str) -> "Counter":
        return Counter(self, name)

    def chat(self, room: str) -> "Chat":
        return Chat(self, room)

    @contextmanager
    def lock(
        self,
        name: str,
        *,
        ttl: float = 10.0,
        wait: float | None = None,
        shared: bool = False,
        on_loss: Callable[[], object] | None = None,
    ) -> Iterator[HeldLock]:
        """Holds a lock of the service `lock` during a block, and renews it.

        Nothing can interrupt a thread, so the block must call `check` between its steps, or be
        stopped by `on_loss`, which gets a thread of its own. After a loss, the end of the block
        raises `LockLost`.
        """
        session = LockSession(self._inner._nodes, name, ttl, shared, self._inner.timeout)
        granted: Future[HeldLock] = Future()

        async def hold() -> None:
            try:
                report = threading.Thread(target=on_loss, daemon=True).start
                async with session.hold(wait, report) as held:
                    granted.set_result(held)
                    await asyncio.Future()
            except Exception as error:
                granted.set_exception(error)

        holding = Job(hold())
        try:
            held = granted.result()
            yield held
            held.check()
        finally:
            holding.cancel()


class Counter:
    """A counter. `AsyncCounter` describes the methods."""

    def __init__(self, client: Client, name: str) -> None:
        self._inner = client._inner.counter(name)

    def incr(self, by: int = 1, *, key: str | None = None) -> int:
        return Job(self._inner.incr(by, key=key)).result()

    def set(self, value: int, *, if_value: int | None = None, key: str | None = None) -> int:
        return Job(self._inner.set(value, if_value=if_value, key=key)).result()

    def delete(self, *, key: str | None = None) -> None:
        Job(self._inner.delete(key=key)).result()

    def get(self, level: ReadLevel = "linearizable") -> int:
        return Job(self._inner.get(level)).result()

    def read(self, level: ReadLevel = "linearizable") -> Read[int]:
        return Job(self._inner.read(level)).result()


class Chat:
    """A room of the chat. `AsyncChat` describes the methods."""

    def __init__(self, client: Client, room: str) -> None:
        self._inner = client._inner.chat(room)

    def say(self, text: str, *, name: str | None = None, key: str | None = None) -> int:
        return Job(self._inner.say(text, name=name, key=key)).result()

    def history(
        self, *, before: int | None = None, after: int | None = None, limit: int | None = None
    ) -> list[Message]:
        return Job(self._inner.history(before=before, after=after, limit=limit)).result()

    def follow(self, *, after: int | None = None) -> Generator[Message | Lagged, None, None]:
        return iterate(self._inner._messages(after))


def iterate(stream: Stream[T]) -> Generator[T | Lagged, None, None]:
    batches = stream.batches()

    async def next_batch() -> list[T | Lagged]:
        return await anext(batches)

    async def end() -> None:
        # A step that is still being cancelled ends the generator itself.
        with suppress(RuntimeError):
            await batches.aclose()

    step = Job(next_batch())
    try:
        while True:
            yield from step.result()
            if not step.is_served():
                raise RuntimeError("the watch belongs to the process before a fork")
            step = Job(next_batch())
    finally:
        if step.is_served():
            Job(end())

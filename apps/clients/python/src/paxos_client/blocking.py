"""The blocking client. It runs an `AsyncClient` on a thread of its own, which also renews locks."""

import asyncio
import os
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Self, TypeVar

from .client import AsyncClient
from .errors import LockLost
from .lock import HeldLock, LockSession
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
    ) -> None:
        self._inner = AsyncClient(urls, credential, token=token, ca=ca, timeout=timeout)
        self._process = os.getpid()
        self._closing = asyncio.Event()
        self._is_open = True
        self._entry = threading.RLock()
        """No call may reach the loop after the request to close: it might never end."""
        started: Future[asyncio.AbstractEventLoop] = Future()

        async def serve() -> None:
            started.set_result(asyncio.get_running_loop())
            async with self._inner:
                await self._closing.wait()

        self._thread = threading.Thread(target=asyncio.run, args=[serve()], daemon=True)
        self._thread.start()
        self._loop = started.result()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Cancels the calls and watches of other threads."""
        if self._thread.is_alive():
            with self._entry:
                if self._is_open:
                    self._is_open = False
                    self._loop.call_soon_threadsafe(self._closing.set)
            self._thread.join()

    def command(self, command: Any, *, key: str | None = None, timeout: float | None = None) -> Any:
        return self._run(self._inner.command(command, key=key, timeout=timeout))

    def query(
        self, query: Any, level: ReadLevel = "linearizable", *, timeout: float | None = None
    ) -> Any:
        return self._run(self._inner.query(query, level, timeout=timeout))

    def read(
        self, query: Any, level: ReadLevel = "linearizable", *, timeout: float | None = None
    ) -> Read[Any]:
        return self._run(self._inner.read(query, level, timeout=timeout))

    def watch(
        self, topic: str | None = None, *, prefix: str | None = None, after: int | None = None
    ) -> Generator[Event | Lagged, None, None]:
        return self._iterate(self._inner.watch(topic, prefix=prefix, after=after))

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
        holding = session.hold(wait, threading.Thread(target=on_loss, daemon=True).start)
        held = self._run(holding.__aenter__())
        try:
            yield held
            held.check()
        finally:
            # After `close`, the session expires by itself.
            with suppress(LockLost, RuntimeError):
                self._run(holding.__aexit__(None, None, None))

    def _run(self, call: Coroutine[Any, Any, T]) -> T:
        future = self._submit(call)
        try:
            return future.result()
        finally:
            # For example after Ctrl-C.
            future.cancel()

    def _submit(self, call: Coroutine[Any, Any, T]) -> Future[T]:
        if os.getpid() == self._process:
            with self._entry:
                if self._is_open:
                    return asyncio.run_coroutine_threadsafe(call, self._loop)
        call.close()
        raise RuntimeError("the client is closed, or belongs to the process before a fork")

    def _iterate(self, items: AsyncGenerator[T, None]) -> Generator[T, None, None]:
        async def next_item() -> T:
            return await anext(items)

        async def end() -> None:
            # A cancelled step ends the generator itself.
            with suppress(RuntimeError):
                await items.aclose()

        try:
            while True:
                yield self._run(next_item())
        finally:
            with suppress(RuntimeError):
                self._submit(end())


class Counter:
    """A counter. `AsyncCounter` describes the methods."""

    def __init__(self, client: Client, name: str) -> None:
        self._client = client
        self._inner = client._inner.counter(name)

    def incr(self, by: int = 1, *, key: str | None = None) -> int:
        return self._client._run(self._inner.incr(by, key=key))

    def set(self, value: int, *, if_value: int | None = None, key: str | None = None) -> int:
        return self._client._run(self._inner.set(value, if_value=if_value, key=key))

    def delete(self, *, key: str | None = None) -> None:
        self._client._run(self._inner.delete(key=key))

    def get(self, level: ReadLevel = "linearizable") -> int:
        return self._client._run(self._inner.get(level))

    def read(self, level: ReadLevel = "linearizable") -> Read[int]:
        return self._client._run(self._inner.read(level))


class Chat:
    """A room of the chat. `AsyncChat` describes the methods."""

    def __init__(self, client: Client, room: str) -> None:
        self._client = client
        self._inner = client._inner.chat(room)

    def say(self, text: str, *, name: str | None = None, key: str | None = None) -> int:
        return self._client._run(self._inner.say(text, name=name, key=key))

    def history(
        self, *, before: int | None = None, after: int | None = None, limit: int | None = None
    ) -> list[Message]:
        return self._client._run(self._inner.history(before=before, after=after, limit=limit))

    def follow(self, *, after: int | None = None) -> Generator[Message | Lagged, None, None]:
        return self._client._iterate(self._inner.follow(after=after))

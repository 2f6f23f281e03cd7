"""Runs the coroutines of all blocking clients of a process on one thread."""

import asyncio
import ctypes
import os
import selectors
import sys
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, Generic, TypeVar

from .lock import ANSWER_TIME

# A call takes five turns of the loop, and those of uvloop cost less.
if sys.platform == "win32":
    from asyncio import new_event_loop
else:
    from uvloop import new_event_loop

T = TypeVar("T")

CLEANUP_MAX = 2 * ANSWER_TIME + 1
"""The seconds for the two requests with which a session of a lock can end."""


class LoopThread:
    """There is only one, because all threads of gevent together can run only one event loop."""

    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None
        self.starting = threading.Lock()
        self.tasks: set[asyncio.Task[Any]] = set()
        self.inbox: deque[Callable[[], object]] = deque()
        self.is_notified = False

    def call_soon(self, function: Callable[[], object]) -> asyncio.AbstractEventLoop:
        """Any thread may call this. Returns the loop that runs the function."""
        if self.loop is None:
            with self.starting:
                self.loop = self.loop or start_loop()
        self.inbox.append(function)
        # A notification is a system call, at which the threads fight for the interpreter.
        if not self.is_notified:
            try:
                self.is_notified = True
                self.loop.call_soon_threadsafe(self.empty_inbox)
            except BaseException:
                # Even after Ctrl-C, other threads rely on this notification.
                self.loop.call_soon_threadsafe(self.empty_inbox)
                raise
        return self.loop

    def empty_inbox(self) -> None:
        self.is_notified = False
        for _ in range(len(self.inbox)):
            self.inbox.popleft()()

    def on_fork(self) -> None:
        # The cleanup of the parent's tasks would remove their sockets from the parent's loop. This
        # reference lasts even while Python exits.
        ctypes.pythonapi.Py_IncRef(ctypes.py_object((self.loop, self.tasks, self.inbox)))
        self.tasks = set()
        self.inbox = deque()
        self.is_notified = False
        self.loop = None
        self.starting = threading.Lock()


THREAD = LoopThread()
if sys.platform != "win32":
    os.register_at_fork(after_in_child=THREAD.on_fork)


class Job(Generic[T]):
    """A coroutine on that thread. It costs less than `asyncio.run_coroutine_threadsafe`."""

    def __init__(self, work: Coroutine[Any, Any, T]) -> None:
        self.work = work
        self.task: asyncio.Task[T]
        self.running = threading.Lock()
        self.running.acquire()
        self.loop = THREAD.call_soon(self.start)

    def result(self) -> T:
        try:
            with self.running:
                pass
        except BaseException:
            # For example after Ctrl-C.
            self.cancel()
            raise
        return self.task.result()

    def cancel(self) -> None:
        """Also waits for the cleanup of the coroutine, because the process may end next."""
        if self.is_served():
            THREAD.call_soon(lambda: self.task.cancel())
            if self.running.acquire(timeout=CLEANUP_MAX):
                self.running.release()

    def is_served(self) -> bool:
        """Its thread does not run in the child of a fork, or while Python exits."""
        return self.loop is THREAD.loop and not sys.is_finalizing()

    def start(self) -> None:
        self.task = asyncio.get_running_loop().create_task(self.work)
        self.task.add_done_callback(self.on_end)
        THREAD.tasks.add(self.task)

    def on_end(self, task: asyncio.Task[T]) -> None:
        THREAD.tasks.discard(task)
        self.running.release()


def start_loop() -> asyncio.AbstractEventLoop:
    started: Future[asyncio.AbstractEventLoop] = Future()
    starter = threading.get_native_id()

    def serve() -> None:
        try:
            # Under gevent, this thread is a greenlet of the thread that has started it.
            loop = loop_of_greenlet() if threading.get_native_id() == starter else new_event_loop()
            loop.call_soon(started.set_result, loop)
            loop.run_forever()
        except Exception as error:
            started.set_exception(error)

    threading.Thread(target=serve, name="paxos_client", daemon=True).start()
    return started.result()


def loop_of_greenlet() -> asyncio.AbstractEventLoop:
    """uvloop would block all other greenlets. A greenlet also lives on in the child of a fork.
    There it must stop without any cleanup, because it shares its sockets with the parent."""
    process = os.getpid()

    # gevent may replace the base class after the import of this module.
    class Selector(selectors.DefaultSelector):
        def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
            ready = super().select(timeout)
            if os.getpid() != process:
                threading.Event().wait()
            return ready

    return asyncio.SelectorEventLoop(Selector())

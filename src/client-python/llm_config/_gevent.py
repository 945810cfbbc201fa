"""Threads and locks for processes that gevent monkey-patches.

A patched `threading.Thread` is a greenlet, but asyncio allows one running loop per OS thread. A loop
in a greenlet would appear to run in every request, which breaks Django and `asyncio.run`. So each
live config gets an OS thread with its own gevent hub.

gevent's locks can lose a wakeup between OS threads, and native locks block all greenlets. So the
classes here wait by polling, with a sleep that lets other greenlets run.
"""

from __future__ import annotations

import _thread
import asyncio
import contextlib
import contextvars
import importlib
import logging
import math
import os
import socket
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from typing import Any, TypeVar

import anyio
import anyio.to_thread

T = TypeVar("T")

POLL_INTERVAL_MIN = 0.001
POLL_INTERVAL_MAX = 0.05
#: How long a child of Gunicorn waits to be patched. Only workers are patched.
PATCH_TIMEOUT = 2.0
#: The loggers that the background thread writes to.
LOGGERS = ("llm_config", "httpx", "httpcore.connection", "httpcore.http11")


def is_active() -> bool:
    """Returns whether threads are patched, or Gunicorn is going to patch them after it forks."""
    return _is_patched() or "gunicorn.workers.ggevent" in sys.modules


def _is_patched() -> bool:
    check = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    return check is not None and bool(check("threading"))


def _gevent() -> Any:
    """Returns the application's gevent package, which is not a dependency of the SDK."""
    return sys.modules["gevent"]


def _original(module: str, name: str) -> Any:
    return _gevent().monkey.get_original(module, name)


def _poll(predicate: Callable[[], T], timeout: float | None = None) -> T:
    """Lets other greenlets run until `predicate` is true or the timeout expires."""
    deadline = math.inf if timeout is None else time.monotonic() + timeout
    interval = POLL_INTERVAL_MIN
    while not (result := predicate()):
        remaining = deadline - time.monotonic()
        if remaining <= 0:
            break
        # An application can patch threads without patching `time`.
        sleep = _gevent().sleep if _is_patched() else time.sleep
        sleep(min(interval, remaining))
        interval = min(interval * 1.2, POLL_INTERVAL_MAX)
    return result


class Lock:
    """A reentrant lock for greenlets in any OS thread."""

    def __init__(self) -> None:
        self._lock = _original("_thread", "allocate_lock")()
        self._owner: object = None
        self._depth = 0

    def __enter__(self) -> None:
        current = _current()
        if self._owner is not current:
            # Block briefly, or a thread that keeps reacquiring the lock could starve this one.
            _poll(partial(self._lock.acquire, timeout=POLL_INTERVAL_MIN))
            self._owner = current
        self._depth += 1

    def __exit__(self, *_: object) -> None:
        self._depth -= 1
        if self._depth == 0:
            self._owner = None
            self._lock.release()


class Condition(threading.Condition):
    """A condition variable with a native lock. Its holder must only block in `wait_for`."""

    def __init__(self) -> None:
        super().__init__(_original("_thread", "RLock")())

    def wait_for(self, predicate: Callable[[], T], timeout: float | None = None) -> T:
        self.release()
        try:
            return _poll(predicate, timeout)
        finally:
            self.acquire()


class Thread:
    """A daemon OS thread that can run callbacks in the application's thread."""

    def __init__(self, target: Callable[[], None]) -> None:
        self._target = target
        self._application_hub = _gevent().get_hub()
        self._greenlet: object = None
        self._finished = False

    def start(self) -> None:
        # Like the modules in `_imports`, it must be loaded before the thread needs it.
        importlib.import_module("gevent.selectors")
        for name in LOGGERS:
            filters = logging.getLogger(name).filters
            # This filter must be the first, or the others would see each record twice.
            if _forward_record not in filters:
                filters.insert(0, _forward_record)
        _original("_thread", "start_new_thread")(self._run, ())

    def join(self, timeout: float) -> None:
        """Waits for the thread to finish, unless the thread is waiting for the caller."""
        if _current() is not self:
            _poll(lambda: self._finished, timeout)

    def should_hand_over(self) -> bool:
        """Returns whether the caller must pass application code to the application's thread."""
        is_background = _gevent().getcurrent() is self._greenlet
        # Only the main thread of a patched process is certain to keep running its hub.
        is_hub_running = _is_patched() and self._application_hub.main_hub
        return bool(is_background and is_hub_running)

    def hand_over(self, callback: Callable[[], None]) -> None:
        """Starts a greenlet in the application's thread, and doesn't wait for it."""
        process = os.getpid()

        def run() -> None:
            # A forked child inherits the hub's pending callbacks, but not this thread.
            if process == os.getpid():
                callback()

        self._application_hub.loop.run_callback_threadsafe(_gevent().spawn, run)

    def run_callback(self, callback: Callable[[], T]) -> T:
        if not self.should_hand_over():
            return callback()
        outcomes = _original("queue", "SimpleQueue")()

        def run() -> None:
            try:
                with self._adopt_greenlet():
                    outcomes.put((callback(), None))
            except BaseException as error:  # noqa: BLE001
                outcomes.put((None, error))

        self.hand_over(run)
        result: T
        result, error = outcomes.get()
        if error is None:
            return result
        try:
            raise error
        finally:
            # The traceback references this frame, and the cycle would keep the live config alive.
            del error

    @contextlib.contextmanager
    def _adopt_greenlet(self) -> Iterator[None]:
        greenlet = _gevent().getcurrent()
        _threads[greenlet] = self
        try:
            yield
        finally:
            del _threads[greenlet]

    def _run(self) -> None:
        self._greenlet = _gevent().getcurrent()
        try:
            with self._adopt_greenlet():
                self._target()
        finally:
            # A hub's file descriptors would outlive its thread.
            hub = _gevent().get_hub()
            hub.destroy()
            # `destroy` leaves the hub's greenlet suspended, and its stack is never collected.
            hub.throw()
            # gevent would remove this entry when the greenlet is freed, which fails during exit.
            getattr(threading, "_active", {}).pop(threading.get_ident(), None)
            self._finished = True


#: Maps the greenlet of each `Thread`, and the greenlet that runs its callback, to that thread.
_threads: dict[object, Thread] = {}


def _current() -> object:
    """Identifies the caller. A callback counts as the thread that waits for it, and shares its locks."""
    greenlet = _gevent().getcurrent()
    return _threads.get(greenlet, greenlet)


def run_callback(callback: Callable[[], T]) -> T:
    """Runs application code. A `Thread` passes it to the application's thread and waits for it,
    because a gevent socket only works in the thread that created it.
    """
    if _threads and isinstance(thread := _current(), Thread):
        return thread.run_callback(callback)
    return callback()


def _forward_record(record: logging.LogRecord) -> bool:
    """Logs a `Thread`'s records in the application's thread, because a handler can use a socket."""
    if _threads and isinstance(thread := _current(), Thread) and thread.should_hand_over():
        # Filters can read context variables.
        context = contextvars.copy_context()
        thread.hand_over(partial(context.run, logging.getLogger(record.name).handle, record))
        return False
    return True


def load_resolver() -> None:
    """Imports the classes that gevent would otherwise import for its first DNS lookup.

    A signal can interrupt an import. Other threads then can't import until the handler returns.
    """
    if _is_patched():
        config = _gevent().config
        for setting in ("resolver", "threadpool"):
            getattr(config, setting)


def run_in_os_threads(calls: Iterable[Callable[[], None]], deadline: float) -> None:
    """Runs calls concurrently, and blocks until the deadline. A hub can't switch to a greenlet."""
    original = partial(_original, "_thread") if _is_patched() else partial(getattr, _thread)

    def run(call: Callable[[], None], running: Any) -> None:
        try:
            call()
        finally:
            running.release()

    locks = []
    for call in calls:
        running = original("allocate_lock")()
        running.acquire()
        with contextlib.suppress(RuntimeError):  # the thread can't be started
            original("start_new_thread")(run, (call, running))
            locks.append(running)
    for running in locks:
        running.acquire(timeout=max(0.0, deadline - time.monotonic()))


def pause_after_fork(seconds: float) -> None:
    """Waits until the process is patched, and then for `seconds`."""
    _poll(_is_patched, PATCH_TIMEOUT)
    # The patched `sleep` opens file descriptors, which a child may close before it calls exec.
    _original("time", "sleep")(seconds)


def run_event_loop(main: Callable[[], Awaitable[None]]) -> None:
    """Runs `main` on a new event loop in the current `Thread`."""

    async def run() -> None:
        # If anyio was imported before the patch, its workers overwrite each other's thread-locals.
        anyio.to_thread.current_default_thread_limiter().total_tokens = 1
        await main()

    anyio.run(run, backend_options={"loop_factory": _EventLoop})


class _EventLoop(asyncio.SelectorEventLoop):
    """An event loop that runs its thread's greenlets, such as anyio's workers, while it waits."""

    def __init__(self) -> None:
        super().__init__(_gevent().selectors.GeventSelector())

    async def create_connection(
        self, protocol_factory: Any, host: Any = None, port: Any = None, **options: Any
    ) -> Any:
        """Connects to an IP address with a native socket.

        A canceled TLS handshake leaves its socket to the garbage collector, which can run in any
        thread. A gevent socket can only be closed in its own thread, while the hub exists.
        """
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        sock = _original("socket", "socket")(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        try:
            sock.setblocking(False)
            await self.sock_connect(sock, (host, port))
        except BaseException:
            sock.close()
            raise
        return await super().create_connection(protocol_factory, sock=sock, **options)

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        """Resolves a name without gevent's thread pool, which can't grow at interpreter exit."""
        lookup = partial(_original("socket", "getaddrinfo"), host, port, **options)
        outcomes: asyncio.Queue[Any] = asyncio.Queue()

        def run() -> None:
            try:
                outcome = lookup()
            except Exception as error:  # noqa: BLE001
                outcome = error
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self.call_soon_threadsafe(outcomes.put_nowait, outcome)

        try:
            _original("_thread", "start_new_thread")(run, ())
        except RuntimeError:
            run()
        outcome = await outcomes.get()
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

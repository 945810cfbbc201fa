"""Reports how the process ends, because a guarded rollout counts a silent exit as a crash.

SIGTERM skips Python's exit handlers, so it gets a signal handler while a guarded rollout applies.
The handler can interrupt an event loop or a thread that holds any lock. It therefore sends the
reports from new OS threads, waits for a limited time, and then does what the signal would have done.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from types import FrameType
from typing import Any, Protocol

from . import _gevent
from ._local import PerProcess
from ._outcomes import is_failure

#: How long SIGTERM waits for the last reports.
SIGNAL_TIMEOUT = 1.0
#: These modules ask the kernel to restart system calls after SIGTERM, which `signal.signal` undoes.
RESTARTING_MODULES = ("asyncio.", "gunicorn.workers.")


class LastReport(Protocol):
    def report_exit(self, exit_kind: str, is_final: bool, deadline: float) -> None:
        """Sends a report without an event loop. If `is_final` is set, also deregisters."""


#: The reporters that haven't sent their last report.
reporters: PerProcess[set[LastReport]] = PerProcess(set)


def has_crashed() -> bool:
    """Returns whether the interpreter is exiting because of an uncaught exception."""
    is_exiting = not threading.main_thread().is_alive()
    # An interactive session continues after an exception.
    if not is_exiting or hasattr(sys, "ps1"):
        return False
    return bool(is_failure(getattr(sys, "last_value", None)))


def report_at_exit(deadline: float) -> None:
    """Sends the last reports of async live configs whose event loop has stopped without them."""
    for reporter in list(reporters()):
        if time.monotonic() < deadline:
            reporter.report_exit("crash" if has_crashed() else "expected", True, deadline)


class _Handler:
    """A SIGTERM handler that reports the exit, and then continues with the previous handler."""

    def __init__(self, previous: Callable[[int, FrameType | None], Any] | None) -> None:
        self._previous = previous

    def __call__(self, number: int, frame: FrameType | None) -> None:
        # A later handler may call this one, and decides itself whether the process dies.
        is_default = self._previous is None and signal.getsignal(number) is self
        # The first process of a container ignores a signal that it doesn't handle.
        is_fatal = is_default and os.getpid() != 1
        deadline = time.monotonic() + SIGNAL_TIMEOUT
        try:
            calls = [
                partial(reporter.report_exit, "expected", is_fatal, deadline)
                for reporter in list(reporters())
            ]
            _gevent.run_in_os_threads(calls, deadline)
        finally:
            if is_fatal:
                signal.signal(number, signal.SIG_DFL)
                os.kill(os.getpid(), number)
        if self._previous is not None:
            self._previous(number, frame)


# Reading the handler from `signal` is ten times slower, because it tries to convert it to an enum.
_getsignal: Callable[[int], Any] = getattr(signal, "_signal", signal).getsignal
#: The handler that `handle_sigterm` last installed or left in place.
_checked: object = None


def handle_sigterm() -> None:
    """Installs the handler, unless it is installed. Only has an effect in the main thread."""
    global _checked
    current = _getsignal(signal.SIGTERM)
    if current is _checked or isinstance(current, _Handler):
        return
    # Under gevent, the main thread has many greenlets, which all look like other threads.
    if threading.current_thread() is not threading.main_thread() and not _gevent.is_active():
        return
    if not callable(current) and not (current == signal.SIG_DFL and _is_really_default()):
        _checked = current
        return
    _gevent.load_resolver()
    handler = _Handler(current if callable(current) else None)
    with contextlib.suppress(ValueError):  # not the main thread
        signal.signal(signal.SIGTERM, handler)
        _checked = handler
        if str(getattr(current, "__module__", "")).startswith(RESTARTING_MODULES):
            signal.siginterrupt(signal.SIGTERM, False)


def _is_really_default() -> bool:
    """The `signal` module doesn't notice when C code, such as libev or uWSGI, installs a handler."""
    try:
        import ctypes

        prototype = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int)
        return prototype(("PyOS_getsig", ctypes.pythonapi))(signal.SIGTERM) is None
    except (AttributeError, ImportError):
        return False


#: The threads that have blocked SIGTERM for a fork.
_forking: set[int] = set()


def _block_before_fork() -> None:
    """A child discards the signals that arrive before its fork hooks, if they have a handler."""
    if isinstance(_getsignal(signal.SIGTERM), _Handler):
        blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
        if signal.SIGTERM not in blocked:
            _forking.add(threading.get_ident())


def _unblock_after_fork(is_child: bool) -> None:
    has_blocked = threading.get_ident() in _forking
    _forking.discard(threading.get_ident())
    if is_child:
        _forking.clear()
    if has_blocked:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_block_before_fork,
        after_in_parent=partial(_unblock_after_fork, False),
        after_in_child=partial(_unblock_after_fork, True),
    )

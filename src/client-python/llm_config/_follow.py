"""Background task that keeps a live config up to date, on asyncio or trio."""

from __future__ import annotations

import os
import random
import sys
import weakref
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any, Generic, TypeVar

import anyio

from . import _exits
from ._api import with_headers, with_status
from ._core import Request, backoff
from ._freshness import Freshness, Instant
from ._local import LoopHandle, PerProcess, current_loop, spawn
from ._outcomes import is_failure
from ._report import Reporter, identity
from ._status import Status, logger
from ._watch import PAUSE_MAX, WatchRequest
from .aio import AsyncClient, AsyncWatch
from .errors import (
    InvalidArgument,
    LlmConfigError,
    NotFound,
    NotSent,
    PermissionDenied,
    Rejected,
)
from .models import WatchEvent
from .options import Read

R = TypeVar("R")
V = TypeVar("V", bound=Status[Any, Any])

#: Timeout for the initial read if a cache file or fallback values are available.
START_TIMEOUT = 5.0
#: Errors that retrying cannot fix. Other rejections, such as an expired token, must not prevent an
#: application from starting.
FATAL_START_ERRORS = (InvalidArgument, NotFound, PermissionDenied)
#: Delay between attempts that the cluster rejects.
REJECTED_PAUSE = 1.0
#: An outage is only reported after many attempts, so backoff starts at this failure count.
OUTAGE = 6
#: A full reload is delayed by up to one second per this many bytes of namespace size.
SPREAD_BYTES = 2_000_000
#: How long to wait for a garbage-collected live config's finalizer.
FINALIZER_TIMEOUT = 0.5


def pause_after(error: Exception, failures: int) -> float:
    """Returns the retry delay after `failures` consecutive failures."""
    if isinstance(error, NotSent):
        return backoff(failures + OUTAGE, PAUSE_MAX)
    # Avoid a tight retry loop when the cluster keeps rejecting requests.
    return backoff(failures, PAUSE_MAX) + (REJECTED_PAUSE if failures else 0.0)


class Dropped(Exception):
    """The live config was garbage-collected."""


class Updater(Generic[V]):
    """Watches for changes until `stop` is called or the live config is garbage-collected.

    This class must not keep the live config alive. After startup, no coroutine may hold a strong
    reference to the live config while waiting for a node.
    """

    def __init__(self, client: AsyncClient, view: V) -> None:
        self.client = client
        self._reference: Callable[[], V | None] = weakref.ref(view)
        view._on_drop = self._close_dropped
        view._on_new_error = self._report_problem
        self._client_id = PerProcess(lambda: os.urandom(8).hex())
        self._reports = view._reports
        self._names = view._name, view._namespace, view._env
        self._has_warned = False
        self._cache = view._cache
        self._scope: anyio.CancelScope | None = None
        self._loop: LoopHandle | None = None
        self._reporter: Reporter | None = None
        #: Set to delay the first report until `resume_reports` is called.
        self.defers_reports = False
        # Size in bytes of the last full response.
        self._size = 0
        # Consecutive failures since the last response.
        self._failures = 0
        # Set during an initial read that the live config can start without.
        self._fail_fast = False
        # Cancels the current watch, or the delay before the next watch.
        self._attempt: anyio.CancelScope | None = None
        # The start time of the current watch, until it has read the state.
        self._syncing_since: Instant | None = None
        # The last refresh that was requested before the current watch started.
        self._refresh_number = 0

    @property
    def _view(self) -> V:
        view = self._reference()
        if view is None:
            raise Dropped
        return view

    async def run(self, started: Callable[[], object] | None = None) -> None:
        """Applies changes until stopped.

        If `started` is set, loads the initial state first and then calls `started`.
        """
        with anyio.CancelScope() as self._scope:
            self._attempt, self._loop = None, current_loop()
            try:
                if started is not None:
                    # The live config may have been closed before the cancel scope existed.
                    if self._view._closed:
                        return
                    await self.start()
                    started()
                await self._follow_and_report()
            except Dropped:
                return
            finally:
                view = self._reference()
                if view is not None:
                    view._end()
                    view._on_drop = None
                    self._reference = weakref.ref(view)

    def _close_dropped(self, view: V) -> None:
        """Keeps a garbage-collected live config until `run` has sent its last report."""
        self._reference = lambda: view
        self.stop()

    def is_gone(self) -> bool:
        """Returns whether the task was started in a parent process, before a fork."""
        return self._loop is not None and self._loop.process != os.getpid()

    def stop(self) -> None:
        """Cancels `run`. Safe to call from any thread."""
        if self._loop is not None and self._scope is not None:
            self._loop.call(self._scope.cancel)

    def refresh(self) -> None:
        """Handles the pending refresh requests. Safe to call from any thread."""
        if self._loop is not None:
            self._loop.call(self._restart_if_requested)

    def _restart_if_requested(self) -> None:
        """Replaces the watch, because its connection may have been dropped during a freeze."""
        view = self._reference()
        # A running refresh always finishes, so that frequent requests cannot starve it.
        if view is None or self._attempt is None or self._is_refreshing():
            return
        if view._requested_refresh > self._refresh_number:
            self._attempt.cancel()

    def _is_refreshing(self) -> bool:
        return self._refresh_number > self._view._refresh_result[0]

    def _complete_refresh(self, succeeded: bool) -> None:
        self._view._complete_refresh(self._refresh_number, succeeded)
        self._restart_if_requested()

    def _event_handled(self, event: WatchEvent) -> None:
        """Records the progress of the watch. Its first event always causes a read."""
        if event._report and self._reporter is not None:
            self._reporter.request_report(event.revision)
        if event.entry is None and self._reporter is not None:
            self._reporter.check_token()
        self._failures = 0
        if self._syncing_since is None:
            self._view._freshness = self._view._freshness.after_event()
        else:
            self._view._freshness, self._syncing_since = Freshness(self._syncing_since), None
            self._complete_refresh(True)

    async def start(self) -> None:
        """Loads the initial state from the cluster.

        If the cluster is unavailable or its state fails to parse, uses the cache file, and then
        the fallback values.
        """
        raise NotImplementedError

    async def _first_read(
        self, read: Callable[[float | None], Awaitable[None]], cached_revision: int | None
    ) -> None:
        """Calls `read` with the start timeout. Tolerates an outage if there are other values."""
        timeout = self._view._start_timeout
        if cached_revision is not None:
            # Keep reads monotonic across restarts.
            self.client._core.seen(cached_revision)
        self._fail_fast = cached_revision is not None or self._view._fallback is not None
        if self._fail_fast and timeout is None:
            timeout = min(START_TIMEOUT, self.client.options.timeout)
        started_at = Instant.now()
        try:
            await read(timeout)
            self._view._freshness = Freshness(started_at)
        except (NotSent, Rejected) as error:
            is_fatal = isinstance(error, FATAL_START_ERRORS) and error._is_from_node
            if not self._fail_fast or is_fatal:
                raise
            self._view._failed("link", error)
        finally:
            self._fail_fast = False

    async def _send(self, request: Request[R]) -> tuple[R, float]:
        """Returns the result of a read, and its age in seconds."""
        request = with_headers(replace(request, fail_fast=self._fail_fast), self._identity())
        result, age, warning = await self.client._run(with_status(request))
        if warning and not self._has_warned:
            self._has_warned = True
            logger.warning("%s: %s", self._view._namespace, warning)
        return result, age

    def _identity(self) -> dict[str, str]:
        return identity(self._client_id(), *self._names) if self._reports else {}

    async def _follow_and_report(self) -> None:
        """Runs the watch with a new reporter, because a forked process can't use its parent's."""
        reporter = None
        if self._reports:
            reporter = Reporter(
                self.client,
                self._client_id(),
                *self._names,
                self._report,
                self._view._outcomes,
                self._complete_report,
            )
        self._reporter = reporter
        try:
            # A short job can close its live config before this task starts.
            if not self._view._closed:
                if not self.defers_reports:
                    self._start_reporter()
                await self._follow()
        finally:
            if reporter is not None:
                await self._wait_for_finalizer()
                await reporter.aclose("crash" if await self._has_crashed() else "expected")

    def _start_reporter(self) -> None:
        if self._reporter is not None:
            self._reporter.start()

    def resume_reports(self) -> None:
        """Starts the deferred reports. Safe to call from any thread."""
        self.defers_reports = False
        if self._loop is not None:
            self._loop.call_in_task(self._start_reporter)

    def request_overdue_report(self) -> bool:
        """Returns whether a report was overdue. Safe to call from any thread."""
        if self._loop is None or self._reporter is None or self.is_gone():
            return False
        if is_overdue := self._reporter.is_overdue():
            self._loop.call_in_task(self._reporter.send_now)
        return is_overdue

    def _complete_report(self) -> None:
        if (view := self._reference()) is not None:
            view._complete_report()

    async def _has_crashed(self) -> bool:
        view = self._reference()
        if view is None or view._closed or not view._guarded():
            return (view is not None and view._has_crashed) or _exits.has_crashed()
        # The event loop is shutting down. If `asyncio.run` is about to raise an error, only a new
        # task can see it, because this task is handling its own cancellation.
        errors = []

        async def get_error() -> None:
            errors.append(sys.exc_info()[1])

        with anyio.move_on_after(FINALIZER_TIMEOUT, shield=True):
            await spawn(get_error).wait()
        return any(map(is_failure, errors))

    async def _wait_for_finalizer(self) -> None:
        """The cycle collector clears the weak reference before it calls `_close_dropped`."""
        with anyio.move_on_after(FINALIZER_TIMEOUT, shield=True):
            while self._reference() is None:  # noqa: ASYNC110 (it runs in another thread)
                await anyio.sleep(0.001)

    def _report_problem(self) -> None:
        """Wakes the reporter. Safe to call from any thread."""
        if self._loop is not None and self._reporter is not None:
            self._loop.call_in_task(self._reporter.problem_found)

    def _clear_link_error(self) -> None:
        if "link" in self._view._errors and self._reporter is not None:
            self._reporter.recovered()
        self._view._clear_error("link")

    def _report(self) -> dict[str, Any] | None:
        view = self._reference()
        return None if view is None else view._report()

    async def _follow(self) -> None:
        while True:
            with anyio.CancelScope() as self._attempt:
                self._refresh_number = self._view._requested_refresh
                self._syncing_since = Instant.now()
                pause = await self._watch_until_failure()
                self._failures += 1
                self._complete_refresh(False)
                await anyio.sleep(pause)
                await self._jitter()

    async def _watch_until_failure(self) -> float:
        """Runs one watch, and returns the delay before the next watch."""
        try:
            await self._watch()
        except Dropped:
            raise
        except Exception as error:  # noqa: BLE001
            if not isinstance(error, LlmConfigError):
                self._view._log_exception("failed to watch for changes", error)
                error = LlmConfigError(f"failed to watch for changes: {type(error).__name__}")
            self._view._failed("link", error)
            return pause_after(error, self._failures)
        return 0.0

    async def _watch(self) -> None:
        """Opens the watch before reading the state, so no change is missed, even after a restore."""
        raise NotImplementedError

    def _open_watch(self, on_possible_erase: Callable[[], None]) -> AsyncWatch:
        fail_fast = self._failures > 0 or self._is_refreshing()
        # Don't retry forever, so that an outage shows up in `last_error`.
        request = WatchRequest(
            self._view._namespace,
            bookmarks=True,
            retry_forever=False,
            fail_fast=fail_fast,
            headers=self._identity(),
            on_possible_erase=on_possible_erase,
        )
        return AsyncWatch(self.client, request)

    def _read_options(self, min_revision: int, timeout: float | None) -> Read:
        read: Read = {"timeout": timeout}
        # A session sets `min_revision` itself, and also recovers if a restored cluster no longer
        # has that revision.
        if min_revision and not self.client.options.session:
            read["min_revision"] = min_revision
        return read

    async def _jitter(self) -> None:
        """Adds a random delay before a full reload to avoid a thundering herd."""
        await anyio.sleep(random.uniform(0.0, min(self._size / SPREAD_BYTES, PAUSE_MAX)))

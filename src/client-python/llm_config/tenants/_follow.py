"""Loads and watches all tenants, sweeps them after changes, and writes the cache file."""

from __future__ import annotations

import contextlib
import dataclasses
import math
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import anyio
import anyio.to_thread

from .._cache import CacheFile
from .._follow import Dropped, Updater
from .._status import LOST
from ..errors import CacheError, LlmConfigError, RevisionCompacted
from ..models import Entry
from ..options import Read
from . import _saved
from ._layers import Changes
from ._view import TenantView

PAGE_ENTRIES = 1000
#: Compaction or a restore between two pages invalidates the cursor.
LOAD_ATTEMPTS = 3
#: A sweep yields to other tasks and threads after this many seconds.
SWEEP_SLICE = 0.005
SWEEP_PAUSE = 0.0005
#: Minimum time between writes of the cache file, which contains all tenants.
SAVE_INTERVAL = 30.0


@dataclasses.dataclass(frozen=True)
class _Page:
    items: tuple[Entry, ...]
    revision: int
    cluster: str
    next_cursor: str | None = None
    age: float = 0.0


class TenantUpdater(Updater[TenantView[Any, Any]]):
    """Runs the watch, the sweep and the cache writer concurrently, so that changes never wait."""

    #: Set after the next change. None if no task is waiting.
    _changed: anyio.Event | None = None
    #: When the initial state was current, on the monotonic clock.
    _loaded_at = -math.inf
    _saved_at = -math.inf
    _needs_save = False

    async def start(self) -> None:
        view = self._view
        fallback = view._parse_fallback()
        view._create_table()
        table, is_cached = view._table, not view._has_values() and await self._restore()
        await self._first_read(partial(self._load, 0), table.revision if is_cached else None)
        if table.is_loaded() and table.is_empty():
            view._warn_empty()
        await self._sweep()
        error = table.start_error()
        if fallback is not None and table.has_no_values():
            if error is not None:
                view._failed("state", error)
            view._warn_fallback()
            view._fallback_table, self._loaded_at = fallback, -math.inf
            self._needs_save = False
        elif error is not None:
            raise view._errors.get("link", error)
        view._confirm(table.revision, self._loaded_at)
        view._log_new_errors()
        await self._save()

    async def _restore(self) -> bool:
        if self._cache is None:
            return False
        decode = partial(_saved.decode, self.client.options.parse_float)
        try:
            cached = await anyio.to_thread.run_sync(self._cache.read, decode)
        except CacheError as error:
            self._view._failed("cache", error)
            return False
        if cached is not None:
            self._view._table.restore(cached.state)
            self._loaded_at = time.monotonic() - cached.age
        return cached is not None

    async def _follow(self) -> None:
        async def run(loop: Callable[[], Awaitable[None]]) -> None:
            # Dropping the live config also cancels the other tasks.
            with contextlib.suppress(Dropped):
                await loop()

        # After a fork, the event belongs to the parent's event loop.
        self._changed = None
        try:
            async with anyio.create_task_group() as tasks:
                for loop in (super()._follow, self._keep_sweeping, self._keep_saving):
                    tasks.start_soon(run, loop)
        finally:
            # A new thread cannot be started at interpreter exit.
            await self._save(in_thread=False)

    async def _watch(self) -> None:
        changes: Changes = {}
        has_secret = is_synced = False
        async with self._open_watch() as watch:
            async for event in watch:
                entry = event.entry
                if not is_synced:
                    await self._catch_up(event.revision)
                    is_synced = True
                elif self._view._lost_revision is not None:
                    if entry is not None:
                        await self._catch_up(event.revision)
                elif event.revision <= self._view._table.revision:
                    self._view._confirm_unchanged(event.revision)
                else:
                    if entry is not None:
                        self._view._table.pattern.collect(changes, [entry])
                        has_secret |= entry.secret and not entry.deleted
                        if not event._complete:
                            continue
                    # Events do not include secret plaintext.
                    if changes and has_secret and self._view._reveal:
                        await self._catch_up(event.revision)
                    else:
                        self._apply(changes, event.revision, self._view._table.cluster)
                    changes, has_secret = {}, False
                self._event_handled(event)

    async def _catch_up(self, revision: int) -> None:
        """Loads the changes up to at least `revision`, or all entries if that isn't possible."""
        cluster, known_revision = self._view._table.cluster, self._view._table.revision
        is_from_cluster = self._view._table.is_loaded() and self._view._table.source == "cluster"
        if is_from_cluster and cluster == self.client._core.cluster:
            with contextlib.suppress(RevisionCompacted):
                changes, page = await self._fetch(
                    self._read_options(revision, None), known_revision
                )
                if page.cluster == cluster:
                    self._apply(changes, page.revision, cluster)
                    return
        await self._load(revision, None)

    async def _load(self, min_revision: int, timeout: float | None) -> None:
        """Replaces all entries, unless the cluster was replaced by an empty one."""
        for attempt in range(1, LOAD_ATTEMPTS + 1):
            try:
                changes, page = await self._fetch(self._read_options(min_revision, timeout))
                break
            except RevisionCompacted:
                if attempt == LOAD_ATTEMPTS:
                    raise
        view = self._view
        if changes or page.cluster == view._table.cluster or view._table.is_empty():
            self._loaded_at = time.monotonic() - page.age
            self._apply(changes, page.revision, page.cluster, replace=True)
        else:
            view._lost_revision = page.revision
            view._failed("state", LlmConfigError(LOST.format(namespace=view._namespace)))
            self._report_change()

    async def _fetch(self, read: Read, after_revision: int | None = None) -> tuple[Changes, _Page]:
        """Returns the entries of all pages, which are consistent at the last page's revision."""
        at = ("tenants", self._view._namespace)
        params = {"env": self._view._env, "reveal": self._view._reveal, "limit": PAGE_ENTRIES}
        position: dict[str, Any] = {"after_revision": after_revision}
        changes: Changes = {}
        while True:
            request = self.client._api.read(_Page, at, params | position, read)
            page, age = await self._send(request)
            self._view._table.pattern.collect(changes, page.items)
            if page.next_cursor is None:
                self._view._clear_error("link")
                return changes, dataclasses.replace(page, age=age)
            position, read = {"cursor": page.next_cursor}, {"timeout": read["timeout"]}

    def _apply(self, changes: Changes, revision: int, cluster: str, replace: bool = False) -> None:
        view = self._view
        view._apply(changes, revision, cluster, replace)
        view._lost_revision = None
        view._clear_error("state")
        if view._has_values():
            view._confirm(revision)
        if changes or replace:
            self._needs_save = self._cache is not None
            changed, self._changed = self._changed, None
            if changed is not None:
                changed.set()

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._changed = self._changed or anyio.Event()
            await self._changed.wait()

    def _report_change(self) -> None:
        if self._reporter is not None:
            self._reporter.changed()

    async def _keep_sweeping(self) -> None:
        while True:
            await self._wait_until(lambda: self._view._table.needs_sweep())
            await self._sweep()
            self._view._log_new_errors()
            self._report_change()

    async def _sweep(self) -> None:
        deadline = time.monotonic() + SWEEP_SLICE
        for _ in self._view._table.sweep():
            if time.monotonic() > deadline:
                await anyio.sleep(SWEEP_PAUSE)
                deadline = time.monotonic() + SWEEP_SLICE

    async def _keep_saving(self) -> None:
        while True:
            await self._wait_until(lambda: self._needs_save)
            await anyio.sleep(max(0.0, self._saved_at + SAVE_INTERVAL - time.monotonic()))
            await self._save()

    async def _save(self, in_thread: bool = True) -> None:
        if self._cache is None or not self._needs_save:
            return
        self._needs_save, self._saved_at = False, time.monotonic()
        age = time.monotonic() - (self._view._confirmed_at or self._loaded_at)
        write = partial(_write, self._cache, self._view._table.save(), age)
        try:
            if in_thread:
                with anyio.CancelScope(shield=True):
                    await anyio.to_thread.run_sync(write)
            else:
                write()
        except CacheError as error:
            self._needs_save = True
            self._view._failed("cache", error)
        else:
            self._view._clear_error("cache")


def _write(cache: CacheFile, saved: _saved.Saved, age: float) -> None:
    cache.write(_saved.encode(saved), saved.cluster, age)

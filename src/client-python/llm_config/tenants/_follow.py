"""Loads and caches all tenants, and sweeps them after changes."""

from __future__ import annotations

import contextlib
import dataclasses
import time
from collections.abc import Iterator
from functools import partial
from typing import Any

import anyio
import anyio.to_thread

from .. import _gevent
from .._cache import CacheFile
from .._engine import Engine, with_overridden
from .._layers import SHARED, Changes, merge
from ..errors import RevisionCompacted
from ..models import Entry
from ..options import Read
from . import _saved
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


class TenantUpdater(Engine[TenantView[Any, Any]]):
    """Keeps a multi-tenant live config up to date."""

    _save_interval = SAVE_INTERVAL

    async def _restore(self, cache: CacheFile) -> None:
        decode = partial(_saved.decode, self.client.options.parse_float)
        if cached := await anyio.to_thread.run_sync(cache.read, decode):
            saved = cached.state
            for layer in saved.layers():
                self._view._secrets.restore(layer, cache.path)
            self._view._table.restore(saved)
            entries: Changes = {name: dict(own) for name, (own, _) in saved.tenants.items()}
            entries[SHARED] = dict(saved.shared)
            self._view._track_secrets(entries, replace=True)
            self._view._loaded_at = time.monotonic() - cached.age

    async def _finish_start(self) -> None:
        await self._sweep()
        self._view._finish_start()
        if self._view._table.has_no_values():
            self._write = None

    async def _catch_up(self, revision: int) -> None:
        """Loads the changes up to at least `revision`, or all entries if that isn't possible."""
        cluster, known_revision = self._view._table.cluster, self._view._table.revision
        if self._view._table.is_from_cluster() and cluster == self.client._core.cluster:
            with contextlib.suppress(RevisionCompacted):
                changes, page = await self._fetch(
                    self._read_options(revision, None), known_revision
                )
                if page.cluster == cluster and await self._try_apply(changes, page.revision):
                    return
        await self._load(revision)

    async def _load(self, min_revision: int, timeout: float | None = None) -> None:
        for attempt in range(1, LOAD_ATTEMPTS + 1):
            try:
                changes, page = await self._fetch(self._read_options(min_revision, timeout))
                break
            except RevisionCompacted:
                if attempt == LOAD_ATTEMPTS:
                    raise
        if self._view._reveal:
            # A deletion between two pages can expose a secret that an earlier page has masked.
            await self._fetch_unknown(changes, page.revision, replace=True)
        self._replace(changes, page.revision, page.cluster, page.age)

    async def _fetch(self, read: Read, after_revision: int | None = None) -> tuple[Changes, _Page]:
        """Returns the entries of all pages, which are consistent at the last page's revision."""
        at = ("tenants", self._view._namespace)
        params = {"env": self._view._env, "reveal": self._view._reveal, "limit": PAGE_ENTRIES}
        position: dict[str, Any] = {"after_revision": after_revision}
        changes: Changes = {}
        while True:
            request = with_overridden(self.client._api.read(_Page, at, params | position, read))
            page, entries, age = await self._read(
                request, lambda page: self._changes_of(page.items)
            )
            merge(changes, entries)
            if page.next_cursor is None:
                self._clear_link_error()
                return changes, dataclasses.replace(page, age=age)
            position, read = {"cursor": page.next_cursor}, {"timeout": read["timeout"]}

    def _publish(self, has_changes: bool, loaded_at: float | None = None) -> None:
        self._view._publish(loaded_at)
        if has_changes:
            self._request_save()

    async def _run_deferred(self) -> None:
        while True:
            await self._wait_until(lambda: self._view._table.needs_sweep())
            saved_at = self._saved_at
            await self._sweep()
            self._show_problems()
            # The sweep may have changed the last valid states that were written meanwhile.
            if saved_at != self._saved_at:
                self._request_save()

    async def _sweep(self) -> None:
        run_slice = partial(_run_slice, self._view._table.sweep())
        if self._view._parser.target is not None:
            # Under gevent, switching threads for each tenant would wait for a busy application each time.
            run_slice = partial(_gevent.run_callback, run_slice)
        while run_slice():  # noqa: ASYNC110 (this loop works in slices, and doesn't poll)
            await anyio.sleep(SWEEP_PAUSE)

    def _request_save(self) -> None:
        if self._cache is not None:
            self._write = partial(self._write_table, self._cache)
        self._wake()

    def _write_table(self, cache: CacheFile) -> None:
        age = time.monotonic() - (self._view._confirmed_at or self._view._loaded_at)
        saved = self._view._table.save()
        cache.write(_saved.encode(saved), saved.cluster, age)


def _run_slice(sweep: Iterator[None]) -> bool:
    """Advances a sweep for `SWEEP_SLICE` seconds. Returns False once the sweep has finished."""
    deadline = time.monotonic() + SWEEP_SLICE
    return any(time.monotonic() > deadline for _ in sweep)

"""Applies watch events to the entries of a live config, and writes its cache file.

Plain and multi-tenant live configs share this engine, and differ in how they load their entries.
"""

from __future__ import annotations

import contextlib
import math
import random
import time
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any, TypeVar

import anyio
import anyio.to_thread

from ._api import with_headers
from ._cache import CacheFile
from ._core import Request
from ._follow import Dropped, Updater
from ._layers import UNKNOWN, Address, Changes, Item, merge
from ._status import LOST, logger
from ._store import Store
from .errors import CacheError, LlmConfigError, NotFound, Rejected, RevisionCompacted
from .models import Entry, WatchEvent
from .options import Read

R = TypeVar("R")
V = TypeVar("V", bound=Store[Any, Any])

#: A revision that exposes more unknown values than this causes a reload.
FETCHES_MAX = 16
#: Minimum time between checks of whether withheld secrets can be revealed.
RECHECK_INTERVAL = 30.0
#: Minimum time between checks of whether replaced prompts were erased.
ERASE_CHECK_INTERVAL = 1.0


def with_overridden(request: Request[R]) -> Request[R]:
    """Asks the node to list overridden entries without revealing them."""
    return with_headers(request, {"x-config-overridden": "true"})


def _items_in(changes: Changes) -> list[Item]:
    return [item for entries in changes.values() for item in entries.values() if item]


class Engine(Updater[V]):
    """Runs the watch concurrently with all slower work, so that changes never wait."""

    #: Minimum time between writes of the cache file.
    _save_interval = 0.0
    _saved_at = -math.inf
    _rechecked_at = -math.inf
    _started_from_cache = False
    #: The replaced versions that may have been erased, by address and number.
    _unchecked: frozenset[tuple[Address, int]] = frozenset()
    #: The pending write of the cache file.
    _write: Callable[[], None] | None = None
    #: Wakes the background tasks. None if no task is waiting.
    _woken: anyio.Event | None = None

    async def _restore(self, cache: CacheFile) -> None:
        """Fills the table from the cache file. Raises `CacheError` if the file is unusable."""
        raise NotImplementedError

    async def _load(self, min_revision: int, timeout: float | None = None) -> None:
        """Reads all entries, and passes them to `_replace`."""
        raise NotImplementedError

    async def _catch_up(self, revision: int) -> None:
        """Reads the changes up to at least `revision`."""
        await self._load(revision)

    def _needs_reload(self, changes: Changes) -> bool:
        """Returns whether the changes can expose an entry that the table doesn't have."""
        return False

    def _publish(self, has_changes: bool, loaded_at: float | None = None) -> None:
        """Publishes the table after an update. `loaded_at` is set if all entries were loaded."""
        raise NotImplementedError

    async def _run_deferred(self) -> None:
        """Performs the work that `_publish` defers, until it is canceled."""
        raise NotImplementedError

    async def _finish_start(self) -> None:
        self._view._finish_start()

    async def start(self) -> None:
        view, cached_revision = self._view, None
        view._prepare()
        view._on_problem = self._problem_found
        if self._cache is not None and not view._has_values():
            try:
                await self._restore(self._cache)
            except CacheError as error:
                view._failed("cache", error)
        if self._cache is not None and view._table.is_loaded():
            cached_revision = view._table.revision
        await self._first_read(partial(self._load, 0), cached_revision)
        self._started_from_cache = view._table.source == "cache"
        await self._finish_start()
        await self._save()

    async def _follow(self) -> None:
        async def run(loop: Callable[[], Awaitable[None]]) -> None:
            try:
                await loop()
            except Dropped:
                self.stop()

        # After a fork, the event belongs to the parent's event loop.
        self._woken = None
        self._show_problems()
        work = super()._follow, self._run_deferred, self._keep_saving, self._keep_checking_erases
        loops = [run(loop) for loop in work]
        try:
            async with anyio.create_task_group() as tasks:
                for coroutine in loops:
                    tasks.start_soon(lambda each: each, coroutine)
        finally:
            # If the event loop stops before a task starts, anyio leaves its coroutine unawaited.
            for coroutine in loops:
                coroutine.close()
            # A new thread cannot be started at interpreter exit.
            await self._save(in_thread=False)

    async def _watch(self) -> None:
        changes: Changes = {}
        is_synced = False
        async with self._open_watch(self._request_full_erase_check) as watch:
            async for event in watch:
                entry = event.entry
                if not is_synced:
                    # Catching up would skip a withheld secret that hasn't changed.
                    read = self._load if self._missing_secrets() else self._catch_up
                    await read(event.revision)
                    is_synced = True
                elif self._view._lost_revision is not None:
                    if entry is not None:
                        await self._catch_up(event.revision)
                elif event.revision <= self._view._table.revision:
                    self._publish(False)
                else:
                    if entry is not None:
                        merge(changes, self._changes_in(event))
                        if not event._complete:
                            continue
                    await self._change(changes, event.revision)
                    changes = {}
                self._event_handled(event)
                if entry is None:
                    await self._recheck_secrets(event.revision)

    def _changes_of(self, entries: Iterable[Entry]) -> Changes:
        changes: Changes = {}
        self._view._table.layout.collect(changes, entries, self._view._reveal)
        for layer in changes.values():
            self._view._secrets.withhold_unwanted(layer)
        return changes

    def _changes_in(self, event: WatchEvent) -> Changes:
        changes = self._changes_of(filter(None, [event.entry]))
        for item in _items_in(changes):
            item.allows_fallback = event._allows_fallback
        return changes

    async def _change(self, changes: Changes, revision: int) -> None:
        self._view._table.observe(changes, revision)
        if self._needs_reload(changes) or not await self._try_apply(changes, revision):
            await self._reload(revision)

    async def _reload(self, revision: int) -> None:
        await self._jitter()
        await self._catch_up(revision)

    async def _try_apply(self, changes: Changes, revision: int) -> bool:
        """Applies changes, unless the values that they expose can't be fetched."""
        try:
            await self._fetch_unknown(changes, revision, replace=False)
        except LlmConfigError:
            return False
        replaced = self._view._renders.replaced
        known = replaced.all()
        self._view._apply(changes, revision, self._view._table.cluster, replace=False)
        # After a reconnect, a write's event can arrive later than the erase of its predecessor.
        self._request_erase_check(replaced.all() - known)
        self._publish(bool(changes))
        self._report_guarded(changes)
        return True

    async def _fetch_unknown(self, changes: Changes, revision: int, replace: bool) -> None:
        """Adds the values that must be known before `changes` can be served."""
        served = self._view._table.served(changes, replace)
        unknown = [entry for entry in served if entry[2].value is UNKNOWN]
        if len(unknown) > FETCHES_MAX and not replace:
            raise LlmConfigError("too many values to fetch")
        cluster = self.client._core.cluster
        for name, address, item in unknown:
            fetched = await self._get(address, item, revision)
            # A version is masked once its entry becomes a secret, and a restore reuses versions.
            if fetched.secret != item.secret or cluster != self.client._core.cluster:
                raise LlmConfigError(f"{address[2]}: the entry changed while it was being read")
            changes.setdefault(name, {})[address] = fetched

    async def _get(self, address: Address, item: Item, revision: int) -> Item:
        """Reads an item's version again."""
        namespace, env, key = address
        # A caller that inherits a secret may not be allowed to reveal other entries.
        params = {"env": env, "version": item.version, "reveal": self._view._reveal and item.secret}
        read = self._read_options(revision, None)
        request = self.client._api.read(Entry, ("configs", namespace, key), params, read)
        entry, _, _ = await self._read(request, lambda entry: self._changes_of([entry]))
        return Item.of(entry)

    async def _read(
        self, request: Request[R], changes_of: Callable[[R], Changes]
    ) -> tuple[R, Changes, float]:
        """Returns a response with its entries and its age.

        After the first load or a start from the cache file, a secret that can't be revealed is
        withheld. If that secret is in use, the read fails instead, so that a mistake in a role
        never takes a working key away.
        """
        secrets = self._view._secrets
        if "reveal" in request.params:
            request = with_headers(request, {"x-config-secrets": secrets.header})
            if self._started_from_cache or self._view._table.is_from_cluster():
                response, age = await self._send(
                    with_headers(request, {"x-config-withhold": "true"})
                )
                changes = changes_of(response)
                withheld = (at for layer in changes.values() for at in secrets.withheld_in(layer))
                if not any(map(self._view._table.serves_secret, withheld)):
                    return response, changes, age
        response, age = await self._send(request)
        return response, changes_of(response), age

    def _missing_secrets(self) -> list[Address]:
        return self._view._secrets.missing(self._view._table)

    async def _recheck_secrets(self, revision: int) -> None:
        """Reloads if a withheld secret can now be revealed. A role change causes no watch event."""
        if time.monotonic() < self._rechecked_at + RECHECK_INTERVAL:
            return
        # Permissions apply to a whole namespace and environment.
        samples = list({address[:2]: address for address in self._missing_secrets()}.values())
        for address in random.sample(samples, min(len(samples), FETCHES_MAX)):
            self._rechecked_at = time.monotonic()
            item = self._view._table.served_item(address)
            assert item is not None
            try:
                fetched = await self._get(address, item, revision)
            except LlmConfigError:
                # Updates wait for this check, so leave the other secrets for the next one.
                return
            if not fetched.is_withheld:
                await self._load(revision)
                return

    def _replace(self, changes: Changes, revision: int, cluster: str, age: float) -> None:
        """Replaces all entries, unless the cluster was replaced by an empty one."""
        view, table = self._view, self._view._table
        self._clear_link_error()
        # Without cluster IDs, only a lower revision shows that the cluster is a different one.
        has_ids = cluster and table.cluster
        is_other = cluster != table.cluster if has_ids else revision < table.revision
        if not changes and is_other and not table.is_empty():
            view._lost_revision = revision
            view._failed("state", LlmConfigError(LOST.format(namespace=view._namespace)))
            self._report_change()
            return
        if not changes and not view._has_values():
            view._warn_empty()
        if not table.is_from_cluster():
            for warning in view._secrets.describe_unknown(changes):
                logger.warning("%s: %s", view._namespace, warning)
        view._apply(changes, revision, cluster, replace=True)
        # After startup, every read follows a watch event that has just confirmed its revision.
        self._publish(True, time.monotonic() - (0.0 if view._has_values() else age))
        self._report_guarded(changes)

    def _report_guarded(self, changes: Changes) -> None:
        """A crash only counts if the cluster already knows that this process has the candidate."""
        if self._reporter is not None and any(item.rollout_guarded for item in _items_in(changes)):
            self._reporter.problem_found()

    def _request_full_erase_check(self) -> None:
        self._request_erase_check(self._view._renders.replaced.all())

    def _request_erase_check(self, versions: set[tuple[Address, int]]) -> None:
        if versions:
            self._unchecked |= versions
            self._wake()

    async def _keep_checking_erases(self) -> None:
        replaced = self._view._renders.replaced
        while True:
            await self._wait_until(lambda: self._unchecked)
            versions, self._unchecked = self._unchecked & replaced.all(), frozenset()
            for address, version in sorted(versions):
                try:
                    if not await self._is_readable(address, version):
                        replaced.forget(address, version)
                except Rejected:
                    # Wait for the next bookmark, because repeating this could get the address banned.
                    continue
                except LlmConfigError:
                    self._unchecked |= {(address, version)}
            await anyio.sleep(ERASE_CHECK_INTERVAL)

    async def _is_readable(self, address: Address, version: int) -> bool:
        namespace, env, key = address
        params = {"env": env, "version": version}
        # The node that responds may lag behind the one that has announced the erase.
        read: Read = {"consistency": "linearizable"}
        request = self.client._api.read(Entry, ("configs", namespace, key), params, read)
        try:
            entry, _ = await self._send(request)
        except (NotFound, RevisionCompacted) as error:
            if error._is_from_node:
                return False
            raise
        return not (entry.erased or entry.secret or entry.deleted)

    def _problem_found(self) -> None:
        """Handles a problem that a read has found. Safe to call from any thread."""
        if self._loop is not None:
            self._loop.call_in_task(self._show_problems)
        self._report_problem()

    def _show_problems(self) -> None:
        with contextlib.suppress(Dropped):
            self._view._update_errors()
            self._report_change()

    def _report_change(self) -> None:
        if self._reporter is not None:
            self._reporter.changed()

    def _wake(self) -> None:
        woken, self._woken = self._woken, None
        if woken is not None:
            woken.set()

    async def _wait_until(self, condition: Callable[[], object]) -> None:
        while not condition():
            self._woken = self._woken or anyio.Event()
            await self._woken.wait()

    async def _keep_saving(self) -> None:
        while True:
            await self._wait_until(lambda: self._write)
            await anyio.sleep(max(0.0, self._saved_at + self._save_interval - time.monotonic()))
            await self._save()

    async def _save(self, in_thread: bool = True) -> None:
        write, self._write = self._write, None
        if write is None:
            return
        self._saved_at = time.monotonic()
        try:
            if in_thread:
                # Finish the write even after `close`, so the next start doesn't load an older state.
                with anyio.CancelScope(shield=True):
                    await anyio.to_thread.run_sync(write)
            else:
                write()
        except CacheError as error:
            # Without an interval, a retry would spin, so the next change repeats the write.
            if self._save_interval:
                self._write = self._write or write
            self._view._failed("cache", error)
        else:
            self._view._clear_error("cache")

"""Loads and caches a namespace, or a list of layers, and coalesces bursts of changes."""

from __future__ import annotations

import time
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import anyio.to_thread

from ._api import if_none_match
from ._cache import CacheFile, ResolvedSecrets
from ._engine import Engine, with_overridden
from ._frozen import freeze
from ._layers import EMPTY, SHARED, UNKNOWN, Address, Changes, Item, Resolution
from ._share import PREFIX
from ._table import HISTORY_MAX
from ._view import View
from .errors import CacheError


@dataclass(frozen=True)
class _Overridden:
    namespace: str
    environment: str
    key: str
    version: int
    secret: bool = False


@dataclass(frozen=True)
class _Response(ResolvedSecrets):
    #: None if the response doesn't list them, so they are unknown.
    overridden: tuple[_Overridden, ...] | None = None

    def __post_init__(self) -> None:
        # The table shares frozen values, instead of keeping a second copy.
        object.__setattr__(self, "values", freeze(self.values))


class NamespaceUpdater(Engine[View[Any, Any]]):
    """Keeps a plain live config up to date."""

    #: The last response, until an entry changes.
    _response: _Response | None = None
    #: Whether the table includes all overridden entries.
    _is_complete = False
    #: The number of updates since the watch last had to wait for data.
    _burst = 0
    _is_pending = False
    #: The state that is in the cache file, or is about to be written.
    _saved: object = None

    async def _restore(self, cache: CacheFile) -> None:
        view = self._view
        cached = await anyio.to_thread.run_sync(cache.load, self.client.options.parse_float)
        if cached is not None:
            state = cached.state
            changes = _entries_of(state)
            view._secrets.restore(changes.get(SHARED, {}), cache.path)
            view._apply(changes, state.revision, state.cluster, True, "cache")
            view._loaded_at = time.monotonic() - cached.age
            snapshots, error = view._table.current()
            self._saved = snapshots and snapshots.state
            if error is not None:
                view._prepare()
                detail = f"failed to parse configuration: {error.detail}"
                raise CacheError(f"ignoring cache file {cache.path}: {detail}")

    async def _load(self, min_revision: int, timeout: float | None = None) -> None:
        read = self._read_options(min_revision, timeout)
        params = {"env": self._view._env, "reveal": self._view._reveal}
        request = self.client._api.read(_Response, ("resolve", self._view._namespace), params, read)
        request = with_overridden(if_none_match(request, self._response))
        response, changes, age = await self._read(request, self._response_entries)
        self._size = len(response.text) or self._size
        self._is_complete = response.overridden is not None
        self._response = response
        self._replace(changes, response.revision, response.cluster, age)
        # The raw response is only needed for the cache file.
        self._response = replace(response, text=b"")

    def _response_entries(self, response: _Response) -> Changes:
        changes = _entries_of(response, response.overridden or ())
        self._view._secrets.withhold_unwanted(changes.get(SHARED, {}))
        return changes

    def _needs_reload(self, changes: Changes) -> bool:
        if self._is_complete:
            return False
        layout, entries = self._view._table.layout, self._view._table.shared
        lowest = layout.rank((layout.layers[-1], "base", ""))
        for address, item in changes.get(SHARED, {}).items():
            rank, served = layout.rank(address), layout.lookup(EMPTY, entries, address[2])
            if served and layout.rank(served[0]) < rank:
                continue
            if item is None and not (served and rank == lowest):
                return True
            # A higher layer may have a hidden rollout that in turn hides this entry.
            may_be_hidden = rank[0] > 0 and address[2].startswith(2 * PREFIX)
            if item and (may_be_hidden or item.value is UNKNOWN):
                return True
        return False

    def _publish(self, has_changes: bool, loaded_at: float | None = None) -> None:
        if has_changes and loaded_at is None:
            self._response = None
        self._is_pending = True
        # The history must cover the skipped states, in case the last state is invalid.
        if loaded_at is not None or self._burst % HISTORY_MAX == 0:
            self._flush(loaded_at)
        self._burst += 1
        if has_changes:
            self._report_change()
        self._wake()

    async def _run_deferred(self) -> None:
        while True:
            # This task only runs after the watch has handled all the data that it has received.
            await self._wait_until(lambda: self._burst)
            self._burst = 0
            self._flush()

    def _report(self) -> dict[str, Any] | None:
        if (view := self._reference()) is None:
            return None
        self._flush()
        return view._report()

    def _flush(self, loaded_at: float | None = None) -> None:
        if not self._is_pending:
            return
        self._is_pending, view = False, self._view
        view._publish(loaded_at)
        current = view._current
        if self._cache is None or current is None or current.state.source == "fallback":
            return
        if current.state is not self._saved:
            is_loaded = loaded_at is not None and "state" not in view._errors
            text = self._response.text if is_loaded and self._response else b""
            _, _, revision, cluster, _ = self._saved = current.state
            head = ResolvedSecrets(view._namespace, view._env, {}, {}, revision, "", text, cluster)
            age = time.monotonic() - (view._confirmed_at or 0.0)
            self._write = partial(self._write_state, self._cache, head, view._resolution, age)
            self._wake()

    def _write_state(
        self, cache: CacheFile, head: ResolvedSecrets, resolution: Resolution, age: float
    ) -> None:
        served = sorted(resolution.served.items())
        resolved = replace(
            head,
            values={key: item.value for key, (_, item) in served},
            sources={key: address[1] for key, (address, _) in served},
            versions={key: item.version for key, (_, item) in served if item.version},
            namespaces={key: address[0] for key, (address, _) in served if "," in head.namespace},
            rollout_ids={key: item.rollout_id for key, (_, item) in served if item.rollout_id},
            rollout_users={key: it.rollout_users for key, (_, it) in served if it.rollout_users},
            guarded_rollouts=tuple(key for key, (_, item) in served if item.rollout_guarded),
            secret_keys=tuple(key for key, (_, item) in served if item.secret),
        )
        try:
            cache.save(resolved, age)
        except (TypeError, ValueError):
            # Some `parse_float` types are not JSON serializable. Reload to get the raw response.
            if self._loop is not None and self._attempt is not None:
                self._response = None
                self._loop.call(self._attempt.cancel)


def _entries_of(resolved: ResolvedSecrets, overridden: tuple[_Overridden, ...] = ()) -> Changes:
    entries: dict[Address, Item | None] = {
        (each.namespace, each.environment, each.key): Item(
            UNKNOWN, each.version, secret=each.secret
        )
        for each in overridden
    }
    secret_keys = set(resolved.secret_keys)
    first_layer = resolved.namespace.partition(",")[0]
    for key, value in resolved.values.items():
        address = resolved.namespaces.get(key, first_layer), resolved.sources[key], key
        numbers = resolved.versions.get(key, 0), resolved.rollout_ids.get(key, 0)
        users = resolved.rollout_users.get(key, ())
        is_guarded = key in resolved.guarded_rollouts
        entries[address] = Item(
            freeze(value), *numbers, users, key in secret_keys, rollout_guarded=is_guarded
        )
    return {SHARED: entries} if entries else {}

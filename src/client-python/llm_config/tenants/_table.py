"""Tracks each tenant's entries and last valid state, and caches a bounded number of snapshots.

Applying a change only replaces references. A tenant is *checked* (parsed) later, by its next read
or by the sweep. Reads of cached snapshots take no lock.
"""

from __future__ import annotations

import threading
from collections import OrderedDict, deque
from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Generic

from .._local import PerProcess
from .._share import split
from .._snapshot import Parser, Rejection, Snapshot, Snapshots, Source, T
from ..errors import ParseError
from ._layers import EMPTY, SHARED, Changes, Layer, Pattern, State, changed
from ._saved import Saved

#: Limit for the estimated size of all cached snapshots.
CACHE_BYTES_MAX = 32 << 20
SNAPSHOT_BYTES = 1000
KEY_BYTES = 150
#: Number of earlier shared states to try for a tenant that rejects the newest one.
HISTORY_MAX = 16


@dataclass(slots=True)
class _Tenant:
    own: Layer
    valid: State | None
    #: The first generation of the shared layers that hasn't been checked with `own`.
    unchecked_generation: int
    #: The rejected candidates of `valid`, or None if they are unknown.
    rejected_keys: Container[str] | None = None


@dataclass(slots=True)
class _Cached:
    snapshots: Snapshots[Any]
    snapshot_bytes: int
    #: The number of snapshots included in the cache's total size.
    count: int = 0


class Table(Generic[T]):
    """The state of all tenants. Only one task can apply changes, but any thread can read."""

    def __init__(self, pattern: Pattern, parser: Parser[T]) -> None:
        self.pattern = pattern
        self.revision = 0
        self.cluster = ""
        self.source: Source = "cluster"
        self._parser = parser
        self._lock = PerProcess(threading.RLock)
        self._tenants: dict[str, _Tenant] = {}
        self._shared = EMPTY
        # Counts the changes to the shared layers.
        self._generation = 0
        self._history: deque[tuple[int, State]] = deque(maxlen=HISTORY_MAX)
        self._swept_generation = -1
        self._swept_revision = 0
        # Tenants whose own entries have changed since the sweep last checked them.
        self._unswept: set[str] = set()
        # Each rejection, and whether the tenant is being served an earlier state.
        self._rejections: dict[str, tuple[Rejection, bool]] = {}
        self._newly_rejected: set[str] = set()
        self._cache: OrderedDict[str, _Cached] = OrderedDict()
        self._cache_bytes = 0

    def __contains__(self, name: object) -> bool:
        return name != SHARED and name in self._tenants

    def names(self) -> list[str]:
        with self._lock():
            return sorted(self._tenants.keys() - {SHARED})

    def is_empty(self) -> bool:
        return not self._shared and len(self._tenants) <= 1

    def is_loaded(self) -> bool:
        return SHARED in self._tenants

    def has_no_values(self) -> bool:
        """Returns whether the table isn't loaded, or no tenant's values have parsed."""
        with self._lock():
            return not any(
                tenant.valid or name not in self._rejections
                for name, tenant in self._tenants.items()
            )

    def snapshot(self, name: str, target: str | None) -> Snapshot[T]:
        """Returns a tenant's last valid snapshot. Raises `ParseError` if there is none."""
        cached = self._cache.get(name if name in self._tenants else SHARED)
        if cached is None:
            with self._lock():
                cached = self._load(name if name in self._tenants else SHARED)
        snapshot: Snapshot[T] = cached.snapshots.of(target)
        if cached.count <= len(cached.snapshots.variants):
            with self._lock():
                self._account(name if name in self._tenants else SHARED)
        return snapshot

    def apply(self, changes: Changes, revision: int, cluster: str, replace: bool = False) -> None:
        """Applies changes atomically. If `replace` is set, all other entries are deleted."""
        with self._lock():
            self._swept_revision = self.checked_revision()
            layers = {}
            for name in {*changes, *(self._tenants if replace else ())} - {SHARED}:
                tenant = self._tenants.get(name)
                before = EMPTY if tenant is None else tenant.own
                after = changed(before, changes.get(name, {}), replace)
                if after is not before:
                    layers[name] = after
                    # An invalid value must not hide an earlier valid change, such as a rollback.
                    self._check(SHARED if tenant is None else name)
            shared = self._shared
            if replace or SHARED in changes:
                shared = changed(shared, changes.get(SHARED, {}), replace)
            if shared is not self._shared or (cluster, "cluster") != (self.cluster, self.source):
                self._cache, self._cache_bytes = OrderedDict(), 0
                self._history.appendleft((self._generation, self._state(EMPTY)))
                self._shared, self._generation = shared, self._generation + 1
            # Evict first, so that readers wait for the lock until the whole change is applied.
            for name in (SHARED, *layers) if layers else ():
                self._evict(name)
            self._tenants.setdefault(SHARED, _Tenant(EMPTY, None, self._generation))
            for name, layer in layers.items():
                self._set_layer(name, layer)
            if cluster != self.cluster:
                self._swept_revision = 0
            self.revision, self.cluster, self.source = revision, cluster, "cluster"

    def _set_layer(self, name: str, layer: Layer) -> None:
        self._unswept.add(name)
        if layer:
            valid = self._tenants.get(name, self._tenants[SHARED]).valid
            self._tenants[name] = _Tenant(layer, valid, self._generation)
        else:
            del self._tenants[name]
            self._rejections.pop(name, None)

    def needs_sweep(self) -> bool:
        return bool(self._unswept) or self._swept_generation != self._generation

    def sweep(self) -> Iterator[None]:
        """Checks the tenants that earlier changes have affected, and yields after each tenant."""
        revision, cluster, generation = self.revision, self.cluster, self._generation
        is_shared_change = generation != self._swept_generation
        for name in {*self._unswept, *(self._tenants if is_shared_change else ())}:
            with self._lock():
                self._check(name)
                self._unswept.discard(name)
            yield
        self._swept_generation = generation
        if cluster == self.cluster:
            self._swept_revision = revision

    def checked_revision(self) -> int:
        """Returns the revision up to which all tenants have been checked."""
        return self._swept_revision if self.needs_sweep() else self.revision

    def rejections(self) -> list[tuple[str, Rejection, int]]:
        """Returns each rejection with its tenant and the revision that the tenant is served."""
        result = []
        with self._lock():
            for name, (rejection, is_stale) in self._rejections.items():
                valid, revision = self._tenants[name].valid, self.checked_revision()
                if is_stale:
                    revision = valid.revision if valid and valid.cluster == self.cluster else 0
                # The application's type may require a key that only tenants set.
                if valid or name != SHARED:
                    result.append((name, rejection, revision))
        return result

    def take_new_errors(self) -> dict[str, ParseError]:
        """Returns the errors that have appeared since the last call."""
        with self._lock():
            names, self._newly_rejected = self._newly_rejected, set()
            return {n: self._rejections[n][0].error for n in names if n in self._rejections}

    def start_error(self) -> ParseError | None:
        """Returns an error if no tenant has valid values after a sweep."""
        if not self._rejections or not self.has_no_values():
            return None
        return self._rejections[max(self._rejections)][0].error

    def save(self) -> Saved:
        with self._lock():
            tenants = {name: (each.own, each.valid) for name, each in self._tenants.items()}
            return Saved(self._shared, tenants, self.revision, self.cluster)

    def restore(self, saved: Saved) -> None:
        """Fills a new table from the cache file."""
        self._shared, tenants, self.revision, self.cluster = saved
        self._tenants = {name: _Tenant(own, valid, 0) for name, (own, valid) in tenants.items()}
        self.source = "cache"

    # --- called with the lock held ---

    def _state(self, own: Layer) -> State:
        return State(own, self._shared, self.revision, self.cluster)

    def _check(self, name: str) -> Snapshots[T] | None:
        """Updates a tenant's valid state and rejection. Returns the snapshots if it built any."""
        tenant = self._tenants.get(name)
        if tenant is None or tenant.unchecked_generation > self._generation:
            return None
        state, snapshots = self._state(tenant.own), None
        if self._parser.target is None:
            tenant.valid, tenant.rejected_keys = state, ()
        else:
            resolved = self.pattern.resolve(state)
            try:
                snapshots = Snapshots(self._parser, resolved, self.source)
            except ParseError as error:
                last_valid = self._fall_back(tenant)
                self._record(name, self._parser.rejection(resolved, error, last_valid), True)
            else:
                tenant.valid, tenant.rejected_keys = state, snapshots.rejected_keys
                self._record(name, snapshots.rejection, False)
        tenant.unchecked_generation = self._generation + 1
        return snapshots

    def _fall_back(self, tenant: _Tenant) -> Mapping[str, Any] | None:
        """Selects the tenant's newest earlier state that parses, and returns its stable values."""
        skipped = [
            state._replace(own=tenant.own)
            for generation, state in self._history
            if generation >= tenant.unchecked_generation
        ]
        # Parse `valid` too, because a different application version may have saved it.
        for state in filter(None, (*skipped, tenant.valid)):
            resolved = self.pattern.resolve(state)
            if self._parser.accepts(resolved):
                tenant.valid, tenant.rejected_keys = state, None
                return split(resolved, self._parser.environments)[0].values
        tenant.valid = None
        return None

    def _record(self, name: str, rejection: Rejection | None, is_stale: bool) -> None:
        before = self._rejections.pop(name, None)
        if rejection is not None:
            self._rejections[name] = rejection, is_stale
            is_new = before is None or before[0].error.detail != rejection.error.detail
            if is_new and (self._tenants[name].valid or name != SHARED):
                self._newly_rejected.add(name)

    def _load(self, name: str) -> _Cached:
        if name in self._cache:
            return self._cache[name]
        snapshots, tenant = self._check(name), self._tenants[name]
        if tenant.valid is None:
            # Raise a copy, because a traceback grows each time its exception is raised.
            error = self._rejections[name][0].error
            raise ParseError(error.detail, error.revision)
        if snapshots is None:
            resolved = self.pattern.resolve(tenant.valid)
            snapshots = Snapshots(self._parser, resolved, self.source, tenant.rejected_keys)
            tenant.rejected_keys = snapshots.rejected_keys
        items = (*tenant.valid.own.values(), *tenant.valid.shared.values())
        size = SNAPSHOT_BYTES + KEY_BYTES * len(items)
        if self._parser.target is not None:
            size += 2 * sum([len(item.text) for item in items])
        cached = self._cache[name] = _Cached(snapshots, size)
        return cached

    def _account(self, name: str) -> None:
        """Adds a tenant's new snapshots to the cache size, and evicts the oldest tenants."""
        if cached := self._cache.get(name):
            count = 1 + len(cached.snapshots.variants)
            self._cache_bytes += (count - cached.count) * cached.snapshot_bytes
            cached.count = count
        while self._cache_bytes > CACHE_BYTES_MAX and len(self._cache) > 1:
            self._evict(next(iter(self._cache)))

    def _evict(self, name: str) -> None:
        if cached := self._cache.pop(name, None):
            self._cache_bytes -= cached.count * cached.snapshot_bytes

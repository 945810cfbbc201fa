"""Tracks each tenant's entries and last valid state, and caches a bounded number of snapshots.

Applying a change only replaces references. A tenant is *checked* (its stable values are parsed)
later, by its next read or by the sweep. It is *audited* (all its candidates are parsed) by the sweep
or for a report. Reads of cached snapshots take no lock. A plain live config has one tenant, `SHARED`.
"""

from __future__ import annotations

import contextlib
import math
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Generic, NamedTuple

from ._aborts import Aborts
from ._layers import (
    EMPTY,
    SHARED,
    Address,
    Changes,
    Item,
    Layer,
    Layout,
    Served,
    Source,
    State,
    affected_keys,
    changed,
)
from ._local import PerProcess, new_lock
from ._share import PREFIX, Candidate
from ._snapshot import (
    Parser,
    RejectedRollout,
    Rejection,
    Snapshot,
    Snapshots,
    T,
    Verdicts,
    detached,
)
from .errors import ParseError

#: Limit for the estimated size of all cached snapshots.
CACHE_BYTES_MAX = 32 << 20
SNAPSHOT_BYTES = 1000
KEY_BYTES = 150
#: Number of earlier shared states to try for a tenant that rejects the newest one.
HISTORY_MAX = 16


class Saved(NamedTuple):
    """The current entries, and each tenant's last valid state."""

    shared: Layer
    tenants: dict[str, tuple[Layer, State | None]]
    revision: int
    cluster: str

    def layers(self) -> list[Layer]:
        """Returns each distinct layer once."""
        layers = [self.shared]
        for own, valid in self.tenants.values():
            layers += [own, valid.own, valid.shared] if valid else [own]
        return list({id(layer): layer for layer in layers}.values())


class Rejections(NamedTuple):
    """The result of one audit. A read can find another rejection at any time, so a report that
    combined two audits could contradict itself.
    """

    #: Each rejection with its tenant and the revision that the tenant is served.
    tenants: list[tuple[str, Rejection, int]]
    rollouts: list[RejectedRollout]


@dataclass(slots=True)
class _Tenant:
    own: Layer
    valid: State | None
    #: The first generation of the shared layers that hasn't been checked with `own`.
    unchecked_generation: int
    #: What is known about the candidates of `valid`. None until `valid` is parsed.
    verdicts: Verdicts | None = None
    #: Set if the newest checked state is invalid.
    error: ParseError | None = None


@dataclass(slots=True)
class _Cached:
    snapshots: Snapshots[Any]
    snapshot_bytes: int
    #: The number of snapshots included in the cache's total size.
    count: int = 0


class Table(Generic[T]):
    """The state of all tenants. Only one task can apply changes, but any thread can read."""

    def __init__(
        self,
        layout: Layout,
        parser: Parser[T],
        on_reject: Callable[[], None] = lambda: None,
        bind: Callable[..., None] = lambda *_: None,
    ) -> None:
        """`bind` receives a tenant's name, followed by the arguments of a `Bind`."""
        self.layout = layout
        self.revision = 0
        self.cluster = ""
        self.source: Source = "cluster"
        self._parser = parser
        self._on_reject = on_reject
        self._bind = bind
        self._aborts = Aborts(layout)
        self._lock = PerProcess(new_lock)
        self._tenants: dict[str, _Tenant] = {}
        # The keys that have a rollout in a tenant's own layer. Most tenants have none.
        self._rollout_keys: dict[str, set[str]] = {}
        self.shared = EMPTY
        # Counts the changes to the shared layers.
        self._generation = 0
        self._history: deque[tuple[int, State]] = deque(maxlen=HISTORY_MAX)
        self._swept_generation = -1
        self._swept_revision = 0
        # Tenants whose own entries have changed since the sweep last checked them.
        self._unswept: set[str] = set()
        self._unaudited: set[str] = set()
        # The invalid combinations that reads have found. Audits check them again after a change.
        self._conflicts: dict[str, set[tuple[str, ...]]] = {}
        # The results of the audits.
        self._rejections: dict[str, Rejection] = {}
        self._rollouts: dict[str, list[RejectedRollout]] = {}
        self._newly_rejected: set[str] = set()
        self._cache: OrderedDict[str, _Cached] = OrderedDict()
        self._cache_bytes = 0
        # Lets a check and the read or audit that follows it share one parse.
        self._last_built: Snapshots[T] | None = None

    def __contains__(self, name: object) -> bool:
        return name != SHARED and name in self._tenants

    def names(self) -> list[str]:
        with self._lock():
            return sorted(self._tenants.keys() - {SHARED})

    def is_empty(self) -> bool:
        return not self.shared and len(self._tenants) <= 1

    def is_loaded(self) -> bool:
        return SHARED in self._tenants

    def is_from_cluster(self) -> bool:
        return self.is_loaded() and self.source == "cluster"

    def has_no_values(self) -> bool:
        """Returns whether the table isn't loaded, or no tenant's values have parsed."""
        with self._lock():
            return all(each.error and not each.valid for each in self._tenants.values())

    def receives(self, name: str, candidate: Candidate) -> bool:
        """Returns whether a candidate still applies to the values that a tenant is served."""
        with self._lock():
            name = name if name in self._tenants else SHARED
            self._check(name)
            if not self.is_loaded() or self._tenants[name].valid is None:
                return False
            current = self._valid_snapshots(name)._candidates.get(candidate.key)
        if current is None or current.rollout != candidate.rollout:
            return False
        return bool(current.value == candidate.value)

    def accepts(self, name: str, candidate: Candidate) -> bool:
        """Returns whether a tenant receives a candidate, and the candidate parses."""
        with self._lock():
            name = name if name in self._tenants else SHARED
            if not self.receives(name, candidate):
                return False
            return self._valid_snapshots(name)._accepts(candidate, is_read=False)

    def candidates(self) -> list[tuple[str, Candidate, Served]]:
        """Returns each current candidate with the tenant that stores it and its stable entry."""
        with self._lock():
            shared = self.layout.resolve(self._state(EMPTY))
            found = [(SHARED, each, shared.served[key]) for key, each in shared.candidates.items()]
            for name, keys in self._rollout_keys.items():
                own = self._tenants[name].own
                for key in keys:
                    rollout = self.layout.lookup(own, EMPTY, PREFIX + key)
                    stable = self.layout.lookup(own, self.shared, key)
                    if stable and (candidate := self.layout.candidate(rollout, stable)):
                        found.append((name, candidate, stable))
        return found

    def current(self) -> tuple[Snapshots[T] | None, ParseError | None]:
        """Returns the last valid snapshots of a plain live config, and its newest state's error."""
        with self._lock():
            self._check(SHARED)
            self._aborts.forget(self.revision)
            tenant = self._tenants[SHARED]
            return tenant.valid and self._valid_snapshots(SHARED), tenant.error

    def snapshots(self, name: str, target: str | None) -> tuple[Snapshot[T], Snapshot[T]]:
        """Returns a tenant's stable snapshot and the target's. Raises `ParseError` without values."""
        cached = self._cache.get(name if name in self._tenants else SHARED)
        if cached is None:
            with self._lock():
                cached = self._load(name if name in self._tenants else SHARED)
        snapshot: Snapshot[T] = cached.snapshots.of(target)
        if cached.count <= len(cached.snapshots.variants):
            with self._lock():
                self._account(name if name in self._tenants else SHARED)
        return cached.snapshots.stable, snapshot

    def served(
        self, changes: Changes, replace: bool = False
    ) -> Iterator[tuple[str, Address, Item]]:
        """Yields the entries that are served for the changed keys once `changes` is applied."""
        for name, entries in changes.items():
            layer = changed(self.layer(name), entries, replace)
            # A tenant only inherits entries that `SHARED` serves too.
            own, shared = (EMPTY, layer) if name == SHARED else (layer, EMPTY)
            for key in set(affected_keys(entries)):
                if entry := self.layout.lookup(own, shared, key):
                    yield name, *entry

    def lookup(self, name: str, key: str) -> Served | None:
        """Returns the current entry that a tenant's key resolves to."""
        return self.layout.lookup(EMPTY if name == SHARED else self.layer(name), self.shared, key)

    def served_item(self, address: Address) -> Item | None:
        """Returns the current entry at an address, unless it is overridden."""
        tenant = self._tenants.get(self.layout.tenant_of(address[0]) or SHARED)
        return self._item_in(self._state(tenant.own), address) if tenant else None

    def serves_secret(self, address: Address) -> bool:
        """Returns whether the current or the last valid state serves a revealed secret."""
        tenant = self._tenants.get(self.layout.tenant_of(address[0]) or SHARED)
        items = [self.served_item(address)]
        # Without an error, `valid` may only be waiting for its next check.
        if tenant and tenant.error and (valid := tenant.valid):
            items.append(self._item_in(valid, address))
        # An older cache file doesn't mark its secrets.
        is_cached = self.source == "cache"
        return any(item and (item.secret or is_cached) and not item.is_withheld for item in items)

    def _item_in(self, state: State, address: Address) -> Item | None:
        served = self.layout.lookup(state.own, state.shared, address[2])
        return served[1] if served and served[0] == address else None

    def observe(self, changes: Changes, revision: int) -> None:
        """Records the changes of a single revision, before they are applied or reloaded."""
        with self._lock():
            self._aborts.observe(changes, revision)

    def apply(
        self,
        changes: Changes,
        revision: int,
        cluster: str,
        replace: bool = False,
        source: Source = "cluster",
    ) -> None:
        """Applies changes atomically. If `replace` is set, all other entries are deleted."""
        with self._lock():
            self._swept_revision = self.checked_revision()
            layers = {}
            for name in {*changes, *(self._tenants if replace else ())} - {SHARED}:
                before = self.layer(name)
                after = changed(before, changes.get(name, {}), replace)
                if after is not before:
                    layers[name] = after
                    # An invalid value must not hide an earlier valid change, such as a rollback.
                    self._check(name if before else SHARED)
            shared = self.shared
            if replace or SHARED in changes:
                shared = changed(shared, changes.get(SHARED, {}), replace)
            if cluster != self.cluster:
                self._swept_revision = 0
                self._aborts.forget(math.inf)
            if revision != self._aborts.observed_revision:
                for name, layer in {**layers, SHARED: shared}.items():
                    self._aborts.compare(self.layer(name), layer, revision)
            # A plain live config's snapshot and report have the revision of its last update.
            is_new = shared is not self.shared if self.layout.prefix else changes or replace
            if is_new or (cluster, source) != (self.cluster, self.source):
                self._cache, self._cache_bytes = OrderedDict(), 0
                self._history.appendleft((self._generation, self._state(EMPTY)))
                self.shared, self._generation = shared, self._generation + 1
            # Evict first, so that readers wait for the lock until the whole change is applied.
            for name in (SHARED, *layers) if layers else ():
                self._evict(name)
            self._tenants.setdefault(SHARED, _Tenant(EMPTY, None, self._generation))
            for name, layer in layers.items():
                self._set_layer(name, layer)
            self.revision, self.cluster, self.source = revision, cluster, source

    def layer(self, name: str) -> Layer:
        """Returns a tenant's own entries, or the shared layers."""
        if name == SHARED:
            return self.shared
        return self._tenants[name].own if name in self._tenants else EMPTY

    def _set_layer(self, name: str, layer: Layer) -> None:
        self._unswept.add(name)
        self._index_rollouts(name, layer)
        if layer:
            tenant = self._tenants.setdefault(name, _Tenant(layer, self._tenants[SHARED].valid, 0))
            tenant.own, tenant.unchecked_generation = layer, self._generation
        else:
            del self._tenants[name]
            self._rejections.pop(name, None)
            self._rollouts.pop(name, None)
            self._conflicts.pop(name, None)

    def _index_rollouts(self, name: str, layer: Layer) -> None:
        self._rollout_keys.pop(name, None)
        if keys := {key.removeprefix(PREFIX) for _, _, key in layer if key.startswith(PREFIX)}:
            self._rollout_keys[name] = keys

    def needs_sweep(self) -> bool:
        return bool(self._unswept) or self._swept_generation != self._generation

    def sweep(self) -> Iterator[None]:
        """Audits the tenants that earlier changes have affected, and yields after each tenant."""
        revision, cluster, generation = self.revision, self.cluster, self._generation
        is_shared_change = generation != self._swept_generation
        for name in {*self._unswept, *(self._tenants if is_shared_change else ())}:
            with self._lock():
                self._audit(name)
                self._unswept.discard(name)
            yield
        self._swept_generation = generation
        if cluster == self.cluster:
            self._swept_revision = revision
        if not self.needs_sweep():
            self._aborts.forget(self.revision)

    def checked_revision(self) -> int:
        """Returns the revision up to which all tenants have been checked."""
        return self._swept_revision if self.needs_sweep() else self.revision

    def rejections(self, others: Sequence[RejectedRollout]) -> Rejections:
        """Audits the pending tenants, and returns all rejections.

        Each rollout in `others` counts as rejected by the tenant that stores it.
        """
        tenants = []
        with self._lock():
            self._audit_pending()
            rejections = dict(self._rejections)
            for rollout in others:
                name = self.layout.tenant_of(rollout.candidate.address[0]) or SHARED
                rejections[name] = _with_rollout(rejections.get(name), rollout)
            for name, rejection in rejections.items():
                revision = self.checked_revision()
                if not isinstance(rejection, RejectedRollout):
                    valid = self._tenants[name].valid
                    revision = valid.revision if valid and valid.cluster == self.cluster else 0
                tenants.append((name, rejection, revision))
            rollouts = [each for name in sorted(self._rollouts) for each in self._rollouts[name]]
        return Rejections(tenants, [*rollouts, *others])

    def take_new_errors(self) -> dict[str, ParseError]:
        """Returns the errors that have appeared since the last call."""
        with self._lock():
            names, self._newly_rejected = self._newly_rejected, set()
            return {n: self._rejections[n].error for n in names if n in self._rejections}

    def start_error(self) -> ParseError | None:
        """Returns an error if no tenant has valid values after a sweep."""
        return (
            self._tenants[max(self._tenants)].error
            if self.is_loaded() and self.has_no_values()
            else None
        )

    def save(self) -> Saved:
        with self._lock():
            tenants = {name: (each.own, each.valid) for name, each in self._tenants.items()}
            return Saved(self.shared, tenants, self.revision, self.cluster)

    def restore(self, saved: Saved) -> None:
        """Fills a new table from the cache file."""
        self.shared, tenants, self.revision, self.cluster = saved
        self._tenants = {name: _Tenant(own, valid, 0) for name, (own, valid) in tenants.items()}
        self.source = "cache"
        for name, tenant in self._tenants.items():
            self._index_rollouts(name, tenant.own)
        # The file may have been written between an abort and the sweep that follows it.
        states = [(own, valid) for own, valid in tenants.values() if valid]
        for own, valid in states:
            self._aborts.compare(valid.own, own, self.revision)
        for shared in {id(valid.shared): valid.shared for _, valid in states}.values():
            self._aborts.compare(shared, self.shared, self.revision)

    # --- called with the lock held ---

    def _state(self, own: Layer) -> State:
        source = None if self.layout.prefix else self.source
        return State(own, self.shared, self.revision, self.cluster, source)

    def _build(self, name: str, state: State, verdicts: Verdicts) -> Snapshots[T]:
        resolution, source = self.layout.resolve(state), state.source or self.source
        on_reject = partial(self._rejected_by_read, name)
        bind = partial(self._bind, name)
        built = Snapshots(self._parser, state, resolution, source, verdicts, on_reject, bind)
        self._last_built = built
        return built

    def _rejected_by_read(self, name: str, keys: tuple[str, ...]) -> None:
        """Runs without the lock, so that a read never waits for the sweep."""
        if len(keys) > 1:
            self._conflicts.setdefault(name, set()).add(keys)
        self._unaudited.add(name)
        self._on_reject()

    def _valid_snapshots(self, name: str) -> Snapshots[T]:
        tenant, last = self._tenants[name], self._last_built
        if name in self._cache:
            return self._cache[name].snapshots
        assert tenant.valid is not None
        if tenant.verdicts is None:
            tenant.verdicts = {}
        source = tenant.valid.source or self.source
        if last and last.verdicts is tenant.verdicts and last.stable.source == source:
            return last
        return self._build(name, tenant.valid, tenant.verdicts)

    def _check(self, name: str) -> None:
        """Updates a tenant's valid state and error."""
        tenant = self._tenants.get(name)
        if tenant is None or tenant.unchecked_generation > self._generation:
            return
        state = self._state(tenant.own)
        try:
            verdicts = None if self._parser.target is None else self._validate(name, tenant, state)
        except ParseError as error:
            tenant.error = detached(error, state.revision)
            self._fall_back(name, tenant, state)
        else:
            tenant.valid, tenant.verdicts, tenant.error = state, verdicts, None
        tenant.unchecked_generation = self._generation + 1
        if self._parser.target is not None:
            self._unaudited.add(name)

    def _validate(self, name: str, tenant: _Tenant, state: State) -> Verdicts:
        """Parses a state. Also raises `ParseError` if a field's default would replace a value that
        is in use, only because that value has become a withheld secret.
        """
        snapshots = self._build(name, state, {})
        valid = tenant.valid
        for key, address in snapshots.stable._withheld.items():
            if valid is None or not self._parser.needs_secret(key):
                continue
            previous = self.layout.lookup(valid.own, valid.shared, key)
            if previous is None or previous[1].is_withheld:
                continue
            # A tenant with its own secret must not use a shared value instead.
            if address in state.own and previous[0] not in valid.own:
                continue
            error = ParseError(f"{key}: the secret is withheld; grant `reveal` on {address[0]}")
            error._issues = [(key, "secret is withheld")]
            raise error
        return snapshots.verdicts

    def _fall_back(self, name: str, tenant: _Tenant, newest: State) -> None:
        """Selects the tenant's newest earlier state that parses."""
        skipped = [
            state._replace(own=tenant.own)
            for generation, state in self._history
            if generation >= tenant.unchecked_generation
        ]
        for earlier in filter(None, (*skipped, tenant.valid)):
            state = self._aborts.apply(name, earlier, newest)
            # A restored state is parsed too, because another application version may have saved it.
            with contextlib.suppress(ParseError):
                if state is not tenant.valid or tenant.verdicts is None:
                    tenant.valid, tenant.verdicts = state, self._validate(name, tenant, state)
                return
        tenant.valid = tenant.verdicts = None

    def _audit_pending(self) -> None:
        for name in self._unaudited.copy():
            self._audit(name)

    def _audit(self, name: str) -> None:
        """Updates a tenant's rejections."""
        self._check(name)
        tenant = self._tenants.get(name) if name in self._unaudited else None
        self._unaudited.discard(name)
        if tenant is None:
            return
        rejection, rollouts = None, list[RejectedRollout]()
        # A parser may reject values that it has accepted before. The next read raises that error.
        with contextlib.suppress(ParseError):
            rejection, rollouts = self._rejections_of(name, tenant)
            for keys in sorted(self._conflicts.get(name, ()) if tenant.valid else ()):
                rollouts += (conflict := self._valid_snapshots(name).check_combination(keys))
                if not conflict:
                    self._conflicts[name].discard(keys)
        self._rollouts.pop(name, None)
        if rollouts:
            self._rollouts[name] = rollouts
            rejection = _with_rollout(rejection, rollouts[-1])
        before = self._rejections.pop(name, None)
        # The application's type may require a key that only tenants set.
        if rejection and (tenant.valid or name != SHARED or not self.layout.prefix):
            self._rejections[name] = rejection
            if before is None or before.error.detail != rejection.error.detail:
                self._newly_rejected.add(name)

    def _rejections_of(
        self, name: str, tenant: _Tenant
    ) -> tuple[Rejection | None, list[RejectedRollout]]:
        if tenant.error is not None:
            last_valid = tenant.valid and self.layout.resolve(tenant.valid).values
            newest = self.layout.resolve(self._state(tenant.own))
            return self._parser.rejections(newest, tenant.error, last_valid)
        snapshots = self._valid_snapshots(name)
        snapshots.check()
        return None, snapshots.rejections()

    def _load(self, name: str) -> _Cached:
        if name in self._cache:
            return self._cache[name]
        self._check(name)
        tenant = self._tenants[name]
        if tenant.valid is None:
            assert tenant.error is not None
            # Raise a copy, because a traceback grows each time its exception is raised.
            raise detached(tenant.error, tenant.error.revision)
        snapshots = self._valid_snapshots(name)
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


def _with_rollout(rejection: Rejection | None, rollout: RejectedRollout) -> Rejection:
    """Adds a rollout to a tenant's problem, from which nodes find the entries to fix."""
    if rejection is None or isinstance(rejection, RejectedRollout):
        return rollout
    if rejection.problem.startswith(f"{PREFIX}{rollout.candidate.key}: "):
        return rejection
    return Rejection(rejection.error, f"{rollout.problem}; {rejection.problem}")

"""The raw entries of a live config, and how they resolve to values.

A plain live config only has shared layers. A multi-tenant config adds one layer per tenant.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

from . import _json
from ._frozen import FrozenDict, freeze, is_same
from ._share import PREFIX, Candidate, is_rollout
from .models import Entry

#: The name of the tenant that has only the shared layers. Unknown tenants get its values.
SHARED = ""

Source = Literal["cluster", "cache", "fallback"]

#: Stands for a value that must be fetched before its entry is served.
UNKNOWN = object()


@dataclass(slots=True, eq=False)
class Item:
    """A version of an entry. Items compare by identity, which makes layers fast to diff."""

    value: Any
    #: 0 if the entry comes from an older cache file, which has no versions.
    version: int
    rollout_id: int = 0
    rollout_users: tuple[str, ...] = ()
    #: A plain live config's load only sets this for revealed, withheld and overridden secrets.
    secret: bool = False
    _text: str | None = None
    rollout_guarded: bool = False
    #: Set if the watch has delivered this version as a plain write.
    allows_fallback: bool = False

    @classmethod
    def of(cls, entry: Entry) -> Item:
        return cls(
            freeze(entry.value),
            entry.version,
            entry.rollout_id or 0,
            entry.rollout_users,
            entry.secret,
            rollout_guarded=entry.rollout_guarded,
        )

    @property
    def is_withheld(self) -> bool:
        """Whether this is a secret without its value. A revealed secret is always a string."""
        return self.secret and self.value is None

    def withhold(self) -> None:
        """Drops a secret's value. The item must not be in a table yet."""
        self.value = self._text = None

    @property
    def text(self) -> str:
        """The value as JSON. Empty if `parse_float` produced a type that isn't serializable."""
        if self._text is None:
            try:
                self._text = _json.dumps(self.value).decode()
            except (TypeError, ValueError):
                self._text = ""
        return self._text

    def equals(self, other: Item | None) -> bool:
        return (
            other is not None
            and (self.version, self.rollout_id) == (other.version, other.rollout_id)
            # A cache file from an older release is missing these two fields.
            and self.rollout_users == other.rollout_users
            and self.rollout_guarded == other.rollout_guarded
            # A load doesn't say whether a mask is a secret.
            and (self.secret == other.secret or self.value == _json.MASK)
            and is_same(self.value, other.value)
        )

    def is_step_of(self, rollout_id: int, candidate: Any) -> bool:
        is_same_rollout = self.rollout_id == rollout_id and is_rollout(self.value)
        return is_same_rollout and is_same(self.value["value"], candidate)


#: A namespace, an environment and a key.
Address = tuple[str, str, str]
#: The entry that a key resolves to.
Served = tuple[Address, Item]
#: The entries of one tenant, or of all shared layers. A change replaces the whole mapping.
Layer = Mapping[Address, Item]
#: Changed entries by tenant. None marks a deleted entry.
Changes = dict[str, dict[Address, Item | None]]

EMPTY: Layer = {}


class State(NamedTuple):
    """A tenant's entries at one revision."""

    own: Layer
    shared: Layer
    revision: int
    cluster: str
    #: None in a multi-tenant config, whose snapshots all have the table's source.
    source: Source | None = None


class Resolution(NamedTuple):
    """The entries that a state serves, by key. `values` and the later fields omit rollouts."""

    served: dict[str, Served]
    candidates: dict[str, Candidate]
    values: dict[str, Any]
    sources: dict[str, str]
    versions: dict[str, int]
    namespaces: dict[str, str]
    #: Withheld secrets, which only appear here and in `served`.
    withheld: dict[str, Address]

    def has_same_values(self, other: Resolution) -> bool:
        """Returns whether only the versions differ."""
        for key, _ in self.served.items() ^ other.served.items():
            old = None if key in self.withheld else self.served.get(key)
            new = None if key in other.withheld else other.served.get(key)
            if old is None and new is None:
                continue
            if not (old and new and old[0] == new[0] and is_same(old[1].value, new[1].value)):
                return False
        return True


def changed(layer: Layer, changes: Mapping[Address, Item | None], replace: bool) -> Layer:
    """Returns a layer with the changes applied, or `layer` itself if nothing differs."""
    result = {} if replace else dict(layer)
    for address, item in changes.items():
        if item is None:
            result.pop(address, None)
        else:
            result[address] = layer[address] if item.equals(layer.get(address)) else item
    return layer if result == layer else result


def merge(changes: Changes, later: Changes) -> None:
    """Adds later changes to `changes`."""
    for tenant, entries in later.items():
        changes.setdefault(tenant, {}).update(entries)


class Layout:
    """The namespaces and environments that a live config reads, highest priority first."""

    def __init__(
        self, layers: Sequence[str], environments: Sequence[str], prefix: str = ""
    ) -> None:
        self.layers = layers
        #: The prefix of the tenants' namespaces. Empty for a plain live config.
        self.prefix = prefix
        #: The position of each key. If empty, keys are sorted as they are on the server.
        self.order: Mapping[str, int] = {}
        self._is_layered = bool(prefix) or len(layers) > 1
        self._environments = environments
        self._last_shared = EMPTY, Resolution({}, {}, {}, {}, {}, {}, {})

    def tenant_of(self, namespace: str) -> str | None:
        """Returns the tenant that a namespace belongs to, or None if the layout excludes it."""
        if namespace in self.layers:
            return SHARED
        if self.prefix and namespace.startswith(self.prefix):
            name = namespace.removeprefix(self.prefix)
            return name if name and not namespace.endswith("/.changes") else None
        return None

    def collect(self, changes: Changes, entries: Iterable[Entry], reveal: bool = False) -> None:
        """Adds the entries that can affect a tenant to `changes`."""
        for entry in entries:
            tenant = self.tenant_of(entry.namespace)
            if tenant is not None and entry.env in self._environments:
                item = None if entry.deleted else Item.of(entry)
                if reveal and item is not None and item.secret and item.value == _json.MASK:
                    item.value = UNKNOWN
                address = entry.namespace, sys.intern(entry.env), entry.key
                changes.setdefault(tenant, {})[address] = item

    def rank(self, address: Address) -> tuple[int, int]:
        """Returns the position of an entry's layer and environment. The lowest rank wins."""
        namespace, env, _ = address
        layer = self.layers.index(namespace) if namespace in self.layers else -1
        return layer, self._environments.index(env)

    def lookup(self, own: Layer, shared: Layer, key: str) -> Served | None:
        """Returns the entry that the server would resolve for a key."""
        tenant = [next(iter(own))[0]] if own else []
        for namespace in (*tenant, *self.layers):
            layer = own if namespace in tenant else shared
            for env in self._environments:
                if item := layer.get(address := (namespace, env, key)):
                    return address, item
            # A rollout does not apply to a key that a higher-priority layer defines.
            if key.startswith(PREFIX):
                for env in self._environments:
                    if (namespace, env, key.removeprefix(PREFIX)) in layer:
                        return None
        return None

    def candidate(self, rollout: Served | None, stable: Served | None) -> Candidate | None:
        """Returns the candidate of a rollout's entry, if it applies to the stable entry."""
        if rollout is None or stable is None or not is_rollout(rollout[1].value):
            return None
        if stable[1].is_withheld:
            return None
        # A rollout does not override a value from a higher-priority environment.
        if self.rank(rollout[0]) > self.rank(stable[0]):
            return None
        return _candidate(*rollout, self._is_layered)

    def resolve(self, state: State) -> Resolution:
        """Resolves a state. Only looks up the keys that differ from the previous shared layers."""
        previous, shared = self._last_shared
        if previous is not state.shared:
            addresses = [address for address, _ in previous.items() ^ state.shared.items()]
            shared = self._update(shared, EMPTY, state.shared, addresses)
            self._last_shared = state.shared, shared
        return self._update(shared, state.own, state.shared, state.own) if state.own else shared

    def _update(
        self, before: Resolution, own: Layer, shared: Layer, addresses: Iterable[Address]
    ) -> Resolution:
        after = Resolution._make([part.copy() for part in before])
        served, candidates, values, sources, versions, namespaces, withheld = after
        keys, needs_sort = set(affected_keys(addresses)), bool(self.order)
        for key in keys:
            if entry := self.lookup(own, shared, key):
                served[key] = (namespace, env, _), item = entry
            else:
                served.pop(key, None)
            if not entry or item.is_withheld or (key.startswith(PREFIX) and is_rollout(item.value)):
                for part in after[2:]:
                    part.pop(key, None)
                if entry and item.is_withheld:
                    withheld[key] = entry[0]
                continue
            withheld.pop(key, None)
            if type(item.value) is FrozenDict:
                item.value.entry = key
            needs_sort |= key not in values
            values[key], sources[key], versions[key] = item.value, env, item.version
            if self._is_layered:
                namespaces[key] = namespace
        for name in [key for key in keys if key.startswith(PREFIX)]:
            candidates.pop(key := name.removeprefix(PREFIX), None)
            if candidate := self.candidate(served.get(name), served.get(key)):
                candidates[key] = candidate
        if needs_sort:
            order = sorted(values, key=(lambda key: self.order.get(key, 0)) if self.order else None)
            values, sources, namespaces = (
                part and {key: part[key] for key in order} for part in (values, sources, namespaces)
            )
        candidates = dict(sorted(candidates.items()))
        return Resolution(served, candidates, values, sources, versions, namespaces, withheld)


def affected_keys(addresses: Iterable[Address]) -> Iterator[str]:
    """Yields the keys whose served entry can depend on these entries."""
    for _, _, key in addresses:
        yield key
        yield PREFIX + key


def _candidate(address: Address, item: Item, is_layered: bool) -> Candidate:
    return Candidate(
        address[2].removeprefix(PREFIX),
        item.value["value"],
        float(item.value["share"]),
        item.rollout_id or item.version,
        address[0] if is_layered else None,
        address,
        item.rollout_id,
        item.rollout_users,
        item.rollout_guarded,
    )

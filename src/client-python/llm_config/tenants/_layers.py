"""The raw entries of tenants and shared layers, and how they resolve to a tenant's values."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from .. import _json
from .._frozen import FrozenDict, freeze
from .._share import PREFIX
from ..errors import InvalidOption
from ..models import Entry, Resolved

#: The name of the tenant that has only the shared layers. Unknown tenants get its values.
SHARED = ""


class Item(NamedTuple):
    """The current version of an entry."""

    value: Any
    #: The value as JSON. Empty if `parse_float` produced a type that isn't serializable.
    text: str
    version: int
    rollout_id: int


#: A namespace, an environment and a key.
Address = tuple[str, str, str]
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


def changed(layer: Layer, changes: Mapping[Address, Item | None], replace: bool) -> Layer:
    """Returns a layer with the changes applied, or `layer` itself if nothing differs."""
    merged = changes if replace else {**layer, **changes}
    result = {address: item for address, item in merged.items() if item is not None}
    return layer if result == layer else result


class Pattern:
    """A parsed `PARENT/*,SHARED` pattern, for one fallback chain of environments."""

    def __init__(self, text: str, environments: tuple[str, ...]) -> None:
        if not isinstance(text, str):
            raise TypeError(f"namespace: must be str, not {type(text).__name__}")
        parent, _, shared = text.partition("/*,")
        if not (parent and shared):
            raise InvalidOption(
                "namespace: must be PARENT/* followed by the shared layers, such as "
                "tenants/*,shop/assistant"
            )
        self._text = text
        self._prefix = f"{parent}/"
        # A tenant's own namespace has rank 0.
        self._ranks = {layer: rank for rank, layer in enumerate(shared.split(","), 1)}
        self._environments = environments

    def tenant_of(self, namespace: str) -> str | None:
        """Returns the tenant that a namespace belongs to, or None if the pattern excludes it."""
        if namespace in self._ranks:
            return SHARED
        if namespace.startswith(self._prefix) and not namespace.endswith("/.changes"):
            return namespace.removeprefix(self._prefix) or None
        return None

    def collect(self, changes: Changes, entries: Iterable[Entry]) -> None:
        """Adds the entries that can affect a tenant to `changes`."""
        for entry in entries:
            tenant = self.tenant_of(entry.namespace)
            if tenant is not None and entry.env in self._environments:
                address = entry.namespace, sys.intern(entry.env), entry.key
                changes.setdefault(tenant, {})[address] = None if entry.deleted else _item(entry)

    def resolve(self, state: State) -> Resolved:
        """Returns the values that the server would resolve for a tenant's layers."""
        winners: dict[str, tuple[int, int, str, str, Item]] = {}
        for (namespace, env, key), item in (*state.own.items(), *state.shared.items()):
            ranked = (
                self._ranks.get(namespace, 0),
                self._environments.index(env),
                namespace,
                env,
                item,
            )
            if key not in winners or ranked < winners[key]:
                winners[key] = ranked
        values, sources, versions, namespaces, rollout_ids = {}, {}, {}, {}, {}
        for key in sorted(winners):
            rank, _, namespace, env, item = winners[key]
            # A rollout does not apply to a key that a higher-priority layer defines.
            stable = winners.get(key.removeprefix(PREFIX))
            if stable is not None and stable[0] < rank:
                continue
            values[key], versions[key] = item.value, item.version
            sources[key], namespaces[key] = env, namespace
            if item.rollout_id:
                rollout_ids[key] = item.rollout_id
        return Resolved(
            self._text,
            self._environments[0],
            FrozenDict(values),
            sources,
            state.revision,
            cluster=state.cluster,
            versions=versions,
            namespaces=namespaces,
            rollout_ids=rollout_ids,
        )


def _item(entry: Entry) -> Item:
    try:
        text = _json.dumps(entry.value).decode()
    except (TypeError, ValueError):
        text = ""
    return Item(freeze(entry.value), text, entry.version, entry.rollout_id or 0)

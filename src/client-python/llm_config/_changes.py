"""Applies watch events to a resolved namespace, so only changed entries are transferred."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from ._frozen import freeze
from ._share import PREFIX
from .models import Resolved, WatchEvent


def change(
    resolved: Resolved, events: Iterable[WatchEvent], environments: Sequence[str]
) -> Resolved | None:
    """Applies all events of one revision and returns the new state.

    Returns None if the events are insufficient and the namespace must be reloaded. Values are
    looked up by layer first, then by the order of `environments` within each layer.
    """
    layers = resolved.namespace.split(",")
    values, sources = dict(resolved.values), dict(resolved.sources)
    versions, namespaces = dict(resolved.versions), dict(resolved.namespaces)
    rollout_ids, revision = dict(resolved.rollout_ids), resolved.revision

    def distance(namespace: str, env: str) -> tuple[int, int]:
        return layers.index(namespace), environments.index(env)

    def distance_of(key: str) -> tuple[int, int] | None:
        return distance(namespaces.get(key, layers[0]), sources[key]) if key in sources else None

    def remove(key: str) -> None:
        for mapping in (values, sources, versions, namespaces, rollout_ids):
            mapping.pop(key, None)

    for event in events:
        revision, entry = event.revision, event.entry
        if entry is None or entry.env not in environments:
            continue
        key, incoming = entry.key, distance(entry.namespace, entry.env)
        current = distance_of(key)
        if current is not None and current < incoming:
            continue  # overridden by a higher-priority value
        if event.kind != "set":
            if current != (len(layers) - 1, len(environments) - 1):
                return None  # the delete may expose a fallback value that is not in `resolved`
            remove(key)
            continue
        # A rollout does not apply to a key that a higher-priority layer defines.
        if (rollout := distance_of(PREFIX + key)) and rollout[0] > incoming[0]:
            remove(PREFIX + key)
        if key.startswith(PREFIX):
            changed = key.removeprefix(PREFIX)
            if incoming[0] > 0 and changed.startswith(PREFIX):
                return None  # a higher-priority layer may define that key but have it hidden
            if (value := distance_of(changed)) and value[0] < incoming[0]:
                continue
        values[key], sources[key], versions[key] = freeze(entry.value), entry.env, entry.version
        if entry.rollout_id:
            rollout_ids[key] = entry.rollout_id
        else:
            rollout_ids.pop(key, None)
        if len(layers) > 1:
            namespaces[key] = entry.namespace
    # Match the server's key order.
    return replace(
        resolved,
        values={key: values[key] for key in sorted(values)},
        sources={key: sources[key] for key in sorted(sources)},
        versions=versions,
        namespaces=namespaces,
        rollout_ids=rollout_ids,
        revision=revision,
        etag="",
        text=b"",
    )


def is_same(one: Resolved, other: Resolved) -> bool:
    """Returns whether two states have the same values, ignoring versions.

    Values are compared by `repr` because `1 == True` in Python.
    """
    return (
        one.sources == other.sources
        and one.namespaces == other.namespaces
        and one.values.keys() == other.values.keys()
        and all(
            value is other.values[key] or repr(value) == repr(other.values[key])
            for key, value in one.values.items()
        )
    )

"""Applies the events of a watch to a resolved namespace, so that only the changed entries are transferred."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from ._frozen import freeze
from ._share import PREFIX
from .models import Resolved, WatchEvent


def change(
    resolved: Resolved, events: Iterable[WatchEvent], environments: Sequence[str]
) -> Resolved | None:
    """The namespace after all events of a revision. None if they are not enough, and it has to be read again.

    The layers are searched for a value in their order, and within each the `environments`.
    """
    layers = resolved.namespace.split(",")
    values, sources = dict(resolved.values), dict(resolved.sources)
    versions, namespaces = dict(resolved.versions), dict(resolved.namespaces)
    revision = resolved.revision

    def distance(namespace: str, env: str) -> tuple[int, int]:
        return layers.index(namespace), environments.index(env)

    def distance_of(key: str) -> tuple[int, int] | None:
        return distance(namespaces.get(key, layers[0]), sources[key]) if key in sources else None

    def remove(key: str) -> None:
        for members in (values, sources, versions, namespaces):
            members.pop(key, None)

    for event in events:
        revision, entry = event.revision, event.entry
        if entry is None or entry.env not in environments:
            continue
        key, steps = entry.key, distance(entry.namespace, entry.env)
        there = distance_of(key)
        if there is not None and there < steps:
            continue  # a nearer value stays
        if event.kind != "set":
            if there != (len(layers) - 1, len(environments) - 1):
                return None  # it may uncover something that is not in `resolved`
            remove(key)
            continue
        # A rollout does not reach a key that a nearer layer has.
        if (rollout := distance_of(PREFIX + key)) and rollout[0] > steps[0]:
            remove(PREFIX + key)
        if key.startswith(PREFIX):
            changed = key.removeprefix(PREFIX)
            if steps[0] > 0 and changed.startswith(PREFIX):
                return None  # a nearer layer may have that key, itself hidden
            if (value := distance_of(changed)) and value[0] < steps[0]:
                continue
        values[key], sources[key], versions[key] = freeze(entry.value), entry.env, entry.version
        if len(layers) > 1:
            namespaces[key] = entry.namespace
    # As a node sorts them.
    return replace(
        resolved,
        values={key: values[key] for key in sorted(values)},
        sources={key: sources[key] for key in sorted(sources)},
        versions=versions,
        namespaces=namespaces,
        revision=revision,
        etag="",
        text=b"",
    )


def is_same(one: Resolved, other: Resolved) -> bool:
    """Whether the values are equal; their versions may differ. To Python `1 == True`, so the texts are compared."""
    return (
        one.sources == other.sources
        and one.namespaces == other.namespaces
        and one.values.keys() == other.values.keys()
        and all(
            value is other.values[key] or repr(value) == repr(other.values[key])
            for key, value in one.values.items()
        )
    )

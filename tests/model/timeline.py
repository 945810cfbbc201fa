"""Records what the product was observed to serve, and which values users withdrew. It never consults the model."""

import json
from dataclasses import dataclass, field, replace
from itertools import product
from typing import Any, NamedTuple

import actions as a
from deployment import Deployment
from world import ENVIRONMENTS, KEYS, MASK, NAMESPACES, PLACES, Place

# The absence of a value counts as a value, because a deletion can be undone and repeated too.
ABSENT = "null"


class Observed(NamedTuple):
    """What one environment serves for one key. The values come from `encode`."""

    stable: str = ABSENT
    candidate: str | None = None
    is_secret: bool = False
    # The entry that has the stable value, and its version.
    source: tuple[Place, int] | None = None
    rollout_environment: str | None = None

    @property
    def values(self) -> set[str]:
        return {value for value in (self.stable, self.candidate) if value is not None}


Snapshot = dict[Place, Observed]


def encode(data: Any, is_secret: bool = False) -> str:
    """Returns a comparable form of a value. A secret differs from a plaintext with the same content."""
    return "secret " * is_secret + json.dumps(data, sort_keys=True)


def take_snapshot(deployment: Deployment, previous: Snapshot) -> Snapshot:
    snapshot = {}
    # Every reveal writes an audit record, so each version is only revealed once.
    revealed = {observed.source: observed.stable for observed in previous.values()}
    for namespace, environment in product(NAMESPACES, ENVIRONMENTS):
        path = f"resolve/{namespace}?env={environment}"
        response = deployment.call("GET", path)
        values, sources = response["values"], response["sources"]
        for key in KEYS:
            source = (Place(namespace, sources[key], key), response["versions"][key]) if key in values else None
            rollout = values.get(f"rollout/{key}")
            if rollout and source:
                # `resolve` also lists an inherited rollout that an override hides from applications.
                _, *parents = source[0].lookup_order()
                if Place(namespace, sources[f"rollout/{key}"], key) in parents:
                    rollout = None
            is_secret = values.get(key) == MASK
            if is_secret and source not in revealed:
                revealed[source] = encode(deployment.call("GET", f"{path}&reveal=true")["values"][key], True)
            snapshot[Place(namespace, environment, key)] = Observed(
                stable=revealed[source] if is_secret else encode(values.get(key)),
                candidate=rollout and encode(rollout["value"]),
                is_secret=is_secret,
                source=source,
                rollout_environment=sources.get(f"rollout/{key}"),
            )
    return snapshot


@dataclass(frozen=True)
class Timeline:
    """The latest observation, which links to the earlier ones."""

    revision: int = 0
    served: Snapshot = field(default_factory=lambda: dict.fromkeys(PLACES, Observed()))
    withdrawn: frozenset[tuple[Place, str]] = frozenset()
    # The withdrawn values whose versions may have been erased. A notice about them is optional.
    uncertain: frozenset[tuple[Place, str]] = frozenset()
    # The secrets that were deleted. Writing another value in their place completes a rotation.
    deleted_secrets: frozenset[tuple[Place, str]] = frozenset()
    cause: a.Action | None = None
    previous: "Timeline | None" = None

    def after(self, revision: int) -> "Timeline":
        """Returns the observation that followed the action that wrote a revision."""
        timeline = self
        while timeline.previous and timeline.previous.revision >= revision:
            timeline = timeline.previous
        return timeline

    def before(self, revision: int) -> "Timeline":
        return self.after(revision).previous or Timeline()

    def returning(self, served: Snapshot) -> list[tuple[Place, str]]:
        """Returns the withdrawn values that a later snapshot serves again."""
        return sorted((place, value) for place, value in self.withdrawn if value in served[place].values)

    def last_source(self, place: Place, value: str) -> Place:
        """Returns the entry that a stable value last came from."""
        observed = self.served[place]
        if observed.stable == value and observed.source:
            return observed.source[0]
        assert self.previous, "the value was never served"
        return self.previous.last_source(place, value)

    def was_replaced(self, place: Place, secret: Observed) -> bool:
        """Returns whether an undo or a newer value replaced this version of a secret, even with the same content."""
        timeline = self
        has_newer_value = False
        while (previous := timeline.previous) and timeline.served[place].source != secret.source:
            is_undo = isinstance(timeline.cause, a.UNDOING)
            has_newer_value |= not is_undo and previous.is_new(timeline.served[place])
            if previous.served[place].source == secret.source:
                return is_undo or has_newer_value
            timeline = previous
        return False

    def is_new(self, later: Observed) -> bool:
        """Returns whether a stable value was written after this observation."""
        return later.source not in {None, *(observed.source for observed in self.served.values())}

    def extend(self, cause: a.Action, revision: int, served: Snapshot) -> "Timeline":
        withdrawn = set(self.withdrawn).difference(self.returning(served))
        ended_secrets = {(place, value) for place, value in self.deleted_secrets if value not in served[place].values}
        for place, old in self.served.items():
            for value in old.values - served[place].values:
                if isinstance(cause, a.UNDOING) or (value == old.candidate and stops_rollout(cause, old)):
                    withdrawn.add((place, value))
                elif old.is_secret and value == old.stable:
                    ended_secrets.add((place, value))
        is_undo = isinstance(cause, a.UNDOING)
        rotated = {(place, value) for place, value in ended_secrets if not is_undo and self.is_new(served[place])}
        return Timeline(
            revision,
            served,
            withdrawn=frozenset(withdrawn | rotated),
            uncertain=self.uncertain & (withdrawn | ended_secrets),
            deleted_secrets=frozenset(ended_secrets - rotated),
            cause=cause,
            previous=self,
        )

    def erase(self, erased: Place) -> "Timeline":
        affected = {
            (place, value) for place, value in self.withdrawn | self.deleted_secrets if erased in place.lookup_order()
        }
        return replace(self, uncertain=self.uncertain | affected)


def stops_rollout(cause: a.Action, old: Observed) -> bool:
    """Returns whether a candidate ended because its rollout was deleted, and not because an override hides it."""
    if isinstance(cause, a.Import | a.PromoteFrom):
        return cause.scope[1] == old.rollout_environment
    return isinstance(cause, a.Abort | a.Alert)

"""What a user believes the store contains, and what applications should therefore receive."""

from copy import deepcopy
from dataclasses import dataclass, field, replace
from enum import Flag, auto
from typing import Any, NamedTuple

from actions import BulkWrite, EntryWrite
from assignment import receives_candidate
from world import ENVIRONMENTS, FILLER, KEYS, LAYERS, MASK, PLACES, PROTECTS, UNUSABLE, USERS, Place, is_granted


class Value(NamedTuple):
    data: Any
    is_secret: bool = False
    is_erased: bool = False


def is_secret(value: Value | None) -> bool:
    return bool(value and value.is_secret)


class Origin(Flag):
    """How a version was written. `BYPASS` combines with the others."""

    EDIT = 0
    PROMOTION = auto()
    UNDO = auto()
    CANARY = auto()
    BYPASS = auto()


# New values, with `None` for a deletion.
Edits = dict[Place, Value | None]


class Authorship(NamedTuple):
    """Who wrote a version, and when. The author of an approved change is the one who proposed it."""

    author: str
    # The number of `Wait` actions so far. Each takes longer than a retry, and a whole sequence otherwise takes less.
    waits: int


class Review(NamedTuple):
    """The proposal or the bypass that allowed a write."""

    title: str | None = None
    author: str | None = None
    approvers: frozenset[str] = frozenset()
    bypass: str | None = None


@dataclass
class Rollout:
    number: int
    candidate: Any
    percent: int
    is_timed: bool
    users: tuple[str, ...]
    is_guarded: bool = False
    # The latest revision when a user started or proposed the rollout.
    requested_at: int = 0
    ignored_tokens: frozenset[str] = frozenset()
    # The kinds that the pause can have. There are none while the rollout is running, and usually only one.
    pause_kinds: frozenset[str] = frozenset()
    # Whether a job's rejection is the reason for the pause.
    is_paused_by_job: bool = False
    # Whether the stable value has changed since the rollout was started or resumed.
    is_outdated: bool = False
    # Whether a proposal started the rollout.
    is_approved: bool = False
    review: Review | None = None

    @property
    def is_paused(self) -> bool:
        return bool(self.pause_kinds)

    def interrupt(self, kind: str) -> None:
        """Pauses the rollout as the side effect of another action. An earlier pause keeps its kind."""
        self.pause_kinds = self.pause_kinds or frozenset([kind])

    @property
    def is_usable(self) -> bool:
        return self.candidate not in UNUSABLE.values()

    def reaches(self, key: str, user: str | None) -> bool:
        return bool(user and (user in self.users or receives_candidate(key, user, self.percent)))

    def describe(self) -> tuple[Any, int, tuple[str, ...], bool]:
        return self.candidate, self.percent, self.users, self.is_guarded


class Served(NamedTuple):
    """What a plan or a history shows for one key in one environment."""

    # The environment, version and masked data of the stable value.
    entry: tuple[str, int, Any] | None
    # The candidate, its percentage, its named users, and whether the rollout is guarded.
    rollout: tuple[Any, int, tuple[str, ...], bool] | None


# What is served before and after a change.
Effects = dict[Place, tuple[Served, Served]]


@dataclass
class Changes:
    """What a write amounts to in one state."""

    edits: Edits = field(default_factory=dict)
    # The origins of the writes that are not ordinary edits.
    origins: dict[Place, Origin] = field(default_factory=dict)
    aborts: set[Place] = field(default_factory=set)
    # Whether the user must confirm the write.
    has_conflict: bool = False
    may_have_conflict: bool = False
    # Whether a revert leaves out a part of what the user asked for.
    has_skipped: bool = False
    may_have_skipped: bool = False
    # The rotated secrets that a revert leaves as they are. Unlike the other skipped parts, they never fail it.
    kept_secrets: set[Place] = field(default_factory=set)

    @property
    def places(self) -> set[Place]:
        return {*self.edits, *self.aborts}


@dataclass
class Proposal:
    """A write that is proposed or planned."""

    write: EntryWrite | BulkWrite
    changes: Changes
    # The state that the author saw.
    basis: "State"
    approvers: set[str] = field(default_factory=set)
    # The approvers who were checks at the latest approval. They never count as people for this proposal.
    checks: set[str] = field(default_factory=set)


class Departure(NamedTuple):
    """A rejection by a job that has exited."""

    view: tuple[str, str]
    place: Place
    rollout_number: int


class Lockout(NamedTuple):
    # The last state that the worker received.
    basis: "State"
    # A node that has restarted only learns of the lockout from the worker's next request.
    may_be_forgotten: bool = False


@dataclass
class State:
    history: dict[Place, list[Value | None]] = field(default_factory=dict)
    # The origin of each entry's latest version.
    origins: dict[Place, Origin] = field(default_factory=dict)
    rollouts: dict[Place, Rollout] = field(default_factory=dict)
    # Counts the rollout actions on each entry.
    rollout_updates: dict[Place, int] = field(default_factory=dict)
    # One item for each version in `history`.
    authorships: dict[Place, list[Authorship]] = field(default_factory=dict)
    waits: int = 0
    proposals: dict[str, Proposal] = field(default_factory=dict)
    # The approvals that each namespace and environment requires.
    policies: dict[tuple[str, str], int] = field(default_factory=dict)
    # The checks that each of those policies requires.
    required_checks: dict[tuple[str, str], frozenset[str]] = field(default_factory=dict)
    # Each namespace and name that a policy has listed as a check, even if the policy has changed since.
    listed_checks: set[tuple[str, str]] = field(default_factory=set)
    maximums: dict[str, int] = field(default_factory=dict)
    # The namespaces in which `api-key` has a schema.
    secret_schemas: set[str] = field(default_factory=set)
    # The namespace, the key and the type of audit record of each schema change.
    schema_changes: tuple[tuple[str, str, str], ...] = ()
    # The people whose binding currently has the `viewer` role instead of their own.
    viewers: set[str] = field(default_factory=set)
    blocked: set[str] = field(default_factory=set)
    # The rejections that have yet to pause their rollout.
    departures: set[Departure] = field(default_factory=set)
    # The name of the worker's token, if the worker is running.
    worker_token: str | None = None
    lockout: Lockout | None = None
    backup: "State | None" = None
    plan: Proposal | None = None
    # The entries and rollouts after each transaction.
    revisions: tuple["State", ...] = ()
    # The revisions that the timer wrote concurrently, in an unknown order.
    unordered: set[int] = field(default_factory=set)
    # The environment and the number of filler entries of each revision that wrote some.
    fillers: dict[int, tuple[str, int]] = field(default_factory=dict)
    # For each restore, the revision that it jumped to and the number of versions that each entry had.
    jumps: tuple[tuple[int, dict[Place, int]], ...] = ()
    # The latest revision when a user asked for each entry's value. A canary or a proposal counts from its start.
    requested_at: dict[Place, int] = field(default_factory=dict)

    def copy(self) -> "State":
        # Earlier states never change, so copies can share them.
        bases = (proposal.basis for proposal in self.proposals.values())
        earlier = [self.backup, self.plan, self.lockout, self.revisions, *bases]
        return deepcopy(self, {id(state): state for state in earlier})

    def commit(self) -> None:
        history, rollouts = deepcopy(self.history), deepcopy(self.rollouts)
        snapshot = State(history, dict(self.origins), rollouts, dict(self.rollout_updates), jumps=self.jumps)
        snapshot.requested_at = dict(self.requested_at)
        self.revisions += (snapshot,)

    def at(self, revision: int) -> "State":
        return self.revisions[revision - 1] if revision else State()

    def filler_places(self, revision: int) -> list[Place]:
        environment, count = self.fillers[revision]
        return [Place(FILLER, environment, f"r{revision}-{number}") for number in range(1, count + 1)]

    def revision_of(self, place: Place, version: int | None) -> int:
        """Returns the revision that wrote the version or, for `None`, started the rollout. Returns 0 if none did."""
        for revision, state in enumerate(self.revisions, 1):
            if len(state.versions(place)) == version or (version is None and self.shares_rollout(state, place)):
                return revision
        return 0

    def last_written(self, place: Place) -> int:
        """Returns the revision of the entry's latest version, or 0 if there is none."""
        return self.revision_of(place, len(self.versions(place))) if self.versions(place) else 0

    def before_latest(self, place: Place) -> "State":
        """Returns the state before the entry's latest version."""
        return self.at(max(self.last_written(place) - 1, 0))

    def before_change(self, place: Place) -> "State":
        """Returns the state that a rollback returns to by default. It skips retries of a plaintext value."""
        versions, value = self.versions(place), self.stored(place)
        if not value or value.is_secret:
            return self.before_latest(place)
        first = len(versions)
        while first > 1 and versions[first - 2] == value:
            first -= 1
        are_retries = len(set(self.authorships[place][first - 1 :])) == 1
        if not are_retries:
            return self.before_latest(place)
        return self.at(self.revision_of(place, first) - 1)

    def shares_rollout(self, other: "State", place: Place) -> bool:
        ours, theirs = self.rollouts.get(place), other.rollouts.get(place)
        return bool(ours and theirs and ours.number == theirs.number)

    def can(self, caller: str, permission: str, *environments: str) -> bool:
        if caller in self.viewers and permission != "read":
            return False
        return caller not in self.blocked and is_granted(caller, permission, *environments)

    def versions(self, place: Place) -> list[Value | None]:
        return self.history.get(place, [])

    def version(self, place: Place, position: int) -> Value | None:
        """Returns the value of an entry's version, counting from 1. A deletion or a missing version has none."""
        versions = self.versions(place)
        return versions[position - 1] if 1 <= position <= len(versions) else None

    def has_changed(self, earlier: "State", place: Place) -> bool:
        return len(self.versions(place)) != len(earlier.versions(place))

    def number(self, place: Place, position: int | None = None) -> int:
        """Returns the number of the latest version, or of the version at a position. Actions use positions."""
        position = len(self.versions(place)) if position is None else position
        for revision, counts in reversed(self.jumps):
            if position > counts.get(place, 0):
                return revision + position - counts.get(place, 0)
        return position

    def stored(self, place: Place) -> Value | None:
        return [None, *self.versions(place)][-1]

    def path(self, place: Place) -> list[Place]:
        """Returns the places that a lookup visits, up to the one that has a value."""
        order = place.lookup_order()
        return order[: next((index + 1 for index, other in enumerate(order) if self.stored(other)), None)]

    def stable(self, place: Place) -> Value | None:
        return self.stored(self.path(place)[-1])

    def served(self, place: Place, user: str | None, layers: tuple[str, ...] = ()) -> Value | None:
        """Returns the nearest value, or the candidate of the nearest rollout that this value doesn't override."""
        rollout = None
        for layer in layers or [place.namespace]:
            for other in place._replace(namespace=layer).lookup_order():
                rollout = rollout or self.rollouts.get(other)
                if value := self.stored(other):
                    return Value(rollout.candidate) if rollout and rollout.reaches(place.key, user) else value
        return None

    def rollouts_at(self, place: Place) -> list[Place]:
        """Returns the rollouts that `place` has or inherits. Only the first one is served."""
        return [other for other in self.path(place) if other in self.rollouts]

    def rollout_id(self, place: Place) -> tuple[Place, int] | None:
        return next(((other, self.rollouts[other].number) for other in self.rollouts_at(place)), None)

    def describe(self, place: Place) -> Served:
        origin, value = self.path(place)[-1], self.stable(place)
        entry = value and (origin.environment, self.number(origin), MASK if value.is_secret else value.data)
        rollouts = (self.rollouts[other] for other in self.rollouts_at(place))
        return Served(entry, next((rollout.describe() for rollout in rollouts), None))

    def effects(self, after: "State", caller: str) -> Effects:
        """Returns the differences in the environments that the caller can read."""
        readable = (place for place in PLACES if self.can(caller, "read", place.environment))
        pairs = {place: (self.describe(place), after.describe(place)) for place in readable}
        return {place: pair for place, pair in pairs.items() if pair[0] != pair[1]}

    def layered(self, namespace: str, environment: str, user: str | None) -> dict[str, Value]:
        """Returns the values that a user receives from all layers."""
        values = {key: self.served(Place(namespace, environment, key), user, LAYERS[namespace]) for key in KEYS}
        return {key: value for key, value in values.items() if value}

    def received_by(self, namespace: str, environment: str) -> set[Place]:
        """Returns the rollouts that an application receives through all layers."""
        received: set[Place] = set()
        for key in KEYS:
            rollouts = []
            for layer in LAYERS[namespace]:
                place = Place(layer, environment, key)
                rollouts += self.rollouts_at(place)
                if self.stable(place):
                    received.update(rollouts[:1])
                    break
        return received

    def rejected_by(self, namespace: str, environment: str) -> set[Place]:
        """Returns the rollouts that an application receives but can't use."""
        rejected = set()
        for key, unusable in UNUSABLE.items():
            if any(self.layered(namespace, environment, user).get(key) == Value(unusable) for user in USERS):
                places = (Place(layer, environment, key) for layer in LAYERS[namespace])
                rejected.add(next(rollout for place in places for rollout in self.rollouts_at(place)))
        return rejected

    def policies_of(self, namespace: str) -> dict[str, int]:
        return {scope[1]: approvals for scope, approvals in self.policies.items() if scope[0] == namespace}

    def protected_values(self, namespace: str, environment: str) -> list[Value | None]:
        """Returns everything that an approval policy protects."""
        places = (Place(namespace, protected, key) for protected in PROTECTS[environment] for key in KEYS)
        return [self.served(place, user) for place in places for user in USERS]

    def readers(self, place: Place) -> list[str]:
        """Returns the environments that don't override `place`."""
        return [env for env in ENVIRONMENTS if place in self.path(place._replace(environment=env))]

    def is_secret(self, place: Place) -> bool:
        """Returns whether a write replaces, recreates or overrides a secret."""
        return self.was_secret(place) or is_secret(self.stable(place))

    def was_secret(self, place: Place) -> bool:
        """Returns whether the entry's last value is a secret, even if the entry was deleted."""
        return is_secret([None, *filter(None, self.versions(place))][-1])

    def export(self, namespace: str, environment: str) -> dict[str, Any]:
        values = {key: self.stored(Place(namespace, environment, key)) for key in KEYS}
        return {key: value.data for key, value in values.items() if value and not value.is_secret}

    def violates_schema(self, place: Place, data: Any) -> bool:
        return isinstance(data, int) and data > self.maximums.get(place.namespace, data)

    def is_running(self, place: Place) -> bool:
        rollout = self.rollouts[place]
        return not rollout.is_paused and not self.violates_schema(place, rollout.candidate)

    def rollouts_over(self, place: Place) -> list[Place]:
        """Returns the rollouts whose stable value changes if `place` is written."""
        return [other for other in self.rollouts if place in self.path(other)]

    def put(self, place: Place, value: Value | None, author: str, origin: Origin = Origin.EDIT) -> None:
        for other in self.rollouts_over(place):
            self.rollouts[other].interrupt("stable_changed")
            self.rollouts[other].is_outdated = True
        self.history.setdefault(place, []).append(value)
        self.authorships.setdefault(place, []).append(Authorship(author, self.waits))
        self.origins[place] = origin
        self.requested_at[place] = len(self.revisions)

    def erase(self, place: Place) -> None:
        """Masks the ended rollouts and every version but the latest, also in the earlier revisions."""
        versions = self.versions(place)
        versions[:-1] = [value and Value(MASK, value.is_secret, is_erased=True) for value in versions[:-1]]

        def masked(state: State) -> State:
            history = state.history | {place: versions[: len(state.versions(place))]}
            ended = {place: replace(state.rollouts[place], candidate=MASK)} if place in state.rollouts else {}
            return replace(state, history=history, rollouts=state.rollouts | ended)

        self.revisions = tuple(map(masked, self.revisions))

"""Immutable API response objects. Values are plain JSON types."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar

from ._parse import parser
from .errors import ParseError

T = TypeVar("T")

if TYPE_CHECKING:
    Percent = float
else:
    # `parse_float` can produce any type, so `Rollout` converts percentages itself.
    Percent = Any


@dataclass(frozen=True)
class Review:
    """The proposal or the bypass that wrote a version. Unlike a comment, a writer can't forge it."""

    proposal: str | None = None
    """The proposal's ID. None for a bypass."""
    proposed_by: str | None = None
    approved_by: tuple[str, ...] = ()
    bypass: str | None = None
    """The reason for bypassing an approval policy. None for a proposal."""


@dataclass(frozen=True)
class Entry:
    """A version of an entry. For a deletion, `deleted` is True and `value` is None."""

    namespace: str
    key: str
    env: str
    value: Any = field(repr=False, metadata={"absent": None})
    version: int
    revision: int
    secret: bool = False
    deleted: bool = False
    created_at: datetime | None = None
    created_by: str = ""
    updated_at: datetime | None = None
    updated_by: str = ""
    description: str = ""
    tags: tuple[str, ...] = ()
    comment: str = ""
    rollout_id: int | None = None
    """The rollout that this version is a step of, or whose promotion wrote this version."""
    rollout_users: tuple[str, ...] = field(default=(), repr=False)
    """For a step of a rollout, the user IDs that get the candidate at any percentage."""
    erased: bool = field(default=False, repr=False)
    """Whether an administrator erased the value, which is now masked."""
    rollout_guarded: bool = field(default=False, repr=False)
    """For a step of a rollout, whether the rollout is guarded."""
    review: Review | None = field(default=None, repr=False)
    """Set if a proposal or a bypass wrote this version."""


@dataclass(frozen=True)
class Page(Generic[T]):
    """A page of results.

    `next_cursor` is None on the last page. `revision` is 0 if the node does not report it.
    """

    items: tuple[T, ...]
    next_cursor: str | None = field(metadata={"absent": None})
    revision: int = 0


@dataclass(frozen=True)
class NamespaceCount:
    """A namespace and its entry count across all environments."""

    namespace: str
    entries: int


@dataclass(frozen=True)
class Resolved:
    """The effective values of a namespace in one environment."""

    namespace: str
    environment: str
    values: Mapping[str, Any] = field(repr=False)
    sources: Mapping[str, str]
    revision: int
    etag: str = ""
    text: bytes = field(default=b"", repr=False, compare=False)
    """The raw response body, which preserves numeric precision."""
    cluster: str = field(default="", compare=False)
    """The cluster ID, or an empty string if the node does not report it."""
    versions: Mapping[str, int] = field(default_factory=dict)
    """The entry version of each value."""
    namespaces: Mapping[str, str] = field(default_factory=dict)
    """The layer that each value comes from. Empty if layers are not used."""
    rollout_ids: Mapping[str, int] = field(default_factory=dict)
    """The `Entry.rollout_id` of each value that has one."""
    rollout_users: Mapping[str, tuple[str, ...]] = field(default_factory=dict, repr=False)
    """The `Entry.rollout_users` of each value that has any."""
    guarded_rollouts: tuple[str, ...] = field(default=(), repr=False)
    """The keys of the values that are steps of guarded rollouts, such as `rollout/model`."""


@dataclass(frozen=True)
class Diff:
    """Two versions of an entry and the JSON Patch (RFC 6902) between them."""

    from_entry: Entry = field(metadata={"key": "from"})
    to_entry: Entry = field(metadata={"key": "to"})
    patch: list[dict[str, Any]] = field(repr=False)


@dataclass(frozen=True)
class TxnOpResult:
    """The result of one operation. `entry` is None if a `get` found no entry."""

    op: str
    entry: Entry | None = field(metadata={"absent": None})


@dataclass(frozen=True)
class TxnResult:
    """The result of a transaction. `succeeded` is True if all comparisons matched."""

    succeeded: bool
    revision: int
    results: tuple[TxnOpResult, ...]


@dataclass(frozen=True)
class Schema:
    """The JSON Schema of a key."""

    namespace: str
    key: str
    schema: Any = field(repr=False)
    version: int = 0
    updated_at: datetime | None = None
    updated_by: str = ""
    comment: str = ""


@dataclass(frozen=True)
class ChangeOperation:
    """A set or delete in a proposal. `expected_version` is 0 for a new entry."""

    op: Literal["set", "delete"]
    key: str
    value: Any = field(repr=False, metadata={"absent": None})
    expected_version: int
    description: str = ""
    tags: tuple[str, ...] = ()
    comment: str = ""


@dataclass(frozen=True)
class ChangeCondition:
    """An entry that must remain at `version`. Version 0 means that the entry must not exist."""

    key: str
    version: int


@dataclass(frozen=True)
class Approval:
    """An approval of a proposal.

    A `lapsed` approval no longer counts, because the approver's token was revoked or lost the
    required permission. `warning` says why an approval counts neither as a person nor as a required check.
    """

    name: str
    comment: str
    time: datetime
    lapsed: bool = False
    warning: str = ""


@dataclass(frozen=True)
class Change:
    """A proposal. `comment` is its reason, and `revision` is the revision of its last update."""

    id: str
    namespace: str
    env: str
    state: Literal["waits", "done", "declined"]
    comment: str
    proposed_by: str
    proposed_at: datetime
    operations: tuple[ChangeOperation, ...]
    compare: tuple[ChangeCondition, ...]
    approvals: tuple[Approval, ...]
    """For an applied proposal, later reads omit the final approval. `decision` lists them all."""
    waits_for: tuple[str, ...]
    """The missing named checks, then the missing approval count, e.g. `evals`, `1 approval`."""
    outdated: tuple[str, ...]
    """Keys modified since the proposal was created. An outdated proposal can only be rejected."""
    decision: str | None
    """The outcome, such as `approved by evals (score 0.93), ben`. None while pending."""
    revision: int
    rollout_guarded: bool = field(default=False, repr=False)
    """Whether the proposal starts a guarded rollout."""


@dataclass(frozen=True)
class Evidence:
    """The work that applications have tracked since a rollout started. Uses include failures."""

    stable_uses: int = 0
    stable_failures: int = 0
    candidate_uses: int = 0
    candidate_failures: int = 0
    crashes: int = 0
    """The number of processes that received the candidate and died in the last 15 minutes."""


@dataclass(frozen=True)
class Rollout:
    """A rollout, which serves a candidate value of `key` to a growing percentage of users."""

    id: int
    """Identifies the rollout among those of the same entry. Its variant is `rollout@ID`."""
    namespace: str
    key: str
    environment: str
    state: Literal["running", "paused", "promoted", "aborted"]
    reason: str
    """The reason that the rollout is paused or was aborted."""
    value: Any = field(repr=False)
    """The candidate. None if the caller is not allowed to read the entry."""
    percent: Percent
    """The percentage of users who receive the candidate, or who received it last."""
    steps: tuple[Percent, ...]
    every_seconds: int | None
    bake_seconds: int | None
    abort_on: tuple[Mapping[str, str], ...]
    next_percent: Percent | None
    """The next percentage in `steps`. None after the last step, or if the rollout has ended."""
    next_at: datetime | None
    """The time of the next timed step or the promotion. None if no step is scheduled."""
    started_by: str
    started_at: datetime
    updated_by: str
    updated_at: datetime
    comment: str
    promoted_version: int | None
    """The version of the entry that the promotion wrote."""
    version: int
    """Increases with every update. Pass it as `expected_version` to make an update conditional."""
    revision: int
    users: tuple[str, ...] = field(default=(), repr=False)
    """The user IDs that get the candidate at any percentage."""
    guarded: bool = field(default=False, repr=False)
    """Whether the rollout only advances on evidence, and is aborted if its candidate fails."""
    evidence: Evidence | None = field(default=None, repr=False)
    """None if the rollout isn't guarded, or if the caller is not allowed to read the entry."""
    waiting_for: str = field(default="", repr=False)
    """What a guarded rollout needs before it takes its next timed step."""
    pause_kind: str = field(default="", repr=False)
    """Why the rollout is paused, such as `manual`, `rejection` or `prediction`."""
    ignored_tokens: tuple[str, ...] = field(default=(), repr=False)
    """The tokens whose clients' reports don't affect the rollout."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "percent", float(self.percent))
        object.__setattr__(self, "steps", tuple(map(float, self.steps)))
        if self.next_percent is not None:
            object.__setattr__(self, "next_percent", float(self.next_percent))


@dataclass(frozen=True)
class RolloutResult:
    """The result of a rollout write. With `propose`, it has a `proposal` instead of a `rollout`."""

    rollout: Rollout | None
    proposal: Change | None
    revision: int


@dataclass(frozen=True)
class WatchEvent:
    """A change or a bookmark.

    A bookmark confirms that all changes up to `revision` have been delivered. `entry` is None only
    for bookmarks.
    """

    kind: Literal["set", "delete", "bookmark"]
    revision: int
    entry: Entry | None = None
    _complete: bool = field(default=False, repr=False, compare=False)
    """Whether this is the last event of its revision."""
    _report: bool = field(default=False, repr=False, compare=False)
    """Whether the node is requesting a client report."""
    _members_changed: bool = field(default=False, repr=False, compare=False)
    """Whether the node is signaling a change to the member list."""
    _allows_fallback: bool = field(default=False, repr=False, compare=False)
    """Whether a client that fails to use the new value can use the value that it replaced."""


def of(kind: type[T]) -> Callable[[Any], T]:
    """Returns a decoder for `kind` that raises `ValueError` on a missing or mistyped field."""
    parse = parser(kind)

    def decode(document: Any) -> T:
        try:
            return parse(document)
        except ParseError as error:
            raise ValueError(f"invalid response: {error.detail}") from error

    return decode


def page_of(kind: type[T]) -> Callable[[Any], Page[T]]:
    """Returns a decoder for a page of `kind`."""
    page, item = of(Page), of(kind)

    def decode(document: Any) -> Page[T]:
        raw = page(document)
        return replace(raw, items=tuple(item(raw_item) for raw_item in raw.items))

    return decode

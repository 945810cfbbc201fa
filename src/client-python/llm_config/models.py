"""The answers of the API, as immutable objects. Values are plain JSON: dict, list, str, int, float, bool, None."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Generic, Literal, TypeVar

from ._parse import parser
from .errors import ParseError

T = TypeVar("T")


@dataclass(frozen=True)
class Entry:
    """One version of an entry; `value` is None and `deleted` true where it was deleted."""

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


@dataclass(frozen=True)
class Page(Generic[T]):
    """A page of a listing; `next_cursor` is None on the last one. `revision` is 0 if the node does not name it."""

    items: tuple[T, ...]
    next_cursor: str | None = field(metadata={"absent": None})
    revision: int = 0


@dataclass(frozen=True)
class NamespaceCount:
    """A namespace and the number of its entries in all environments."""

    namespace: str
    entries: int


@dataclass(frozen=True)
class Resolved:
    """A namespace as an application in one environment sees it."""

    namespace: str
    environment: str
    values: Mapping[str, Any] = field(repr=False)
    sources: Mapping[str, str]
    revision: int
    etag: str = ""
    text: bytes = field(default=b"", repr=False, compare=False)
    """The answer as it came, in which numbers have all their digits."""
    cluster: str = field(default="", compare=False)
    """The id of the cluster that answered; empty if the node does not name it."""
    versions: Mapping[str, int] = field(default_factory=dict)
    """The version of the entry that each value comes from; empty if the node is older than this."""
    namespaces: Mapping[str, str] = field(default_factory=dict)
    """The layer that each value comes from; empty without layers."""


@dataclass(frozen=True)
class Diff:
    """Two versions and the RFC 6902 JSON Patch from one to the other."""

    from_entry: Entry = field(metadata={"key": "from"})
    to_entry: Entry = field(metadata={"key": "to"})
    patch: list[dict[str, Any]] = field(repr=False)


@dataclass(frozen=True)
class TxnOpResult:
    """The result of one operation; `entry` is None for a `get` of what is not there."""

    op: str
    entry: Entry | None = field(metadata={"absent": None})


@dataclass(frozen=True)
class TxnResult:
    """The result of a transaction; `succeeded` says whether every comparison held."""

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
    """A set or a delete of a change. It replaces `expected_version`; 0: the entry is new."""

    op: Literal["set", "delete"]
    key: str
    value: Any = field(repr=False, metadata={"absent": None})
    expected_version: int
    description: str = ""
    tags: tuple[str, ...] = ()
    comment: str = ""


@dataclass(frozen=True)
class ChangeCondition:
    """Another entry that must stay at its version; 0: it must not exist."""

    key: str
    version: int


@dataclass(frozen=True)
class Approval:
    """An approval of a change. One that has `lapsed` no longer counts: its token was revoked, or has lost the right."""

    name: str
    comment: str
    time: datetime
    lapsed: bool = False


@dataclass(frozen=True)
class Change:
    """A proposed change; `comment` is its reason, and `revision` that of its last step."""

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
    """Later, a change that is done lacks its last approval here; `decision` names all."""
    waits_for: tuple[str, ...]
    """The missing checks by name, then the missing number: `evals`, `1 approval`."""
    outdated: tuple[str, ...]
    """Keys whose entries have changed since the proposal. With any, the change can only be declined."""
    decision: str | None
    """None while it waits. Then, for example, `approved by evals (score 0.93), ben`."""
    revision: int


@dataclass(frozen=True)
class WatchEvent:
    """One change, or a bookmark: nothing up to `revision` is missing. `entry` is None for bookmarks only."""

    kind: Literal["set", "delete", "bookmark"]
    revision: int
    entry: Entry | None = None
    _complete: bool | None = field(default=None, repr=False, compare=False)
    """Whether it is the last one of its revision; None if the node does not say."""
    _report: bool = field(default=False, repr=False, compare=False)
    """Whether it asks a live configuration for a report."""


def of(kind: type[T]) -> Callable[[Any], T]:
    """A function that makes this type from an answer; `ValueError` if a member is missing or of another type."""
    parse = parser(kind)

    def decode(document: Any) -> T:
        try:
            return parse(document)
        except ParseError as error:
            raise ValueError(f"the answer's {error.detail}") from error

    return decode


def page_of(kind: type[T]) -> Callable[[Any], Page[T]]:
    """A function that makes a page of this type from an answer."""
    page, item = of(Page), of(kind)

    def decode(document: Any) -> Page[T]:
        raw = page(document)
        return replace(raw, items=tuple(item(one) for one in raw.items))

    return decode

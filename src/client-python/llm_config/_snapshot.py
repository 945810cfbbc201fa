"""Immutable snapshots of a state: the stable snapshot, and one per combination of rollouts."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, Literal

from . import _gevent
from ._combine import Combine, combiner
from ._frozen import FrozenDict, entries
from ._layers import Address, Resolution, Source, State
from ._parse import Parse, declares, parser
from ._problem import problem_of
from ._share import PREFIX, Candidate
from .errors import ParseError

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    T = TypeVar("T", default=Mapping[str, Any])
else:
    from typing import TypeVar

    T = TypeVar("T")

#: Maximum number of rollout combinations to cache per state.
CACHED_VARIANTS_MAX = 256


@dataclass(frozen=True)
class Snapshot(Generic[T]):
    """An immutable view of the configuration, with its revision and source."""

    value: T = field(repr=False)
    values: Mapping[str, Any] = field(repr=False)
    sources: Mapping[str, str]
    revision: int
    source: Literal["cluster", "cache"] | Literal["fallback"]
    #: The cluster ID, or an empty string if the node did not report one.
    cluster: str = field(default="", compare=False)
    _versions: Mapping[str, int] = field(default_factory=dict, repr=False, compare=False)
    #: The candidates applied to `values`.
    _chosen: tuple[Candidate, ...] = field(default=(), repr=False, compare=False)
    #: The layer that each value comes from. Empty if layers are not used.
    namespaces: Mapping[str, str] = field(default_factory=dict)
    #: The secrets that are left out of `values`.
    _withheld: Mapping[str, Address] = field(default_factory=dict, repr=False, compare=False)

    def variant(self, key: str) -> str | None:
        """Returns a value's source and version, such as `production@7`.

        Use it to label metrics and traces. A candidate's variant is `rollout@ID` at every step of
        its rollout. With layers, the result is prefixed with the layer, as in
        `acme/assistant:production@7`. Returns None if the key does not exist or the node is too
        old to report versions. The variant of a fallback value is `fallback`.
        """
        if self.source == "fallback" and key in self.values:
            return "fallback"
        source, version = self.sources.get(key), self._versions.get(key)
        layer = self.namespaces.get(key)
        for candidate in self._chosen:
            if candidate.key == key:
                layer, source, version = candidate.layer, "rollout", candidate.id
        if not (source and version):
            return None
        return f"{layer}:{source}@{version}" if layer else f"{source}@{version}"


@dataclass(frozen=True)
class Rejection:
    """A rejected state or rollout. `error` goes to the application, and `problem` to the cluster."""

    error: ParseError
    problem: str


@dataclass(frozen=True)
class RejectedRollout(Rejection):
    """A candidate that fails to parse or render."""

    candidate: Candidate
    #: Whether the candidate hasn't failed, and earlier renders only predict that it would.
    is_predicted: bool = False


#: The rejections of each parsed candidate (empty if it is valid) and of each invalid combination.
Verdicts = dict[tuple[str, ...], list[RejectedRollout]]


def _rejections(
    chosen: tuple[Candidate, ...], error: ParseError, revision: int
) -> list[RejectedRollout]:
    """Describes rejected candidates. Older nodes identify the rollout by the problem's prefix."""
    problem = problem_of(error._issues, {}, {each.key: each.value for each in chosen})
    return [
        RejectedRollout(
            ParseError(f"{PREFIX}{each.key}: {error.detail}", revision),
            f"{PREFIX}{each.key}: {problem}",
            each,
        )
        for each in chosen
    ]


def detached(error: ParseError, revision: int = 0) -> ParseError:
    """Copies an error without its traceback, which would keep the stack frames alive."""
    copy = ParseError(error.detail, revision)
    copy._issues = error._issues
    return copy


class Parser(Generic[T]):
    """The application's `parse` option."""

    def __init__(
        self,
        target: type[T] | Parse[T] | None,
        secret: bool,
        wants_secret: Callable[[str], bool] = lambda _: True,
    ) -> None:
        self.target = target
        self._parse = parser(target, secret=secret)
        self._wants_secret = wants_secret

    def needs_secret(self, key: str) -> bool:
        """Returns whether the application is known to use the secret with this key."""
        return self._wants_secret(key) and declares(self.target, key)

    def parse(self, values: Mapping[str, Any]) -> T:
        if self.target is None:
            return self._parse(values)
        return _gevent.run_callback(partial(self._parse, values))

    def rejections(
        self, invalid: Resolution, error: ParseError, last_valid: Mapping[str, Any] | None
    ) -> tuple[Rejection, list[RejectedRollout]]:
        """Describes a state whose stable values fail to parse, and its rejected candidates.

        A candidate is rejected unless it fixes the new state or parses with the last valid values.
        """
        rollouts = []
        for key, candidate in invalid.candidates.items():
            failure = last_valid is not None and self._error({**last_valid, key: candidate.value})
            if failure and self._error({**invalid.values, key: candidate.value}):
                rollouts += _rejections((candidate,), failure, error.revision)
        problem = problem_of(error._issues, last_valid or {}, invalid.values)
        return Rejection(error, problem), rollouts

    def _error(self, values: Mapping[str, Any]) -> ParseError | None:
        try:
            self.parse(entries(values))
        except ParseError as error:
            return detached(error)
        return None


class Snapshots(Generic[T]):
    """The snapshots of one state. Safe to read from any thread."""

    def __init__(
        self,
        parser: Parser[T],
        state: State,
        resolution: Resolution,
        source: Source,
        verdicts: Verdicts,
        on_reject: Callable[[tuple[str, ...]], None],
    ) -> None:
        """Parses the stable values, or raises `ParseError`. Candidates are parsed on demand.

        `verdicts` can outlive the snapshots. `on_reject` receives the keys that a read rejects.
        """
        values = FrozenDict(resolution.values)
        self.stable = Snapshot(
            parser.parse(values),
            values,
            FrozenDict(resolution.sources),
            state.revision,
            source,
            state.cluster,
            resolution.versions,
            namespaces=FrozenDict(resolution.namespaces),
            _withheld=resolution.withheld,
        )
        self.state = state
        self.verdicts = verdicts
        #: The snapshot or the parse error of each cached combination, by its candidate keys.
        self.variants: dict[tuple[str, ...], Snapshot[T] | ParseError] = {}
        self._parser = parser
        self._combine: Combine | None = None
        self._candidates = resolution.candidates
        self._on_reject = on_reject

    def of(self, target: str | None) -> Snapshot[T]:
        """Returns the snapshot with the target's rollouts applied."""
        if target is None or not self._candidates:
            return self.stable
        candidates = self._candidates.values()
        chosen = tuple([each for each in candidates if each.takes(target) and self._accepts(each)])
        variant = self._variant(chosen) if chosen else self.stable
        if isinstance(variant, ParseError):
            # Candidates that are valid individually may fail to parse in combination.
            self._reject_combination(chosen, variant)
            return self.stable
        return variant

    def check(self, previous: Snapshots[T] | None = None) -> None:
        """Parses the candidates, except for those that `previous` also has and hasn't rejected."""
        for key, candidate in self._candidates.items():
            before = (
                previous and not previous.verdicts.get((key,)) and previous._candidates.get(key)
            )
            if not (before and before.value is candidate.value):
                self._accepts(candidate, is_read=False)

    def check_combination(self, keys: tuple[str, ...]) -> list[RejectedRollout]:
        """Returns the rejections of candidates that are only invalid together."""
        chosen = tuple(filter(None, map(self._candidates.get, keys)))
        if len(chosen) == len(keys) and all(self._accepts(each, is_read=False) for each in chosen):
            variant = self._variant(chosen)
            if isinstance(variant, ParseError):
                self.verdicts[keys] = _rejections(chosen, variant, self.stable.revision)
        return self.verdicts.get(keys, [])

    def rejections(self) -> list[RejectedRollout]:
        """Returns the candidates that are known to be invalid by themselves."""
        return [each for key in self._candidates for each in self.verdicts.get((key,), ())]

    def _accepts(self, candidate: Candidate, is_read: bool = True) -> bool:
        if self._parser.target is None:
            return True
        if (keys := (candidate.key,)) not in self.verdicts:
            variant = self._variant((candidate,))
            if isinstance(variant, ParseError):
                self.verdicts[keys] = _rejections((candidate,), variant, self.stable.revision)
                if is_read:
                    self._on_reject(keys)
            else:
                self.verdicts[keys] = []
        return not self.verdicts[keys]

    def _reject_combination(self, chosen: tuple[Candidate, ...], error: ParseError) -> None:
        keys = {each.key for each in chosen}
        if any(
            verdict and keys.issuperset(known) for known, verdict in self.verdicts.copy().items()
        ):
            return
        # Leave out the user's unrelated rollouts, because a rejection pauses a rollout.
        for candidate in chosen:
            others = tuple([each for each in chosen if each is not candidate])
            if len(others) > 1 and isinstance(variant := self._variant(others), ParseError):
                chosen, error = others, variant
        conflict = tuple([each.key for each in chosen])
        self.verdicts[conflict] = _rejections(chosen, error, self.stable.revision)
        self._on_reject(conflict)

    def _variant(self, chosen: tuple[Candidate, ...]) -> Snapshot[T] | ParseError:
        keys = tuple([candidate.key for candidate in chosen])
        variant = self.variants.get(keys)
        if variant is None:
            values = FrozenDict(self.stable.values)
            dict.update(values, entries({candidate.key: candidate.value for candidate in chosen}))
            try:
                value = self._parse(values, chosen)
                variant = replace(self.stable, value=value, values=values, _chosen=chosen)
            except ParseError as error:
                variant = detached(error)
            if len(self.variants) < CACHED_VARIANTS_MAX:
                self.variants[keys] = variant
        return variant

    def _parse(self, values: Mapping[str, Any], chosen: tuple[Candidate, ...]) -> T:
        if len(chosen) > 1 and self._should_combine():
            # After any failure, the full parse decides whether the combination is valid.
            with contextlib.suppress(Exception):
                self._combine = self._combine or combiner(self._parser.target, self.stable.values)
                if self._combine is not None:
                    keys = [candidate.key for candidate in chosen]
                    value: T = _gevent.run_callback(partial(self._combine, values, keys))
                    return value
        return self._parser.parse(values)

    def _should_combine(self) -> bool:
        """Returns whether the cache is too small, and is used enough to justify a combiner."""
        count = len(self._candidates)
        is_busy = len(self.variants) >= min(count, CACHED_VARIANTS_MAX)
        return is_busy and 1 << count > CACHED_VARIANTS_MAX

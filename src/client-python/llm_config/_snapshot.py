"""Immutable snapshots of a state: the stable snapshot, and one per combination of rollouts."""

from __future__ import annotations

import contextlib
from collections.abc import Container, Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Generic, Literal

from ._combine import Combine, combiner
from ._frozen import FrozenDict, entries, freeze
from ._parse import Parse, parser
from ._problem import problem_of
from ._share import PREFIX, Candidate, split
from .errors import ParseError
from .models import Resolved

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    T = TypeVar("T", default=Mapping[str, Any])
else:
    from typing import TypeVar

    T = TypeVar("T")

Source = Literal["cluster", "cache", "fallback"]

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


def _rollout_problem(candidate: Candidate, error: ParseError) -> str:
    """Describes a rejected candidate. The cluster identifies the rollout by the prefix."""
    problem = problem_of(error._issues, {}, {candidate.key: candidate.value})
    return f"{PREFIX}{candidate.key}: {problem}"


class Parser(Generic[T]):
    """The application's `parse` option, for one fallback chain of environments."""

    def __init__(
        self, target: type[T] | Parse[T] | None, environments: tuple[str, ...], secret: bool
    ) -> None:
        self.target = target
        self.environments = environments
        self.parse = parser(target, secret=secret)

    def rejection(
        self, resolved: Resolved, error: ParseError, last_valid: Mapping[str, Any] | None
    ) -> Rejection:
        """Describes a state whose stable values fail to parse.

        The cluster only pauses a rollout if the problem starts with its key, so a rejected
        candidate comes first. A candidate is rejected unless it fixes the new state or parses with
        the last valid values.
        """
        stable, candidates = split(resolved, self.environments)
        problem = problem_of(error._issues, last_valid or {}, stable.values)
        for candidate in reversed(candidates):
            override = {candidate.key: candidate.value}
            failure = last_valid is not None and self._error({**last_valid, **override})
            if failure and self._error({**stable.values, **override}):
                problem = f"{_rollout_problem(candidate, failure)}; {problem}"
                break
        return Rejection(ParseError(error.detail, resolved.revision), problem)

    def accepts(self, resolved: Resolved) -> bool:
        """Returns whether the stable values parse."""
        return self._error(split(resolved, self.environments)[0].values) is None

    def _error(self, values: Mapping[str, Any]) -> ParseError | None:
        try:
            self.parse(entries(values))
        except ParseError as error:
            # Drop the traceback, which would keep the stack frames alive.
            return error.with_traceback(None)
        return None


class Snapshots(Generic[T]):
    """The snapshots of one state. Safe to read from any thread."""

    def __init__(
        self,
        parser: Parser[T],
        resolved: Resolved,
        source: Source,
        rejected_keys: Container[str] | None = None,
    ) -> None:
        """Parses the stable values and each candidate. Raises `ParseError` for the stable values.

        To parse candidates on demand, pass the `rejected_keys` of an earlier parse of this state.
        """
        resolved = replace(resolved, values=freeze(resolved.values))
        resolved, candidates = split(resolved, parser.environments)
        values = entries(resolved.values)
        self._parser = parser
        self._combine: Combine | None = None
        self.stable = Snapshot(
            parser.parse(values),
            values,
            FrozenDict(resolved.sources),
            resolved.revision,
            source,
            resolved.cluster,
            resolved.versions,
            namespaces=FrozenDict(resolved.namespaces),
        )
        #: The snapshot or the parse error of each cached combination, by its candidate keys.
        self.variants: dict[tuple[str, ...], Snapshot[T] | ParseError] = {}
        #: Set if a rollout is skipped because its candidate failed to parse.
        self.rejection: Rejection | None = None
        if rejected_keys is None:
            rejected_keys = tuple(each.key for each in candidates if not self._validate(each))
        self.rejected_keys = rejected_keys
        self._candidates = [each for each in candidates if each.key not in rejected_keys]

    def of(self, target: str | None) -> Snapshot[T]:
        """Returns the snapshot with the target's rollouts applied."""
        if target is None:
            return self.stable
        chosen = tuple([candidate for candidate in self._candidates if candidate.takes(target)])
        variant = self._variant(chosen) if chosen else self.stable
        # Candidates that are valid individually may fail to parse in combination.
        return self.stable if isinstance(variant, ParseError) else variant

    def _validate(self, candidate: Candidate) -> bool:
        variant = self._variant((candidate,))
        if isinstance(variant, ParseError):
            error = ParseError(f"{PREFIX}{candidate.key}: {variant.detail}", self.stable.revision)
            self.rejection = Rejection(error, _rollout_problem(candidate, variant))
        return isinstance(variant, Snapshot)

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
                # Copy the error, because its traceback would keep the stack frames alive.
                variant = ParseError(error.detail)
                variant._issues = error._issues
            if len(self.variants) < CACHED_VARIANTS_MAX:
                self.variants[keys] = variant
        return variant

    def _parse(self, values: Mapping[str, Any], chosen: tuple[Candidate, ...]) -> T:
        if len(chosen) > 1 and self._should_combine():
            # After any failure, the full parse decides whether the combination is valid.
            with contextlib.suppress(Exception):
                self._combine = self._combine or combiner(self._parser.target, self.stable.values)
                if self._combine is not None:
                    value: T = self._combine(values, [candidate.key for candidate in chosen])
                    return value
        return self._parser.parse(values)

    def _should_combine(self) -> bool:
        """Returns whether the cache is too small, and is used enough to justify a combiner."""
        count = len(self._candidates)
        is_busy = len(self.variants) >= min(count, CACHED_VARIANTS_MAX)
        return is_busy and 1 << count > CACHED_VARIANTS_MAX

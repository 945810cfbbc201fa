"""Immutable snapshots of a state: the stable snapshot, and one per combination of rollouts."""

from __future__ import annotations

import contextlib
import weakref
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
from .prompt import CREATED, Prompt

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    T = TypeVar("T", default=Mapping[str, Any])
else:
    from typing import TypeVar

    T = TypeVar("T")

R = TypeVar("R")

#: Maximum number of rollout combinations to cache per state.
CACHED_VARIANTS_MAX = 256


@dataclass(frozen=True)
class Snapshot(Generic[T]):
    """An immutable view of the configuration, with its revision and source."""

    value: T = field(repr=False)
    values: Mapping[str, Any] = field(repr=False)
    sources: Mapping[str, str]
    revision: int
    source: Literal["cluster", "cache", "fallback"]
    #: The cluster ID, or an empty string if the node did not report one.
    cluster: str = field(default="", compare=False)
    _versions: Mapping[str, int] = field(default_factory=dict, repr=False, compare=False)
    #: The candidates applied to `values`.
    _chosen: tuple[Candidate, ...] = field(default=(), repr=False, compare=False)
    #: The layer that each value comes from. Empty if layers are not used.
    namespaces: Mapping[str, str] = field(default_factory=dict)
    #: The secrets that are left out of `values`.
    _withheld: Mapping[str, Address] = field(default_factory=dict, repr=False, compare=False)
    #: The candidates of the guarded rollouts, whether or not they are applied, by key.
    _guarded: Mapping[str, Candidate] = field(default_factory=dict, repr=False, compare=False)

    def variant(self, key: str) -> str | None:
        """Returns a value's source and version, such as `production@7`.

        Use it to label metrics and traces. A candidate's variant is `rollout@ID` at every step of
        its rollout. With layers, the result is prefixed with the layer, as in
        `acme/assistant:production@7`. Returns None if the key does not exist, or if the values
        come from a cache file without versions. The variant of a fallback value is `fallback`.
        """
        if self.source == "fallback" and key in self.values:
            return "fallback"
        if self._chosen and (candidate := self._candidate_of(key)):
            return variant_name(candidate.layer, "rollout", candidate.id)
        return variant_name(
            self.namespaces.get(key), self.sources.get(key), self._versions.get(key)
        )

    def _candidate_of(self, key: str) -> Candidate | None:
        for candidate in self._chosen:
            if candidate.key == key:
                return candidate
        return None


def variant_name(layer: str | None, source: str | None, version: int | None) -> str | None:
    if not (source and version):
        return None
    return f"{layer}:{source}@{version}" if layer else f"{source}@{version}"


#: Receives a typed prompt, the stable snapshot, the user's snapshot (None without a user), and the
#: stable snapshot's typed prompt for the same entry.
Bind = Callable[[Prompt, Snapshot[Any], Snapshot[Any] | None, Prompt | None], None]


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
    """Describes rejected candidates. Nodes find the cause of a problem by its prefix."""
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


def _is_created_from(prompt: Prompt, values: Mapping[str, Any]) -> bool:
    """A `parse` function can also read the prompts and values of a live config."""
    if prompt.name is not None or prompt._key not in values:
        return False
    return type(prompt._value) is not FrozenDict or prompt._value is values[prompt._key]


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
        return self._parse(values)

    def run(self, parse: Callable[[], R], values: Mapping[str, Any]) -> tuple[R, list[Prompt]]:
        """Runs the application's code, and also returns the prompts that it keeps for `values`."""
        if self.target is None:
            return parse(), []
        created: list[weakref.ref[Prompt]] = []

        def collect() -> R:
            token = CREATED.set(created)
            try:
                return parse()
            finally:
                CREATED.reset(token)

        result = _gevent.run_callback(collect)
        prompts = filter(None, [reference() for reference in created])
        return result, [prompt for prompt in prompts if _is_created_from(prompt, values)]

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
            self.run(partial(self.parse, entries(values)), values)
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
        bind: Bind,
    ) -> None:
        """Parses the stable values, or raises `ParseError`. Candidates are parsed on demand.

        `verdicts` can outlive the snapshots. `on_reject` receives the keys that a read rejects.
        """
        values = FrozenDict(resolution.values)
        value, prompts = parser.run(partial(parser.parse, values), values)
        self.stable = Snapshot(
            value,
            values,
            FrozenDict(resolution.sources),
            state.revision,
            source,
            state.cluster,
            resolution.versions,
            namespaces=FrozenDict(resolution.namespaces),
            _withheld=resolution.withheld,
            _guarded={key: each for key, each in resolution.candidates.items() if each.is_guarded},
        )
        self._bind = bind
        self._prompts = {prompt._key: prompt for prompt in prompts}
        for prompt in prompts:
            bind(prompt, self.stable, None, None)
        # The snapshot of users without a candidate. Typed prompts record whether their caller has a
        # user, so such values are parsed again on the first read for a user.
        self._unselected = None if prompts else self.stable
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
        if target is None:
            return self.stable
        if self._candidates:
            candidates = self._candidates.values()
            chosen = tuple([c for c in candidates if c.takes(target) and self._accepts(c)])
            if chosen:
                variant = self._variant(chosen)
                if not isinstance(variant, ParseError):
                    return variant
                # Candidates that are valid individually may fail to parse in combination.
                self._reject_combination(chosen, variant)
        if self._unselected is None:
            variant = self._variant(())
            self._unselected = self.stable if isinstance(variant, ParseError) else variant
        return self._unselected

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
                value, prompts = self._parse(values, chosen)
                variant = replace(self.stable, value=value, values=values, _chosen=chosen)
                self._bind_for_user(prompts, variant)
            except ParseError as error:
                variant = detached(error)
            if len(self.variants) < CACHED_VARIANTS_MAX:
                self.variants[keys] = variant
        return variant

    def _bind_for_user(self, prompts: list[Prompt], snapshot: Snapshot[T]) -> None:
        for prompt in prompts:
            self._bind(prompt, self.stable, snapshot, self._prompts.get(prompt._key))

    def _parse(
        self, values: Mapping[str, Any], chosen: tuple[Candidate, ...]
    ) -> tuple[T, list[Prompt]]:
        if len(chosen) != 1 and self._should_combine():
            # After any failure, the full parse decides whether the combination is valid.
            with contextlib.suppress(Exception):
                if combine := self._combine or self._new_combiner():
                    keys = [candidate.key for candidate in chosen]
                    return self._parser.run(partial(combine, values, keys), values)
        return self._parser.run(partial(self._parser.parse, values), values)

    def _new_combiner(self) -> Combine | None:
        values = self.stable.values
        combine, prompts = self._parser.run(partial(combiner, self._parser.target, values), values)
        # Other threads must not get the combiner's prompts before they are bound.
        self._bind_for_user(prompts, self.stable)
        self._combine = combine
        return combine

    def _should_combine(self) -> bool:
        """Returns whether the cache is too small, and is used enough to justify a combiner."""
        count = len(self._candidates)
        is_busy = len(self.variants) >= min(count, CACHED_VARIANTS_MAX)
        return is_busy and 1 << count > CACHED_VARIANTS_MAX

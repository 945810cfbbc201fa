"""The last valid state of a live config, including its rollout variants.

Reads never block or perform I/O. Each new state replaces the previous one atomically. If a new
state fails to parse, the previous state is kept and the error is reported.
"""

from __future__ import annotations

import inspect
import logging
import os
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, Literal, cast

from ._cache import CacheFile
from ._changes import is_same
from ._frozen import FrozenDict, entries, freeze
from ._local import PerProcess
from ._parse import Parse, parser, takes
from ._problem import problem_of
from ._report import default_name, report_of
from ._share import PREFIX, Candidate, Target, check, split, target_text
from .aio import AsyncClient
from .client import Client
from .errors import Closed, InvalidOption, LlmConfigError, NotSent, ParseError, describe
from .models import Resolved
from .options import ENVIRONMENTS, seconds

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    T = TypeVar("T", default=Mapping[str, Any])
else:
    from typing import TypeVar

    T = TypeVar("T")

C = TypeVar("C", AsyncClient, Client)

logger = logging.getLogger("llm_config")

LOST = (
    "connected to a different cluster with no entries for {namespace}; keeping the last known "
    "values. Restore a backup or import the entries. If the namespace should be empty, set an "
    "entry and delete it"
)
LOST_PROBLEM = "connected to a different cluster with no entries for this namespace"
NOT_AWAITED = "`async def` callbacks are not supported; pass a regular function that starts a task"
#: The placeholder that nodes return for a masked secret.
MASK = "********"
#: Maximum number of rollout combinations to cache per snapshot.
CACHED_VARIANTS_MAX = 256


def environments_of(env: str) -> tuple[str, ...]:
    """Returns the environments to search for a value, highest priority first."""
    return {"base": ("base",), "edge": ("edge", "production", "base")}.get(env, (env, "base"))


def _rollout_problem(candidate: Candidate, error: ParseError) -> str:
    """Describes a rejected candidate. The cluster identifies the rollout by the prefix."""
    problem = problem_of(error._issues, {}, {candidate.key: candidate.value})
    return f"{PREFIX}{candidate.key}: {problem}"


@dataclass(frozen=True)
class Snapshot(Generic[T]):
    """An immutable view of the configuration, with its revision and source."""

    value: T = field(repr=False)
    values: Mapping[str, Any] = field(repr=False)
    sources: Mapping[str, str]
    revision: int
    source: Literal["cluster", "cache"]
    #: The cluster ID, or an empty string if the node did not report one.
    cluster: str = field(default="", compare=False)
    _versions: Mapping[str, int] = field(default_factory=dict, repr=False, compare=False)
    _candidates: tuple[Candidate, ...] = field(default=(), repr=False, compare=False)
    #: Cached rollout variants, keyed by their candidate keys. Stores the error if a combination
    #: fails to parse.
    _variants: dict[tuple[str, ...], Snapshot[T] | ParseError] = field(
        default_factory=dict, repr=False, compare=False
    )
    #: The candidates applied to `values`.
    _chosen: tuple[Candidate, ...] = field(default=(), repr=False, compare=False)
    #: The layer that each value comes from. Empty if layers are not used.
    namespaces: Mapping[str, str] = field(default_factory=dict)

    def variant(self, key: str) -> str | None:
        """Returns a value's source and version, such as `production@7`.

        Use it to label metrics and traces. A candidate's variant is `rollout@ID` at every step of
        its rollout. With layers, the result is prefixed with the layer, as in
        `acme/assistant:production@7`. Returns None if the key does not exist or the node is too
        old to report versions.
        """
        source, version = self.sources.get(key), self._versions.get(key)
        layer = self.namespaces.get(key)
        for candidate in self._chosen:
            if candidate.key == key:
                layer, source, version = candidate.layer, "rollout", candidate.id
        if not (source and version):
            return None
        return f"{layer}:{source}@{version}" if layer else f"{source}@{version}"


class View(Generic[C, T]):
    """Base class of the sync and async live configs.

    Only the background task updates the state. Any thread can read it.
    """

    def __init__(
        self,
        client: C | Mapping[str, Any],
        namespace: str,
        *,
        env: str = "base",
        parse: type[T] | Parse[T] | None = None,
        reveal: bool = False,
        cache_file: str | os.PathLike[str] | None = None,
        cache_key: bytes | None = None,
        on_change: Callable[[Snapshot[Any]], object] | None = None,
        on_error: Callable[[LlmConfigError], object] | None = None,
        start_timeout: float | None = None,
        name: str | None = None,
        report: bool = True,
    ) -> None:
        """Creates a live config.

        Args:
            client: The client to use. In tests, pass a mapping of fixed values instead, such as
                `{"model": "claude"}`.
            namespace: A namespace, or a comma-separated list of layers with the highest priority
                first, such as `acme/assistant,shop/assistant`.
            env: The environment to read.
            parse: A dataclass, pydantic model or callable that converts the values to `value`.
                If omitted, `value` is the same as `values`.
            reveal: Whether to read secrets in plaintext.
            cache_file: A file that lets the application start when the cluster is unreachable.
            cache_key: A 32-byte key that encrypts `cache_file`. Required to cache with `reveal`.
            on_change: Called with each new snapshot from the background thread or task. Must not
                block.
            on_error: Called with each new error from the background thread or task. Must not block.
            start_timeout: Seconds to wait for the initial state. Defaults to 5 if a cached state is
                available, and to the client's `timeout` otherwise.
            name: The name shown by `llm-config clients`. Defaults to the `LLM_CONFIG_CLIENT_NAME`
                environment variable, or `PROGRAM/HOST` if it is unset.
            report: Whether to report applied and rejected revisions to the cluster.
        """
        self._fixed_values = client if isinstance(client, Mapping) else None
        self._client: C = cast(C, client)
        self._namespace = namespace
        self._env = env = ENVIRONMENTS.get(env, env)
        known = ("base", *ENVIRONMENTS.values(), "edge")
        if self._fixed_values is not None and env not in known:
            raise InvalidOption(
                f"env: unknown environment {env!r}; expected one of: {', '.join(known)}. "
                "For a custom environment, use a layer (see docs/concepts/environments-and-layers.md)"
            )
        self._environments = environments_of(env)
        self._parse = parser(parse, secret=reveal)
        self._uses_key = partial(takes, parse)
        self._reveal = reveal
        # Keys for which a masked secret warning has been logged.
        self._masked: set[str] = set()
        self._cache = None
        if cache_file is not None:
            self._cache = CacheFile(
                cache_file, namespace=namespace, env=env, reveal=reveal, key=cache_key
            )
        elif cache_key is not None:
            raise InvalidOption("cache_key: requires cache_file")
        self._on_change = on_change
        self._on_error = on_error
        self._start_timeout = (
            None if start_timeout is None else seconds("start_timeout", start_timeout)
        )
        if name is not None and not isinstance(name, str):
            raise TypeError(f"name: must be str, not {type(name).__name__}")
        if not isinstance(report, bool):
            raise TypeError("report: must be True or False")
        self._name = name or default_name()
        self._reports = report
        # Why the latest state or rollout was rejected (never includes values), and its revision.
        self._rejection: tuple[str, int] | None = None
        # Set if the last `on_change` call failed: the problem, and the cluster and revision of the
        # last successful call.
        self._callback_failure: tuple[str, tuple[str, int]] | None = None
        self._current: Snapshot[T] | None = None
        # The current state, or the cached state during startup.
        self._last_valid: Snapshot[T] | None = None
        # The last response from the cluster that parsed successfully.
        self._content: Resolved | None = None
        self._confirmed_revision = 0
        self._confirmed_at: float | None = None
        # Current errors by component: state, rollout, link or cache.
        self._errors: dict[str, LlmConfigError] = {}
        self._changed = PerProcess(threading.Condition)
        self._closed = False

    def replace_values(self, values: Mapping[str, Any]) -> None:
        """Replaces all values to simulate a change. Only available with fixed values."""
        if self._fixed_values is None:
            raise TypeError(
                "replace_values: only available with fixed values; write to the cluster instead"
            )
        check(values)
        self._fixed_values = values
        sources = dict.fromkeys(values, self._env)
        revision = self._confirmed_revision + 1
        resolved = Resolved(self._namespace, self._env, dict(values), sources, revision)
        self._apply(replace(resolved, versions=dict.fromkeys(values, revision)))

    def _start_with_fixed_values(self) -> bool:
        if self._fixed_values is None:
            return False
        self.replace_values(self._fixed_values)
        if self._current is None:
            raise self._errors["state"]
        return True

    @property
    def snapshot(self) -> Snapshot[T]:
        """The current snapshot. Use it to read several values from the same revision."""
        self._ensure_watching()
        if self._current is None:
            raise Closed("live config is not started; use it in a `with` block")
        return self._current

    @property
    def value(self) -> T:
        """The result of `parse`."""
        return self.snapshot.value

    @property
    def values(self) -> Mapping[str, Any]:
        """The current values by key. Secrets are masked unless `reveal` is set."""
        return self.snapshot.values

    def value_for(self, target: Target) -> T:
        """Returns `value` for a target, such as a user ID, with its rollouts applied.

        A target gets the same result in every process. Numbers and UUIDs are converted to strings.
        Passing None returns `value`.
        """
        return self.snapshot_for(target).value

    def values_for(self, target: Target) -> Mapping[str, Any]:
        """Returns `values` for a target, with its rollouts applied."""
        return self.snapshot_for(target).values

    def snapshot_for(self, target: Target) -> Snapshot[T]:
        """Returns `snapshot` for a target, with its rollouts applied.

        Use `Snapshot.variant` to find out which version of a value the target received.
        """
        snapshot, text = self.snapshot, target_text(target)
        if text is None:
            return snapshot
        chosen = tuple(candidate for candidate in snapshot._candidates if candidate.takes(text))
        state = self._with_candidates(snapshot, chosen) if chosen else snapshot
        # Candidates that are valid individually may fail to parse in combination.
        return snapshot if isinstance(state, ParseError) else state

    def _with_candidates(
        self, snapshot: Snapshot[T], chosen: tuple[Candidate, ...]
    ) -> Snapshot[T] | ParseError:
        """Returns the snapshot with the candidates applied, or the error if parsing fails."""
        keys = tuple(candidate.key for candidate in chosen)
        state = snapshot._variants.get(keys)
        if state is None:
            values = entries(
                {**snapshot.values, **{candidate.key: candidate.value for candidate in chosen}}
            )
            try:
                value = self._parse(values)
                state = replace(snapshot, value=value, values=values, _chosen=chosen, _variants={})
            except ParseError as error:
                # Copy the error, because its traceback would keep the stack frames alive.
                state = ParseError(error.detail)
                state._issues = error._issues
            if len(snapshot._variants) < CACHED_VARIANTS_MAX:
                snapshot._variants[keys] = state
        return state

    @property
    def source(self) -> Literal["cluster", "cache"]:
        """`"cache"` after an offline start until a node responds, and `"cluster"` otherwise."""
        return self.snapshot.source

    @property
    def revision(self) -> int:
        """The cluster revision up to which all changes have been applied."""
        return self._confirmed_revision if self.snapshot else 0

    @property
    def age(self) -> float:
        """Seconds since the cluster last confirmed that the values are up to date.

        Normally at most about 10. The age keeps growing while the node has no quorum. For values
        loaded from the cache file, it is measured with the local clock.
        """
        self._ensure_watching()
        confirmed = self._confirmed_at
        return float("inf") if confirmed is None else max(0.0, time.monotonic() - confirmed)

    @property
    def last_error(self) -> LlmConfigError | None:
        """The current parse, connection or cache file error, or None if there is no error."""
        self._ensure_watching()
        # Copy the dict, because the background task may modify it concurrently.
        errors = dict(self._errors)
        order = ("state", "rollout", "link", "cache")
        return next((errors[kind] for kind in order if kind in errors), None)

    def _ensure_watching(self) -> None:
        """Hook that runs before each read, to restart the background task after a fork."""

    # --- called by the background task ---

    def _apply(self, resolved: Resolved, age: float = 0.0) -> bool:
        """Applies a state that was current `age` seconds ago.

        If the state fails to parse, reports the error and returns False.
        """
        if not resolved.values:
            if self._is_data_loss(resolved):
                self._rejection = LOST_PROBLEM, resolved.revision
                self._failed("state", LlmConfigError(LOST.format(namespace=self._namespace)))
                return False
            if self._current is None:
                message = "%s: no entries found in environment %s; check the namespace name"
                logger.warning(message, self._namespace, self._env)
        try:
            snapshot = self._read(resolved, "cluster")
        except ParseError as error:
            self._rejection = self._state_problem(resolved, error), resolved.revision
            self._failed("state", ParseError(error.detail, resolved.revision))
            return False
        self._clear_error("state")
        content, self._content = self._content, resolved
        is_new = content is None or not is_same(content, resolved)
        self._publish(snapshot, time.monotonic() - age, is_new)
        return True

    def _state_problem(self, resolved: Resolved, error: ParseError) -> str:
        """Describes a state whose stable values fail to parse, for the client report.

        The cluster only pauses a rollout if the problem starts with its key, so a rejected
        candidate comes first. A candidate is rejected unless it fixes the new state or parses with
        the last valid values.
        """
        stable, candidates = split(resolved, self._environments)
        if self._last_valid is None:
            return problem_of(error._issues, {}, stable.values)
        last_valid = self._last_valid.values
        problem = problem_of(error._issues, last_valid, stable.values)
        for candidate in reversed(candidates):
            override = {candidate.key: candidate.value}
            failure = self._parse_error({**last_valid, **override})
            if failure and self._parse_error({**stable.values, **override}):
                return f"{_rollout_problem(candidate, failure)}; {problem}"
        return problem

    def _parses(self, resolved: Resolved) -> bool:
        return self._parse_error(split(resolved, self._environments)[0].values) is None

    def _parse_error(self, values: Mapping[str, Any]) -> ParseError | None:
        try:
            self._parse(entries(values))
        except ParseError as error:
            # Drop the traceback, which would keep the stack frames alive.
            return error.with_traceback(None)
        return None

    def _report(self) -> dict[str, Any]:
        """Builds the client report for the current state."""
        rejection = self._rejection
        if rejection is None and self._callback_failure is not None:
            rejection = self._callback_failure[0], self._confirmed_revision
        return report_of(self._name, *self._applied(), rejection)

    def _applied(self) -> tuple[str, int]:
        """Returns the cluster ID and revision of the values that the application is using."""
        if self._callback_failure is not None:
            return self._callback_failure[1]
        return "" if self._current is None else self._current.cluster, self._confirmed_revision

    def _is_data_loss(self, empty: Resolved) -> bool:
        """Returns whether an empty state comes from a different cluster, e.g. after data loss."""
        last_valid = self._last_valid
        if last_valid is None or not last_valid.values:
            return False
        if last_valid.cluster and empty.cluster:
            return last_valid.cluster != empty.cluster
        # Revisions never decrease within a cluster.
        return empty.revision < last_valid.revision

    def _read(self, resolved: Resolved, source: Literal["cluster", "cache"]) -> Snapshot[T]:
        """Builds a snapshot from the stable values and the candidates that parse successfully."""
        resolved = replace(resolved, values=freeze(resolved.values))
        resolved, candidates = split(resolved, self._environments)
        values, sources = entries(resolved.values), FrozenDict(resolved.sources)
        self._warn_masked(values)
        value = self._parse(values)
        snapshot = Snapshot(
            value,
            values,
            sources,
            resolved.revision,
            source,
            resolved.cluster,
            resolved.versions,
            namespaces=FrozenDict(resolved.namespaces),
        )
        valid, rollout_error, self._rejection = [], None, None
        for candidate in candidates:
            state = self._with_candidates(snapshot, (candidate,))
            if isinstance(state, ParseError):
                rollout_error = ParseError(
                    f"{PREFIX}{candidate.key}: {state.detail}", resolved.revision
                )
                self._rejection = _rollout_problem(candidate, state), resolved.revision
            else:
                valid.append(candidate)
        if rollout_error is None:
            self._clear_error("rollout")
        else:
            self._failed("rollout", rollout_error)
        return replace(snapshot, _candidates=tuple(valid))

    def _warn_masked(self, values: Mapping[str, Any]) -> None:
        """Logs a warning, once per key, for secrets that the application receives masked."""
        if self._reveal:
            return
        masked = {key for key, value in values.items() if value == MASK and self._uses_key(key)}
        newly_masked, self._masked = masked - self._masked, masked | self._masked
        if newly_masked:
            message = "%s: secrets are masked as %s: %s; pass reveal=True to read them"
            logger.warning(message, self._namespace, MASK, ", ".join(sorted(newly_masked)))

    def _publish(self, snapshot: Snapshot[T], confirmed_at: float, is_new: bool = True) -> None:
        before = self._applied()
        self._current = self._last_valid = snapshot
        self._confirm(snapshot.revision, confirmed_at)
        if is_new:
            fault = self._notify(self._on_change, snapshot)
            self._callback_failure = None if fault is None else (f"on_change: {fault}", before)

    def _confirm_unchanged(self, revision: int) -> None:
        """Records that nothing changed up to `revision`."""
        if "state" not in self._errors:
            self._confirm(max(revision, self._confirmed_revision))

    def _confirm(self, revision: int, confirmed_at: float | None = None) -> None:
        """Marks the state as complete up to `revision`, which only decreases after a restore."""
        with self._changed():
            self._confirmed_at = time.monotonic() if confirmed_at is None else confirmed_at
            self._confirmed_revision = revision
            self._changed().notify_all()
        self._wake()

    def _wake(self) -> None:
        """Wakes async waiters, which cannot block on the condition variable."""

    def _failed(self, kind: str, error: LlmConfigError) -> None:
        before = self._errors.get(kind)
        # Drop the traceback, which would keep the stack frames alive.
        self._errors[kind] = error.with_traceback(None)
        # Report each outage once, even though the node and timing in the message vary by attempt.
        outage = isinstance(before, NotSent) and isinstance(error, NotSent)
        if not outage and str(before) != str(error):
            logger.warning("%s: %s", self._namespace, error)
            self._notify(self._on_error, error)

    def _clear_error(self, kind: str) -> None:
        error = self._errors.pop(kind, None)
        if error is not None:
            logger.info("%s: recovered from: %s", self._namespace, error)

    def _notify(self, callback: Callable[[Any], object] | None, argument: object) -> str | None:
        """Runs a callback. On failure, returns a description that contains no values."""
        try:
            result = None if callback is None else callback(argument)
            if inspect.iscoroutine(result):
                result.close()
                logger.error("%s: %s", self._namespace, NOT_AWAITED)
                return "must not be async"
        except Exception as error:  # noqa: BLE001
            # An application error must not stop the background task.
            self._log_exception("callback raised an exception", error)
            return type(error).__name__
        return None

    def _log_exception(self, message: str, error: Exception) -> None:
        """Logs an unexpected error and its traceback, omitting values its message may quote."""
        fault = RuntimeError(describe(error, self._reveal)).with_traceback(error.__traceback__)
        logger.error("%s: %s", self._namespace, message, exc_info=fault)

    def _end(self) -> None:
        with self._changed():
            self._closed = True
            self._changed().notify_all()

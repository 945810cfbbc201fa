"""The last valid state of a live config, including its rollout variants.

Reads never block or perform I/O. Each new state replaces the previous one atomically. If a new
state fails to parse, the previous state is kept and the error is reported.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Literal

from ._changes import is_same
from ._parse import Parse
from ._report import report_of
from ._share import Target, check, target_text
from ._snapshot import Snapshot, Snapshots, Source, T
from ._status import LOST, LOST_PROBLEM, NOT_STARTED, C, Status
from .errors import Closed, LlmConfigError, ParseError
from .models import Resolved
from .prompt import Prompt


class View(Status[C, T]):
    """Base class of the sync and async live configs for a namespace or a list of layers."""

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
        fallback: Mapping[str, Any] | None = None,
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
            fallback: Values to start with if neither the cluster nor `cache_file` has valid values.
            on_change: Called with each new snapshot from the background thread or task. Must not
                block.
            on_error: Called with each new error from the background thread or task. Must not block.
            start_timeout: Seconds to wait for the initial state. Defaults to 5 with a cached state
                or `fallback`, and to the client's `timeout` otherwise.
            name: The name shown by `llm-config clients`. Defaults to the `LLM_CONFIG_CLIENT_NAME`
                environment variable, or `PROGRAM/HOST` if it is unset.
            report: Whether to report applied and rejected revisions to the cluster.
        """
        super().__init__(
            client,  # type: ignore[arg-type]  # mypy doesn't narrow `C` in `super()`
            namespace,
            env=env,
            parse=parse,
            reveal=reveal,
            cache_file=cache_file,
            cache_key=cache_key,
            fallback=fallback,
            on_error=on_error,
            start_timeout=start_timeout,
            name=name,
            report=report,
        )
        self._on_change = on_change
        # Why the latest state or rollout was rejected (never includes values), and its revision.
        self._rejection: tuple[str, int] | None = None
        # Set if the last `on_change` call failed: the problem, and the cluster and revision of the
        # last successful call.
        self._callback_failure: tuple[str, tuple[str, int]] | None = None
        self._current: Snapshots[T] | None = None
        # The current state, or the cached state during startup.
        self._last_valid: Snapshot[T] | None = None
        # The last response from the cluster that parsed successfully.
        self._content: Resolved | None = None

    def _apply_fixed_values(self, values: Mapping[str, Any], revision: int) -> None:
        check(values)
        self._apply(self._state_of(values, revision))

    def _state_of(self, values: Mapping[str, Any], revision: int) -> Resolved:
        sources = dict.fromkeys(values, self._env)
        resolved = Resolved(self._namespace, self._env, dict(values), sources, revision)
        return replace(resolved, versions=dict.fromkeys(values, revision))

    def _parse_fallback(self) -> Snapshots[T] | None:
        if self._fallback is None:
            return None
        check(self._fallback, "fallback")
        try:
            snapshots = Snapshots(self._parser, self._state_of(self._fallback, 0), "fallback")
            if snapshots.rejection is not None:
                raise snapshots.rejection.error
        except ParseError as error:
            raise ParseError(f"fallback: {error.detail}") from None
        return snapshots

    def _snapshots(self) -> Snapshots[T]:
        self._ensure_watching()
        if self._current is None:
            raise Closed(NOT_STARTED)
        return self._current

    @property
    def snapshot(self) -> Snapshot[T]:
        """The current snapshot. Use it to read several values from the same revision."""
        return self._snapshots().stable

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
        return self._snapshots().of(target_text(target))

    def prompt(self, key: str, user: Target = None) -> Prompt:
        """Returns a prompt, such as `prompt/support`, with the user's rollouts applied.

        Raises `ParseError` if the entry doesn't exist or isn't a prompt.
        """
        snapshot = self.snapshot_for(user)
        return Prompt._of_entry(snapshot.values, self._namespace, key, snapshot.variant(key))

    @property
    def source(self) -> Literal["cluster", "cache"] | Literal["fallback"]:
        """`"cluster"`, or `"cache"` or `"fallback"` after an offline start until a node responds."""
        return self.snapshot.source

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
                self._warn_empty()
        try:
            snapshots = self._read(resolved, "cluster")
        except ParseError as error:
            last_valid = None if self._last_valid is None else self._last_valid.values
            rejection = self._parser.rejection(resolved, error, last_valid)
            self._rejection = rejection.problem, resolved.revision
            self._failed("state", rejection.error)
            return False
        self._clear_error("state")
        content, self._content = self._content, resolved
        is_new = content is None or not is_same(content, resolved)
        self._publish(snapshots, time.monotonic() - age, is_new)
        return True

    def _report(self) -> dict[str, Any]:
        rejection = self._rejection
        if rejection is None and self._callback_failure is not None:
            rejection = self._callback_failure[0], self._confirmed_revision
        return report_of(self._name, *self._applied(), rejection)

    def _applied(self) -> tuple[str, int]:
        """Returns the cluster ID and revision of the values that the application is using."""
        if self._callback_failure is not None:
            return self._callback_failure[1]
        cluster = "" if self._current is None else self._current.stable.cluster
        return cluster, self._confirmed_revision

    def _is_data_loss(self, empty: Resolved) -> bool:
        """Returns whether an empty state comes from a different cluster, e.g. after data loss."""
        last_valid = self._last_valid
        if last_valid is None or not last_valid.values:
            return False
        if last_valid.cluster and empty.cluster:
            return last_valid.cluster != empty.cluster
        # Revisions never decrease within a cluster.
        return empty.revision < last_valid.revision

    def _read(self, resolved: Resolved, source: Source) -> Snapshots[T]:
        """Parses a state, and reports any rejected candidate."""
        self._warn_masked(resolved.values)
        snapshots = Snapshots(self._parser, resolved, source)
        if snapshots.rejection is None:
            self._rejection = None
            self._clear_error("rollout")
        else:
            self._rejection = snapshots.rejection.problem, resolved.revision
            self._failed("rollout", snapshots.rejection.error)
        return snapshots

    def _publish(self, snapshots: Snapshots[T], confirmed_at: float, is_new: bool = True) -> None:
        before, snapshot = self._applied(), snapshots.stable
        self._current, self._last_valid = snapshots, snapshot
        self._confirm(snapshot.revision, confirmed_at)
        if is_new:
            fault = self._notify(self._on_change, snapshot)
            self._callback_failure = None if fault is None else (f"on_change: {fault}", before)

"""The last valid state of a live config, including its rollout variants.

Reads never block or perform I/O. Each new state replaces the previous one atomically. If a new
state fails to parse, the previous state is kept and the error is reported.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager
from typing import Any, Literal

from ._frozen import freeze
from ._layers import SHARED, Changes, Item, Layout, Resolution
from ._parse import Parse
from ._report import report_of
from ._share import Candidate, Target, check, target_text
from ._snapshot import Snapshot, Snapshots, T
from ._status import LOST_PROBLEM, NOT_STARTED, C
from ._store import Store
from .errors import Closed, LlmConfigError
from .prompt import Prompt


class View(Store[C, T]):
    """Base class of the sync and async live configs for a namespace or a list of layers."""

    #: The entries of the current state. Set when a state from the table is published.
    _resolution: Resolution

    def __init__(
        self,
        client: C | Mapping[str, Any],
        namespace: str,
        *,
        env: str = "base",
        parse: type[T] | Parse[T] | None = None,
        reveal: bool = False,
        secrets: Iterable[str] | None = None,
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
            reveal: Whether to read all secrets in plaintext. Startup fails if the token is not
                allowed to reveal one of them.
            secrets: The keys of the secrets to read in plaintext. Other secrets are left out of the
                values, and need no permission.
            cache_file: A file that lets the application start when the cluster is unreachable.
            cache_key: A 32-byte key that encrypts `cache_file`. Required to cache revealed secrets.
            fallback: Values to start with if neither the cluster nor `cache_file` has valid values.
                `prompt` also uses them for an entry that doesn't exist.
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
            secrets=secrets,
            cache_file=cache_file,
            cache_key=cache_key,
            fallback=fallback,
            on_error=on_error,
            start_timeout=start_timeout,
            name=name,
            report=report,
        )
        self._on_change = on_change
        # Set if the last `on_change` call failed: the problem, and the cluster and revision of the
        # last successful call.
        self._callback_failure: tuple[str, tuple[str, int]] | None = None
        self._current: Snapshots[T] | None = None

    def _layout(self, is_fixed: bool) -> Layout:
        layers = self._namespace.split(",")
        return Layout(layers[-1:] if is_fixed else layers, self._environments)

    def _changes_of(
        self, layout: Layout, values: Mapping[str, Any], revision: int, option: str
    ) -> Changes:
        check(values, option)
        layout.order = {key: position for position, key in enumerate(values)}
        scope: tuple[str, str] = layout.layers[0], self._env
        return {SHARED: {(*scope, key): Item(freeze(values[key]), revision) for key in values}}

    def _snapshots_of(self, tenant: str, user: str | None) -> tuple[Snapshot[T], Snapshot[T]]:
        snapshots = self._snapshots()
        return snapshots.stable, snapshots.of(user)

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
        """The current values by key. Secrets are masked unless `reveal` or `secrets` is set."""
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
        snapshot = self._snapshots().of(target_text(target))
        if snapshot._guarded:
            self._reads.record(snapshot)
        return snapshot

    def prompt(self, key: str, user: Target = None) -> Prompt:
        """Returns a prompt, such as `prompt/support`, with the user's rollouts applied.

        If the entry doesn't exist, returns the prompt in `fallback`. Raises `ParseError` if there
        is none, or if the entry isn't a prompt.
        """
        return self._prompt(SHARED, key, target_text(user))

    def track(
        self, keys: str | Iterable[str], user: Target
    ) -> AbstractContextManager[Snapshot[T], None]:
        """Counts whether the work in a `with` block fails, and provides the user's snapshot.

        ```
        with live.track("model", user_id) as snapshot:
            reply = complete(model=snapshot.values["model"])
        ```

        A guarded rollout of one of the keys uses the counts to advance or abort. The work fails if
        it raises an exception, which always propagates. Canceled work isn't counted. Async code
        uses the same `with` statement.

        The work must read the user's value, not `live.value` or `live.values`. Uses of a candidate
        are only counted once this process has read it.
        """
        return self._track(SHARED, keys, target_text(user, "user"))

    @property
    def source(self) -> Literal["cluster", "cache", "fallback"]:
        """`"cluster"`, or `"cache"` or `"fallback"` after an offline start until a node responds."""
        return self.snapshot.source

    # --- called by the background task ---

    def _guarded(self) -> list[Candidate]:
        return list(self._current.stable._guarded.values()) if self._current else []

    def _finish_start(self) -> None:
        if self._current is None and self._table.is_loaded():
            self._publish()
        if self._current is None:
            if self._fallback_table is None:
                raise self._errors["state"]
            self._warn_fallback()
            before, self._current = self._applied(), self._fallback_table.current()[0]
            self._confirm(0, -math.inf)
            self._call_on_change(before)

    def _publish(self, confirmed_at: float | None = None) -> None:
        snapshots, error = self._table.current()
        if snapshots is not None:
            snapshots.check(self._current)
        is_synced = self._lost_revision is None and self._table.source == "cluster"
        if is_synced and error is None:
            self._clear_error("state")
        before, previous, is_new = self._applied(), self._current, False
        if snapshots is not None and snapshots is not previous:
            resolution = self._table.layout.resolve(snapshots.state)
            is_first = previous is None or previous.state.source != snapshots.state.source
            is_new = is_first or not resolution.has_same_values(self._resolution)
            self._current, self._resolution = snapshots, resolution
            self._update_errors()
        if is_synced and error is None:
            self._confirm(self._table.revision, confirmed_at)
        elif snapshots is not None and previous is None:
            self._confirm(snapshots.state.revision, self._loaded_at)
        elif snapshots is not None and snapshots.state.revision > self._confirmed_revision:
            self._confirm(snapshots.state.revision)
        if is_synced and error is not None:
            self._failed("state", error)
        if is_new:
            self._call_on_change(before)

    def _call_on_change(self, before: tuple[str, int]) -> None:
        fault = self._notify(self._on_change, self._current and self._current.stable)
        self._callback_failure = None if fault is None else (f"on_change: {fault}", before)

    def _update_errors(self) -> None:
        if rejections := self._current and self._current.rejections():
            self._failed("rollout", rejections[-1].error)
        else:
            self._clear_error("rollout")
        if renders := list(self._render_errors().values()):
            self._errors["render"] = renders[-1]
        else:
            self._clear_error("render")
        super()._update_errors()

    def _report(self) -> dict[str, Any]:
        rejections = self._rejections()
        problem = None
        if self._lost_revision is not None:
            problem = LOST_PROBLEM, self._lost_revision
        elif rejections.tenants:
            _, rejection, _ = rejections.tenants[0]
            is_blocked = "state" in self._errors
            revision = rejection.error.revision if is_blocked else self.snapshot.revision
            problem = rejection.problem, revision
        elif self._callback_failure is not None:
            problem = self._callback_failure[0], self._confirmed_revision
        # Listing the rejections has parsed the remaining candidates.
        self._update_errors()
        report = report_of(self._name, *self._applied(), problem)
        return report | self._report_details(rejections.rollouts)

    def _applied(self) -> tuple[str, int]:
        """Returns the cluster ID and revision of the values that the application is using."""
        if self._callback_failure is not None:
            return self._callback_failure[1]
        cluster = "" if self._current is None else self._current.stable.cluster
        return cluster, self._confirmed_revision

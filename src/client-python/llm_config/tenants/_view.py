"""The read API and the client report of a multi-tenant live config."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager
from typing import Any, Literal, cast

from .._layers import SHARED, Changes, Layout
from .._report import PROBLEM_BYTES_MAX, report_of, truncate
from .._share import PREFIX, Candidate, Target, check, target_text
from .._snapshot import Snapshot, T
from .._status import LOST_PROBLEM, C
from .._store import Store
from .._table import Table
from ..errors import InvalidOption, ParseError
from ..models import Entry
from ..prompt import Prompt

#: Maximum number of tenants to list in a client report.
REJECTIONS_MAX = 32


class TenantView(Store[C, T]):
    """Base class of the sync and async multi-tenant live configs."""

    #: Set after a start with fallback values.
    _start_table: Table[T] | None = None

    def value(self, tenant: str | Target) -> T:
        """Returns the result of `parse` for a tenant. An unknown tenant gets the shared layers.

        Numbers and UUIDs are converted to strings. Passing None returns the shared layers.
        Raises `ParseError` if the tenant has never had valid values.
        """
        return self.snapshot_for(tenant, None).value

    def value_for(self, tenant: str | Target, target: Target) -> T:
        """Returns a tenant's `value` for a target, such as a user ID, with its rollouts applied."""
        return self.snapshot_for(tenant, target).value

    def values_for(self, tenant: str | Target, target: Target) -> Mapping[str, Any]:
        """Returns a tenant's values by key for a target, with its rollouts applied."""
        return self.snapshot_for(tenant, target).values

    def snapshot(self, tenant: str | Target) -> Snapshot[T]:
        """Returns a tenant's current snapshot, or its last valid snapshot."""
        return self.snapshot_for(tenant, None)

    def snapshot_for(self, tenant: str | Target, target: Target) -> Snapshot[T]:
        """Returns a tenant's `snapshot` for a target, with its rollouts applied."""
        name = target_text(tenant, "tenant") or SHARED
        snapshot = self._snapshots_of(name, target_text(target))[1]
        if snapshot._guarded:
            self._reads.record(snapshot)
        return snapshot

    def prompt(self, tenant: str | Target, key: str, user: Target = None) -> Prompt:
        """Returns a tenant's prompt, such as `prompt/support`, with the user's rollouts applied.

        If the entry doesn't exist, returns the prompt in `fallback`. Raises `ParseError` if there
        is none, or if the entry isn't a prompt.
        """
        return self._prompt(target_text(tenant, "tenant") or SHARED, key, target_text(user))

    def track(
        self, tenant: str | Target, keys: str | Iterable[str], user: Target
    ) -> AbstractContextManager[Snapshot[T], None]:
        """Counts whether the work in a `with` block fails. See `LiveConfig.track`."""
        return self._track(target_text(tenant, "tenant") or SHARED, keys, target_text(user, "user"))

    def names(self) -> list[str]:
        """Returns the sorted names of the tenants that have entries for this environment."""
        return self._served_table().names()

    def __contains__(self, tenant: object) -> bool:
        with contextlib.suppress(TypeError):
            tenant = target_text(cast(Target, tenant))
        return tenant in self._served_table()

    def errors(self) -> dict[str, ParseError]:
        """Returns the error of each tenant whose latest values or rollout failed to parse.

        The name `""` stands for the shared layers. Tenants are parsed in the background, so this
        list can lag behind `revision`. `last_error` doesn't include these errors.
        """
        self._before_read()
        return {name: rejection.error for name, rejection, _ in self._rejections().tenants}

    @property
    def source(self) -> Literal["cluster", "cache", "fallback"]:
        """`"cluster"`, or `"cache"` or `"fallback"` after an offline start until a node responds."""
        return self._served_table().source

    def _served_table(self) -> Table[T]:
        self._before_read()
        if self._start_table is not None and self._table.has_no_values():
            return self._start_table
        return self._table

    def _snapshots_of(self, tenant: str, user: str | None) -> tuple[Snapshot[T], Snapshot[T]]:
        self._before_read()
        if self._start_table is None:
            return self._table.snapshots(tenant, user)
        if self._table.is_loaded():
            # The fallback values are a tenant's last valid values until the cluster's values parse.
            with contextlib.suppress(ParseError):
                return self._table.snapshots(tenant, user)
        return self._start_table.snapshots(tenant, user)

    def _layout(self, is_fixed: bool) -> Layout:
        parent, _, shared = self._namespace.partition("/*,")
        if not (parent and shared):
            raise InvalidOption(
                "namespace: must be PARENT/* followed by the shared layers, such as "
                "tenants/*,shop/assistant"
            )
        return Layout(shared.split(","), self._environments, f"{parent}/")

    def _changes_of(
        self, layout: Layout, values: Mapping[str, Any], revision: int, option: str
    ) -> Changes:
        entries = []
        shared: dict[str, Any] = {}
        for namespace, layer in values.items():
            if layout.tenant_of(namespace) is None or not isinstance(layer, Mapping):
                raise InvalidOption(
                    f"{option}: {namespace}: expected the values of a namespace in {self._namespace}"
                )
            if layout.tenant_of(namespace) == SHARED:
                shared.update(layer)
            for key, value in layer.items():
                entries.append(Entry(namespace, key, self._env, value, revision, revision))
        for layer in values.values():
            check({**shared, **layer}, option)
        changes: Changes = {}
        layout.collect(changes, entries)
        return changes

    # --- called by the background task ---

    def _guarded(self) -> list[Candidate]:
        return [candidate for _, candidate, _ in self._table.candidates() if candidate.is_guarded]

    def _finish_start(self) -> None:
        error = self._table.start_error()
        if self._fallback_table is not None and self._table.has_no_values():
            if error is not None:
                self._failed("state", error)
            self._warn_fallback()
            self._start_table, self._loaded_at = self._fallback_table, -math.inf
        elif error is not None:
            raise self._errors.get("link", error)
        self._confirm(self._table.revision, self._loaded_at)
        self._update_errors()

    def _publish(self, confirmed_at: float | None = None) -> None:
        self._clear_error("state")
        self._loaded_at = confirmed_at or self._loaded_at
        if self._has_values():
            self._confirm(self._table.revision)

    def _update_errors(self) -> None:
        """Reports all new rejections as one error, because a shared value can affect every tenant."""
        super()._update_errors()
        if errors := self._table.take_new_errors():
            name = min(errors)
            subject = "shared layers" if name == SHARED else f"tenant {name}"
            others = f" (and {len(errors) - 1} more)" if len(errors) > 1 else ""
            error = ParseError(f"{subject}{others}: {errors[name].detail}", errors[name].revision)
            self._announce(error)

    def _report(self) -> dict[str, Any]:
        tenants, rollouts = self._rejections()
        # Rejected candidates come first, because the cluster must pause their rollouts.
        rejections = sorted(
            (not rejection.problem.startswith(PREFIX), name, rejection.problem, revision)
            for name, rejection, revision in tenants
        )
        revision, overall = self._table.checked_revision(), None
        if self._lost_revision is not None:
            overall = LOST_PROBLEM, self._lost_revision
        elif omitted := rejections[REJECTIONS_MAX:]:
            # The node applies the overall problem to every tenant that isn't listed.
            overall = omitted[0][2], revision
            revision = min(revision, *(served for *_, served in omitted))
        listed = [
            {"tenant": name, "problem": truncate(problem, PROBLEM_BYTES_MAX), "revision": served}
            for _, name, problem, served in rejections[:REJECTIONS_MAX]
        ]
        report = report_of(self._name, self._table.cluster, revision, overall)
        return {**report, "rejections": listed, **self._report_details(rollouts)}

"""The read API and the client report of a multi-tenant live config."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any, Literal

from .._report import PROBLEM_BYTES_MAX, report_of, truncate
from .._share import PREFIX, Target, check, target_text
from .._snapshot import Snapshot, T
from .._status import LOST_PROBLEM, MASK, C, Status, logger
from ..errors import InvalidOption, ParseError
from ..models import Entry
from ..prompt import Prompt
from ._layers import SHARED, Changes, Pattern
from ._table import Table

#: Maximum number of tenants to list in a client report.
REJECTIONS_MAX = 32


class TenantView(Status[C, T]):
    """Base class of the sync and async multi-tenant live configs."""

    #: Created at startup.
    _table: Table[T]
    #: Set after a start with fallback values. A separate table keeps them out of the cache file.
    _fallback_table: Table[T] | None = None
    #: The revision of a different cluster whose empty state was rejected.
    _lost_revision: int | None = None

    def value(self, tenant: str) -> T:
        """Returns the result of `parse` for a tenant. An unknown tenant gets the shared layers.

        Raises `ParseError` if the tenant has never had valid values.
        """
        return self.snapshot_for(tenant, None).value

    def value_for(self, tenant: str, target: Target) -> T:
        """Returns a tenant's `value` for a target, such as a user ID, with its rollouts applied."""
        return self.snapshot_for(tenant, target).value

    def snapshot(self, tenant: str) -> Snapshot[T]:
        """Returns a tenant's current snapshot, or its last valid snapshot."""
        return self.snapshot_for(tenant, None)

    def snapshot_for(self, tenant: str, target: Target) -> Snapshot[T]:
        """Returns a tenant's `snapshot` for a target, with its rollouts applied."""
        if not isinstance(tenant, str):
            raise TypeError(f"tenant: must be str, not {type(tenant).__name__}")
        self._before_read()
        user = target_text(target)
        if self._fallback_table is None:
            return self._table.snapshot(tenant, user)
        if self._table.is_loaded():
            # The fallback values are a tenant's last valid values until the cluster's values parse.
            with contextlib.suppress(ParseError):
                return self._table.snapshot(tenant, user)
        return self._fallback_table.snapshot(tenant, user)

    def prompt(self, tenant: str, key: str, user: Target = None) -> Prompt:
        """Returns a tenant's prompt, such as `prompt/support`, with the user's rollouts applied.

        Raises `ParseError` if the entry doesn't exist or isn't a prompt.
        """
        snapshot = self.snapshot_for(tenant, user)
        return Prompt._of_entry(snapshot.values, self._namespace, key, snapshot.variant(key))

    def names(self) -> list[str]:
        """Returns the sorted names of the tenants that have entries for this environment."""
        return self._served_table().names()

    def __contains__(self, tenant: object) -> bool:
        return tenant in self._served_table()

    def errors(self) -> dict[str, ParseError]:
        """Returns the error of each tenant whose latest values or rollout failed to parse.

        The name `""` stands for the shared layers. Tenants are parsed in the background, so this
        list can lag behind `revision`. `last_error` doesn't include these errors.
        """
        self._before_read()
        return {name: rejection.error for name, rejection, _ in self._table.rejections()}

    @property
    def source(self) -> Literal["cluster", "cache"] | Literal["fallback"]:
        """`"cluster"`, or `"cache"` or `"fallback"` after an offline start until a node responds."""
        return self._served_table().source

    def _served_table(self) -> Table[T]:
        self._before_read()
        if self._fallback_table is not None and self._table.has_no_values():
            return self._fallback_table
        return self._table

    def _create_table(self) -> None:
        # An async live config keeps its values when it is restarted.
        if not self._has_values():
            self._table = Table(Pattern(self._namespace, self._environments), self._parser)

    def _parse_fallback(self) -> Table[T] | None:
        if self._fallback is None:
            return None
        table = Table(Pattern(self._namespace, self._environments), self._parser)
        table.apply(self._changes_of(table.pattern, self._fallback, 0, "fallback"), 0, "", True)
        table.source = "fallback"
        list(table.sweep())
        for name, error in sorted(table.take_new_errors().items()):
            subject = "" if name == SHARED else f"tenant {name}: "
            raise ParseError(f"fallback: {subject}{error.detail}")
        if start_error := table.start_error():
            raise ParseError(f"fallback: {start_error.detail}")
        return table

    def _changes_of(
        self, pattern: Pattern, values: Mapping[str, Any], revision: int, option: str
    ) -> Changes:
        """Converts the application's values by namespace. Errors start with `option`."""
        entries = []
        shared: dict[str, Any] = {}
        for namespace, layer in values.items():
            if pattern.tenant_of(namespace) is None or not isinstance(layer, Mapping):
                raise InvalidOption(
                    f"{option}: {namespace}: expected the values of a namespace in {self._namespace}"
                )
            if pattern.tenant_of(namespace) == SHARED:
                shared.update(layer)
            for key, value in layer.items():
                entries.append(Entry(namespace, key, self._env, value, revision, revision))
        for layer in values.values():
            check({**shared, **layer}, option)
        changes: Changes = {}
        pattern.collect(changes, entries)
        return changes

    def _apply_fixed_values(self, values: Mapping[str, Any], revision: int) -> None:
        self._create_table()
        changes = self._changes_of(self._table.pattern, values, revision, "values")
        self._apply(changes, revision, "", replace=True)
        list(self._table.sweep())
        if not self._has_values() and (error := self._table.start_error()):
            raise error
        self._confirm(revision)
        self._log_new_errors()

    # --- called by the background task ---

    def _apply(self, changes: Changes, revision: int, cluster: str, replace: bool = False) -> None:
        items = (pair for layer in changes.values() for pair in layer.items())
        self._warn_masked({key: MASK for (*_, key), item in items if item and item.value == MASK})
        self._table.apply(changes, revision, cluster, replace)

    def _log_new_errors(self) -> None:
        """Reports all new rejections as one error, because a shared value can affect every tenant."""
        if errors := self._table.take_new_errors():
            name = min(errors)
            subject = "shared layers" if name == SHARED else f"tenant {name}"
            others = f" (and {len(errors) - 1} more)" if len(errors) > 1 else ""
            error = ParseError(f"{subject}{others}: {errors[name].detail}", errors[name].revision)
            logger.warning("%s: %s", self._namespace, error)
            self._notify(self._on_error, error)

    def _report(self) -> dict[str, Any]:
        # Rejected candidates come first, because the cluster must pause their rollouts.
        rejections = sorted(
            (not rejection.problem.startswith(PREFIX), name, rejection.problem, revision)
            for name, rejection, revision in self._table.rejections()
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
        return {**report, "rejections": listed}

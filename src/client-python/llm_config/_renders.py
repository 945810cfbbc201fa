"""Selects a user's prompt and its backup, and remembers which prompts have failed to render.

Requests call this module from any thread. It takes no lock, and only uses atomic dict operations.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from ._layers import Address
from ._predictions import Predictions
from ._share import PREFIX, Candidate
from ._snapshot import RejectedRollout, Snapshot, detached
from ._table import Table
from .errors import ParseError
from .prompt import WRONG, Prompt

#: Maximum number of render failures to list in a client report.
FAILURES_MAX = 8
#: A render failure is no longer reported after this many seconds without a repetition.
FAILURE_TTL = 300.0


@dataclass
class _Failure:
    problem: str
    tenant: str
    failed_at: float


class Renders:
    """The render errors of one live config. `notify` is called when they may have changed."""

    def __init__(self, namespace: str, secret: bool, notify: Callable[[], None]) -> None:
        self._namespace = namespace
        self._secret = secret
        self._notify = notify
        # Each rejection is stored with the tenant that noticed it.
        self._rejected: dict[tuple[Address, int], tuple[str, RejectedRollout]] = {}
        self._predictions = Predictions(notify)
        # These candidates are still served, so that a successful render can disprove the prediction.
        self._predicted: dict[tuple[Address, int], RejectedRollout] = {}
        # By namespace, key and variant.
        self._failures: dict[tuple[str, str, str | None], _Failure] = {}

    def prompt(self, tenant: str, key: str, stable: Snapshot[Any], user: Snapshot[Any]) -> Prompt:
        """Returns the prompt in the user's snapshot, unless it is a candidate that has failed."""
        candidate = next((each for each in user._chosen if each.key == key), None)
        fail = partial(self._fail, tenant, key, stable)
        old = first = self._build(stable, key, fail)
        if candidate is not None:
            has_stable = isinstance(old, Prompt)
            reject = partial(self._reject, tenant, candidate, stable.revision, has_stable)
            new = self._build(user, key, reject)
            if isinstance(old, ParseError):
                first = new
            elif isinstance(new, ParseError):
                reject(new, True)
            elif isinstance(new._value, str) and not isinstance(old._value, str):
                reject(ParseError(f"{key}: {WRONG}"), True)
            else:
                first, backup = (old, new) if self._has_failed(candidate) else (new, old)
                first._backup = backup
        if isinstance(first, Prompt):
            if stable.source != "fallback":
                place = stable.namespaces.get(key), key
                vars(first)["_on_success"] = partial(self._predictions.record, tenant, place)
            return first
        # Reports never contain names that only the application knows.
        if key in stable.values:
            fail(first, False)
        raise first

    def _build(
        self, snapshot: Snapshot[Any], key: str, on_failure: Callable[[Exception, bool], None]
    ) -> Prompt | ParseError:
        variant = snapshot.variant(key)
        try:
            return Prompt._of_entry(snapshot.values, self._namespace, key, variant, on_failure)
        except ParseError as error:
            return detached(error)

    def _is_predicted(self, candidate: Candidate) -> bool:
        predicted = self._predicted.get(candidate.rollout)
        return predicted is not None and bool(predicted.candidate.value == candidate.value)

    def _has_failed(self, candidate: Candidate) -> bool:
        rejected = self._rejected.get(candidate.rollout)
        return rejected is not None and bool(rejected[1].candidate.value == candidate.value)

    def _reject(
        self,
        tenant: str,
        candidate: Candidate,
        revision: int,
        has_stable: bool,
        error: Exception,
        served: bool,
    ) -> None:
        # If the stable prompt fails too, the arguments are more likely wrong than the candidate.
        # A predicted failure is the exception: the caller may pass only the candidate's variables.
        is_at_fault = served or not has_stable or self._is_predicted(candidate)
        if is_at_fault and not self._has_failed(candidate):
            self._rejected[candidate.rollout] = tenant, _rejection(candidate, error, revision)
            self._notify()

    def _fail(
        self, tenant: str, key: str, stable: Snapshot[Any], error: Exception, served: bool
    ) -> None:
        if served:
            return
        layer = None if stable.source == "fallback" else stable.namespaces.get(key)
        place = layer or self._namespace.rpartition(",")[2], key, stable.variant(key)
        failure, now = self._failures.get(place), time.monotonic()
        if failure is not None:
            # Keep the first problem, so that alternating errors don't trigger more reports.
            failure.tenant, failure.failed_at = tenant, now
        elif len(self._failures) < FAILURES_MAX:
            self._failures[place] = _Failure(_problem(key, error, self._secret), tenant, now)
            self._notify()

    def rejections(self, table: Table[Any]) -> list[RejectedRollout]:
        """Returns the rejected candidates, and forgets those that have ended or are overridden."""
        rejections = []
        for rollout, (tenant, rejection) in self._rejected.copy().items():
            if table.receives(tenant, rejection.candidate):
                rejections.append(rejection)
            else:
                self._rejected.pop(rollout, None)
        self._predicted = predicted = {
            candidate.rollout: replace(
                _rejection(candidate, error, table.revision), is_predicted=True
            )
            for candidate, error in self._predictions.failures(table)
            if not self._has_failed(candidate)
        }
        return [*rejections, *predicted.values()]

    def failures(self, variant_of: Callable[[str, str], str | None]) -> list[dict[str, Any]]:
        """Returns the recent failures of the prompts that are still served."""
        failures = []
        for (namespace, key, variant), failure in self._failures.copy().items():
            is_recent = time.monotonic() - failure.failed_at < FAILURE_TTL
            if is_recent and variant_of(failure.tenant, key) == variant:
                failures.append({"namespace": namespace, "key": key, "problem": failure.problem})
            else:
                self._failures.pop((namespace, key, variant), None)
        return failures[:FAILURES_MAX]


def _rejection(candidate: Candidate, error: Exception, revision: int) -> RejectedRollout:
    problem = f"{PREFIX}{candidate.key}: {_problem(candidate.key, error, secret=False)}"
    return RejectedRollout(ParseError(problem, revision), problem, candidate)


def _problem(key: str, error: Exception, secret: bool) -> str:
    """Describes an error without the application's values or the template's text."""
    if secret or not isinstance(error, ParseError):
        return "see the application's log"
    return error.detail.removeprefix(f"{key}: ").partition(' "')[0]

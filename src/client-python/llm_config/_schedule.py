"""Sans-I/O report scheduler. The caller supplies the clock, and all times are in seconds."""

from __future__ import annotations

import math
import random
from collections.abc import Mapping
from typing import Any

from ._share import PREFIX, RolloutId, rollout_of

#: Delay after a change. Randomized because all clients receive the change at the same time.
CHANGE_DELAY = (0.25, 1.0)
#: Minimum gap between change-triggered reports, so a burst of changes sends one report.
CHANGE_GAP = 5.0
INTERVAL_MIN = 1.0
INTERVAL_MAX = 600.0
PAUSE_FIRST = 1.0
PAUSE_MAX = 30.0
#: Replaces `PAUSE_MAX` while a guarded rollout applies, because silence then counts as a crash.
GUARDED_PAUSE_MAX = 2.0
#: Delay after a non-retryable rejection, such as a missing permission.
SILENCE = 300.0


def _problems(report: Mapping[str, Any]) -> set[tuple[str | None, str]]:
    """Returns the problem of the client itself and of each rejected tenant."""
    parts = (report, *report.get("rejections", ()))
    return {(part.get("tenant"), part.get("problem", "")) for part in parts}


def has_new_problem(report: Mapping[str, Any], known: Mapping[str, Any]) -> bool:
    """Returns whether a report has a rejection, failure or warning that `known` doesn't have."""
    for name in ("rejected_rollouts", "render_failures", "rollout_warnings"):
        if any(each not in known.get(name, ()) for each in report.get(name, ())):
            return True
    has_problem = any(problem for _, problem in _problems(report) - _problems(known))
    return has_problem or _has_new_fallback(report, known)


def _has_new_fallback(report: Mapping[str, Any], known: Mapping[str, Any]) -> bool:
    def fallbacks(of: Mapping[str, Any]) -> list[Any]:
        return [of["render_failures"][index] for index in of.get("fallback_renders", ())]

    return any(each not in fallbacks(known) for each in fallbacks(report))


def _guarded(report: Mapping[str, Any]) -> set[RolloutId]:
    return set(map(rollout_of, report.get("outcomes", ())))


def _predictions(report: Mapping[str, Any]) -> list[Any]:
    return [report["rejected_rollouts"][index] for index in report.get("predicted_rejections", ())]


def ends_prediction(report: Mapping[str, Any], known: Mapping[str, Any]) -> bool:
    """Returns whether a prediction in `known` has been withdrawn, or has become a failure."""
    predictions = _predictions(report)
    return any(each not in predictions for each in _predictions(known))


def is_retryable(status: int | None) -> bool:
    """Returns whether another attempt can succeed. `status` is None if there was no response."""
    return status is None or status == 429 or status >= 500


class Schedule:
    """Computes when the next report is due. The first report is due immediately."""

    def __init__(self) -> None:
        self._planned = -math.inf
        self._for_change = math.inf
        self._for_urgent_news = math.inf
        self._last_for_change = -math.inf
        #: The last report, whether or not a node has accepted it.
        self.sent: Mapping[str, Any] = {"revision": 0}
        #: The revision for which a node has requested a report.
        self.requested_revision = 0
        self._has_failed = False
        self._pause = PAUSE_FIRST

    @property
    def due(self) -> float:
        """The time of the next report. Only urgent news or a recovery ends the backoff."""
        due = self._planned if self._has_failed else min(self._planned, self._for_change)
        return min(due, self._for_urgent_news)

    def changed(self, now: float, report: Mapping[str, Any]) -> None:
        """Schedules an early report if `report` differs from the last one sent.

        If only the revision changed, it waits for the next regular report unless a node has
        requested it. A newly rejected rollout never waits, because the cluster must pause it.
        Neither does the end of a prediction, which decides whether the rollout can continue, a
        fallback, which fails `--wait`, or anything that decides whether silence is a crash.
        """
        problems, sent_problems = _problems(report), _problems(self.sent)
        sent_rollouts = self.sent.get("rejected_rollouts", ())
        is_new = any(each not in sent_rollouts for each in report.get("rejected_rollouts", ()))
        is_new |= any(problem.startswith(PREFIX) for _, problem in problems - sent_problems)
        is_new |= _has_new_fallback(report, self.sent)
        is_new |= not _guarded(report) <= _guarded(self.sent)
        is_new |= "can_freeze" in report and "can_freeze" not in self.sent
        if is_new or ends_prediction(report, self.sent):
            self._for_urgent_news = min(self._for_urgent_news, now)
        is_requested = self.sent["revision"] < self.requested_revision
        ignored = dict.fromkeys(
            ["outcomes"] if is_requested else ["outcomes", "revision", "rejections"]
        )
        differs = problems != sent_problems or {**report, **ignored} != {**self.sent, **ignored}
        differs |= _guarded(report) != _guarded(self.sent)
        if differs and self._for_change == math.inf:
            soon = now + random.uniform(*CHANGE_DELAY)
            self._for_change = max(soon, self._last_for_change + CHANGE_GAP)

    def recovered(self, now: float) -> None:
        """Schedules a report immediately, because a node may list the client as locked out."""
        self._planned = now

    def sending(self, now: float, report: Mapping[str, Any]) -> None:
        """Records that `report` is being sent."""
        if self._for_change <= now:
            self._last_for_change = now
        self.sent, self._for_change, self._for_urgent_news = report, math.inf, math.inf

    def accepted(self, now: float, interval: float) -> None:
        """Schedules the next report after `interval`. The server has already added jitter."""
        self._planned = now + min(max(interval, INTERVAL_MIN), INTERVAL_MAX)
        self._has_failed, self._pause = False, PAUSE_FIRST

    def failed(self, now: float, status: int | None) -> None:
        """Records a failed report. `status` is the HTTP status, or None if there was no response."""
        self._has_failed = True
        if is_retryable(status):
            longest = GUARDED_PAUSE_MAX if "outcomes" in self.sent else PAUSE_MAX
            self._planned = now + min(self._pause, longest)
            self._pause = min(2 * self._pause, PAUSE_MAX)
        else:
            self._planned = now + SILENCE

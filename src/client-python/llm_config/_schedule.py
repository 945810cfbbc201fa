"""The times at which a live configuration reports, without input, output or a clock. All times are seconds."""

from __future__ import annotations

import math
import random
from collections.abc import Mapping
from typing import Any

#: After a change. It is random, as all applications hear of a change at once.
CHANGE_DELAY = (0.25, 1.0)
#: Between two reports that changes cause, so that a burst costs one.
CHANGE_GAP = 5.0
INTERVAL_MIN = 1.0
INTERVAL_MAX = 600.0
PAUSE_FIRST = 1.0
PAUSE_MAX = 30.0
#: After a refusal that the next attempt would get too, as from an older node.
SILENCE = 300.0


class Schedule:
    """Is told of changes, reports and answers, and says when the next report is due. The first is due at once."""

    def __init__(self) -> None:
        self._planned = -math.inf
        self._for_change = math.inf
        self._last_for_change = -math.inf
        self._sent: Mapping[str, Any] = {"revision": 0}
        #: The revision that a node has asked about.
        self.asked = 0
        self._has_failed = False
        self._pause = PAUSE_FIRST

    @property
    def due(self) -> float:
        """The time of the next report. No change shortens the wait after a failure."""
        return self._planned if self._has_failed else min(self._planned, self._for_change)

    def changed(self, now: float, report: Mapping[str, Any]) -> None:
        """This would be the report. A new revision alone waits for the next regular one, unless a node has asked."""
        if self._sent["revision"] >= self.asked:
            report = {**report, "revision": self._sent["revision"]}
        if report != self._sent and self._for_change == math.inf:
            soon = now + random.uniform(*CHANGE_DELAY)
            self._for_change = max(soon, self._last_for_change + CHANGE_GAP)

    def sending(self, now: float, report: Mapping[str, Any]) -> None:
        """This report leaves now."""
        if self._for_change <= now:
            self._last_for_change = now
        self._sent, self._for_change = report, math.inf

    def accepted(self, now: float, interval: float) -> None:
        """The node wants the next one after exactly this interval: it spreads the reports itself."""
        self._planned = now + min(max(interval, INTERVAL_MIN), INTERVAL_MAX)
        self._has_failed, self._pause = False, PAUSE_FIRST

    def failed(self, now: float, status: int | None) -> None:
        """The answer had this status; None without an answer."""
        self._has_failed = True
        if status is None or status == 429 or status >= 500:
            self._planned = now + self._pause
            self._pause = min(2 * self._pause, PAUSE_MAX)
        else:
            self._planned = now + SILENCE

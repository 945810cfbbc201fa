"""Decides whether a live config has kept up with the cluster, even if its process was frozen.

`age` is not enough for this. The monotonic clock may stop during a freeze. Afterward, the watch
delivers old bookmarks from the socket's buffer, which look like new confirmations. A long gap
between two events therefore counts as staleness until the next read from a node.
"""

from __future__ import annotations

import math
import time
from typing import NamedTuple


class Instant(NamedTuple):
    """A point in time on both clocks."""

    monotonic: float
    wall: float

    @classmethod
    def now(cls) -> Instant:
        return cls(time.monotonic(), time.time())

    def since(self, earlier: Instant) -> float:
        return max(self.monotonic - earlier.monotonic, abs(self.wall - earlier.wall))


class Freshness(NamedTuple):
    """The time of the last confirmation, and the longest gap since the last read."""

    confirmed_at: Instant
    longest_gap: float = 0.0

    def after_event(self) -> Freshness:
        now = Instant.now()
        return Freshness(now, max(self.longest_gap, now.since(self.confirmed_at)))

    def is_within(self, max_age: float) -> bool:
        return self.after_event().longest_gap < max_age


NEVER_READ = Freshness(Instant(0.0, 0.0), math.inf)

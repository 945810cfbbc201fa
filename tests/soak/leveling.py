"""Decides whether resource usage has leveled off.

The time after the warm-up is split into an earlier and a later window. Usage is level if the later window exceeds the
earlier window by no more than a tolerance. A longer run therefore detects a slower leak.
"""

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from .samples import Sample

# Idempotency keys expire after ten minutes. The caches and the audit log fill in about the same time.
WARM_UP_SECONDS = 20 * 60
# Each window must span several purges of the Raft log.
RUN_SECONDS_MIN = WARM_UP_SECONDS + 2 * 15 * 60
WINDOW_SAMPLES_MIN = 30


class Resource(NamedTuple):
    column: str
    quantile: float
    relative_tolerance: float
    absolute_tolerance: float
    is_reset_by_restart: bool


RESOURCES = [
    # Memory and disk usage follow a sawtooth. A high quantile tracks the peaks and ignores brief spikes.
    Resource("memory_mib", 0.9, 0.05, 2, is_reset_by_restart=True),
    # Connections move between the nodes after each fault, but only a leak raises the minimum.
    Resource("descriptors", 0.1, 0.1, 2, is_reset_by_restart=True),
    # The tolerance is one segment of the Raft log.
    Resource("disk_mib", 0.9, 0, 8, is_reset_by_restart=False),
]


class Trend(NamedTuple):
    process: str
    resource: str
    verdict: Literal["level", "growing", "too few samples", "not judged"]
    earlier: float | None
    later: float | None
    limit: float | None = None


def trends(samples: Sequence[Sample], seconds: float, steady_node: str) -> Iterator[Trend]:
    is_long_enough = seconds >= RUN_SECONDS_MIN
    start = WARM_UP_SECONDS if is_long_enough else 0
    middle = (start + seconds) / 2

    def usage(process: str, resource: Resource, since: float, until: float) -> float | None:
        window = [sample for sample in samples if sample.process == process and since <= sample.seconds < until]
        values: list[float] = sorted(getattr(sample, resource.column) for sample in window)
        if len(values) < (WINDOW_SAMPLES_MIN if is_long_enough else 1):
            return None
        return values[int(resource.quantile * len(values))]

    for resource in RESOURCES:
        column = resource.column
        for process in dict.fromkeys(sample.process for sample in samples if getattr(sample, column) is not None):
            earlier, later = usage(process, resource, start, middle), usage(process, resource, middle, seconds)
            if not is_long_enough or earlier is None or later is None:
                yield Trend(process, column, "too few samples" if is_long_enough else "not judged", earlier, later)
                continue
            baseline = earlier
            was_restarted = len({sample.pid for sample in samples if sample.process == process}) > 1
            if was_restarted and resource.is_reset_by_restart:
                # A restarted node warms up again, so it can grow to the level of the node that kept running.
                baseline = max(earlier, usage(steady_node, resource, start, middle) or 0)
            limit = baseline * (1 + resource.relative_tolerance) + resource.absolute_tolerance
            yield Trend(process, column, "level" if later <= limit else "growing", earlier, later, limit)

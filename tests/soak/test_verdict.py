"""Tests the verdict with synthetic samples, alerts and faults."""

from collections.abc import Callable

import pytest

from .alerts import Alert, cause
from .faults import Fault
from .leveling import trends
from .samples import Sample
from .summary import Verdict, summarize

Curve = Callable[[int], float]


def series(curve: Curve, process: str = "node-1", minutes: int = 60, restart_at: int = 0) -> list[Sample]:
    """Returns samples in which every resource follows the curve."""
    return [
        Sample(seconds, process, int(seconds >= restart_at), 0, curve(seconds), int(curve(seconds)), curve(seconds))
        for seconds in range(0, minutes * 60, 5)
    ]


def verdicts(samples: list[Sample], process: str = "node-1") -> list[str]:
    """Returns the verdicts for memory, file descriptors and disk usage."""
    return [trend.verdict for trend in trends(samples, 3600, "node-1") if trend.process == process]


@pytest.mark.parametrize(
    ("curve", "expected"),
    [
        pytest.param(lambda seconds: min(seconds, 1100), "level", id="warm-up"),
        pytest.param(lambda seconds: 40 + seconds % 330 / 10, "level", id="sawtooth"),
        pytest.param(lambda seconds: 500 if seconds > 3540 else 50, "level", id="spike"),
        pytest.param(lambda seconds: 40 + seconds / 100, "growing", id="leak"),
        pytest.param(lambda seconds: 40 + seconds % 330 / 10 + seconds / 100, "growing", id="leak-under-sawtooth"),
    ],
)
def test_leveling(curve: Curve, expected: str) -> None:
    assert verdicts(series(curve)) == [expected] * 3


def test_missing_samples_are_not_level() -> None:
    assert verdicts(series(lambda _: 50, minutes=41)) == ["too few samples"] * 3


@pytest.mark.parametrize(
    ("later", "restart_at", "expected"), [(100, 1200, "level"), (150, 1200, "growing"), (100, 0, "growing")]
)
def test_only_a_restarted_node_can_grow_to_the_steady_level(later: int, restart_at: int, expected: str) -> None:
    other = series(lambda seconds: 50 if seconds < 2400 else later, "node-2", restart_at=restart_at)
    assert verdicts(series(lambda _: 100) + other, "node-2") == [expected, expected, "growing"]


@pytest.mark.parametrize(
    ("name", "instance", "seconds", "is_explained"),
    [
        ("NodeDown", "node-2", 1080, True),
        ("NodeDown", "node-2", 990, False),
        ("NodeDown", "node-2", 1300, False),
        ("NodeDown", "node-3", 1080, False),
        ("NodeDown", "node-2", 1410, False),
        ("QuorumLost", "node-2", 1080, False),
        ("NodeRestarting", "node-2", 1500, False),
        ("NodeRestarting", "node-2", 1700, True),
        ("FrequentLeaderChanges", "node-1", 1100, False),
        ("FrequentLeaderChanges", "node-1", 1700, True),
        ("DeploymentStarted", "node-1", 900, False),
        ("UnusualAccessPattern", "node-1", 900, False),
    ],
)
def test_a_cause_must_match_the_alert(name: str, instance: str, seconds: int, is_explained: bool) -> None:
    faults = [Fault("kill", "leader", 2, start, end) for start, end in [(1000, 1100), (1400, 1403), (1600, 1603)]]
    assert (cause(Alert(seconds, name, {"instance": instance}), faults) is not None) == is_explained


@pytest.mark.parametrize(
    ("minutes", "slope", "alert", "errors", "expected"),
    [
        (60, 0, "Watchdog", [], Verdict.PASSED),
        (60, 1, "Watchdog", [], Verdict.FAILED),
        (60, 0, "HighMemory", [], Verdict.FAILED),
        (49, 1, "Watchdog", [], Verdict.INCONCLUSIVE),
        (0, 0, "Watchdog", [], Verdict.INCONCLUSIVE),
        (2, 0, "Watchdog", ["a write was lost"], Verdict.FAILED),
    ],
)
def test_verdict(minutes: int, slope: int, alert: str, errors: list[str], expected: Verdict) -> None:
    usage = trends(series(lambda seconds: 50 + slope * seconds, minutes=minutes), minutes * 60, "node-1")
    verdict, lines = summarize(list(usage), [Alert(10, alert, {})], [], errors)
    assert verdict == expected
    assert any("too short" in line for line in lines) == (minutes < 50)

"""Combines the results into a verdict and formats the summary."""

from collections.abc import Sequence
from enum import IntEnum

from .alerts import Alert, cause
from .faults import Fault
from .leveling import RUN_SECONDS_MIN, Trend


class Verdict(IntEnum):
    """The exit status. argparse uses 2 for invalid arguments."""

    PASSED = 0
    FAILED = 1
    INCONCLUSIVE = 3


def summarize(
    trends: Sequence[Trend], alerts: Sequence[Alert], faults: Sequence[Fault], errors: Sequence[str]
) -> tuple[Verdict, list[str]]:
    failures = list(errors)
    row = "{:<13}{:<11}{:>8}{:>8}{:>8}  {}".format
    lines = [row("RESOURCE", "PROCESS", "EARLIER", "LATER", "LIMIT", "VERDICT")]
    for trend in trends:
        numbers = ("-" if value is None else round(value, 1) for value in (trend.earlier, trend.later, trend.limit))
        lines.append(row(trend.resource, trend.process, *numbers, trend.verdict))
        if trend.verdict in ("growing", "too few samples"):
            failures.append(f"{trend.process} {trend.resource}: {trend.verdict}")

    first_alerts: dict[tuple[str, str | None], Alert] = {}
    for alert in alerts:
        first_alerts.setdefault((alert.name, cause(alert, faults)), alert)
    lines += ["", f"{'ALERT':<24}{'FIRST':>8}  CAUSE"]
    for (name, reason), alert in first_alerts.items():
        lines.append(f"{name:<24}{alert.seconds:>6.0f} s  {reason or 'unexplained'}")
        if reason is None:
            failures.append(f"no fault explains {name} at {alert.seconds:.0f} s: {alert.labels}")

    lines += ["", *(f"error: {failure}" for failure in failures)]
    verdict = Verdict.PASSED
    if all(trend.verdict == "not judged" for trend in trends):
        verdict = Verdict.INCONCLUSIVE
        lines.append(f"The run is too short to judge leveling; run for at least {RUN_SECONDS_MIN // 60} minutes.")
    if failures:
        verdict = Verdict.FAILED
    return verdict, [*lines, verdict.name]

"""A pytest plugin that reports skipped tests to `.ci/stages`. Every pytest configuration file must load it.

Skip a test only if the host can't run it. Don't collect a case that doesn't apply.
"""

from __future__ import annotations

import pytest


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    # Skipped modules, subtests and expected failures are in different categories. With xdist, the controller has the
    # reports of all workers.
    reports = [report for category in terminalreporter.stats.values() for report in category]
    for report in reports:
        if isinstance(report, pytest.TestReport | pytest.CollectReport) and report.skipped:
            reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else "expected to fail"
            terminalreporter.write_line(f"skipped: {report.nodeid}: {reason.removeprefix('Skipped: ')}")

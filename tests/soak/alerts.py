"""Decides whether a firing alert has a cause.

The cluster must tolerate the loss of one node, so no fault explains an alert about errors, quorum or client latency.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from .faults import Fault

SETUP_CAUSES = {
    "Watchdog": "always fires",
    "ConfigurationChanged": "the test writes continuously",
    "AuditLogFull": "the test limits the audit log to 1 MiB",
    "AlertsNotSent": "the test runs no Alertmanager",
}
# The time that Prometheus can take to scrape a recovered node and evaluate the rules.
RESOLVE_SECONDS = 90


class Alert(NamedTuple):
    """One observation of a firing alert."""

    seconds: float
    name: str
    labels: Mapping[str, str]


def cause(alert: Alert, faults: Sequence[Fault]) -> str | None:
    """Returns why the alert is expected at this time. The durations and counts follow monitoring/prometheus/rules."""

    def recent(minutes: int, *actions: str) -> list[Fault]:
        since = alert.seconds - minutes * 60 - RESOLVE_SECONDS
        return [
            fault for fault in faults if fault.action in actions and fault.start <= alert.seconds and fault.end >= since
        ]

    def on_node(fault: Fault) -> bool:
        instance = alert.labels.get("instance")
        return instance in (None, f"node-{fault.node}") or alert.labels.get("peer") == str(fault.node)

    def changes_leader(fault: Fault) -> bool:
        # A restarted follower counts its first leader as a change.
        return fault.role == "leader" or fault.action != "pause"

    match alert.name:
        case "DeploymentStarted" if alert.seconds < 5 * 60 + RESOLVE_SECONDS or recent(10, "kill", "restart"):
            return "a node started"
        case "NodeDown" if any(on_node(fault) and fault.end - fault.start > 45 for fault in recent(0, "kill", "pause")):
            return "a long outage"
        case "NodeRestarting" if sum(map(on_node, recent(15, "kill", "pause", "restart"))) >= 3:
            return "repeated faults on one node"
        case "FrequentLeaderChanges" if (
            sum(map(changes_leader, recent(15, "kill", "pause", "restart", "transfer"))) >= 3
        ):
            return "repeated leader faults"
        case "DiskNotAnswering" | "PeerCommunicationSlow" if any(map(on_node, recent(5, "pause"))):
            return "a paused node"
        case "CPUStarvation" if sum(map(on_node, recent(11, "pause"))) >= 2:
            return "repeated pauses of one node"
        case "SnapshotFailing" if alert.labels.get("op") == "send" and recent(30, "kill", "pause"):
            return "an unavailable follower"
    return SETUP_CAUSES.get(alert.name)

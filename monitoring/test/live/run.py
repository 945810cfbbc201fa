"""Runs the healthy-cluster checks and the fault stages, and tracks the outcome of each expected alert."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from . import guide
from .cluster import Cluster, entry
from .faults import SHORT_STAGES, STAGES, Expected, Fault, Restart
from .load import Load
from .processes import Failure, report, wait_for
from .receiver import Receiver
from .stack import SHIPPED, Stack

# Timeouts. The slowest alert has a 5m range and a 30m `for` duration, which is one minute after
# scaling.
ARRIVAL_SECONDS = 240
RESOLVED_SECONDS = 120
# DeploymentStarted treats a node as new for 5 minutes of wall-clock time, which cannot be scaled.
LATE_SECONDS = 420
QUIET_SECONDS = 240
SETTLE_SECONDS = 15
# How long to watch for alerts after replacing a node. Equivalent to 30 minutes before scaling.
REPLACED_SECONDS = 60
# The receiver that each severity must reach, and the only severity allowed at each restricted
# receiver.
REQUIRED_RECEIVER = {"critical": "pager", "warning": "team", "info": "quiet-hours"}
ALLOWED_SEVERITY = {"pager": "critical"}
# These alerts reflect the host's disk when the nodes don't have dedicated file systems.
HOST_DISK_ALERTS = frozenset({"StorageNearCapacity", "DiskWillFill"})


@dataclass
class Outcome:
    """An expected alert, and when it arrived and was resolved at each receiver."""

    expected: Expected
    fault: Fault
    start: float = 0.0
    start_wall: float = 0.0
    ended: float = 0.0
    labels: dict[str, str] = field(default_factory=dict)
    arrived: dict[str, float] = field(default_factory=dict)
    resolved: dict[str, float] = field(default_factory=dict)
    required_receivers: set[str] = field(default_factory=set)
    skipped: str = ""

    def matches(self, labels: Mapping[str, str]) -> bool:
        wanted = {"severity": self.expected.severity, **self.expected.labels}
        return labels.get("alertname") == self.expected.name and all(
            labels.get(name) == value for name, value in wanted.items()
        )

    @property
    def is_delivered(self) -> bool:
        return bool(self.required_receivers) and self.required_receivers <= self.arrived.keys()

    @property
    def is_resolved(self) -> bool:
        return self.is_delivered and self.arrived.keys() <= self.resolved.keys()

    def problem(self, allow_skips: bool) -> str | None:
        name = f"{self.expected.name} ({self.expected.severity})"
        if self.skipped:
            return None if allow_skips else f"{name} was skipped"
        if not self.is_delivered:
            return f"{name} was not delivered"
        return None if self.is_resolved else f"{name} was not resolved"

    def row(self) -> list[str]:
        def after(times: Iterable[float], since: float) -> str:
            return f"{max(times) - since:.0f}"

        name = self.expected.name
        if self.skipped:
            return [name, self.expected.severity, self.fault.description, "skipped", "", f"needs {self.skipped}"]
        arrived = after(self.arrived.values(), self.start) if self.is_delivered else "MISSING"
        resolved = after(self.resolved.values(), self.ended) if self.is_resolved else "MISSING"
        receivers = " ".join(sorted(self.arrived))
        return [name, self.expected.severity, self.fault.description, arrived, resolved, receivers]


class Run:
    def __init__(
        self, only: frozenset[str], short: bool, cluster: Cluster, load: Load, stack: Stack, receiver: Receiver
    ) -> None:
        self._only, self._short = only, short
        self._cluster, self._load, self._stack, self._receiver = cluster, load, stack, receiver
        stages = SHORT_STAGES if short else STAGES
        self._stages = [[fault(cluster, load, receiver) for fault in stage] for stage in stages]
        if only:
            self._stages = self._select_stages(only)
        self.outcomes = [
            Outcome(expected, fault) for stage in self._stages for fault in stage for expected in fault.expected
        ]
        self.errors: list[str] = []

    def _select_stages(self, only: frozenset[str]) -> list[list[Fault]]:
        known = {e.name for stage in self._stages for f in stage for e in f.expected}
        if unknown := only - known:
            expected = ", ".join(sorted(known))
            raise Failure(f"--only: unknown alerts {', '.join(sorted(unknown))}; expected one of: {expected}")
        selected = [[f for f in stage if any(e.name in only for e in f.expected)] for stage in self._stages]
        return [stage for stage in selected if stage]

    def run_all(self) -> None:
        """Runs all stages and stores the results in `errors` and `outcomes`. A Failure aborts the run."""
        late: list[Outcome] = []
        for index, stage in enumerate(self._stages):
            if index == 0 and not isinstance(stage[0], Restart):
                self._check_healthy_cluster()
            if any(fault.restarts for fault in stage):
                self._wait_resolved(late, LATE_SECONDS)
                late.clear()
            late += self._run_stage(stage)
            if index == 0 and isinstance(stage[0], Restart):
                self._check_healthy_cluster()
        self._wait_resolved(late, LATE_SECONDS)
        if not self._only:
            self._check_dashboards()
            if not self._short:
                self._check_node_replacement()
        self._check_routing()

    def _check_healthy_cluster(self) -> None:
        """Checks that a graceful restart triggers no alerts and that the documented commands work."""
        if self._only:
            return
        if not isinstance(self._stages[0][0], Restart):
            report("gracefully restarting the leader")
            Restart(self._cluster, self._load, self._receiver).begin()
        self._check_no_alerts()
        self._check_rollout_abort()
        report("running the documented commands:")
        self.errors += guide.check(self._cluster)

    def _check_node_replacement(self) -> None:
        """Checks that the documented node replacement procedure triggers no alerts."""
        # The leader counts the nodes that the last fault killed as failed for a while, and the
        # accelerated RestartUnsafe fires within that time.
        fragile = 'llm_config_raft_failure_tolerance == 0 or ALERTS{alertname="RestartUnsafe"}'
        wait_for("the voters to recover", 60, lambda: not self._stack.query(fragile))
        report("replacing a node")
        # Ignore existing alerts, since earlier faults used up the error budgets. The new node also
        # uses the host's disk.
        start, known = time.time(), {labels["alertname"] for labels in self._stack.firing()} | HOST_DISK_ALERTS
        # This alert may still be pending. It takes longer to fire than the replacement lasts.
        known.add("ErrorBudgetBurnSlow")
        old = next(node for node in self._cluster.followers() if node.number > 1)
        new = self._cluster.join()
        commands = guide.block("membership.md", "llm-config cluster replace")
        for before, after in {"10.0.0.4": new.host, "replace 3": f"replace {old.number}"}.items():
            commands = commands.replace(before, after)
        add, replace = commands.strip().splitlines()
        self._load.command(add)
        # The guide updates the targets last, within NodeDown's one-minute delay. That delay is only
        # two seconds here, so update them first.
        self._stack.set_targets([node for node in self._cluster.nodes if node is not old])
        self._load.command(replace)
        time.sleep(REPLACED_SECONDS)
        for notification in self._receiver.notifications():
            is_new = notification.firing and notification.started >= start and notification.alert not in known
            if is_new and notification.severity in ("warning", "critical"):
                self.errors.append(
                    f"unexpected {notification.alert} at {notification.receiver} during node replacement"
                )

    def _check_rollout_abort(self) -> None:
        """Checks that an Alertmanager webhook aborts a rollout with only the `abort` permission."""
        call, path = self._cluster.call, "/api/v1/rollouts/rollouts/greet"
        call("PUT", "/api/v1/auth/roles/alerts", {"grants": [{"actions": ["abort"], "namespaces": ["rollouts"]}]})
        token = call("POST", "/api/v1/auth/tokens", {"name": "alertmanager", "roles": ["alerts"]})
        self._stack.webhook_token.write_text(token["token"])
        call("PUT", entry("rollouts", "greet"), {"value": 1})
        call("POST", f"{path}/start", {"value": 2, "abort_on": [{"alertname": "Abort"}]})
        self._stack.raise_alert("Abort")
        wait_for(
            "the rollout to be aborted",
            30,
            lambda: call("GET", f"{path}?consistency=linearizable")["state"] == "aborted",
        )
        report("rollout aborted by alert")

    def _check_no_alerts(self) -> None:
        """Checks that only Watchdog and informational alerts fire under normal load."""

        ignored = frozenset() if self._cluster.has_volumes else HOST_DISK_ALERTS

        def active_alerts(within: float = 0) -> set[str]:
            """Returns warning and critical alerts. Labels are included to distinguish SLOs and windows."""
            return {
                f"{a['alertname']} ({', '.join(f'{name}={a[name]}' for name in sorted(a) if name != 'alertname')})"
                for a in self._stack.firing(within)
                if a.get("severity") in ("warning", "critical") and a["alertname"] not in ignored
            }

        # After scaling, each second of the preceding restart counts as 30 seconds. Its effects stay
        # in the scaled windows for ten seconds to a few minutes, so alerts may still be firing or
        # pending.
        seconds = 20 if self._short else 60
        quiet_since = time.monotonic()

        def settled() -> bool:
            nonlocal quiet_since
            if active_alerts():
                quiet_since = time.monotonic()
            return time.monotonic() - quiet_since >= SETTLE_SECONDS and not active_alerts(within=seconds)

        try:
            wait_for("startup alerts to resolve", QUIET_SECONDS, settled)
        except Failure as failure:
            raise Failure(f"{failure}: {', '.join(sorted(active_alerts(within=seconds)))}") from failure
        report(f"checking for {seconds}s that only Watchdog and informational alerts fire")
        deadline = time.monotonic() + seconds
        unexpected: set[str] = set()
        while time.monotonic() < deadline:
            unexpected |= active_alerts()
            time.sleep(0.5)
        if unexpected:
            self.errors.append(f"unexpected alerts under normal load: {', '.join(sorted(unexpected))}")
        if not any(
            notification.alert == "Watchdog" and notification.firing for notification in self._receiver.notifications()
        ):
            self.errors.append("Watchdog was not delivered")

    def _run_stage(self, stage: list[Fault]) -> list[Outcome]:
        """Injects faults, waits for their alerts, then removes them. Returns the outcomes that resolve late."""
        running: list[tuple[Fault, list[Outcome]]] = []
        for fault in stage:
            outcomes = [outcome for outcome in self.outcomes if outcome.fault is fault]
            if missing := fault.missing():
                report(f"skipped: {fault.description}: needs {missing}")
                for outcome in outcomes:
                    outcome.skipped = missing
            else:
                running.append((fault, outcomes))
        for fault, outcomes in running:
            # Let earlier alerts clear first. Skip this for DeploymentStarted, which has been firing
            # since startup.
            if not fault.resolves_late:
                self._wait_inactive(fault, outcomes)
        active_faults: list[tuple[Fault, list[Outcome]]] = []
        try:
            for fault, outcomes in running:
                report(f"fault: {fault.description}")
                start, start_wall = time.monotonic(), time.time()
                if fault.resolves_late:
                    # The alert has been firing since the cluster started.
                    start, start_wall = self._cluster.started, start_wall - (start - self._cluster.started)
                for outcome in outcomes:
                    outcome.start, outcome.start_wall = start, start_wall
                fault.begin()
                active_faults.append((fault, outcomes))
            self._wait_for_alerts(active_faults)
        finally:
            for fault, _ in active_faults:
                fault.end()
        done = [outcome for _, outcomes in running for outcome in outcomes]
        late = [outcome for outcome in done if outcome.fault.resolves_late]
        self._wait_resolved([outcome for outcome in done if outcome not in late], RESOLVED_SECONDS)
        for fault, outcomes in running:
            start, ended = outcomes[0].start_wall, outcomes[0].ended
            for notification in self._receiver.notifications():
                new = notification.firing and notification.started >= start and notification.at <= ended
                is_unexpected_page = notification.severity == "critical" and not fault.may_page
                if new and (notification.alert in fault.forbidden or is_unexpected_page):
                    self.errors.append(
                        f"{fault.description}: unexpected {notification.alert} at {notification.receiver}"
                    )
        return late

    def _wait_inactive(self, fault: Fault, outcomes: list[Outcome]) -> None:
        """Waits for related alerts to clear, so that new ones can be attributed to the fault."""
        watched = fault.forbidden | fault.inhibited

        def poll() -> bool:
            firing = self._stack.firing()
            return not any(
                labels["alertname"] in watched or any(outcome.matches(labels) for outcome in outcomes)
                for labels in firing
            )

        try:
            wait_for("related alerts to clear", QUIET_SECONDS, poll, interval=0.5)
        except Failure:
            names = ", ".join(sorted({labels["alertname"] for labels in self._stack.firing()}))
            self.errors.append(f"{fault.description}: alerts were already firing: {names}")

    def _wait_for_alerts(self, active_faults: list[tuple[Fault, list[Outcome]]]) -> None:
        """Removes each fault once its alerts arrive. Faults that time out remain in `active_faults`."""
        deadline = time.monotonic() + ARRIVAL_SECONDS
        while active_faults and time.monotonic() < deadline:
            for fault, outcomes in list(active_faults):
                fault.tick()
                for outcome in outcomes:
                    self._update_outcome(outcome)
                if all(outcome.is_delivered for outcome in outcomes) and self._is_inhibited(fault):
                    for outcome in outcomes:
                        outcome.ended = time.monotonic()
                    active_faults.remove((fault, outcomes))
                    fault.end()
            self._receiver.wait(lambda: False, 0.4)
        for fault, outcomes in active_faults:
            for outcome in outcomes:
                outcome.ended = time.monotonic()
                if not outcome.is_delivered:
                    self._explain(outcome)
            if fault.inhibited and all(outcome.is_delivered for outcome in outcomes):
                self.errors.append(
                    f"{fault.description}: expected an inhibited alert among {', '.join(sorted(fault.inhibited))}"
                )

    def _is_inhibited(self, fault: Fault) -> bool:
        if not fault.inhibited:
            return True
        firing = {labels["alertname"] for labels in self._stack.firing()}
        inhibited = firing & fault.inhibited & self._stack.suppressed()
        if inhibited:
            report(f"  inhibited: {', '.join(sorted(inhibited))}")
        return bool(inhibited)

    def _update_outcome(self, outcome: Outcome) -> None:
        """Updates the outcome from the notifications received so far."""
        was_delivered = outcome.is_delivered
        for notification in self._receiver.notifications():
            if not outcome.matches(notification.labels) or notification.started < outcome.start_wall:
                continue
            if not outcome.required_receivers:
                outcome.labels = dict(notification.labels)
                outcome.required_receivers = self._stack.receivers_for(notification.labels)
                if REQUIRED_RECEIVER[outcome.expected.severity] not in outcome.required_receivers:
                    self.errors.append(
                        f"{notification.alert} is incorrectly routed to {', '.join(outcome.required_receivers)}"
                    )
            if notification.firing:
                outcome.arrived.setdefault(notification.receiver, notification.at)
                outcome.resolved.pop(notification.receiver, None)
            elif notification.receiver in outcome.arrived:
                outcome.resolved[notification.receiver] = notification.at
        if outcome.is_delivered and not was_delivered:
            seconds = max(outcome.arrived.values()) - outcome.start
            report(f"  {outcome.labels['alertname']} ({outcome.expected.severity}) arrived after {seconds:.0f}s")

    def _wait_resolved(self, outcomes: list[Outcome], seconds: float) -> None:
        delivered = [outcome for outcome in outcomes if outcome.is_delivered]

        def poll() -> bool:
            for outcome in delivered:
                self._update_outcome(outcome)
            return all(outcome.is_resolved for outcome in delivered)

        try:
            wait_for("alerts to resolve", seconds, poll, interval=0.4)
        except Failure:
            names = [outcome.expected.name for outcome in delivered if not outcome.is_resolved]
            report(f"  not resolved within {seconds:.0f}s: {', '.join(names)}")
            return
        if delivered:
            report(f"  resolved: {', '.join(outcome.labels['alertname'] for outcome in delivered)}")

    def _explain(self, outcome: Outcome) -> None:
        """Prints the Prometheus and Alertmanager state of an alert that was not delivered."""
        known = self._stack.query(f'ALERTS{{alertname="{outcome.expected.name}"}}')
        report(f"  {outcome.expected.name} ({outcome.expected.severity}) was not delivered within {ARRIVAL_SECONDS}s")
        for series in known[:10]:
            report(f"    Prometheus series: {series['metric']}")
        if outcome.expected.name in self._stack.suppressed():
            report("    inhibited by Alertmanager")

    def _check_routing(self) -> None:
        for notification in self._receiver.notifications():
            only = ALLOWED_SEVERITY.get(notification.receiver)
            if only is not None and notification.severity != only:
                self.errors.append(
                    f"{notification.alert} ({notification.severity}) was incorrectly delivered to {notification.receiver}"
                )

    def _check_dashboards(self) -> None:
        """Checks that every dashboard query returned data at some point during the run."""
        seconds = time.monotonic() - self._cluster.started
        for file in sorted((SHIPPED / "grafana" / "dashboards").glob("*.json")):
            for panel in json.loads(file.read_text())["panels"]:
                for target in panel.get("targets", []):
                    expression = target["expr"].replace("$__rate_interval", "10s")
                    expression = re.sub(r"\$(cluster|instance)", ".+", expression)
                    # Subquery steps are aligned to the clock, so a short run can fall between two
                    # 5m steps.
                    expression = expression.replace(":5m]", ":5s]")
                    if not self._stack.has_data(expression, seconds):
                        self.errors.append(f"{file.stem}, panel '{panel['title']}' has no data: {expression}")

    def table(self) -> str:
        head = ["alert", "severity", "fault", "arrived (s)", "resolved (s)", "receivers"]
        rows = [head, *(outcome.row() for outcome in self.outcomes)]
        widths = [max(len(row[column]) for row in rows) for column in range(len(head))]
        lines = ["  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows]
        lines.insert(1, "  ".join("-" * width for width in widths))
        return "\n".join(lines)

"""Injects one fault at a time, in an order that depends only on the seed."""

import logging
import random
import signal
from dataclasses import dataclass
from typing import Literal

from launcher import Node

from .cluster import SoakCluster
from .schedule import Schedule

Action = Literal["kill", "pause", "restart", "transfer"]
Role = Literal["leader", "follower"]
FAULTS: list[tuple[Action, Role]] = [
    ("kill", "leader"),
    ("kill", "follower"),
    ("pause", "leader"),
    ("pause", "follower"),
    ("restart", "leader"),
    ("restart", "follower"),
    ("transfer", "leader"),
]
# The outages are long enough to trigger an election, a watch failover and the NodeDown alert, respectively.
OUTAGE_SECONDS = [3, 20, 100]


@dataclass
class Fault:
    """An injected fault. Times are in seconds since the start of the test."""

    action: Action
    role: Role
    node: int
    start: float
    end: float = float("inf")


class Injector:
    def __init__(self, cluster: SoakCluster, schedule: Schedule, seed: int, interval_seconds: float) -> None:
        self._cluster, self._schedule, self._random = cluster, schedule, random.Random(seed)
        self._outage_seconds_max = 0.6 * interval_seconds
        self._remaining: list[tuple[Action, Role]] = []
        self.history: list[Fault] = []

    def inject(self) -> None:
        """Injects the next fault and waits for recovery. Every kind of fault occurs once before any repeats."""
        self._remaining = self._remaining or self._random.sample(FAULTS, len(FAULTS))
        action, role = self._remaining.pop()
        outage_seconds = min(self._random.choice(OUTAGE_SECONDS), self._outage_seconds_max)
        cluster, steady_node = self._cluster, self._cluster.steady_node
        nodes = self._random.sample(cluster.nodes, len(cluster.nodes))
        with cluster.fault_lock:
            leader = cluster.leader()
            eligible = [node for node in nodes if node is not steady_node or action == "pause"]
            follower = next(node for node in eligible if node is not leader)
            if action == "transfer":
                # Prefer the steady node, so that leaks in the leader's code accumulate too.
                self._transfer(leader, follower if leader is steady_node else steady_node)
                return
            if role == "leader" and leader not in eligible:
                self._transfer(leader, follower)
                leader = follower
            node = cluster.faulty_node = leader if role == "leader" else follower
        fault = self._record(action, role, node)
        self._interrupt(node, action, outage_seconds)
        node.wait_until_ready()
        fault.end, cluster.faulty_node = self._schedule.elapsed(), None
        logging.info("node %d is ready after %.0f s", node.number, fault.end - fault.start)

    def _interrupt(self, node: Node, action: Action, outage_seconds: float) -> None:
        assert node.runs(), f"node {node.number} exited; see {node.log.name}"
        if action == "pause":
            node.send(signal.SIGSTOP)
            self._schedule.sleep(outage_seconds)
            node.send(signal.SIGCONT)
        elif action == "kill":
            node.kill()
            self._schedule.sleep(outage_seconds)
            node.start()
        else:
            status = node.stop()
            assert status == 0, f"node {node.number} exited with status {status} after SIGTERM"
            node.start()

    def _transfer(self, leader: Node, successor: Node) -> None:
        fault = self._record("transfer", "leader", leader)
        self._cluster.cli(f"cluster transfer-leader --to {successor.number}")
        fault.end = self._schedule.elapsed()

    def _record(self, action: Action, role: Role, node: Node) -> Fault:
        logging.info("fault at %.0f s: %s %s (node %d)", self._schedule.elapsed(), action, role, node.number)
        self.history.append(Fault(action, role, node.number, self._schedule.elapsed()))
        return self.history[-1]

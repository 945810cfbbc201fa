"""Faults and the alerts they must trigger. Each alert must resolve once its fault is removed.

The faults kill, pause and restart processes, fill disks and lower resource limits. No metrics are faked.
"""

from __future__ import annotations

import http.client
import itertools
import signal
import threading
import time
from dataclasses import dataclass, field

from .cluster import RESERVE_MIB, VOLUME_MIB, Cluster, Connection, entry
from .load import Load, Mix, cold_read, hot_read
from .processes import Failure
from .receiver import Receiver

MIB = 1 << 20
# Source address for invalid tokens, so that other clients are not banned.
ATTACKER_ADDRESS = "127.0.0.66"
# The environment used for ConfigurationChanged. The background load writes to a different one.
CHANGED = "staging"


@dataclass(frozen=True)
class Expected:
    """An expected alert, with a subset of its labels."""

    name: str
    severity: str
    labels: dict[str, str] = field(default_factory=dict)


class Fault:
    """A fault that can be injected and removed."""

    description = ""
    expected: tuple[Expected, ...] = ()
    # Alerts that must not be delivered while the fault is active.
    forbidden: frozenset[str] = frozenset()
    # Whether a critical alert may be delivered while the fault is active.
    may_page = True
    # At least one of these alerts must fire and be inhibited by Alertmanager.
    inhibited: frozenset[str] = frozenset()
    # Whether the alert takes minutes to resolve, in which case resolution is checked later.
    resolves_late = False
    # Whether the fault restarts nodes.
    restarts = False

    def __init__(self, cluster: Cluster, load: Load, receiver: Receiver) -> None:
        self.cluster, self.load, self.receiver = cluster, load, receiver

    def missing(self) -> str | None:
        """Returns the host prerequisite that is missing, if any."""
        return None

    def begin(self) -> None:
        raise NotImplementedError

    def tick(self) -> None:
        """Called about twice a second while waiting for the alerts."""

    def end(self) -> None:
        raise NotImplementedError


def _alert(name: str, severity: str, **labels: str) -> tuple[Expected, ...]:
    return (Expected(name, severity, labels),)


class Restart(Fault):
    description = "cluster start and leader restart"
    expected = _alert("DeploymentStarted", "info")
    resolves_late = True

    def begin(self) -> None:
        node = self.cluster.leader()
        status = node.stop()
        if status != 0:
            raise Failure(f"node {node.number} exited with status {status}")
        # Wait for the remaining nodes to elect a new leader.
        self.cluster.leader()
        node.start()
        node.wait_until_ready()

    def end(self) -> None:
        """Does nothing, since a restart needs no cleanup."""


class Spike(Fault):
    description = "read traffic spike"
    expected = _alert("UnusualAccessPattern", "info")

    def begin(self) -> None:
        self._end = self.load.add_load(hot_read, rate=360, threads=9)

    def end(self) -> None:
        self._end()


class ClientRejectsValue(Fault):
    description = "client rejects a value"
    expected = _alert("ClientsRefuse", "warning")
    _PATH = "/api/v1/clients/shop%2Fassistant/refusing"

    def begin(self) -> None:
        body = {"name": "chat", "cluster": "", "revision": 1, "problem": "limit: expected a number"}
        self.cluster.call("PUT", self._PATH, body)

    def end(self) -> None:
        self.cluster.call("DELETE", self._PATH)


class Change(Fault):
    description = f"entry changed in {CHANGED}"
    expected = _alert("ConfigurationChanged", "info", environment=CHANGED)

    def begin(self) -> None:
        body = {"env": CHANGED, "value": time.time(), "comment": "trigger ConfigurationChanged"}
        self.cluster.call("PUT", entry("shop/assistant", "limit"), body)

    def end(self) -> None:
        """Does nothing, since the alert resolves on its own."""


class FailingReceiver(Change):
    description = "`log` receiver rejects notifications"
    expected = _alert("NotificationsFailing", "critical")

    def begin(self) -> None:
        self.receiver.failing_receiver = "log"

    def tick(self) -> None:
        """Keeps an alert firing so that Alertmanager keeps retrying."""
        super().begin()

    def end(self) -> None:
        self.receiver.failing_receiver = ""


class InvalidTokens(Fault):
    description = "requests with invalid tokens"
    expected = _alert("AuthenticationFailures", "warning")

    def begin(self) -> None:
        self._guesses = itertools.count(10**31)

    def tick(self) -> None:
        for node in [*self.cluster.nodes, *self.cluster.nodes]:
            # Use a new token each time, because repeating the same token doesn't trigger a ban.
            connection = self.cluster.connection(node, token=str(next(self._guesses)), source=ATTACKER_ADDRESS)
            # Banned addresses still receive a response.
            _expect_denied(connection, "GET", entry("shop/assistant", "model/0"), None)
            connection.close()

    def end(self) -> None:
        """Does nothing, since the ban expires a few seconds after the last request."""


class Denials(Fault):
    description = "writes with a viewer token"
    expected = _alert("PermissionDenialSpike", "warning")

    def begin(self) -> None:
        token = self.cluster.call("POST", "/api/v1/auth/tokens", {"name": "live-test-viewer", "roles": ["viewer"]})
        self._id = token["id"]
        self._connections = itertools.cycle(
            self.cluster.connection(node, token=token["token"]) for node in self.cluster.nodes
        )

    def tick(self) -> None:
        body = {"env": "production", "value": 1}
        for _ in range(12):
            # The new token may not have replicated to this node yet.
            _expect_denied(next(self._connections), "PUT", entry("shop/assistant", "x"), body)

    def end(self) -> None:
        self.cluster.call("DELETE", f"/api/v1/auth/tokens/{self._id}")


class Disk(Fault):
    """Fills followers' disks."""

    disks = 1
    free_ratio = 0.0
    mix = Mix()

    def missing(self) -> str | None:
        return None if self.cluster.has_volumes else "a dedicated file system (root)"

    def begin(self) -> None:
        self.volumes = [node.volume for node in self.cluster.followers()[-self.disks :] if node.volume]
        self.load.mix = self.mix
        self.tick()

    def tick(self) -> None:
        # Readjust the free space, since the nodes keep writing.
        for volume in self.volumes:
            volume.set_free_space(int(self.free_ratio * VOLUME_MIB * MIB))

    def end(self) -> None:
        for volume in self.volumes:
            volume.remove_ballast()
        self.load.mix = Mix()


class DiskNearlyFull(Disk):
    description = "disk 87% full"
    expected = _alert("StorageNearCapacity", "warning")
    free_ratio = 0.13


class DiskAlmostFull(Disk):
    description = "disk 92% full"
    expected = _alert("StorageNearCapacity", "critical")
    forbidden = frozenset({"StorageFailure"})
    free_ratio = 0.08


class DiskFull(Disk):
    """Makes all writes fail under a read-heavy workload."""

    description = "two disks full, 3% of requests are writes"
    disks = 2
    expected = (Expected("HighErrorRate", "critical", {"group": "writes"}), Expected("StorageFailure", "critical"))
    inhibited = frozenset({"StorageNearCapacity"})
    forbidden = frozenset({"NodeDown", "ServiceDown"})
    free_ratio = 0.6 * RESERVE_MIB / VOLUME_MIB
    mix = Mix(writes=0.03)


class DiskHangs(Fault):
    """Stalls the disk, but not for long enough to make the node exit."""

    description = "follower syncs take 20s"
    expected = _alert("DiskNotAnswering", "critical")
    forbidden = frozenset({"ServiceDown", "QuorumLost"})

    def missing(self) -> str | None:
        return None if self.cluster.nodes[0].syncs else "a C compiler"

    def begin(self) -> None:
        self.node = self.cluster.followers()[-1]
        assert self.node.syncs is not None
        self.node.syncs.delay(20)

    def end(self) -> None:
        """Removes the delay. A sync that is already in progress is still delayed."""
        assert self.node.syncs is not None
        self.node.syncs.delay(0)


class ColdCache(Spike):
    description = "working set larger than the cache"
    expected = (Expected("LowCacheHitRate", "warning"), Expected("CacheEvictionHigh", "info"))

    def begin(self) -> None:
        self._end = self.load.add_load(cold_read, rate=150, threads=6)


class CpuLimit(Spike):
    """Limits the CPU of a node and floods it with reads."""

    description = "node limited to 0.3 cores under load"
    expected = _alert("HighCPU", "warning")

    def missing(self) -> str | None:
        return None if self.cluster.nodes[0].group else "a `cpu` cgroup (root)"

    def begin(self) -> None:
        self.node = self.cluster.followers()[0]
        assert self.node.group is not None
        # With less, a debug build takes longer to respond than the shortened scrape timeout.
        self.node.group.limit(30_000)
        self._end = self.load.add_load(hot_read, rate=1000, threads=8, only=self.node)

    def end(self) -> None:
        assert self.node.group is not None
        self.node.group.limit(None)
        super().end()


class Memory(Fault):
    """Moves a node into a cgroup whose memory limit is just above the node's current usage.

    Existing memory stays charged to the previous cgroup, so nothing is reclaimed or OOM-killed. The node still reports
    the same usage ratio as it would on an undersized host.
    """

    usage_ratio = 0.0

    def __init__(self, cluster: Cluster, load: Load, receiver: Receiver) -> None:
        super().__init__(cluster, load, receiver)
        name = type(self).__name__
        self._tight, self._home = (cluster.groups.create("memory", f"{name}-{group}") for group in ("tight", "home"))

    def missing(self) -> str | None:
        return None if self._tight and self._home else "a `memory` cgroup (root)"

    def begin(self) -> None:
        assert self._tight is not None
        self.node = self.cluster.followers()[0]
        self.tick()
        self._tight.add_process(self.node.pid)

    def tick(self) -> None:
        # Readjust the limit as the process's memory usage changes.
        assert self._tight is not None
        self._tight.limit(int(self.node.resident_bytes() / self.usage_ratio))

    def end(self) -> None:
        assert self._home is not None
        self._home.add_process(self.node.pid)


class MemoryHigh(Memory):
    description = "memory at 87.5% of the limit"
    expected = _alert("HighMemory", "warning")
    forbidden = frozenset({"OutOfMemory"})
    usage_ratio = 0.875


class MemoryExhausted(Memory):
    description = "memory at 97.5% of the limit"
    expected = _alert("OutOfMemory", "critical")
    usage_ratio = 0.975


class SlowLeader(Fault):
    """Pauses the leader repeatedly, each time too briefly to trigger an election."""

    description = "leader paused two thirds of the time"
    expected = (Expected("HighLatency", "warning"), Expected("CPUStarvation", "warning"))
    forbidden = frozenset({"ServiceDown"})
    stopped_seconds, running_seconds = 0.33, 0.14

    def begin(self) -> None:
        self.load.mix = Mix(writes=0.3, linearizable=0.4)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._pause_loop, name="slow-leader", daemon=True)
        self._thread.start()

    def _pause_loop(self) -> None:
        while not self._stop.is_set():
            # Look up the leader periodically, since it can change on a busy host.
            try:
                leader = self.cluster.leader(seconds=5)
            except Failure:
                continue
            for _ in range(5):
                leader.send(signal.SIGSTOP)
                try:
                    self._stop.wait(self.stopped_seconds)
                finally:
                    leader.send(signal.SIGCONT)
                if self._stop.wait(self.running_seconds):
                    return

    def end(self) -> None:
        self._stop.set()
        self._thread.join(timeout=20)
        self.load.mix = Mix()


class StuckFollower(Fault):
    """Drains the node in advance, because the accelerated rules count three seconds of errors as 90."""

    description = "one follower stops applying writes"
    expected = _alert("ReplicationLag", "warning")
    forbidden = frozenset({"NodeDown", "NodeHasNoLeader", "RestartUnsafe"})
    may_page = False

    def begin(self) -> None:
        self.node = self.cluster.followers()[-1]
        self.load.drained = self.node
        time.sleep(1)  # Let requests in flight finish.
        self.node.apply_gate.touch()

    def end(self) -> None:
        self.node.apply_gate.unlink()
        self.node.wait_until_ready()
        self.load.drained = None


class StuckCluster(Fault):
    """Allows HighErrorRate, whose accelerated rule can fire before the nodes detect the stall.

    prometheus/tests/stalls.yml checks that only QuorumLost pages at normal speed.
    """

    description = "all nodes stop applying writes"
    expected = _alert("QuorumLost", "critical")
    forbidden = frozenset({"ServiceDown", "NodeDown", "DiskNotAnswering"})

    def begin(self) -> None:
        for node in self.cluster.nodes:
            node.apply_gate.touch()

    def end(self) -> None:
        for node in self.cluster.nodes:
            node.apply_gate.unlink()
        self.cluster.leader(seconds=60)


class MissingStartupFile(Fault):
    description = "follower's state pointer file removed"
    expected = _alert("RestartUnsafe", "warning")
    forbidden = frozenset({"NodeDown", "MasterKeyMissing"})
    may_page = False

    def begin(self) -> None:
        self._file = self.cluster.followers()[-1].state_pointer
        self._moved = self._file.rename(self._file.with_suffix(".moved"))

    def end(self) -> None:
        self._moved.rename(self._file)


class Kill(Fault):
    restarts = True
    description = "one node killed"
    expected = _alert("NodeDown", "warning")
    forbidden = frozenset({"ServiceDown", "QuorumLost", "HighErrorRate"})
    count = 1

    def begin(self) -> None:
        self.killed = self.cluster.followers()[: self.count]
        for node in self.killed:
            node.kill()

    def end(self) -> None:
        for node in self.killed:
            node.start()
        for node in self.killed:
            node.wait_until_ready()


class Partition(Fault):
    description = "full network partition"
    expected = _alert("QuorumLost", "critical")
    forbidden = frozenset({"ServiceDown", "NodeDown"})

    def begin(self) -> None:
        self.cluster.send_to_relay("cut")

    def end(self) -> None:
        self.cluster.send_to_relay("join")
        self.cluster.leader(seconds=60)


class KillMajority(Kill):
    description = "two of three nodes killed"
    expected = _alert("ServiceDown", "critical")
    inhibited = frozenset({"HighErrorRate", "LowSuccessRate"})
    forbidden = frozenset({"QuorumLost", "HighErrorRate", "ElevatedErrorRate", "LowSuccessRate", "HighLatency"})
    count = 2


def _expect_denied(connection: Connection, method: str, path: str, body: object) -> None:
    try:
        status = connection.call(method, path, body).status
    except (OSError, http.client.HTTPException):
        return  # A concurrent fault may have broken the connection.
    if status not in (401, 403):
        raise Failure(f"{method} {path}: expected 401 or 403, got {status}")


# Stages run in order. Faults within a stage are independent and run concurrently.
STAGES: list[list[type[Fault]]] = [
    [Restart],
    [Spike],
    # These must not page, so they run before other faults use up the error budgets.
    [MissingStartupFile],
    [StuckFollower],
    [Change, ClientRejectsValue, InvalidTokens, Denials, MemoryHigh, DiskNearlyFull],
    [ColdCache, MemoryExhausted, DiskAlmostFull],
    [CpuLimit],
    [SlowLeader],
    [DiskFull],
    [DiskHangs],
    [FailingReceiver],
    [Kill],
    [StuckCluster],
    [Partition],
    [KillMajority],
]
SHORT_STAGES: list[list[type[Fault]]] = [
    [Change, ClientRejectsValue, InvalidTokens, Denials, DiskNearlyFull],
    [Kill],
    [KillMajority],
]

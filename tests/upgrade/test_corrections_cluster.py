"""Runbooks for which 0.4's result was right, and which a 0.5 correction in "Cluster and health" could have changed.

Each test runs with 0.4's binaries, which proves that the expected result is the released one, and with the current
binaries. If a setup can't be told apart from the fault that 0.5 corrected, its test states both results.
"""

import base64
import json
import os
import secrets
import shutil
import signal
import struct
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from http.client import HTTPException
from pathlib import Path
from typing import Any, NamedTuple
from urllib.error import HTTPError

import pytest
from launcher import ROOT, Cluster, Node, Ports, clean_environment, cli, free_ports, private_file, server, until
from released import V0_4, V0_5
from rolling import metrics, restart

HOUR_SECONDS = 3_600
DAY_SECONDS = 24 * HOUR_SECONDS


class Build(NamedTuple):
    server: Path
    cli: Path
    tree: Path

    @property
    def is_current(self) -> bool:
        return self.tree == ROOT

    def cluster(self, directory: Path, *options: str, count: int = 3, auth: bool = False) -> Cluster:
        cluster = Cluster(directory, *options, count=count, auth=auth)
        for node in cluster.nodes:
            node.command[0] = str(self.server)
        return cluster

    def run(self, cluster: Cluster, line: str) -> str:
        """Runs a CLI command against the running nodes, and returns its stdout."""
        endpoints = ",".join(node.address for node in cluster.nodes if node.runs())
        env = clean_environment() | {"LLM_CONFIG_FILE": str(cluster.directory / "no-contexts")}
        command = [str(self.cli), f"--endpoints={endpoints}", "--timeout=60", *line.split()]
        result = subprocess.run(command, cwd=cluster.directory, env=env, capture_output=True, text=True, check=False)
        assert result.returncode == 0, f"{line}:\n{result.stdout}{result.stderr}"
        return result.stdout.strip()


BUILDS = [Build(V0_4.server, V0_4.cli, V0_4.tree), Build(server(), cli(), ROOT)]
pytestmark = pytest.mark.parametrize("build", BUILDS, ids=["0.4", "current"])


def put(node: Node, value: object, key: str = "model") -> Any:
    """Writes a value, and retries as a client does during an election."""
    return json.loads(until(lambda: node.request("PUT", f"/api/v1/configs/shop/{key}", {"value": value}), "a write"))


def get(node: Node, consistency: str = "linearizable") -> Any:
    path = f"/api/v1/configs/shop/model?consistency={consistency}"
    return json.loads(until(lambda: node.request("GET", path), "a read"))["value"]


def followers(cluster: Cluster) -> list[Node]:
    leader = cluster.leader()
    return [node for node in cluster.nodes if node is not leader]


def members(node: Node) -> Any:
    return json.loads(until(lambda: node.request("GET", "/api/v1/cluster"), "the members"))["members"]


def voters(node: Node) -> list[int]:
    return [member["id"] for member in members(node) if member["role"] != "learner"]


def make_certificates(directory: Path, *options: str) -> Path:
    subprocess.run([ROOT / "cluster/tls/make-test-ca.sh", directory, *options], check=True, capture_output=True)
    return directory


@contextmanager
def writing(node: Node) -> Iterator[None]:
    done = threading.Event()

    def write() -> None:
        while not done.wait(0.02):
            with suppress(OSError, HTTPException):
                node.request("PUT", "/api/v1/configs/load/key", {"value": time.time()}, timeout=2)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        done.set()
        writer.join()


@contextmanager
def with_standby(build: Build, directory: Path, *options: str) -> Iterator[Cluster]:
    """Starts the voters 1 to 3, and the standby 4."""
    token = private_file(directory / "join-token", secrets.token_hex(24))
    options = (f"--join-token-file={token}", *options)
    with build.cluster(directory, *options) as cluster:
        build.run(cluster, "cluster resize 3")
        host = cluster.nodes[0].host
        options = (*options, "--auth=off", "--join=" + ",".join(node.url for node in cluster.nodes))
        standby = Node(4, host, Ports(*free_ports(4, host)), directory / "node-4", directory / "node-4.log", options)
        standby.command[0] = str(build.server)
        cluster.nodes.append(standby)
        cluster.start()
        until(lambda: members(cluster.leader())[-1].get("learner_state") == "standby", "node 4 is a standby")
        yield cluster


class Machine:
    """Shifts one node's clock or slows its disk, with the fault tests' library. Create it before the node starts."""

    def __init__(self, node: Node, library: Path) -> None:
        self._page = node.data.with_suffix(".page")
        self._page.write_bytes(bytes(4_096))
        variables = [f"LD_PRELOAD={library}", f"LCJL_SHIM={self._page}", f"LCJL_DATA={node.data}"]
        node.command[:0] = ["env", *variables]

    def set(self, hours_ahead: int = 0, sync_ms: int = 0) -> None:
        with self._page.open("r+b") as page:
            page.write(struct.pack("=qq", hours_ahead * HOUR_SECONDS * 10**9, sync_ms * 1_000))


@pytest.fixture(scope="module")
def shim(tmp_path_factory: pytest.TempPathFactory) -> Path:
    library = tmp_path_factory.mktemp("shim") / "shim.so"
    flags = ["-shared", "-fPIC", '-DORIGINAL_VALUE="a"', '-DALTERED_VALUE="b"']
    subprocess.run(["cc", *flags, ROOT / "jepsen-lite/lab/shim.c", "-o", library], check=True)
    return library


def cluster_hours_ahead(node: Node) -> int:
    """Returns how far a new write's timestamp is ahead of the real time."""
    written_at = datetime.fromisoformat(put(node, time.time())["updated_at"].replace("Z", "+00:00"))
    return round((written_at.timestamp() - time.time()) / HOUR_SECONDS)


def clock_hours_ahead(node: Node) -> int:
    return round(metrics(node, "llm_config_clock_ahead_seconds")[0] / HOUR_SECONDS)


def test_deleting_entries_frees_a_full_cluster(build: Build, tmp_path: Path) -> None:
    with build.cluster(tmp_path, count=1) as cluster:
        stored: list[str] = []

        def store() -> bool:
            path = f"configs/bulk/{len(stored)}"
            try:
                cluster.call("PUT", path, {"value": base64.b64encode(os.urandom(600_000)).decode()})
            except HTTPError as error:
                if "STORAGE_FULL" not in error.reason:
                    raise
                return False
            stored.append(path)
            return True

        # Set the quota afterward, because a node that reaches it first frees its log, and then continues.
        while len(stored) < 90:
            assert store()
        (node,) = cluster.nodes
        node.command.append("--storage-quota=64MiB")
        restart(node, build.server)
        until(lambda: not store(), "the cluster is full")

        for path in stored[30:]:
            cluster.call("DELETE", path)
        until(store, "writes resume without a manual compaction")


def test_finalize_right_after_the_last_restart(build: Build, tmp_path: Path) -> None:
    # The current CLI is newer than all of these nodes, and compares their versions.
    with BUILDS[0].cluster(tmp_path) as cluster:
        for node in cluster.nodes:
            restart(node, V0_5.server)
        build.run(cluster, "cluster finalize --yes")
        assert metrics(cluster.leader(), "llm_config_format_active") == [8]


def test_data_directory_is_moved_behind_a_symlink(build: Build, tmp_path: Path) -> None:
    with build.cluster(tmp_path) as cluster, writing(cluster.leader()):
        for node in cluster.nodes:
            node.data.symlink_to(node.data.rename(node.data.with_suffix(".moved")))
        put(cluster.nodes[0], "after the move")
        assert all(node.runs() for node in cluster.nodes)
        cluster.kill()
        cluster.start()
        assert [get(node) for node in cluster.nodes] == ["after the move"] * 3


def test_all_disks_are_reverted_together(build: Build, tmp_path: Path) -> None:
    with build.cluster(tmp_path) as cluster:
        put(cluster.nodes[0], "before")
        # The nodes stop one at a time, so their snapshots have different log positions.
        with writing(cluster.nodes[2]):
            for node in cluster.nodes:
                node.stop()
                shutil.copytree(node.data, node.data.with_suffix(".snapshot"))
        cluster.start()
        put(cluster.nodes[0], "after")
        cluster.kill()
        for node in cluster.nodes:
            shutil.rmtree(node.data)
            node.data.with_suffix(".snapshot").rename(node.data)
        cluster.start()
        assert [get(node) for node in cluster.nodes] == ["before"] * 3


def test_voter_is_rebooted_beside_a_standby(build: Build, tmp_path: Path) -> None:
    with with_standby(build, tmp_path, "--dead-voter-timeout=24h") as cluster:
        restart(cluster.nodes[0], build.server)
        put(cluster.nodes[0], "after the reboot")
        # SIGTERM doesn't say whether the machine will return.
        assert voters(cluster.leader()) == ([2, 3, 4] if build.is_current else [1, 2, 3])


def test_stopped_voter_is_replaced_with_the_standby(build: Build, tmp_path: Path) -> None:
    with with_standby(build, tmp_path) as cluster:
        cluster.nodes[0].stop()
        put(cluster.nodes[1], "after the stop")
        # The second command is the retry that the guide allows.
        for _ in range(2):
            build.run(cluster, "cluster replace 1 --with 4")
        leader = cluster.leader()
        assert [member["id"] for member in members(leader)] == voters(leader) == [2, 3, 4]


def test_idle_cluster_passes_health_checks_after_an_outage(build: Build, tmp_path: Path) -> None:
    with build.cluster(tmp_path) as cluster:
        leader = cluster.leader()
        frozen = followers(cluster)
        for node in frozen:
            node.send(signal.SIGSTOP)
        with pytest.raises(HTTPError):
            leader.request("PUT", "/api/v1/configs/shop/model", {"value": "stalled"})
        for node in frozen:
            node.send(signal.SIGCONT)
        # A load balancer sends no writes until a check passes, so recovery must not depend on one.
        until(lambda: all(node.request("GET", "/health") for node in cluster.nodes), "every node is healthy")
        assert metrics(cluster.leader(), "llm_config_raft_has_quorum") == [1]


def test_leadership_moves_to_a_resumed_node_once_it_is_ready(build: Build, tmp_path: Path) -> None:
    with build.cluster(tmp_path) as cluster:
        leader = cluster.leader()
        node = followers(cluster)[0]
        with writing(leader):
            node.send(signal.SIGSTOP)
            until(lambda: 0 in metrics(leader, "llm_config_raft_peer_reachable"), "the leader misses the node")
            node.send(signal.SIGCONT)
            node.wait_until_ready()
            until(lambda: 0 not in metrics(leader, "llm_config_raft_peer_reachable"), "the leader reaches the node")
            build.run(cluster, f"cluster transfer-leader --to {node.number}")
        until(lambda: node.passes("leader"), "the node leads")


def test_ready_node_has_the_writes_from_its_downtime(build: Build, tmp_path: Path) -> None:
    with build.cluster(tmp_path) as cluster:
        leader = cluster.leader()
        node = followers(cluster)[0]
        put(node, "first")
        node.stop()
        for number in range(10):
            put(leader, "x" * 500_000, f"large-{number}")
        put(leader, "last")
        cluster.start()
        assert get(node, "cached") == "last"


def test_cluster_time_follows_corrected_clocks_with_a_voter_down(build: Build, tmp_path: Path, shim: Path) -> None:
    cluster = build.cluster(tmp_path)
    machines = [Machine(node, shim) for node in cluster.nodes]
    with cluster:
        assert cluster_hours_ahead(cluster.nodes[0]) == 0
        cluster.nodes[2].kill()
        # The host was suspended for two hours, and NTP steps its virtual machines.
        for machine in machines:
            machine.set(hours_ahead=2)
        until(lambda: cluster_hours_ahead(cluster.nodes[0]) == 2, "writes have the new time")
        until(lambda: [clock_hours_ahead(node) for node in cluster.nodes[:2]] == [0, 0], "no clock is reported")


def test_two_voters_start_and_one_clock_is_behind(build: Build, tmp_path: Path, shim: Path) -> None:
    cluster = build.cluster(tmp_path)
    machines = [Machine(node, shim) for node in cluster.nodes]
    correct, slow, _ = cluster.nodes
    with cluster:
        # The slow node misses a write, so that only the other one can win the election.
        slow.kill()
        put(correct, "before the outage")
        cluster.kill()
        # Two hours later, one machine resumes with the time at which it stopped.
        machines[0].set(hours_ahead=2)
        correct.start()
        slow.start()
        # To the nodes, this looks like a leader whose clock is two hours ahead.
        assert cluster_hours_ahead(correct) == (0 if build.is_current else 2)


def test_only_the_wrong_clock_is_reported(build: Build, tmp_path: Path, shim: Path) -> None:
    cluster = build.cluster(tmp_path)
    machines = [Machine(node, shim) for node in cluster.nodes]
    with cluster:
        put(cluster.nodes[0], "before the outage")
        cluster.kill()
        # The earliest clock is each node's first guess, until the other two outvote it.
        for machine, hours in zip(machines, [2, 2, 0], strict=True):
            machine.set(hours_ahead=hours)
        cluster.start()
        until(lambda: [clock_hours_ahead(node) for node in cluster.nodes] == [0, 0, -2], "only node 3 is reported")
        assert cluster_hours_ahead(cluster.nodes[0]) == 2


def test_read_replica_breaks_a_tie_between_two_clocks(build: Build, tmp_path: Path, shim: Path) -> None:
    cluster = build.cluster(tmp_path)
    machines = [Machine(node, shim) for node in cluster.nodes]
    with cluster:
        build.run(cluster, "cluster demote 3 --read-replica")
        cluster.kill()
        for machine, hours in zip(machines, [2, 0, 2], strict=True):
            machine.set(hours_ahead=hours)
        cluster.start()
        # Node 2 is two hours behind. Since 0.5, the voters ignore the replica's clock and use the earlier one.
        expected = [2, 0] if build.is_current else [0, -2]
        until(lambda: [clock_hours_ahead(node) for node in cluster.nodes[:2]] == expected, "one voter is reported")
        assert cluster_hours_ahead(cluster.nodes[0]) == (0 if build.is_current else 2)


def test_leader_of_two_voters_moves_to_another_address(build: Build, tmp_path: Path) -> None:
    with build.cluster(tmp_path, count=2) as cluster:
        node = cluster.leader()
        (other,) = followers(cluster)
        # Only the node with the longer log can win the next election.
        other.kill()
        with suppress(OSError):
            node.request("PUT", "/api/v1/configs/shop/model", {"value": "pending"}, timeout=1)
        node.kill()
        address = f"{node.host}:{free_ports(1, node.host)[0]}"
        node.command = [option for option in node.command if not option.startswith("--raft-addr")]
        node.command += [f"--raft-addr={address}", f"--advertise-raft={address}"]
        cluster.start()
        until(lambda: address in build.run(cluster, "cluster list"), "the new address is registered")
        put(other, "after the move")
        assert get(node) == "after the move"


def test_frozen_leader_is_replaced_although_all_disks_are_slow(build: Build, tmp_path: Path, shim: Path) -> None:
    cluster = build.cluster(tmp_path)
    machines = [Machine(node, shim) for node in cluster.nodes]
    with cluster:
        for machine in machines:
            machine.set(sync_ms=250)
        leader = cluster.leader()
        follower = followers(cluster)[0]
        # Slow syncs and large writes both extend the deadlines.
        for number in range(3):
            put(leader, "x" * 200_000, f"large-{number}")
        leader.send(signal.SIGSTOP)
        until(lambda: any(node.passes("leader") for node in cluster.nodes if node is not leader), "a failover", 30)
        put(follower, "after the failover")
        leader.send(signal.SIGCONT)
        assert get(leader) == "after the failover"


def test_ca_is_rotated_in_three_steps(build: Build, tmp_path: Path) -> None:
    # Both CAs have the same name, and the old one is about to expire.
    old, new, live = tmp_path / "old", make_certificates(tmp_path / "new", "--days", "90"), tmp_path / "live"
    make_certificates(old, "--days", "2")
    shorten = ["openssl", "x509", "-in", old / "ca.pem", "-signkey", old / "ca-key.pem", "-days", "2"]
    (old / "ca.pem").write_bytes(subprocess.run(shorten, check=True, capture_output=True).stdout)
    shutil.copytree(old, live)
    files = {"cert": "peer.pem", "key": "peer-key.pem", "ca": "ca.pem"}
    options = [f"--raft-tls-{name}={live / file}" for name, file in files.items()]
    with build.cluster(tmp_path, *options, count=2) as cluster:

        def install(contents: dict[str, str]) -> None:
            def reloads() -> list[float]:
                return [sum(metrics(node, r'tls_reloads_total(?={[^}]*result="ok")')) for node in cluster.nodes]

            before = reloads()
            for name, text in contents.items():
                (live / name).write_text(text)
            until(lambda: all(now > then for now, then in zip(reloads(), before, strict=True)), "every node reloads")

        def days_left() -> int:
            expiry = min(metrics(cluster.nodes[0], "tls_certificate_expiry_timestamp_seconds"))
            return round((expiry - time.time()) / DAY_SECONDS)

        install({"ca.pem": (old / "ca.pem").read_text() + (new / "ca.pem").read_text()})
        assert days_left() == 2
        install({name: (new / name).read_text() for name in ("peer.pem", "peer-key.pem")})
        until(lambda: days_left() == 90, "the old CA raises no alert, although it is still trusted")
        install({"ca.pem": (new / "ca.pem").read_text()})
        restart(cluster.nodes[0], build.server)
        put(cluster.nodes[0], "after the rotation")

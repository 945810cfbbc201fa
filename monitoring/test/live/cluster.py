"""A three-node cluster. Each node is a process that listens on the default ports of its own loopback address."""

from __future__ import annotations

import http.client
import json
import os
import secrets
import subprocess
import sys
import time
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import launcher

from .machine import ControlGroup, ControlGroups, Syncs, Volume
from .processes import Failure, in_use, report, wait_for

PORTS = launcher.Ports(http=8080, metrics=9090, grpc=50051, raft=50061)
# Nodes reclaim space when less than twice the reserve is free, which would undo a disk fault. Keep
# 15% of the volume above that threshold.
VOLUME_MIB = 512
# Space that a node reserves for its own files while it rejects writes.
RESERVE_MIB = 32
# The minimum cache size, which a few thousand entries are enough to overflow.
CACHE = "1MiB"
BAN_SECONDS = 10


@dataclass(frozen=True)
class Reply:
    status: int
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


class Connection:
    """A persistent HTTP connection that reconnects after errors. Not thread-safe."""

    def __init__(self, host: str, port: int, token: str = "", source: str = "", timeout: float = 5) -> None:
        self._connection = http.client.HTTPConnection(
            host, port, timeout=timeout, source_address=(source, 0) if source else None
        )
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}

    def call(self, method: str, path: str, body: object = None) -> Reply:
        """Sends a request. Raises OSError or HTTPException if there is no response."""
        headers = dict(self._headers)
        payload = None
        if body is not None:
            headers["Content-Type"] = "application/json"
            payload = json.dumps(body)
        try:
            self._connection.request(method, path, body=payload, headers=headers)
            response = self._connection.getresponse()
            return Reply(response.status, response.read())
        except BaseException:
            self._connection.close()
            raise

    def close(self) -> None:
        self._connection.close()


def get_json(url: str, seconds: float = 10) -> Any:
    """Fetches a loopback URL and parses the response as JSON."""
    host, _, path = url.removeprefix("http://").partition("/")
    name, _, port = host.partition(":")
    with closing(Connection(name, int(port), timeout=seconds)) as connection:
        reply = connection.call("GET", f"/{path}")
    if reply.status != 200:
        raise Failure(f"{url} returned {reply.status}: {reply.body[:500].decode(errors='replace')}")
    return reply.json()


def entry(namespace: str, key: str, environment: str = "") -> str:
    path = f"/api/v1/configs/{quote(namespace, safe='')}/{quote(key, safe='')}"
    return f"{path}?env={environment}" if environment else path


class Node(launcher.Node):
    """A node whose disk and CPU the faults can manipulate."""

    def __init__(
        self, number: int, directory: Path, volume: Volume | None, syncs: Syncs | None, options: list[str]
    ) -> None:
        data, log = directory / "data", directory.with_suffix(".log")
        # The node needs this file to find its database at startup.
        self.state_pointer = data / "CURRENT-STATE"
        # A debug build stops applying entries while this file exists.
        self.apply_gate = directory.with_suffix(".apply-gate")
        variables = {"LLM_CONFIG_TEST_APPLY_GATE": str(self.apply_gate), **(syncs.environment if syncs else {})}
        # Start a new session so that Ctrl-C only reaches the test, which then shuts down gracefully.
        super().__init__(number, f"127.0.0.{10 + number}", PORTS, data, log, options, variables, start_new_session=True)
        self.instance = f"{self.host}:{PORTS.metrics}"
        self.volume, self.syncs = volume, syncs
        self.group: ControlGroup | None = None

    def start(self) -> None:
        super().start()
        if self.group is not None:
            self.group.add_process(self.pid)

    def resident_bytes(self) -> int:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return int(fields[21]) * os.sysconf("SC_PAGE_SIZE")


class Cluster:
    """The nodes, along with their network relay, volumes and cgroups."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.token = secrets.token_hex(32)
        self.groups = ControlGroups()
        self.started = 0.0
        hosts = [f"127.0.0.{10 + number}" for number in (1, 2, 3)]
        self._options = [
            *launcher.auth_options(directory, self.token),
            f"--cache-bytes={CACHE}",
            "--ban-failures=2",
            f"--ban-duration={BAN_SECONDS}s",
            "--request-timeout=2s",
        ]
        if used := [f"{host}:{port}" for host in hosts for port in PORTS if in_use(host, port)]:
            raise Failure(f"addresses already in use: {', '.join(used)}")
        relayed = {host: launcher.free_ports(1, host)[0] for host in hosts}
        initial_members = ",".join(f"{number}={host}:{relayed[host]}" for number, host in enumerate(hosts, 1))
        routes = [f"{host}:{relayed[host]}={host}:{PORTS.raft}" for host in hosts]
        command = [sys.executable, str(Path(__file__).with_name("relay.py")), *routes]
        self.relay = launcher.Process(command, directory / "relay.log", stdin=subprocess.PIPE, start_new_session=True)
        self.nodes: list[Node] = []
        directories = [directory / f"node-{number}" for number in (1, 2, 3)]
        volumes, all_syncs = Volume.mount_all(directories, VOLUME_MIB), Syncs.prepare_all(directory, len(hosts))
        for number, host, node_dir, volume, syncs in zip(
            (1, 2, 3), hosts, directories, volumes, all_syncs, strict=True
        ):
            options = [
                *self._options,
                f"--initial-cluster={initial_members}",
                f"--advertise-raft={host}:{relayed[host]}",
            ]
            if volume is not None:
                options.append(f"--disk-reserve={RESERVE_MIB}MiB")
            self.nodes.append(Node(number, node_dir, volume, syncs, options))

    def send_to_relay(self, command: str) -> None:
        assert self.relay.child is not None
        assert self.relay.child.stdin is not None
        os.write(self.relay.child.stdin.fileno(), f"{command}\n".encode())

    @property
    def has_volumes(self) -> bool:
        return self.nodes[0].volume is not None

    def start(self) -> None:
        self.relay.start()
        self.started = time.monotonic()
        for node in self.nodes:
            node.group = self.groups.create("cpu", f"node-{node.number}")
            node.start()
        for node in self.nodes:
            node.wait_until_ready()
        report(f"cluster is ready; node {self.leader().number} is the leader")

    def join(self) -> Node:
        """Starts a fourth node, which waits to be added to the cluster."""
        addresses = ",".join(node.url for node in self.nodes)
        node = Node(4, self._directory / "node-4", None, None, [*self._options, f"--join={addresses}"])
        self.nodes.append(node)
        node.start()
        return node

    def connection(self, node: Node, token: str | None = None, source: str = "") -> Connection:
        return Connection(node.host, PORTS.http, self.token if token is None else token, source)

    def leader(self, seconds: float = 30) -> Node:
        """Waits for a leader with quorum and returns it."""
        return wait_for("a leader", seconds, lambda: next((node for node in self.nodes if node.passes("leader")), None))

    def followers(self) -> list[Node]:
        leader = self.leader()
        return [node for node in self.nodes if node is not leader]

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Sends an admin request to the first node that can serve it."""

        def try_nodes() -> Reply | None:
            for node in self.nodes:
                if not node.runs():
                    continue
                with closing(self.connection(node)) as connection:
                    try:
                        reply = connection.call(method, path, body)
                    except (OSError, http.client.HTTPException):
                        continue
                if reply.status < 500:
                    return reply
            return None

        reply = wait_for(f"a response to {method} {path}", 30, try_nodes)
        if reply.status >= 300:
            raise Failure(f"{method} {path}: {reply.status} {reply.body.decode(errors='replace')}")
        return reply.json() if reply.body else None

    def close(self) -> None:
        for node in self.nodes:
            if node.volume is not None:
                node.volume.remove_ballast()
            node.stop()
        self.relay.stop()
        for node in self.nodes:
            if node.volume is not None:
                node.volume.unmount()

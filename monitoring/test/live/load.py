"""Generates a steady client workload on all three nodes. Faults can change the request mix or add extra load.

Each thread sends one request at a time at a fixed rate, so throughput drops when responses are slow.
"""

from __future__ import annotations

import contextlib
import http.client
import itertools
import os
import random
import subprocess
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from .cluster import Cluster, Connection, Node, entry
from .processes import Failure

NAMESPACE = "shop/assistant"
# The background load only writes to this environment, so that changes to other environments stand
# out.
ENVIRONMENT = "development"
HOT_KEYS = 40
COLD_NAMESPACE = "shop/archive"
COLD_KEYS = 3_000
COLD_VALUE_BYTES = 2_000
SECRET = ("shop/assistant", "api-key")
THREADS = 6
RATE = 36.0
CALL_SECONDS = 4


# Sends one request and returns its status code.
Call = Callable[[Connection, random.Random], int]


@dataclass
class Mix:
    """Fraction of requests of each kind. The rest are cached reads."""

    writes: float = 0.2
    linearizable: float = 0.1


class Load:
    def __init__(self, cluster: Cluster, client: Path) -> None:
        self.mix = Mix()
        # A node that receives no requests, as if a load balancer had removed it.
        self.drained: Node | None = None
        self._client = client
        self._cluster = cluster
        self._stop = threading.Event()
        self._threads: list[threading.Thread] = []
        self._lock = threading.Lock()
        self.succeeded = 0
        self.failed = 0
        self.no_response = 0

    def prepare(self) -> None:
        """Creates the entries and the secret that the workload reads."""
        for index in range(HOT_KEYS):
            value = {"model": index, "temperature": 0.2}
            self._cluster.call("PUT", entry(NAMESPACE, f"model/{index}"), {"env": ENVIRONMENT, "value": value})
        self._cluster.call("PUT", entry(*SECRET), {"env": ENVIRONMENT, "value": "sk-0", "secret": True})
        rng = random.Random(0)
        for first in range(0, COLD_KEYS, 100):
            keys = range(first, min(first + 100, COLD_KEYS))
            operations = [
                {
                    "op": "set",
                    "namespace": COLD_NAMESPACE,
                    "key": f"prompt/{index}",
                    "env": ENVIRONMENT,
                    "value": rng.randbytes(COLD_VALUE_BYTES // 2).hex(),
                }
                for index in keys
            ]
            self._cluster.call("POST", "/api/v1/txn", {"success": operations})

    def start(self) -> None:
        for index in range(THREADS):
            self._run(f"load-{index}", self._paced(self._mixed(), RATE / THREADS, self._stop, index))
        self._run("variety", self._paced(self._various(), 3, self._stop, THREADS))
        for node in self._cluster.nodes:
            self._run(f"watch-{node.number}", self._watch(node))
        self._run("grpc", self._read_over_grpc)

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join(timeout=30)

    def add_load(self, call: Call, rate: float, threads: int, only: Node | None = None) -> Callable[[], None]:
        """Starts extra load and returns a function that stops it."""
        stop = threading.Event()
        started = [
            self._run(f"more-{index}", self._paced(call, rate / threads, stop, 100 + index, only))
            for index in range(threads)
        ]

        def end() -> None:
            stop.set()
            for thread in started:
                thread.join(timeout=30)
                self._threads.remove(thread)

        return end

    def _run(self, name: str, body: Callable[[], None]) -> threading.Thread:
        thread = threading.Thread(target=body, name=name, daemon=True)
        self._threads.append(thread)
        thread.start()
        return thread

    def _paced(
        self, call: Call, rate: float, stop: threading.Event, number: int, only: Node | None = None
    ) -> Callable[[], None]:
        """Returns a thread body that sends requests at a fixed rate, round-robin across the nodes."""

        def body() -> None:
            rng = random.Random(number)
            nodes = [only] if only else list(self._cluster.nodes)
            connections = [
                Connection(node.host, node.ports.http, self._cluster.token, timeout=CALL_SECONDS) for node in nodes
            ]
            turn = number
            due = time.monotonic() + rng.random() / rate
            while not stop.wait(max(0.0, due - time.monotonic())) and not self._stop.is_set():
                # Skip missed requests, so that a pause isn't followed by a burst.
                due = max(due + 1 / rate, time.monotonic() - 1 / rate)
                turn += 1
                if nodes[turn % len(nodes)] is self.drained:
                    turn += 1
                try:
                    status = call(connections[turn % len(connections)], rng)
                except (OSError, http.client.HTTPException):
                    status = 0
                with self._lock:
                    if status == 0:
                        self.no_response += 1
                    elif status >= 500:
                        self.failed += 1
                    else:
                        self.succeeded += 1
            for connection in connections:
                connection.close()

        return body

    def _mixed(self) -> Call:
        """Returns the background workload for one thread.

        Request kinds follow a fixed schedule. With random sampling, a 7% rate could drop below 5% by chance in a window
        of a few seconds.
        """
        written = linearizable = 0.0

        def call(connection: Connection, rng: random.Random) -> int:
            nonlocal written, linearizable
            key = f"model/{rng.randrange(HOT_KEYS)}"
            written += self.mix.writes
            if written >= 1:
                written -= 1
                value = {"model": key, "temperature": round(rng.random(), 3)}
                body = {"env": ENVIRONMENT, "value": value}
                return connection.call("PUT", entry(NAMESPACE, key), body).status
            path = entry(NAMESPACE, key, ENVIRONMENT)
            linearizable += self.mix.linearizable / (1 - self.mix.writes)
            if linearizable >= 1:
                linearizable -= 1
                path += "&consistency=linearizable"
            return connection.call("GET", path).status

        return call

    def _various(self) -> Call:
        """Returns a workload that cycles through the less common requests. None of them needs disk space."""
        key = entry(NAMESPACE, "model/0")
        namespace = quote(NAMESPACE, safe="")
        calls = itertools.cycle(
            [
                ("GET", f"/api/v1/configs/{namespace}?env={ENVIRONMENT}"),
                ("GET", f"{key}/history?env={ENVIRONMENT}&limit=5"),
                ("GET", f"/api/v1/resolve/{namespace}?env={ENVIRONMENT}"),
                ("GET", f"{entry(*SECRET, ENVIRONMENT)}&reveal=true"),
                ("GET", "/api/v1/namespaces"),
                ("GET", "/api/v1/cluster"),
                ("DELETE", entry(NAMESPACE, "model/none", ENVIRONMENT)),
            ]
        )
        return lambda connection, _: connection.call(*next(calls)).status

    def _watch(self, node: Node) -> Callable[[], None]:
        """Returns a thread body that watches one node and reconnects after errors."""

        def body() -> None:
            while not self._stop.is_set():
                if node is self.drained:
                    self._stop.wait(1)
                    continue
                connection = http.client.HTTPConnection(node.host, node.ports.http, timeout=CALL_SECONDS)
                try:
                    headers = {"Authorization": f"Bearer {self._cluster.token}"}
                    connection.request("GET", f"/api/v1/watch?namespace={quote(NAMESPACE, safe='')}", headers=headers)
                    response = connection.getresponse()
                    while not self._stop.is_set() and response.readline(1 << 20):
                        pass
                except (OSError, http.client.HTTPException):
                    pass
                finally:
                    connection.close()
                self._stop.wait(1)

        return body

    def command(self, text: str) -> None:
        """Runs a command from the documentation in a shell."""
        path = f"{self._client.parent}:{os.environ['PATH']}"
        environment = self._client_environment() | {"PATH": path}
        result = subprocess.run(
            ["bash", "-euc", text], env=environment, capture_output=True, text=True, timeout=60, check=False
        )
        if result.returncode != 0:
            raise Failure(f"{text}:\n{result.stdout}{result.stderr}")

    def _client_environment(self) -> dict[str, str]:
        endpoints = ",".join(f"{node.host}:{node.ports.grpc}" for node in self._cluster.nodes)
        environment = {name: value for name, value in os.environ.items() if not name.startswith("LLM_CONFIG_")}
        return environment | {"LLM_CONFIG_ENDPOINTS": endpoints, "LLM_CONFIG_TOKEN": self._cluster.token}

    def _read_over_grpc(self) -> None:
        """Reads once a second using the CLI, because the Python standard library has no gRPC client."""
        environment = self._client_environment()
        command = [str(self._client), "get", NAMESPACE, "model/0", "--env", ENVIRONMENT]
        while not self._stop.wait(1):
            if self.drained is not None:
                continue  # The CLI might choose the drained node.
            # Failures are expected during faults, and the node metrics record the result.
            with contextlib.suppress(subprocess.TimeoutExpired):
                subprocess.run(
                    command,
                    env=environment,
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL,
                    timeout=CALL_SECONDS,
                    check=False,
                )


def hot_read(connection: Connection, rng: random.Random) -> int:
    """Reads a cached entry."""
    key = f"model/{rng.randrange(HOT_KEYS)}"
    return connection.call("GET", entry(NAMESPACE, key, ENVIRONMENT)).status


def cold_read(connection: Connection, rng: random.Random) -> int:
    """Reads a random entry from a working set that is larger than the cache."""
    key = f"prompt/{rng.randrange(COLD_KEYS)}"
    return connection.call("GET", entry(COLD_NAMESPACE, key, ENVIRONMENT)).status

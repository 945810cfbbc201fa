"""Launches real nodes for Python tests. Depends only on the standard library.

with Cluster(tmp_path, count=1, auth=True) as cluster:
    cluster.call("PUT", "configs/shop/model", {"value": "small"})
"""

from __future__ import annotations

import base64
import io
import ipaddress
import itertools
import json
import os
import secrets
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from functools import cache
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, NamedTuple, TypeVar
from urllib.error import HTTPError

T = TypeVar("T")
C = TypeVar("C", bound="Cluster")
ROOT = Path(__file__).resolve().parents[3]
TIMEOUT = 90.0
_addresses_used = itertools.count()


@cache
def _build() -> Path:
    target = Path(os.environ.get("CARGO_TARGET_DIR") or Path.home() / ".cache/llm-config/target").resolve()
    subprocess.run(["make", "-C", ROOT, "build", f"CARGO_TARGET_DIR={target}"], check=True, stdout=sys.stderr)
    return target / "debug"


def server() -> Path:
    """Returns $LLM_CONFIG_SERVER, or runs `make build` so that the binary is never stale."""
    return Path(os.environ.get("LLM_CONFIG_SERVER") or _build() / "llm-config-manager").absolute()


def cli() -> Path:
    """Returns $LLM_CONFIG_CLI, or runs `make build` and returns the CLI binary."""
    return Path(os.environ.get("LLM_CONFIG_CLI") or _build() / "llm-config").absolute()


def clean_environment() -> dict[str, str]:
    """Returns the current environment without any `LLM_CONFIG_*` variables."""
    return {name: value for name, value in os.environ.items() if not name.startswith("LLM_CONFIG_")}


def run(*command: str | Path, cwd: Path | None = None, **variables: str) -> str:
    """Runs a command that must succeed, and returns its stdout. The keywords are environment variables."""
    env = clean_environment() | variables
    result = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert result.returncode == 0, f"{' '.join(map(str, command))} failed:\n{result.stdout}{result.stderr}"
    return result.stdout


def until(condition: Callable[[], T | None], what: str, timeout: float = TIMEOUT) -> T:
    """Polls `condition` until it returns a truthy value, and returns that value. Retries network and HTTP errors."""
    deadline, pause, last = time.monotonic() + timeout, 0.002, None
    while True:
        try:
            if result := condition():
                return result
        except OSError as error:
            last = error
        if time.monotonic() >= deadline:
            raise AssertionError(f"timed out after {timeout:.0f} s waiting for: {what}") from last
        time.sleep(pause)
        pause = min(pause * 1.3, 0.1)


def own_ip() -> str:
    """Returns a loopback address unique to this process, so other tests can't reuse a stopped node's port.

    Rust tests use 127.64.0.0 to 127.191.255.255, Python tests 127.192.0.0/11 and Node tests 127.224.0.0/11.
    """
    offset = (os.getpid() & 0x7FFF) << 6 | next(_addresses_used) % 62 + 1
    return str(ipaddress.IPv4Address("127.192.0.0") + offset)


def free_ports(count: int, host: str = "127.0.0.1") -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((host, 0))).getsockname()[1] for _ in range(count)]


def private_file(path: Path, text: str) -> Path:
    path.touch(0o600)
    path.write_text(text)
    return path


def auth_options(directory: Path, token: str) -> list[str]:
    """Writes the bootstrap token (`directory/root`) and a new master key, and returns the matching server flags."""
    key = private_file(directory / "master-key", base64.b64encode(secrets.token_bytes(32)).decode())
    return [f"--bootstrap-token-file={private_file(directory / 'root', token)}", f"--master-key-file={key}"]


class Process:
    """A restartable child process that appends its output to a log file."""

    def __init__(self, command: Sequence[str], log: Path, **popen: Any) -> None:
        self.command, self.log = list(command), log
        self._popen = {"stdin": subprocess.DEVNULL, **popen}
        self.child: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        assert not self.runs()
        with self.log.open("ab") as log:
            self.child = subprocess.Popen(self.command, stdout=log, stderr=log, **self._popen)

    @property
    def pid(self) -> int:
        assert self.child is not None
        return self.child.pid

    def runs(self) -> bool:
        return self.child is not None and self.child.poll() is None

    def send(self, number: signal.Signals) -> None:
        if self.child is not None:
            self.child.send_signal(number)

    def kill(self) -> None:
        if self.child is not None:
            self.child.kill()
            self.child.wait(TIMEOUT)

    def stop(self, timeout: float = 20) -> int:
        """Terminates the process, kills it after `timeout` seconds, and returns its exit status."""
        if self.child is None:
            return 0
        self.send(signal.SIGCONT)
        self.send(signal.SIGTERM)
        with suppress(subprocess.TimeoutExpired):
            self.child.wait(timeout)
        self.kill()
        return self.child.returncode

    def tail(self, lines: int) -> list[str]:
        return self.log.read_text(errors="replace").splitlines()[-lines:] if self.log.exists() else []


class Ports(NamedTuple):
    http: int
    metrics: int
    grpc: int
    raft: int


class Node(Process):
    """An `llm-config-manager serve` process."""

    def __init__(
        self,
        number: int,
        host: str,
        ports: Ports,
        data: Path,
        log: Path,
        options: Sequence[str],
        variables: Mapping[str, str] | None = None,
        **popen: Any,
    ) -> None:
        self.number, self.host, self.ports, self.data = number, host, ports, data
        self.address = f"{host}:{ports.http}"
        self.url = f"http://{self.address}"
        self.tls: ssl.SSLContext | None = None
        command = [str(server()), "serve", f"--node-id={number}", f"--data-dir={data}", *options]
        command += [f"--{name}-addr={host}:{port}" for name, port in ports._asdict().items()]
        super().__init__(command, log, env={**clean_environment(), **(variables or {})}, **popen)

    def restore(self, backup: Path) -> None:
        """Replaces the data of a stopped node with a backup."""
        shutil.rmtree(self.data)
        identity = [arg for arg in self.command if arg.startswith(("--node-id=", "--data-dir=", "--initial-cluster="))]
        command = [self.command[0], "restore", *identity, str(backup)]
        subprocess.run(command, env=clean_environment(), check=True, capture_output=True, timeout=TIMEOUT)

    def use_tls(self, certificates: Path) -> None:
        """Serves clients over TLS from the next start on, with the files from `cluster/tls/make-test-ca.sh`."""
        self.command += [f"--tls-cert={certificates}/server.pem", f"--tls-key={certificates}/server-key.pem"]
        self.url = f"https://{self.address}"
        self.tls = ssl.create_default_context(cafile=certificates / "ca.pem")

    def _connect(self, timeout: float) -> HTTPConnection:
        if self.tls:
            return HTTPSConnection(self.address, timeout=timeout, context=self.tls)
        return HTTPConnection(self.address, timeout=timeout)

    def request(self, method: str, path: str, body: object = None, token: str = "", timeout: float = 30) -> bytes:
        """Returns the response body, or raises `HTTPError`."""
        headers = {"Content-Type": "application/json", **({"Authorization": f"Bearer {token}"} if token else {})}
        with closing(self._connect(timeout)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            content = response.read()
        if response.status >= 300:
            raise HTTPError(path, response.status, content.decode(), response.headers, io.BytesIO(content))
        return content

    def passes(self, check: str) -> bool:
        """Returns whether the node is running and `/health/CHECK` succeeds."""
        with suppress(OSError, HTTPException):
            return self.runs() and self.request("GET", f"/health/{check}", timeout=2) is not None
        return False

    def wait_until_ready(self) -> None:
        until(lambda: not self.runs() or self.passes("ready"), f"node {self.number} is ready")
        assert self.runs(), "\n".join([f"node {self.number} exited:", *self.tail(20)])


class Cluster:
    """A local cluster. As a context manager, it starts the nodes, waits for readiness, and kills them on exit.

    If `auth` is set, the nodes use a master key, and the bootstrap token is in `token` and `directory/root`.
    """

    def __init__(
        self,
        directory: Path,
        *options: str,
        count: int = 3,
        auth: bool = False,
        variables: Mapping[str, str] | None = None,
    ) -> None:
        self.directory, host = directory, own_ip()
        self.token = f"lcm_{secrets.token_hex(24)}" if auth else ""
        ports = free_ports(4 * count, host)
        members = {number: Ports(*ports[number - 1 :: count]) for number in range(1, count + 1)}
        shared = [*options, *(auth_options(directory, self.token) if auth else ["--auth=off"])]
        shared.append("--initial-cluster=" + ",".join(f"{number}={host}:{own.raft}" for number, own in members.items()))
        self.nodes = [
            Node(number, host, own, directory / f"node-{number}", directory / f"node-{number}.log", shared, variables)
            for number, own in members.items()
        ]
        self.endpoints = [node.address for node in self.nodes]

    def __enter__(self: C) -> C:
        with ExitStack() as on_failure:
            on_failure.push(self)
            self.start()
            if self.token:
                until(lambda: self.call("GET", "auth/whoami"), "the bootstrap token is accepted")
            on_failure.pop_all()
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        self.kill()
        if isinstance(error, Exception):
            for node in self.nodes:
                print(f"--- {node.log.name}", *node.tail(10), sep="\n", file=sys.stderr)

    def start(self) -> None:
        """Starts the nodes that are not running, and waits until all are ready."""
        for node in self.nodes:
            if not node.runs():
                node.start()
        for node in self.nodes:
            node.wait_until_ready()

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()

    def leader(self) -> Node:
        return until(lambda: next((node for node in self.nodes if node.passes("leader")), None), "a leader")

    def run_cli(self, binary: Path, line: str, nodes: list[Node], token: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a CLI command against `nodes`, in the cluster's directory. `line` is split at spaces."""
        env = clean_environment() | {
            "LLM_CONFIG_FILE": str(self.directory / "no-contexts"),
            "LLM_CONFIG_TOKEN": token or self.token,
            "LLM_CONFIG_ENDPOINTS": ",".join(f"{node.host}:{node.ports.grpc}" for node in nodes),
        }
        command = [str(binary), *line.split()]
        return subprocess.run(command, cwd=self.directory, env=env, capture_output=True, text=True, check=False)

    def call(self, method: str, path: str, body: object = None, token: str = "") -> Any:
        """Calls `/api/v1/PATH` on the first node and returns the JSON response. Raises `HTTPError`."""
        return json.loads(self.nodes[0].request(method, f"/api/v1/{path}", body, token or self.token) or "null")

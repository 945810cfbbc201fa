"""Runs an application as it would run in production: supervised, behind a load balancer, and with users."""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import random
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from launcher import TIMEOUT, Cluster, Process, clean_environment, cli, free_ports, until
from proxy import Proxy

PROCESSES = 5
REQUESTS_PER_SECOND = 100
PROMPT = {"model": "current", "params": {"temperature": 0.2}, "messages": [{"role": "user", "content": "{{question}}"}]}


class Traffic:
    """The users, the load balancer and the mock provider, which share an event loop."""

    def __init__(self) -> None:
        self.ports: list[int] = []
        self.provider_failure_rate = 0.0
        self.served = self.failed = 0
        self.is_running = True
        self.provider = socket.create_server(("127.0.0.1", 0))
        self.thread = threading.Thread(target=asyncio.run, args=(self._run(),), daemon=True)

    async def _run(self) -> None:
        async with await asyncio.start_server(self._complete, sock=self.provider), asyncio.TaskGroup() as requests:
            start = time.monotonic()
            for number in itertools.count():
                if not self.is_running:
                    return
                await asyncio.sleep(start + number / REQUESTS_PER_SECOND - time.monotonic())
                if self.ports:
                    requests.create_task(self._request(number))

    async def _complete(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.IncompleteReadError):
            head = (await reader.readuntil(b"\r\n\r\n")).lower()
            request = json.loads(await reader.readexactly(int(head.partition(b"content-length:")[2].split()[0])))
            status = 500 if random.random() < self.provider_failure_rate else 200
            if request["model"] != "current":
                status = 404
            elif request["temperature"] > 2:
                status = 400
            writer.write(b"HTTP/1.1 %d X\r\ncontent-length: 0\r\nconnection: close\r\n\r\n" % status)
        writer.close()

    async def _request(self, number: int) -> None:
        """Sends a new user's request to the next process that accepts a connection."""
        ports, status = self.ports, b""
        for offset in range(len(ports)):
            try:
                reader, writer = await asyncio.open_connection("127.0.0.1", ports[(number + offset) % len(ports)])
            except OSError:
                continue
            with suppress(OSError):
                writer.write(b"GET /user-%d HTTP/1.0\r\n\r\n" % number)
                status = await reader.readline()
            writer.close()
            break
        self.served += 1
        self.failed += b" 200 " not in status


class Deployment:
    """Five processes of one application, which reach a three-node cluster through a round-robin proxy."""

    def __init__(self, language: str, cluster: Cluster, endpoint: str, traffic: Traffic) -> None:
        self.cluster, self.traffic = cluster, traffic
        self.restarts = 0
        self._lock = threading.Lock()
        self._names = itertools.count()
        self._command = [sys.executable, str(Path(__file__).with_name("app.py"))]
        if language == "node":
            self._command = ["node", os.environ["NODE_APP"]]
        for key, value in [("prompt/chat", PROMPT), ("cache", "off"), ("unused", 1)]:
            self.cli("set", "shop", key, json.dumps(value))
        token = self.cli("token", "create", "shop", "--app", "shop", "--env", "production").stdout.strip()
        for node in cluster.nodes:
            until(lambda node=node: node.request("GET", "/api/v1/auth/whoami", token=token), "the token replicates")
        self._environment = clean_environment() | {"LLM_CONFIG_ENDPOINTS": endpoint, "LLM_CONFIG_TOKEN": token}
        self.processes: dict[int, Process] = {}

    def cli(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        environment = clean_environment() | {
            "LLM_CONFIG_ENDPOINTS": ",".join(self.cluster.endpoints),
            "LLM_CONFIG_TOKEN": self.cluster.token,
            "LLM_CONFIG_FILE": str(self.cluster.directory / "contexts.yaml"),
            "LLM_CONFIG_ENV": "production",
        }
        result = subprocess.run([cli(), *arguments], env=environment, capture_output=True, text=True, check=False)
        assert not check or result.returncode == 0, result.stderr
        return result

    def rollout(self, key: str) -> Any:
        return json.loads(self.cli("rollout", "get", "shop", key, "--output", "json").stdout)

    def _process(self, port: int) -> Process:
        command = [*self._command, str(self.traffic.provider.getsockname()[1]), str(port)]
        environment = self._environment | {"LLM_CONFIG_CLIENT_NAME": f"chat/pod-{next(self._names)}"}
        directory = self.cluster.directory
        return Process(command, directory / "applications.log", env=environment, cwd=directory)

    def scale_up(self) -> int:
        """Adds a supervised process, and returns its port once it has started."""
        with self._lock:
            [port] = free_ports(1)
            self.processes[port] = self._process(port)
            self.processes[port].start()
        until(lambda: socket.create_connection(("127.0.0.1", port)).close() is None, "the process listens")
        self.traffic.ports = list(self.processes)
        return port

    def scale_down(self, port: int) -> None:
        """Kills a process without replacing it."""
        with self._lock:
            self.processes.pop(port).kill()
        self.traffic.ports = list(self.processes)

    def restart(self, port: int) -> None:
        """Sends SIGTERM, and waits until the supervisor has replaced the process."""
        process = self.processes[port]
        child = process.child
        assert child is not None
        child.terminate()
        until(lambda: process.child is not child, "the process is replaced")
        until(lambda: socket.create_connection(("127.0.0.1", port)).close() is None, "the process listens")

    def run_job(self) -> None:
        job = self._process(0)
        job.start()
        assert job.child is not None
        assert job.child.wait(TIMEOUT) == 0, job.tail(20)

    def supervise(self, stopped: threading.Event) -> None:
        while not stopped.wait(0.1):
            with self._lock:
                for process in self.processes.values():
                    if not process.runs():
                        self.restarts += 1
                        process.start()
        for process in self.processes.values():
            process.kill()


@contextmanager
def deployed(language: str, directory: Path) -> Iterator[Deployment]:
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(directory, auth=True))
        proxy = stack.enter_context(Proxy(cluster.endpoints))
        traffic, stopped = Traffic(), threading.Event()
        traffic.thread.start()
        deployment = Deployment(language, cluster, proxy.address, traffic)
        supervisor = threading.Thread(target=deployment.supervise, args=(stopped,))
        supervisor.start()
        stack.callback(supervisor.join)
        stack.callback(stopped.set)
        stack.callback(setattr, traffic, "is_running", False)
        for _ in range(PROCESSES):
            deployment.scale_up()
        # The first process has been serving requests while the others started.
        served = traffic.served
        until(lambda: traffic.served > served + REQUESTS_PER_SECOND * 2, "every process has served a user")
        yield deployment

"""A cluster and its bucket, with the steps that the drills share."""

import json
import secrets
import shutil
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event
from typing import Any

from launcher import ROOT, Cluster, cli, server, until
from s3 import S3

RECOVERY_POINT_SECONDS = 300


def documented(text: str) -> str:
    """Returns the first code block in the backup guide that contains `text`."""
    return subprocess.check_output([ROOT / "cluster/test/block", ROOT / "docs/operations/backup.md", text], text=True)


class Deployment:
    def __init__(self, cluster: Cluster, s3: S3) -> None:
        self.cluster = cluster
        self.s3 = s3
        # The time at which each value of the counter was acknowledged.
        self.acknowledged: list[float] = []
        self.failed_writes = 0
        (cluster.directory / "s3.env").write_text("".join(f"{name}={value}\n" for name, value in s3.variables.items()))

    def run(self, script: str, **variables: str) -> str:
        """Runs a script in an administrator's shell, which has no S3 credentials."""
        variables |= {
            "PATH": f"{cli().parent}:{server().parent}:/usr/bin:/bin",
            "LLM_CONFIG_ENDPOINTS": ",".join(self.cluster.endpoints),
            "LLM_CONFIG_TOKEN_FILE": str(self.cluster.directory / "root"),
        }
        command = ["sh", "-ec", script]
        return subprocess.check_output(command, cwd=self.cluster.directory, env=variables, text=True, timeout=300)

    def status(self) -> Any:
        """Returns the leader's report on off-site backups."""
        leader = self.cluster.leader()
        return json.loads(leader.request("GET", "/api/v1/admin/off-site-backups", token=self.cluster.token))

    def print_status(self) -> str:
        """Prints and returns what `llm-config status` says about off-site backups."""
        lines = "\n".join(line for line in self.run("llm-config status").splitlines() if line.startswith("off-site"))
        print(lines)
        return lines

    def wait_until_ok(self) -> None:
        until(lambda: self.status()["state"] == "ok", "uploads succeed")
        until(lambda: not self.nodes_with("failing") + self.nodes_with("needs_consent"), "every node's gauges are 0")

    def nodes_with(self, gauge: str) -> int:
        """Counts the nodes on which an alert's gauge is 1."""
        count = 0
        for node in self.cluster.nodes:
            with closing(HTTPConnection(node.host, node.ports.metrics, timeout=30)) as connection:
                connection.request("GET", "/metrics")
                count += f"backup_off_site_{gauge} 1" in connection.getresponse().read().decode().splitlines()
        return count

    def add_data(self) -> None:
        """Writes a secret, and enough random values for a multipart upload."""
        self.run("llm-config set app api-key drill-secret --string --secret")
        for number in range(30):
            self.cluster.call("PUT", f"configs/bulk/{number}", {"value": secrets.token_urlsafe(400_000)})

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Increments a counter about ten times a second."""
        stop = Event()
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(self._write, stop)
            try:
                before = len(self.acknowledged)
                until(lambda: len(self.acknowledged) > before, "a write succeeds")
                yield
            finally:
                stop.set()
                writer.result()

    def _write(self, stop: Event) -> None:
        while not stop.wait(0.1):
            # Each failure moves the writer to the next node.
            node = self.cluster.nodes[self.failed_writes % len(self.cluster.nodes)]
            body = {"value": len(self.acknowledged)}
            try:
                node.request("PUT", "/api/v1/configs/app/counter", body, self.cluster.token, timeout=5)
                self.acknowledged.append(time.monotonic())
            except (OSError, HTTPException):
                self.failed_writes += 1

    def destroy(self) -> float:
        """Kills every node and deletes its data. Returns the time of the disaster."""
        self.cluster.kill()
        destroyed_at = time.monotonic()
        for node in self.cluster.nodes:
            shutil.rmtree(node.data)
        return destroyed_at

    def restore(self, destroyed_at: float) -> None:
        """Restores the latest backup with the manual's commands, and checks how much was lost."""
        self.run(documented("latest store.backup"))
        restore = documented("llm-config-manager restore")
        for node in self.cluster.nodes:
            restore = restore.replace(f"node{node.number}:50061", f"{node.host}:{node.ports.raft}")
        for node in self.cluster.nodes:
            command = restore.replace("/var/lib/llm-config", str(node.data))
            self.run(command.replace("--node-id 1", f"--node-id {node.number}"))
        self.cluster.start()
        self.run("llm-config set app recovered true")
        recovery = time.monotonic() - destroyed_at

        assert json.loads(self.run("llm-config get app api-key --reveal --output json"))["value"] == "drill-secret"
        counter = self.cluster.call("GET", "configs/app/counter")["value"]
        lost = destroyed_at - self.acknowledged[counter]
        writes = len(self.acknowledged)
        print(f"backup size: {(self.cluster.directory / 'store.backup').stat().st_size / 1e6:.0f} MB")
        print(f"lost interval: {lost:.0f} s ({writes - counter - 1} of {writes} writes)")
        print(f"recovery time: {recovery:.0f} s")
        assert lost <= RECOVERY_POINT_SECONDS


@contextmanager
def deploy(*options: str) -> Iterator[Deployment]:
    # On a busy machine, the default timeout could cause an election that the drill didn't plan.
    options += ("--election-timeout=3s", "--limit-exempt=127.0.0.0/8")
    with (
        TemporaryDirectory() as work,
        S3(Path(work)) as s3,
        Cluster(Path(work), *options, auth=True, variables=s3.variables) as cluster,
    ):
        yield Deployment(cluster, s3)

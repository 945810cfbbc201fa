"""Runs the applications in `apps` against a real node, with TLS and a DNS name."""

from __future__ import annotations

import json
import os
import secrets
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

from launcher import ROOT, TIMEOUT, Node, Ports, Process, free_ports

PYTHON_PATH = [
    Path(__file__).parent / "apps",
    ROOT / "src/client-python",
    ROOT / "tests/framework/python",
]


class TlsNode(Node):
    """A single node with a certificate for `localhost`."""

    def __init__(self, directory: Path) -> None:
        command = [str(ROOT / "cluster/tls/make-test-ca.sh"), str(directory), "--nodes", "1"]
        subprocess.run(command, capture_output=True, check=True)
        self.certificate = directory / "ca.pem"
        ports = Ports(*free_ports(4))
        options = ["--auth=off", f"--initial-cluster=1=127.0.0.1:{ports.raft}"]
        super().__init__(1, "127.0.0.1", ports, directory / "data", directory / "log", options)
        self.use_tls(directory)


class Deployment:
    """An application with its own namespace and working directory."""

    def __init__(self, node: TlsNode, directory: Path) -> None:
        self.directory = directory
        self._node = node
        self._namespace = f"shop-{secrets.token_hex(4)}"
        self._processes: list[Process] = []
        self.set_model("small")

    def set_model(self, model: str) -> None:
        self._node.request("PUT", f"/api/v1/configs/{self._namespace}/model", {"value": model})

    def start_guarded_rollout(self) -> None:
        """Serves a candidate of the entry `limit` to the user `ada`."""
        self._node.request("PUT", f"/api/v1/configs/{self._namespace}/limit", {"value": 1})
        path = f"/api/v1/rollouts/{self._namespace}/limit/start"
        start = {"value": 2, "users": ["ada"], "guarded": True}
        self._node.request("POST", path, start)

    def evidence(self) -> Any:
        rollout = self._node.request("GET", f"/api/v1/rollouts/{self._namespace}/limit")
        return json.loads(rollout)["evidence"]

    def client_list(self) -> Any:
        return json.loads(self._node.request("GET", f"/api/v1/clients?namespace={self._namespace}"))

    def client_states(self) -> list[str]:
        return [client["state"] for client in self.client_list()["items"]]

    def start(self, *arguments: str) -> Process:
        """Starts `python -m ARGUMENTS` in a new process group."""
        environment = {
            "PATH": os.environ["PATH"],
            "PYTHONPYCACHEPREFIX": sys.pycache_prefix or "",
            "LLM_CONFIG_ENDPOINTS": f"https://localhost:{self._node.ports.http}",
            "LLM_CONFIG_TLS_CA": str(self._node.certificate),
            "NAMESPACE": self._namespace,
            "NODE_PID": str(self._node.pid),
            "PYTHONPATH": os.pathsep.join(map(str, PYTHON_PATH)),
        }
        process = Process(
            [sys.executable, "-m", *arguments],
            self.directory / f"process-{len(self._processes)}.log",
            cwd=self.directory,
            env=environment,
            start_new_session=True,
        )
        process.start()
        self._processes.append(process)
        return process

    def run(self, *arguments: str) -> str:
        """Runs `python -m ARGUMENTS`, checks that it succeeds, and returns its output."""
        process = self.start(*arguments)
        assert process.child is not None
        assert process.child.wait(TIMEOUT) == 0
        return process.log.read_text()

    def close(self) -> None:
        # An application may have left the node frozen.
        self._node.send(signal.SIGCONT)
        for process in self._processes:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.kill()
            sys.stderr.write(process.log.read_text())

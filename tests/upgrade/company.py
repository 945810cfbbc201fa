"""A cluster with authentication and an identity provider, and checks of who can access it."""

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

from launcher import Cluster, Node, until
from released import RELEASED

# The statuses of reading production, reading base and writing base.
EDITOR = (200, 200, 200)
VIEWER = (200, 200, 403)
REJECTED = (401, 401, 401)


@dataclass
class Company:
    cluster: Cluster
    # The nodes that the CLI connects to. Defaults to all running nodes.
    endpoints: list[Node] | None = None

    def attempt(self, line: str, token: str = "", binary: Path = RELEASED.cli) -> "subprocess.CompletedProcess[str]":
        return self.cluster.run_cli(binary, line, self.endpoints or self.running(), token)

    def run(self, line: str, token: str = "", binary: Path = RELEASED.cli) -> str:
        """Runs a CLI command that must succeed, and returns its stdout."""
        result = self.attempt(line, token, binary)
        assert result.returncode == 0, f"{line}:\n{result.stdout}{result.stderr}"
        return result.stdout.strip()

    def running(self) -> list[Node]:
        return [node for node in self.cluster.nodes if node.runs()]

    def get(self, node: Node, path: str) -> Any:
        path = f"/api/v1/{path}?env=production&consistency=linearizable"
        return json.loads(until(lambda: node.request("GET", path, token=self.cluster.token), path))

    def check_access(self, expected: dict[str, tuple[int, int, int]]) -> None:
        for node in self.running():
            self.get(node, "configs/lab/key")
            assert [access(node, token) for token in expected] == list(expected.values()), f"node {node.number}"


def access(node: Node, token: str) -> tuple[int, int, int]:
    def status(method: str, query: str = "", body: object = None) -> int:
        try:
            node.request(method, f"/api/v1/configs/lab/key{query}", body, token)
        except HTTPError as error:
            return error.code
        return 200

    return status("GET", "?env=production"), status("GET"), status("PUT", body={"value": 1})

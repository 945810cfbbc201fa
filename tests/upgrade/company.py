"""A cluster with authentication and an identity provider, and checks of who can access it."""

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import released
from issuer import jwt
from launcher import Cluster, Node, clean_environment, until

# The statuses of reading production, reading base and writing base.
EDITOR, VIEWER, PRODUCTION_ONLY, REJECTED = (200, 200, 200), (200, 200, 403), (200, 403, 403), (401, 401, 401)


@dataclass
class Company:
    cluster: Cluster
    release: released.Release

    def run(self, line: str, token: str = "", binary: Path | None = None, fails: bool = False) -> str:
        """Runs a CLI command. Returns its stdout, or its stderr if it is expected to fail."""
        directory = self.cluster.directory
        env = clean_environment() | {
            "LLM_CONFIG_FILE": str(directory / "no-contexts"),
            "LLM_CONFIG_TOKEN": token or self.cluster.token,
            "LLM_CONFIG_ENDPOINTS": ",".join(f"{node.host}:{node.ports.grpc}" for node in self.running()),
        }
        command = [str(binary or self.release.cli), *line.split()]
        result = subprocess.run(command, cwd=directory, env=env, capture_output=True, text=True, check=False)
        assert (result.returncode != 0) == fails, f"{line}:\n{result.stdout}{result.stderr}"
        return (result.stderr if fails else result.stdout).strip()

    def running(self) -> list[Node]:
        return [node for node in self.cluster.nodes if node.runs()]

    def get(self, node: Node, path: str) -> Any:
        path = f"/api/v1/{path}?env=production&consistency=linearizable"
        return json.loads(until(lambda: node.request("GET", path, token=self.cluster.token), path))

    def check_access(self, expected: dict[str, tuple[int, int, int]]) -> None:
        for node in self.running():
            self.get(node, "configs/lab/key")
            assert [access(node, token) for token in expected] == list(expected.values()), f"node {node.number}"

    def check_protection(self, value: int) -> None:
        """Checks that the released CLI can change production only through a proposal."""
        (self.cluster.directory / "import.json").write_text('{"limit": 0}')
        for line in ("set shop limit 0", "import import.json --namespace shop"):
            assert "--propose" in self.run(f"{line} --env production", fails=True)
        proposal = self.run(f"set shop limit {value} --env production --propose why")
        for user in ("ada", "dan"):
            self.run(f"change approve shop {proposal} --env production", jwt(user, "Team"))
        assert self.get(self.cluster.leader(), "configs/shop/limit")["value"] == value


def access(node: Node, token: str) -> tuple[int, int, int]:
    def status(method: str, query: str = "", body: object = None) -> int:
        try:
            node.request(method, f"/api/v1/configs/lab/key{query}", body, token)
        except HTTPError as error:
            return error.code
        return 200

    return status("GET", "?env=production"), status("GET"), status("PUT", body={"value": 1})

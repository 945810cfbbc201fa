"""Runs a script that was written for 0.4, first with 0.4's binaries and then with the current ones.

A correction must not change a result that was right. The run with 0.4 proves that a test expects the released result.

The test modules import this module and load it as a plugin, so that they share its clusters: PYTEST_DONT_REWRITE
"""

import itertools
import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import launcher
import pytest
from issuer import issuer_options
from launcher import Cluster, clean_environment
from released import V0_4

OLD, NEW = "0.4", "current"
_numbers = itertools.count(1)

# For a rule that only the CLI or only the server binary has, mixing the versions tests nothing new.
same_versions = pytest.mark.parametrize("shell", [(OLD, OLD), (NEW, NEW)], ids="-on-".join, indirect=True)


@dataclass
class Shell:
    """An administrator's shell, with an empty directory and an unused namespace in `$NS`."""

    cli_version: str
    server_version: str
    cluster: Cluster
    directory: Path
    namespace: str

    def attempt(self, script: str, **variables: str) -> "subprocess.CompletedProcess[str]":
        """Runs a Bash script, which stops at the first command that fails."""
        env = clean_environment() | {
            "CLI": str(V0_4.cli if self.cli_version == OLD else launcher.cli()),
            "SERVER": str(V0_4.server if self.server_version == OLD else launcher.server()),
            "NS": self.namespace,
            "LLM_CONFIG_FILE": str(self.directory / "no-contexts"),
            "LLM_CONFIG_TOKEN": self.cluster.token,
            "LLM_CONFIG_ENDPOINTS": ",".join(f"{node.host}:{node.ports.grpc}" for node in self.cluster.nodes),
        }
        command = ["bash", "-euo", "pipefail", "-c", 'llm-config() { "$CLI" "$@"; }\n' + script]
        return subprocess.run(
            command, cwd=self.directory, env=env | variables, input="", capture_output=True, text=True, check=False
        )

    def run(self, script: str, **variables: str) -> str:
        """Runs a script that must succeed, and returns its stdout."""
        result = self.attempt(script, **variables)
        assert result.returncode == 0, f"exit code {result.returncode}:\n{result.stderr}"
        return result.stdout.strip()

    def json(self, command: str, **variables: str) -> Any:
        return json.loads(self.run(f"{command} --output json", **variables))

    def served(self, environment: str = "production") -> dict[str, Any]:
        """Returns the values that an application receives, including secrets."""
        return dict(self.json(f"llm-config resolve $NS --env {environment} --reveal")["values"])

    def revision(self) -> str:
        """Returns the revision of the latest write."""
        return str(self.json("llm-config resolve $NS")["revision"])

    def token(self, options: str, name: str = "ci") -> str:
        return self.run(f"llm-config token create $NS-{name} {options}")


def new_cluster(version: str, directory: Path, *options: str, count: int = 1) -> Cluster:
    cluster = Cluster(directory, *options, count=count, auth=True)
    if version == OLD:
        for node in cluster.nodes:
            node.command[0] = str(V0_4.server)
    return cluster


@pytest.fixture(scope="session")
def shared_clusters(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Cluster]]:
    old, new = tmp_path_factory.mktemp("old"), tmp_path_factory.mktemp("new")
    with (
        new_cluster(OLD, old, *issuer_options(old)) as released,
        new_cluster(NEW, new, *issuer_options(new)) as current,
    ):
        yield {OLD: released, NEW: current}


@pytest.fixture(params=[(OLD, OLD), (OLD, NEW), (NEW, NEW)], ids="-on-".join)
def shell(request: pytest.FixtureRequest, shared_clusters: dict[str, Cluster], tmp_path: Path) -> Shell:
    cli_version, server_version = request.param
    return Shell(cli_version, server_version, shared_clusters[server_version], tmp_path, f"shop{next(_numbers)}")

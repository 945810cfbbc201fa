"""Locates the builds of the releases, and runs applications that use their SDKs."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import snapshot
from launcher import ROOT, Cluster, clean_environment, cli, server
from sdk_surface import node_package, rust_libraries
from server_surface import run

SOURCES = Path(__file__).with_name("applications")


class Release:
    """The output of `cluster/test/e2e/build-release`."""

    def __init__(self, commit: str) -> None:
        directory = Path(os.environ["RELEASES_DIR"]) / f"release-{commit}"
        self.commit, self.tree = commit, directory / "tree"
        self.server, self.cli = directory / "target/debug/llm-config-manager", directory / "target/debug/llm-config"

    def compile(self, source: Path, binary: Path) -> None:
        # The released CLI depends on the released Rust SDK, so link against the same libraries.
        with patch.dict(os.environ, LLM_CONFIG_SERVER=str(self.server)):
            libraries = rust_libraries(self.cli.name)
        run("rustc", source, "-o", binary, *libraries, cwd=self.tree)


class Current(Release):
    """The tree under test and its binaries, for a test that runs with both released and current clients."""

    def __init__(self) -> None:
        self.commit = "current"
        self.tree = ROOT
        self.server = server()
        self.cli = cli()


V0_2 = Release(snapshot.V0_2)
V0_3 = Release(snapshot.V0_3)
V0_4 = Release(snapshot.V0_4)
V0_5 = Release(snapshot.V0_5)


class Application:
    """A running program from `applications`."""

    def __init__(self, sdk: str, process: "subprocess.Popen[str]") -> None:
        self.sdk, self._process = sdk, process

    def values_for(self, users: Sequence[str]) -> dict[str, dict[str, Any]]:
        assert self._process.stdin
        assert self._process.stdout
        print(*users, file=self._process.stdin, flush=True)
        line = self._process.stdout.readline()
        assert line, f"the {self.sdk} application exited"
        return dict(zip(users, json.loads(line), strict=True))


def build_applications(directory: Path, release: Release = V0_2) -> None:
    node_package(release.tree, directory)
    shutil.copy(SOURCES / "users.mjs", directory)
    (directory / "python").symlink_to(release.tree / "src/client-python")
    release.compile(SOURCES / "users.rs", directory / "users")


@contextmanager
def applications(directory: Path, cluster: Cluster, token: str = "") -> Iterator[list[Application]]:
    """Runs one application for each SDK. `directory` must have been passed to `build_applications`."""
    http = ",".join(node.url for node in cluster.nodes)
    grpc = ",".join(f"{node.host}:{node.ports.grpc}" for node in cluster.nodes)
    commands: dict[str, list[str | Path]] = {
        "Python": [sys.executable, SOURCES / "users.py", http],
        "Node": ["node", directory / "users.mjs", http],
        "Rust": [directory / "users", grpc],
    }
    env = clean_environment() | {"PYTHONPATH": str(directory / "python")} | ({"TOKEN": token} if token else {})
    with ExitStack() as stack:
        started = []
        for sdk, command in commands.items():
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=env)
            stack.enter_context(process)
            stack.callback(process.kill)
            started.append(Application(sdk, process))
        yield started

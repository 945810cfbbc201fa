"""Locates the binaries of the release and of the tree under test, and runs applications that use their SDKs."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Lock
from typing import Any, NamedTuple
from unittest.mock import patch

from launcher import ROOT, TIMEOUT, Cluster, clean_environment, cli, run, server
from sdk_builds import node_package, rust_libraries

SOURCES = Path(__file__).with_name("applications")


class Build(NamedTuple):
    name: str
    tree: Path
    server: Path
    cli: Path

    def compile(self, source: Path, binary: Path) -> None:
        # The CLI depends on the Rust SDK, so link against the same libraries.
        with patch.dict(os.environ, LLM_CONFIG_SERVER=str(self.server)):
            libraries = rust_libraries(self.cli.name)
        run("rustc", source, "-o", binary, *libraries, cwd=self.tree)


_release = Path(os.environ["RELEASE_DIR"])
_binaries = _release / "target/debug"
RELEASED = Build("released", _release / "tree", _binaries / "llm-config-manager", _binaries / "llm-config")
CURRENT = Build("current", ROOT, server(), cli())


def released_cluster(directory: Path, *options: str, **variables: str) -> Cluster:
    """Returns three nodes with authentication, which will start on the release."""
    cluster = Cluster(directory, *options, auth=True, variables=variables)
    for node in cluster.nodes:
        node.command[0] = str(RELEASED.server)
    return cluster


class Application:
    """A running program from `applications`, with a live config of `shop` in production. Any SDK error ends it."""

    def __init__(self, sdk: str, process: "subprocess.Popen[str]") -> None:
        self.sdk = sdk
        self._process = process
        self._lock = Lock()

    def _call(self, *words: object) -> Any:
        assert self._process.stdin
        assert self._process.stdout
        with self._lock:
            print(*words, file=self._process.stdin, flush=True)
            line = self._process.stdout.readline()
        assert line, f"the {self.sdk} application exited"
        return json.loads(line)

    def write(self, key: str, value: int, expected_version: int) -> int:
        """Writes an entry, reads it back, and returns its new version."""
        return int(self._call("write", key, value, expected_version))

    def serve(self, key: str, users: Sequence[str]) -> list[dict[str, Any]]:
        """Returns each user's values, and tracks a use of `key`. The use fails if `retired` has the same value."""
        return list(self._call("serve", key, *users))

    def values(self) -> dict[str, Any]:
        return self.serve("model", ["anyone"])[0]

    def exit(self) -> None:
        self._process.communicate(timeout=TIMEOUT)
        assert self._process.returncode == 0, f"the {self.sdk} application failed"


def build_applications(build: Build, directory: Path) -> Path:
    node_package(build.tree, directory)
    shutil.copy(SOURCES / "shop.mjs", directory)
    (directory / "python").symlink_to(build.tree / "src/client-python")
    build.compile(SOURCES / "shop.rs", directory / "shop")
    return directory


@contextmanager
def applications(directory: Path, cluster: Cluster, token: str) -> Iterator[list[Application]]:
    """Runs one application for each SDK, from the result of `build_applications`. `shop` must have the key `model`."""
    commands: dict[str, list[str | Path]] = {
        "python": [sys.executable, SOURCES / "shop.py"],
        "node": ["node", directory / "shop.mjs"],
        "rust": [directory / "shop"],
    }
    env = clean_environment() | {
        "PYTHONPATH": str(directory / "python"),
        "LLM_CONFIG_ENDPOINTS": ",".join(cluster.endpoints),
        "LLM_CONFIG_TOKEN": token,
    }
    with ExitStack() as stack:
        started = []
        for sdk, command in commands.items():
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=env)
            stack.enter_context(process)
            stack.callback(process.kill)
            started.append(Application(sdk, process))
        yield started

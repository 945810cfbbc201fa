"""Builds and runs the applications in sdks/. Each application keeps one live config open for the whole test."""

import json
import select
import shutil
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from subprocess import PIPE, Popen

from launcher import ROOT, TIMEOUT, run
from sdk_builds import node_package, rust_libraries

from .cluster import SoakCluster

SOURCES = Path(__file__).with_name("sdks")
Commands = Mapping[str, Sequence[str | Path]]


@dataclass
class Application:
    name: str
    process: Popen[bytes]

    def values_for(self, users: Sequence[str]) -> list[dict[str, object]]:
        assert self.process.stdin
        assert self.process.stdout
        exited = f"{self.name} exited; see {self.name}.log"
        assert self.process.poll() is None, exited
        self.process.stdin.write(f"{' '.join(users)}\n".encode())
        self.process.stdin.flush()
        assert select.select([self.process.stdout], [], [], TIMEOUT)[0], f"{self.name} is not responding"
        line = self.process.stdout.readline()
        assert line, exited
        return list(json.loads(line))


def build(directory: Path, rust_binary: Path | None) -> Commands:
    node_package(ROOT, directory)
    if rust_binary is None:
        # The CLI depends on the Rust SDK, so its libraries are already compiled.
        rust_binary = directory / "rust-sdk"
        run("rustc", SOURCES / "live.rs", "-o", rust_binary, *rust_libraries("llm-config"), cwd=ROOT)
    return {
        "rust-sdk": [rust_binary.absolute()],
        "python-sdk": [sys.executable, SOURCES / "live.py"],
        # By default, V8 enlarges its young generation in steps that would look like a leak.
        "node-sdk": ["node", "--expose-gc", "--max-semi-space-size=1", shutil.copy(SOURCES / "live.mjs", directory)],
    }


@contextmanager
def running(commands: Commands, cluster: SoakCluster, layers: Sequence[str]) -> Iterator[list[Application]]:
    cluster.cli("role put application " + " ".join(f"--grant read,reveal@{layer}" for layer in layers))
    with ExitStack() as stack:
        applications = []
        for name, command in commands.items():
            env = cluster.client_environment(cluster.cli(f"token create {name} --service --role application"))
            log = stack.enter_context((cluster.directory / f"{name}.log").open("w"))
            arguments = [*command, ",".join(layers)]
            process = Popen(arguments, stdin=PIPE, stdout=PIPE, stderr=log, env=env, start_new_session=True)
            stack.enter_context(process)
            stack.callback(process.kill)
            applications.append(Application(name, process))
        yield applications

"""Runs the released Python and Node SDKs against the current server, with the release's cases for a real node.

The released Rust SDK needs a build of the release, so `tests/upgrade` runs it.
"""

import re
import subprocess
import sys
from pathlib import Path

import pytest
import release
from launcher import clean_environment, cli, server


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    """A checkout of the release without the cases for fake nodes."""
    release.checkout(tmp_path)
    for file in tmp_path.glob("tests/sdk-cases/*.txt"):
        if file.stem != "real":
            file.unlink()
    return tmp_path


def run_cases(*command: str, cwd: Path) -> str:
    env = clean_environment() | {"LLM_CONFIG_SERVER": str(server()), "LLM_CONFIG_CLI": str(cli()), "PYTHONPATH": "."}
    done = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_released_python_sdk(tree: Path) -> None:
    # The sync client is generated from the async one, so it sends the same requests.
    options = ["tests/test_cases.py", "-m", "cluster", "-k", "threads", f"--basetemp={tree / 'tmp'}"]
    assert " passed" in run_cases(sys.executable, "-m", "pytest", *options, cwd=tree / "src/client-python")


def test_released_node_sdk(tree: Path, released_node_package: Path) -> None:
    package = tree / "src/client-node"
    (package / "dist").symlink_to(released_node_package / "dist")
    report = run_cases("node", "--test-reporter=tap", "tests/cases.test.js", cwd=package)
    assert re.search(r"^# pass [1-9]", report, re.M), report

import fcntl
from collections.abc import Callable
from pathlib import Path

import pytest
import release
import sdk_builds
from launcher import ROOT


@pytest.fixture(scope="session")
def shared_directory(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> Path:
    """A temporary directory that all pytest workers share."""
    own = tmp_path_factory.getbasetemp()
    return own if worker_id == "master" else own.parent


def build_once(directory: Path, build: Callable[[Path], Path]) -> Path:
    """Calls `build` in the first worker that needs the directory, and returns its result in every worker."""
    result = directory.with_suffix(".result")
    with directory.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not result.exists():
            result.symlink_to(build(directory))
    return result.resolve()


@pytest.fixture(scope="session")
def released_tree(shared_directory: Path) -> Path:
    return build_once(shared_directory / "release", release.checkout)


@pytest.fixture(scope="session")
def node_package(shared_directory: Path) -> Path:
    return build_once(shared_directory / "node", lambda work: sdk_builds.node_package(ROOT, work))


@pytest.fixture(scope="session")
def released_node_package(released_tree: Path, shared_directory: Path) -> Path:
    return build_once(shared_directory / "released-node", lambda work: sdk_builds.node_package(released_tree, work))

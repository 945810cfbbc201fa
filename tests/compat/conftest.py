import fcntl
from pathlib import Path

import pytest
import release
import sdk_surface
from launcher import ROOT
from snapshot import RELEASES


@pytest.fixture(scope="session", params=RELEASES)
def commit(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="session")
def released_tree(commit: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return release.checkout(commit, tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="session")
def shared_directory(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> Path:
    """A temporary directory that all pytest workers share."""
    own = tmp_path_factory.getbasetemp()
    return own if worker_id == "master" else own.parent


def build_once(tree: Path, work: Path) -> Path:
    with work.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        manifest = next(work.glob("node_modules/*/package.json"), None)
        return manifest.parent if manifest else sdk_surface.node_package(tree, work)


@pytest.fixture(scope="session")
def node_package(shared_directory: Path) -> Path:
    return build_once(ROOT, shared_directory / "node")


@pytest.fixture(scope="session")
def released_node_package(commit: str, released_tree: Path, shared_directory: Path) -> Path:
    return build_once(released_tree, shared_directory / f"node-{commit}")

import fcntl
from itertools import zip_longest
from pathlib import Path

import pytest
import release
import sdk_surface
from launcher import ROOT
from snapshot import RELEASES


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--older", action="store_true", help="run the suites of the releases before the last one")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "commit" in metafunc.fixturenames:
        commits = RELEASES[:-1] if metafunc.config.getoption("older") else RELEASES[-1:]
        metafunc.parametrize("commit", commits, indirect=True, scope="session")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    if config.getoption("older"):
        items[:] = [item for item in items if "commit" in item.fixturenames]
    # Start the SDK suites first, because they take longest. A worker reserves two tests at a time, so pair each suite
    # with a short test.
    suites = [item for item in items if item.path.name == "test_sdks.py"]
    others = [item for item in items if item not in suites]
    items[:] = [item for pair in zip_longest(suites, others) for item in pair if item is not None]


@pytest.fixture(scope="session")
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

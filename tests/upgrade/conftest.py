from collections.abc import Iterator
from pathlib import Path

import pytest
from company import Company
from issuer import issuer_options
from released import CURRENT, RELEASED, build_applications, released_cluster
from rolling import VARIABLES


@pytest.fixture
def company(tmp_path: Path) -> Iterator[Company]:
    with released_cluster(tmp_path, *issuer_options(tmp_path), **VARIABLES) as cluster:
        yield Company(cluster)


@pytest.fixture(scope="session")
def released_sdks(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_applications(RELEASED, tmp_path_factory.mktemp("released-sdks"))


@pytest.fixture(scope="session")
def current_sdks(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_applications(CURRENT, tmp_path_factory.mktemp("current-sdks"))

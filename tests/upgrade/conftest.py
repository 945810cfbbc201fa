"""Starts a cluster of a release."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from company import Company
from issuer import issuer_options
from launcher import Cluster
from released import V0_2, Release
from rolling import VARIABLES


@pytest.fixture
def release() -> Release:
    return V0_2


@pytest.fixture
def company(release: Release, tmp_path: Path) -> Iterator[Company]:
    cluster = Cluster(tmp_path, *issuer_options(tmp_path), auth=True, variables=VARIABLES)
    for node in cluster.nodes:
        node.command[0] = str(release.server)
    with cluster:
        yield Company(cluster, release)

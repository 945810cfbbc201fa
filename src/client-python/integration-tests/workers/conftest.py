"""Provides a real node, and a deployment for each test."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from deployment import Deployment, TlsNode


@pytest.fixture(scope="session")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsNode]:
    node = TlsNode(tmp_path_factory.mktemp("node"))
    node.start()
    try:
        node.wait_until_ready()
        yield node
    finally:
        node.kill()


@pytest.fixture
def deployment(node: TlsNode, tmp_path: Path) -> Iterator[Deployment]:
    with closing(Deployment(node, tmp_path)) as deployment:
        yield deployment

from collections.abc import Iterator
from pathlib import Path

import pytest
from deployment import SecureNode
from launcher import until


@pytest.fixture
def node(tmp_path: Path) -> Iterator[SecureNode]:
    node = SecureNode(tmp_path)
    node.start()
    try:
        node.wait_until_ready()
        until(lambda: node.get("auth/whoami"), "the bootstrap token is accepted")
        yield node
    finally:
        node.kill()

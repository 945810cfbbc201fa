"""Runs each CLI against the other version's server, and the released Rust SDK against the current server.

`tests/compat` runs the other released clients.
"""

from pathlib import Path

import commands
from issuer import issuer_options
from launcher import Cluster, run
from released import CURRENT, RELEASED


def test_released_cli(tmp_path: Path) -> None:
    with Cluster(tmp_path, *issuer_options(tmp_path), count=1, auth=True) as cluster:
        commands.check(cluster, RELEASED)


def test_current_cli_with_released_server(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, *issuer_options(tmp_path), count=1, auth=True)
    cluster.nodes[0].command[0] = str(RELEASED.server)
    with cluster:
        commands.check(cluster, CURRENT)


def test_released_rust_sdk_runs_its_examples(tmp_path: Path) -> None:
    sources = sorted(RELEASED.tree.glob("src/client/examples/*.rs"))
    assert sources
    with Cluster(tmp_path, count=1, auth=True) as cluster:
        for source in sources:
            example = tmp_path / source.stem
            RELEASED.compile(source, example)
            assert run(example, cwd=tmp_path, LLM_CONFIG_ENDPOINTS=cluster.endpoints[0], LLM_CONFIG_TOKEN=cluster.token)

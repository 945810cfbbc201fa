"""Replaces a lost disk while the leader and the joining node run different releases."""

import secrets
import shutil
from pathlib import Path

import pytest
from launcher import private_file, server, until
from released import RELEASED, released_cluster
from rolling import restart, start


@pytest.mark.parametrize("upgraded", ["members", "joiner"])
def test_empty_node_becomes_a_voter(upgraded: str, tmp_path: Path) -> None:
    token = private_file(tmp_path / "join-token", secrets.token_hex(24))
    cluster = released_cluster(tmp_path, f"--join-token-file={token}")
    *members, joiner = cluster.nodes
    with cluster:
        if upgraded == "members":
            for node in members:
                restart(node, server())
        joiner.kill()
        shutil.rmtree(joiner.data)
        joiner.command = [option for option in joiner.command if not option.startswith("--initial-cluster")]
        joiner.command.append("--join=" + ",".join(node.url for node in members))
        start(joiner, server() if upgraded == "joiner" else RELEASED.server)

        def voters() -> list[int]:
            return [member["id"] for member in cluster.call("GET", "cluster")["members"] if member["role"] != "learner"]

        until(lambda: voters() == [1, 2, 103], "the new node is a voter")

"""Overwrites a fixed set of keys, and checks that no acknowledged write is lost.

Each write is a compare-and-set on the last acknowledged version, so a later write can't hide a lost or repeated one.
"""

import hashlib
import json
from functools import partial

from launcher import Node, until
from llm_config import VersionConflict

from .cluster import HISTORY_LIMIT, SoakCluster

KEYS = [f"key-{number}" for number in range(50)]
WRITES_PER_SECOND = 10
# Large values fill the Raft log every five minutes at little CPU cost.
VALUE_BYTES = 8192


def value_of(key: str, version: int) -> str:
    return hashlib.shake_128(f"{key}@{version}".encode()).hexdigest(VALUE_BYTES // 2)


class Ledger:
    def __init__(self, cluster: SoakCluster) -> None:
        self._token, self._client = cluster.token, cluster.editor("ledger")
        self._versions: dict[str, int] = {}
        self.writes = 0
        self.revision = 0

    def write(self) -> None:
        key = KEYS[self.writes % len(KEYS)]
        version = self._versions.get(key, 0)
        value = value_of(key, version + 1)
        try:
            entry = self._client.set("ledger", key, value, expected_version=version)
        except VersionConflict as error:
            raise AssertionError(f"a write to {key} was lost or applied twice: {error}") from error
        self._versions[key], self.revision = version + 1, entry.revision
        self.writes += 1
        assert self._client.get("ledger", key).value == value, f"a read of {key} missed version {entry.version}"

    def verify(self, node: Node) -> None:
        """Checks every retained version on a node. These reads also fill the block cache during the warm-up."""
        for key, acknowledged in self._versions.copy().items():
            path = f"/api/v1/configs/ledger/{key}/history?consistency=linearizable"
            response = until(partial(node.request, "GET", path, token=self._token), f"{key} on node {node.number}")
            history = {item["version"]: item["value"] for item in json.loads(response)["items"]}
            latest = max([acknowledged, *history])
            for version in range(latest, max(latest - HISTORY_LIMIT, 0), -1):
                assert history.get(version) == value_of(key, version), (
                    f"node {node.number} lost version {version} of {key}"
                )

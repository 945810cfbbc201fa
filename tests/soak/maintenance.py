"""Periodic operator tasks: compacting the store, and verifying the data, the backups and the audit log."""

import json
from functools import partial

from launcher import until

from .cluster import SoakCluster
from .ledger import Ledger


class Maintenance:
    def __init__(self, cluster: SoakCluster, ledger: Ledger) -> None:
        self._cluster, self._ledger = cluster, ledger
        self._previous_revision = 0
        self.backups = 0
        cluster.cli("audit retention --max-bytes 1MiB")

    def run(self) -> None:
        with self._cluster.fault_lock:
            self._compact()
            for node in self._cluster.healthy_nodes():
                self._ledger.verify(node)
            self._back_up()
            self._cluster.cli("audit verify")

    def verify_scheduled_backups(self) -> None:
        """Verifies the backups that the nodes wrote. Stop the nodes first, so that they don't delete any."""
        for file in self._cluster.directory.glob("node-*/backups/*.backup"):
            self._cluster.cli(f"backup verify {file.relative_to(self._cluster.directory)}")
            self.backups += 1

    def _compact(self) -> None:
        """Discards the changes from before the previous run. The change log's fixed limits are too high to reach."""
        revision, self._previous_revision = self._previous_revision, self._ledger.revision
        if not revision:
            return
        # Only the node that receives the request rewrites its files.
        for node in self._cluster.healthy_nodes():
            request = partial(node.request, "POST", "/api/v1/admin/compact", {"revision": revision})
            until(partial(request, self._cluster.token), f"compaction on node {node.number}")

    def _back_up(self) -> None:
        acknowledged = self._ledger.revision
        self._cluster.cli("backup create latest.backup")
        revision = json.loads(self._cluster.cli("backup verify latest.backup --output json"))["revision"]
        assert revision >= acknowledged, f"the backup is at revision {revision}, but {acknowledged} was acknowledged"
        self.backups += 1

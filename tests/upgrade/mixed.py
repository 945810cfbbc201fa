"""A cluster in the middle of a rolling upgrade."""

from pathlib import Path
from threading import Semaphore

from launcher import Cluster, Node, server, until
from released import Release
from rolling import metrics, restart
from server_surface import run

# Starting nodes takes most of the CPU time. Too many concurrent starts would make other clusters' commands time out.
STARTS = Semaphore(2)


def term(node: Node) -> float:
    return metrics(node, "llm_config_raft_term")[0]


class MixedCluster(Cluster):
    """Three nodes that started on a release. The leader runs one version, and both followers run the other.

    `call` uses the leader, so it reads every acknowledged write. The cluster fails on exit if the leader has changed.
    """

    def __init__(
        self, directory: Path, *options: str, auth: bool = False, release: Release, is_leader_upgraded: bool
    ) -> None:
        # A busy host must not cause an election.
        super().__init__(directory, *options, "--election-timeout=5s", auth=auth)
        self._release = release
        self._is_leader_upgraded = is_leader_upgraded
        self._term: float | None = None
        for node in self.nodes:
            node.command[0] = str(release.server)

    def start(self) -> None:
        with STARTS:
            super().start()
            self._upgrade_some_nodes()

    def _upgrade_some_nodes(self) -> None:
        until(self._uses_released_format, "the release's format is active")
        if self.token:
            until(lambda: self.call("GET", "auth/whoami"), "the bootstrap token is accepted")
        leader = self.leader()
        followers = [node for node in self.nodes if node is not leader]
        if self._is_leader_upgraded:
            leader = followers[0]
            restart(leader, server())
            self._transfer_leadership(leader)
        else:
            for node in followers:
                restart(node, server())
        assert self.leader() is leader
        self._term = term(leader)
        self.nodes.sort(key=lambda node: node is not leader)
        # A client that starts with the first endpoint reaches a follower, which forwards to the other version.
        self.endpoints = [node.address for node in reversed(self.nodes)]

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        try:
            if error is None:
                assert {term(node) for node in self.nodes} == {self._term}, "the leader changed during the test"
        finally:
            super().__exit__(kind, error, trace)

    def _uses_released_format(self) -> bool:
        return all(
            metrics(node, "llm_config_format_active") == metrics(node, "llm_config_format_supported")
            for node in self.nodes
        )

    def _transfer_leadership(self, node: Node) -> None:
        variables = {"LLM_CONFIG_FILE": str(self.directory / "no-contexts"), "LLM_CONFIG_ENDPOINTS": node.address}
        if self.token:
            variables["LLM_CONFIG_TOKEN"] = self.token
        run(self._release.cli, "cluster", "transfer-leader", f"--to={node.number}", cwd=self.directory, **variables)
        until(lambda: node.passes("leader"), f"node {node.number} is the leader")

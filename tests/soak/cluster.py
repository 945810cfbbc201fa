"""A cluster with authentication, TLS and retention limits that a light load reaches within minutes."""

import threading
from pathlib import Path

from launcher import ROOT, Cluster, Node, clean_environment, cli, run
from llm_config import TLS, Client

HISTORY_LIMIT = 10
RETENTION = [
    f"--history-limit={HISTORY_LIMIT}",
    # A node purges its Raft log when the log reaches a quarter of the quota.
    "--storage-quota=128MiB",
    "--backup-interval=2m",
    "--backup-keep=2",
]
# Long enough that a request only fails if the cluster or the SDK doesn't recover from a fault.
REQUEST_TIMEOUT_SECONDS = 60


def with_tls(plain: Node, tls: Path) -> Node:
    """Returns the same node with client and peer TLS."""
    # Start a new session so that Ctrl-C only reaches the test.
    node = Node(plain.number, plain.host, plain.ports, plain.data, plain.log, [], start_new_session=True)
    node.command = [
        *plain.command,
        f"--raft-tls-cert={tls}/node-{node.number}.pem",
        f"--raft-tls-key={tls}/node-{node.number}-key.pem",
        f"--raft-tls-ca={tls}/ca.pem",
    ]
    node.use_tls(tls)
    return node


class SoakCluster(Cluster):
    def __init__(self, directory: Path) -> None:
        super().__init__(directory, *RETENTION, auth=True)
        tls = directory / "tls"
        run(ROOT / "cluster/tls/make-test-ca.sh", tls, "--host", self.nodes[0].host)
        self._ca = tls / "ca.pem"
        self.nodes = [with_tls(node, tls) for node in self.nodes]
        self.steady_node = self.nodes[0]
        """The node that is never restarted, so that leaks accumulate."""
        self.faulty_node: Node | None = None
        self.fault_lock = threading.Lock()
        """Delays the next fault. Hold this lock while sending requests that can't fail over to another node."""

    def healthy_nodes(self) -> list[Node]:
        faulty_node = self.faulty_node
        return [node for node in self.nodes if node is not faulty_node]

    def client_environment(self, token: str) -> dict[str, str]:
        return clean_environment() | {
            "LLM_CONFIG_ENDPOINTS": ",".join(node.url for node in self.healthy_nodes()),
            "LLM_CONFIG_FILE": str(self.directory / "no-contexts"),
            "LLM_CONFIG_TLS_CA": str(self._ca),
            "LLM_CONFIG_TOKEN": token,
        }

    def cli(self, line: str) -> str:
        """Runs a CLI command as the administrator, and returns its stdout."""
        command = [*line.split(), f"--timeout={REQUEST_TIMEOUT_SECONDS}"]
        return run(cli(), *command, cwd=self.directory, **self.client_environment(self.token)).strip()

    def editor(self, name: str) -> Client:
        """Returns a client with a new token that has the `editor` role."""
        token = self.cli(f"token create {name} --role editor")
        endpoints = [node.url for node in self.nodes]
        return Client(endpoints, token=token, tls=TLS(ca_file=self._ca), timeout=REQUEST_TIMEOUT_SECONDS)

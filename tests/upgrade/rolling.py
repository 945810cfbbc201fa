"""Helpers for rolling upgrades."""

import re
import time
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

from launcher import Cluster, Node, until

# Compare states and compact the log often enough for a test to cover both. A node abandons a digest that takes
# longer than the comparison period, so a shorter period fails on a busy machine.
VARIABLES = {"LLM_CONFIG_TEST_COMPARISON_SECONDS": "5", "LLM_CONFIG_TEST_SNAPSHOT_ENTRIES": "200"}


def metrics(node: Node, name: str) -> list[float]:
    connection = HTTPConnection(node.host, node.ports.metrics, timeout=30)
    connection.request("GET", "/metrics")
    page = connection.getresponse().read().decode()
    connection.close()
    return [float(value) for value in re.findall(rf"^{name}(?:{{.*}})? (\S+)$", page, re.MULTILINE)]


def restart(node: Node, binary: Path) -> None:
    assert node.stop() == 0
    start(node, binary)


def start(node: Node, binary: Path) -> None:
    node.command[0] = str(binary)
    node.start()
    node.wait_until_ready()


def check_states_match(cluster: Cluster, upgraded: Node) -> None:
    """Waits for two more state comparisons, so that the second one covers every write so far."""

    def has_agreed(since: float) -> bool:
        # A write gives the nodes a new state to compare.
        cluster.call("PUT", "configs/comparison/tick", {"value": 0})
        return metrics(upgraded, "llm_config_state_agreed_timestamp_seconds")[0] > since

    for _ in range(2):
        until(partial(has_agreed, time.time()), "the nodes compare their states")
    for node in cluster.nodes:
        assert metrics(node, "llm_config_state_differs") == [0] * len(cluster.nodes), f"as seen by node {node.number}"


def active_format(node: Node) -> int:
    return int(metrics(node, "llm_config_format_active")[0])

"""Runs both versions of the CLI and the SDKs in the middle of a rolling upgrade, with either version as the leader."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import commands
import pytest
from company import Company
from issuer import issuer_options
from launcher import Cluster, until
from released import CURRENT, RELEASED, Build, applications, released_cluster
from rolling import metrics, restart

# A report expires after 90 seconds, so only a goodbye can remove it within this time.
GOODBYE_TIMEOUT = 20


def terms(cluster: Cluster) -> set[float]:
    return {metrics(node, "llm_config_raft_term")[0] for node in cluster.nodes}


@pytest.fixture(scope="module", params=["released-leader", "current-leader"])
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """The leader runs one version, and both followers run the other."""
    directory = tmp_path_factory.mktemp("mixed")
    # A busy host must not cause an election.
    with released_cluster(directory, *issuer_options(directory), "--election-timeout=5s") as cluster:
        leader = cluster.leader()
        followers = [node for node in cluster.nodes if node is not leader]
        if request.param == "current-leader":
            leader = followers[0]
            restart(leader, CURRENT.server)
            Company(cluster).run(f"cluster transfer-leader --to {leader.number}")
            until(lambda: leader.passes("leader"), f"node {leader.number} is the leader")
        else:
            for node in followers:
                restart(node, CURRENT.server)
        assert cluster.leader() is leader
        # `call` uses the first node. On the leader, it reads every acknowledged write.
        cluster.nodes.sort(key=lambda node: node is not leader)
        # A client that starts with the first endpoint reaches a follower, which forwards to the other version.
        cluster.endpoints = [node.address for node in reversed(cluster.nodes)]
        term = max(terms(cluster))
        yield cluster
        assert terms(cluster) == {term}, "the leader changed during the tests"


@pytest.mark.parametrize("build", [RELEASED, CURRENT], ids=lambda build: f"{build.name}-sdks")
def test_sdks(build: Build, cluster: Cluster, request: pytest.FixtureRequest) -> None:
    sdks: Path = request.getfixturevalue(f"{build.name}_sdks")

    def update_rollout(action: str, **body: object) -> None:
        cluster.call("POST", f"rollouts/shop/model/{action}?env=production", body)

    def clients() -> list[Any]:
        return list(cluster.call("GET", "clients?namespace=shop")["items"])

    cluster.call("PUT", "configs/shop/model", {"value": "old", "env": "production"})
    token = cluster.call("POST", "auth/tokens", {"name": "app", "roles": ["editor"], "service": True})["token"]
    with applications(sdks, cluster, token) as started:

        def wait_for(ada: str, ben: str) -> None:
            def is_served() -> bool:
                served = [application.serve("model", ["ada", "ben"]) for application in started]
                return all([values["model"] for values in users] == [ada, ben] for users in served)

            until(is_served, f"ada gets {ada}, and ben gets {ben}")

        for application in started:
            assert application.write(f"{build.name}-{application.sdk}", 1, 0) == 1
        wait_for(ada="old", ben="old")
        update_rollout("start", value="new", steps=[0, 100], users=["ada"])
        wait_for(ada="new", ben="old")
        update_rollout("promote")
        wait_for(ada="new", ben="new")

        until(lambda: [client["state"] for client in clients()] == ["current"] * 3, "each application reports")
        for application in started:
            application.exit()
        until(lambda: not clients(), "no node lists the applications", GOODBYE_TIMEOUT)


def test_cli_of_another_version_than_the_leader(cluster: Cluster) -> None:
    is_leader_upgraded = cluster.leader().command[0] == str(CURRENT.server)
    commands.check(cluster, RELEASED if is_leader_upgraded else CURRENT)

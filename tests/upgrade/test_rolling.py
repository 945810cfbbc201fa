"""Upgrades three nodes, one at a time, while the released CLI and SDKs write, watch and report."""

import json
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from assignment import receives_candidate
from company import EDITOR, REJECTED, VIEWER, Company
from issuer import issuer_options, jwt
from launcher import ROOT, Cluster, Node, private_file, until
from load import Load
from released import CURRENT, RELEASED, Application, applications, released_cluster
from rolling import VARIABLES, active_format, check_states_match, metrics, restart

RECORDED = ROOT / "tests/recorded"
RELEASED_FORMAT = 9
USERS = [f"user-{number}" for number in range(20)]


@contextmanager
def cluster_at(stored_format: int, directory: Path) -> Iterator[Cluster]:
    """Starts the release on a recorded backup. It keeps the backup's format until the upgrade is finalized."""
    cluster = released_cluster(directory, *issuer_options(directory), "--auto-finalize-after=off", **VARIABLES)
    cluster.token = (RECORDED / "root-token").read_text().strip()
    private_file(directory / "root", cluster.token)
    private_file(directory / "master-key", (RECORDED / "master-key").read_text())
    for node in cluster.nodes:
        node.data.mkdir()
        node.restore(RECORDED / f"format-{stored_format}/online.backup")
    with cluster:
        yield cluster


def provision(company: Company) -> dict[str, tuple[int, int, int]]:
    """Returns the access that each caller must keep."""
    for line in (
        "set lab key 1",
        "set lab key 1 --env production",
        "set vault api-key sk-before-the-upgrade --string --secret",
        'set shop model "old" --env production',
        'rollout start shop model "new" --steps 50,100 --env production',
        "token create ben --subject ben@example.com --role viewer",
        "binding create team --group Team --role editor",
    ):
        company.run(line)
    return {jwt("ada", "Team"): EDITOR, jwt("ben", "staff"): VIEWER, jwt("eve", "staff"): REJECTED}


def check_subject_tokens(company: Company) -> None:
    """Checks that an upgraded cluster honors, lists and revokes Ben's subject token, but creates no other."""

    def tokens() -> dict[str, str | None]:
        listed = json.loads(company.run("token list --output json", binary=CURRENT.cli))
        return {token["name"]: token.get("subject") for token in listed}

    before = tokens()
    assert before["ben"] == "ben@example.com"
    for build in (RELEASED, CURRENT):
        result = company.attempt("token create eve --subject eve@example.com --role viewer", binary=build.cli)
        assert result.returncode != 0, build.name
        assert "binding create --user" in result.stderr, result.stderr
    company.check_access({jwt("ben", "staff"): VIEWER, jwt("eve", "staff"): REJECTED})
    assert tokens() == before

    company.run("token revoke ben", binary=CURRENT.cli)
    company.check_access({jwt("ben", "staff"): REJECTED})


def upgrade_with_crashes(cluster: Cluster, stored_format: int) -> Node:
    """Upgrades a follower, and kills it and then the leader while it activates format 9. Returns that follower.

    The third node is frozen, so it still has the old format when the leader dies.
    """
    leader = cluster.leader()
    upgraded, frozen = (node for node in cluster.nodes if node is not leader)
    assert upgraded.stop() == 0
    assert {active_format(leader), active_format(frozen)} == {stored_format}
    frozen.send(signal.SIGSTOP)

    def start_until_it_can_propose() -> None:
        upgraded.start()
        until(lambda: metrics(upgraded, "llm_config_raft_has_leader") == [1], "the upgraded node has a leader")

    upgraded.command[0] = str(CURRENT.server)
    start_until_it_can_propose()
    upgraded.kill()
    start_until_it_can_propose()
    until(lambda: active_format(leader) == RELEASED_FORMAT, "the activation without the frozen node")
    leader.kill()
    frozen.send(signal.SIGCONT)

    until(lambda: active_format(upgraded) == active_format(frozen) == RELEASED_FORMAT, "the survivors' activation")
    cluster.start()
    return upgraded


class Guards:
    """One guarded rollout for each application, so that each SDK's evidence is counted separately."""

    def __init__(self, company: Company, started: list[Application]) -> None:
        self._company = company
        self._applications = {f"model-{application.sdk}": application for application in started}

    def start(self) -> None:
        for key, application in self._applications.items():
            self._company.run(f'set shop {key} "old" --env production')
            body = {"value": "new", "steps": [50, 100], "guarded": True}
            self._company.cluster.call("POST", f"rollouts/shop/{key}/start?env=production", body)
            self._wait_for_key(application, key)

    def _wait_for_key(self, application: Application, key: str) -> None:
        until(lambda: key in application.values(), f"the {application.sdk} application has {key}")

    def _serve(self) -> list[Any]:
        """Lets each application serve its users, and returns the rollouts."""
        for key, application in self._applications.items():
            application.serve(key, USERS)
        leader = self._company.cluster.leader()
        return [self._company.get(leader, f"rollouts/shop/{key}") for key in self._applications]

    def wait_for_evidence(self) -> None:
        def uses() -> list[int]:
            rollouts = self._serve()
            assert [rollout["state"] for rollout in rollouts] == ["running"] * len(rollouts), rollouts
            return [rollout["evidence"]["candidate_uses"] for rollout in rollouts]

        before = uses()
        until(lambda: all(now > then for now, then in zip(uses(), before, strict=True)), "evidence from each SDK")

    def check_failures_abort(self) -> None:
        self._company.run('set shop retired "new" --env production')
        until(lambda: all(rollout["state"] == "aborted" for rollout in self._serve()), "each guard aborts its rollout")


@pytest.mark.parametrize("stored_format", [6, 8, RELEASED_FORMAT])
def test_upgrade_under_load_loses_nothing(stored_format: int, released_sdks: Path, tmp_path: Path) -> None:
    with cluster_at(stored_format, tmp_path) as cluster:
        company = Company(cluster)
        callers = provision(company)
        proposal = company.run("set shop limit 1 --env production --propose why", jwt("carol", "Team"))
        token = company.run("token create app --service --role editor")
        models = ["new" if receives_candidate("model", user, 50) else "old" for user in USERS]

        with applications(released_sdks, cluster, token) as started:
            load = Load(company, started)
            guards = Guards(company, started)

            def check_service() -> None:
                load.wait_for_progress()
                guards.wait_for_evidence()
                for application in started:
                    assert [values["model"] for values in application.serve("model", USERS)] == models, application.sdk
                assert "sk-before-the-upgrade" in company.run("get vault api-key --reveal")
                company.check_access(callers)

            with load.running():
                load.wait_for_progress()
                # Guarded rollouts need format 9.
                if stored_format == RELEASED_FORMAT:
                    guards.start()
                    check_service()
                first = upgrade_with_crashes(cluster, stored_format)
                if stored_format < RELEASED_FORMAT:
                    guards.start()
                check_service()
                check_states_match(cluster, first)
                for node in cluster.nodes:
                    if node is not first:
                        restart(node, CURRENT.server)
                        check_service()

            guards.check_failures_abort()
            company.run(f"change approve shop {proposal} --env production", jwt("ada", "Team"), CURRENT.cli)
            company.run("rollout promote shop model --env production", binary=CURRENT.cli)
            company.run("clients shop --env production --wait=80s --expect 3 --timeout 90", binary=CURRENT.cli)
            for application in started:
                assert {(values["model"], values["limit"]) for values in application.serve("model", USERS)} == {
                    ("new", 1)
                }

        check_subject_tokens(company)
        check_states_match(cluster, first)
        company.run("audit verify", binary=CURRENT.cli)

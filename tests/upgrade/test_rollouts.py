"""Upgrades three nodes, one at a time, while rollouts that 0.2 started are in progress."""

import json
import subprocess
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import released
from assignment import receives_candidate
from launcher import Cluster, Node, clean_environment, cli, server, until
from rolling import check_states_match, restart, wait_for_new_format

USERS = [f"user-{number}" for number in range(200)]
# Enough steps that the timed rollouts outlast the upgrade.
TIMED_STEPS = list(range(5, 101, 5))
TIMED_KEYS = ["timed", "timed-inherited"]


def users_at(key: str, percent: int) -> set[str]:
    return {user for user in USERS if receives_candidate(key, user, percent)}


@dataclass
class Shop:
    """The `shop` namespace in production. Every stable value is "old", and every candidate is "new"."""

    cluster: Cluster
    applications: Sequence[released.Application] = ()
    percentages: dict[str, int] = field(default_factory=dict)
    """The expected percentage of users who receive "new", for each key without a timer."""

    def run(self, line: str, node: Node | None = None, binary: Path = released.V0_2.cli, fails: bool = False) -> str:
        """Runs a CLI command. Returns its stdout, or its stderr if it is expected to fail."""
        node, directory = node or self.cluster.nodes[0], self.cluster.directory
        env = clean_environment() | {"LLM_CONFIG_FILE": str(directory / "no-contexts")}
        command = [str(binary), f"--endpoints={node.host}:{node.ports.grpc}", *line.split()]
        command += [] if "--env" in command else ["--env", "production"]
        result = subprocess.run(command, cwd=directory, env=env, capture_output=True, text=True, check=False)
        assert (result.returncode != 0) == fails, f"{line} on node {node.number}:\n{result.stdout}{result.stderr}"
        return result.stderr if fails else result.stdout

    def get(self, path: str) -> Any:
        return until(lambda: self.cluster.call("GET", f"{path}?env=production&consistency=linearizable"), path)

    def start(self, key: str, options: str = "--steps 10,50,100", node: Node | None = None) -> None:
        self.run(f'set shop {key} "old" --env {"base" if "inherited" in key else "production"}', node)
        (self.cluster.directory / "new.json").write_text('"new"')
        self.run(f"rollout start shop {key} new.json {options}", node)
        if key not in TIMED_KEYS:
            self.percentages[key] = 10

    def step(self, key: str, percent: int, node: Node | None = None) -> None:
        """Takes a step by writing the rollout's entry, since the released CLI has no `rollout advance`."""
        value = self.get(f"configs/shop/rollout%2F{key}")["value"] | {"share": percent}
        self.run(f"set shop rollout/{key} {json.dumps(value, separators=(',', ':'))}", node)
        self.percentages[key] = percent

    def end(self, key: str, action: str, node: Node | None = None) -> None:
        self.run(f"rollout {action} shop {key}", node)
        self.percentages[key] = 100 if action == "promote" else 0

    def steps_taken(self, key: str) -> list[int]:
        versions = self.get(f"configs/shop/rollout%2F{key}/history")["items"]
        return [version["value"]["share"] for version in reversed(versions) if version.get("value")]

    def wait_for_timed_step(self) -> None:
        before = self.steps_taken("timed")
        assert before != TIMED_STEPS, "the timed rollout ran out of steps before the upgrade was complete"
        until(lambda: self.steps_taken("timed") != before, "the timed rollout takes a step")

    def check_released_cli(self, stage: str) -> None:
        """Starts, steps, promotes and aborts rollouts through each node."""
        for node in self.cluster.nodes:
            for action in ("promote", "abort"):
                key = f"{stage}-{node.number}-{action}"
                self.start(key, node=node)
                self.step(key, 50, node)
                listed = json.loads(self.run("rollout list shop --output json", node))
                assert {rollout["key"]: rollout["share"] for rollout in listed}[key] == 50
                self.end(key, action, node)

    def check_users(self) -> None:
        """Checks who receives each candidate, in the long-running applications and in newly started ones."""
        marker = time.monotonic_ns() // 1_000_000
        self.run(f"set shop marker {marker}")

        def is_current(application: released.Application) -> bool:
            return application.values_for(["anyone"])["anyone"].get("marker") == marker

        with released.applications(self.cluster.directory, self.cluster) as started:
            for application in (*self.applications, *started):
                until(partial(is_current, application), f"the {application.sdk} application is up to date")
                values = application.values_for(USERS)
                for key, percent in self.percentages.items():
                    users = {user for user in USERS if values[user][key] == "new"}
                    assert users == users_at(key, percent), f"{application.sdk}: {key} at {percent}%"
                for key in TIMED_KEYS:
                    # The rollout may take a step during this check, so only its bounds are known.
                    users = {user for user in USERS if values[user][key] == "new"}
                    assert users_at(key, TIMED_STEPS[0]) <= users <= users_at(key, self.steps_taken(key)[-1])


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    released.build_applications(tmp_path)
    cluster = Cluster(tmp_path, variables={"LLM_CONFIG_TEST_COMPARISON_SECONDS": "2"})
    for node in cluster.nodes:
        node.command[0] = str(released.V0_2.server)
    with cluster:
        shop = Shop(cluster)
        shop.run("set shop marker 0")
        with released.applications(tmp_path, cluster) as shop.applications:
            yield shop


def test_rollouts_finish_after_rolling_upgrade(shop: Shop) -> None:
    cluster = shop.cluster
    for key in ("manual", "inherited", "aborted", "promoted", "outdated"):
        shop.start(key)
        shop.step(key, 20)
    exported = json.loads(shop.run("export --namespace shop"))
    (cluster.directory / "export.json").write_text(json.dumps({"rollout/aborted": exported["rollout/aborted"]}))
    shop.end("aborted", "abort")
    shop.end("promoted", "promote")
    shop.run('set shop outdated "urgent"')
    shop.check_released_cli("old")
    for key in TIMED_KEYS:
        shop.start(key, f"--every 3s --steps {','.join(map(str, TIMED_STEPS))}")
    shop.check_users()

    last = cluster.leader()
    first, second = (node for node in cluster.nodes if node is not last)

    # One node is upgraded, and the leader runs the old release.
    restart(first, server())
    shop.step("manual", 30, first)
    shop.check_released_cli("old-leader")
    shop.check_users()
    check_states_match(cluster, first)

    # Two nodes are upgraded, and one of them is the leader.
    restart(second, server())
    while cluster.leader() is last:
        restart(last, released.V0_2.server)
    assert "NOT_READY" in shop.run("rollout pause shop manual --timeout 2", first, cli(), fails=True)
    shop.step("manual", 40, last)
    shop.check_released_cli("new-leader")
    shop.check_users()
    shop.wait_for_timed_step()
    check_states_match(cluster, second)

    restart(last, server())
    wait_for_new_format(cluster)
    states = {"manual": "running", "inherited": "running", "outdated": "paused", "aborted": "aborted"}
    states |= {"promoted": "promoted", "timed": "running", "timed-inherited": "running"}
    assert {key: shop.get(f"rollouts/shop/{key}")["state"] for key in states} == states
    shop.check_released_cli("new")
    shop.check_users()

    # The rollout that was aborted before the upgrade can't be written back.
    for line in ("rollback shop rollout/aborted 2", "import export.json --namespace shop"):
        assert "has ended" in shop.run(line, fails=True)

    # Pausing doesn't move any user.
    manual_id = shop.get("rollouts/shop/manual")["id"]
    shop.run("rollout pause shop manual", binary=cli())
    shop.run('set shop inherited "urgent" --env base')
    assert [shop.get(f"rollouts/shop/{key}")["state"] for key in ("manual", "inherited")] == ["paused"] * 2
    shop.check_users()

    for key in ("manual", "inherited"):
        shop.run(f"rollout resume shop {key} --force", binary=cli())
        shop.step(key, 50)
    shop.check_users()
    for key in ("manual", "inherited"):
        shop.end(key, "promote")
    shop.end("outdated", "abort")
    assert shop.get("configs/shop/manual")["rollout_id"] == manual_id

    until(lambda: not shop.get("rollouts")["items"], "the timed rollouts end", timeout=240)
    for key in TIMED_KEYS:
        assert shop.steps_taken(key) == TIMED_STEPS
        shop.percentages[key] = 100
    for key, percent in shop.percentages.items():
        assert shop.get(f"rollouts/shop/{key}")["state"] == ("promoted" if percent == 100 else "aborted"), key
    shop.check_users()
    check_states_match(cluster, last)

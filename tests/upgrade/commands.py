"""Checks a CLI against nodes of another version. A command must have its usual result, or ask for an upgrade."""

import re
from typing import Any

import roles
from company import Company
from launcher import Cluster
from released import Build

ALWAYS_WORKING = re.compile(r"(get|set|delete|txn|list|resolve|export) (?!.*(--propose|--prefix))")
ASKS_FOR_UPGRADE = re.compile("upgrade", re.IGNORECASE)
# The commands that could succeed with another result, each with a path and the fields that show the right one.
EFFECTS: list[tuple[str, str, dict[str, Any]]] = [
    ("rollout start NS model 3 --steps 10,100 --guarded", "rollouts?namespace=NS", {"key": "model", "guarded": True}),
    ("rollout resume NS paused --ignore-token notebook", "rollouts?namespace=NS", {"ignored_tokens": ["notebook"]}),
    ("rollback NS retried", "configs/NS", {"key": "retried", "value": 1}),
    ("token create NS --service --role viewer", "auth/tokens?limit=1000", {"name": "NS", "service": True}),
    (
        "binding create NS --workload NS --claim ref=main --role viewer",
        "auth/bindings",
        {"name": "NS", "claims": {"ref": "main"}},
    ),
]


def check(cluster: Cluster, build: Build) -> None:
    # After a node restarts, `--wait` takes over a minute, because clients must get time to report again.
    quick = [command for command in roles.COMMANDS if "--wait" not in command.line]
    failures = roles.Runner(cluster, build.cli).failures(quick)
    unexpected = [
        f"{command.line}: {error}"
        for command, error in failures.items()
        if ALWAYS_WORKING.match(command.line) or not ASKS_FOR_UPGRADE.search(error)
    ]
    assert not unexpected, "\n".join(unexpected)
    for node in cluster.nodes:
        check_effects(cluster, build, node.address, f"{build.name}-{node.number}")


def check_effects(cluster: Cluster, build: Build, endpoint: str, namespace: str) -> None:
    for key, value in ("model", 1), ("paused", 1), ("retried", 1), ("retried", 2), ("retried", 2):
        cluster.call("PUT", f"configs/{namespace}/{key}", {"value": value})
    cluster.call("POST", f"rollouts/{namespace}/paused/start", {"value": 2, "steps": [10, 100]})
    cluster.call("POST", f"rollouts/{namespace}/paused/pause", {})

    for line, path, fields in EFFECTS:
        path = path.replace("NS", namespace)
        before = cluster.call("GET", path)["items"]
        done = Company(cluster).attempt(f"{line.replace('NS', namespace)} --endpoints {endpoint}", binary=build.cli)
        after = cluster.call("GET", path)["items"]
        if done.returncode == 0:
            expected = {name: namespace if value == "NS" else value for name, value in fields.items()}
            assert any(item | expected == item for item in after), f"{line} on {endpoint}: {after}"
        else:
            assert ASKS_FOR_UPGRADE.search(done.stderr), f"{line} on {endpoint}: {done.stderr}"
            assert after == before, f"{line} failed on {endpoint}, but changed {path}"

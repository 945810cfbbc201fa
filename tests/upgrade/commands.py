"""Checks a CLI against nodes of another version.

A command must have its usual result, or ask for an upgrade and change nothing.
"""

import re
from typing import Any

import roles
from company import Company
from launcher import Cluster
from released import Build

ALWAYS_WORKING = re.compile(r"(get|set|delete|txn|list|resolve|export) (?!.*(--propose|--prefix))")
ASKS_FOR_UPGRADE = re.compile("upgrade", re.IGNORECASE)
ROLES = "auth/roles?limit=1000"
# The commands that could succeed with another result, each with a path and the fields that show the right one.
EFFECTS: list[tuple[str, str, dict[str, Any]]] = [
    ("rollout start NS model 3 --steps 10,100 --guarded", "rollouts?namespace=NS", {"key": "model", "guarded": True}),
    ("rollout start NS targeted 3 --user ada", "rollouts?namespace=NS", {"key": "targeted", "users": ["ada"]}),
    ("rollout resume NS paused --ignore-token notebook", "rollouts?namespace=NS", {"ignored_tokens": ["notebook"]}),
    ("rollback NS retried", "configs/NS", {"key": "retried", "value": 1}),
    ("token create NS --service --role viewer", "auth/tokens?limit=1000", {"name": "NS", "service": True}),
    (
        "binding create NS --workload NS --claim ref=main --role viewer",
        "auth/bindings",
        {"name": "NS", "claims": {"ref": "main"}},
    ),
]


class Runner(roles.Runner):
    """Also checks that a failed command changes nothing."""

    def _run(self, arguments: list[str], namespace: str, token: str) -> str:
        before = self._state(namespace)
        error = super()._run(arguments, namespace, token)
        if error:
            after = self._state(namespace)
            # `token create --app` first creates a role, which no one has yet. Its next call can reach another release.
            if created := re.search(r"created role (\S+)", error):
                after[ROLES] = [role for role in after[ROLES] if role[0] != created[1]]
            assert after == before, f"{arguments} changed the cluster, but failed with {error}"
        return error

    def _state(self, namespace: str) -> dict[str, list[tuple[Any, ...]]]:
        lists = {
            f"configs/{namespace}?env=production": ("key", "version"),
            f"changes/{namespace}?env=production": ("id", "state"),
            f"schemas/{namespace}": ("key", "version"),
            "auth/tokens?limit=1000": ("id",),
            ROLES: ("name", "grants"),
            "auth/bindings": ("name", "roles"),
        }
        return {
            path: [tuple(item[field] for field in fields) for item in self._cluster.call("GET", path)["items"]]
            for path, fields in lists.items()
        }


def check(cluster: Cluster, build: Build) -> None:
    # After a node restarts, `--wait` takes over a minute, because clients must get time to report again.
    quick = [command for command in roles.COMMANDS if "--wait" not in command.line]
    failures = Runner(cluster, build.cli).failures(quick)
    unexpected = [
        f"{command.line}: {error}"
        for command, error in failures.items()
        if ALWAYS_WORKING.match(command.line) or not ASKS_FOR_UPGRADE.search(error)
    ]
    assert not unexpected, "\n".join(unexpected)
    for node in cluster.nodes:
        check_effects(cluster, build, node.address, f"{build.name}-{node.number}")


def check_effects(cluster: Cluster, build: Build, endpoint: str, namespace: str) -> None:
    for key, value in ("model", 1), ("targeted", 1), ("paused", 1), ("retried", 1), ("retried", 2), ("retried", 2):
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

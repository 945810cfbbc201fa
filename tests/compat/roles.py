"""Runs commands with the smallest role that each one needed in the release.

The roles come from the release's permissions reference. Recording the snapshots checks them against its binaries.
"""

import itertools
import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from launcher import TIMEOUT, Cluster, clean_environment

# Maps grants to the commands that need them. A command runs with `--env production` if it uses `NS`, which is a new
# namespace each time. `ID` is a pending proposal, and `REVISION` is the last write of `model`.
GRANTS: dict[str, list[str]] = {
    "read@NS:production": [
        "get NS model",
        "get NS model --version 1",
        "list NS",
        "history NS model",
        "diff NS model --from 1 --to 2",
        "export NS",
        "rollout list NS",
        "change list NS",
        "change show NS ID",
        "policy show NS",
        "clients NS",
        "rollout get NS canary",
        "schema list NS",
        "schema get NS model",
        "history NS",
        "rollout list NS --include-inherited",
        "change list NS --include-inherited",
        "clients NS --wait --fail-on-locked-out",
    ],
    "read@NS:base,production": ["resolve NS", "get NS shared --resolve", "export NS --resolve"],
    "read,reveal@NS:production": ["get NS api-key --reveal"],
    "read,reveal@NS:base,production": ["resolve NS --reveal", "run NS -- true"],
    "write@NS:production": [
        "set NS model 3",
        "set NS shared 3",
        "set NS api-key new --string --secret",
        "txn --set NS model 3",
    ],
    "read,write,delete@NS:production": ["import NS values.json --replace --yes", "rollout promote NS canary"],
    "delete@NS:production": ["delete NS model"],
    "read,delete@NS:production": ["delete NS --prefix mod --yes"],
    "rollback@NS:production": ["rollback NS model 1"],
    "read,propose@NS:production": [
        "check NS",
        "import NS values.json --dry-run",
        "import NS values.json --propose why",
        "set NS model 3 --propose why",
    ],
    "read,approve@NS:production": ["change approve NS ID", "change decline NS ID"],
    "read,write@NS:production": [
        "import NS values.json",
        "edit NS model",
        "txn --compare NS model 2 --set NS model 3",
        "rollout start NS model 3 --steps 10,100",
        "rollout advance NS canary",
        "rollout pause NS canary",
        "rollout resume NS paused",
        "set NS model 3 --wait",
        "import NS values.json --wait",
        "rollout start NS model 3 --steps 10,100 --guarded",
        "rollout resume NS paused --ignore-token notebook",
    ],
    "abort@NS:production": ["rollout abort NS canary"],
    "write@NS": ["schema put NS model schema.json"],
    "read,write,bypass@NS:production": ["policy set NS --approvals 1"],
    "audit": ["audit list", "audit export", "audit verify"],
    "auth": ["token list", "role list", "binding list", "user list", "ban list", "keys list", "keys rotate data"],
    "backup": ["backup create store.backup", "backup list"],
    "cluster": ["cluster clear-cache"],
    "": ["whoami", "namespaces", "status", "cluster list", "env list", "search model", "search model --resolve"],
    "read@NS:staging,production": ["diff NS --from staging --to production"],
    "read@NS:staging,production write@NS:production": [
        "promote NS model --from staging --to production --yes",
        "promote NS --from staging --to production --accept-routine --yes --exclude canary --exclude paused",
    ],
    "read,rollback@NS:production": ["rollback NS model", "revert NS --revision REVISION"],
    "auth delete@NS:production": ["erase NS model --reason leak --yes"],
    "auth read,reveal@NS:base,production": ["token create app --app NS"],
    "auth read@NS": ["binding put team --group team --role viewer --namespace NS"],
}


class Command(NamedTuple):
    line: str
    grants: str


_numbers = itertools.count()
COMMANDS = [Command(line, grants) for grants, lines in GRANTS.items() for line in lines]


def parse_grant(text: str) -> dict[str, Any]:
    actions, _, scope = text.partition("@")
    namespace, _, environments = scope.partition(":")
    grant: dict[str, Any] = {"actions": actions.split(",")}
    if namespace:
        grant["namespaces"] = [namespace]
    if environments:
        grant["environments"] = environments.split(",")
    return grant


def smaller_roles(grants: str) -> Iterator[str]:
    """Yields the grants without one action or environment."""
    listed = grants.split()
    for grant in listed:
        others = [other for other in listed if other != grant]
        yield " ".join(others)
        for item in (*re.finditer(r"\w+,", grant), *re.finditer(r",\w+(?=@|$)", grant)):
            yield " ".join([*others, grant[: item.start()] + grant[item.end() :]])


class Runner:
    def __init__(self, cluster: Cluster, cli: Path) -> None:
        self._cluster = cluster
        self._cli = cli
        (cluster.directory / "values.json").write_text(json.dumps({"canary": 1, "paused": 1, "shared": 3}))
        (cluster.directory / "schema.json").write_text(json.dumps({"type": "integer"}))

    def _populate(self, namespace: str) -> dict[str, str]:
        """Returns the placeholders' values. Production inherits entries, so commands are tempted to read `base`."""
        call = self._cluster.call
        call("PUT", f"schemas/{namespace}/model", {"schema": {"type": "number"}})
        for env, key in ("base", "shared"), ("base", "model"), ("staging", "model"), ("production", "model"):
            call("PUT", f"configs/{namespace}/{key}", {"value": 1, "env": env})
        call("PUT", f"configs/{namespace}/api-key", {"value": "old", "env": "production", "secret": True})
        for key in ("canary", "paused"):
            call("PUT", f"configs/{namespace}/{key}", {"value": 1, "env": "production"})
            call("POST", f"rollouts/{namespace}/{key}/start?env=production", {"value": 2, "steps": [10, 50, 100]})
        call("POST", f"rollouts/{namespace}/paused/pause?env=production", {})
        entry = call("PUT", f"configs/{namespace}/model", {"value": 2, "env": "production"})
        body = {"comment": "test", "operations": [{"op": "set", "key": "shared", "value": 2}]}
        proposal = call("POST", f"changes/{namespace}?env=production", body)
        return {"NS": namespace, "ID": proposal["id"], "REVISION": str(entry["revision"])}

    def error(self, command: Command) -> str:
        """Runs a command with a new token. Returns its error, or an empty string if it succeeds."""
        cluster = self._cluster
        name = f"app-{next(_numbers)}"
        arguments = shlex.split(command.line)
        if "NS" in arguments:
            placeholders = self._populate(name)
            arguments = [placeholders.get(word, word) for word in arguments]
            # A schema applies to all environments, so `schema put` rejects the option.
            if not command.line.startswith("schema put"):
                arguments.insert(0, "--env=production")
        grants = [parse_grant(grant) for grant in command.grants.replace("NS", name).split()]
        # A role needs at least one grant.
        grants = grants or [parse_grant("abort@unrelated")]
        cluster.call("PUT", f"auth/roles/{name}", {"grants": grants})
        token = cluster.call("POST", "auth/tokens", {"name": name, "roles": [name]})["token"]
        return self._run(arguments, name, token)

    def _run(self, arguments: list[str], namespace: str, token: str) -> str:
        cluster = self._cluster
        env = clean_environment() | {
            "LLM_CONFIG_ENDPOINTS": ",".join(cluster.endpoints),
            "LLM_CONFIG_TOKEN": token,
            "VISUAL": "sed -i s/2$/3/",
            "LLM_CONFIG_FILE": str(cluster.directory / "no-contexts"),
        }
        done = subprocess.run(
            [self._cli, *arguments],
            cwd=cluster.directory,
            env=env,
            input="",
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )
        return f"exit code {done.returncode}: {done.stderr}" if done.returncode else ""

    def failures(self, commands: list[Command] = COMMANDS) -> dict[Command, str]:
        """Runs the commands, and returns the errors of those that fail."""
        errors = {command: self.error(command) for command in commands}
        return {command: error for command, error in errors.items() if error}

    def check_roles_are_smallest(self) -> None:
        assert self.failures() == {}
        for line, grants in COMMANDS:
            for smaller in smaller_roles(grants):
                assert self.error(Command(line, smaller)), f"`{line}` needs only `{smaller}`"

#!/usr/bin/env python3
"""Records a killed data directory, its replayed state and a backup, with one commit's binaries.

    PYTHONPATH=tests/framework/python tests/recorded/record.py FORMAT BINARY_DIRECTORY

The node starts from the previous format's backup, so its log also has the restore and the upgrade.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import quote

from issuer import issuer_options
from launcher import ROOT, Cluster, clean_environment, private_file, until

HERE = Path(__file__).resolve().parent
# From this format on, an upgrade waits for `cluster finalize`.
FINALIZATION_FORMAT = 7
# One more entry than an audit record lists.
BULK_ENTRIES = 129
IDEMPOTENCY_WINDOW_SECONDS = 600


class Recording:
    """A single node with a clock that the recording can shift."""

    def __init__(self, format_number: int, binaries: Path, directory: Path) -> None:
        self.format = format_number
        self.binaries = binaries
        self.directory = directory
        self.clock = directory / "clock"
        self.clock.write_bytes(bytes(4096))
        shim = directory / "shim.so"
        defines = ['-DORIGINAL_VALUE="a"', '-DALTERED_VALUE="b"']
        subprocess.run(["cc", "-shared", "-fPIC", *defines, ROOT / "jepsen-lite/lab/shim.c", "-o", shim], check=True)

        os.environ["LLM_CONFIG_SERVER"] = str(binaries / "llm-config-manager")
        options = ["--history-limit=3", "--backup-interval=0", "--ban-failures=3", "--trusted-proxies=127.0.0.0/8"]
        options += issuer_options(directory) if format_number >= 4 else []
        variables = {"LD_PRELOAD": str(shim), "LCJL_SHIM": str(self.clock)}
        self.cluster = Cluster(directory, *options, count=1, auth=True, variables=variables)
        self.cluster.token = (HERE / "root-token").read_text().strip()
        private_file(directory / "root", self.cluster.token)
        private_file(directory / "master-key", (HERE / "master-key").read_text())
        self.node = self.cluster.nodes[0]

    def shift_clock(self, seconds: float) -> None:
        with self.clock.open("r+b") as page:
            page.write(int(seconds * 1e9).to_bytes(8, sys.byteorder, signed=True))

    def run(self, line: str, token: str = "", *, check: bool = True) -> str:
        result = self.cluster.run_cli(self.binaries / "llm-config", line, [self.node], token)
        assert result.returncode == 0 or not check, f"{line}:\n{result.stdout}{result.stderr}"
        return result.stdout.strip()

    def call(self, method: str, path: str, body: object = None) -> Any:
        return self.cluster.call(method, path, body)

    def wait_for_format(self, format_number: int) -> None:
        until(lambda: f"format format={format_number}" in self.node.log.read_text(), "the upgrade")


def write_entries(recording: Recording, namespace: str) -> None:
    run = recording.run
    for version in range(5):
        run(f'set {namespace} model {{"name":"größe","n":{version},"t":0.10}} --comment v{version}')
    run(f"rollback {namespace} model 4" if recording.format < FINALIZATION_FORMAT else f"set {namespace} model 5")
    run(f"set {namespace} api-key sk-first --string --secret")
    run(f"set {namespace} api-key sk-second --string --secret")
    run(f"set {namespace} gone 1")
    run(f"set {namespace} gone 2")
    run(f"delete {namespace} gone")
    # Format 7 makes this override a secret.
    run(f"set {namespace} api-key override --string --env staging")
    for _ in range(2):
        recording.call("PUT", f"schemas/{namespace}/{quote('limit/*', safe='')}", {"schema": {"type": "integer"}})


def compact(recording: Recording, namespace: str) -> None:
    """Removes deleted entries and old versions, for which each format has its own rules."""
    keys = [{"namespace": f"{namespace}/bulk", "key": str(number)} for number in range(BULK_ENTRIES)]
    recording.call("POST", "txn", {"success": [{"op": "set", "value": 1, **key} for key in keys]})
    recording.call("POST", "txn", {"success": [{"op": "delete", **key} for key in keys]})
    revision = recording.call("PUT", f"configs/{namespace}/marker", {"value": 0})["revision"]
    recording.call("POST", "admin/compact", {"revision": revision})
    # Each command removes a limited number of rows.
    for value in range(8):
        recording.call("PUT", f"configs/{namespace}/model", {"value": value})
    recording.run(f"set {namespace} gone 3")


def manage_access(recording: Recording, namespace: str) -> None:
    role = {"grants": [{"actions": ["read"], "namespaces": [namespace]}]}
    for _ in range(2):
        recording.call("PUT", f"auth/roles/{namespace}", role)
    token = recording.call("POST", "auth/tokens", {"name": namespace, "roles": [namespace]})
    recording.call("DELETE", f"auth/tokens/{token['id']}")
    recording.run("keys rotate data")
    for guess in range(3):
        headers = {"Authorization": f"Bearer lcm_guess{guess}", "X-Forwarded-For": f"192.0.2.{recording.format}"}
        with closing(HTTPConnection(recording.node.address)) as connection:
            connection.request("GET", "/api/v1/namespaces", headers=headers)
            connection.getresponse().read()
    until(lambda: f"192.0.2.{recording.format}" in json.dumps(recording.call("GET", "security/bans")), "the ban")
    if recording.format >= 4:
        recording.run(f"token create {namespace}-ada --subject {namespace}@example.com --role viewer")
    if recording.format >= 6:
        recording.run(f"binding create {namespace} --group {namespace} --role viewer")


def roll_out(recording: Recording, namespace: str) -> None:
    (recording.directory / "candidate.json").write_text('"new"')
    for key, action in [("running", ""), ("promoted", "promote"), ("aborted", "abort")]:
        recording.run(f'set {namespace} {key} "old"')
        recording.run(f"rollout start {namespace} {key} candidate.json --steps 10,100")
        if action:
            recording.run(f"rollout {action} {namespace} {key}")


def review(recording: Recording, namespace: str) -> None:
    """Writes to a protected environment through a proposal and through bypasses."""
    run = recording.run
    namespace = f"{namespace}/protected"
    run(f"set {namespace} key 0 --env production")
    run(f"set {namespace} api-key sk-first --string --secret --env production")
    reviewer = recording.call("POST", "auth/tokens", {"name": f"ben{recording.format}", "roles": ["admin"]})["token"]
    if recording.format >= 6:
        policy = f"policies/{quote(namespace, safe='')}"
        recording.call("PUT", f"{policy}?env=production", {"approvals": 1})
        recording.call("PUT", f"{policy}?env=edge", {"checks": ["evals"]})
    proposal = run(f"set {namespace} key 1 --env production --propose why")
    run(f"change approve {namespace} {proposal} --env production", reviewer)
    if recording.format >= 6:
        run(f"set {namespace} api-key sk-second --string --secret --env production")
        writes = [
            {"op": "set", "namespace": namespace, "key": "key", "value": 2, "env": env}
            for env in ("production", "staging")
        ]
        (recording.directory / "txn.json").write_text(json.dumps({"success": writes}))
        run("txn txn.json --bypass incident")
        run(f"rollout start {namespace} key candidate.json --steps 10,100 --env production --bypass incident")


def jump_clock(recording: Recording, namespace: str) -> None:
    """Expires idempotency keys and a token, then corrects the clock."""
    token = recording.run(f"token create {namespace}-job --role editor --expires-in 5m")
    for seconds in (IDEMPOTENCY_WINDOW_SECONDS - 5, IDEMPOTENCY_WINDOW_SECONDS + 60, 0):
        recording.shift_clock(seconds)
        for value in range(3):
            recording.run(f"set {namespace} clock {value}")
    # Whether the token works again depends on the commit, so both results are recorded.
    recording.run(f"set {namespace} job 1", token, check=False)


def served(recording: Recording) -> dict[str, Any]:
    """Returns the versions and values in every entry's history, and each secret's value, by their path."""
    responses = {}
    for item in recording.call("GET", "namespaces?limit=1000")["items"]:
        namespace = quote(item["namespace"], safe="")
        for env in ("base", "staging", "production"):
            for entry in recording.call("GET", f"configs/{namespace}?env={env}&limit=1000")["items"]:
                path = f"configs/{namespace}/{quote(entry['key'], safe='')}"
                history = f"{path}/history?env={env}"
                versions = recording.call("GET", history)["items"]
                responses[history] = [[version["version"], version.get("value")] for version in versions]
                if entry["secret"]:
                    revealed = f"{path}?env={env}&reveal=true"
                    responses[revealed] = [[entry["version"], recording.call("GET", revealed)["value"]]]
    return responses


def record(format_number: int, binaries: Path, directory: Path) -> None:
    output = HERE / f"format-{format_number}"
    formats = [int(path.parent.name.removeprefix("format-")) for path in HERE.glob("format-*/online.backup")]
    previous = max((number for number in formats if number < format_number), default=None)
    recording = Recording(format_number, binaries, directory)
    node = recording.node
    if previous:
        node.data.mkdir()
        node.restore(HERE / f"format-{previous}/online.backup")

    namespace = f"gen{format_number}"
    with recording.cluster:
        (state,) = node.data.glob("state-*")
        state_at_startup = shutil.copytree(state, directory / "state")
        if format_number >= FINALIZATION_FORMAT:
            recording.run(f"set {namespace} unfinalized 1")
            recording.run("cluster finalize --yes --skip-backup")
        elif previous:
            recording.wait_for_format(format_number)
        write_entries(recording, namespace)
        manage_access(recording, namespace)
        compact(recording, namespace)
        if format_number >= 3:
            roll_out(recording, namespace)
        if format_number >= 4:
            review(recording, namespace)
        jump_clock(recording, namespace)
        histories = served(recording)
        recording.run("backup create online.backup")

    # The node that receives a compaction also flushes its state. Any other member's files would be unchanged.
    shutil.rmtree(state)
    shutil.copytree(state_at_startup, state)
    shutil.rmtree(output / "data", ignore_errors=True)
    shutil.copytree(node.data, output / "data", ignore=shutil.ignore_patterns("LOG*", "LOCK"))
    recover = [node.command[0], "recover", f"--data-dir={node.data}", "--output=replayed.backup", "--yes"]
    subprocess.run(recover, cwd=directory, env=clean_environment(), check=True)
    for name in ("online.backup", "replayed.backup"):
        shutil.copyfile(directory / name, output / name)
    lines = [f"{json.dumps(path)}: {json.dumps(versions)}" for path, versions in histories.items()]
    (output / "histories.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        record(int(sys.argv[1]), Path(sys.argv[2]).resolve(), Path(scratch))

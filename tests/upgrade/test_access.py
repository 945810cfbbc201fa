"""Upgrades three nodes, one at a time, and checks that no caller gains or loses access."""

import base64
import json
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pytest
import released
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from launcher import Cluster, Node, clean_environment, cli, server, until
from rolling import check_states_match, restart

ISSUER = "https://id.example"
KEY = Ed25519PrivateKey.generate()
# The statuses of reading production, reading base and writing base.
EDITOR, VIEWER, PRODUCTION_ONLY, REJECTED = (200, 200, 200), (200, 200, 403), (200, 403, 403), (401, 401, 401)


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def jwt(user: str, group: str = "editor", has_email: bool = True) -> str:
    claims = {"iss": ISSUER, "aud": "api", "sub": f"id-{user}", "exp": int(time.time()) + 3600, "roles": [group]}
    claims |= {"email": f"{user}@example.com", "email_verified": True} if has_email else {}
    message = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "EdDSA"}, claims))
    return f"{message}.{encode(KEY.sign(message.encode()))}"


@dataclass
class Company:
    cluster: Cluster

    def run(self, line: str, token: str = "", binary: Path = released.CLI, fails: bool = False) -> str:
        """Runs a CLI command. Returns its stdout, or its stderr if it is expected to fail."""
        directory = self.cluster.directory
        env = clean_environment() | {
            "LLM_CONFIG_FILE": str(directory / "no-contexts"),
            "LLM_CONFIG_TOKEN": token or self.cluster.token,
            "LLM_CONFIG_ENDPOINTS": ",".join(f"{node.host}:{node.ports.grpc}" for node in self.running()),
        }
        command = [str(binary), *line.split()]
        result = subprocess.run(command, cwd=directory, env=env, capture_output=True, text=True, check=False)
        assert (result.returncode != 0) == fails, f"{line}:\n{result.stdout}{result.stderr}"
        return (result.stderr if fails else result.stdout).strip()

    def running(self) -> list[Node]:
        return [node for node in self.cluster.nodes if node.runs()]

    def get(self, node: Node, path: str) -> Any:
        path = f"/api/v1/{path}?env=production&consistency=linearizable"
        return json.loads(until(lambda: node.request("GET", path, token=self.cluster.token), path))

    def check_access(self, expected: dict[str, tuple[int, int, int]]) -> None:
        for node in self.running():
            self.get(node, "configs/lab/key")
            assert [access(node, token) for token in expected] == list(expected.values()), f"node {node.number}"

    def check_protection(self, value: int) -> None:
        """Checks that the released CLI can change production only through a proposal."""
        (self.cluster.directory / "import.json").write_text('{"limit": 0}')
        for line in ("set shop limit 0", "import import.json --namespace shop"):
            assert "--propose" in self.run(f"{line} --env production", fails=True)
        proposal = self.run(f"set shop limit {value} --env production --propose why")
        for user in ("ada", "dan"):
            self.run(f"change approve shop {proposal} --env production", jwt(user, "Team"))
        assert self.get(self.cluster.leader(), "configs/shop/limit")["value"] == value


def access(node: Node, token: str) -> tuple[int, int, int]:
    def status(method: str, query: str = "", body: object = None) -> int:
        try:
            node.request(method, f"/api/v1/configs/lab/key{query}", body, token)
        except HTTPError as error:
            return error.code
        return 200

    return status("GET", "?env=production"), status("GET"), status("PUT", body={"value": 1})


@pytest.fixture
def company(tmp_path: Path) -> Iterator[Company]:
    key = {"kty": "OKP", "crv": "Ed25519", "x": encode(KEY.public_key().public_bytes_raw())}
    keys = tmp_path / "keys.json"
    keys.write_text(json.dumps({"keys": [key]}))
    options = [f"--jwt-issuer={ISSUER}", f"--jwt-keys={keys}", "--jwt-audience=api", "--jwt-name-claim=email"]
    options.append("--limit-exempt=127.0.0.0/8")
    cluster = Cluster(tmp_path, *options, auth=True, variables={"LLM_CONFIG_TEST_COMPARISON_SECONDS": "2"})
    for node in cluster.nodes:
        node.command[0] = str(released.SERVER)
    with cluster:
        yield Company(cluster)


def test_access_survives_upgrade_failover_and_restore(company: Company) -> None:
    cluster, run = company.cluster, company.run
    for line in ("lab key 1", "lab key 1 --env production", "shop inherited 1"):
        run(f"set {line}")
    run('set shop/.changes rule {"approvals":2} --env production')
    run("token create ben --subject ben@example.com --role viewer")
    run("token create eve --subject eve@example.com --role viewer --expires-in 1s")
    old_app = run("token create old-app --role viewer --environments production")
    proposal = run("set shop limit 1 --env production --propose why", jwt("carol"))
    approve = f"change approve shop {proposal} --env production"
    run(approve, jwt("ada"))
    until(lambda: access(cluster.leader(), jwt("eve")) == REJECTED, "the subject token expires")
    ada = jwt("ada")
    expected = {ada: EDITOR, jwt("ben"): VIEWER, jwt("eve"): REJECTED, old_app: PRODUCTION_ONLY}
    company.check_access(expected)

    protect = "policy set shop --env production --approvals 2"
    first, second, last = cluster.nodes
    for node in (first, second):
        restart(node, server())
        company.check_access(expected)
        check_states_match(cluster, node)
    while cluster.leader() is last:
        restart(last, released.SERVER)
    for line in (protect, "binding create team --group Team --role editor"):
        error = run(f"{line} --timeout 2 --endpoints {cluster.leader().address}", binary=cli(), fails=True)
        assert "upgrade" in error
    restart(last, server())
    until(lambda: any("format format=6" in node.log.read_text() for node in cluster.nodes), "format 6 is active")
    company.check_access(expected)
    expected |= {jwt("ben", has_email=False): VIEWER, jwt("eve", has_email=False): REJECTED}
    company.check_access(expected)

    # The rule is still advisory, and the proposal keeps its author and its first approval.
    run("set shop direct 1 --env production", ada)
    assert "their own proposal" in run(approve, jwt("carol", has_email=False), fails=True)
    run(approve, jwt("dan"))
    assert company.get(first, "configs/shop/limit")["value"] == 1

    app = run("token create app --role viewer --environments production")
    company.check_access({app: VIEWER})
    released.build_applications(cluster.directory)
    with released.applications(cluster.directory, cluster, app) as applications:

        def inherited() -> set[int]:
            return {application.values_for(["user"])["user"]["inherited"] for application in applications}

        assert inherited() == {1}
        run("set shop inherited 2")
        until(lambda: inherited() == {2}, "the released SDKs receive the inherited value")

    for line in (protect, "binding create team --group Team --role editor", "user block --subject id-carol"):
        run(line, binary=cli())
    expected |= {ada: REJECTED, jwt("ada", "Team"): EDITOR, jwt("carol", "Team"): REJECTED, app: VIEWER}
    company.check_access(expected)
    company.check_protection(2)
    check_states_match(cluster, last)

    cluster.leader().kill()
    company.check_access(expected)
    company.check_protection(3)

    run("backup create store.backup", binary=cli())
    cluster.kill()
    for node in cluster.nodes:
        node.restore(cluster.directory / "store.backup")
    cluster.start()
    company.check_access(expected)
    company.check_protection(4)

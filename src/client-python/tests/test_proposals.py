"""Changes that are proposed and approved: what is sent, and against a real node with the evaluation of the examples."""

from __future__ import annotations

import os
import secrets
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import pytest

from llm_config import (
    Change,
    Client,
    InvalidOption,
    NotFound,
    PermissionDenied,
    Rejected,
    Txn,
    VersionConflict,
)

from .fake import Cluster, Reply, cut, problem, until
from .real import TIME_LIMIT, real_cluster

EXAMPLE = Path(__file__).parent.parent / "examples" / "evaluate.py"
CHANGE = {
    "id": "k3f9",
    "namespace": "n",
    "env": "production",
    "state": "waits",
    "comment": "why",
    "proposed_by": "ada",
    "proposed_at": "2026-01-31T12:00:00.000Z",
    "operations": [{"op": "delete", "key": "k", "expected_version": 2}],
    "compare": [],
    "approvals": [],
    "waits_for": ["1 approval"],
    "outdated": [],
    "decision": None,
    "revision": 0,
}


def setting(key: str, value: Any) -> Txn:
    txn = Txn()
    txn.success.set("shop", key, value, env="production")
    return txn


def test_a_proposal_names_each_place_and_is_repeated_with_its_key(nodes: Cluster) -> None:
    nodes.nodes[0].once(cut(), "/api/v1/changes/")
    nodes.nodes[0].scripts.append(lambda one: Reply(201, CHANGE) if one.body else None)
    txn = Txn().compare("n", "other", 1)
    txn.success.delete("n", "k", env="prod").set("n", "b", None)
    nodes.members = nodes.nodes[:1]
    change = nodes.connect(1).propose(txn, "why")
    assert (change.id, change.operations[0].expected_version) == ("k3f9", 2)
    lost, request = nodes.writes()
    assert lost.headers["idempotency-key"] == request.headers["idempotency-key"]
    assert (request.path, request.params) == ("/api/v1/changes/n", {"env": "prod"})
    assert request.json() == {
        "comment": "why",
        "compare": [{"namespace": "n", "key": "other", "version": 1, "env": "base"}],
        "operations": [
            {"op": "delete", "namespace": "n", "key": "k", "env": "prod"},
            {"op": "set", "namespace": "n", "key": "b", "value": None, "env": "base"},
        ],
    }


def test_what_could_be_misread_is_not_sent(nodes: Cluster) -> None:
    client, txn = nodes.connect(), setting("k", 1)
    txn.failure.get("shop", "k")
    for wrong in (txn, Txn()):
        with pytest.raises(InvalidOption):
            client.propose(wrong, "why")
    with pytest.raises(TypeError, match="approve"):
        client.decide("n", "k3f9", approve="decline")
    with pytest.raises(InvalidOption, match="change"):
        client.resolve("n", change="")
    assert nodes.requests == []


def test_an_older_node_is_told_from_a_decided_change(nodes: Cluster) -> None:
    client = nodes.connect()
    with pytest.raises(NotFound):
        client.decide("n", "k3f9", approve=True)
    nodes.script(lambda _: problem("NOT_FOUND", 404, detail="there is no path /api/v1/changes/n"))
    with pytest.raises(Rejected, match=r"UNIMPLEMENTED.*upgrade"):
        client.propose(setting("k", 1), "why")
    detail = "change: is not a query parameter of this path"
    nodes.script(lambda _: problem("INVALID_ARGUMENT", 400, detail=detail))
    with pytest.raises(Rejected, match=r"UNIMPLEMENTED.*upgrade"):
        client.resolve("n", change="k3f9")
    assert nodes.revision == 0


@pytest.fixture
def team(tmp_path: Path) -> Iterator[dict[str, Client]]:
    """Clients of a real node by name. The rule of `shop` asks for evals and one person."""

    def token_file(name: str, token: str) -> Path:
        (tmp_path / name).touch(mode=0o600)
        (tmp_path / name).write_text(token)
        return tmp_path / name

    root = "lcm_" + secrets.token_hex(24)
    options = (
        "--auth=on",
        "--ban-failures=0",
        f"--bootstrap-token-file={token_file('root', root)}",
    )
    with real_cluster(tmp_path, *options, count=1) as cluster, ExitStack() as stack:
        api = f"http://{cluster.endpoints[0]}/api/v1/auth"
        admin = stack.enter_context(httpx.Client(headers={"authorization": f"Bearer {root}"}))

        def member(name: str, action: str) -> None:
            role = {"grants": [{"actions": ["read", action]}]}
            until(lambda: admin.put(f"{api}/roles/{name}", json=role).is_success, "the role")
            made = admin.post(f"{api}/tokens", json={"name": name, "roles": [name]})
            token_file(name, made.raise_for_status().json()["token"])

        member("ada", "propose")
        member("ben", "approve")
        member("evals", "approve")
        clients = {
            name: stack.enter_context(Client(cluster.endpoints, token_file=tmp_path / name))
            for name in ("root", "ada", "ben", "evals")
        }
        clients["root"].set("shop/.changes", "rule", {"approvals": 1, "checks": ["evals"]})
        yield clients


@pytest.mark.cluster
def test_a_change_is_proposed_previewed_and_approved(team: dict[str, Client]) -> None:
    ada, ben, env = team["ada"], team["ben"], "production"
    change = ada.propose(setting("limit", 2).compare("shop", "other", 0, env=env), "more")
    late = ada.propose(setting("limit", 3), "even more")
    assert (change.proposed_by, change.waits_for) == ("ada", ("evals", "1 approval"))
    assert [one.key for one in change.compare] == ["other"]
    assert {one.id for one in ben.paginate(ben.changes, "shop", env=env)} == {change.id, late.id}
    assert ben.resolve("shop", env=env).values == {}
    after = ben.resolve("acme,shop", env=env, change=change.id)
    assert (after.values, after.namespaces) == ({"limit": 2}, {"limit": "shop"})
    with pytest.raises(PermissionDenied):
        ada.decide("shop", change.id, env=env, approve=True)
    (approval,) = ben.decide("shop", change.id, env=env, approve=True, comment="fine").approvals
    assert (approval.name, approval.comment) == ("ben", "fine")
    done = team["evals"].decide("shop", change.id, env=env, approve=True)
    entry = ben.get("acme,shop", "limit", env=env, resolve=True)
    assert (done.state, entry.namespace, entry.revision) == ("done", "shop", done.revision)
    assert ben.change("shop", late.id, env=env).outdated == ("limit",)
    with pytest.raises(VersionConflict):
        ben.decide("shop", late.id, env=env, approve=True)
    assert ben.decide("shop", late.id, env=env, approve=False).decision == "declined by ben"


@pytest.mark.cluster
def test_the_evaluation_decides_on_waiting_and_on_new_changes(
    team: dict[str, Client], tmp_path: Path
) -> None:
    ada, ben, env = team["ada"], team["ben"], "production"

    def propose(name: str, text: str) -> str:
        prompt = {"messages": [{"role": "system", "content": text}]}
        return ada.propose(setting(f"prompt/{name}", prompt), "why").id

    def evaluated(change_id: str) -> Change:
        def read() -> Change:
            return ben.change("shop", change_id, env=env)

        until(lambda: "evals" not in read().waits_for, "the evaluation", TIME_LIMIT)
        return read()

    waiting, outdated = propose("a", "Be brief."), propose("b", "Be kind.")
    team["root"].set("shop", "prompt/b", "moved on", env=env)
    command = [sys.executable, str(EXAMPLE), "shop", "--env", env]
    variables = os.environ | {
        "PYTHONPATH": str(EXAMPLE.parent.parent),
        "LLM_CONFIG_ENDPOINTS": ",".join(ada.options.endpoints),
        "LLM_CONFIG_TOKEN_FILE": str(tmp_path / "evals"),
    }
    with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert [one.comment for one in evaluated(waiting).approvals] == ["score 1.00"]
            # Each is withdrawn while the evaluation looks at it.
            for _ in range(10):
                ada.decide("shop", propose("c", "Be quick."), env=env, approve=False)
            team["root"].set(
                "shop/.changes", "rule", {"checks": ["evals"], "approvals": 1}, env=env
            )
            wordy = evaluated(propose("d", "word " * 250))
            assert wordy.decision == "declined by evals: score 0.50"
        finally:
            process.kill()
    last = propose("e", "Be clear.")
    once = subprocess.run(
        [*command, "--once"], env=variables, capture_output=True, text=True, timeout=TIME_LIMIT
    )
    assert sorted(once.stdout.splitlines()) == sorted(
        [f"{last} approved: score 1.00", f"{outdated} left to its author: prompt/b changed since"]
    ), once.stderr
    assert ben.decide("shop", waiting, env=env, approve=True).state == "done"

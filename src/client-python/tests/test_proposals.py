"""Tests for proposals, approvals and the evaluation example against a real node."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from launcher import TIMEOUT, Cluster, private_file, until

from llm_config import Change, Client, PermissionDenied, Txn, VersionConflict

pytestmark = pytest.mark.cluster

EXAMPLE = Path(__file__).parent.parent / "examples" / "evaluate.py"


def setting(key: str, value: Any) -> Txn:
    txn = Txn()
    txn.success.set("shop", key, value, env="production")
    return txn


@pytest.fixture
def team(tmp_path: Path) -> Iterator[dict[str, Client]]:
    """Clients by token name. The approval policy for `shop` requires `evals` and one approval."""
    cluster = Cluster(tmp_path, "--ban-failures=0", count=1, auth=True)
    with cluster, ExitStack() as stack:
        for name, action in ("ada", "propose"), ("ben", "approve"), ("evals", "approve"):
            role = {"grants": [{"actions": ["read", action]}]}
            cluster.call("PUT", f"auth/roles/{name}", role)
            created = cluster.call("POST", "auth/tokens", {"name": name, "roles": [name]})
            private_file(tmp_path / name, created["token"])
        clients = {
            name: stack.enter_context(Client(cluster.endpoints, token_file=tmp_path / name))
            for name in ("root", "ada", "ben", "evals")
        }
        clients["root"].set("shop/.changes", "rule", {"approvals": 1, "checks": ["evals"]})
        yield clients


def test_propose_preview_and_approve(team: dict[str, Client]) -> None:
    ada, ben, env = team["ada"], team["ben"], "production"
    change = ada.propose(setting("limit", 2).compare("shop", "other", 0, env=env), "more")
    late = ada.propose(setting("limit", 3), "even more")
    assert (change.proposed_by, change.waits_for) == ("ada", ("evals", "1 approval"))
    assert [item.key for item in change.compare] == ["other"]
    assert {item.id for item in ben.paginate(ben.changes, "shop", env=env)} == {change.id, late.id}
    assert {item.id for item in ben.paginate(ben.changes, limit=1)} == {change.id, late.id}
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


def test_propose_rollout(team: dict[str, Client]) -> None:
    ada, env = team["ada"], "production"
    team["root"].set("shop", "limit", 1, env=env)
    result = ada.start_rollout("shop", "limit", 2, env=env, propose="try it")
    assert result.rollout is None
    assert result.proposal is not None
    assert (result.proposal.comment, ada.list_rollouts().items) == ("try it", ())
    for name in "ben", "evals":
        team[name].decide("shop", result.proposal.id, env=env, approve=True)
    rollout = ada.get_rollout("shop", "limit", env=env)
    assert (rollout.state, rollout.value, rollout.percent) == ("running", 2, 1)


def test_evaluation_handles_pending_and_new_proposals(
    team: dict[str, Client], tmp_path: Path
) -> None:
    ada, ben, env = team["ada"], team["ben"], "production"

    def propose(name: str, text: str) -> str:
        prompt = {"messages": [{"role": "system", "content": text}]}
        return ada.propose(setting(f"prompt/{name}", prompt), "why").id

    def evaluated(change_id: str) -> Change:
        def read() -> Change:
            return ben.change("shop", change_id, env=env)

        until(lambda: "evals" not in read().waits_for, "the evaluation")
        return read()

    pending, outdated = propose("a", "Be brief."), propose("b", "Be kind.")
    team["root"].set("shop", "prompt/b", "moved on", env=env)
    command = [sys.executable, str(EXAMPLE), "shop", "--env", env]
    variables = os.environ | {
        "PYTHONPATH": str(EXAMPLE.parent.parent),
        "LLM_CONFIG_ENDPOINTS": ",".join(ada.options.endpoints),
        "LLM_CONFIG_TOKEN_FILE": str(tmp_path / "evals"),
    }
    with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert [item.comment for item in evaluated(pending).approvals] == ["score 1.00"]
            # Withdraw each proposal while it is being evaluated.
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
        [*command, "--once"],
        env=variables,
        capture_output=True,
        text=True,
        timeout=TIMEOUT,
    )
    assert sorted(once.stdout.splitlines()) == sorted(
        [f"{last} approved: score 1.00", f"{outdated} skipped: outdated keys: prompt/b"]
    ), once.stderr
    assert ben.decide("shop", pending, env=env, approve=True).state == "done"

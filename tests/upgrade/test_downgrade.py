"""Upgrades a cluster, and downgrades it under load. The release must read everything that the new nodes stored."""

import json
from pathlib import Path
from typing import Any

from company import EDITOR, REJECTED, VIEWER, Company
from issuer import jwt
from launcher import Node, Ports, free_ports, until
from load import Load
from released import CURRENT, RELEASED, applications
from rolling import VARIABLES, check_states_match, metrics, restart, start

# The causes of a pause. Each is also the key of a rollout.
PAUSES = ("manual", "changed", "rejected", "predicted", "copied")


def use_features(company: Company, name: str, binary: Path) -> dict[str, tuple[int, int, int]]:
    """Writes entries, rollouts, proposals and access rules, using the namespace `name`. Returns the access that the new callers should have."""

    def run(line: str, token: str = "") -> str:
        return company.run(line, token, binary)

    (company.cluster.directory / "schema.json").write_text('{"type": "number"}')
    (company.cluster.directory / "import.json").write_text('{"running": 1, "paused": 1, "aborted": 1, "promoted": 1}')
    for line in (
        f"schema put {name} limit schema.json",
        f"schema put {name} prompt/* --kind prompt",
        f"import {name} import.json",
        f'set {name} prompt/chat {{"messages":[{{"role":"user","content":"Hi"}}]}}',
        f"set {name} limit 1 --description Limit --tag owner:ada --comment first",
        f"txn --compare {name} limit 1 --set {name} limit 2 --set {name} deleted 1",
        f"rollback {name} limit 1",
        f"delete {name} deleted",
        f"set {name} api-key sk-deleted --string --secret",
        f"delete {name} api-key",
        f"set {name} api-key sk-{name} --string --secret",
        "keys rotate data --wait",
        *(f"rollout start {name} {key} 2 --steps 10,50,100" for key in ("running", "paused", "aborted", "promoted")),
        f"rollout advance {name} running",
        f"rollout pause {name} paused",
        f"rollout promote {name} promoted",
        f"rollout abort {name} aborted",
        f"rollout start {name} aborted 2 --steps 10,50,100",
        f"rollout abort {name} aborted",
        f"role put {name} --grant read,reveal@lab",
        f"role put {name}-team --grant read,write@lab --grant read,write@{name}",
        f"binding create {name} --group {name} --role {name}-team",
        f"binding create {name}-user --user {name}@example.com --role viewer",
        f"user block --subject id-{name}-leaver",
        f"policy set {name} --env production --approvals 1",
        f"set {name} urgent 1 --env production --bypass incident",
    ):
        run(line)
    for decision in ("approve", "decline", "show"):
        proposal = run(f"set {name} {decision} 1 --env production --propose why", jwt("carol", name))
        run(f"change {decision} {name} {proposal} --env production", jwt("ada", name))
    app, revoked = (run(f"token create {name}-{n} --service --role {name} --env production") for n in (1, 2))
    run(f"token revoke {json.loads(run('whoami --output json', revoked))['principal']}")
    users = {jwt("ada", name): EDITOR, jwt(name, "staff"): VIEWER, jwt(f"{name}-leaver", name): REJECTED}
    return users | {app: VIEWER, revoked: REJECTED}


def read_features(company: Company, node: Node, name: str) -> dict[str, Any]:
    """Reads what `use_features` wrote. The released CLI omits the fields that only a new server returns."""
    # The released CLI reads from a cache, so wait until each node has applied every write.
    for member in company.running():
        company.get(member, "configs/lab/key")
    lines = [f"export {name} --env production --resolve", f"get {name} api-key --reveal"]
    lines += [f"history {name} limit", f"schema list {name}"]
    lines += [f"history {name} rollout/{key}" for key in ("paused", "aborted", "promoted")]
    # A restore pauses the running rollouts, which adds a version.
    lines += [f"get {name} rollout/running --version 2", f"get {name} rollout/guarded --env staging --version 4"]
    lines += [f"change list {name} --env production", f"policy show {name} --env production"]
    lines += [f"history {name} rollout/{key} --env staging" for key in PAUSES]
    return {line: json.loads(company.run(f"{line} --output json --endpoints {node.address}")) for line in lines}


def join_from_snapshot(company: Company) -> None:
    cluster, first = company.cluster, company.cluster.nodes[0]
    until(lambda: all(metrics(node, "llm_config_raft_snapshot_index")[0] for node in cluster.nodes), "log compaction")
    host, ports = first.host, Ports(*free_ports(4, first.host))
    options = [option for option in first.command if option.startswith(("--jwt", "--limit", "--master-key"))]
    options.append(f"--join={first.url}")
    node = Node(4, host, ports, cluster.directory / "node-4", cluster.directory / "node-4.log", options, VARIABLES)
    cluster.nodes.append(node)
    node.start()
    until(lambda: node.passes("live"), "node 4 is listening")
    company.run(
        f"cluster add --id 4 --raft {host}:{ports.raft} --http {node.address} --grpc {host}:{ports.grpc}",
        binary=CURRENT.cli,
    )
    node.wait_until_ready()
    until(lambda: any(metrics(node, 'llm_config_raft_snapshot_duration_seconds_count{op="install"}')), "a snapshot")
    until(lambda: cluster.call("POST", "cluster/members/4/promote") or True, "node 4 is a voter")


def use_environments(company: Company, name: str, binary: Path) -> None:
    for line in (
        f"env add {name}",
        f"set {name} limit 5 --env {name}",
        f"rollout start {name} limit 6 --env {name} --user ada",
        f"promote {name} limit --from {name} --to staging --yes",
        f"erase {name} limit --reason leak --yes",
    ):
        company.run(line, binary=binary)


def repeat_writes(company: Company, name: str, binary: Path) -> None:
    """Stores origins, unchanged puts and creators. Runs after `use_environments`."""
    (company.cluster.directory / "secret.json").write_text(json.dumps({"api-key": f"sk-{name}"}))
    promote = f"promote {name} routine --from {name} --to staging --accept-routine"
    for line in (
        f"set {name} routine 1 --env {name}",
        promote,
        f"set {name} routine 2 --env {name}",
        # This promotion is routine only if the first one stored its origin.
        promote,
        f"rollback {name} routine --env staging",
        # The secret and the role are unchanged.
        f"import {name} secret.json --secret",
        f"role put {name} --grant read,reveal@lab",
        # An admin would be added to the approvers of earlier stages, whose output must not change.
        f"role put {name}-issuer --grant auth --grant read,reveal@lab",
        # The second command moves the binding to another group.
        f"binding put {name}-moved --group {name}-before --role {name}-issuer",
        f"binding put {name}-moved --group {name}-after --role {name}-issuer",
    ):
        company.run(line, binary=binary)
    # A token that a user creates stores its creator.
    company.run(f"token create {name}-job --service --role {name}", jwt("grace", f"{name}-after"), binary)


def pause_rollouts(company: Company, name: str, binary: Path) -> None:
    """Pauses a rollout for each cause, and waits until the cluster has stored those pauses."""
    call = company.cluster.call

    def run(line: str) -> str:
        return company.run(f"{line} --env staging", binary=binary)

    def is_stored(key: str) -> bool:
        return "paused" in call("GET", f"configs/{name}/rollout%2F{key}?env=staging")["comment"]

    run("txn" + "".join(f" --set {name} {key} 1" for key in PAUSES))
    run(f'txn --set {name} rollout/copied {{"value":2,"share":50,"from":1,"steps":[10,50,100]}}')
    assert json.loads(run(f"rollout get {name} copied --output json"))["state"] == "paused"
    started = [key for key in PAUSES if key != "copied"]
    for key in started:
        run(f"rollout start {name} {key} 2 --steps 10,50,100")
    run(f"rollout pause {name} manual")
    run(f"set {name} changed 3")

    listing = call("GET", f"clients?namespace={name}")
    rejection = {"namespace": name, "environment": "staging", "id": 1, "problem": "not supported"}
    report = {"name": "job", "cluster": listing["cluster"], "revision": listing["revision"]}
    report["rejected_rollouts"] = [rejection | {"key": key} for key in ("rejected", "predicted")]
    report["predicted_rejections"] = [1]
    call("PUT", f"clients/{name}/job?env=staging", report)
    until(lambda: all(map(is_stored, started)), "the pauses are stored")
    call("DELETE", f"clients/{name}/job?env=staging")
    # A prediction is a hold, which becomes an ordinary pause after its client has exited.
    until(lambda: call("GET", f"rollouts/{name}/predicted?env=staging").get("pause_kind") != "prediction", "the pause")


def guard_rollout(company: Company, name: str, binary: Path) -> None:
    """Stores a rollout's guard, evidence and ignored tokens."""
    for line in (
        f"set {name} guarded 1",
        f"rollout start {name} guarded 2 --steps 10,50,100 --guarded",
        f"rollout advance {name} guarded",
        f"rollout pause {name} guarded",
        f"rollout resume {name} guarded --ignore-token notebook",
    ):
        company.run(f"{line} --env staging", binary=binary)


def test_upgrade_can_be_undone(company: Company, released_sdks: Path) -> None:
    cluster = company.cluster
    for line in ("lab key 1", "lab key 1 --env production", "shop model 1"):
        company.run(f"set {line}")
    token = company.run("token create app --service --role editor")
    callers: dict[str, tuple[int, int, int]] = {}
    stages: dict[str, dict[str, Any]] = {}

    def write_stage(name: str, writer: Company, binary: Path) -> None:
        callers.update(use_features(writer, name, binary))
        for write in (use_environments, repeat_writes, pause_rollouts, guard_rollout):
            write(writer, name, binary)
        stages[name] = read_features(company, cluster.leader(), name)

    def check_stages(node: Node) -> None:
        for name, expected in stages.items():
            for line, output in read_features(company, node, name).items():
                assert output == expected[line], f"{line} on node {node.number}"
        company.check_access(callers)
        company.run(f"audit verify --endpoints {node.address}")

    # Both versions apply every kind of record, and must compute the same state.
    leader = cluster.leader()
    first, second = (node for node in cluster.nodes if node is not leader)
    restart(first, CURRENT.server)
    write_stage("mixed", Company(cluster, [leader, second]), RELEASED.cli)
    check_states_match(cluster, first)
    for node in (second, leader):
        restart(node, CURRENT.server)
    check_stages(first)
    write_stage("upgraded", company, CURRENT.cli)

    with applications(released_sdks, cluster, token) as started:
        load = Load(company, started)
        with load.running():
            load.wait_for_progress()
            join_from_snapshot(company)
            backed_up = dict(load.counters)
            company.run("backup create upgraded.backup", binary=CURRENT.cli)

            # A crash makes the release replay a log that the new binary wrote.
            crashed, *others, joined = cluster.nodes
            crashed.kill()
            start(crashed, RELEASED.server)
            for node in (joined, *others):
                load.wait_for_progress()
                restart(node, RELEASED.server)
            load.wait_for_progress()
    check_states_match(cluster, crashed)
    check_stages(joined)

    cluster.nodes.pop().kill()
    cluster.kill()
    for node in cluster.nodes:
        node.restore(cluster.directory / "upgraded.backup")
    cluster.start()
    check_stages(cluster.leader())
    for key, counter in backed_up.items():
        assert company.get(cluster.leader(), f"configs/shop/{key}")["value"] >= counter.value, key

"""Under load, upgrades a cluster, downgrades it, upgrades it again and finalizes the upgrade."""

import json
from pathlib import Path
from typing import Any

import pytest
import released
from company import EDITOR, REJECTED, VIEWER, Company
from issuer import jwt
from launcher import TIMEOUT, Cluster, Node, Ports, cli, free_ports, server, until
from load import COUNTERS, check_counters, writers
from rolling import VARIABLES, check_states_match, metrics, restart, start

# Maps each release to its newest command format.
FORMATS = {released.V0_3: 6, released.V0_4: 7, released.V0_5: 8}
# Format 9 stores the kind of each of these pauses. Each is also the key of a rollout.
PAUSES = ("manual", "changed", "rejected", "predicted", "copied")


def use_features(company: Company, name: str, binary: Path) -> dict[str, tuple[int, int, int]]:
    """Writes every kind of record, using the namespace `name`. Returns the access that the new callers should have."""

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
        f"token create {name}-user --subject {name}@example.com --role viewer",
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
    lines.append(f"get {name} rollout/running --version 2")  # A restore pauses the rollout, which adds a version.
    lines += [f"change list {name} --env production", f"policy show {name} --env production"]
    if FORMATS[company.release] >= 8:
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
    company.run(f"cluster add --id 4 --raft {host}:{ports.raft} --http {node.address} --grpc {host}:{ports.grpc}")
    node.wait_until_ready()
    until(lambda: any(metrics(node, 'llm_config_raft_snapshot_duration_seconds_count{op="install"}')), "a snapshot")
    until(lambda: cluster.call("POST", "cluster/members/4/promote") or True, "node 4 is a voter")


def active_formats(cluster: Cluster) -> set[float]:
    return {metrics(node, "llm_config_format_active")[0] for node in cluster.nodes}


def wait_for_applications(applications: list[released.Application], acknowledged: dict[str, int]) -> None:
    def has_caught_up(application: released.Application) -> bool:
        values = application.values_for(["user"])["user"]
        return all(values.get(key, 0) >= count for key, count in acknowledged.items())

    until(lambda: all(map(has_caught_up, applications)), "the released SDKs receive the acknowledged writes")


def use_format_7(company: Company, name: str, binary: Path) -> None:
    """Adds the records that 0.4 introduced to those of `use_features`."""
    for line in (
        f"env add {name}",
        f"set {name} limit 5 --env {name}",
        f"rollout start {name} limit 6 --env {name} --user ada",
        f"promote {name} limit --from {name} --to staging --yes",
        f"erase {name} limit --reason leak --yes",
    ):
        company.run(line, binary=binary)


def use_format_8(company: Company, name: str, binary: Path) -> None:
    """Adds the records that 0.5 introduced to those of `use_format_7`."""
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
    # Once format 9 is active, a prediction is a hold, which becomes an ordinary pause after its client has exited.
    until(lambda: call("GET", f"rollouts/{name}/predicted?env=staging").get("pause_kind") != "prediction", "the pause")


def use_format_9(company: Company, name: str) -> None:
    """Stores a rollout's guard, evidence and ignored tokens."""
    for line in (
        f"set {name} guarded 1",
        f"rollout start {name} guarded 2 --steps 10,50,100 --guarded",
        f"rollout advance {name} guarded",
        f"rollout pause {name} guarded",
        f"rollout resume {name} guarded --ignore-token notebook",
    ):
        company.run(f"{line} --env staging", binary=cli())


@pytest.mark.parametrize(("release", "old_format"), FORMATS.items(), ids=[release.commit for release in FORMATS])
# Every stage repeats each feature of the release, which takes more than the suite's limit on a busy machine.
@pytest.mark.timeout(1800)
def test_upgrade_can_be_undone_until_finalized(company: Company, release: released.Release, old_format: int) -> None:
    cluster, run, directory = company.cluster, company.run, company.cluster.directory
    # 0.3 doesn't report its format, so that is only checked after the upgrade.
    if old_format >= 7:
        until(lambda: active_formats(cluster) == {old_format}, "the release's format is active")
    for line in ("lab key 1", "lab key 1 --env production", "shop model 1"):
        run(f"set {line}")
    released.build_applications(directory, release)
    counts = dict.fromkeys(COUNTERS[:2], 0)
    callers: dict[str, tuple[int, int, int]] = {}
    stages: dict[str, dict[str, Any]] = {}

    def write_stage(name: str, binary: Path) -> None:
        callers.update(use_features(company, name, binary))
        if old_format >= 7:
            use_format_7(company, name, binary)
        if old_format >= 8:
            use_format_8(company, name, binary)
            pause_rollouts(company, name, binary)
        stages[name] = read_features(company, cluster.leader(), name)

    def check_stages(node: Node) -> None:
        for name, expected in stages.items():
            for line, output in read_features(company, node, name).items():
                assert output == expected[line], f"{line} on node {node.number}"
        company.check_access(callers)
        run(f"audit verify --endpoints {node.address}")

    def switch(nodes: list[Node], binary: Path) -> None:
        for node in nodes:
            restart(node, binary)
            wait_for_writes()
            wait_for_applications(applications, dict(counts))
            check_states_match(cluster, node)
        check_stages(nodes[0])

    def checkpoint() -> tuple[Any, ...]:
        """Returns what a backup must contain if it is taken next."""
        return dict(counts), dict(callers), dict(stages)

    with released.applications(directory, cluster, run("token create app --role viewer")) as applications:
        with writers(company, counts) as wait_for_writes:
            write_stage("released", release.cli)
            switch(cluster.nodes, server())
            (new_format,) = metrics(cluster.nodes[0], "llm_config_format_supported")
            assert new_format > old_format, "the current tree has no newer format to finalize"
            write_stage("upgraded", cli())
            write_stage("old-cli", release.cli)
            join_from_snapshot(company)
            backups = {directory / "manual.backup": checkpoint()}
            run("backup create manual.backup", binary=cli())
            assert active_formats(cluster) == {old_format}

            # A crash makes the old binary replay a log that the new binary wrote.
            *others, joined = cluster.nodes
            others[0].kill()
            run("cluster finalize --yes", binary=cli(), fails=True)
            start(others[0], release.server)
            switch([joined, *reversed(others)], release.server)
            write_stage("downgraded", release.cli)

            switch(others, server())
            write_stage("mixed", cli())
            for leader in (others[0], joined):
                if cluster.leader() is not leader:
                    run(f"cluster transfer-leader --to {leader.number}")
                run(f"cluster finalize --yes --endpoints {others[0].address}", binary=cli(), fails=True)
                assert "not finalized" in run("status", binary=cli())
            switch([joined], server())
            assert active_formats(cluster) == {old_format}

            earlier, contents = set(directory.glob("node-*/backups/*.backup")), checkpoint()
            for _ in range(2):
                run("cluster finalize --yes", binary=cli())
            automatic = set(directory.glob("node-*/backups/*.backup")) - earlier
            assert automatic, "the leader took no backup before finalizing"
            backups[min(automatic, key=lambda file: file.stat().st_mtime).rename(directory / "auto.backup")] = contents
            until(lambda: active_formats(cluster) == {new_format}, "every node uses the new format")
            assert cluster.call("GET", "cluster")["upgrade"]["active_format"] == new_format
            write_stage("finalized", cli())
            use_format_9(company, "finalized")
            write_stage("final-old-cli", release.cli)
            wait_for_writes()

        check_counters(company, counts)
        expected = {"user": counts | {"model": 1}}
        until(lambda: all(app.values_for(["user"]) == expected for app in applications), "the released SDKs catch up")

    # The old binary rejects the finalized data directory and leaves it usable.
    assert joined.stop() == 0
    joined.command[0] = str(release.server)
    joined.start()
    assert joined.child
    assert joined.child.wait(TIMEOUT) == 3
    start(joined, server())
    check_stages(joined)
    check_states_match(cluster, joined)

    cluster.nodes.pop().kill()
    for backup, contents in backups.items():
        counts, callers, stages = contents
        cluster.kill()
        for node in cluster.nodes:
            node.command[0] = str(release.server)
            node.restore(backup)
        cluster.start()
        check_stages(cluster.leader())
        for key, count in counts.items():
            assert company.get(cluster.leader(), f"configs/shop/{key}")["value"] >= count, f"{key} in {backup.name}"

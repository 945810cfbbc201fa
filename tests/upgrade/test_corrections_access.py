"""Scripts for 0.4 that manage tokens, roles, schemas, bans and encryption keys."""

import re
from dataclasses import replace
from urllib.error import HTTPError
from urllib.request import urlopen

from corrections import Shell, new_cluster, same_versions
from issuer import jwt
from launcher import until

pytest_plugins = ["corrections"]


@same_versions
def test_offboarding_recognizes_a_token_that_is_already_revoked(shell: Shell) -> None:
    token = shell.json("llm-config token create $NS-leaver --role editor")
    shell.run("llm-config token revoke $NS-leaver")
    for name in (token["id"], token["name"]):
        result = shell.attempt(f"llm-config token revoke -- {name}")
        assert (result.returncode, "NOT_FOUND" in result.stderr) == (1, True), result.stderr


def test_rotated_token_supersedes_and_withdraws_its_proposals(shell: Shell) -> None:
    shell.run("""
        llm-config role put $NS-proposer --grant read,propose@$NS
        propose() { echo "MODEL=$1" > app.env; llm-config import $NS app.env --propose deploy; }
        token=$(llm-config token create $NS-ci --service --role $NS-proposer)
        LLM_CONFIG_TOKEN=$token propose first
        llm-config token revoke $NS-ci
        LLM_CONFIG_TOKEN=$(llm-config token create $NS-ci --service --role $NS-proposer)
        llm-config change decline $(propose second)
    """)
    assert shell.json("llm-config change list $NS") == []


def test_renamed_user_withdraws_their_proposal(shell: Shell) -> None:
    role = f"{shell.namespace}-proposer"
    shell.run(f"llm-config role put {role} --grant read,propose@$NS")
    proposal = shell.run("llm-config set $NS model 1 --propose why", LLM_CONFIG_TOKEN=jwt("ada", role))
    shell.run(f"llm-config change decline $NS {proposal}", LLM_CONFIG_TOKEN=jwt("ada", role, has_email=False))
    assert shell.json("llm-config change list $NS") == []


def test_pipeline_applies_access_and_schemas_on_every_run(shell: Shell) -> None:
    apply = """
        llm-config role put $NS-app --grant read@$NS --description "$RUN"
        llm-config policy set $NS --env production --approvals 1 --check $NS-evals --comment "$RUN"
        version=$(llm-config schema list $NS --output json | jq '.[0].version // 0')
        llm-config schema put $NS limit - --expected-version $version --comment "$RUN" <<< '{"type": "number"}'
    """
    shell.run(apply, RUN="first run")
    shell.run(apply, RUN="second run")
    assert shell.json("llm-config role get $NS-app")["description"] == "second run"
    stale = shell.attempt("""llm-config schema put $NS limit - --expected-version 0 <<< '{"type": "number"}'""")
    assert "VERSION_CONFLICT" in stale.stderr


@same_versions
def test_sum_of_audit_events_counts_a_schema_change_once(shell: Shell) -> None:
    def total() -> float:
        node = shell.cluster.nodes[0]
        with urlopen(f"http://{node.host}:{node.ports.metrics}/metrics") as response:
            counts = re.findall(r"^audit_events_total\S* (\S+)$", response.read().decode(), re.MULTILINE)
        return sum(map(float, counts))

    before = total()
    shell.run("llm-config schema put $NS limit - <<< true; llm-config schema delete $NS limit")
    until(lambda: total() >= before + 2, "both changes are counted")
    assert total() == before + 2


@same_versions
def test_ban_still_blocks_unknown_tokens_and_the_bootstrap_token(shell: Shell) -> None:
    def status(token: str) -> int:
        try:
            cluster.call("GET", "auth/whoami", token=token)
        except HTTPError as error:
            return error.code
        return 200

    with new_cluster(shell.server_version, shell.directory, "--ban-failures=2") as cluster:
        assert status("lcm_first_typo") == 401
        status("lcm_second_typo")
        assert [status("lcm_third_typo"), status(cluster.token)] == [403, 403]


@same_versions
def test_secrets_are_written_and_rotated_while_a_node_is_down(shell: Shell) -> None:
    with new_cluster(shell.server_version, shell.directory, count=3) as cluster:
        shell = replace(shell, cluster=cluster)
        leader = cluster.leader()
        next(node for node in cluster.nodes if node is not leader).kill()
        shell.run("""
            llm-config set $NS key --string --secret sk-first
            llm-config keys rotate data
            llm-config set $NS key --string sk-second
        """)
        assert shell.served() == {"key": "sk-second"}

"""Scripts for 0.4 that promote, roll back and revert."""

from corrections import Shell, same_versions

pytest_plugins = ["corrections"]


def test_rollback_of_a_deploy_that_kept_the_value(shell: Shell) -> None:
    shell.run(
        """
        llm-config set $NS model --string retired
        llm-config set $NS model --string current
        export LLM_CONFIG_TOKEN=$CI
        llm-config set $NS model --string current
        llm-config rollback $NS model
        """,
        CI=shell.token("--role editor"),
    )
    assert shell.served() == {"model": "current"}


def test_rollback_of_a_deploy_that_kept_a_restored_value(shell: Shell) -> None:
    shell.run(
        """
        llm-config set $NS model --string good
        llm-config set $NS model --string bad
        llm-config rollback $NS model
        export LLM_CONFIG_TOKEN=$CI
        llm-config set $NS model --string good
        llm-config rollback $NS model
        """,
        CI=shell.token("--role editor"),
    )
    assert shell.served() == {"model": "good"}


@same_versions
def test_nightly_job_sets_a_flag_and_rolls_it_back(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS maintenance false
        for night in 1 2 3; do
            llm-config set $NS maintenance true
            llm-config rollback $NS maintenance
        done
    """)
    assert shell.served() == {"maintenance": False}


@same_versions
def test_rollback_to_a_value_that_was_withdrawn_and_then_shipped(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS model --string first
        llm-config rollout start $NS model --string second
        llm-config rollout abort $NS model
        llm-config rollout start $NS model --string second
        llm-config rollout promote $NS model
        llm-config set $NS model --string third
        llm-config rollback $NS model
    """)
    assert shell.served() == {"model": "second"}


@same_versions
def test_on_call_rolls_back_with_the_smallest_role(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS model --string good --env production
        llm-config set $NS model --string bad --env production
        llm-config policy set $NS --env production --approvals 1
        llm-config role put $NS-on-call --grant read,rollback,bypass@$NS:production
        LLM_CONFIG_TOKEN=$(llm-config token create $NS-pager --role $NS-on-call)
        llm-config rollback $NS model --env production --bypass incident
    """)
    assert shell.served() == {"model": "good"}


@same_versions
def test_cleanup_deletes_an_override_that_it_cannot_roll_back(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS limit 100
        llm-config set $NS limit 10 --env production
        llm-config rollback $NS limit --env production || llm-config delete $NS limit --env production
        llm-config set $NS limit 200
    """)
    assert shell.served() == {"limit": 200}


def test_failed_key_rotation_is_undone(shell: Shell) -> None:
    shell.run("""
        version=$(llm-config set $NS key --string --secret working --output json | jq .version)
        llm-config set $NS key --string --secret mistyped
        llm-config rollback $NS key $version
        revision=$(llm-config set $NS key --string --secret mistyped --output json | jq .revision)
        llm-config revert --revision $revision
    """)
    assert shell.served() == {"key": "working"}


def test_revert_to_a_point_after_an_import_wrote_the_same_secret(shell: Shell) -> None:
    ci = shell.token("--role editor")
    deploy = """
        printf 'MODEL=%s\\nOPENAI_API_KEY=sk-same\\n' $MODEL > app.env
        llm-config import $NS app.env --env production --detect-secrets
    """
    shell.run(deploy, MODEL="good", LLM_CONFIG_TOKEN=ci)
    before = shell.revision()
    shell.run(deploy, MODEL="broken", LLM_CONFIG_TOKEN=ci)
    shell.run(f"llm-config revert $NS --env production --to {before}", LLM_CONFIG_TOKEN=ci)
    assert shell.served() == {"MODEL": "good", "OPENAI_API_KEY": "sk-same"}


def test_revert_of_an_import_that_wrote_the_same_secret(shell: Shell) -> None:
    ci = shell.token("--role editor")
    deploy = """
        printf 'MODEL=%s\\nOPENAI_API_KEY=sk-same\\n' $MODEL > app.env
        llm-config import $NS app.env --env production --detect-secrets
    """
    shell.run(deploy, MODEL="good", LLM_CONFIG_TOKEN=ci)
    shell.run(deploy, MODEL="broken", LLM_CONFIG_TOKEN=ci)
    shell.run(f"llm-config revert --revision {shell.revision()}", LLM_CONFIG_TOKEN=ci)
    assert shell.served() == {"MODEL": "good", "OPENAI_API_KEY": "sk-same"}


def test_revert_of_an_override_by_a_role_that_cannot_read_base(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS limit 100
        llm-config rollout start $NS limit 150 --steps 10,100
        llm-config role put $NS-deployer --grant read,write,delete,rollback@$NS:production
        LLM_CONFIG_TOKEN=$(llm-config token create $NS-ci --role $NS-deployer)
        revision=$(llm-config set $NS limit 10 --env production --output json | jq .revision)
        llm-config revert --revision $revision
    """)
    assert shell.json("llm-config get $NS limit --env production --resolve")["env"] == "base"


def test_revert_of_a_transaction_that_added_a_default_and_an_override(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS model --string small
        jq -n --arg ns $NS '{success: [
            {op: "set", namespace: $ns, key: "limit", env: "production", value: 10},
            {op: "set", namespace: $ns, key: "limit", value: 100}
        ]}' > release.json
        llm-config revert --revision $(llm-config txn release.json --output json | jq .revision)
    """)
    assert shell.served() == {"model": "small"}


def test_release_is_retried_after_a_flaky_smoke_test(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS obsolete true --env production
        llm-config set $NS model --string old --env production
        llm-config set $NS model --string new --env staging
        release() { llm-config promote $NS --from staging --to production --prune --yes --output json; }
        llm-config revert --revision $(release | jq .revision)
        release
    """)
    assert shell.served() == {"model": "new"}


def test_hourly_job_proposes_the_same_promotion_once(shell: Shell) -> None:
    shell.run(
        """
        llm-config set $NS model --string old --env production
        llm-config set $NS model --string new --env staging
        llm-config policy set $NS --env production --approvals 1
        propose() { LLM_CONFIG_TOKEN=$CI llm-config promote $NS --from staging --to production --propose release; }
        id=$(propose)
        # The next plan has the same writes, but also skips this key.
        llm-config set $NS key --string --secret sk-staging --env staging
        test "$(propose)" = $id
        llm-config set $NS model --string next --env staging
        llm-config change approve $id
        """,
        CI=shell.token("--role editor"),
    )
    assert shell.served() == {"model": "new"}


@same_versions
def test_promotion_of_nothing_succeeds(shell: Shell) -> None:
    shell.run("llm-config set $NS model --string small")
    plan = shell.json("llm-config promote $NS --from staging --to production --prefix prompt/ --wait=5s")
    assert plan["changes"] == []


@same_versions
def test_repeated_revert_with_wait_succeeds_without_clients(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS model --string good --env production
        llm-config role put $NS-deployer --grant read,write,rollback@$NS:production
        LLM_CONFIG_TOKEN=$(llm-config token create $NS-ci --role $NS-deployer)
        revision=$(llm-config set $NS model --string bad --env production --output json | jq .revision)
        llm-config revert --revision $revision --wait=5s
        llm-config revert --revision $revision --wait=5s
    """)
    assert shell.served() == {"model": "good"}

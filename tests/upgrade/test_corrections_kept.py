"""Scripts for which 0.4's result was right, but which look exactly like a fault that 0.5 corrected.

Each test states both results, so that neither the difference nor the correction changes unnoticed.
"""

import json

from corrections import OLD, Shell, same_versions
from issuer import jwt

pytest_plugins = ["corrections"]
pytestmark = same_versions


def assert_now_fails(shell: Shell, script: str, error: str, **variables: str) -> None:
    result = shell.attempt(script, **variables)
    if shell.cli_version == OLD:
        assert result.returncode == 0, result.stderr
    else:
        assert result.returncode != 0
        assert error in result.stderr


def test_rollback_of_a_mistyped_key_needs_the_version(shell: Shell) -> None:
    script = """
        llm-config set $NS key --string --secret working
        llm-config set $NS key --string --secret mistyped
        llm-config rollback $NS key
    """
    assert_now_fails(shell, script, "it was rotated")


def test_rollback_of_a_rewritten_secret_needs_the_version(shell: Shell) -> None:
    script = """
        llm-config set $NS key --string --secret same
        llm-config set $NS key --string --secret same
        llm-config rollback $NS key
    """
    assert_now_fails(shell, script, "it was rotated", LLM_CONFIG_TOKEN=shell.token("--role editor"))


def test_rollback_that_was_rehearsed_in_staging_needs_the_version(shell: Shell) -> None:
    script = """
        llm-config set $NS model --string good
        llm-config set $NS model --string bad
        revision=$(llm-config set $NS model --string good --env staging --output json | jq .revision)
        llm-config revert --revision $revision
        llm-config rollback $NS model
    """
    assert_now_fails(shell, script, "withdrawn from staging")


def test_retried_first_promotion_needs_a_confirmation(shell: Shell) -> None:
    script = """
        llm-config set $NS model --string new --env staging
        release() { llm-config promote $NS --from staging --to production --output json; }
        llm-config revert --revision $(release | jq .revision)
        release
    """
    assert_now_fails(shell, script, "withdrawn from production")


def test_revert_of_a_workaround_does_not_inherit_the_fix(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS model --string broken
        revision=$(llm-config set $NS model --string workaround --env production --output json | jq .revision)
        llm-config set $NS model --string fixed
        llm-config revert --revision $revision
    """)
    assert shell.served() == {"model": "fixed" if shell.server_version == OLD else "broken"}


def test_revert_that_inherits_a_new_default_needs_force(shell: Shell) -> None:
    script = """
        revision=$(llm-config set $NS limit 10 --env production --output json | jq .revision)
        llm-config set $NS limit 100
        llm-config revert --revision $revision
    """
    assert_now_fails(shell, script, "was added in base")


def test_promotion_before_the_key_is_stored_needs_a_confirmation(shell: Shell) -> None:
    script = """
        llm-config set $NS KEY --string --secret sk-staging --env staging
        llm-config set $NS model/chat - --env staging <<< '[{"litellm_params": {"model": "m", "api_key": "os.environ/KEY"}}]'
        llm-config promote $NS --from staging --to production
    """
    assert_now_fails(shell, script, "needs the secret KEY")


def test_import_with_a_new_api_base_renames_the_key(shell: Shell) -> None:
    for api_base in ("https://provider.example", "https://proxy.example"):
        parameters = {"model": "openai/gpt-4o", "api_base": api_base, "api_key": "same"}
        file = json.dumps({"model_list": [{"model_name": "chat", "litellm_params": parameters}]})
        shell.run('llm-config import $NS - --format litellm --detect-secrets <<< "$FILE"', FILE=file)
    name = "MODEL_CHAT_API_KEY" if shell.cli_version == OLD else "MODEL_CHAT_API_KEY_2"
    assert shell.served()["model/chat"][0]["litellm_params"]["api_key"] == f"os.environ/{name}"


def test_turning_off_an_inherited_secret_needs_allow_empty(shell: Shell) -> None:
    script = """
        llm-config set $NS SENTRY_DSN --string --secret https://key@sentry.example/1
        llm-config set $NS SENTRY_DSN --string '' --env development
    """
    assert_now_fails(shell, script, "--allow-empty")


def test_import_of_an_unchanged_secret_has_no_revision_to_revert(shell: Shell) -> None:
    deploy = "echo OPENAI_API_KEY=sk-same > app.env; llm-config import $NS app.env --detect-secrets"
    shell.run(deploy)
    shell.run(deploy)
    assert shell.json("llm-config get $NS OPENAI_API_KEY")["version"] == (2 if shell.cli_version == OLD else 1)


def test_promotion_of_nothing_waits_for_a_stopped_application(shell: Shell) -> None:
    script = """
        llm-config set $NS model --string small
        llm-config promote $NS --from staging --to production --wait=1s --expect 1
    """
    assert_now_fails(shell, script, "0 of the 1 expected clients")


def test_user_cannot_withdraw_the_proposal_of_a_token_with_their_name(shell: Shell) -> None:
    script = """
        llm-config role put $NS-proposer --grant read,propose@$NS
        id=$(LLM_CONFIG_TOKEN=$(llm-config token create $NS --role $NS-proposer) llm-config set $NS model 1 --propose why)
        LLM_CONFIG_TOKEN=$SSO llm-config change decline $NS $id
    """
    assert_now_fails(shell, script, "PERMISSION_DENIED", SSO=jwt(shell.namespace, f"{shell.namespace}-proposer"))


def test_plaintext_node_needs_its_scheme_next_to_a_ca(shell: Shell) -> None:
    script = """
        openssl req -x509 -newkey ed25519 -nodes -subj /CN=ca -keyout ca.key -out ca.pem
        "$SERVER" bootstrap --join $NODE --tls-ca ca.pem --timeout 2s
    """
    assert_now_fails(shell, script, "TLS handshake", NODE=shell.cluster.nodes[0].address)


def test_summaries_mask_a_setting_with_an_ambiguous_name(shell: Shell) -> None:
    shell.run("llm-config set $NS EXPERIMENT_SALT --string checkout-v2 --env staging")
    [change] = shell.json("llm-config diff $NS --from staging --to production")["changes"]
    [revision] = shell.json("llm-config history $NS --env staging")
    expected = "checkout-v2" if shell.cli_version == OLD else "********"
    assert change["after"] == revision["effects"][0]["after"]["entry"]["value"] == expected
    assert shell.served("staging") == {"EXPERIMENT_SALT": "checkout-v2"}

"""Scripts for 0.4 that import files with credentials, including LiteLLM files."""

import json

from corrections import Shell, same_versions

pytest_plugins = ["corrections"]

IMPORT_LITELLM = "llm-config import $NS config.yaml --format litellm --detect-secrets --env production"


def model(api_base: str) -> str:
    parameters = {"model": "openai/gpt-4o", "api_key": "os.environ/OPENAI_API_KEY", "api_base": api_base}
    return json.dumps([{"litellm_params": parameters}])


def write_litellm_file(shell: Shell, *deployments: dict[str, str]) -> None:
    models = [{"model_name": "chat", "litellm_params": parameters} for parameters in deployments]
    (shell.directory / "config.yaml").write_text(json.dumps({"model_list": models}))


@same_versions
def test_unchanged_setting_with_an_ambiguous_name_stays_plaintext(shell: Shell) -> None:
    shell.run("""
        printf 'EXPERIMENT_SALT=checkout-v2\\nUSE_AUTH=oidc:google\\n' > app.env
        # This stores what 0.4 stored with --detect-secrets.
        llm-config import $NS app.env
        llm-config import $NS app.env --detect-secrets
    """)
    values = shell.json("llm-config resolve $NS")["values"]
    assert values == {"EXPERIMENT_SALT": "checkout-v2", "USE_AUTH": "oidc:google"}


@same_versions
def test_import_gives_production_its_own_copy_of_an_inherited_secret(shell: Shell) -> None:
    shell.run("""
        echo OPENAI_API_KEY=sk-shared > app.env
        llm-config import $NS app.env --detect-secrets
        llm-config import $NS app.env --detect-secrets --env production
        llm-config set $NS OPENAI_API_KEY --string sk-development
    """)
    assert shell.served() == {"OPENAI_API_KEY": "sk-shared"}


@same_versions
def test_import_encrypts_an_unchanged_plaintext_value(shell: Shell) -> None:
    shell.run("""
        echo GATEWAY=internal > app.env
        llm-config import $NS app.env
        llm-config import $NS app.env --secret
    """)
    assert shell.json("llm-config resolve $NS")["values"] == {"GATEWAY": "********"}


@same_versions
def test_empty_values_that_are_not_secrets_are_written(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS BANNER --string sale
        llm-config set $NS OPENAI_API_KEY --string --secret sk-production --env production
        llm-config set $NS SENTRY_DSN --string --secret https://key@sentry.example/1
        llm-config schema put $NS BANNER - <<< '{"type": "string"}'
        printf 'BANNER=\\nOPENAI_API_KEY=\\n' > staging.env
        llm-config import $NS staging.env --detect-secrets --env staging
        llm-config set $NS SENTRY_DSN --string '' --secret=false --env staging
        llm-config role put $NS-writer --grant write@$NS:staging
        LLM_CONFIG_TOKEN=$(llm-config token create $NS-cron --role $NS-writer)
        llm-config set $NS NOTICE --string '' --env staging
    """)
    assert shell.served("staging") == {"BANNER": "", "NOTICE": "", "OPENAI_API_KEY": "", "SENTRY_DSN": ""}


@same_versions
def test_rejected_import_still_says_that_it_wrote_nothing(shell: Shell) -> None:
    result = shell.attempt("""
        llm-config schema put $NS limit - <<< '{"type": "number"}'
        echo '{"limit": "high", "model": "small"}' > app.json
        llm-config import $NS app.json
    """)
    assert result.returncode == 1
    assert "no entries were written" in result.stderr
    assert shell.served() == {}


@same_versions
def test_model_upgrade_keeps_the_name_of_its_key(shell: Shell) -> None:
    east = {"model": "azure/gpt-4o", "api_base": "https://east.example", "api_key": "east"}
    west = {"model": "azure/gpt-4o", "api_base": "https://west.example", "api_key": "west"}
    write_litellm_file(shell, east, west)
    shell.run(IMPORT_LITELLM)
    write_litellm_file(shell, east | {"model": "azure/gpt-5"}, west)
    shell.run(IMPORT_LITELLM)
    values = shell.served()
    del values["model/chat"]
    assert values == {"MODEL_CHAT_API_KEY": "east", "MODEL_CHAT_API_KEY_2": "west"}


@same_versions
def test_unchanged_file_with_a_password_in_its_api_base_changes_nothing(shell: Shell) -> None:
    write_litellm_file(shell, {"model": "openai/llama", "api_base": "https://me:pw@llm.example", "api_key": "key"})
    shell.run(IMPORT_LITELLM)
    first = shell.served()
    shell.run(IMPORT_LITELLM)
    assert shell.served() == first


def test_rollback_of_a_move_to_a_proxy(shell: Shell) -> None:
    shell.run(
        """
        llm-config set $NS OPENAI_API_KEY --string --secret sk-1
        llm-config set $NS model/chat "$DIRECT"
        llm-config set $NS model/chat "$PROXIED"
        llm-config rollback $NS model/chat
        """,
        DIRECT=model("https://provider.example"),
        PROXIED=model("https://proxy.example"),
    )
    assert shell.served()["model/chat"] == json.loads(model("https://provider.example"))


def test_revert_of_a_promoted_move_to_a_proxy(shell: Shell) -> None:
    shell.run(
        """
        llm-config set $NS OPENAI_API_KEY --string --secret sk-1
        llm-config set $NS model/chat "$DIRECT"
        llm-config set $NS model/chat "$PROXIED" --env staging
        revision=$(llm-config promote $NS --from staging --to production --yes --output json | jq .revision)
        llm-config revert --revision $revision
        """,
        DIRECT=model("https://provider.example"),
        PROXIED=model("https://proxy.example"),
    )
    assert shell.served()["model/chat"] == json.loads(model("https://provider.example"))


def test_promotion_of_a_model_whose_key_is_not_in_the_store(shell: Shell) -> None:
    shell.run(
        """
        llm-config set $NS model/chat "$MODEL" --env staging
        llm-config promote $NS --from staging --to production
        """,
        MODEL=model("https://provider.example"),
    )
    assert shell.served() == {"model/chat": json.loads(model("https://provider.example"))}

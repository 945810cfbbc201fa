"""Scripts for 0.4 that depend on the CLI's output, exit codes and connections."""

import socket

from corrections import Shell, same_versions

pytest_plugins = ["corrections"]


@same_versions
def test_status_reaches_endpoints_with_and_without_http(shell: Shell) -> None:
    status = shell.json("llm-config status --endpoints http://$LLM_CONFIG_ENDPOINTS/,$LLM_CONFIG_ENDPOINTS")
    assert {endpoint["role"] for endpoint in status["endpoints"]} == {"leader"}


@same_versions
def test_bootstrap_job_with_a_ca_reaches_a_plaintext_node(shell: Shell) -> None:
    output = shell.run(
        """
        openssl req -x509 -newkey ed25519 -nodes -subj /CN=ca -keyout ca.key -out ca.pem
        "$SERVER" bootstrap --join $NODE --tls-ca ca.pem --timeout 10s
        """,
        NODE=shell.cluster.nodes[0].url,
    )
    assert shell.json("llm-config status")["cluster"]["cluster_id"] in output


@same_versions
def test_preview_writes_the_exact_prompt_to_a_file(shell: Shell) -> None:
    shell.run(r"""
        llm-config set $NS prompt/color '"Use \u001b[31m for\terrors.\r\nBe brief."'
        llm-config preview $NS prompt/color > prompt.txt
    """)
    assert (shell.directory / "prompt.txt").read_bytes() == b"Use \x1b[31m for\terrors.\r\nBe brief.\n"


def test_history_shows_the_changes_after_a_mistaken_secret(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS region --string --secret east
        llm-config set $NS region --string --secret=false east
        llm-config set $NS region --string west
    """)
    [effect] = shell.json("llm-config history $NS")[0]["effects"]
    assert [effect[side]["entry"]["value"] for side in ("before", "after")] == ["east", "west"]


@same_versions
def test_report_reads_versions_and_approvers_from_history(shell: Shell) -> None:
    shell.run(
        """
        llm-config set $NS prompt/a --string "$LONG one"
        llm-config change approve $(LLM_CONFIG_TOKEN=$CI llm-config set $NS prompt/a --string "$LONG two" --propose why)
        """,
        CI=shell.token("--role editor"),
        LONG="word " * 30,
    )
    assert shell.run("llm-config history $NS prompt/a | awk 'NR > 1 { print $1 }'").split() == ["2", "1"]
    latest = shell.json("llm-config history $NS prompt/a")[0]
    assert (latest["updated_by"], latest["value"]) == ("bootstrap", "word " * 30 + " two")


def test_search_in_an_environment_lists_only_its_own_entries(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS fallback --string $NS-retired
        llm-config set $NS model --string $NS-retired --env production
    """)
    assert [entry["key"] for entry in shell.json("llm-config search $NS-retired --env production")] == ["model"]


@same_versions
def test_check_with_a_production_token_rejects_an_inherited_value(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS limit --string high
        llm-config schema put $NS limit - <<< '{"type": "number"}'
    """)
    token = shell.token("--role editor --namespace $NS --env production")
    result = shell.attempt("llm-config check $NS --env production", LLM_CONFIG_TOKEN=token)
    assert (result.returncode, "limit" in result.stdout) == (1, True), result.stderr


@same_versions
def test_check_passes_despite_a_plaintext_credential(shell: Shell) -> None:
    shell.run("llm-config set $NS OPENAI_API_KEY --string sk-local-mock")
    assert shell.json("llm-config check $NS") == []


@same_versions
def test_edit_with_a_production_token_overrides_an_inherited_value(shell: Shell) -> None:
    shell.run("llm-config set $NS OPENAI_API_KEY --string mock-1")
    token = shell.token("--role editor --namespace $NS --env production")
    shell.run("llm-config edit $NS OPENAI_API_KEY --env production", VISUAL="sed -i s/1/2/", LLM_CONFIG_TOKEN=token)
    assert [shell.served(name)["OPENAI_API_KEY"] for name in ("base", "production")] == ["mock-1", "mock-2"]


@same_versions
def test_long_timeout_does_not_wait_for_a_frozen_node(shell: Shell) -> None:
    shell.run("llm-config set $NS model 1")
    # Like a frozen node, this socket accepts connections and never responds.
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        # Each command starts with a random endpoint.
        output = shell.run(
            """
            LLM_CONFIG_ENDPOINTS+=,$FROZEN
            for job in {1..8}; do
                timeout 60 "$CLI" history $NS model --timeout 10m --output json | jq .[0].version &
            done
            wait
            """,
            FROZEN=f"127.0.0.1:{frozen.getsockname()[1]}",
        )
    assert output.split() == ["1"] * 8


@same_versions
def test_backup_restore_prints_only_commands_on_stdout(shell: Shell) -> None:
    commands = shell.run("""
        llm-config backup create store.backup > /dev/null
        llm-config backup restore store.backup --initial-cluster 1=a:50061,2=b:50061
    """)
    assert [line.split()[:2] for line in commands.splitlines()] == [["llm-config-manager", "restore"]] * 2

//! Tests for the context file.

use super::harness::{Cli, Run, TOKEN, closed_port, run};

/// Runs a command that takes its endpoints and token from the context file only.
fn in_context(cli: &Cli, line: &str) -> Run {
    run(
        cli.command(line).env_remove("LLM_CONFIG_ENDPOINTS").env_remove("LLM_CONFIG_TOKEN_FILE"),
        "",
    )
}

#[test]
fn context_lifecycle() {
    let cli = Cli::secured();
    let call = |line: &str| in_context(&cli, line);
    let options = "--token-file token --env production --output json";
    call(&format!("context set here --endpoints {} {options}", cli.endpoints)).ok();
    call(&format!("context set dead --endpoints {}", closed_port())).ok();
    assert_eq!(cli.mode("config/contexts.yaml"), 0o600);

    // The first context is selected automatically.
    assert_eq!(call("whoami").json()["name"], "bootstrap");
    call("set n k 1").prints("\"env\": \"production\"");
    call("list n --env base --output table").prints("KEY").omits("k");
    call("context list").prints("*").prints("dead");
    call("context show here").prints("environment: production");

    call("whoami --context dead --timeout 1").exits(1, "");
    call("context use dead").ok();
    call("whoami --timeout 1").exits(1, "");
    let mut whoami = cli.command("whoami");
    run(whoami.env_remove("LLM_CONFIG_TOKEN_FILE").env("LLM_CONFIG_CONTEXT", "here"), "").ok();

    call("context delete dead").ok();
    cli.fails("whoami --context dead", 2, "dead");
    cli.fails("context use dead", 2, "dead");
    cli.fails("context show", 2, "no current context");
}

#[test]
fn stores_token_only_with_flag_and_never_prints_it() {
    let cli = Cli::secured();
    let line = format!("context set a --endpoints {} --token {TOKEN}", cli.endpoints);
    in_context(&cli, &line).exits(2, "--store-token");
    assert!(!cli.dir().join("config/contexts.yaml").exists());
    in_context(&cli, &format!("{line} --store-token")).ok();
    for line in ["whoami", "context show", "context list", "context show --output json"] {
        in_context(&cli, line).ok().omits(TOKEN);
    }
}

#[test]
fn invalid_file_does_not_leak_contents_or_break_completions() {
    let cli = Cli::offline(1);
    std::fs::create_dir(cli.dir().join("config")).unwrap();
    cli.write("config/contexts.yaml", "contexts:\n  a:\n    endpoint: x\n");
    for line in ["whoami", "context list"] {
        cli.fails(line, 2, "endpoint").says("contexts.yaml");
    }
    for shell in ["bash", "zsh", "fish"] {
        cli.ok(&format!("completions {shell}")).prints("llm-config");
    }
    cli.write("config/contexts.yaml", "contexts:\n  a:\n    token: sk-SECRET\n   x\n");
    cli.fails("whoami", 2, "contexts.yaml").omits("SECRET");
}

#[test]
fn mcp_warns_when_it_falls_back_to_saved_credentials() {
    let cli = Cli::secured();
    cli.ok(&format!("context set here --endpoints {} --token-file token", cli.endpoints));
    in_context(&cli, "mcp n").ok().says("your saved credentials");
    in_context(&cli, "mcp n --context here").ok().omits("warning");
    cli.ok("mcp n").omits("warning");
}

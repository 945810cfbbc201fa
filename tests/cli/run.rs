//! Tests `run`.

use std::os::unix::process::ExitStatusExt as _;

use super::harness::{Cli, run};

#[test]
fn program_gets_resolved_values_and_secrets() {
    let cli = Cli::start();
    cli.pipe(
        "import shop -",
        r#"{"TEXT": "it's \"$5\"\nmore", "LIMITS": {"rpm": 1.50}, "MODEL": "a"}"#,
    )
    .ok();
    cli.ok("set shop API_KEY sk-live --string --secret --env production");
    cli.ok("set acme MODEL b --string");
    cli.ok("rollout start acme MODEL \"c\"");
    let printed = cli.ok("run acme,shop -e production -- printenv TEXT LIMITS API_KEY MODEL");
    printed.prints_only("it's \"$5\"\nmore\n{\"rpm\":1.50}\nsk-live\nb\n");
    cli.ok("audit list --type secret.reveal").prints("shop");
    cli.ok("run shop -e production --only MODEL,LIM* -- env").prints("LIMITS=").omits("API_KEY");
}

#[test]
fn skips_unsafe_existing_and_invalid_variables() {
    let cli = Cli::start();
    let large = "x".repeat(128 << 10);
    let file = format!(
        r#"{{"NODE_OPTIONS": "stored", "https_proxy": "stored", "PORT": "stored", "a-b": "stored",
            "NUL": "stored\u0000", "LARGE": "stored{large}", "NODE_ENV": "test"}}"#
    );
    cli.pipe("import n -", &file).ok();
    let env = |options: &str| {
        let mut command = cli.command(&format!("run n {options} -- env"));
        run(command.env("PORT", "80").env_remove("NODE_OPTIONS").env_remove("NODE_ENV"), "").ok()
    };
    env("")
        .prints("PORT=80")
        .prints("NODE_ENV=test")
        .omits("stored")
        .says("\"NODE_OPTIONS\", \"https_proxy\": can load code")
        .says("\"PORT\": already set")
        .says("\"a-b\": not a variable name")
        .says("\"LARGE\", \"NUL\": a variable can't");
    env("--override").prints("PORT=stored").omits("https_proxy=stored");
    env("--allow NODE_OPTIONS").prints("NODE_OPTIONS=stored").prints("PORT=80");
}

#[test]
fn program_does_not_start_if_a_selected_key_is_skipped() {
    let cli = Cli::start();
    cli.ok("set n API_KEY sk-stored --string --secret");
    cli.ok("txn --set n NODE_OPTIONS 1 --set n a-b 1");
    let with_preset = |preset: &str, options: &str| {
        let mut command = cli.command(&format!("run n {options} -- printenv API_KEY"));
        run(command.env("API_KEY", preset), "")
    };
    for (preset, options) in [("sk-stale", "--only API_KEY"), ("", "--only *_KEY")] {
        with_preset(preset, options).exits(1, "\"API_KEY\": already set").omits("sk-");
    }
    with_preset("sk-stored", "--only API_KEY").ok().prints_only("sk-stored\n");
    with_preset("sk-stale", "--only API_KEY --override").ok().prints_only("sk-stored\n");
    cli.fails("run n --only NODE_OPTIONS -- echo started", 1, "--allow").prints_only("");
    cli.fails("run n --only a-b -- echo started", 1, "not a variable name").prints_only("");
}

#[test]
fn exit_codes_and_signals_pass_through() {
    let cli = Cli::start();
    cli.ok("set n A 1");
    let shell = |script: &str| cli.command("run n -- sh -c").arg(script).status().unwrap();
    assert_eq!(shell("exit 42").code(), Some(42));
    // The CLI itself ignores SIGPIPE, which a program must not inherit.
    assert_eq!(shell("kill -PIPE $$").signal(), Some(13));
    cli.fails("run n -- ./missing", 127, "cannot run ./missing");
    cli.fails("run n -- /", 126, "cannot run /");
}

#[test]
fn program_does_not_start_without_its_values() {
    let cli = Cli::secured();
    cli.add_token("viewer", "--service --role viewer");
    cli.ok("set n MODEL 1");
    cli.ok("set n API_KEY sk-live --string --secret");
    cli.fails("run typo -- true", 1, "typo (base) has no values");
    cli.fails("run n --only MODEL,TYPO -- true", 1, "matches \"TYPO\"");
    cli.fails("run n --token-file viewer -- true", 1, "cannot reveal the secrets");
    cli.ok("run n --token-file viewer --only MODEL -- printenv MODEL").prints_only("1\n");
}

#[test]
fn secret_that_is_not_selected_needs_no_permission() {
    let cli = Cli::secured();
    cli.ok("role put app --grant read,reveal@shop --grant read@shared");
    cli.add_token("app", "--service --role app");
    cli.ok("set shop API_KEY sk-live --string --secret");
    cli.ok("set shared OTHER_KEY sk-other --string --secret");
    cli.ok("run shop,shared --token-file app --only API_* -- env")
        .prints("API_KEY=sk-live")
        .omits("OTHER_KEY");
    cli.fails("run shop,shared --token-file app --only *_KEY -- true", 1, "cannot reveal");
}

#[test]
fn warns_if_a_production_token_resolves_base() {
    let cli = Cli::secured();
    cli.ok("set shop MODEL 1");
    cli.add_token("app", "--app shop --env production");
    for command in ["run shop -- true", "resolve shop", "export shop --resolve"] {
        cli.ok(&format!("--token-file app {command}")).says("warning: ").says("production");
    }
}

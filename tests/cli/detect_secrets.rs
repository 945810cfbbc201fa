//! Tests `import --detect-secrets`, and the question that a terminal user gets without it.

use std::fs::File;
use std::io::Write as _;

use rustix::pty::{self, OpenptFlags};
use serde_json::json;

use super::harness::Cli;

const DOTENV: &str = "MODEL=gpt\nHF_TOKEN=SECRET\nDB=postgres://me:SECRET@db/x\n";
const LITELLM: &str = "\
model_list: [{model_name: chat, litellm_params: {model: openai/gpt, api_key: sk-SECRET}}]
general_settings: {master_key: sk-SECRET-2}
";

#[test]
fn encrypts_only_the_credentials() {
    let cli = Cli::start();
    cli.write(".env", DOTENV);
    cli.ok("import n .env --detect-secrets --dry-run")
        .prints("gpt")
        .omits("SECRET")
        .omits("warning");
    cli.ok("import n .env --detect-secrets").says("\"DB\", \"HF_TOKEN\"").omits("warning");
    cli.ok("history n --output json").prints("gpt").omits("SECRET");
    cli.ok("get n HF_TOKEN --reveal").prints("SECRET");
}

#[test]
fn moves_litellm_keys_to_secrets() {
    let cli = Cli::start();
    cli.write("config.yaml", LITELLM);
    cli.ok("schema put n model/* --kind model");
    let import = "import n config.yaml --format litellm --detect-secrets";
    cli.ok(import).says("4 added").omits("SECRET").omits("visible");
    let export = cli.ok("export n --format litellm").prints("os.environ/MODEL_CHAT_API_KEY");
    cli.ok("get n MODEL_CHAT_API_KEY --reveal").prints("sk-SECRET");
    cli.write("config.yaml", &export.omits("SECRET").stdout);
    cli.ok(&format!("{import} --replace --yes")).says("0 changed, 0 deleted, 2 unchanged");
}

#[test]
fn warns_about_the_plaintext_versions_that_it_replaces() {
    let cli = Cli::start();
    cli.write("config.yaml", LITELLM);
    cli.ok("import n config.yaml --format litellm").says("--detect-secrets");
    let import = cli.ok("import n config.yaml --format litellm --detect-secrets");
    import.says("older versions of \"model/chat\", \"general_settings\"").omits("SECRET");
}

#[test]
fn protected_secrets_change_only_through_a_proposal() {
    let cli = Cli::secured();
    cli.add_token("reviewer", "--role editor");
    cli.ok("set n HF_TOKEN live --string --secret --env production");
    cli.ok("policy set n --env production --approvals 1");
    cli.write(".env", "HF_TOKEN=placeholder\n");
    cli.fails("import n .env --detect-secrets --env production", 1, "is protected");

    cli.ok("set n UNUSUAL live --string --secret --env production --bypass setup");
    cli.write(".env", format!("{DOTENV}UNUSUAL=SECRET\n"));
    let id = cli.ok("import n .env --detect-secrets --env production --propose why").stdout;
    cli.ok(&format!("change show {id}")).prints("gpt").omits("SECRET");
    cli.ok(&format!("change approve {id} --token-file reviewer"));
    cli.ok("get n DB --env production --reveal").prints("SECRET");
}

/// Runs a command in a terminal, types `answers`, and returns whether the command succeeds.
fn answer(cli: &Cli, line: &str, answers: &str) -> bool {
    let terminal = pty::openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    pty::unlockpt(&terminal).unwrap();
    let device = pty::ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
    let open = || File::options().read(true).write(true).open(&device).unwrap();
    let (stdin, stderr, mut terminal) = (open(), open(), File::from(terminal));
    terminal.write_all(answers.as_bytes()).unwrap();
    cli.command(line).stdin(stdin).stderr(stderr).status().unwrap().success()
}

#[test]
fn asks_a_terminal_user_before_writing() {
    let cli = Cli::start();
    cli.write(".env", DOTENV);
    assert!(!answer(&cli, "import n .env", "\n\n"));
    assert_eq!(cli.revision(), 0);
    for (namespace, options, answers, is_secret) in [
        ("a", "", "y\n", true),
        ("b", "", "n\ny\n", false),
        ("c", "--detect-secrets=false", "\n\n", false),
        ("d", "--yes", "\n\n", false),
    ] {
        assert!(answer(&cli, &format!("import {namespace} .env {options}"), answers));
        let entry = cli.json(&format!("get {namespace} HF_TOKEN"));
        assert_eq!(entry["secret"] == true, is_secret, "{namespace}");
    }
}

#[test]
fn offers_to_encrypt_a_typed_credential() {
    let cli = Cli::start();
    assert!(!answer(&cli, "set a HF_TOKEN SECRET --string", "\n\n"));
    assert_eq!(cli.revision(), 0);
    for (namespace, line, answers, is_secret) in [
        ("a", "set a HF_TOKEN SECRET --string", "y\n", true),
        ("a", "set a HF_TOKEN ROTATED --string", "\n\n", true),
        ("b", "txn --set b HF_TOKEN \"SECRET\"", "y\n", true),
        ("c", "set c HF_TOKEN SECRET --string", "n\ny\n", false),
        ("d", "set d HF_TOKEN SECRET --string --secret=false", "\n\n", false),
    ] {
        assert!(answer(&cli, line, answers), "{line}");
        assert_eq!(
            cli.json(&format!("get {namespace} HF_TOKEN"))["secret"] == true,
            is_secret,
            "{line}"
        );
    }
}

#[test]
fn unchanged_value_with_an_ambiguous_name_only_gets_a_warning() {
    let cli = Cli::start();
    // The last value is a credential under any name.
    let file =
        "EXPERIMENT_SALT=checkout-v2\nUSE_AUTH=oidc:google\nB_SALT=sk-0123456789abcdef0123\n";
    cli.write(".env", file);
    cli.ok("import n .env");
    for options in ["--dry-run", "--replace --yes", "--propose sync"] {
        cli.ok(&format!("import n .env --detect-secrets {options}"))
            .says("warning: EXPERIMENT_SALT might be a credential")
            .says("warning: USE_AUTH might be a credential")
            .omits("hint: --detect-secrets");
    }
    let values = cli.json("resolve n")["values"].take();
    let expected =
        [("EXPERIMENT_SALT", "checkout-v2"), ("USE_AUTH", "oidc:google"), ("B_SALT", "********")];
    for (key, value) in expected {
        assert_eq!(values[key], value);
    }
}

#[test]
fn a_reference_never_replaces_a_secret() {
    let cli = Cli::start();
    cli.ok("set n api_key live --string --secret");
    for (name, contents, location) in [
        ("a.json", r#"{"api_key": "${OPENAI_API_KEY}"}"#, "api_key was skipped"),
        ("a.yaml", "# Keys\napi_key: ${OPENAI_API_KEY}", "line 2: references"),
        ("a.toml", "# Keys\napi_key = '${OPENAI_API_KEY}'", "line 2: references"),
        ("a.env", "# Keys\napi_key=${OPENAI_API_KEY}", "line 2: variables"),
    ] {
        cli.write(name, contents);
        for options in ["", "--detect-secrets", "--secret --replace --yes", "-e prod", "--dry-run"]
        {
            cli.ok(&format!("import n {name} {options}"))
                .says("api_key was skipped")
                .says(location);
        }
    }
    cli.write("a.yaml", "api_key: !ENV OPENAI_API_KEY");
    for options in ["", "--format litellm"] {
        cli.fails(&format!("import n a.yaml {options}"), 2, "line 1: unsupported YAML tag !ENV");
    }
    assert_eq!(cli.revision(), 1);
}

#[test]
fn text_and_references_stay_readable() {
    let cli = Cli::start();
    let chat = |cache_key: &str| {
        let messages = json!([{"role": "user", "content": "Hi"}]);
        json!({"messages": messages, "params": {"prompt_cache_key": cache_key}})
    };
    let file = json!({
        "prompt/sql": "Write a URL such as postgres://user:password@host/db",
        "prompt/chat": chat("support-assistant-v2"),
        "forgot_password": "Click Reset to choose a new password.",
        "api_key": "${OPENAI_API_KEY}",
        "client": {"api_key": "${OPENAI_API_KEY}"},
    });
    let import = cli.pipe("import n - --detect-secrets", &file.to_string()).ok();
    import.says("the text of \"prompt/sql\" mentions").omits("secrets in the file");
    assert_eq!(cli.json("resolve n")["values"], file);

    let changed = json!({"prompt/chat": chat("support-assistant-v3")});
    cli.pipe("import n - --dry-run", &changed.to_string()).ok().prints("support-assistant-");
}

#[test]
fn a_bearer_token_is_a_credential() {
    let cli = Cli::start();
    let token = "Bearer sk-helicone-0123456789abcdefgh";
    let parameters = format!("{{model: gpt-4o, extra_headers: {{Helicone-Auth: {token}}}}}");
    cli.write("a.yaml", format!("model_list: [{{model_name: a, litellm_params: {parameters}}}]"));
    cli.ok("import plain a.yaml --format litellm");
    cli.ok("check plain").says("appears to contain a plaintext credential");
    cli.ok("import n a.yaml --format litellm --detect-secrets");
    cli.ok("resolve n --output json").omits("sk-helicone");
    cli.ok("get n MODEL_A_EXTRA_HEADERS_HELICONE_AUTH --reveal --string").prints_only(token);
}

//! Tests that a LiteLLM key stays with its provider through imports, promotions and rollbacks.

use serde_json::{Value, json};

use super::harness::Cli;

const PROMOTE: &str = "promote n --from staging --to production";

/// Imports the model `chat`, whose keys are named after their provider and environment.
fn import(cli: &Cli, environment: &str, providers: &[&str]) {
    let deployment = |provider: &&str| {
        let key = format!("{provider}-{environment}");
        json!({"model_name": "chat", "litellm_params": {"model": format!("{provider}/m"), "api_key": key}})
    };
    cli.write(
        "config.yaml",
        json!({"model_list": Value::from_iter(providers.iter().map(deployment))}).to_string(),
    );
    cli.ok(&format!("import n config.yaml --format litellm --detect-secrets -e {environment}"));
}

/// Returns the model, variable and key of each deployment in production.
fn deployments(cli: &Cli) -> Vec<String> {
    let get = |key: &str| {
        cli.json(&format!("get n {key} -e production --resolve --reveal"))["value"].take()
    };
    let describe = |deployment: &Value| {
        let field = |name: &str| deployment["litellm_params"][name].as_str().unwrap();
        let variable = field("api_key").trim_start_matches("os.environ/");
        format!("{} {variable} {}", field("model"), get(variable).as_str().unwrap())
    };
    get("model/chat").as_array().unwrap().iter().map(describe).collect()
}

#[test]
fn removing_a_deployment_keeps_the_names_of_the_others() {
    let cli = Cli::start();
    import(&cli, "production", &["openai", "deepseek"]);
    import(&cli, "staging", &["openai", "deepseek"]);
    import(&cli, "staging", &["deepseek"]);
    cli.ok(&format!("{PROMOTE} --yes"));
    assert_eq!(deployments(&cli), ["deepseek/m MODEL_CHAT_API_KEY_2 deepseek-production"]);
}

#[test]
fn rollback_of_a_provider_switch_finds_the_earlier_key() {
    for first in ["production", "base"] {
        let cli = Cli::start();
        import(&cli, first, &["openai"]);
        import(&cli, "production", &["deepseek"]);
        import(&cli, "production", &["deepseek"]);
        assert_eq!(deployments(&cli), ["deepseek/m MODEL_CHAT_API_KEY_2 deepseek-production"]);
        cli.ok("rollback n model/chat -e production");
        assert_eq!(deployments(&cli), [format!("openai/m MODEL_CHAT_API_KEY openai-{first}")]);
    }
}

#[test]
fn promotion_stops_at_a_foreign_or_missing_key() {
    let cli = Cli::start();
    import(&cli, "staging", &["deepseek"]);
    cli.fails(PROMOTE, 1, "needs the secret MODEL_CHAT_API_KEY");
    import(&cli, "production", &["openai"]);
    cli.fails(PROMOTE, 1, "sends MODEL_CHAT_API_KEY to deepseek");
    cli.ok("delete n model/chat -e production");
    cli.fails(PROMOTE, 1, "is the key for openai");
}

#[test]
fn promotion_reports_each_key_of_a_model_once() {
    let cli = Cli::start();
    import(&cli, "base", &["openai", "anthropic"]);
    // A hand-edited model can reuse the names that an import would avoid.
    let model = ["MODEL_CHAT_API_KEY", "MODEL_CHAT_API_KEY_2", "NEW_KEY"].map(|variable| {
        let api_key = format!("os.environ/{variable}");
        json!({"litellm_params": {"model": "deepseek/m", "api_key": api_key}})
    });
    cli.ok("set n NEW_KEY deepseek-staging --string --secret -e staging");
    cli.pipe("set n model/chat - -e staging", &json!(model).to_string()).ok();

    let plan = cli.json(&format!("{PROMOTE} --dry-run"))["notices"].to_string();
    for phrase in [
        "needs the secret NEW_KEY",
        "sends MODEL_CHAT_API_KEY to deepseek",
        "sends MODEL_CHAT_API_KEY_2 to deepseek",
    ] {
        assert_eq!(plan.matches(phrase).count(), 1, "{phrase}: {plan}");
    }
}

//! Tests that applications stay visible after they lose access or exit.

use llm_config_client::{Client, Config, Environment};
use llm_config_tests::{http, wait_until};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::harness::{Cli, column, put};

/// The command in "Rotate a provider key".
const WAIT: &str = "clients shop --env production --wait --fail-on-locked-out";

fn start() -> Cli {
    let cli = Cli::secured();
    cli.ok("set shop key sk-old --string --secret");
    cli
}

fn application(cli: &Cli, runtime: &Runtime, name: &str, token_file: &str) -> Config<Value> {
    let client = Client::builder().endpoint(&cli.endpoints).token_file(cli.dir().join(token_file));
    let shop = client.build().unwrap().namespace("shop").environment(Environment::Production);
    runtime.block_on(shop.live().name(name).secrets(["key"]).into_future()).unwrap()
}

#[test]
fn key_rotation_stops_while_three_of_four_applications_are_locked_out() {
    let cli = start();
    let runtime = Runtime::new().unwrap();
    cli.add_token("web", "--app shop --env production");
    cli.add_token("batch", "--app shop --env production");
    let web = ["web-1", "web-2", "web-3"].map(|name| application(&cli, &runtime, name, "web"));
    let batch = application(&cli, &runtime, "batch-1", "batch");
    cli.ok(&format!("{WAIT} --expect 4"));

    cli.ok("token revoke web");
    let locked_out = || column(&cli.json("clients")["locked_out"], "name");
    wait_until("three clients are locked out", || {
        locked_out() == json!(["web-1", "web-2", "web-3"])
    });
    cli.ok("clients shop --wait")
        .says("1 current, 3 locked out")
        .says("warning: locked-out clients");
    let series = r#"llm_config_clients_locked_out{reason="revoked",token="web"}"#;
    wait_until("the metric counts them", || cli.cluster.nodes[0].metric(series) == Some(3.0));

    cli.ok("set shop key sk-new --string --secret");
    cli.fails(WAIT, 3, "token web (").says("was revoked (used by web-1").prints("locked-out");
    cli.ok(&format!("{WAIT} --ignore-token web"));
    cli.ok(&format!("{WAIT} --client batch-*"));
    assert_eq!((&web[0].get()["key"], &batch.get()["key"]), (&json!("sk-old"), &json!("sk-new")));

    cli.add_token("web", "--app shop --env production");
    cli.eventually(&format!("{WAIT} --expect 4")).says("clients: 4 current\n");
    assert!(web.iter().all(|live| live.get()["key"] == "sk-new"));
}

#[test]
fn key_rotation_stops_while_an_application_omits_its_environment() {
    let cli = start();
    let runtime = Runtime::new().unwrap();
    cli.add_token("web", "--app shop --env production");
    let read_base = |name: &str, token_file: &str| -> Config<Value> {
        let client =
            Client::builder().endpoint(&cli.endpoints).token_file(cli.dir().join(token_file));
        let shop = client.build().unwrap().namespace("shop");
        runtime.block_on(shop.live().name(name).into_future()).unwrap()
    };
    let _running = [
        application(&cli, &runtime, "web-1", "web"),
        read_base("forgetful", "web"),
        read_base("laptop", "token"),
    ];
    cli.ok("clients shop --wait --expect 3");

    cli.ok("set shop key sk-new --string --secret --env production");
    cli.fails(WAIT, 3, "don't receive the values of production: forgetful;");
    cli.ok(&format!("{WAIT} --client web-1 --client laptop")).says("of production: laptop");
    cli.ok("clients shop --env production --wait").omits("read base");
}

#[test]
fn production_token_that_resolves_base_gets_a_warning() {
    let cli = start();
    cli.add_token("web", "--app shop --env production");
    cli.ok("resolve shop --token-file web").says("reading base with a token for production");
    cli.ok("resolve shop --token-file web --env production").omits("reading base");
    cli.ok("resolve shop").omits("reading base");
}

#[test]
fn render_failure_of_an_exited_job_is_shown_until_the_prompt_changes() {
    let cli = Cli::start();
    let node = &cli.cluster.nodes[0];
    cli.ok("set shop prompt/daily --string {{z}}");
    let failure = json!({"namespace": "shop", "key": "prompt/daily", "problem": "missing z"});
    let report = json!({"name": "job", "cluster": "", "revision": cli.revision(), "render_failures": [failure]});
    put(node.ports.http, "clients/shop/1", &report.to_string());
    http(node.ports.http, "DELETE", "/api/v1/clients/shop/1", None).unwrap();

    cli.ok("clients shop --wait").prints("exited").says("requests fail to render prompt/daily");
    assert!(node.get("/console/clients").unwrap().body.contains("fails to render in"));
    let failing = || node.metric("llm_config_clients_failing_to_render");
    wait_until("the metric counts the job", || failing() == Some(1.0));
    cli.ok("set shop prompt/daily --string {{q}}");
    wait_until("the failure is forgotten", || failing() == Some(0.0));
}

#[test]
fn healthy_job_leaves_before_main_returns() {
    let cli = start();
    for is_static in [false, true] {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let job = application(&cli, &runtime, "job", "token");
        wait_until("the job is listed", || {
            runtime.block_on(tokio::task::yield_now());
            cli.json("clients")["items"] != json!([])
        });
        let _kept = is_static.then_some(job);
        drop(runtime);
        assert_eq!(cli.json("clients")["items"], json!([]));
    }
}

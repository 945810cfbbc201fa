//! Tests that a token for one environment reveals only the secrets that the environment resolves to.

use llm_config_client::{Client, Environment, v1};
use llm_config_tests::wait_until;
use serde_json::Value;

use super::harness::Cli;

/// Stores `key` in three environments and `shared` in base, and creates the token `kiosk` for edge.
fn start() -> Cli {
    let cli = Cli::secured();
    for environment in ["base", "production", "edge"] {
        cli.ok(&format!("set shop key sk-{environment} --string --secret --env {environment}"));
    }
    cli.ok("set shop shared sk-old --string --secret");
    cli.ok("set shop shared sk-shared --string --secret");
    cli.ok("role put app --grant read,reveal");
    cli.add_token("kiosk", "--role app --env edge");
    cli
}

#[test]
fn overridden_secrets_and_earlier_versions_are_denied() {
    let cli = start();
    let reveal = |line: &str| cli.pipe(&format!("--token-file kiosk {line} --reveal"), "");
    let proposal = cli.ok("delete shop key --env edge --propose why").stdout;
    for line in [
        &format!("resolve shop --env edge --change {proposal}"),
        "get shop key",
        "get shop key --env production",
        "get shop key --env production --resolve",
        "get other,shop key --env production --resolve",
        "get shop shared --version 1",
        "resolve shop --env production",
        "resolve other,shop",
    ] {
        reveal(line).exits(1, "PERMISSION_DENIED").omits("sk-");
    }
    reveal("resolve shop --env edge").ok().prints("sk-edge").prints("sk-shared");
    reveal("get shop shared").ok().prints("sk-shared");
    cli.ok("--token-file kiosk get shop key --env production").prints("********");

    cli.ok("delete shop key --env edge");
    reveal("get shop key --env production").ok().prints("sk-production");
    reveal("get shop key").exits(1, "PERMISSION_DENIED");
}

#[test]
fn tenants_receive_a_masked_secret_when_its_override_is_deleted() {
    let (cli, runtime) = (start(), tokio::runtime::Runtime::new().unwrap());
    let client =
        Client::builder().endpoint(&cli.endpoints).token(cli.read("kiosk")).build().unwrap();
    let list = |after_revision| {
        let (namespace, environment) = ("t/*,shop".into(), "edge".into());
        let request = v1::ListTenantEntriesRequest {
            namespace,
            environment,
            after_revision,
            reveal: true,
            ..Default::default()
        };
        let mut request = tonic::Request::new(request);
        let bearer = format!("Bearer {}", cli.read("kiosk"));
        request.metadata_mut().insert("authorization", bearer.parse().unwrap());
        let page = runtime.block_on(async {
            let url = format!("http://{}", cli.endpoints);
            let channel = tonic::transport::Endpoint::new(url).unwrap().connect_lazy();
            v1::tenant_service_client::TenantServiceClient::new(channel)
                .list_tenant_entries(request)
                .await
        });
        let items = page.unwrap().into_inner().items;
        Vec::from_iter(
            items.iter().map(|entry| serde_json::from_slice::<String>(&entry.value).unwrap()),
        )
    };
    assert_eq!(list(None), ["********", "sk-shared", "********", "sk-edge"]);
    assert_eq!(list(Some(0)), ["sk-edge", "sk-shared"]);

    let live = client.namespace("t/*,shop").environment(Environment::Edge).live::<Value>();
    let tenants = runtime.block_on(live.reveal().tenants()).unwrap();
    let key = || tenants.get("a").unwrap()["key"].clone();
    for (deleted, expected) in [("edge", "sk-production"), ("production", "sk-base")] {
        let before = key();
        cli.ok(&format!("delete shop key --env {deleted}"));
        wait_until("the deletion arrives", || key() != before);
        assert_eq!(key(), expected);
    }
}

#[test]
fn live_configs_fetch_only_the_secret_that_a_deletion_exposes() {
    let (cli, runtime) = (start(), tokio::runtime::Runtime::new().unwrap());
    let metric = |series| cli.cluster.nodes[0].metric(series).unwrap();
    let resolves = || metric(r#"config_operations_total{operation="resolve"}"#);
    let reveals = || metric(r#"secret_access_total{operation="reveal"}"#);
    cli.add_token("all", "--role app");
    let configs = ["kiosk", "all"].map(|token| {
        let client =
            Client::builder().endpoint(&cli.endpoints).token(cli.read(token)).build().unwrap();
        let live =
            |name| client.namespace(name).environment(Environment::Edge).live::<Value>().reveal();
        let config = runtime.block_on(live("shop").into_future()).unwrap();
        (config, runtime.block_on(live("t/*,shop").tenants()).unwrap())
    });
    // Each of the four clients has received `shared` and the `key` of edge.
    assert_eq!(reveals(), 8.0);
    let resolves_before = resolves();

    cli.ok("set shop key sk-rotated --string --secret");
    for (deleted, expected) in [("edge", "sk-production"), ("production", "sk-rotated")] {
        cli.ok(&format!("delete shop key --env {deleted}"));
        for (config, tenants) in &configs {
            wait_until("the deletion arrives", || {
                config.get()["key"] == expected && tenants.get("a").unwrap()["key"] == expected
            });
        }
    }
    assert_eq!((resolves(), reveals()), (resolves_before, 16.0));
}

#[test]
fn provisioner_without_base_creates_a_token_without_base() {
    let cli = start();
    cli.ok("role put provisioner --grant auth --grant read@shop:production");
    cli.add_token("ci", "--role provisioner");
    cli.add_token("web", "--token-file ci --role viewer --namespace shop --env production");
    cli.ok("--token-file web get shop key --env production");
    cli.fails("--token-file web get shop key", 1, "PERMISSION_DENIED");
}

#[test]
fn write_without_an_environment_warns_that_the_key_is_a_secret_elsewhere() {
    let cli = Cli::secured();
    let warning = "is a secret in production, but is stored in plaintext in base";
    cli.ok("set shop GATEWAY first --string --secret --env production").omits("plaintext");
    cli.ok("set shop GATEWAY second --string").says(warning);
    cli.write("base.env", "GATEWAY=third\n");
    cli.ok("import shop base.env").says(warning);
}

#[test]
fn rollback_warns_that_an_editors_secret_is_not_validated() {
    let cli = Cli::secured();
    let warning = "key is not checked against its schema";
    cli.add_token("ed", "--role editor");
    cli.ok("set shop key sk-first --string --secret");
    cli.ok("set shop key sk-second --string");
    cli.ok("rollback shop key 1 --token-file ed").omits(warning);
    cli.pipe("schema put shop key -", r#"{"pattern": "^sk-s"}"#).ok();
    cli.ok("rollback shop key 1 --token-file ed --expected-version 3").says(warning);
    cli.ok("rollback shop key 2").omits(warning);
}

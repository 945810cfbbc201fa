//! Sends the costliest legal input to every route and console page, under a cap on the node's memory
//! and CPU time. The routes come from the OpenAPI document and the console's router, so a new route is
//! covered without a change here. `make costly-test` uses values of the full size, and prints the cost of
//! each request.

mod meter;
mod shapes;

use llm_config_tests::assert_contains;
use llm_config_values::json;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::Value;
use tonic::Request;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic_prost::ProstCodec;

use self::meter::{HANDLED, Meter, OK, REJECTED};
use self::shapes::Shape;

const SEED: u64 = 1;
const CONSOLE_ROUTER: &str = include_str!("../../../src/console/lib.rs");
const ENTRY: &str = "/api/v1/configs/app/prompt%2Fp";
const ROLLOUT: &str = "/api/v1/rollouts/app/prompt%2Fp";

macro_rules! shape_tests {
    ($($shape:ident),+) => {$(
        #[test]
        fn $shape() {
            use_everywhere(shapes::$shape);
        }
    )+};
}

shape_tests!(
    flat_digits,
    deep_digits,
    containers,
    many_keys,
    long_path,
    deep_lines,
    invisible_text,
    unclosed_tags,
    many_variables,
    many_messages,
    many_parts,
    many_deployments,
    reserved_keys
);

/// Stores a shape as an entry with a history, an override, a proposal and a rollout, and reads all of
/// that in every way.
fn use_everywhere(shape: Shape) {
    let mut random = StdRng::seed_from_u64(SEED);
    let [first, second, third] = [(); 3].map(|()| shape(&mut random));
    let mut meter = Meter::start();

    let schema = r#"{"schema":{"type":["array","object","string"]}}"#;
    meter.send(OK, "PUT /api/v1/schemas/app/prompt%2Fp", schema);
    meter.send(OK, &format!("PUT {ENTRY}"), &format!(r#"{{"value":{first}}}"#));
    let written = meter.send(OK, &format!("PUT {ENTRY}"), &format!(r#"{{"value":{second}}}"#));
    let revision = written.header("x-config-revision").unwrap().to_owned();
    meter.send(OK, &format!("POST {ENTRY}"), &format!(r#"{{"value":{third},"env":"staging"}}"#));

    let set = format!(r#"{{"op":"set","namespace":"app","key":"prompt/p","value":{third}}}"#);
    meter.send(OK, "POST /api/v1/txn?dry_run=true", &format!(r#"{{"success":[{set}]}}"#));
    for intent in [
        format!(r#"{{"write":{{"operations":[{set}]}}}}"#),
        r#"{"rollback":{"namespace":"app","key":"prompt/p","version":1}}"#.to_owned(),
        r#"{"promote":{"namespace":"app","from":"staging","to":"production"}}"#.to_owned(),
        format!(r#"{{"revert":{{"revision":{revision}}}}}"#),
    ] {
        meter.send(OK, "POST /api/v1/plan", &intent);
    }
    submit_forms(&mut meter, &third);

    let proposal = format!(r#"{{"comment":"costly","operations":[{set}]}}"#);
    let id = propose(&mut meter, &proposal);
    meter.send(OK, &format!("POST {ROLLOUT}/start"), &format!(r#"{{"value":{third}}}"#));

    read_everything(&mut meter, &id, &revision);
    meter.send(OK, &format!("GET /api/v1/resolve/app?change={id}"), "");
    meter.send(OK, &format!("POST /api/v1/changes/app/{id}"), r#"{"decision":"decline"}"#);
    meter.send(OK, &format!("POST {ROLLOUT}/promote"), r#"{"force":true}"#);
    meter.send(OK, &format!("POST {ENTRY}/rollback/1"), "{}");
    meter.send(OK, &format!("POST {ENTRY}/erase"), r#"{"reason":"costly","dry_run":true}"#);
    meter.assert_within_limits();
}

fn propose(meter: &mut Meter, proposal: &str) -> String {
    let reply = meter.send(OK, "POST /api/v1/changes/app", proposal);
    let reply = json::parse(reply.body.as_bytes()).unwrap();
    reply["id"].as_str().unwrap_or("rejected").to_owned()
}

fn submit_forms(meter: &mut Meter, value: &str) {
    let value = utf8_percent_encode(value, NON_ALPHANUMERIC).to_string();
    for action in ["try", "review"] {
        let form = format!("draft=1&version=2&as_json=1&whole-json={value}&do={action}");
        meter.send(HANDLED, "POST /console/edit/app/prompt%2Fp", &form);
    }
    let form = format!("env=base&do=review&document=%7B%22prompt%2Fp%22%3A{value}%7D");
    meter.send(HANDLED, "POST /console/import/app", &form);
}

/// Requests every route and page that reads. Those of an entry or a namespace must succeed, so that
/// the test can't pass by sending invalid requests.
fn read_everything(meter: &mut Meter, proposal_id: &str, revision: &str) {
    let console = CONSOLE_ROUTER.lines().filter(|line| line.contains("\", get("));
    let console = console.filter_map(|line| line.split('"').nth(1)).map(str::to_owned);
    let api = operations(meter).into_iter().filter(|(method, ..)| method == "GET");
    // A watch never ends. `bounds.rs` measures it.
    let api = api.map(|(_, path, _)| path).filter(|path| path != "/api/v1/watch");

    for route in Vec::from_iter(api.chain(console)) {
        let expected = if route.contains("{ns}") { OK } else { HANDLED };
        let path = fill_path(&route.replace("{id}", proposal_id));
        let queries = match route.trim_end_matches("/{key}").trim_end_matches("/{ns}") {
            "/api/v1/configs/{ns}/{key}/diff" => vec!["from=1&to=2".to_owned()],
            "/api/v1/search" => vec!["query=absent".to_owned()],
            "/console/search" => vec!["q=0".to_owned()],
            "/console/e" => vec![String::new(), "whole=1".to_owned(), "json=1".to_owned()],
            "/console/difference" => vec!["from=1&to=2&whole=1".to_owned()],
            "/console/ns" => vec!["check=1".to_owned()],
            "/console/rollback" => vec!["version=1".to_owned()],
            "/console/compare" | "/console/promote" => {
                vec!["from=staging&to=production&all=1".to_owned()]
            }
            "/console/export" => vec!["env=staging&resolve=1".to_owned()],
            "/console/revision" | "/console/revert" => vec![format!("revision={revision}")],
            _ => vec![String::new()],
        };
        for query in queries {
            meter.send(expected.clone(), &format!("GET {path}?{query}"), "");
        }
    }
    let flags = "POST /api/v1/openfeature/app/base/ofrep/v1/evaluate/flags";
    meter.send(OK, flags, r#"{"context":{"targetingKey":"ada"}}"#);
}

/// Returns the method, path and body fields of each API operation.
fn operations(meter: &Meter) -> Vec<(String, String, Vec<String>)> {
    let document = meter.node().get("/openapi.json").unwrap().json();
    let fields = |operation: &Value| {
        let schema = operation["requestBody"]["content"]["application/json"]["schema"].to_string();
        let (_, name) = schema.split_once("#/components/schemas/")?;
        let schema = &document["components"]["schemas"][name.split('"').next()?];
        Some(schema["properties"].as_object()?.keys().cloned().collect())
    };
    let mut operations = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let fields = fields(operation).unwrap_or_default();
            operations.push((method.to_uppercase(), path.clone(), fields));
        }
    }
    operations
}

fn fill_path(route: &str) -> String {
    let segments = route.split('/').map(|segment| match segment {
        "{ns}" => "app",
        "{key}" => "prompt%2Fp",
        "{env}" => "base",
        _ if segment.starts_with('{') => "9",
        _ => segment,
    });
    Vec::from_iter(segments).join("/")
}

/// Sends costly values where each route expects something else.
#[test]
fn wrong_bodies_are_rejected_quickly() {
    let mut random = StdRng::seed_from_u64(SEED);
    let values = [shapes::empty_strings, shapes::reserved_keys].map(|shape| shape(&mut random));
    let mut meter = Meter::start();
    for (method, route, fields) in operations(&meter) {
        let request = format!("{method} {}", fill_path(&route));
        for field in fields {
            for value in &values {
                // The syntax error at the end makes the node read all of it, and change nothing.
                meter.send(REJECTED, &request, &format!(r#"{{"{field}":{value},}}"#));
            }
        }
    }
    meter.assert_within_limits();
}

#[test]
fn grpc_request_with_millions_of_operations_is_rejected() {
    let mut meter = Meter::start();
    let endpoint = format!("http://{}", meter.node().ports.grpc);
    let call = async {
        let mut client =
            Grpc::new(Endpoint::from_shared(endpoint).unwrap().connect().await.unwrap());
        client.ready().await.unwrap();
        let request = Request::new(EmptyOperations { success: vec![(); 2_000_000] });
        let path = "/llmconfig.v1.ConfigService/Txn".parse().unwrap();
        client.unary::<_, (), _>(request, path, ProstCodec::default()).await
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let status = meter.measure("gRPC Txn", true, || runtime.block_on(call)).unwrap_err();
    meter.assert_within_limits();
    assert_contains(status.message(), "number of messages");
}

/// A `TxnRequest` that takes no memory in the test.
#[derive(prost::Message)]
struct EmptyOperations {
    #[prost(message, repeated, tag = "2")]
    success: Vec<()>,
}

/// Fills a namespace with values that are 25 times as large in memory.
#[test]
fn full_namespace() {
    let mut random = StdRng::seed_from_u64(SEED);
    let mut meter = Meter::start();
    // Some pages read every value.
    meter.cpu_factor = 6.0;
    let mut revision = String::new();
    for environment in ["base", "base", "staging"] {
        let value = shapes::containers(&mut random);
        let body = format!(r#"{{"value":{value},"env":"{environment}"}}"#);
        let written = meter.send(OK, &format!("PUT {ENTRY}"), &body);
        revision = written.header("x-config-revision").unwrap().to_owned();
    }
    for environment in ["base", "staging"] {
        let value = shapes::containers(&mut random);
        let body = format!(r#"{{"value":{value},"env":"{environment}"}}"#);
        for key in 0..30 {
            meter.send(OK, &format!("PUT /api/v1/configs/app/prompt%2F{key}"), &body);
        }
    }
    let promotion = r#"{"promote":{"namespace":"app","from":"staging","to":"production"}}"#;
    meter.send(OK, "POST /api/v1/plan", promotion);

    meter.send(OK, "PUT /api/v1/schemas/app/prompt%2Fp", r#"{"schema":{}}"#);
    let proposal = r#"{"comment":"small","operations":[{"op":"set","key":"small","value":1}]}"#;
    let id = propose(&mut meter, proposal);
    meter.send(OK, &format!("POST {ROLLOUT}/start"), r#"{"value":1}"#);
    read_everything(&mut meter, &id, &revision);
    meter.assert_within_limits();
}

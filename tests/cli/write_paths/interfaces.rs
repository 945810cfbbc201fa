//! Lists the endpoints of each interface, and sends a probe to one of them.

use std::collections::BTreeSet;
use std::fs;

use llm_config_client::{Client, Error, Options, proposal, v1};
use llm_config_tests::{ROOT, http_with};
use prost::Message as _;
use serde_json::{Value, json};

use super::{Fixture, REASON};
use crate::cli::harness::{Cli, run};

/// Returns every command and RPC, and every route and tool that doesn't declare itself read-only.
pub fn endpoints(cli: &Cli) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    // Another test checks that this page lists every command.
    let reference = fs::read_to_string(format!("{ROOT}/docs/reference/cli.md")).unwrap();
    let commands = reference.lines().filter_map(|line| Some(line.split_once("## llm-config ")?.1));
    let commands = commands.filter(|name| !reference.contains(&format!("## llm-config {name} ")));
    found.extend(commands.map(|name| format!("cli {name}")));

    let openapi = cli.cluster.nodes[0].get("/openapi.json").unwrap().json();
    for (route, methods) in openapi["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap().keys().filter(|method| *method != "get");
        found.extend(methods.map(|method| format!("http {} {route}", method.to_uppercase())));
    }

    let files = prost_types::FileDescriptorSet::decode(llm_config_proto::FILE_DESCRIPTOR_SET);
    let files = files.unwrap().file.into_iter().filter(|file| file.package() == "llmconfig.v1");
    for service in files.flat_map(|file| file.service) {
        let methods = service.method.iter();
        found.extend(methods.map(|method| format!("grpc {}/{}", service.name(), method.name())));
    }

    // An axum router can't list its routes.
    let source = fs::read_to_string(format!("{ROOT}/src/console/lib.rs")).unwrap();
    for route in source.split(".route(").skip(1).filter(|route| route.contains("post(")) {
        let path = route.split(',').next().unwrap().trim().trim_matches('"');
        found.insert(format!("console {path}"));
    }

    let tools = mcp(cli, "n", "tools/list", json!({}));
    let tools = tools["tools"].as_array().unwrap().iter();
    let tools = tools.filter(|tool| tool["annotations"]["readOnlyHint"] != true);
    found.extend(tools.map(|tool| format!("mcp {}", tool["name"].as_str().unwrap())));
    found
}

fn mcp(cli: &Cli, arguments: &str, method: &str, params: Value) -> Value {
    let request = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
    cli.pipe(&format!("mcp {arguments}"), &request.to_string()).ok().json()["result"].take()
}

/// Sends a request as `role`. Returns `false` if it is denied, and panics on any other error.
pub fn send(fixture: &Fixture<'_>, endpoint: &str, input: &str, role: &str, bypass: bool) -> bool {
    let Fixture { cli, namespace, proposal, revision, .. } = fixture;
    let input = &input
        .replace("{revision}", &revision.to_string())
        .replace("{start}", &(revision - 1).to_string());
    let fill = |text: &str| text.replace("{ns}", namespace).replace("{id}", proposal);
    let (input, token) = (fill(input), cli.read(role));
    let (interface, name) = endpoint.split_once(' ').unwrap();
    let (is_ok, response) = match interface {
        "cli" => {
            let mut command = cli.command(&format!("{name} {input} --token-file {role}"));
            let has_option = !name.starts_with("change") && name != "rollout pause";
            command.args((bypass && has_option).then(|| format!("--bypass={REASON}")));
            let result = run(command.env("VISUAL", "sed -i s/2/9/"), "");
            (result.code == Some(0), result.stderr)
        }
        "grpc" => {
            let client = Client::with_options([&cli.endpoints], Options::default().token(&*token));
            let client = client.map(|client| if bypass { client.bypass(REASON) } else { client });
            let runtime = tokio::runtime::Runtime::new().unwrap();
            let result = runtime.block_on(rpc(&client.unwrap(), name, namespace, input));
            (result.is_ok(), format!("{result:?}"))
        }
        "mcp" => {
            let call = json!({"name": name, "arguments": input.parse::<Value>().unwrap()});
            let arguments = format!("{namespace} --env production --token-file {role}");
            let result = mcp(cli, &arguments, "tools/call", call);
            (result["content"].is_array() && result["isError"] != true, result.to_string())
        }
        _ => {
            let (method, route) = name.split_once(' ').unwrap_or(("POST", name));
            let (target, body) = input.split_once(' ').unwrap_or((&input, ""));
            let (key, query) = target.split_once('?').unwrap_or((target, ""));
            let path = fill(route).replace("{key}", key).replace("{version}", "1") + "?" + query;
            let (address, mut body) = (cli.cluster.nodes[0].ports.http, body.to_owned());
            let mut headers = Vec::new();
            if interface == "console" {
                headers.push(format!("cookie: __Host-llm-config={token}"));
                headers.push(format!("origin: http://{address}"));
                body.extend(bypass.then(|| format!("&bypass={REASON}")));
            } else {
                headers.push(format!("authorization: Bearer {token}"));
                headers.extend(bypass.then(|| format!("x-config-bypass: {REASON}")));
            }
            let headers: Vec<_> = headers.iter().map(String::as_str).collect();
            let reply = http_with(address, method, &path, &headers, Some(&body)).unwrap();
            let is_ok =
                if interface == "console" { reply.status == 303 } else { reply.status < 300 };
            (is_ok, reply.head + &reply.body)
        }
    };
    let denials = ["PERMISSION_DENIED", "403 Forbidden", "in the namespaces that you can read"];
    let is_denied = denials.iter().any(|denial| response.contains(denial));
    assert!(is_ok || is_denied, "{endpoint} as {role}: {response}");
    is_ok
}

/// `input` is a key or an ID, optionally followed by a space and the name of a request option.
async fn rpc(client: &Client, name: &str, namespace: &str, input: String) -> Result<(), Error> {
    let (key, option) = input.split_once(' ').unwrap_or((&input, ""));
    let key = key.to_owned();
    macro_rules! request {
        ($($type:ident)::+ $(, $field:ident: $value:expr)*) => {
            v1::$($type)::+ {
                namespace: namespace.into(),
                environment: "production".into(),
                $($field: $value.into(),)*
                ..Default::default()
            }
        };
    }
    let update = request!(UpdateRolloutRequest, key: &key);
    let op = Some(v1::txn_op::Op::Delete(request!(txn_op::Delete, key: &key)));
    let txn = v1::TxnRequest { success: vec![v1::TxnOp { op }], ..Default::default() };
    let import = (option == "import").then(v1::ImportRules::default);
    let operations = txn.success.clone();
    let write = v1::plan_request::Write { operations, import, ..Default::default() };
    let intent = Some(v1::plan_request::Intent::Write(write));
    let plan = v1::PlanRequest { intent, ..Default::default() };
    match name.split_once('/').unwrap().1 {
        "Set" => client.set(request!(SetRequest, key: key, value: "9")).await.map(drop),
        "Delete" => client.delete(request!(DeleteRequest, key: key)).await.map(drop),
        "Rollback" => {
            client.rollback(request!(RollbackRequest, key: key, version: 1_u64)).await.map(drop)
        }
        "Txn" => client.txn(txn).await.map(drop),
        "DryRun" => client.dry_run(txn).await.map(drop),
        "GetPlan" => client.get_plan(plan).await.map(drop),
        "ApplyPlan" => client
            .apply_plan(v1::ApplyPlanRequest { plan: Some(plan), ..Default::default() })
            .await
            .map(drop),
        "Propose" => client.propose(proposal(txn, "why".into())?).await.map(drop),
        "Decide" => {
            client.decide(request!(DecideRequest, id: key, decision: "approve")).await.map(drop)
        }
        "SetPolicy" => client
            .set_policy(request!(SetPolicyRequest, approvals: 0, checks: [key]))
            .await
            .map(drop),
        "DeletePolicy" => client.delete_policy(request!(DeletePolicyRequest)).await.map(drop),
        "StartRollout" => {
            let guarded = option == "guarded";
            let request = request!(StartRolloutRequest, key: key, value: "9", guarded: guarded);
            client.start_rollout(request).await.map(drop)
        }
        "ResumeRollout" if option == "ignored_tokens" => {
            let ignored_tokens = vec!["notebook".into()];
            client
                .resume_rollout(v1::UpdateRolloutRequest { ignored_tokens, ..update })
                .await
                .map(drop)
        }
        "AdvanceRollout" => client.advance_rollout(update).await.map(drop),
        "PauseRollout" => client.pause_rollout(update).await.map(drop),
        "ResumeRollout" => client.resume_rollout(update).await.map(drop),
        "PromoteRollout" => client.promote_rollout(update).await.map(drop),
        "AbortRollout" => client.abort_rollout(update).await.map(drop),
        other => panic!("no request is defined for {other}"),
    }
}

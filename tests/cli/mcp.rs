//! Protocol-level tests for `mcp`. See `tests/mcp` for tests that use the official client.

use std::net::TcpListener;

use llm_config_tests::own_ip;
use serde_json::{Value, json};

use super::harness::Cli;

fn request(id: usize, method: &str, params: Value) -> Value {
    json!({"jsonrpc": "2.0", "id": id, "method": method, "params": params})
}

/// Sends `input` to the MCP server and parses each line of stdout as JSON.
fn send_lines(cli: &Cli, options: &str, input: &str) -> Vec<Value> {
    cli.pipe(&format!("mcp n {options}"), input).ok().json_lines()
}

fn rpc(cli: &Cli, options: &str, method: &str, params: Value) -> Value {
    let responses = send_lines(cli, options, &request(1, method, params).to_string());
    let [response] = responses.try_into().unwrap();
    response
}

/// Calls a tool and returns its text output and `isError` flag.
fn tool(cli: &Cli, name: &str, arguments: Value) -> (String, bool) {
    let response = rpc(cli, "", "tools/call", json!({"name": name, "arguments": arguments}));
    let result = &response["result"];
    (result["content"][0]["text"].as_str().unwrap().to_owned(), result["isError"] == true)
}

/// Returns a CLI whose endpoint accepts connections but never responds.
fn unresponsive() -> (Cli, TcpListener) {
    let listener = TcpListener::bind((own_ip(), 0)).unwrap();
    (Cli { endpoints: listener.local_addr().unwrap().to_string(), ..Cli::offline(1) }, listener)
}

#[test]
fn negotiates_protocol_version_offline() {
    let (cli, _listener) = unresponsive();
    for (requested, negotiated) in [
        ("2024-11-05", "2024-11-05"),
        ("2025-06-18", "2025-06-18"),
        ("2026-07-28", "2025-11-25"),
        ("1999", "2025-11-25"),
    ] {
        let response = rpc(&cli, "", "initialize", json!({"protocolVersion": requested}));
        assert_eq!(response["result"]["protocolVersion"], negotiated);
        assert!(response["result"].get("resultType").is_none());
    }
    let meta = |version| json!({"_meta": {"io.modelcontextprotocol/protocolVersion": version}});
    for method in ["server/discover", "tools/list"] {
        let result = &rpc(&cli, "", method, meta("2026-07-28"))["result"];
        assert_eq!((&result["resultType"], &result["ttlMs"]), (&json!("complete"), &json!(0)));
    }
    let error = &rpc(&cli, "", "server/discover", meta("2099-01-01"))["error"];
    assert_eq!(error["code"], -32022);
    assert_eq!(error["data"]["supported"][0], "2026-07-28");
    cli.fails("mcp n --env qa", 2, "unknown environment");
}

#[test]
fn keeps_serving_after_invalid_message() {
    let cli = Cli::offline(1);
    let ping = request(7, "ping", Value::Null);
    let call = |params| request(1, "tools/call", params).to_string();
    for (line, code) in [
        ("{".to_owned(), Some(-32700)),
        ("[".repeat(100_000), Some(-32700)),
        (" ".repeat(8 << 20) + &ping.to_string(), Some(-32600)),
        ("[]".to_owned(), Some(-32600)),
        (json!(vec![&ping; 17]).to_string(), Some(-32600)),
        (r#"{"id":null,"method":"ping"}"#.to_owned(), Some(-32600)),
        (request(1, "resources/list", json!({})).to_string(), Some(-32601)),
        (call(json!({"name": "approve"})), Some(-32602)),
        (call(json!({"name": "get", "arguments": []})), Some(-32602)),
        (call(json!("get")), Some(-32602)),
        (r#"{"jsonrpc":"2.0","method":"notifications/initialized"}"#.to_owned(), None),
        (r#"{"jsonrpc":"2.0","id":1,"result":{}}"#.to_owned(), None),
        ("\r".to_owned(), None),
    ] {
        let responses = send_lines(&cli, "", &format!("{line}\n{ping}\r\n"));
        let (pongs, others): (Vec<_>, Vec<_>) =
            responses.iter().partition(|message| message["id"] == 7);
        assert_eq!(pongs, [&json!({"jsonrpc": "2.0", "id": 7, "result": {}})]);
        let codes: Vec<_> =
            others.iter().map(|message| message["error"]["code"].as_i64()).collect();
        assert_eq!(codes, Vec::from_iter(code.map(Some)), "{line:.60}");
    }
    let batch = json!([ping, {"jsonrpc": "2.0", "method": "notifications/initialized"}]);
    let responses = send_lines(&cli, "", &batch.to_string());
    assert_eq!(responses, [json!([{"jsonrpc": "2.0", "id": 7, "result": {}}])]);
}

#[test]
fn slow_request_does_not_block_and_can_be_canceled() {
    let (cli, _listener) = unresponsive();
    let get = json!({"name": "get", "arguments": {"key": "k"}});
    let cancel = json!({"method": "notifications/cancelled", "params": {"requestId": 1}});
    let (slow, ping) = (request(1, "tools/call", get.clone()), request(2, "ping", json!({})));
    let responses = send_lines(&cli, "--timeout 600", &format!("{slow}\n{ping}\n{cancel}\n"));
    assert_eq!(Vec::from_iter(responses.iter().map(|message| &message["id"])), [2]);

    let response = rpc(&cli, "--timeout 0.2", "tools/call", get);
    assert_eq!(response["result"]["isError"], true);
    assert!(response.to_string().contains("Try again later"), "{response}");
}

#[test]
fn queues_requests_above_concurrency_limit() {
    let cli = Cli::start();
    let get = json!({"name": "get", "arguments": {"key": "k"}});
    let input: String =
        (0..100).map(|id| format!("{}\n", request(id, "tools/call", get.clone()))).collect();
    let responses = send_lines(&cli, "", &input);
    let mut ids: Vec<_> = responses.iter().map(|message| message["id"].as_u64().unwrap()).collect();
    ids.sort_unstable();
    assert_eq!(ids, Vec::from_iter(0..100));
}

#[test]
fn tools_have_typed_arguments_and_read_only_hints() {
    let cli = Cli::offline(1);
    let response = rpc(&cli, "", "tools/list", Value::Null);
    for tool in response["result"]["tools"].as_array().unwrap() {
        let is_write = tool["name"] == "propose" || tool["name"] == "propose_rollout";
        assert_eq!(tool["annotations"]["readOnlyHint"], !is_write);
        for (name, schema) in tool["inputSchema"]["properties"].as_object().unwrap() {
            assert!(schema["type"].is_string(), "{name}");
            assert_eq!(
                schema.to_string().contains("truncated response"),
                name == "cursor",
                "{name}"
            );
        }
    }
}

#[test]
fn invalid_argument_returns_tool_error() {
    let cli = Cli::start();
    cli.ok("set n key hunter2 --string --secret");
    cli.pipe("schema put n k -", r#"{"type":"number"}"#).ok();
    let set = |key, json| json!({"operations": [{"op": "set", "key": key, "json": json}]});
    for (name, arguments, expected) in [
        ("get", json!({"key": "key", "reveal": true}), "unknown argument \"reveal\""),
        ("get", json!({"key": ""}), "missing required argument `key`"),
        ("get", json!({"key": "k", "version": "2"}), "version: expected"),
        ("get", json!({"key": "k", "env": "qa"}), "unknown environment"),
        ("get", json!({"key": "k"}), "NOT_FOUND"),
        ("check", set("k", json!("hello")), "operations[0]: json: invalid JSON"),
        ("check", set("k", json!(1)), "operations[0].json: expected a string"),
        ("check", set("k", json!("\"wrong\"")), "number"),
        ("check", set("key", json!("1")), "is a secret"),
        ("check", set("copy", json!("\"********\"")), "is a secret"),
        ("propose", json!({"why": "w", "operations": []}), "at least one"),
        ("history", json!({"key": "k", "limit": -1}), "limit: expected a non-negative integer"),
    ] {
        let (text, is_error) = tool(&cli, name, arguments);
        assert!(is_error && text.contains(expected), "{expected}: {text}");
    }
    let (text, is_error) = tool(&cli, "get", json!({"key": "key", "env": null}));
    assert!(!is_error && text.contains("********"), "{text}");
    let (text, _) = tool(&cli, "check", set("k", json!("1.10")));
    assert!(text.contains("+ 1.10\n"), "{text}");
    assert_eq!(cli.revision(), 1);
}

#[test]
fn check_and_propose_reject_same_operations() {
    let cli = Cli::start();
    let set = |key: &str, json: &str| json!({"op": "set", "key": key, "json": json});
    let many = (0..1_001).map(|number| set(&format!("k{number}"), "1")).collect();
    for (namespace, operations, expected) in [
        ("n", vec![set("rollout/k", r#"{"percent":10,"new":"x"}"#)], "`propose_rollout`"),
        ("n", vec![set("rollout/k", r#"{"value":1,"share":10}"#)], "not a valid rollout"),
        ("n", vec![set("rollout/k", "0.5")], "not a valid rollout"),
        ("n", vec![set("k", "1"), set("k", "2")], "duplicate key k"),
        ("n", many, "limited to 1000"),
        ("n", vec![set("k", &format!("\"{}\"", "x".repeat(1_000_000)))], "limited to 950 KiB"),
        ("n", vec![json!({"op": "delete", "key": "k"})], "cannot delete k: it is not set directly"),
        ("n/.changes", vec![set("rule", "{}")], "ask the user to change the policy"),
    ] {
        for (name, why) in [("check", None), ("propose", Some("w"))] {
            let arguments = json!({"namespace": namespace, "operations": operations, "why": why});
            let (text, is_error) = tool(&cli, name, arguments);
            assert!(is_error && text.contains(expected), "{name}, {expected}: {text}");
        }
    }
}

#[test]
fn outage_is_not_reported_as_operation_error() {
    let (cli, _listener) = unresponsive();
    let operations = json!([{"op": "set", "key": "k", "json": "1"}]);
    let check = json!({"name": "check", "arguments": {"operations": operations}});
    let response = rpc(&cli, "--timeout 0.2", "tools/call", check).to_string();
    assert!(
        response.contains("Try again later") && !response.contains("operations["),
        "{response}"
    );
}

#[test]
fn paginates_long_response() {
    let cli = Cli::start();
    cli.pipe("set n k - --string", &"x".repeat(40_000)).ok();
    let (first, _) = tool(&cli, "get", json!({"key": "k"}));
    let (part, note) = first.split_once("\n[Truncated after 32768 of ").unwrap();
    let next = json!({"key": "k", "cursor": note.split('"').nth(1)});
    let (rest, _) = tool(&cli, "get", next.clone());
    let entry: Value = serde_json::from_str(&format!("{part}{rest}")).unwrap();
    assert_eq!(entry["value"].as_str().unwrap().len(), 40_000);

    cli.pipe("set n k - --string", &"y".repeat(40_000)).ok();
    let (text, is_error) = tool(&cli, "get", next);
    assert!(is_error && text.contains("retry without the cursor"), "{text}");
}

#[test]
fn propose_rollout_rejects_invalid_arguments() {
    let cli = Cli::offline(1);
    for (mut arguments, expected) in [
        (json!({"action": "pause"}), "action: expected one of"),
        (json!({"action": "start"}), "json: required"),
        (json!({"action": "start", "json": "hello"}), "json: invalid JSON"),
        (json!({"action": "start", "json": "1", "abort_on": ["High"]}), "abort_on: expected"),
        (json!({"action": "start", "json": "1", "percent": 5}), "percent: only valid for advance"),
        (json!({"action": "promote", "json": "1"}), "json: only valid for start"),
        (json!({"action": "advance", "steps": [5]}), "steps: only valid for start"),
    ] {
        (arguments["key"], arguments["why"]) = (json!("k"), json!("why"));
        let (text, is_error) = tool(&cli, "propose_rollout", arguments);
        assert!(is_error && text.contains(expected), "{expected}: {text}");
    }
}

#[test]
fn lists_the_schemas_that_cover_all_tenants() {
    let cli = Cli::start();
    cli.pipe("schema put tenants/* limit -", "type: integer").ok();
    let call = request(1, "tools/call", json!({"name": "schemas", "arguments": {}}));
    cli.pipe("mcp tenants/acme", &call.to_string()).ok().prints("tenants/*");
}

#[test]
fn lists_include_inherited_items_on_request() {
    let cli = Cli::start();
    cli.ok("set n k 1");
    cli.ok("rollout start n k 2");
    cli.ok("set n other 1 --propose why");
    for name in ["rollouts", "changes"] {
        let (own, _) = tool(&cli, name, json!({"env": "staging"}));
        assert!(own.starts_with("No "), "{own}");
        let (all, _) = tool(&cli, name, json!({"env": "staging", "include_inherited": true}));
        assert!(all.contains(r#""env":"base""#), "{all}");
    }
}

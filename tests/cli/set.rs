//! Tests for `set`: metadata, retries and input files.

use llm_config_tests::has;
use serde_json::json;

use super::harness::{Cli, put};
use super::proxy::{self, Fault};

#[test]
fn keeps_metadata_unless_specified() {
    let cli = Cli::start();
    for (arguments, description, tags) in [
        ("1 --description what --tag a", "what", json!(["a"])),
        ("2", "what", json!(["a"])),
        ("3 --expected-version 2 --tag b", "what", json!(["b"])),
        ("x --string --secret", "what", json!(["b"])),
        ("y --string --description=", "", json!(["b"])),
        ("z --string --no-tags", "", json!([])),
    ] {
        let entry = cli.json(&format!("set n k {arguments}"));
        assert_eq!((&entry["description"], &entry["tags"]), (&json!(description), &tags));
    }
    cli.fails("set n k x --string --expected-version 2", 1, "VERSION_CONFLICT");
}

#[test]
fn keeps_concurrent_metadata_update() {
    let (cli, _) = proxy::start("/Set", |number, node| {
        if number <= 2 {
            put(node, "configs/n/k", &format!(r#"{{"value":0,"description":"d{number}"}}"#));
        }
        if number == 3 { Fault::LoseResponse } else { Fault::None }
    });
    cli.ok("set n k 1");
    has(&cli.get("k").json(), json!({"value": 1, "version": 3, "description": "d2"}));
}

#[test]
fn retry_returns_original_result_after_later_writes() {
    let cli = Cli::start();
    let lines = [
        "set n k 1 --tag a --idempotency-key a",
        "set n k 2 --idempotency-key b",
        "set n k 2 --expected-version 2 --idempotency-key c",
        "delete n k --idempotency-key d",
        "set n k 2 --description other --idempotency-key e",
        "set n s x --string --secret --idempotency-key f",
        "set n s y --string --tag b --idempotency-key g",
    ];
    let results = lines.map(|line| cli.json(line));
    assert_eq!(lines.map(|line| cli.json(line)), results);
    cli.fails("set n s z --string --idempotency-key f", 1, "IDEMPOTENCY_KEY_REUSED");
    assert_eq!(cli.get("k").json()["version"], 5);
}

#[test]
fn proposal_keeps_metadata() {
    let cli = Cli::secured();
    cli.ok("role put author --grant read,propose@n:production");
    cli.add_token("ada", "--role author");
    cli.ok("set n k 1 -e production --description what --tag a");
    let propose = "set n k 2 -e production --propose why --idempotency-key a --token-file ada";
    let id = cli.ok(propose).stdout;
    cli.fails(&format!("change approve other {id}"), 1, "NOT_FOUND");
    cli.ok(&format!("change approve n {id}"));
    let expected = json!({"value": 2, "description": "what", "tags": ["a"]});
    has(&cli.json("get n k -e production"), expected);
    cli.ok(propose).prints_only(&id);
}

#[test]
fn write_only_token_is_never_denied() {
    let cli = Cli::secured();
    cli.ok("role put writer --grant write@n");
    cli.add_token("ci", "--role writer");
    cli.ok("set n k 1 --description hidden");
    cli.ok("set n k 2 --token-file ci -o json").says("`read` permission").omits("hidden");
    assert_eq!(cli.json("audit list --type access.denied"), json!([]));
}

#[test]
fn reads_files_and_reports_empty_input() {
    let cli = Cli::start();
    for name in ["v.yaml", "v.txt", "1"] {
        cli.write(name, "\u{feff}b: 1.10\r\na: |\r\n  Hi\r\n");
    }
    for arguments in ["v.yaml", "v.txt --format yaml", "- --format yaml"] {
        cli.pipe(&format!("set n k {arguments}"), &cli.read("v.yaml")).ok();
        assert_eq!(cli.value("k"), r#"{"b":1.10,"a":"Hi\n"}"#);
    }
    assert_eq!(cli.json("set n k 1")["value"], 1);
    assert_eq!(cli.json("set n k v.yaml --string")["value"], "v.yaml");
    cli.fails("set n k v.txt", 2, "--format");
    cli.fails("set n k absent.yaml", 2, "check the path");
    for text in ["\n", "# Only a comment\n"] {
        cli.write("v.yaml", text);
        cli.fails("set n k v.yaml", 2, "v.yaml: ");
    }
    cli.fails("set n k -", 2, "stdin is empty");
    cli.ok("set n k - --string").says("warning: stdin is empty");
    cli.ok("set n k - --string --allow-empty").omits("warning");
}

#[test]
fn recreating_a_deleted_secret_warns() {
    let cli = Cli::start();
    cli.ok("set n url hidden --string --secret").omits("warning");
    for line in ["set n url public --string", "import n -"] {
        cli.ok("delete n url");
        let write = || cli.pipe(line, r#"{"url": "public"}"#).ok();
        write().says("replaces a deleted secret");
        write().omits("warning");
    }
}

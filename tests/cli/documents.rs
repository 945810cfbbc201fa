//! Tests for import, export, transactions and schemas, including dry runs.

use std::sync::atomic::Ordering;

use llm_config_tests::has;
use serde_json::json;

use super::harness::{Cli, put};
use super::proxy::{self, Fault};

const IMPORT: &str = "import - --namespace n";

/// Returns a document that spans several pages and has keys and numbers that are easily mangled.
fn document() -> String {
    let lines: Vec<String> = (0..350)
        .map(|i| format!("  \"bedrock/us.model-{i:04}:0\": {{\"price\":{i}.10,\"big\":9007199254740993{i},\"e\":2.50E-7}}"))
        .collect();
    format!("{{\n{}\n}}\n", lines.join(",\n"))
}

/// Imports `a` and `b`, then simulates a concurrent write to `b` before each of the next `times`
/// transactions.
fn with_concurrent_writes(times: u64) -> Cli {
    let (cli, _) = proxy::start("/Txn", move |number, node| {
        if (2..2 + times).contains(&number) {
            put(node, "configs/n/b", r#"{"value":"concurrent"}"#);
        }
        Fault::None
    });
    cli.pipe(IMPORT, r#"{"a":1,"b":1}"#).ok();
    cli
}

#[test]
fn import_export_round_trip_is_exact() {
    let cli = Cli::start();
    let import = cli.pipe("import - --namespace models --env prod", &document()).prints_only("");
    import.exits(0, "350 added, 0 changed, 0 deleted, 0 unchanged, at revision 1");
    let export = cli.ok("export --namespace models --env prod").prints_only(&document());
    export.says("350 entries from \"models\" (prod) at revision 1");

    let yaml = cli.ok("export --namespace models --env prod --output yaml").stdout;
    cli.pipe("import - --namespace copy --env prod --format yaml", &yaml).ok();
    cli.ok("export --namespace copy --env prod").prints_only(&document());
}

#[test]
fn import_is_idempotent_when_responses_are_lost() {
    let lose_odd = |number, _| if number % 2 == 1 { Fault::LoseResponse } else { Fault::None };
    let (cli, requests) = proxy::start("/Txn", lose_odd);
    for version in [1, 2] {
        cli.pipe(IMPORT, &document().replace("2.50E-7", &format!("{version}E-7"))).ok();
        assert_eq!(cli.revision(), version, "the import should use a single revision");
    }
    assert_eq!(cli.get("bedrock/us.model-0007:0").json()["version"], 2);
    assert!(requests.load(Ordering::SeqCst) >= 4);
}

#[test]
fn invalid_entry_fails_import_and_is_escaped_in_error() {
    let cli = Cli::start();
    cli.pipe(IMPORT, r#"{"a":1}"#).ok();
    let too_deep = "[".repeat(100) + &"]".repeat(100);
    let import = cli.pipe(IMPORT, &format!(r#"{{"a":1,"ok":1,"router":{too_deep},"z":1}}"#));
    import
        .exits(1, "no entries were written to \"n\" because of \"router\"")
        .says("INVALID_ARGUMENT");
    cli.pipe("schema put n k -", r#"{"additionalProperties":{"type":"string"}}"#).ok();
    cli.pipe(IMPORT, r#"{"b":1,"k":{"x":1}}"#).exits(1, "because of \"k\"");
    cli.pipe(IMPORT, r#"{"k":{"\u001b[2J":1}}"#).exits(1, "[2J").omits("\u{1b}");
    assert_eq!(cli.revision(), 1);
}

#[test]
fn dry_run_prints_diff_without_writing() {
    let cli = Cli::start();
    cli.pipe(IMPORT, r#"{"a":1,"b":{"x":1.0},"c":3,"d":4}"#).ok();
    cli.ok("set n key hunter2 --string --secret");
    let before = cli.revision();
    let file = r#"{"a":1,"b":{"x":1.00},"new":"two\nlines","key":"hunter3"}"#;
    let dry_run =
        |options| cli.pipe(&format!("{IMPORT} --dry-run {options}"), file).omits("hunter");
    dry_run("--replace")
        .exits(0, "nothing was written")
        .prints("+ n new (base) new\n    + two\n    + lines\n")
        .prints("~ n b (base) changes version 1\n      {\n    -   \"x\": 1.0\n    +   \"x\": 1.00\n      }\n")
        .prints("- n c (base) deletes version 1\n    - 3\n")
        .prints("~ n key (base) changes version 1\n    (secret)\n")
        .prints("1 added, 2 changed, 2 deleted, 1 unchanged\n")
        .omits("\u{1b}");
    dry_run("--color always").ok().prints("\u{1b}[32m+ n new (base)\u{1b}[0m");
    let plan = dry_run("--output json").ok().json();
    assert_eq!((&plan["unchanged"], plan["changes"].as_array().unwrap().len()), (&1.into(), 3));

    cli.ok("rollback n b 1 --dry-run").prints_only("0 added, 0 changed, 0 deleted, 1 unchanged\n");
    cli.ok("txn --compare n a 1 --set n a 2 --delete n c --read n d --dry-run")
        .prints("~ n a (base) changes version 1\n    - 1\n    + 2\n")
        .prints("0 added, 1 changed, 1 deleted, 0 unchanged\n");
    cli.fails("txn --compare n a 7 --set n a 2 --dry-run", 1, "found version 1, expected 7");
    assert_eq!(cli.revision(), before);
}

#[test]
fn import_retries_on_conflict() {
    let cli = with_concurrent_writes(2);
    let import = cli.pipe(IMPORT, r#"{"a":2,"b":2}"#).says("\"b\": version 2, by anonymous");
    import.exits(0, "0 added, 2 changed, 0 deleted, 0 unchanged");
    assert_eq!(cli.get("a").json()["version"], 2, "the entry should be written only once");
    assert_eq!(cli.value("b"), "2");
}

#[test]
fn import_gives_up_after_repeated_conflicts() {
    let cli = with_concurrent_writes(1000);
    cli.pipe(IMPORT, r#"{"a":2,"b":2}"#).exits(1, "nothing was written").says("by anonymous");
    assert_eq!(cli.get("a").json()["version"], 1);
}

#[test]
fn import_ignores_concurrent_write_to_other_key() {
    let cli = with_concurrent_writes(1);
    cli.pipe(IMPORT, r#"{"a":2}"#).ok().omits("anonymous");
    assert_eq!(cli.value("b"), "\"concurrent\"");
}

#[test]
fn replace_requires_confirmation_to_delete() {
    let cli = Cli::start();
    let replace = |options, file| cli.pipe(&format!("{IMPORT} --replace {options}"), file);
    cli.pipe(IMPORT, r#"{"a":1,"b":1}"#).ok();
    replace("", r#"{"a":2}"#).exits(1, "delete \"b\"");
    assert_eq!(cli.revision(), 1);
    replace("--yes --comment why", r#"{"a":2}"#).exits(0, "0 added, 1 changed, 1 deleted");
    assert_eq!((cli.revision(), cli.get("b").status), (2, 404));
    assert_eq!(cli.get("a").json()["comment"], "why");
    // No confirmation is required if the import doesn't delete anything.
    replace("", r#"{"a":3}"#).ok();
}

#[test]
fn large_import_requires_in_parts() {
    let cli = Cli::start();
    let fields: Vec<String> = (0..10_001).map(|i| format!("\"k{i:05}\":{i}")).collect();
    let file = format!("{{{}}}", fields.join(","));
    cli.pipe(IMPORT, &file).exits(1, "--in-parts");
    assert_eq!(cli.revision(), 0);
    let import = cli.pipe(&format!("{IMPORT} --in-parts --wait"), &file);
    import.exits(0, "part 2 of 2: 1 entry").says("10001 added").says("no client confirmed");
    assert_eq!(cli.revision(), 2);
}

#[test]
fn txn_accepts_file_or_flags() {
    let cli = Cli::start();
    let yaml = "compare:\n  - {namespace: n, key: a, version: 0}\nsuccess:\n  - {op: set, namespace: n, key: a, value: 1.10}\n  - {op: get, namespace: n, key: b}\nfailure:\n  - {op: get, namespace: n, key: a}\n";
    cli.pipe("txn -", yaml).ok().prints("1.10").prints("(not found)");
    assert_eq!(cli.value("a"), "1.10");
    let retry = cli.pipe("txn - --output json", yaml).exits(1, "a comparison failed").json();
    assert_eq!((&retry["succeeded"], &retry["results"][0]["op"]), (&false.into(), &"get".into()));

    cli.ok("txn --compare n a 1 --set n a -5 --set n c true --comment why");
    assert_eq!(cli.value("a"), "-5");
    assert_eq!(cli.get("c").json()["comment"], "why");
    cli.ok("txn --delete n c");
    assert_eq!(cli.get("c").status, 404);

    let no_value = r#"{"success":[{"op":"set","namespace":"n","key":"k"}]}"#;
    cli.pipe("txn -", no_value).exits(2, "success[0].value");
    cli.pipe("txn -", r#"{"sucess":[]}"#).exits(2, "sucess");
    cli.fails("txn --set n k hello", 2, "not valid JSON");
    cli.fails("txn --compare n k x --set n k 1", 2, "not a number");
    cli.fails("txn absent.json", 2, "absent.json");
}

#[test]
fn schema_lifecycle() {
    let cli = Cli::start();
    cli.pipe("schema put n a - --comment why", r#"{"type": "number", "maximum": 2.0}"#).ok();
    cli.pipe("schema put n b - --format yaml", "type: string\n").ok();
    cli.ok("schema get n a").prints_only("{\n  \"type\": \"number\",\n  \"maximum\": 2.0\n}\n");
    cli.ok("schema get n a --output yaml").prints("maximum: 2.0\n");
    // Add enough schemas to fill a second page.
    for number in 0..99 {
        put(cli.cluster.nodes[0].ports.http, &format!("schemas/n/c{number}"), r#"{"schema":true}"#);
    }
    let schemas = cli.json("schema list n");
    assert_eq!(schemas.as_array().unwrap().len(), 101);
    has(&schemas[0], json!({"comment": "why"}));
    has(&schemas[1], json!({"schema": {"type": "string"}}));
    cli.pipe("schema put n a - --expected-version 0", "true").exits(1, "VERSION_CONFLICT");
    cli.ok("schema delete n a");
    cli.fails("schema get n a", 1, "NOT_FOUND");
    cli.pipe("schema put n a -", "{").exits(2, "");

    for kind in ["model", "router", "prompt"] {
        cli.ok(&format!("schema put n {kind}/* --kind {kind}"));
    }
    assert_eq!(cli.json("schema get n prompt/*")["schema"]["x-prompt"], true);
}

#[test]
fn check_warns_about_plaintext_credentials() {
    let cli = Cli::start();
    cli.ok("set n DB_PASSWORD --string planted");
    cli.ok("set n OPENAI_API_KEY --string --secret planted");
    cli.ok("set tenants/a limit 1");
    for scope in ["n", "n --env production", "tenants/a,n", "tenants/*,n"] {
        let result = cli
            .ok(&format!("check {scope} --output json"))
            .says("\"DB_PASSWORD\" in n appears to contain a plaintext credential")
            .omits("planted")
            .omits("OPENAI_API_KEY");
        assert_eq!(result.json(), json!([]));
    }
}

#[test]
fn check_and_dry_run_report_schema_violations() {
    let cli = Cli::start();
    cli.ok("check n");
    cli.pipe(IMPORT, r#"{"a":1,"b":"wrong"}"#).ok();
    cli.ok("set n key --string --secret wrong");
    for key in ["a", "b", "c"] {
        cli.pipe(&format!("schema put n {key} -"), r#"{"type":"number"}"#).ok();
    }
    let problems = cli.fails("check n --output json", 1, "skipped 1 entry").json();
    let message = problems[0]["message"].as_str().unwrap();
    assert!(message.contains("number"), "{message}");
    assert_eq!(problems, json!([{"key": "b", "path": "", "message": message}]));
    let revision = cli.revision();
    let at = |key| format!("\"{key}\": {message}");
    cli.pipe(&format!("{IMPORT} --dry-run"), r#"{"a":2,"c":"wrong"}"#).exits(1, &at("c"));
    cli.fails("txn --set n a 2 --set n c \"wrong\" --dry-run", 1, &at("c"));
    cli.fails("rollback n b 1 --dry-run", 1, &at("b"));
    assert_eq!(cli.revision(), revision);
}

#[test]
fn secrets_are_not_exported_or_overwritten_by_mask() {
    let cli = Cli::start();
    cli.ok("set n key hunter2 --string --secret");
    cli.ok("set n plain 1");
    cli.ok("export --namespace n").prints_only("{\n  \"plain\": 1\n}\n").says("omitted 1 secret");

    let masked = r#"{"key":"********","plain":2}"#;
    cli.pipe(IMPORT, masked)
        .exits(0, "1 changed")
        .says("masked in the file were left unchanged (1)");
    cli.ok("get n key --reveal").prints_only("\"hunter2\"\n");
    let message = "a masked secret instead of a value for \"key\"";
    cli.pipe("import - --namespace other", masked).exits(1, message);

    cli.pipe(IMPORT, r#"{"key":"hunter3"}"#).ok();
    cli.ok("get n key").prints_only("\"********\"\n");
    cli.ok("set n key 5 --secret=false");
    cli.ok("get n key").prints_only("5\n");

    cli.ok("set n key \"old\"");
    cli.pipe(&format!("{IMPORT} --secret"), r#"{"key":"old","new":"sk-1"}"#).ok();
    cli.ok("export --namespace n").prints_only("{\n  \"plain\": 2\n}\n").says("omitted 2 secrets");
}

#[test]
fn empty_secret_requires_allow_empty() {
    let cli = Cli::start();
    cli.ok("set n key hunter2 --string --secret");
    // Empty input, such as the output of `echo "$NOT_SET"`.
    for (line, stdin) in [
        ("set n key - --string --secret", "\n"),
        ("set n key - --string", "\n"),
        (IMPORT, "key="),
        ("import - --namespace n --secret", "{\"new\":\" \"}"),
        ("txn --set n key \"\"", ""),
    ] {
        cli.pipe(line, stdin).exits(2, "would be empty");
    }
    assert_eq!(cli.revision(), 1);
    cli.ok("set n plain - --string");
    cli.ok("txn --set n key \"\" --allow-empty");
    cli.pipe("import - --namespace n --secret --allow-empty", "new=").ok();
    cli.ok("set n key - --string --secret --allow-empty");
    assert_eq!(cli.revision(), 5);
}

#[test]
fn delete_prefix_only_deletes_matching_keys() {
    let cli = Cli::start();
    cli.pipe(IMPORT, r#"{"old/a":1,"old/b":2,"older":3,"z":4}"#).ok();
    cli.fails("delete n --prefix old/", 1, "delete \"old/a\", \"old/b\" from \"n\" (base)");
    cli.fails("delete n --yes --prefix=", 2, "an empty --prefix");
    cli.ok("delete n --prefix old/ --dry-run").prints("2 deleted");
    assert_eq!(cli.revision(), 1);
    cli.ok("delete n --prefix old/ --yes --comment why").says("2 deleted");
    cli.ok("export --namespace n").prints_only("{\n  \"older\": 3,\n  \"z\": 4\n}\n");

    cli.pipe(&format!("{IMPORT} --replace --prefix old --yes"), r#"{"olden":1}"#).ok();
    cli.ok("export --namespace n").prints_only("{\n  \"olden\": 1,\n  \"z\": 4\n}\n");
}

#[test]
fn import_does_not_deny_a_write_whose_response_was_lost() {
    let (cli, _) = proxy::start("/Txn", |_, _| Fault::LoseResponse);
    cli.write("app.json", r#"{"k": 1}"#);
    cli.fails("import n app.json --timeout 3s", 1, "possibly 1 more").omits("no entries");
}

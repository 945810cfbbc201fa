//! Tests for the `rollout` command. The service's tests cover the lifecycle rules.

use std::sync::atomic::Ordering;

use llm_config_client::Client;
use llm_config_tests::{has, wait_for};
use serde_json::json;

use super::harness::{Cli, column, put, run};
use super::proxy::{self, Fault};

/// Starts a node on which `greet` is 1.
fn start() -> Cli {
    let cli = Cli::start();
    cli.ok("set n greet 1 --description why");
    cli
}

#[test]
fn lifecycle() {
    let cli = start();
    for command in ["get", "advance", "pause", "resume", "promote", "abort"] {
        cli.fails(&format!("rollout {command} n greet"), 1, "NOT_FOUND").says("check --env");
    }
    cli.fails("rollout start n greet 2 --steps 50,5", 1, "must increase");
    let start = "rollout start n greet 2.10 --steps 5,50,100 --every 10m --comment shorter";
    cli.ok(&format!("{start} --abort-on app=a,alertname=High"))
        .says("rollout 1 of greet is running at 5%")
        .prints("50% at 20");
    let expected = r#"{"value":2.10,"from":1,"share":5,"steps":[5,50,100],"every":600,"abort_on":[{"alertname":"High","app":"a"}]}"#;
    assert_eq!(cli.value("rollout/greet"), expected);
    cli.fails(start, 1, "already has rollout 1");

    cli.ok("rollout advance n greet --percent 7.5").says("running at 7.5%").prints_only("");
    has(&cli.json("rollout advance n greet --id 1"), json!({"id": 1, "percent": 50.0}));
    cli.fails("rollout advance n greet --percent 10", 1, "higher than the current 50%");
    cli.ok("rollout pause n greet --comment lunch").says("paused at 50%: lunch");
    cli.ok("rollout get n greet")
        .prints("State:       paused\nReason:      lunch\n")
        .prints("Steps:       5%, 50%, 100%\nEvery:       10m\n")
        .prints("Abort on:    alertname=High,app=a\n")
        .prints("Comment:     shorter\nCandidate:   2.10\n");
    cli.fails("rollout advance n greet", 1, "use `--force`");
    cli.ok("rollout resume n greet").says("running at 50%");

    cli.fails("rollout promote n greet --id 2", 1, "ROLLOUT_CONFLICT");
    cli.ok("rollout promote n greet --wait").says("promoted the new value of greet");
    has(&cli.get("greet").json(), json!({"version": 2, "description": "why", "rollout_id": 1}));
    assert_eq!((cli.value("greet").as_str(), cli.get("rollout/greet").status), ("2.10", 404));

    cli.ok("rollout start n greet 3");
    cli.ok("rollout abort n greet --comment slow --wait").says("aborted the rollout of greet");
    has(&cli.json("rollout get n greet"), json!({"state": "aborted", "reason": "slow"}));
    cli.ok("rollout get n greet --id 1").prints("Promoted to: version 2");
    assert_eq!(cli.value("greet"), "2.10");
}

#[test]
fn start_takes_value_file_or_stdin() {
    let cli = start();
    cli.write("new.yaml", "a: 1.10");
    cli.write("7", "8");
    for (args, stdin, expected, message) in [
        ("-0.5", "", json!(-0.5), ""),
        (r#"{"a":[1]}"#, "", json!({"a": [1]}), ""),
        ("hello --string", "", json!("hello"), ""),
        ("- --string", "a: b\n", json!("a: b\n"), ""),
        ("new.yaml --string", "", json!("new.yaml"), "literal string"),
        ("new.yaml", "", json!({"a": 1.1}), ""),
        ("7", "", json!(7), ""),
        ("7 --format json", "", json!(8), ""),
        ("-", r#"{"a": "b"}"#, json!({"a": "b"}), ""),
        ("/dev/stdin", "[2]", json!([2]), ""),
        ("- --format yaml", "{a: c}", json!({"a": "c"}), ""),
    ] {
        cli.pipe(&format!("rollout start n greet {args}"), stdin).exits(0, message);
        assert_eq!(cli.json("rollout abort n greet")["value"], expected, "{args}");
    }
    let revision = cli.revision();
    cli.fails("rollout start n greet typo.json", 2, "is not a file and is not valid JSON");
    cli.fails("rollout start n greet 5 --format json", 2, "failed to read 5");
    assert_eq!(cli.revision(), revision);
}

#[test]
fn list_summarizes_the_next_step() {
    let cli = start();
    let started = cli.json("rollout start n greet 2 --steps 5,100 --every 10m --comment why");
    let expected =
        json!({"key": "greet", "percent": 5.0, "next_percent": 100.0, "comment": "why", "id": 1});
    has(&started[0], expected);
    assert!(started[0]["next_at"].is_string());

    cli.ok("rollout advance n greet");
    let expected = json!({"percent": 100.0, "next_percent": null, "comment": "why"});
    has(&cli.json("rollout list n")[0], expected);

    for line in ["set n greet 7", "set n a 1", "rollout start n a 2", "set n rollout/b 1"] {
        cli.ok(line);
    }
    let list = cli.json("rollout list n");
    assert_eq!(column(&list, "reason"), json!(["", "the entry is at version 2, not 1"]));
    assert_eq!(column(&list, "next_at"), json!([null, null]));
    cli.ok("rollout list n").prints("10% (manual)").prints("the entry is at version 2, not 1");
}

#[test]
fn lists_without_namespace_cover_all_namespaces() {
    let cli = Cli::start();
    for (namespace, environment) in [("m", "production"), ("n", "base"), ("n/child", "base")] {
        cli.ok(&format!("set {namespace} k 1"));
        cli.ok(&format!("rollout start {namespace} k 2 --env {environment}"));
        cli.ok(&format!("set {namespace} other 1 --env {environment} --propose why"));
    }
    for (line, expected) in [
        ("rollout list", json!(["m", "n", "n/child"])),
        ("rollout list --env prod", json!(["m"])),
        ("rollout list --env prod --include-inherited", json!(["m", "n", "n/child"])),
        ("rollout list n", json!(["n"])),
        ("rollout list m", json!([])),
        ("rollout list --ended", json!([])),
        ("change list", json!(["m", "n", "n/child"])),
        ("change list --env prod", json!(["m"])),
        ("change list --env prod --include-inherited", json!(["m", "n", "n/child"])),
        ("change list n --env staging", json!([])),
        ("change list --env staging --include-inherited", json!(["n", "n/child"])),
        ("change list n", json!(["n", "n/child"])),
        ("change list m", json!([])),
    ] {
        assert_eq!(column(&cli.json(line), "namespace"), expected, "{line}");
    }
    for command in ["rollout", "change"] {
        cli.ok(&format!("{command} list")).prints("ENV").prints("production");
        cli.ok(&format!("{command} list n")).omits("ENV");
        let mut empty = cli.command(&format!("{command} list"));
        run(empty.arg(""), "").exits(2, "NS is empty");
    }
    cli.ok("rollout promote n k");
    cli.ok("rollout abort m k --env production");
    assert_eq!(column(&cli.json("rollout list --ended"), "state"), json!(["aborted", "promoted"]));
}

#[test]
fn rejected_candidate_fails_wait_and_requires_force() {
    #[derive(serde::Deserialize)]
    struct Settings {
        #[expect(dead_code, reason = "only used to reject other types")]
        greet: u64,
    }
    let (cli, runtime) = (start(), tokio::runtime::Runtime::new().unwrap());
    let _config = runtime.block_on(async {
        let client = Client::builder().endpoint(&cli.endpoints).build().unwrap();
        client.namespace("n").live::<Settings>().name("strict").await.unwrap()
    });
    cli.fails("rollout start n greet text --string --wait --expect 1", 3, "rejected by strict");
    let paused = || Some(cli.json("rollout get n greet")).filter(|got| got["state"] == "paused");
    let reason = "client strict rejects rollout/greet: invalid type, expected u64";
    assert_eq!(wait_for("the rollout is paused", paused)["reason"], reason);
    cli.ok("rollout list").prints(reason);

    cli.fails("rollout resume n greet", 1, reason);
    cli.fails("rollout promote n greet", 1, reason).says("use `--force`");
    cli.fails("rollout advance n greet --force --wait", 3, "rejected by strict").says("at 10%");
    cli.ok("rollout promote n greet --force");
    assert_eq!(cli.value("greet"), r#""text""#);
}

#[test]
fn advance_with_lost_response_takes_one_step() {
    let lose_first = |number, _| if number == 1 { Fault::LoseResponse } else { Fault::None };
    let (cli, requests) = proxy::start("AdvanceRollout", lose_first);
    cli.ok("set n greet 1");
    cli.ok("rollout start n greet 2");
    cli.ok("rollout advance n greet").says("running at 10%");
    assert_eq!(requests.load(Ordering::SeqCst), 2);
    has(&cli.json("rollout get n greet"), json!({"percent": 10.0, "version": 2}));
}

#[test]
fn reports_a_fix_that_a_rollout_hides() {
    let cli = start();
    cli.ok("rollout start n greet 2 --steps 30 --env production");
    cli.ok("rollout list n").says("no rollouts in base");
    cli.ok("rollout pause n greet --comment freeze --env production");
    cli.write("fix.json", r#"{"greet": 4}"#);
    for fix in ["set n greet 3", "import fix.json --namespace n"] {
        cli.ok(fix).says("in production is paused, and 30% of users still get its value");
    }
    cli.ok("set n greet 3 --env staging").omits("paused");
    let reason = "freeze; the stable value changed in base";
    cli.ok("rollout get n greet --env production").prints(reason);
    cli.fails("rollout resume n greet --env production", 1, "--force");
    cli.ok("rollout resume n greet --env production --force").says(reason);

    cli.write(
        "plan.json",
        cli.ok("export --namespace n --env production --include-rollouts").stdout,
    );
    cli.ok("import plan.json --namespace n --env dev --include-rollouts").says("to 30% of users");
}

#[test]
fn named_users_are_reviewed_and_keep_the_candidate_at_every_step() {
    let cli = Cli::secured();
    cli.add_token("ben", "--role editor");
    cli.ok("set n prompt/greet \"old\"");
    cli.ok("policy set n");
    let start = "rollout start n prompt/greet \"new\" --propose why";
    cli.fails(&format!("{start} --steps 0,50"), 1, "unless the rollout names users");
    let many = Vec::from_iter((0..=100).map(|user| user.to_string())).join(",");
    cli.fails(&format!("{start} --user {many}"), 1, "at most 100");
    let id = cli.ok(&format!("{start} --user ada,42")).stdout;
    cli.ok(&format!("change show {}", id.trim())).prints("first: [\"ada\", \"42\"]");
    cli.ok(&format!("change approve {} --token-file ben", id.trim()));
    for action in ["pause", "resume", "advance"] {
        for (user, value) in [("ada", "new"), ("42", "new"), ("ben", "old")] {
            cli.ok(&format!("preview n prompt/greet --user {user}")).prints(value);
        }
        cli.ok(&format!("rollout {action} n prompt/greet"));
    }
    let rollout = cli.json("rollout get n prompt/greet");
    assert_eq!((&rollout["percent"], &rollout["users"]), (&json!(1.0), &json!(["ada", "42"])));
    // Released SDKs reject unknown fields in the value.
    assert!(!cli.json("get n rollout/prompt/greet")["value"].to_string().contains("ada"));
    cli.ok("rollout promote n prompt/greet --bypass done");
    cli.ok("get n prompt/greet --output json").omits("ada");
}

#[test]
fn start_prints_inherited_rollouts_only_in_a_table() {
    let cli = Cli::start();
    for key in ["a", "b", "c"] {
        cli.ok(&format!("set n {key} 1"));
    }
    cli.ok("rollout start n a 2");
    assert_eq!(column(&cli.json("rollout start n b 2 --env staging"), "key"), json!(["b"]));
    cli.ok("rollout start n c 2 --env staging").prints("base");
}

#[test]
fn entry_that_became_a_secret_can_only_be_aborted() {
    let cli = Cli::secured();
    cli.ok("set n greet 1");
    cli.ok("rollout start n greet 2 --every 10m");
    cli.ok("set n greet --string hidden --secret");
    // The scheduler takes no timed steps while the rollout is paused.
    has(&cli.json("rollout get n greet"), json!({"state": "paused"}));

    let reason = "is a secret; rollouts are not supported for secrets";
    cli.fails("rollout promote n greet --force", 1, reason).omits("OVERLOADED");
    cli.fails("rollout resume n greet --force", 1, reason);
    cli.ok("rollout abort n greet");
    cli.fails("rollout start n greet 2", 1, reason);
    cli.ok("get n greet --reveal").prints("hidden");
}

/// Sends the report of a client of the namespace `n` that has applied every change.
fn report(cli: &Cli, name: &str, details: serde_json::Value) {
    let list = cli.json("clients");
    let mut body = json!({"name": name, "cluster": list["cluster"], "revision": 1_000});
    body.as_object_mut().unwrap().extend(details.as_object().cloned().unwrap());
    put(cli.cluster.nodes[0].ports.http, &format!("clients/n/{name}"), &body.to_string());
}

#[test]
fn guarded_rollout_shows_its_evidence_and_reason() {
    let cli = start();
    let start = "rollout start n greet 2 --guarded --every 1s";
    cli.ok(&format!("{start} --dry-run")).prints("guarded");
    cli.fails(&format!("{start} --steps 100"), 1, "must start below 100");
    cli.ok(start);
    let list = |text: &str| cli.ok("rollout list n").stdout.contains(text).then_some(());
    wait_for("the rollout to wait", || list("waiting for 20 successful uses of the candidate"));

    let outcomes = json!([{
        "namespace": "n", "environment": "base", "key": "greet", "id": 1,
        "stable_uses": 900, "stable_failures": 2, "candidate_uses": 10, "candidate_failures": 10,
    }]);
    report(&cli, "web", json!({"outcomes": outcomes}));
    wait_for("the abort", || (cli.json("rollout get n greet")["state"] == "aborted").then_some(()));
    cli.ok("rollout list n --ended")
        .prints("candidate 10/10 failed, stable 2/900 failed")
        .prints("the candidate fails more often than the stable value");
}

#[test]
fn ignore_token_overrules_a_rejection_in_resume_and_wait() {
    let cli = start();
    cli.ok("rollout start n greet 2 --guarded");
    let rollout =
        json!({"namespace": "n", "environment": "base", "key": "greet", "id": 1, "problem": "no"});
    report(&cli, "notebook", json!({"rejected_rollouts": [rollout]}));
    wait_for("the pause", || (cli.json("rollout get n greet")["state"] == "paused").then_some(()));
    cli.fails("rollout resume n greet --force", 1, "client notebook rejects")
        .says("--ignore-token");
    cli.fails("clients n --wait", 3, "rejected by notebook");

    cli.ok("clients n --wait --ignore-token anonymous");
    cli.ok("rollout resume n greet --ignore-token anonymous --dry-run").says("would resume");
    cli.ok("rollout resume n greet --ignore-token anonymous").says("is running");
    cli.ok("rollout advance n greet");
    cli.ok("rollout get n greet").prints("Ignores:     anonymous\n");
}

#[test]
fn wait_fails_only_if_the_write_makes_a_client_fall_back() {
    let cli = start();
    let failures = json!([{"namespace": "n", "key": "greet", "problem": "no value for tier"}]);
    report(&cli, "web", json!({"render_failures": failures}));
    cli.ok("set n greet 2 --wait").says("warning: requests fail to render greet");

    report(&cli, "web", json!({"render_failures": failures, "fallback_renders": [0]}));
    cli.fails("set n greet 3 --wait", 3, "still used by web (greet: no value for tier)");
    cli.fails("clients n --wait", 3, "still used by web").says("llm-config rollback");
    cli.ok("set n other 1 --wait").says("warning: requests use the previous version of greet");
}

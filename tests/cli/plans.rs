//! Tests for dry runs, `diff`, `promote`, `revert` and `history`. The service's tests cover the rules.

use std::collections::BTreeMap;
use std::time::Duration;

use llm_config_client::Client;
use llm_config_tests::has;
use serde_json::json;

use super::harness::{Cli, column, put, run};
use super::proxy::{self, Fault};

const PROMOTE: &str = "promote n --from staging --to production";

#[test]
fn every_write_has_a_dry_run_and_reports_its_environments() {
    let cli = Cli::start();
    cli.ok("set n k 1");
    cli.ok("set n other 1 -e staging");
    cli.write("file.json", r#"{"k": 5}"#);
    let id = cli.ok("set n new 1 -e prod --propose why").says("n in production").stdout;
    for line in [
        "edit n k",
        "set n k 3",
        "txn --set n k 4",
        "import n file.json",
        "rollback n k 1",
        "rollout start n k 6",
        "rollout advance n k",
        "rollout pause n k",
        "rollout resume n k",
        "rollout promote n k",
        "rollout start n k 7",
        "rollout abort n k",
        "delete n k",
        &format!("change approve {id}"),
        PROMOTE,
        "revert n --to 1",
    ] {
        let send = |option| {
            let mut command = cli.command(&format!("{line} -e production {option}"));
            run(command.env("VISUAL", "sed -i s/1/2/"), "").ok()
        };
        let revision = cli.revision();
        let plan = send("--dry-run -o json").json();
        has(&plan["effects"][0], json!({"namespace": "n", "environments": ["production", "edge"]}));
        assert_eq!(cli.revision(), revision, "{line}");
        send("").says("changed n in production\n");
    }
}

#[test]
fn promotes_inherited_values_but_no_secrets() {
    let cli = Cli::start();
    for line in [
        "temp 0.2 --description why",
        "temp 0.9 -e prod",
        "new 1 -e staging",
        "old 1 -e prod",
        "key placeholder --string -e staging",
        "key hunter2 --string --secret -e prod",
    ] {
        cli.ok(&format!("set n {line}"));
    }
    let diff = cli.ok("diff n --from staging --to prod").prints("- 0.9\n    + 0.2");
    diff.prints("1 added, 1 changed, 1 deleted").prints("skipped: key").omits("conflict");
    cli.ok("diff n temp --from staging --to prod").prints("- 0.2\n+ 0.9");
    cli.fails("diff n --from 1 --to 2", 2, "a KEY and two versions");

    cli.fails(PROMOTE, 1, "Use --yes").says("conflict: temp").says("use `--prune`");
    cli.fails(&format!("{PROMOTE} new key"), 1, "secrets are never promoted");
    assert_eq!(cli.json(&format!("{PROMOTE} new"))["revision"], cli.revision());
    let id = cli.ok(&format!("{PROMOTE} --propose why")).stdout;
    cli.ok(&format!("change approve {id}"));
    cli.ok(&format!("{PROMOTE} --prune --yes --wait")).says("1 deleted");
    let values = json!({"key": "hunter2", "new": 1, "temp": 0.2});
    assert_eq!(cli.json("resolve n -e prod --reveal")["values"], values);
    cli.ok(PROMOTE).says("nothing was written");
}

#[test]
fn applies_only_the_plan_that_was_shown() {
    let (cli, _) = proxy::start("ApplyPlan", |_, node| {
        put(node, "configs/n/k", r#"{"value": 2, "env": "staging"}"#);
        Fault::None
    });
    cli.ok("set n k 1 -e staging");
    cli.fails(&format!("{PROMOTE} --yes"), 1, "the plan has changed");
}

#[test]
fn live_config_never_sees_part_of_a_reverted_import() {
    let (mut cli, runtime) = (Cli::offline(1), tokio::runtime::Runtime::new().unwrap());
    // A debug build on a busy machine can exceed the default timeouts.
    cli.cluster.nodes[0].extra_args.push("--request-timeout=60s".into());
    cli.cluster.serve();
    let file = |value: u64| BTreeMap::from_iter((0..500).map(|n| (format!("k{n}"), value)));
    for value in [100, 0] {
        cli.pipe("import n -", &json!(file(value)).to_string()).ok();
    }
    let client = Client::builder().endpoint(&cli.endpoints).build().unwrap();
    let live = client.namespace("n").live::<BTreeMap<String, u64>>();
    let mut live = runtime.block_on(live.into_future()).unwrap();
    assert_eq!(*live.get(), file(0));
    let first_update = runtime.spawn(async move {
        let _update = tokio::time::timeout(Duration::from_secs(60), live.changed()).await.unwrap();
        live.get()
    });
    cli.ok("history n --since 1 --timeout 60")
        .says("revision 2 changed 480 more keys")
        .omits("k499");
    cli.ok("revert --revision 2").says("500 changed").says("and 480 more").omits("k499");
    assert_eq!(*runtime.block_on(first_update).unwrap(), file(100));
    assert_eq!(cli.revision(), 3);
}

#[test]
fn history_shows_the_changed_words_their_author_and_their_approver() {
    let cli = Cli::secured();
    cli.add_token("ada", "--role editor");
    cli.add_token("ben", "--role editor");
    let prompt = |days: u32| format!("{}within-{days}-days", "Be-kind.".repeat(20));
    cli.ok(&format!("set n k {} --string", prompt(30)));
    let edit = format!("set n k {} --string -e prod", prompt(60));
    cli.ok(&format!("{edit} --dry-run")).prints("summary: …").prints("within-[30 → 60]-days");
    cli.ok(&edit);
    cli.ok(&format!("rollout start n k {} --string -e prod --steps 5,50", prompt(70)));
    cli.ok("rollout promote n k -e prod");
    cli.ok("policy set n -e prod --approvals 1");
    let propose = format!("set n k {} --string -e prod --propose why --token-file ada", prompt(90));
    cli.ok(&format!("change approve {} --token-file ben", cli.ok(&propose).stdout.trim()));

    for line in ["history n -e prod", "history n k -e prod"] {
        let history = cli.ok(line).prints("within-[30 → 60]-days").prints("[60 → 70]");
        let row = history.stdout.lines().find(|row| row.contains("[70 → 90]")).unwrap();
        assert!(row.contains("  ada  ") && row.ends_with("approved by ben"), "{row}");
    }
    cli.ok("history n -e prod").prints("rollout started at 5%: …").prints("(rollout promoted)");
    assert_eq!(cli.json("history n k -e prod")[0]["updated_by"], "ben");
}

#[test]
fn history_shows_who_wrote_a_promoted_value() {
    let cli = Cli::secured();
    for name in ["ada", "ben", "cleo"] {
        cli.add_token(name, "--role editor");
    }
    cli.add_token("dan", "--role viewer -e production");
    let prompt = |days: u32| format!("{days}-{}within-{days}-days", "Be-kind.".repeat(40));
    cli.ok(&format!("set n k {} --string", prompt(30)));
    for days in [45, 60] {
        cli.ok(&format!("set n k {} --string -e staging --token-file ben", prompt(days)));
    }
    cli.ok("set n short 1 -e staging");
    // This copy is newer than the edit, but isn't the source.
    cli.ok("promote n --from staging --to development --yes");
    cli.ok("policy set n -e prod --approvals 1");
    let id = cli.ok(&format!("{PROMOTE} --propose why --token-file ada")).stdout;
    cli.ok(&format!("change approve {} --token-file cleo", id.trim()));

    for line in ["history n -e prod", "history n k -e prod"] {
        let history = cli.ok(line).prints("(same as staging@2 by ben)").omits("staging@1");
        history.prints("(and more)").says("`history n --output json`");
        cli.ok(&format!("{line} --token-file dan")).omits("same as");
    }
    cli.ok("history n short -e prod").omits("same as").omits("every edit");
    let source = json!({"key": "k", "environment": "staging", "version": 2, "author": "ben"});
    assert_eq!(cli.json("history n -e prod")[0]["sources"][0], source);

    cli.ok("set n k hunter2 --string --secret -e staging");
    cli.ok("history n -e prod").omits("same as staging");
}

#[test]
fn namespace_history_hides_the_plaintext_before_a_former_secret() {
    let cli = Cli::secured();
    for value in ["hunter2", "hunter2 --secret", "public --secret=false", "newer"] {
        cli.ok(&format!("set n k {value} --string"));
    }
    for line in ["history n", "history n -e prod", "history n --output json"] {
        cli.ok(line).omits("hunter2").prints("newer");
    }
}

#[test]
fn history_leads_to_a_revert() {
    let cli = Cli::secured();
    cli.add_token("ada", "--role viewer -e production");
    for line in ["100", "0", "5 -e staging", "7"] {
        cli.ok(&format!("set n limit {line}"));
    }
    let history = cli.ok("history n -e prod --since 1h --token-file ada");
    history.prints("100 → 0").prints("base").omits("staging");
    let revisions = cli.json("history n -e prod --since 1");
    assert_eq!(column(&revisions, "revision"), json!([4, 2]));
    for option in ["", "--dry-run", "--propose why"] {
        cli.fails(&format!("revert --revision 2 {option}"), 1, "Use --force");
    }
    cli.ok("revert --revision 2 --force");
    assert_eq!(cli.json("get n limit")["value"], 100);
    cli.ok(&format!("revert n --to {} --comment why", revisions[1]["time"].as_str().unwrap()));
    has(&cli.json("get n limit"), json!({"value": 0, "comment": "why"}));
    cli.ok("audit list n -e prod").prints("n base limit").omits("staging");
    cli.ok("schema list n -e prod").says("--env has no effect");
}

#[test]
fn write_fails_if_it_cannot_honor_the_environment() {
    let cli = Cli::start();
    cli.ok("set n k 1 -e production");
    cli.ok("set n k 2 -e production");
    cli.fails("revert --revision 2 -e staging", 2, "writes to production");
    cli.fails("promote n --from production --to staging -e production", 2, "writes to staging");
    cli.fails("schema put n k --kind prompt -e staging", 2, "remove --env");
    assert_eq!(cli.revision(), 2);
    cli.ok("revert --revision 2 -e prod").omits("has no effect");
    assert_eq!(cli.json("get n k -e production")["value"], 1);

    // A context's environment is only a default.
    cli.ok(&format!("context set staging --endpoints {} -e staging", cli.endpoints));
    cli.ok("revert --revision 3 --force --context staging");
    cli.ok("schema put n prompt/* --kind prompt --context staging");
}

#[test]
fn on_call_rolls_back_under_a_rollout() {
    let cli = Cli::secured();
    cli.ok("role put on-call --grant read,rollback@n");
    cli.add_token("ada", "--role on-call");
    for line in ["set n k 1", "set n k 2", "rollout start n k 3 --steps 30"] {
        cli.ok(line);
    }
    for line in ["get n k -e prod --resolve", "history n k", "history n -e prod"] {
        cli.ok(line).says("rollout 1 of k in base is running, and 30% of users");
    }
    cli.ok("rollout list n -e prod").prints("base");
    assert_eq!(
        column(&cli.json("rollout list n -e prod --include-inherited"), "key"),
        json!(["k"])
    );
    let id = cli.ok("rollback n k 1 --propose why").stdout;
    cli.ok(&format!("change show {id}")).prints("aborts rollout 1");
    cli.ok("rollback n k 1 --dry-run --token-file ada").prints("aborts rollout 1");
    cli.ok("rollback n k 1 --token-file ada").says("aborted rollout 1 of k in base");
    cli.ok("get n k").prints_only("1\n").omits("rollout");
}

#[test]
fn commands_see_inherited_values_and_secrets() {
    let cli = Cli::start();
    cli.ok("txn --set n limit 999");
    cli.ok("set n limit 1 -e prod");
    cli.pipe("schema put n limit -", r#"{"maximum": 10}"#).ok();
    cli.ok("check n -e prod");
    cli.ok("delete n limit -e prod").says("limit now inherits 999 from base");
    cli.fails("check n -e prod", 1, "invalid").prints("limit");

    cli.write("keys.json", r#"{"api-key": "hunter2", "pin": "hunter2"}"#);
    cli.ok("import n keys.json --secret");
    for line in ["set n pin hunter3 --string -e dev", "import n keys.json -e prod"] {
        cli.ok(&format!("{line} --dry-run -o json")).omits("hunter").omits("visible to anyone");
        cli.ok(line).says("overrides a secret in base").omits("hunter").omits("visible to anyone");
    }
}

#[test]
fn proposed_imports_converge_on_the_latest_file() {
    let cli = Cli::start();
    cli.ok("set n app/limit 1");
    let sync = |limit: u64| {
        let file = json!({"app/limit": limit}).to_string();
        cli.pipe("import n - --replace --prefix app/ --yes --propose sync", &file).ok()
    };
    let withdrew = |id: String| format!("withdrew proposal {}", id.trim());
    let unrelated = cli.pipe("import n - --propose other", r#"{"color": 1}"#).ok().stdout;
    let reverted = sync(100_000).stdout;
    sync(1).prints_only("").says("nothing was proposed").says(&withdrew(reverted));
    let older = sync(2).stdout;
    let newer = sync(3).says(&withdrew(older)).says("proposed a change").stdout;
    sync(3).prints_only(&newer).says("already exists").omits("proposed a change");
    assert_eq!(column(&cli.json("change list"), "id"), json!([unrelated.trim(), newer.trim()]));
    cli.ok(&format!("change approve {newer}"));
    assert_eq!(cli.value("app/limit"), "3");
}

#[test]
fn write_succeeds_if_its_plan_hangs() {
    let (cli, _) = proxy::start("PlanService", |_, _| Fault::Hang);
    cli.ok("set n k 1 --timeout 600").says("wrote to n in base");
}

#[test]
fn commands_work_if_their_plan_is_too_large() {
    let (cli, _) = proxy::start("/GetPlan", |_, _| Fault::TooLarge);
    cli.ok("set n k 1");
    cli.ok("rollout start n k 9 -e prod");
    cli.ok("set n k 2").says("1% of users still get its value");
    cli.ok("rollout abort n k -e prod");
    cli.write("file.json", r#"{"k": 1}"#);
    for line in ["rollback n k 1", "txn --set n k 1", "import n file.json"] {
        cli.ok(&format!("{line} --dry-run")).prints("- 2\n    + 1");
        let id = cli.ok(&format!("{line} --propose why")).stdout;
        cli.ok(&format!("change show {id}")).prints("- 2\n    + 1");
    }
    cli.fails("txn --delete n absent --dry-run", 1, "does not exist");
    cli.fails(PROMOTE, 1, "PAYLOAD_TOO_LARGE");
}

#[test]
fn proposes_a_revert_without_its_secret() {
    let cli = Cli::secured();
    cli.add_token("ada", "--role viewer");
    cli.add_token("ben", "--role editor");
    cli.ok("set n pin first --string --secret");
    cli.pipe("import n -", r#"{"pin": "second", "limit": 0}"#).ok();
    cli.fails("revert n", 2, "--revision");
    cli.fails("revert other --revision 2", 1, "no values in this namespace");
    cli.fails("revert n --revision 2 --propose why", 1, "cannot contain secrets");
    let id = cli.ok("revert n --revision 2 --exclude pin --propose why").stdout;
    let approve = format!("change approve {} --dry-run", id.trim());
    cli.fails(&approve, 1, "their own proposal");
    cli.fails(&format!("{approve} --token-file ada"), 1, "approve");
    cli.ok(&format!("{approve} --token-file ben")).prints("0 changed, 1 deleted");
    cli.ok("revert n pin --revision 2").says("1 changed, 0 deleted");
}

#[test]
fn writes_warn_about_a_new_variable() {
    const WARNING: &str = "requires the new variable user";
    let cli = Cli::start();
    let prompt = |text: &str| json!({"messages": [{"role": "user", "content": text}]});
    cli.pipe("import n -", &json!({"p": prompt("{{name}}")}).to_string()).ok().omits("variable");
    let send = |line: &str| cli.pipe(line, &prompt("{{user}}").to_string()).ok();
    cli.write("all.json", json!({"p": prompt("{{user}}")}).to_string());
    for line in
        ["set n p - -e staging", "import n all.json -e dev", "rollout start n p - -e edge", PROMOTE]
    {
        send(&format!("{line} --dry-run")).prints(WARNING);
        let id = send(&format!("{line} --propose why")).says(WARNING).stdout;
        cli.ok(&format!("change show {id}")).prints(WARNING);
        send(line).says(WARNING);
    }
}

#[test]
fn check_includes_the_inherited_candidates_that_apply() {
    let cli = Cli::start();
    for line in ["set n k 1", "set n k 2 -e prod", "rollout start n k 99"] {
        cli.ok(line);
    }
    cli.pipe("schema put n k -", r#"{"maximum": 10}"#).ok();
    cli.fails("check n -e staging", 1, "invalid").prints("rollout/k").prints("/value");
    cli.ok("check n -e edge");
}

#[test]
fn anyone_can_change_an_environment_without_authentication() {
    let policy = Cli::start().json("policy show n");
    let anyone = ["anyone (authentication is disabled)"];
    has(&policy, json!({"can_approve": anyone, "can_write": anyone}));
}

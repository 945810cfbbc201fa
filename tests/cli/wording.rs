//! Tests that commands accept the words and forms that users try first.

use serde_json::json;

use super::harness::{Cli, column, put};

#[test]
fn durations_have_units() {
    let cli = Cli::start();
    cli.ok("set shop/assistant k 1 --timeout 30s");
    assert_eq!(
        column(&cli.json("audit list --type config.set --from 1h"), "type")
            .as_array()
            .unwrap()
            .len(),
        1
    );
    assert_eq!(cli.json("audit list --to 1h"), json!([]));
    cli.ok("audit list shop").says("child namespaces");
}

#[test]
fn accepts_the_manuals_words() {
    let cli = Cli::start();
    let id = cli.ok("set n k 1 --propose why").stdout;
    cli.ok("proposal list").prints(id.trim());
    cli.ok(&format!("proposal reject {}", id.trim()));
    assert_eq!(cli.json("change list"), json!([]));
}

#[test]
fn revokes_a_token_by_its_unique_name() {
    let cli = Cli::secured();
    cli.add_token("app", "--role viewer");
    let second = cli.json("token create app --role viewer");
    let id = second["id"].as_str().unwrap();
    cli.fails("token revoke app", 1, "several tokens").says(id);
    cli.ok(&format!("token revoke {id}"));
    cli.ok("whoami --token-file app");
    cli.ok("token revoke app");
    cli.fails("whoami --token-file app", 1, "UNAUTHENTICATED");
}

#[test]
fn versions_default_to_the_latest_change() {
    let cli = Cli::start();
    cli.ok("set n k 1");
    cli.fails("rollback n k", 1, "use `delete`");
    cli.ok("set n k 2");
    cli.ok("set n k 3");
    assert_eq!(cli.json("diff n k --from 1 --to latest")["to"]["value"], 3);
    cli.fails("rollback n k --idempotency-key once", 2, "requires VERSION");
    assert_eq!(cli.json("rollback n k")["value"], 2);
    cli.ok("delete n k");
    assert_eq!(cli.json("rollback n k")["value"], 2);
}

#[test]
fn rollback_does_not_suggest_deleting_an_entry_with_pruned_history() {
    let mut cli = Cli::offline(1);
    cli.cluster.nodes[0].extra_args.push("--history-limit=1".to_owned());
    cli.cluster.serve();
    cli.ok("set n k 1");
    cli.ok("set n k 2");
    cli.fails("rollback n k", 1, "no longer retained");
}

#[test]
fn masked_string_is_not_mistaken_for_the_secret() {
    let cli = Cli::start();
    cli.ok("set n k hidden --string --secret");
    cli.ok("get n k --string").says("--reveal");
    cli.ok("get n k --string --reveal").prints_only("hidden").omits("warning");
}

#[test]
fn pause_reason_mentions_only_the_latest_version() {
    let cli = Cli::start();
    cli.ok("set n k 1");
    cli.ok("rollout start n k 9");
    cli.ok("set n k 2");
    cli.ok("rollout pause n k");
    cli.ok("set n k 3");
    cli.ok("rollout get n k").prints("version 3, not 1").omits("version 2, not 1");
}

#[test]
fn warns_about_likely_mistakes() {
    let cli = Cli::start();
    cli.write("file.json", r#"{"prompt/greet ": "Hi"}"#);
    cli.ok("import n file.json").says("trailing space");
    cli.ok("set n OPENAI_API_KEY sk-1 --string").says("looks like a credential");
    cli.ok("set n OPENAI_API_KEY sk-1 --string --secret=false").omits("warning");
    cli.ok("set n HF_TOKEN hf-1 --string --propose why").says("looks like a credential");
    cli.ok("clients n --wait").says("no client confirmed");
    cli.ok("set n k 1 --description Limit");
    cli.ok("txn --set n k 2").says("loses its description");
    cli.ok("txn --set n k 3").omits("warning");
    cli.ok("rollout start n k 4 --every 1h --abort-on alertname=A").says("Alertmanager is down");
    cli.ok("rollout advance n k").omits("warning");
}

#[test]
fn put_keeps_metadata_on_request() {
    let cli = Cli::start();
    let put = |body| put(cli.cluster.http_addresses()[0], "configs/n/k", body);
    put(r#"{"value": 1, "description": "Limit", "tags": ["a"], "keep_metadata": true}"#);
    put(r#"{"value": 2, "tags": ["b"], "keep_metadata": true}"#);
    let entry = cli.json("get n k");
    assert_eq!((&entry["description"], &entry["tags"]), (&json!("Limit"), &json!(["b"])));
}

#[test]
fn env_file_has_no_quotes() {
    let cli = Cli::start();
    cli.pipe("import n -", r#"{"A": "say \"it's\" $X", "B": [1, 2]}"#).ok();
    cli.ok("export n --format env-file").prints_only("A=say \"it's\" $X\nB=[1,2]\n");
    cli.pipe("set n C - --string", "two\nlines").ok();
    cli.fails("export n --format env-file", 1, "line break");
}

#[test]
fn says_what_a_namespace_command_left_out() {
    let cli = Cli::start();
    cli.ok("txn --set n k 1 --set n/child k 1");
    cli.ok("set n k 2 --env production");
    cli.ok("check n").says("found no schema");
    cli.pipe("schema put n/* k -", "true").ok();
    cli.ok("check n/child").omits("found no schema");
    cli.ok("history n").says("such as n/child, are not included");
    cli.ok("history n/child").omits("not included");
    cli.ok("delete n --all --yes").says("still has entries in other environments").says("n/child");
    cli.ok("delete n --all --yes --env production").omits("still has entries");
}

#[test]
fn comparison_mentions_a_rollout_in_one_environment() {
    let cli = Cli::start();
    cli.ok("set n k 1");
    cli.ok("rollout start n k 2 --env staging --steps 90,100");
    cli.ok("diff n --from staging --to production").prints("90% of users");
}

#[test]
fn warns_about_access_changes_with_side_effects() {
    let cli = Cli::secured();
    cli.ok("role put ci --grant read@a --grant write@b").omits("warning");
    cli.ok("role put ci --grant read@a").says("replaced the grant write in namespaces b");
    cli.ok("role put ci --grant read@a --grant backup").omits("warning");
    cli.ok("role put job --grant read,backup@a").says("`backup` is cluster-wide");
    cli.add_token("second", "--role admin");
    cli.ok("token revoke bootstrap --token-file second").says("backup job uses this token");
}

#[test]
fn reports_what_is_out_of_scope() {
    let cli = Cli::start();
    cli.ok("set shop/bot k 1");
    cli.ok("rollout start shop/bot k 2");
    cli.ok("set shop/bot other 1 --propose why");
    for (command, noun) in [("rollout", "rollout"), ("change", "proposal")] {
        let list = format!("{command} list shop/bot -e production -o json");
        cli.ok(&list).prints_only("[]\n").says(&format!("omitted 1 {noun} that production"));
        cli.ok(&format!("{list} --include-inherited")).omits("omitted");
    }
    for command in ["list", "export", "history", "rollout list"] {
        cli.ok(&format!("{command} shop")).says("child namespaces, such as shop/bot,");
    }
    cli.ok("delete shop/bot --all --yes -e production").says("still inherits 1 entry");
}

#[test]
fn diff_labels_both_environments() {
    let cli = Cli::start();
    cli.ok("set n k 1");
    cli.ok("set n k 2 -e staging");
    cli.ok("diff n --from staging --to prod").says("production (-) with staging (+)").prints("+ 2");
    cli.ok("diff n k --from staging --to prod")
        .says("staging (-) with production (+)")
        .prints("- 2");
}

#[test]
fn repeated_policy_set_claims_no_change() {
    let cli = Cli::secured();
    cli.ok("policy set n --approvals 1 -e staging");
    cli.ok("policy set n --approvals 1 -e staging").says("n is protected in staging");
}

#[test]
fn suggested_command_mentions_approval() {
    let cli = Cli::secured();
    for command in ["set n k 1", "set n k 2", "rollback n k"] {
        cli.ok(command);
    }
    cli.fails("rollback n k", 1, "rollback n k 2 --env base`").omits("--propose");
    cli.ok("policy set n --approvals 1 -e production");
    cli.fails("rollback n k --bypass outage", 1, "base` with `--propose WHY` or `--bypass REASON`");
}

#[test]
fn backup_restore_says_that_it_only_prints() {
    let cli = Cli::start();
    cli.ok("backup create store.backup");
    let restore = cli.ok("backup restore store.backup --initial-cluster 1=127.0.0.1:1");
    restore.says("nothing was restored").prints("llm-config-manager restore");
}

//! Tests the second step of an incident: the promotion, rollback or import that follows an undo.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use super::harness::{Cli, Run};
use super::proxy::{self, Fault};

const PROMOTE: &str = "promote n --from staging --to production";
const ROUTINE: &str = "promote n --from staging --to production --accept-routine";

fn run_all(cli: &Cli, lines: &[&str]) {
    for line in lines {
        cli.ok(line);
    }
}

fn served(cli: &Cli, key: &str) -> Value {
    cli.json(&format!("get n {key} -e production --resolve --reveal"))["value"].take()
}

/// Gives the keys `k00` to `k49` one value.
fn import_50(cli: &Cli, environment: &str, value: u32) {
    let entries = (0..50).map(|number| (format!("k{number:02}"), value));
    cli.write("file.json", Value::from_iter(entries).to_string());
    cli.ok(&format!("import n file.json -e {environment}"));
}

/// Returns the lines with a conflict or a warning.
fn flagged(run: &Run) -> Vec<&str> {
    let lines = run.stdout.lines().chain(run.stderr.lines());
    lines
        .filter(|line| {
            ["conflict:", "warning:", "    ("].iter().any(|start| line.starts_with(start))
        })
        .collect()
}

/// Runs the command that a conflict suggests.
fn follow_hint(cli: &Cli, conflict: &Run) -> Run {
    let (_, rest) = conflict.stderr.split_once("run `llm-config ").unwrap();
    cli.ok(rest.split('`').next().unwrap())
}

#[test]
fn routine_promotions_are_quiet_and_a_hotfix_stands_out() {
    let cli = Cli::secured();
    cli.add_token("ada", "--role admin");
    import_50(&cli, "base", 0);
    for release in 1..=10 {
        import_50(&cli, "staging", release);
        assert_eq!(flagged(&cli.ok(ROUTINE)), [""; 0]);
    }
    import_50(&cli, "staging", 11);
    cli.fails(PROMOTE, 1, "50 conflicts").says("--accept-routine");
    cli.ok("policy set n -e production --approvals 1");
    cli.ok("set n k42 7 -e production --bypass overload --token-file ada");

    let stopped = cli.fails(&format!("{ROUTINE} --propose release"), 1, "1 conflict");
    let [hotfix] = flagged(&stopped)[..] else { panic!("{}", stopped.stderr) };
    for fact in ["k42", "by ada at 20", "bypass \"overload\""] {
        assert!(hotfix.contains(fact), "{hotfix}");
    }
    for line in [format!("{ROUTINE} --yes --propose one"), format!("{PROMOTE} --propose two")] {
        let id = cli.ok(&line).stdout;
        assert_eq!(flagged(&cli.ok(&format!("change show {id}"))), [hotfix]);
    }

    cli.fails(&format!("{ROUTINE} --exclude typo"), 1, "key typo not found");
    // The second round shows that an approved promotion is routine too.
    for release in [12, 13] {
        import_50(&cli, "staging", release);
        let id = cli.ok(&format!("{ROUTINE} --exclude k42 --propose release")).stdout;
        cli.ok(&format!("change approve {id} --token-file ada")).omits("warning");
    }
    assert_eq!([served(&cli, "k41"), served(&cli, "k42")], [13, 7]);
    let id = cli.ok(&format!("{PROMOTE} --propose all")).stdout;
    cli.ok(&format!("change approve {id} --token-file ada")).says("overload");
}

#[test]
fn promotion_that_staging_took_back_is_withdrawn_or_flagged() {
    let cli = Cli::secured();
    cli.add_token("ada", "--role admin");
    run_all(&cli, &["set n k 1", "set n k 2 -e staging"]);
    let pipeline = format!("{ROUTINE} --propose release");
    let own = cli.ok(&pipeline).stdout;
    let other = cli.ok(&format!("{pipeline} --token-file ada")).stdout;
    cli.ok("set n k 1 -e staging");

    let withdrawal = format!("withdrew proposal {}", own.trim());
    cli.ok(&pipeline).says("nothing was proposed").says(&withdrawal);
    cli.fails(&format!("change approve {own} --token-file ada"), 1, "superseded");
    assert_eq!(served(&cli, "k"), 1);
    cli.ok(&format!("change show {other}")).prints("has changed in staging");
    cli.ok(&format!("change approve {other}")).says("warning: k has changed in staging");
}

#[test]
fn promotion_stops_at_a_reverted_value() {
    let cli = Cli::start();
    run_all(&cli, &["set n model 1", "set n model 2 -e staging", PROMOTE]);
    run_all(&cli, &["revert --revision 3 --comment refunds", "set n other 1 -e staging"]);
    let conflict = cli.fails(PROMOTE, 1, "withdrawn from production").says("refunds");
    assert_eq!(served(&cli, "model"), 1);
    follow_hint(&cli, &conflict);
    assert_eq!(served(&cli, "model"), 2);
}

#[test]
fn pipeline_continues_once_the_conflict_is_resolved() {
    let cli = Cli::start();
    let release = |value| {
        cli.ok(&format!("set n k {value} -e staging"));
        cli.pipe(ROUTINE, "")
    };
    // The rollback leaves an override, because base has changed.
    cli.ok("set n k 1");
    release(2).ok();
    run_all(&cli, &["set n k 0", "rollback n k -e production"]);
    release(3).ok();

    // Staging had the hotfix's value before the hotfix, which is not a backport.
    cli.ok("set n k 2 -e production");
    release(4).exits(1, "which was written");
    run_all(&cli, &[&format!("{ROUTINE} --yes"), "rollback n k -e production"]);
    release(5).exits(1, "which was written");
    release(2).ok();
    release(5).ok();

    cli.ok("rollout start n k 9 -e production");
    release(6).exits(1, "interrupts rollout 1");
    cli.ok("rollout abort n k -e production");
    release(6).ok();
}

#[test]
fn skipped_secret_suggests_the_exact_time_that_was_requested() {
    let cli = Cli::start();
    let entry = cli.json("set n z leaked --string --secret");
    let time = entry["updated_at"].as_str().unwrap();
    cli.ok("set n z rotated --string");
    cli.ok(&format!("revert n --to {time}")).says(&format!("--to {time}`"));
}

#[test]
fn second_rollback_keeps_the_bad_value_out() {
    for first in ["set n k 1 -e production", "set n k 1"] {
        let cli = Cli::start();
        run_all(&cli, &[first, "set n k 2 -e production"]);
        cli.ok("rollback n k -e production").omits("warning").omits("aborted");
        for options in ["--dry-run", "--propose why"] {
            cli.fails(&format!("rollback n k -e production {options}"), 1, "withdrawn");
        }
        let conflict = cli.fails("rollback n k -e production", 1, "withdrawn");
        assert_eq!(served(&cli, "k"), 1);
        follow_hint(&cli, &conflict).says("warning: k gets a value that was withdrawn");
        assert_eq!(served(&cli, "k"), 2);
    }
}

#[test]
fn every_undo_of_a_first_override_serves_the_earlier_value() {
    for undo in
        ["revert --revision 2", "revert n -e production --to 1", "rollback n k -e production"]
    {
        for later in ["set n k 3", "set n k 2", "delete n k"] {
            let cli = Cli::start();
            run_all(&cli, &["set n k 1", "set n k 2 -e production", later, undo]);
            assert_eq!(served(&cli, "k"), 1, "{later}, then {undo}");
        }
    }
}

#[test]
fn undo_keeps_a_rotated_secret_out() {
    for (undo, exit_code, message) in [
        ("revert n -e production --to 2", 0, "keeps its current secret"),
        ("rollback n z -e production", 1, "it was rotated by"),
    ] {
        let cli = Cli::start();
        import_50(&cli, "production", 1);
        cli.ok("set n z leaked --string --secret -e production");
        cli.ok("set n z rotated --string --secret -e production");
        import_50(&cli, "production", 2);
        let run = cli.pipe(undo, "").exits(exit_code, message).omits("leaked");
        assert_eq!(served(&cli, "z"), "rotated");
        follow_hint(&cli, &run).says("earlier secret");
        assert_eq!(served(&cli, "z"), "leaked");
    }
}

#[test]
fn undo_warns_before_it_inherits_a_rewritten_secret() {
    let cli = Cli::start();
    for write in ["leaked", "rotated -e production", "leaked"] {
        cli.ok(&format!("set n k {write} --string --secret"));
    }
    cli.fails("revert --revision 2", 1, "may be an earlier secret").omits("leaked");
    assert_eq!(served(&cli, "k"), "rotated");
}

#[test]
fn long_plan_shows_the_warnings_of_its_last_key() {
    let cli = Cli::start();
    import_50(&cli, "staging", 1);
    run_all(&cli, &["set n z false", "set n z false --string -e staging"]);
    cli.ok(PROMOTE).says("31 more").says("warning: z: changes from a boolean to a string");
}

#[test]
fn write_and_rollout_warn_about_what_a_prompt_loses() {
    let cli = Cli::start();
    let stable = json!({"model": "m", "messages": [{"role": "user", "content": "{{q}}"}]});
    let broken = json!({"messages": [{"role": "user", "content": "{q}"}]});
    for (command, key) in [("set", "prompt/a"), ("rollout start", "prompt/b")] {
        cli.ok(&format!("set n {key} {stable}"));
        for options in ["--propose why", ""] {
            cli.ok(&format!("{command} n {key} {broken} {options}"))
                .says("loses its model")
                .says("no longer uses the variable q");
        }
    }
}

#[test]
fn stale_secret_is_a_warning_for_its_author_and_reviewer() {
    let cli = Cli::secured();
    cli.add_token("ci", "--role editor");
    cli.write(".env", "API_KEY=leaked\n");
    let import = "import n .env --detect-secrets";
    run_all(&cli, &[import, "set n API_KEY rotated --string"]);
    let comparisons = || cli.json("audit list --type secret.compare").as_array().unwrap().len();

    let id = cli
        .ok(&format!("{import} --propose sync --token-file ci"))
        .says("requires the `reveal`")
        .stdout;
    cli.ok(&format!("change show {id}")).prints("it was rotated by");
    assert_eq!(comparisons(), 0);
    let id = cli.ok(&format!("{import} --propose sync")).says("restores an earlier secret").stdout;
    cli.ok(&format!("change show {id} --token-file ci"))
        .prints("restores an earlier secret")
        .omits("leaked");
    assert!(comparisons() > 0);
    cli.ok(import).says("restores an earlier secret");
    cli.ok(&format!("{import} --propose sync")).says("nothing was proposed");
    cli.ok("set n API_KEY rotated --string").says("restores an earlier secret");
    cli.ok("set n API_KEY fresh --string").omits("warning");
    for _ in 0..2 {
        cli.ok(&format!("{import} --token-file ci")).says("may get an earlier secret");
    }
    assert_eq!(cli.json("audit list --type secret.reveal"), json!([]));
}

#[test]
fn command_that_matches_nothing_says_why() {
    let cli = Cli::start();
    run_all(&cli, &["set shop/app k 1", "set shop/app k 2 -e production"]);
    let promote =
        |selection| cli.ok(&format!("promote {selection} --from staging --to production"));
    promote("shop/apq").says("found no keys").says("did you mean \"shop/app\"");
    promote("shop").says("child namespaces, such as shop/app");
    promote("shop/app --prefix x").says("with the prefix \"x\"");
    cli.ok("revert shop/app --to 1").says("use --env");
    cli.fails("revert shop --to 1", 1, "child namespaces");
}

#[test]
fn node_that_would_ignore_an_option_causes_an_error() {
    let (cli, _) = proxy::start(".strict", |_, _| Fault::Unimplemented);
    cli.write(".env", "API_KEY=live\n");
    run_all(&cli, &["set n k 1 -e staging", "set n k 2 -e staging"]);
    let revision = cli.revision();
    for line in [
        "promote n --from staging --to production --exclude k",
        "rollback n k -e staging",
        "import n .env --detect-secrets",
        "import n .env --detect-secrets --propose why",
        "rollout start n k 3 -e staging --guarded",
        "rollout start n k 3 -e staging --guarded --dry-run",
        "rollout start n k 3 -e staging --user ada",
        "token create job --role viewer --service",
        "role put job --grant backup --force",
        "backup create store.backup",
    ] {
        cli.fails(line, 1, "upgrade the nodes");
    }
    assert_eq!(cli.revision(), revision);
    cli.ok("set n API_KEY live --string --secret").says("upgrade the nodes");
}

#[test]
fn commands_without_new_options_use_plain_paths() {
    let (cli, strict_requests) = proxy::start(".strict", |_, _| Fault::Unimplemented);
    cli.write("file.json", r#"{"other": 1}"#);
    run_all(
        &cli,
        &[
            "set n k 1 -e staging",
            "set n k 2 -e staging",
            "rollback n k 1 -e staging",
            "list n -e staging",
            "import n file.json",
            "rollout start n other 2",
            "rollout abort n other",
            "role put job --grant backup",
            "role list",
            "token create job --role job",
            "status",
            PROMOTE,
        ],
    );
    assert_eq!(served(&cli, "k"), 1);
    assert_eq!(strict_requests.load(Ordering::SeqCst), 0);
}

#[test]
fn plan_is_applied_by_an_upgraded_follower_of_an_old_leader() {
    // The node advertises the proxy as the leader, and its own address serves as the follower.
    let (mut cli, _) = proxy::start(".strict", |_, _| Fault::Unimplemented);
    cli.endpoints = format!("{},{}", cli.endpoints, cli.cluster.nodes[0].ports.grpc);
    cli.ok("set n k 0");
    // Each command starts at a random endpoint.
    for value in 1..=10 {
        cli.ok(&format!("set n k {value}"));
        cli.ok("rollback n k");
        assert_eq!(served(&cli, "k"), 0);
    }
    run_all(&cli, &["set n a 1 -e staging", "set n b 1 -e staging"]);
    cli.ok(&format!("{PROMOTE} --exclude b"));
    assert_eq!(served(&cli, "a"), 1);
}

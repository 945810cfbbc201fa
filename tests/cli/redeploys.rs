//! Tests undos after a deploy that wrote every key, including those that didn't change.

use jiff::{SignedDuration, Timestamp};
use llm_config_tests::{Clock, wait_until};
use serde_json::Value;

use super::harness::Cli;

fn served(cli: &Cli, key: &str) -> Value {
    cli.json(&format!("get n {key} -e production --resolve --reveal"))["value"].take()
}

#[test]
fn rollback_skips_a_retry_but_not_a_later_deploy() {
    let mut cli = Cli::offline(1);
    let clock = Clock::of(&mut cli.cluster.nodes[0]);
    cli.cluster.serve();
    for key in ["retried", "redeployed"] {
        cli.ok(&format!("set n {key} retired --string"));
        cli.ok(&format!("set n {key} current --string"));
    }

    cli.ok("set n retried current --string");
    cli.ok("rollback n retried").says("up to 3, are skipped as retries");
    assert_eq!(served(&cli, "retried"), "retired");

    clock.set_hours_ahead(1);
    wait_until("the cluster's time follows the clock", || {
        let written = cli.json("set n time 1");
        let time: Timestamp = written["updated_at"].as_str().unwrap().parse().unwrap();
        time > Timestamp::now() + SignedDuration::from_mins(30)
    });
    // The later deploy is retried too, which must not make it a retry of the earlier one.
    for _ in 0..2 {
        cli.ok("set n redeployed current --string");
    }
    for _ in 0..2 {
        cli.ok("rollback n redeployed")
            .says("keeps its value")
            .says("the last version that differs is 1")
            .says("`llm-config rollback n redeployed 1 --env base`");
        assert_eq!(served(&cli, "redeployed"), "current");
    }
}

#[test]
fn revert_leaves_a_secret_that_an_import_wrote_again() {
    let cli = Cli::secured();
    cli.add_token("ci", "--role editor");
    let deploy = |model: &str, key: &str| {
        cli.write(".env", format!("MODEL={model}\nOPENAI_API_KEY={key}\n"));
        cli.ok("import n .env -e production --detect-secrets --token-file ci");
        cli.json("get n OPENAI_API_KEY -e production")["revision"].take()
    };
    let revert = format!("revert n -e production --to {} --token-file ci", deploy("good", "first"));

    for key in ["first", "second"] {
        deploy("broken", key);
        // The second run has nothing left to revert.
        for _ in 0..2 {
            cli.ok(&revert).says("keeps its current secret").says("written again by ci");
            assert_eq!([served(&cli, "MODEL"), served(&cli, "OPENAI_API_KEY")], ["good", key]);
        }
    }

    cli.ok(&format!("{revert} --force")).says("restores an earlier secret");
    assert_eq!(served(&cli, "OPENAI_API_KEY"), "first");
}

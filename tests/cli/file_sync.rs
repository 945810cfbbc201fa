//! Tests for file sync (`export --follow`) and its `--run` command.

use std::fs::remove_file;
use std::sync::atomic::Ordering;

use llm_config_tests::{Process, wait_until};

use super::harness::Cli;
use super::proxy::{self, Fault};

const ONE: &str = "{\n  \"a\": 1\n}\n";
const NOT_UPDATED: &str = "f.json was not updated: the file would be empty";

fn follow(cli: &Cli, run: Option<&str>) -> Process {
    let mut command = cli.command("export --namespace n --follow f.json");
    cli.spawn(command.args(run.map(|run| format!("--run={run}"))))
}

#[track_caller]
fn wait_for_file(cli: &Cli, name: &str, text: &str) {
    wait_until(&format!("{name} is {text:?}"), || cli.read(name) == text);
}

#[test]
fn applies_events_without_reexporting() {
    let (cli, exports) = proxy::start("/Export", |_, _| Fault::None);
    cli.ok("set n a 1");
    let _running = cli.spawn(&mut cli.command("export n --resolve=false --follow f.json"));
    wait_for_file(&cli, "f.json", ONE);
    cli.ok("set --env staging n a 7");
    cli.ok("set n b 2");
    wait_for_file(&cli, "f.json", "{\n  \"a\": 1,\n  \"b\": 2\n}\n");
    cli.ok("txn --delete n b");
    wait_for_file(&cli, "f.json", ONE);
    assert_eq!(exports.load(Ordering::SeqCst), 1);
}

#[test]
fn fetches_only_the_value_that_a_deletion_exposes() {
    let (cli, resolves) = proxy::start("/Resolve", |_, _| Fault::None);
    cli.ok("set n a 1");
    cli.ok("set n a 7 --env production");
    let _running =
        cli.spawn(&mut cli.command("export n --env production --resolve --follow f.json"));
    cli.wait_for_text("f.json", "7");
    cli.ok("txn --delete n a --env production");
    wait_for_file(&cli, "f.json", ONE);
    assert_eq!(resolves.load(Ordering::SeqCst), 1);
}

#[test]
fn includes_inherited_values_by_default() {
    let cli = Cli::start();
    cli.ok("set n b 2");
    cli.ok("set n a 1 --env production");
    cli.ok("export n --env production").prints_only(ONE);
    let _all = cli.spawn(&mut cli.command("export n --env production --follow all.json"));
    let _own = cli.spawn(&mut cli.command("export n -e prod --resolve=false --follow own.json"));
    wait_for_file(&cli, "all.json", "{\n  \"a\": 1,\n  \"b\": 2\n}\n");
    wait_for_file(&cli, "own.json", ONE);
    cli.ok("set n b 3");
    wait_for_file(&cli, "all.json", "{\n  \"a\": 1,\n  \"b\": 3\n}\n");
}

#[test]
fn omits_rollouts() {
    let cli = Cli::start();
    cli.ok("set n a 1");
    let _running = follow(&cli, None);
    wait_for_file(&cli, "f.json", ONE);
    cli.ok(r#"set n rollout/a {"value":2,"from":1,"share":10}"#);
    cli.ok("set n b 2");
    wait_for_file(&cli, "f.json", "{\n  \"a\": 1,\n  \"b\": 2\n}\n");
}

#[test]
fn keeps_file_after_cluster_data_loss() {
    let mut cli = Cli::start();
    cli.ok("set n a 1");
    let _running = follow(&cli, Some("echo ran"));
    // Wait for an event to make sure that the watch is established.
    wait_for_file(&cli, "f.json", ONE);
    cli.ok("set n a 7");
    cli.wait_for_text("f.json", "7");
    let before = cli.read("f.json");
    let node = &mut cli.cluster.nodes[0];
    node.kill();
    std::fs::remove_dir_all(&node.data_dir).unwrap();
    node.serve();
    cli.wait_for_text("stderr", NOT_UPDATED);
    assert_eq!(cli.read("f.json"), before);

    // Once the new cluster has served entries, an empty result is trusted again.
    cli.ok("set n b 2");
    wait_for_file(&cli, "f.json", "{\n  \"b\": 2\n}\n");
    cli.ok("txn --delete n b");
    wait_for_file(&cli, "f.json", "{}\n");
}

#[test]
fn keeps_file_if_namespace_is_empty() {
    let cli = Cli::start();
    let file = cli.write("f.json", ONE);
    let _running = follow(&cli, None);
    cli.wait_for_text("stderr", NOT_UPDATED);
    assert_eq!(cli.read("f.json"), ONE);
    // Deleting the file confirms that an empty result is intended.
    remove_file(file).unwrap();
    wait_for_file(&cli, "f.json", "{}\n");
}

#[test]
fn retries_failed_command() {
    let mut cli = Cli::start();
    cli.ok("set n a 1");
    let running = follow(&cli, Some("test -e up || { touch up; exit 1; }; cp f.json copy.json"));
    wait_for_file(&cli, "copy.json", ONE);
    drop(running);

    // The command is also retried after the CLI restarts, even if the cluster is unreachable.
    cli.ok("set n a 2");
    let running = follow(&cli, Some("exit 3"));
    cli.wait_for_text("stderr", "\"exit 3\" failed and will be retried: exit status: 3");
    drop(running);
    cli.cluster.nodes[0].kill();
    let mut command = cli.command("export --namespace n --follow f.json --timeout 1 --run");
    let running = cli.spawn(command.arg("cp f.json copy.json"));
    wait_for_file(&cli, "copy.json", "{\n  \"a\": 2\n}\n");
    drop(running);
    assert!(cli.dir().join("f.json").exists());
}

#[test]
fn sighup_rewrites_file() {
    let cli = Cli::start();
    cli.ok("set n a 1");
    let running = follow(&cli, None);
    wait_for_file(&cli, "f.json", ONE);
    remove_file(cli.dir().join("f.json")).unwrap();
    running.signal("HUP");
    wait_for_file(&cli, "f.json", ONE);
}

#[test]
fn is_listed_while_locked_out_and_reports_when_it_recovers() {
    let cli = Cli::secured();
    cli.ok("set n a 1");
    cli.add_token("old", "--service --role viewer");
    cli.add_token("new", "--service --role viewer");
    let _running =
        cli.spawn(&mut cli.command("export n --follow f.json --name sidecar --token-file old"));
    let first = |list: &str| cli.json("clients")[list][0].clone();
    wait_until("the file sync reports", || first("items")["name"] == "sidecar");

    cli.ok("token revoke old");
    wait_until("the file sync is locked out", || first("locked_out")["name"] == "sidecar");

    cli.write("old", cli.read("new"));
    wait_until("the file sync reports again", || first("items")["principal"] == "new");
    assert!(first("locked_out").is_null());
}

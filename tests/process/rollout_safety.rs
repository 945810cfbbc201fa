//! Checks that a rollout never spreads a value that was aborted, rejected or superseded.
//!
//! These tests use only commands and routes that release 9e52a908 also has. To see them fail, point
//! `LLM_CONFIG_SERVER` and `LLM_CONFIG_CLI` at the binaries from
//! `cluster/test/e2e/build-release 9e52a908`.

use std::fs;
use std::process::Command;

use llm_config_client::{Client, Config, Environment};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use llm_config_tests::{Cluster, Node, assert_contains, finish, succeed, wait_for, wait_until};

use super::backup;

const STABLE: u64 = 1;
const CANDIDATE: u64 = 2;
/// A schedule that takes a step every second, but leaves a test time to act before the promotion.
const GRADUAL: &str =
    "--every 1s --steps 5,10,15,20,25,30,35,40,45,50,55,60,65,70,75,80,85,90,95,100";
/// A schedule that stays at its first step for the whole test.
const SLOW: &str = "--every 1h --steps 50,100";

#[derive(Deserialize)]
struct Settings {
    limit: u64,
}

/// Returns a CLI command that runs in the cluster's temporary directory.
fn command(cluster: &Cluster, line: &str) -> Command {
    let mut command = cluster.cli();
    command.current_dir(&cluster.dir).args(line.split_whitespace());
    command
}

#[track_caller]
fn run(cluster: &Cluster, line: &str) -> String {
    succeed(&mut command(cluster, line))
}

fn write_file(cluster: &Cluster, name: &str, content: impl ToString) {
    fs::write(cluster.dir.path().join(name), content.to_string()).unwrap();
}

fn start_rollout(cluster: &Cluster, environment: &str, candidate: Value, schedule: &str) {
    write_file(cluster, "candidate.json", candidate);
    run(cluster, &format!("rollout start app limit candidate.json --env {environment} {schedule}"));
}

/// Starts a rollout in another namespace and waits for its promotion. By then, any earlier rollout
/// with one-second steps has had the opportunity to take several steps.
fn wait_for_control_rollout(cluster: &Cluster) {
    let node = &cluster.nodes[0];
    node.put_with_retry("control", "1");
    write_file(cluster, "control.json", 2);
    run(cluster, "rollout start test control control.json --every 1s --steps 25,50,75,100");
    node.wait_for_value("control", json!(2));
}

fn read(cluster: &Cluster, path: &str) -> Value {
    let path = format!("/api/v1/{path}&consistency=linearizable");
    wait_for("the read succeeds", || cluster.nodes[0].get_ok(&path)).json()
}

fn stable_value(cluster: &Cluster) -> Value {
    read(cluster, "resolve/app?env=production")["values"]["limit"].clone()
}

/// Returns the highest percentage that the rollout in production has reached.
fn highest_percentage(cluster: &Cluster) -> u64 {
    let history = read(cluster, "configs/app/rollout%2Flimit/history?env=production");
    let versions = history["items"].as_array().unwrap();
    versions.iter().filter_map(|version| version["value"]["share"].as_u64()).max().unwrap()
}

/// Starts an application in production that connects only to `node`.
fn start_application(runtime: &Runtime, node: &Node) -> Config<Settings> {
    let client = Client::builder().endpoint(node.ports.grpc.to_string());
    let client = client.follow_members(false).follow_leader(false).build().unwrap();
    let live = client.namespace("app").environment(Environment::Production).live();
    runtime.block_on(live.name(format!("app-{}", node.id)).into_future()).unwrap()
}

/// Returns how many of 100 users receive the candidate in production, on a single-node cluster.
fn users_with_candidate(cluster: &Cluster) -> usize {
    let runtime = Runtime::new().unwrap();
    let config = start_application(&runtime, &cluster.nodes[0]);
    (0..100).filter(|user| config.get_for(&format!("user-{user}")).limit == CANDIDATE).count()
}

/// Starts a single-node cluster that has the stable value and a rollout in production.
fn cluster_with_rollout(schedule: &str) -> Cluster {
    let cluster = Cluster::started(1);
    run(&cluster, &format!("set app limit {STABLE} --env production"));
    start_rollout(&cluster, "production", json!(CANDIDATE), schedule);
    cluster
}

#[test]
fn candidate_that_every_client_rejects_is_not_promoted() {
    let (runtime, mut cluster) = (Runtime::new().unwrap(), Cluster::started(3));
    run(&cluster, &format!("set app limit {STABLE} --env production"));
    // No client reports to the leader, which takes the steps.
    let leader = cluster.leader();
    let followers = [1, 2].map(|offset| &cluster.nodes[(leader + offset) % 3]);
    let applications = followers.map(|node| {
        let path = "/api/v1/configs/app/limit?env=production";
        wait_for("the follower has the stable value", || node.get_ok(path));
        start_application(&runtime, node)
    });
    wait_until("both clients have reported", || {
        read(&cluster, "clients?namespace=app")["items"].as_array().unwrap().len() == 2
    });

    start_rollout(&cluster, "production", json!("unlimited"), "--every 1s --steps 50,100");
    wait_until("both clients reject the candidate", || {
        applications.iter().all(|application| application.status().problem.is_some())
    });
    wait_for_control_rollout(&cluster);

    assert_eq!(stable_value(&cluster), STABLE, "the rejected candidate was promoted");
    assert_eq!(highest_percentage(&cluster), 50, "the rollout took a step");
    assert_eq!(start_application(&runtime, &cluster.nodes[leader]).get().limit, STABLE);
    let list = run(&cluster, "rollout list app --env production --output json");
    assert_contains(&list, "client app-");
    assert_contains(&list, "rejects rollout/limit: invalid type");
}

#[test]
fn canary_with_renamed_variable_fails_no_request_and_pauses() {
    const KEY: &str = "prompt/support";
    let (runtime, cluster) = (Runtime::new().unwrap(), Cluster::started(1));
    let template = |content: &str| json!({"messages": [{"role": "user", "content": content}]});
    write_file(&cluster, "candidate.json", template("{{query}}"));
    let client = Client::builder().endpoint(cluster.grpc_addresses()).build().unwrap();
    for name in ["app", "shop"] {
        runtime
            .block_on(client.namespace(name).set(KEY, &template("{{question}}")).into_future())
            .unwrap();
    }
    let live = |name| client.namespace(name).environment(Environment::Production).live::<Value>();
    let config = runtime.block_on(live("app").into_future()).unwrap();
    let tenants = runtime.block_on(live("t/*,shop").tenants()).unwrap();
    let serve_requests = || {
        for user in (0..20).map(|user| user.to_string()) {
            for prompt in
                [config.prompt(KEY, Some(&user)), tenants.prompt("acme", KEY, Some(&user))]
            {
                let prompt = prompt.unwrap();
                let (request, used) = prompt.render([("question", json!("Hi"))]).unwrap();
                assert_eq!(request, template("Hi"));
                assert_contains(used.variant.as_ref().unwrap(), "base@1");
            }
        }
    };

    for name in ["app", "shop"] {
        let schedule = "--env production --every 3s --steps 50,100";
        run(&cluster, &format!("rollout start {name} {KEY} candidate.json {schedule}"));
        wait_until("the rollout is paused", || {
            serve_requests();
            let list =
                run(&cluster, &format!("rollout list {name} --env production --output json"));
            list.contains(" rejects ")
        });
    }
    wait_for_control_rollout(&cluster);

    serve_requests();
    for name in ["app", "shop"] {
        let values = &read(&cluster, &format!("resolve/{name}?env=production"))["values"];
        assert_eq!(values["rollout/prompt/support"]["share"], 50, "{name} took a step");
    }
}

#[test]
fn invalid_value_does_not_block_abort() {
    let (runtime, mut cluster) = (Runtime::new().unwrap(), cluster_with_rollout("--steps 100"));
    let client = Client::builder().endpoint(cluster.grpc_addresses()).build().unwrap();
    let directory = cluster.dir.path().to_owned();
    let live = |name, file| {
        let namespace = client.namespace(name).environment(Environment::Production);
        namespace.live::<Settings>().cache_file(directory.join(file))
    };
    for is_online in [true, false] {
        let config = runtime.block_on(live("app", "single").into_future()).unwrap();
        let tenants = runtime.block_on(live("t/*,app", "tenants").tenants()).unwrap();
        let limits =
            || [config.get_for("ada").limit, tenants.get_for("acme", "ada").unwrap().limit];
        if is_online {
            run(&cluster, "set app limit true --env production");
            wait_until("both clients reject the value", || {
                config.status().problem.is_some() && !tenants.problems().is_empty()
            });
            assert_eq!(limits(), [CANDIDATE; 2]);
            run(&cluster, "rollout abort app limit --env production");
            wait_until("both clients apply the abort", || limits() == [STABLE; 2]);
            cluster.nodes[0].kill();
        }
        assert_eq!(limits(), [STABLE; 2]);
    }
}

#[test]
fn import_does_not_restart_aborted_rollout() {
    let cluster = cluster_with_rollout(SLOW);
    assert!(users_with_candidate(&cluster) > 0);
    write_file(&cluster, "export.json", run(&cluster, "export --namespace app --env production"));
    // Files from earlier releases contain the rollout.
    let rollout = read(&cluster, "configs/app/rollout%2Flimit?env=production")["value"].clone();
    write_file(&cluster, "earlier.json", json!({"limit": STABLE, "rollout/limit": rollout}));
    run(&cluster, "rollout abort app limit --env production");

    for file in ["export.json", "earlier.json"] {
        run(&cluster, &format!("import {file} --namespace app --env production"));
        assert_eq!(users_with_candidate(&cluster), 0, "{file} restarted the aborted rollout");
    }
}

#[test]
fn copying_staging_does_not_start_its_rollout_in_production() {
    let cluster = Cluster::started(1);
    for environment in ["staging", "production"] {
        run(&cluster, &format!("set app limit {STABLE} --env {environment}"));
    }
    run(&cluster, "set app retries 3 --env staging");
    start_rollout(&cluster, "staging", json!(CANDIDATE), SLOW);

    write_file(&cluster, "staging.json", run(&cluster, "export --namespace app --env staging"));
    run(&cluster, "import staging.json --namespace app --env production");

    assert_eq!(users_with_candidate(&cluster), 0, "production serves the candidate from staging");
    assert_eq!(read(&cluster, "configs/app/retries?env=production")["value"], 3);
}

#[test]
fn restore_does_not_resume_aborted_rollout() {
    let original = cluster_with_rollout(GRADUAL);
    let file = original.dir.path().join("store.backup");
    backup::create(&original, &file);
    run(&original, "rollout abort app limit --env production");
    let aborted_at = highest_percentage(&original);

    let mut restored = Cluster::new(1);
    let (code, _, stderr) = backup::restore(&file, &restored.nodes[0]);
    assert_eq!(code, Some(0), "{stderr}");
    restored.serve();
    wait_for_control_rollout(&restored);

    let reached = highest_percentage(&restored);
    assert!(reached <= aborted_at, "aborted at {aborted_at}%, but advanced to {reached}%");
    assert_eq!(stable_value(&restored), STABLE, "the aborted candidate was promoted");
}

#[test]
fn rollback_does_not_restart_aborted_rollout() {
    let cluster = cluster_with_rollout(SLOW);
    run(&cluster, "rollout abort app limit --env production");

    let (code, _, stderr) =
        finish(&mut command(&cluster, "rollback app rollout/limit 1 --env production"));

    assert_eq!(users_with_candidate(&cluster), 0, "the rollback restarted the aborted rollout");
    assert_ne!(code, Some(0));
    assert_contains(&stderr, "llm-config rollout start");
}

#[test]
fn change_to_inherited_value_stops_rollout() {
    const URGENT: u64 = 3;
    let cluster = Cluster::started(1);
    run(&cluster, &format!("set app limit {STABLE}"));
    start_rollout(&cluster, "production", json!(CANDIDATE), GRADUAL);

    run(&cluster, &format!("set app limit {URGENT}"));
    let changed_at = highest_percentage(&cluster);
    wait_for_control_rollout(&cluster);

    let reached = highest_percentage(&cluster);
    assert_eq!(reached, changed_at, "the rollout advanced after the urgent change");
    assert_eq!(stable_value(&cluster), URGENT, "the candidate replaced the urgent change");
}

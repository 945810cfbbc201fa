//! Tests that a client can be shared across multiple Tokio runtimes, and what a live config does
//! when its runtime shuts down.

use std::time::{Duration, Instant};

use llm_config_client::{Client, Config};
use serde::de::IgnoredAny;
use tokio::runtime::{Builder, Runtime};

use crate::fake::{Fake, change};
use crate::live::Settings;

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Starts a fake node on a dedicated runtime that outlives the test's other runtimes.
fn node() -> (Runtime, Fake) {
    let node_runtime = Runtime::new().unwrap();
    let node = node_runtime.block_on(Fake::start());
    (node_runtime, node)
}

fn client(node: &Fake) -> Client {
    Client::builder().endpoint(node.endpoint()).timeout(Duration::from_secs(15)).build().unwrap()
}

#[test]
fn client_outlives_runtimes() {
    let (_node_runtime, node) = node();
    let client = client(&node);
    for _ in 0..3 {
        runtime().block_on(async { client.namespace("n").set("k", &1).await }).unwrap();
    }
    assert_eq!(node.sets().len(), 3, "there should be no retries");
}

#[test]
fn paused_runtime_does_not_block_others() {
    let (_node_runtime, node) = node();
    let app = client(&node).namespace("n");
    let (one, two) = (runtime(), runtime());
    for _ in 0..2 {
        one.block_on(async { app.set("k", &1).await }).unwrap();
        two.block_on(async { app.set("k", &1).await }).unwrap();
    }
    assert_eq!(node.sets().len(), 4, "there should be no retries");
}

#[test]
fn watch_resumes_on_new_runtime() {
    let (_node_runtime, node) = node();
    let mut watch = client(&node).watch_namespaces("").from_revision(1).start();
    for revision in 1..4 {
        node.notify(change(revision));
        let next = runtime().block_on(async { watch.next().await });
        assert_eq!(next.unwrap().unwrap().revision, revision);
    }
}

#[test]
fn live_config_resumes_on_new_runtime() {
    let (_node_runtime, node) = node();
    node.store(5, "limit", "5");
    let app = client(&node).namespace("n");
    let mut config = runtime().block_on(async { app.live::<Settings>().await }).unwrap();
    for revision in 6..9 {
        assert!(config.status().problem.is_some(), "updates should stop outside a runtime");
        node.update(revision, "limit", &revision.to_string());
        runtime().block_on(async {
            while u64::from(config.get().limit) != revision {
                config.changed().await.unwrap();
            }
            assert!(config.status().problem.is_none());
        });
    }
}

/// Starts a live config, and renders a prompt that has a rollout with this candidate.
async fn short_job(node: &Fake, candidate: &str) -> Config<IgnoredAny> {
    let rollout = format!(r#"{{"value":"{candidate}","from":1,"share":100}}"#);
    node.store(5, "p", "\"old\"").store(5, "rollout/p", &rollout);
    let config = client(node).namespace("n").live().await.unwrap();
    config.prompt("p", Some("ada")).unwrap().text::<&str>([]).unwrap();
    config
}

#[test]
fn rejection_arrives_before_main_returns() {
    for is_static in [false, true] {
        for main in [runtime(), Runtime::new().unwrap()] {
            let (_node_runtime, node) = node();
            let _kept =
                main.block_on(async { is_static.then_some(short_job(&node, "{{new}}").await) });
            drop(main);
            let reports = node.script(|script| script.reports.clone());
            assert!(
                reports.iter().any(|report| report.problem.starts_with("rollout/p")),
                "{reports:?}"
            );
        }
    }
}

#[tokio::test]
async fn only_a_failing_config_waits_for_an_unresponsive_node() {
    for (candidate, seconds) in [("healthy", 0..1), ("{{new}}", 1..4)] {
        // The node runs on this thread, so it can't respond during the drop.
        let node = Fake::start().await;
        let config = short_job(&node, candidate).await;
        let started_at = Instant::now();
        drop(config);
        assert!(seconds.contains(&started_at.elapsed().as_secs()), "{candidate}");
    }
}

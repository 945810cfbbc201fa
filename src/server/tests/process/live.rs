//! A live configuration that events keep up equals one that is loaded anew, over random changes, rollouts, restarts and
//! restores of a real node.

use llm_config_client::{Client, Config, Environment};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::backup::{create, restore};
use crate::support::{Cluster, Node, http, wait_for};

/// The values for everybody, and for some targets.
fn values(config: &Config<Value>) -> Vec<Value> {
    let targets = (0..8).map(|target| config.get_for(&target.to_string()));
    targets.chain([config.get()]).map(|value| (*value).clone()).collect()
}

/// Returns whether the node took it: it refuses to delete nothing, and a rollout without an entry.
fn change(node: &Node, rng: &mut StdRng) -> bool {
    let key = ["a", "b", "c"].choose(rng).unwrap();
    let env = ["base", "production", "edge", "staging"].choose(rng).unwrap();
    let [entry, rollout] =
        ["", "rollout%2F"].map(|kind| format!("/api/v1/configs/live/{kind}{key}"));
    let put = |path: &str, value: Value| {
        http(node.ports.http, "PUT", path, Some(&json!({"value": value, "env": env}).to_string()))
    };
    let delete = |path: &str| http(node.ports.http, "DELETE", &format!("{path}?env={env}"), None);
    let value = rng.random::<u16>();
    let reply = match rng.random_range(0..8) {
        0 | 1 => delete(&entry),
        2 => delete(&rollout),
        3 | 4 => {
            let from = node.get(&format!("{entry}?env={env}")).unwrap().json()["version"].as_u64();
            put(&rollout, json!({"value": value, "from": from.unwrap_or(0), "share": 50}))
        }
        _ => put(&entry, json!(value)),
    };
    reply.unwrap().status < 300
}

#[test]
fn events_give_what_is_loaded_anew() {
    let mut cluster = Cluster::started(1);
    // An empty namespace in another cluster would count as lost.
    cluster.nodes[0].surely("PUT", "/api/v1/configs/live/stays", r#"{"value": 1}"#);
    let (runtime, address) = (tokio::runtime::Runtime::new().unwrap(), cluster.grpc_addresses());
    let load = || -> Config<Value> {
        runtime.block_on(async {
            let client = Client::builder().endpoint(&address).build().unwrap();
            client.namespace("live").environment(Environment::Edge).live().await.unwrap()
        })
    };
    let (kept, mut rng, mut changes) = (load(), StdRng::seed_from_u64(1), 0);
    let folder = tempfile::tempdir().unwrap();
    for step in 0..150 {
        let backup = folder.path().join(format!("backup-{}", step / 50));
        let node = &mut cluster.nodes[0];
        match step % 50 {
            0 => create(&cluster, &backup),
            // The first restore changes no value.
            at if step == 1 || at == 20 => {
                node.kill();
                std::fs::remove_dir_all(&node.data_dir).unwrap();
                assert_eq!(restore(&backup, node).0, Some(0));
                node.serve();
            }
            40 => {
                node.kill();
                node.serve();
            }
            _ => changes += usize::from(change(node, &mut rng)),
        }
        // Not after each step: changes also come while it has no connection.
        if step == 1 || rng.random_bool(0.4) {
            let expected = values(&load());
            let is_current = || kept.status().problem.is_none() && values(&kept) == expected;
            wait_for(&format!("step {step} gives {expected:?}"), || is_current().then_some(()));
        }
    }
    assert!(changes > 60, "only {changes} changes were taken");
}

//! Checks that a live config updated by watch events matches a freshly loaded one, across random
//! writes, rollouts, layers, restarts and restores.

use std::time::Duration;

use llm_config_client::{Client, Config, Environment, Live, Source, v1};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::backup::{create, restore};
use llm_config_tests::{Cluster, Node, http, wait_for, wait_until};

pub(super) const KEYS: [&str; 3] = ["a", "b", "c"];

/// Returns the values and variants for several users and for the default snapshot.
fn values(config: &Config<Value>) -> Vec<Value> {
    let users = (0..8).map(|user| config.snapshot_for(&user.to_string()));
    let all = users.chain([config.snapshot()]);
    all.map(|snapshot| json!([*snapshot.value, KEYS.map(|key| snapshot.variant(key))])).collect()
}

/// Makes a random write and returns whether it succeeded. Deleting a missing entry or starting a
/// rollout for one fails.
pub(super) fn random_write(node: &Node, layers: &[&str], rng: &mut StdRng) -> bool {
    let (layer, key) = (layers.choose(rng).unwrap(), KEYS.choose(rng).unwrap());
    let env = ["base", "production", "edge", "staging"].choose(rng).unwrap();
    let [entry, rollout] =
        ["", "rollout%2F"].map(|kind| format!("/api/v1/configs/{layer}/{kind}{key}"));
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
fn watched_config_matches_fresh_load() {
    let mut cluster = Cluster::started(1);
    // Keep the namespace non-empty. After a restore, the SDK treats an empty namespace as data
    // loss.
    cluster.nodes[0].request_with_retry("PUT", "/api/v1/configs/live/stays", r#"{"value": 1}"#);
    let (runtime, address) = (tokio::runtime::Runtime::new().unwrap(), cluster.grpc_addresses());
    let load = |name: &str| -> Config<Value> {
        runtime.block_on(async {
            let client = Client::builder().endpoint(&address).build().unwrap();
            client.namespace(name).environment(Environment::Edge).live().await.unwrap()
        })
    };
    let live_configs = ["live", "near,live"].map(|name| (name, load(name)));
    let (mut rng, mut writes) = (StdRng::seed_from_u64(1), 0);
    let dir = tempfile::tempdir().unwrap();
    for step in 0..150 {
        let backup = dir.path().join(format!("backup-{}", step / 50));
        let node = &mut cluster.nodes[0];
        match step % 50 {
            0 => create(&cluster, &backup),
            // The first restore doesn't change any values.
            offset if step == 1 || offset == 20 => {
                node.kill();
                std::fs::remove_dir_all(&node.data_dir).unwrap();
                assert_eq!(restore(&backup, node).0, Some(0));
                node.serve();
            }
            40 => {
                node.kill();
                node.serve();
            }
            _ => writes += usize::from(random_write(node, &["near", "live"], &mut rng)),
        }
        // Only compare after some steps, so that writes also happen while the client is
        // disconnected.
        if step == 1 || rng.random_bool(0.4) {
            for (name, config) in &live_configs {
                let expected = values(&load(name));
                let is_current = || config.status().problem.is_none() && values(config) == expected;
                let description = format!("{name} is {expected:?} at step {step}");
                wait_for(&description, || is_current().then_some(()));
            }
        }
    }
    assert!(writes > 60, "only {writes} writes succeeded");
}

#[test]
fn variants_match_server_when_loaded_from_node_or_cache_file() {
    let mut cluster = Cluster::started(1);
    let node = &cluster.nodes[0];
    for (path, value) in [
        ("far/a", json!(1)),
        ("far/b", json!(1)),
        ("far/rollout%2Fa", json!({"value": 2, "from": 1, "share": 100})),
        ("near/b", json!(3)),
    ] {
        node.request_with_retry(
            "PUT",
            &format!("/api/v1/configs/{path}"),
            &json!({"value": value}).to_string(),
        );
    }
    let expected = ["a", "b"].map(|key| {
        let path = format!("/api/v1/openfeature/near,far/base/ofrep/v1/evaluate/flags/{key}");
        node.request_with_retry("POST", &path, r#"{"context": {"targetingKey": "u"}}"#).json()["variant"]
            .clone()
    });
    assert_eq!(expected, ["far:rollout@1", "near:base@1"]);
    let (runtime, dir) = (tokio::runtime::Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    for source in [Source::Node, Source::File] {
        let client = Client::builder().endpoint(cluster.grpc_addresses()).build().unwrap();
        let mut live =
            client.namespace("near,far").live::<Value>().cache_file(dir.path().join("cache"));
        if source == Source::File {
            cluster.nodes[0].kill();
            live = live.start_timeout(Duration::from_millis(100));
        }
        let snapshot = runtime.block_on(live.into_future()).unwrap().snapshot_for("u");
        assert_eq!((snapshot.source, &*snapshot.namespaces["b"]), (source, "near"));
        assert_eq!(["a", "b"].map(|key| json!(snapshot.variant(key))), expected);
    }
}

#[test]
fn variant_is_the_same_at_every_step() {
    let (mut cluster, dir) = (Cluster::started(1), tempfile::tempdir().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = Client::builder().endpoint(cluster.grpc_addresses()).build().unwrap();
    let (app, cache) = (client.namespace("n"), dir.path().join("cache"));
    let load = |live: Live<Value>| runtime.block_on(live.into_future()).unwrap();
    runtime.block_on(app.set("a", &1).into_future()).unwrap();
    let watching = load(app.live().cache_file(&cache));

    let (namespace, key) = ("n".to_owned(), "a".to_owned());
    let update = v1::UpdateRolloutRequest { namespace, key, ..Default::default() };
    let start = v1::StartRolloutRequest {
        namespace: update.namespace.clone(),
        key: update.key.clone(),
        value: "2".into(),
        steps: vec![50.0, 100.0],
        ..Default::default()
    };
    let last = runtime.block_on(async {
        client.start_rollout(start.clone()).await.unwrap();
        client.abort_rollout(update.clone()).await.unwrap();
        client.start_rollout(start).await.unwrap();
        client.pause_rollout(update.clone()).await.unwrap();
        client.resume_rollout(update.clone()).await.unwrap();
        client.advance_rollout(update.clone()).await.unwrap().rollout.unwrap()
    });
    assert_eq!((last.id, last.version), (3, 6));
    let step = runtime.block_on(app.get::<Value>("rollout/a").into_future()).unwrap().unwrap();
    assert_eq!(step.rollout_id, Some(3));
    wait_until("the last step is applied", || watching.snapshot().revision >= last.revision);
    let loaded = load(app.live());
    cluster.nodes[0].kill();
    let cached = wait_for("the last step is saved", || {
        let cached = load(app.live().cache_file(&cache).start_timeout(Duration::from_millis(100)));
        (cached.snapshot().revision >= last.revision).then_some(cached)
    });
    assert_eq!(cached.snapshot().source, Source::File);
    for config in [watching, loaded, cached] {
        assert_eq!(config.snapshot_for("u").variant("a").unwrap(), "rollout@3");
    }
}

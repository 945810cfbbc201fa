//! Tests the Rust SDK's multi-tenant config against a real node.

use std::time::Duration;

use llm_config_client::{Client, Environment, Snapshot, Source, Tenants};
use llm_config_tests::{Cluster, assert_contains, finish, succeed, wait_until, write_master_key};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::backup::{create, restore};
use super::live::{KEYS, random_write};

#[derive(serde::Deserialize)]
struct Settings {
    limit: u32,
}

fn client(cluster: &Cluster) -> Client {
    Client::builder().endpoint(cluster.grpc_addresses()).build().unwrap()
}

fn put(cluster: &Cluster, entry: &str, body: Value) {
    cluster.nodes[0].request_with_retry(
        "PUT",
        &format!("/api/v1/configs/{entry}"),
        &body.to_string(),
    );
}

/// Describes the stable snapshot and the snapshots of several users.
fn describe(stable: Snapshot<Value>, of_user: impl Fn(&str) -> Snapshot<Value>) -> Vec<Value> {
    let all = (0..8).map(|user| of_user(&user.to_string())).chain([stable]);
    all.map(|at| json!([*at.value, *at.sources, *at.namespaces, KEYS.map(|key| at.variant(key))]))
        .collect()
}

#[test]
fn each_tenant_matches_a_live_config_of_its_layers() {
    const LAYERS: [&str; 4] = ["t%2Fa", "t%2Fa%2Feu", "t", "shop"];
    let (mut cluster, runtime) = (Cluster::new(1), Runtime::new().unwrap());
    let key_file = cluster.dir.path().join("keys/master-key");
    write_master_key(&key_file, 1);
    cluster.nodes[0].extra_args = vec![format!("--master-key-file={}", key_file.display())];
    cluster.serve();
    put(&cluster, "shop/stays", json!({"value": 1}));
    let live = |cluster: &Cluster, tenant: &str| {
        let layers = client(cluster).namespace(format!("t/{tenant},t,shop"));
        layers.environment(Environment::Edge).live::<Value>().reveal()
    };
    let tenants = runtime.block_on(live(&cluster, "*").tenants()).unwrap();
    let (mut rng, mut writes) = (StdRng::seed_from_u64(1), 0);
    let backup = cluster.dir.path().join("backup");
    for step in 0..160 {
        let node = &mut cluster.nodes[0];
        match step {
            40 => create(&cluster, &backup),
            70 | 120 => {
                node.kill();
                if step == 70 {
                    std::fs::remove_dir_all(&node.data_dir).unwrap();
                    assert_eq!(restore(&backup, node).0, Some(0));
                }
                node.serve();
            }
            _ if step % 9 == 0 => {
                let secret = json!({"value": step.to_string(), "secret": true});
                put(&cluster, &format!("{}/password", LAYERS[step % 4]), secret);
            }
            _ => writes += usize::from(random_write(node, &LAYERS, &mut rng)),
        }
        for tenant in ["a", "a/eu", "unknown"].into_iter().filter(|_| rng.random_bool(0.3)) {
            let config = runtime.block_on(live(&cluster, tenant).into_future()).unwrap();
            let expected = describe(config.snapshot(), |user| config.snapshot_for(user));
            let of_user = |user: &str| tenants.snapshot_for(tenant, user).unwrap();
            wait_until(&format!("{tenant} is {expected:?} at step {step}"), || {
                describe(tenants.snapshot(tenant).unwrap(), of_user) == expected
            });
        }
    }
    assert!(writes > 60, "only {writes} writes succeeded");
    assert_eq!(tenants.names(), ["a", "a/eu"]);
}

#[test]
fn invalid_value_affects_one_tenant_and_survives_restarts() {
    let (mut cluster, runtime) = (Cluster::started(1), Runtime::new().unwrap());
    put(&cluster, "shop/limit", json!({"value": 1}));
    // These tenants fill more than one page.
    let set = |n| json!({"op": "set", "namespace": format!("t/{n}"), "key": "limit", "value": n});
    let body = json!({"success": Vec::from_iter((0..1_100).map(set))});
    cluster.nodes[0].request_with_retry("POST", "/api/v1/txn", &body.to_string());
    let cache = cluster.dir.path().join("cache");
    let start = |cluster: &Cluster, timeout| -> Tenants<Settings> {
        let live = client(cluster).namespace("t/*,shop").live().cache_file(&cache);
        runtime.block_on(live.start_timeout(timeout).tenants()).unwrap()
    };
    let limits = |tenants: &Tenants<Settings>| {
        ["7", "8", "999", "x"].map(|name| tenants.get(name).unwrap().limit)
    };
    let tenants = start(&cluster, Duration::MAX);
    assert_eq!((limits(&tenants), tenants.names().len()), ([7, 8, 999, 1], 1_100));

    let wait = ["--wait", "--expect=1"];
    put(&cluster, "t%2F7/limit", json!({"value": true}));
    let (_, _, errors) = finish(cluster.cli().args(["clients", "t/7"]).args(wait));
    assert_contains(&errors, "(limit: invalid type, expected u32)");
    put(&cluster, "t%2F8/limit", json!({"value": 80}));
    succeed(cluster.cli().args(["clients", "t/8"]).args(wait));
    assert_eq!(limits(&tenants), [7, 80, 999, 1]);
    drop(tenants);

    assert_eq!(limits(&start(&cluster, Duration::MAX)), [7, 80, 999, 1]);
    cluster.nodes[0].kill();
    let tenants = start(&cluster, Duration::from_millis(100));
    assert_eq!((limits(&tenants), tenants.status().source), ([7, 80, 999, 1], Source::File));
    assert_eq!(Vec::from_iter(tenants.problems().into_keys()), ["7"]);

    // An empty replacement cluster doesn't erase the values until it has entries of its own.
    std::fs::remove_dir_all(&cluster.nodes[0].data_dir).unwrap();
    cluster.serve();
    wait_until("the client notices the empty cluster", || {
        tenants
            .status()
            .problem
            .is_some_and(|it| it.error.to_string().contains("different cluster"))
    });
    assert_eq!(limits(&tenants), [7, 80, 999, 1]);
    put(&cluster, "shop/limit", json!({"value": 2}));
    wait_until("the client switches clusters", || limits(&tenants) == [2; 4]);
    assert!(tenants.problems().is_empty() && !tenants.contains("7"));
}

#[test]
fn starts_from_fallback_then_refreshes_and_saves_on_drop() {
    let (mut cluster, runtime) = (Cluster::started(1), Runtime::new().unwrap());
    let cache = cluster.dir.path().join("cache");
    let start = |cluster: &Cluster, runtime: &Runtime| -> Tenants<Settings> {
        let live = client(cluster).namespace("t/*,shop").live().cache_file(&cache);
        let fallback = json!({"limit": 9, "prompt/a": {"messages": []}});
        runtime.block_on(live.fallback(&fallback).tenants()).unwrap()
    };
    cluster.nodes[0].kill();
    let tenants = start(&cluster, &runtime);
    assert_eq!((tenants.get("a").unwrap().limit, tenants.status().source), (9, Source::Fallback));
    assert_eq!(tenants.prompt("a", "prompt/a", None).unwrap().variant.as_deref(), Some("fallback"));

    cluster.nodes[0].serve();
    // The second change arrives before the next periodic save.
    for limit in [1, 2] {
        put(&cluster, "t%2Fa/limit", json!({"value": limit}));
        assert!(runtime.block_on(tenants.refresh(Duration::ZERO, Duration::from_secs(30))));
        assert_eq!(tenants.get("a").unwrap().limit, limit);
    }
    drop((tenants, runtime));

    cluster.nodes[0].kill();
    let tenants = start(&cluster, &Runtime::new().unwrap());
    assert_eq!((tenants.get("a").unwrap().limit, tenants.status().source), (2, Source::File));
    assert!(tenants.get("b").is_err(), "fallback values should not be saved");
}

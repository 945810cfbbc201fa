//! Tests secrets while the nodes have different master key files. The tests use HTTP, because the SDKs
//! would switch to a node that has the right key.

use std::fs;

use llm_config_tests::{Cluster, Node, Reply, assert_contains, http, wait_for, write_master_key};
use serde_json::{Value, json};

fn start() -> Cluster {
    let mut cluster = Cluster::new(3);
    let old = cluster.dir.path().join("old");
    write_master_key(&old, 1);
    write_master_key(&cluster.dir.path().join("new"), 2);
    for node in &mut cluster.nodes {
        node.extra_args = vec![format!("--master-key-file={}", old.display())];
    }
    cluster.serve();
    cluster
}

/// Restarts a node with its own key file.
fn install(cluster: &mut Cluster, index: usize, keys: &[&str]) {
    let dir = cluster.dir.path();
    let lines = keys.iter().map(|name| fs::read_to_string(dir.join(name)).unwrap() + "\n");
    let file = dir.join(format!("keys-{index}"));
    fs::write(&file, String::from_iter(lines)).unwrap();
    let node = &mut cluster.nodes[index];
    node.stop();
    node.extra_args = vec![format!("--master-key-file={}", file.display())];
    node.serve();
}

/// Repeats a request while the cluster is still reconnecting after a restart.
fn call(node: &Node, method: &str, path: &str, body: Option<Value>) -> Reply {
    let path = format!("/api/v1/{path}");
    let body = body.map(|body| body.to_string());
    let transient = ["NO_LEADER", "NOT_READY", "OUTCOME_UNKNOWN", "is unreachable"];
    wait_for(&path, || {
        let reply = http(node.ports.http, method, &path, body.as_deref());
        reply.filter(|reply| !transient.iter().any(|text| reply.body.contains(text)))
    })
}

fn set(node: &Node, namespace: &str) -> Reply {
    let body = json!({"value": format!("sk-{namespace}"), "secret": true});
    call(node, "PUT", &format!("configs/{namespace}/key"), Some(body))
}

#[track_caller]
fn assert_readable(node: &Node, namespace: &str) {
    let path = format!("configs/{namespace}/key?reveal=true&consistency=linearizable");
    assert_contains(&call(node, "GET", &path, None).body, &format!("sk-{namespace}"));
}

#[track_caller]
fn rotate(node: &Node, query: &str, body: Value) {
    let reply = call(node, "POST", &format!("admin/keys/rotate{query}"), Some(body));
    assert_eq!(reply.status, 200, "{}", reply.body);
}

#[test]
fn new_key_is_unused_until_every_node_has_it() {
    let mut cluster = start();
    set(&cluster.nodes[0], "before");
    install(&mut cluster, 0, &["new", "old"]);
    set(&cluster.nodes[0], "during");
    assert_readable(&cluster.nodes[1], "during");
    let early =
        call(&cluster.nodes[0], "POST", "admin/keys/rotate", Some(json!({"target": "master"})));
    assert_contains(&early.body, "only the nodes that have this key can read secrets");
    rotate(&cluster.nodes[0], "", json!({"target": "data"}));
    rotate(&cluster.nodes[0], "", json!({"target": "data", "namespace": "during"}));
    set(&cluster.nodes[0], "during");
    for node in &cluster.nodes {
        assert_readable(node, "before");
        assert_readable(node, "during");
    }

    // The stopped voter only has the old key when it returns.
    install(&mut cluster, 1, &["new", "old"]);
    cluster.nodes[2].stop();
    set(&cluster.nodes[0], "degraded");
    cluster.nodes[2].serve();
    assert_readable(&cluster.nodes[2], "degraded");

    install(&mut cluster, 2, &["new", "old"]);
    rotate(&cluster.nodes[0], "", json!({"target": "master"}));
    install(&mut cluster, 2, &["new"]);
    for namespace in ["before", "during", "degraded"] {
        assert_readable(&cluster.nodes[2], namespace);
    }
}

#[test]
fn key_that_only_one_node_has_encrypts_nothing() {
    let mut cluster = start();
    install(&mut cluster, 0, &["new"]);
    let reply = set(&cluster.nodes[0], "app");
    assert_contains(&reply.body, "not available on a majority of the voters");
    assert_eq!(call(&cluster.nodes[0], "GET", "admin/keys", None).json()["data_keys"], json!([]));
}

#[test]
fn lost_key_is_replaced_while_a_voter_is_down() {
    let mut cluster = start();
    cluster.nodes[2].stop();
    set(&cluster.nodes[0], "app");
    assert_readable(&cluster.nodes[1], "app");
    install(&mut cluster, 0, &["new"]);
    install(&mut cluster, 1, &["new"]);
    rotate(&cluster.nodes[0], "?force=true", json!({"target": "data"}));
    set(&cluster.nodes[0], "app");
    assert_readable(&cluster.nodes[1], "app");
}

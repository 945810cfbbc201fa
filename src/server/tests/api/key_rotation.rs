//! Tests data key rotations that take more than one request's work.

use llm_config_domain::key_ring;
use llm_config_replica::Role;
use tokio_util::sync::CancellationToken;

use crate::support::*;

const ROTATE: &str = "/api/v1/admin/keys/rotate";
/// The request itself rotates 256 namespaces.
const NAMESPACES: usize = 600;

async fn write_secrets(node: &Api, entries: impl Iterator<Item = (String, String)>) {
    let sets = entries.map(|(namespace, key)| {
        json!({"op": "set", "namespace": namespace, "key": key, "value": namespace, "secret": true})
    });
    node.post_as(ROOT, "/api/v1/txn", &json!({"success": Value::from_iter(sets)}))
        .await
        .expect(200);
}

async fn rotate(node: &Api, idempotency_key: &str) -> Value {
    let body = json!({"target": "data"});
    node.call_idempotent(Method::POST, ROTATE, idempotency_key, &body).await.expect(200)
}

async fn status(node: &Api) -> Value {
    node.get_as(ROOT, "/api/v1/admin/keys/status").await.expect(200)
}

async fn wait_until_rotated(node: &Api) {
    let status = || node.get_as(ROOT, "/api/v1/admin/keys/status");
    wait_until("the rotation", async || status().await.json()["rotating"] == false).await;
}

fn key_versions(node: &Api) -> Vec<u32> {
    let keys = key_ring::data_keys(&node.service.replica().view()).unwrap();
    keys.iter().map(|key| key.version).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn next_leader_finishes_the_rotation() {
    let cluster = secured_cluster_with(|options| options.rotates_keys = false).await;
    let (leaders, followers): (Vec<_>, Vec<_>) =
        cluster.nodes.iter().partition(|node| node.service.replica().status().role == Role::Leader);
    let (leader, follower) = (leaders[0], followers[0]);
    write_secrets(leader, (0..NAMESPACES).map(|n| (format!("ns-{n:03}"), "key".into()))).await;
    let commits: u64 = leader.service.replica().readings().log_fsync.counts.iter().sum();
    assert!(commits < NAMESPACES as u64 / 2, "new keys must share commits, but needed {commits}");

    assert_eq!(rotate(leader, "first").await["keys"], NAMESPACES);
    has(&status(follower).await, json!({"rotating": true, "keys_to_rotate": NAMESPACES - 256}));
    // The rotation hasn't reached this namespace yet.
    write_secrets(follower, [("ns-599".into(), "new".into())].into_iter()).await;
    rotate(follower, "repeated").await;
    assert_eq!(status(follower).await["keys_to_rotate"], NAMESPACES - 512);
    let secrets = key_ring::sealed_with(&follower.service.replica().view(), "ns-599", 2, 9);
    assert_eq!(secrets.unwrap().len(), 1);

    leader.stop().await;
    for node in &followers {
        tokio::spawn(node.service.clone().run_rotation(CancellationToken::new()));
    }
    wait_until_rotated(follower).await;
    assert_eq!(key_versions(follower), [2; NAMESPACES]);
    for namespace in ["ns-000", "ns-550", "ns-599"] {
        let path = format!("/api/v1/configs/{namespace}/key?reveal=true");
        assert_eq!(follower.get_as(ROOT, &path).await.expect(200)["value"], namespace);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_of_a_finished_rotation_has_no_effect() {
    let node = secured().await;
    write_secrets(&node, [("app".into(), "key".into())].into_iter()).await;
    for (idempotency_key, version) in [("first", 2), ("first", 2), ("second", 3)] {
        assert_eq!(rotate(&node, idempotency_key).await["keys"], 1);
        assert_eq!(key_versions(&node), [version]);
        // The last read finds a ciphertext in the cache whose key has been deleted.
        let entry = node.get_as(ROOT, "/api/v1/configs/app/key?reveal=true").await;
        assert_eq!(entry.expect(200)["value"], "app");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_namespace_is_rotated_once_in_several_steps() {
    let node = secured_with(|options| options.rotates_keys = false).await;
    write_secrets(&node, (0..2100).map(|n| ("app".into(), format!("key-{}", n % 30)))).await;
    for idempotency_key in ["first", "repeated"] {
        rotate(&node, idempotency_key).await;
        assert_eq!(key_versions(&node), [1, 2]);
    }
    tokio::spawn(node.service.clone().run_rotation(CancellationToken::new()));
    wait_until_rotated(&node).await;
    assert_eq!(key_versions(&node), [2]);
}

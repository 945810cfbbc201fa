//! Tests the work and memory that tenants cost, and which values they keep after a bad change.

use std::cell::Cell;
use std::sync::Arc;

use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::configs::{CACHED_BYTES_MAX, Configs};
use super::store::Scope;
use crate::live::cache_file::Body as _;
use crate::secrets::Secrets;
use crate::v1::Entry;
use crate::{Config, Environment};

thread_local!(static PARSES: Cell<usize> = const { Cell::new(0) });

#[derive(Deserialize)]
struct Settings {
    #[serde(deserialize_with = "counted")]
    limit: u32,
}

fn counted<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    PARSES.set(PARSES.get() + 1);
    u32::deserialize(deserializer)
}

fn configs() -> Configs<Settings> {
    Configs::new(
        Scope::new("t/*,shop", Environment::Base, Secrets::Masked).unwrap(),
        Arc::default(),
    )
}

/// Applies a change without sweeping. Null deletes the entry.
async fn set(configs: &Configs<Settings>, namespace: &str, key: &str, value: Value) {
    let revision = configs.read().store.revision + 1;
    let entry = Entry {
        namespace: namespace.into(),
        key: key.into(),
        environment: "base".into(),
        deleted: value.is_null(),
        value: value.to_string().into(),
        ..Default::default()
    };
    configs.apply(&[entry], revision).await;
}

fn limit(configs: &Configs<Settings>, tenant: &str) -> Option<u32> {
    configs.get(tenant, None).ok().map(|parsed| parsed.value.limit)
}

#[tokio::test]
async fn work_and_memory_do_not_grow_with_tenants() {
    const SHARED_BYTES: usize = 200_000;
    let configs = configs();
    set(&configs, "shop", "limit", json!(1)).await;
    set(&configs, "shop", "prompt", json!("x".repeat(SHARED_BYTES))).await;
    set(&configs, "shop", "rollout/limit", json!({"value": 9, "from": 1, "share": 100})).await;
    for tenant in 0..500 {
        set(&configs, &format!("t/{tenant}"), "plan", json!(1)).await;
    }
    configs.sweep().await;
    assert!(configs.read().store.to_bytes().len() < 2 * SHARED_BYTES);

    let read = |tenant: usize, user| {
        Arc::downgrade(&configs.get(&tenant.to_string(), user).unwrap().value)
    };
    let values = (0..500).flat_map(|tenant| [read(tenant, None), read(tenant, Some("u"))]);
    let values: Vec<_> = values.collect();
    let kept = values.iter().filter(|value| value.strong_count() > 0).count();
    assert!((2..=CACHED_BYTES_MAX / SHARED_BYTES).contains(&kept), "{kept}");

    PARSES.take();
    set(&configs, "t/7", "limit", json!(7)).await;
    configs.sweep().await;
    assert_eq!((limit(&configs, "499"), PARSES.take()), (Some(1), 1));
    // A shared change is visible before any other tenant or any candidate is deserialized.
    set(&configs, "shop", "limit", json!(2)).await;
    assert_eq!((limit(&configs, "499"), PARSES.take()), (Some(2), 1));
}

#[tokio::test]
async fn burst_keeps_the_last_valid_values() {
    let configs = configs();
    set(&configs, "t/inherits", "plan", json!(1)).await;
    set(&configs, "t/healthy", "limit", json!(8)).await;
    for (namespace, value) in [
        ("shop", json!(1)),
        ("t/new", json!("bad")),
        ("t/own", json!(5)),
        ("t/own", json!("bad")),
        ("shop", json!(2)),
        ("shop", json!("bad")),
    ] {
        set(&configs, namespace, "limit", value).await;
    }
    configs.sweep().await;
    assert_eq!(Vec::from_iter(configs.read().rejections.keys()), ["", "inherits", "new", "own"]);
    let limits = ["inherits", "new", "own", "healthy", "unknown"].map(|name| limit(&configs, name));
    assert_eq!(limits, [2, 1, 5, 8, 2].map(Some));
}

#[tokio::test]
async fn shared_layers_can_be_incomplete() {
    let configs = configs();
    set(&configs, "t/a", "limit", json!(1)).await;
    set(&configs, "t/b", "plan", json!(1)).await;
    assert_eq!(["a", "b", "unknown"].map(|name| limit(&configs, name)), [Some(1), None, None]);
    assert_eq!(Vec::from_iter(configs.read().rejections.keys()), ["b"]);
    set(&configs, "t/a", "limit", Value::Null).await;
    set(&configs, "t/b", "plan", Value::Null).await;
    assert_eq!(limit(&configs, "a"), None);
    assert!(configs.read().rejections.is_empty());
}

#[test]
fn many_rollouts_do_not_deserialize_on_every_read() {
    // The padding makes the combinations too large to cache all of them.
    for (padding, cached_users) in [(0, 0..600), (1 << 20, 599..600)] {
        let mut values = json!({"padding": "x".repeat(padding)});
        for key in "limit a b c d e f g h i".split(' ') {
            values[key] = json!(1);
            values[format!("rollout/{key}")] = json!({"value": 2, "from": 1, "share": 50});
        }
        let config = Config::<Settings>::of(&values).unwrap();
        let limits: Vec<_> = (0..600).map(|user| config.get_for(&user.to_string()).limit).collect();
        PARSES.take();
        for (user, limit) in limits.into_iter().enumerate() {
            assert_eq!(config.get_for_key(&user.to_string(), "limit").limit, limit);
        }
        cached_users.for_each(|user| drop(config.get_for(&user.to_string())));
        assert_eq!(PARSES.take(), 0);
    }
}

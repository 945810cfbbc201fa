//! Tests that the cache files that earlier versions wrote still serve the same values.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use crate::support::*;

type Settings = BTreeMap<String, Value>;

/// A cache file, the options that it was written with, and what the writer served.
#[derive(Deserialize)]
struct Recording {
    file: String,
    namespace: String,
    cache_key: Option<String>,
    reveal: bool,
    secrets: Option<Vec<String>>,
    tenants: Vec<String>,
    served: Value,
}

/// The maps have an item for each user, if the writer had rollouts and variants.
#[derive(Deserialize)]
struct Served {
    values: Settings,
    #[serde(default)]
    models: BTreeMap<String, Value>,
    #[serde(default)]
    variants: BTreeMap<String, String>,
}

#[tokio::test]
async fn starts_from_recorded_files() {
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/recorded");
    let mut count = 0;
    for entry in fs::read_dir(&recorded).unwrap() {
        let entry = entry.unwrap();
        if !entry.file_name().to_string_lossy().starts_with("format-") {
            continue;
        }
        let directory = entry.path().join("cache");
        let index = fs::read(directory.join("rust.json")).unwrap();
        for recording in serde_json::from_slice::<Vec<Recording>>(&index).unwrap() {
            start_from(&directory, recording).await;
            count += 1;
        }
    }
    assert!(count > 0, "no cache files in {}", recorded.display());
}

async fn start_from(directory: &Path, recording: Recording) {
    let original = directory.join(&recording.file);
    let name = original.display().to_string();
    let cache = TempPath::new();
    fs::copy(&original, &cache.path).unwrap();

    let client = Client::builder().endpoints([closed_port().await]).build().unwrap();
    let namespace = client.namespace(recording.namespace).environment(Environment::Production);
    let mut live = namespace
        .live::<Settings>()
        .cache_file(&cache.path)
        .start_timeout(Duration::from_millis(50));
    if let Some(key) = recording.cache_key {
        live = live.cache_key(key.as_bytes().try_into().unwrap());
    }
    if recording.reveal {
        live = live.reveal();
    }
    if let Some(keys) = recording.secrets {
        live = live.secrets(keys);
    }

    if recording.tenants.is_empty() {
        let config = live.await.expect(&name);
        let snapshot_for = |user: &str| config.snapshot_for(user);
        assert_serves(&name, &recording.served, &config.snapshot(), snapshot_for);
    } else {
        let tenants = live.tenants().await.expect(&name);
        for tenant in &recording.tenants {
            let snapshot = tenants.snapshot(tenant).unwrap();
            let snapshot_for = |user: &str| tenants.snapshot_for(tenant, user).unwrap();
            assert_serves(&name, &recording.served[tenant], &snapshot, snapshot_for);
        }
    }
}

fn assert_serves(
    name: &str,
    served: &Value,
    snapshot: &Snapshot<Settings>,
    snapshot_for: impl Fn(&str) -> Snapshot<Settings>,
) {
    let Served { mut values, models, variants } = Served::deserialize(served).unwrap();
    assert_eq!(snapshot.source, Source::File, "{name}");
    assert_eq!(*snapshot.value, values, "{name}");
    for (user, model) in models {
        values.insert("model".to_owned(), model);
        assert_eq!(*snapshot_for(&user).value, values, "{name}, {user}");
    }
    for (user, variant) in variants {
        assert_eq!(snapshot_for(&user).variant("model"), Some(variant), "{name}, {user}");
    }
}

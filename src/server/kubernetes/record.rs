//! The ConfigMap `NAME-cluster`, which records that an installation has created its cluster.
//!
//! The record is not in the manifests, so no sync, rollback or pruning resets it. Kubernetes deletes
//! it once both of its owners are gone, which only happens when the chart is uninstalled.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::api::{Api, SERVER_SIDE_APPLY};

/// The `restore.from` value that the Job last handled. It is missing until a Job has finished.
const RESTORED_FROM: &str = "restored-from";
/// Helm, kustomize and Argo CD create Roles before Services, but other tools create them concurrently.
const CREATION_SKEW: SignedDuration = SignedDuration::from_secs(10);
/// How long after an upgrade its own Job can start.
const UPGRADE_DURATION: SignedDuration = SignedDuration::from_hours(1);

/// Whether the installation began with an older chart, which has no Role and keeps no record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Upgrade {
    Never,
    Current,
    Past,
}

#[derive(Debug, PartialEq, Eq)]
enum Action {
    Bootstrap,
    Skip,
    /// Record the cluster and the value of `restore.from`, without creating anything.
    Adopt,
}

pub(super) async fn needs_bootstrap(api: &Api, restore_from: &str) -> Result<bool, String> {
    let [service, role] = owners(api).await?;
    let upgraded_at = created_at(&role)?;
    let upgrade = match upgraded_at.duration_since(created_at(&service)?) > CREATION_SKEW {
        false => Upgrade::Never,
        true if Timestamp::now().duration_since(upgraded_at) < UPGRADE_DURATION => Upgrade::Current,
        true => Upgrade::Past,
    };
    let record = api.find(&path(api)).await?;
    let action = decide(record.as_ref(), upgrade, restore_from);
    if action == Action::Adopt {
        write(api, Some(restore_from)).await?;
    }
    Ok(action == Action::Bootstrap)
}

fn decide(record: Option<&Value>, upgrade: Upgrade, restore_from: &str) -> Action {
    // The volumes of an upgraded installation might already be lost.
    let has_had_cluster = record.is_some() || upgrade != Upgrade::Never;
    match record.and_then(|record| record["data"][RESTORED_FROM].as_str()) {
        Some(handled) if restore_from == handled => Action::Skip,
        // Recording an empty value makes any later value a new restore.
        _ if restore_from.is_empty() && has_had_cluster => Action::Adopt,
        // During an upgrade, `restore.from` is left over from the installation.
        None if upgrade == Upgrade::Current => Action::Adopt,
        _ => Action::Bootstrap,
    }
}

/// Creates or updates the record. Servers pass `None`, which keeps the Job's field.
pub(super) async fn write(api: &Api, restored_from: Option<&str>) -> Result<(), String> {
    let owners = owners(api).await?.map(|owner| {
        json!({"apiVersion": owner["apiVersion"], "kind": owner["kind"],
            "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"]})
    });
    let (manager, data) = match restored_from {
        Some(backup) => ("llm-config-bootstrap", json!({RESTORED_FROM: backup})),
        None => ("llm-config-server", json!({})),
    };
    let record = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": data,
        "metadata": {"name": format!("{}-cluster", api.statefulset), "ownerReferences": owners}});
    // Unlike a POST, server-side apply lets RBAC restrict `create` to one name.
    let path = format!("{}?fieldManager={manager}&force=true", path(api));
    let written = api.patch(&path, SERVER_SIDE_APPLY, record).await?;
    written.map(drop).ok_or_else(|| format!("PATCH {path}: conflict"))
}

fn path(api: &Api) -> String {
    api.path("api", "configmaps", "-cluster")
}

async fn owners(api: &Api) -> Result<[Value; 2], String> {
    let service = api.get(&api.path("api", "services", "-headless")).await?;
    Ok([service, api.get(&api.path("apis/rbac.authorization.k8s.io", "roles", "")).await?])
}

fn created_at(resource: &Value) -> Result<Timestamp, String> {
    let text = resource["metadata"]["creationTimestamp"].as_str().unwrap_or_default();
    text.parse().map_err(|error| format!("invalid creationTimestamp: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handled(backup: &str) -> Value {
        json!({"data": {RESTORED_FROM: backup}})
    }

    #[test]
    fn creates_an_empty_cluster_only_at_first_installation() {
        assert_eq!(decide(None, Upgrade::Never, ""), Action::Bootstrap);
        assert_eq!(decide(None, Upgrade::Current, ""), Action::Adopt);
        assert_eq!(decide(None, Upgrade::Past, ""), Action::Adopt);
        assert_eq!(decide(Some(&json!({})), Upgrade::Never, ""), Action::Adopt);
        assert_eq!(decide(Some(&handled("")), Upgrade::Never, ""), Action::Skip);
    }

    #[test]
    fn restores_each_backup_once() {
        assert_eq!(decide(None, Upgrade::Never, "a"), Action::Bootstrap);
        assert_eq!(decide(None, Upgrade::Current, "a"), Action::Adopt);
        // Only servers wrote this record, so the restore must run, and fail if they still have data.
        for upgrade in [Upgrade::Never, Upgrade::Past] {
            assert_eq!(decide(Some(&json!({})), upgrade, "a"), Action::Bootstrap);
        }
        for upgrade in [Upgrade::Never, Upgrade::Current, Upgrade::Past] {
            assert_eq!(decide(Some(&handled("a")), upgrade, "a"), Action::Skip);
            assert_eq!(decide(Some(&handled("a")), upgrade, "b"), Action::Bootstrap);
        }
    }

    #[test]
    fn clearing_the_value_allows_another_restore() {
        assert_eq!(decide(Some(&handled("latest")), Upgrade::Never, ""), Action::Adopt);
        assert_eq!(decide(Some(&handled("")), Upgrade::Never, "latest"), Action::Bootstrap);
    }
}

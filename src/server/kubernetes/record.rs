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

#[derive(Debug, PartialEq, Eq)]
enum Action {
    Bootstrap,
    Skip,
    /// Record a cluster that no Job of this chart created.
    Adopt,
}

pub(super) async fn needs_bootstrap(api: &Api, restore_from: &str) -> Result<bool, String> {
    let [service, role] = owners(api).await?;
    // Older charts have no Role and keep no record, and their volumes might already be lost.
    let is_upgrade = created_at(&role)?.duration_since(created_at(&service)?) > CREATION_SKEW;
    let record = api.find(&path(api)).await?;
    let action = decide(record.as_ref(), is_upgrade, restore_from);
    if action == Action::Adopt {
        write(api, Some(restore_from)).await?;
    }
    Ok(action == Action::Bootstrap)
}

fn decide(record: Option<&Value>, is_upgrade: bool, restore_from: &str) -> Action {
    match record.and_then(|record| record["data"][RESTORED_FROM].as_str()) {
        Some(handled) if restore_from.is_empty() || restore_from == handled => Action::Skip,
        // After an upgrade, `restore.from` is left over from the installation.
        None if is_upgrade || (record.is_some() && restore_from.is_empty()) => Action::Adopt,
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

    #[test]
    fn creates_an_empty_cluster_only_at_first_installation() {
        assert_eq!(decide(None, false, ""), Action::Bootstrap);
        assert_eq!(decide(None, true, ""), Action::Adopt);
        assert_eq!(decide(Some(&json!({})), false, ""), Action::Adopt);
        for handled in ["", "latest"] {
            let record = json!({"data": {RESTORED_FROM: handled}});
            assert_eq!(decide(Some(&record), false, ""), Action::Skip);
        }
    }

    #[test]
    fn restores_each_backup_once() {
        assert_eq!(decide(None, false, "a"), Action::Bootstrap);
        assert_eq!(decide(None, true, "a"), Action::Adopt);
        // Servers with leftover volumes wrote this record, so the restore must run and fail.
        assert_eq!(decide(Some(&json!({})), false, "a"), Action::Bootstrap);
        let record = json!({"data": {RESTORED_FROM: "a"}});
        for is_upgrade in [false, true] {
            assert_eq!(decide(Some(&record), is_upgrade, "a"), Action::Skip);
            assert_eq!(decide(Some(&record), is_upgrade, "b"), Action::Bootstrap);
        }
    }
}

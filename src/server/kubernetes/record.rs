//! The ConfigMap `NAME-cluster`, which records that an installation has created its cluster.
//!
//! The record is not in the manifests, so no sync, rollback or pruning resets it. Kubernetes deletes
//! it once both of its owners are gone, which only happens when the chart is uninstalled.

use serde_json::{Value, json};

use super::api::{Api, SERVER_SIDE_APPLY};
use super::evidence::Evidence;

/// The `restore.from` value that the Job last restored, or an empty string if the value is unset.
const RESTORED_FROM: &str = "restored-from";
/// The `restore.from` value that was already set when the Job adopted the cluster.
const IGNORED_RESTORE: &str = "ignored-restore-from";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Create the cluster, from a backup if `restore.from` is set.
    Bootstrap,
    Skip,
    /// Record the existing cluster, without creating or restoring anything.
    Adopt,
    /// Change nothing, because only an operator can rule out an earlier cluster.
    Fail {
        reason: String,
    },
}

/// Returns `None` if the record alone doesn't determine the action.
pub(super) fn decide(record: Option<&Value>, restore_from: &str) -> Option<Action> {
    let data = &record?["data"];
    match data[RESTORED_FROM].as_str().or(data[IGNORED_RESTORE].as_str()) {
        Some(handled) if restore_from == handled => Some(Action::Skip),
        // Recording an empty value makes any later value a new restore.
        _ if restore_from.is_empty() => Some(Action::Adopt),
        Some(_) => Some(Action::Bootstrap),
        // The value is either a new request or left over from an older chart.
        None => None,
    }
}

/// Covers the cases that [`decide`] leaves open.
pub(super) fn decide_from_evidence(record: Option<&Value>, evidence: Evidence) -> Action {
    match evidence {
        // If a server has data, `bootstrap` keeps that cluster, and a restore fails.
        Evidence::AlwaysRecorded => Action::Bootstrap,
        Evidence::Cluster => Action::Adopt,
        // A recorded cluster has lost its volumes, and `restore.from` is set.
        Evidence::Inconclusive { .. } if record.is_some() => Action::Bootstrap,
        Evidence::Inconclusive { reason } => Action::Fail { reason },
    }
}

pub(super) async fn read(api: &Api) -> Result<Option<Value>, String> {
    api.find(&path(api)).await
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Event<'a> {
    /// A server belongs to a cluster. This keeps the Job's field.
    Running,
    Created {
        restore_from: &'a str,
    },
    Adopted {
        restore_from: &'a str,
    },
}

impl Event<'_> {
    fn data(self) -> Value {
        match self {
            Self::Running => json!({}),
            Self::Created { restore_from } => json!({RESTORED_FROM: restore_from}),
            Self::Adopted { restore_from: "" } => json!({RESTORED_FROM: ""}),
            Self::Adopted { restore_from } => json!({IGNORED_RESTORE: restore_from}),
        }
    }
}

/// Creates or updates the record.
pub(super) async fn write(api: &Api, event: Event<'_>) -> Result<(), String> {
    let owners = api.service_and_role().await?.map(|owner| {
        json!({"apiVersion": owner["apiVersion"], "kind": owner["kind"],
            "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"]})
    });
    let manager = match event {
        Event::Running => "llm-config-server",
        Event::Created { .. } | Event::Adopted { .. } => "llm-config-bootstrap",
    };
    let record = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": event.data(),
        "metadata": {"name": format!("{}-cluster", api.statefulset), "ownerReferences": owners}});
    // Unlike a POST, server-side apply lets RBAC restrict `create` to one name.
    let path = format!("{}?fieldManager={manager}&force=true", path(api));
    let written = api.patch(&path, SERVER_SIDE_APPLY, record).await?;
    written.map(drop).ok_or_else(|| format!("PATCH {path}: conflict"))
}

fn path(api: &Api) -> String {
    api.path("api", "configmaps", "-cluster")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(event: Event<'_>, restore_from: &str) -> Option<Action> {
        decide(Some(&json!({"data": event.data()})), restore_from)
    }

    fn inconclusive() -> Evidence {
        Evidence::Inconclusive { reason: "older chart".to_owned() }
    }

    #[test]
    fn creates_an_empty_cluster_only_at_first_installation() {
        assert_eq!(decide_from_evidence(None, Evidence::AlwaysRecorded), Action::Bootstrap);
        assert_eq!(decide_from_evidence(None, Evidence::Cluster), Action::Adopt);
        assert_eq!(after(Event::Running, ""), Some(Action::Adopt));
        assert_eq!(after(Event::Created { restore_from: "" }, ""), Some(Action::Skip));
    }

    #[test]
    fn fails_if_an_earlier_cluster_is_possible() {
        assert_eq!(decide(None, ""), None);
        assert_eq!(decide(None, "latest"), None);
        assert!(matches!(decide_from_evidence(None, inconclusive()), Action::Fail { .. }));
    }

    #[test]
    fn restores_each_backup_once() {
        assert_eq!(after(Event::Running, "a"), None);
        assert_eq!(decide_from_evidence(Some(&json!({})), inconclusive()), Action::Bootstrap);
        let restored = Event::Created { restore_from: "a" };
        assert_eq!(after(restored, "a"), Some(Action::Skip));
        assert_eq!(after(restored, "b"), Some(Action::Bootstrap));
    }

    #[test]
    fn leftover_value_is_neither_restored_nor_recorded_as_restored() {
        let adopted = Event::Adopted { restore_from: "a" };
        assert_eq!(adopted.data().get(RESTORED_FROM), None);
        assert_eq!(after(adopted, "a"), Some(Action::Skip));
        assert_eq!(after(adopted, "b"), Some(Action::Bootstrap));
        let reset = json!({"data": {IGNORED_RESTORE: "a", RESTORED_FROM: ""}});
        assert_eq!(decide(Some(&reset), "a"), Some(Action::Bootstrap));
    }

    #[test]
    fn clearing_the_value_allows_another_restore() {
        assert_eq!(after(Event::Created { restore_from: "latest" }, ""), Some(Action::Adopt));
        assert_eq!(after(Event::Adopted { restore_from: "" }, "latest"), Some(Action::Bootstrap));
    }
}

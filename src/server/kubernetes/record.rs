//! The ConfigMap `NAME-cluster`, which records that an installation has created its cluster.
//!
//! The record is not in the manifests, so no sync, rollback or pruning resets it. Kubernetes deletes
//! it once both of its owners are gone, which only happens when the chart is uninstalled.

use serde_json::{Value, json};

use super::api::{Api, SERVER_SIDE_APPLY};

/// The `restore.from` value that the Job last restored, or an empty string if the value is unset.
const RESTORED_FROM: &str = "restored-from";
/// A leftover `restore.from` value that must never be restored. Existing records can have this field.
const IGNORED_RESTORE: &str = "ignored-restore-from";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Create the cluster, from a backup if `restore.from` is set.
    Bootstrap,
    Skip,
    /// Record the existing cluster, without creating or restoring anything.
    Adopt,
}

/// If a server has data that the record doesn't show, [`Action::Bootstrap`] is still safe:
/// `bootstrap` keeps that cluster, and a restore fails.
pub(super) fn decide(record: Option<&Value>, restore_from: &str) -> Action {
    let Some(record) = record else {
        return Action::Bootstrap;
    };
    let data = &record["data"];
    let handled = data[RESTORED_FROM].as_str().or(data[IGNORED_RESTORE].as_str());
    if handled == Some(restore_from) {
        Action::Skip
    } else if restore_from.is_empty() {
        // Recording an empty value makes any later value a new restore.
        Action::Adopt
    } else {
        Action::Bootstrap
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
    Adopted,
}

impl Event<'_> {
    fn data(self) -> Value {
        match self {
            Self::Running => json!({}),
            Self::Created { restore_from } => json!({RESTORED_FROM: restore_from}),
            Self::Adopted => json!({RESTORED_FROM: ""}),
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
        Event::Created { .. } | Event::Adopted => "llm-config-bootstrap",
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

    fn after(event: Event<'_>, restore_from: &str) -> Action {
        decide(Some(&json!({"data": event.data()})), restore_from)
    }

    #[test]
    fn creates_an_empty_cluster_only_at_first_installation() {
        assert_eq!(decide(None, ""), Action::Bootstrap);
        assert_eq!(after(Event::Running, ""), Action::Adopt);
        assert_eq!(after(Event::Adopted, ""), Action::Skip);
        assert_eq!(after(Event::Created { restore_from: "" }, ""), Action::Skip);
    }

    #[test]
    fn any_record_prevents_an_empty_cluster() {
        let records = [
            json!({}),
            json!({"data": {RESTORED_FROM: "a"}}),
            json!({"data": {IGNORED_RESTORE: "a"}}),
        ];
        for record in records {
            assert_eq!(decide(Some(&record), ""), Action::Adopt, "{record}");
        }
    }

    #[test]
    fn restores_each_backup_once() {
        assert_eq!(decide(None, "a"), Action::Bootstrap);
        assert_eq!(after(Event::Running, "a"), Action::Bootstrap);
        let restored = Event::Created { restore_from: "a" };
        assert_eq!(after(restored, "a"), Action::Skip);
        assert_eq!(after(restored, "b"), Action::Bootstrap);
    }

    #[test]
    fn ignored_value_is_not_restored() {
        let ignored = json!({"data": {IGNORED_RESTORE: "a"}});
        assert_eq!(decide(Some(&ignored), "a"), Action::Skip);
        assert_eq!(decide(Some(&ignored), "b"), Action::Bootstrap);
        let reset = json!({"data": {IGNORED_RESTORE: "a", RESTORED_FROM: ""}});
        assert_eq!(decide(Some(&reset), "a"), Action::Bootstrap);
    }

    #[test]
    fn clearing_the_value_allows_another_restore() {
        assert_eq!(after(Event::Created { restore_from: "latest" }, ""), Action::Adopt);
        assert_eq!(after(Event::Adopted, "latest"), Action::Bootstrap);
    }
}

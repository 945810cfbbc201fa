//! What the bootstrap Job can find out about an installation that no Job has recorded yet.

use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::api::Api;
use crate::node_client::{NOT_JOINED, NodeClient};

/// The annotation that the chart's `poddisruptionbudget.yaml` sets.
const KEEPS_RECORD: &str = "llm-config/keeps-record";
const BUDGETS: &str = "poddisruptionbudgets";
/// Tools create the resources of one installation in different orders, or concurrently.
const CREATION_SKEW: SignedDuration = SignedDuration::from_secs(10);

#[derive(Debug)]
pub(super) enum Evidence {
    /// The installation began with a chart that records its cluster.
    AlwaysRecorded,
    /// A server belongs to a cluster.
    Cluster,
    /// Every server is empty, but an unrecorded cluster might have lost its volumes.
    Inconclusive { reason: String },
}

/// Fails if the result depends on a server that doesn't respond, because that server might have the
/// only copy of the data.
pub(super) async fn collect(
    api: &Api,
    client: &NodeClient,
    urls: &[String],
) -> Result<Evidence, String> {
    let [service, role] = api.service_and_role().await?;
    // A missing or unreadable budget must not prevent an adoption.
    let budget = api.find(&api.path("apis/policy", BUDGETS, "")).await.transpose();
    let Err(reason) = check_always_recorded(&service, &role, budget) else {
        return Ok(Evidence::AlwaysRecorded);
    };
    let results = join_all(urls.iter().map(|url| client.cluster_id(url))).await;
    if results.iter().any(Result::is_ok) {
        return Ok(Evidence::Cluster);
    }
    for (url, result) in urls.iter().zip(results) {
        match result {
            Err(error) if error != NOT_JOINED => return Err(format!("{url}: {error}")),
            _ => {}
        }
    }
    Ok(Evidence::Inconclusive { reason })
}

/// Returns the reason why the installation might have begun with a chart that kept no record.
///
/// Those charts have no Role, and no cluster can form without the headless Service. A Role that is as
/// old as that Service therefore rules them out. A newer Role proves nothing, because it may just be late.
fn check_always_recorded(
    service: &Value,
    role: &Value,
    budget: Option<Result<Value, String>>,
) -> Result<(), String> {
    let has_original_role = is_as_old_as(role, service);
    let budget = match budget {
        Some(budget) if allows_reading_budget(role) => budget?,
        // Only the Role's age is known if the installation omits the budget, or if it uses chart
        // 0.4.0, which keeps the record but neither marks its budget nor allows reading it.
        _ if has_original_role => return Ok(()),
        _ => return Err("its Role is newer than its headless Service".to_owned()),
    };
    if !was_created_by_recording_chart(&budget) {
        return Err("its PodDisruptionBudget comes from an older chart or was edited".to_owned());
    }
    // Recreating the budget during an upgrade resets its generation.
    if !has_original_role && !is_as_old_as(&budget, service) {
        return Err(
            "its Role and PodDisruptionBudget are newer than its headless Service".to_owned()
        );
    }
    Ok(())
}

fn allows_reading_budget(role: &Value) -> bool {
    let rules = role["rules"].as_array().into_iter().flatten();
    rules.filter_map(|rule| rule["resources"].as_array()).flatten().any(|name| name == BUDGETS)
}

fn is_as_old_as(resource: &Value, other: &Value) -> bool {
    let created_at = |resource: &Value| -> Option<Timestamp> {
        resource["metadata"]["creationTimestamp"].as_str()?.parse().ok()
    };
    let times = created_at(resource).zip(created_at(other));
    times.is_some_and(|(time, other_time)| time.duration_since(other_time) <= CREATION_SKEW)
}

/// Every chart has a PodDisruptionBudget, whose spec no value changes. The spec changed when the
/// annotation was added, so an upgrade from an older chart increments the generation.
///
/// The StatefulSet's generation would not work: correcting the image of a first installation
/// increments it, and deleting the StatefulSet along with its volumes resets it.
fn was_created_by_recording_chart(budget: &Value) -> bool {
    let metadata = &budget["metadata"];
    metadata["annotations"][KEEPS_RECORD] == "true" && metadata["generation"] == 1
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const INSTALLED: &str = "2026-01-01T00:00:00Z";
    const LATER: &str = "2026-01-01T00:00:30Z";

    fn is_always_recorded(role_time: &str, readable: &str, budget: Result<Value, String>) -> bool {
        let service = json!({"metadata": {"creationTimestamp": INSTALLED}});
        let role = json!({"metadata": {"creationTimestamp": role_time}, "rules": [{"resources": [readable]}]});
        check_always_recorded(&service, &role, Some(budget)).is_ok()
    }

    #[test]
    fn recognizes_a_first_installation_of_chart_0_4() {
        let denied = || Err("403 Forbidden".to_owned());
        assert!(is_always_recorded(INSTALLED, "services", denied()));
        assert!(!is_always_recorded(LATER, "services", denied()));
        assert!(!is_always_recorded("", "services", denied()));
        assert!(!is_always_recorded(INSTALLED, BUDGETS, denied()));
    }

    #[test]
    fn distinguishes_a_recreated_budget_from_a_late_resource() {
        for (role_time, budget_time, expected) in
            [(LATER, INSTALLED, true), (INSTALLED, LATER, true), (LATER, LATER, false)]
        {
            let budget = json!({"metadata": {"creationTimestamp": budget_time, "generation": 1,
                "annotations": {KEEPS_RECORD: "true"}}});
            assert_eq!(is_always_recorded(role_time, BUDGETS, Ok(budget)), expected);
        }
    }

    #[test]
    fn recognizes_an_older_chart_before_and_after_its_upgrade() {
        let annotations = json!({KEEPS_RECORD: "true"});
        let installed = json!({"metadata": {"generation": 1, "annotations": annotations}});
        let upgraded = json!({"metadata": {"generation": 2, "annotations": annotations}});
        let not_yet_upgraded = json!({"metadata": {"generation": 1}});
        assert!(was_created_by_recording_chart(&installed));
        assert!(!was_created_by_recording_chart(&upgraded));
        assert!(!was_created_by_recording_chart(&not_yet_upgraded));
    }
}

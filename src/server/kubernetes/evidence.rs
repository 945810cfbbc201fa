//! What the bootstrap Job can find out about an installation that no Job has recorded yet.

use futures::future::join_all;
use serde_json::Value;

use super::api::Api;
use crate::node_client::{NOT_JOINED, NodeClient};

/// The annotation that the chart's `poddisruptionbudget.yaml` sets.
const KEEPS_RECORD: &str = "llm-config/keeps-record";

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
    let reason = match api.get(&api.path("apis/policy", "poddisruptionbudgets", "")).await {
        Ok(budget) if was_created_by_recording_chart(&budget) => {
            return Ok(Evidence::AlwaysRecorded);
        }
        Ok(_) => "its PodDisruptionBudget comes from an older chart or was edited".to_owned(),
        // The Role of chart 0.4.0 denies this request, which must not prevent an adoption.
        Err(reason) => reason,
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

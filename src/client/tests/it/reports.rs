//! Tests that a live config reports rejected values to the cluster.

use serde::Deserialize;

use crate::live::{Settings, app, node};
use crate::support::*;

fn rollout(value: &str) -> String {
    format!(r#"{{"value":{value},"from":1,"share":10}}"#)
}

const REJECTED: &str = "rollout/limit: invalid type, expected u32";

async fn wait_for_problem(node: &Fake, expected: &str) {
    let last = || node.script(|script| Some(script.reports.last()?.problem.clone()));
    wait_until(&format!("{expected:?} is reported"), || last().as_deref() == Some(expected)).await;
}

#[tokio::test]
async fn problem_starts_with_key_of_rejected_rollout() {
    /// Requires `limit` to be one of `sizes`.
    #[derive(Deserialize)]
    #[serde(try_from = "Fields")]
    struct Checked;

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Fields {
        limit: u32,
        sizes: Vec<u32>,
    }

    impl TryFrom<Fields> for Checked {
        type Error = &'static str;

        fn try_from(Fields { limit, sizes }: Fields) -> Result<Self, Self::Error> {
            assert!(limit > 0, "the limit is zero");
            sizes.contains(&limit).then_some(Self).ok_or("the limit is not a size")
        }
    }

    for (key, candidate, expected) in [
        ("rollout/limit", "\"much\"", REJECTED),
        ("rollout/sizes", "[1,null]", "rollout/sizes[1]: invalid type, expected u32"),
        ("rollout/limit", "2", "rollout/limit: failed validation"),
        ("rollout/sizes", "[2]", "rollout/sizes: failed validation"),
        ("rollout/limit", "0", "rollout/limit: failed validation"),
    ] {
        let node = Fake::start().await;
        node.store(5, "limit", "1").store(5, "sizes", "[1]").store(5, key, &rollout(candidate));
        let _config = app(&node.endpoint()).live::<Checked>().await.unwrap();
        wait_for_problem(&node, expected).await;
    }
}

#[tokio::test]
async fn report_moves_to_another_node_after_not_ready() {
    let nodes = [Fake::start().await, Fake::start().await];
    for node in &nodes {
        node.store(5, "limit", "1");
    }
    let builder = Client::builder().endpoints(nodes.iter().map(Fake::endpoint));
    let client = builder.follow_members(false).build().unwrap();
    let _config = client.namespace("n").live::<Settings>().await.unwrap();
    let first = || nodes.iter().position(|node| node.script(|script| !script.reports.is_empty()));
    wait_until("the client has reported", || first().is_some()).await;
    let first = first().unwrap();

    nodes[first].script(|script| script.report_error = Some("NOT_READY"));
    for node in &nodes {
        node.update(6, "rollout/limit", &rollout("\"much\""));
    }
    wait_for_problem(&nodes[1 - first], REJECTED).await;
    assert_eq!(nodes[first].script(|script| script.reports.len()), 2);
}

#[tokio::test]
async fn invalid_stable_value_does_not_hide_rejected_rollout() {
    let (node, cache) = (node().await, TempPath::new());
    let start = || app(&node.endpoint()).live::<Settings>().cache_file(&cache.path);
    let stable = "limit: invalid type, expected u32";
    let both = format!("{REJECTED}; {stable}");
    let config = start().await.unwrap();
    node.update(6, "limit", "null").update(7, "rollout/limit", &rollout("2"));
    wait_for_problem(&node, stable).await;
    node.update(8, "rollout/limit", &rollout("\"much\""));
    wait_for_problem(&node, &both).await;

    drop(config);
    node.script(|script| script.reports.clear());
    let _from_cache = start().await.unwrap();
    wait_for_problem(&node, &both).await;
    node.remove("base", 9, "rollout/limit");
    wait_for_problem(&node, stable).await;
}

#[tokio::test]
async fn rejected_rollout_is_reported_during_backoff() {
    let node = node().await;
    node.script(|script| script.report_error = Some("UNAUTHENTICATED"));
    let _config = app(&node.endpoint()).live::<Settings>().await.unwrap();
    wait_for_problem(&node, "").await;
    node.update(6, "rollout/limit", &rollout("\"much\""));
    wait_for_problem(&node, REJECTED).await;
}

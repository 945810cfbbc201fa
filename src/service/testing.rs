//! Sample data and assertions for unit tests.
#![allow(clippy::unwrap_used, reason = "test-only code")]

use llm_config_domain::{Address, Change, Details, Entry, JsonValue};
use llm_config_replica::{Advertise, Member, Role, Status};

use crate::metrics::Metrics;

/// Returns a change in the base environment. If `value` is `None`, the change is a delete.
pub fn change(revision: u64, namespace: &str, key: &str, value: Option<&str>) -> Change {
    Change::of(Entry {
        address: Address::parse(namespace, key, "base").unwrap(),
        version: revision,
        revision,
        value: value.map(|text| JsonValue::parse(text.as_bytes()).unwrap().into()),
        created_at_ms: 0,
        created_by: String::new(),
        updated_at_ms: 0,
        updated_by: String::new(),
        details: Details { description: "two\nlines".into(), ..Details::default() },
        comment: String::new(),
        rollout: None,
        review: None,
        is_erased: false,
        attachment: None,
        origin: Default::default(),
    })
}

/// Returns the status of the leader of a healthy three-node cluster.
pub fn status() -> Status {
    let member = |id, reachable| Member {
        id,
        role: if id == 1 { Role::Leader } else { Role::Follower },
        addresses: Advertise::default(),
        reachable,
        disk_full: false,
        matched_index: Some(9),
        version: "0.1.0".to_owned(),
    };
    Status {
        cluster_id: Some("c".to_owned()),
        node_id: 1,
        role: Role::Leader,
        leader_id: Some(1),
        leader: None,
        term: 1,
        last_log_index: 9,
        purged_index: 0,
        committed_index: 9,
        applied_index: 9,
        revision: 3,
        has_quorum: true,
        members: vec![member(1, true), member(2, true), member(3, true)],
    }
}

/// Asserts that the rendered metrics contain each of `expected`, and returns the rendered output.
#[track_caller]
pub fn assert_metrics(metrics: &Metrics, expected: &[&str]) -> String {
    let page = metrics.render().unwrap();
    for text in expected {
        assert!(page.contains(text), "{text} not found in\n{page}");
    }
    page
}

//! Checks the metric names, types and labels in `docs/reference/metrics.md` against a node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use llm_config_domain::Ban;
use llm_config_replica::{
    Advertise, DurationSample, EngineStats, Member, PeerSample, Readings, Role, SnapshotSample,
    Stats, Status,
};
use llm_config_service::metrics::{CertificateSample, HealthSample, Metrics, NodeSample};

use crate::support::*;

/// Maps each metric name to its type and labels.
type Catalog = BTreeMap<String, (String, BTreeSet<String>)>;

fn readings() -> Readings {
    let durations = || DurationSample { bounds: &[0.1, 0.5], counts: vec![2, 1, 0], seconds: 0.4 };
    let snapshots = ["build", "send", "install"].map(|op| SnapshotSample {
        op,
        durations: durations(),
        failures: 0,
    });
    let peer = PeerSample {
        id: 2,
        responded: ["append", "heartbeat", "vote"].map(|rpc| (rpc, durations())),
        failed: ["append", "heartbeat", "vote", "snapshot"].map(|rpc| (rpc, 1)),
    };
    Readings {
        voters: 3,
        learners: 0,
        snapshot_index: 4,
        log_bytes: 4096,
        quorum_ack_age: Some(Duration::from_millis(30)),
        contact_ages: vec![(2, Duration::from_millis(40))],
        disk_wait: Duration::from_millis(50),
        differing: BTreeMap::from([(2, 4)]),
        state_agreed_at_ms: Some(1_700_000_000_000),
        log_fsync: durations(),
        apply: durations(),
        proposal: durations(),
        read_index: durations(),
        snapshots,
        peers: vec![peer],
        engines: ["log", "state"]
            .map(|name| (name, EngineStats { level0_files: 3, ..Default::default() })),
    }
}

fn sample(role: Role) -> NodeSample {
    let member = |id| Member {
        id,
        role: Role::Follower,
        addresses: Advertise::default(),
        reachable: true,
        disk_full: false,
        matched_index: Some(7),
        version: "0.1.0".to_owned(),
    };
    NodeSample {
        status: Status {
            cluster_id: Some("c".to_owned()),
            node_id: 1,
            role,
            leader_id: Some(1),
            leader: None,
            term: 3,
            last_log_index: 9,
            purged_index: 0,
            committed_index: 9,
            applied_index: 8,
            revision: 5,
            has_quorum: true,
            members: vec![member(1), member(2), member(3)],
        },
        stats: Stats {
            block_cache_hits: 11,
            proposals_failed: [
                ("no_leader", 0),
                ("overloaded", 0),
                ("storage_full", 0),
                ("unknown", 2),
            ],
            ..Stats::default()
        },
        readings: readings(),
        ready: true,
        leader_contact_age: Some(Duration::from_millis(150)),
        active: Some(llm_config_domain::Environment::BUILT_IN.into_iter().zip(1..).collect()),
        audit: Some(Default::default()),
        health: Some(HealthSample {
            whole: 1,
            parts: [("raft", 1), ("storage", 2), ("cache", 2), ("disk", 2), ("secrets", 2)],
        }),
        admitted: [(3, 10), (0, 0)],
        watchers_max: 0,
        cache: Default::default(),
    }
}

fn page(role: Role) -> String {
    let metrics = Metrics::new();
    metrics.sample_with(move || sample(role));
    metrics.known_listener("http", 100);
    metrics.locked_out(&[llm_config_proto::v1::LockedOutClient {
        principal: "web".into(),
        reason: "revoked".into(),
        ..Default::default()
    }]);
    metrics.bans(vec![Ban {
        address: "192.0.2.7".to_owned(),
        reason: "failed_authentication".to_owned(),
        until_ms: u64::MAX,
        strikes: 1,
        since_ms: 0,
    }]);
    metrics.certificate("client", || CertificateSample { reloads: 3, ..Default::default() });
    metrics.certificate("node", || CertificateSample {
        expires_at_s: 4_000_000_000,
        reloads: 1,
        reloads_failed: 2,
    });
    metrics.http("GET", "/api/v1/txn", 200, Duration::from_millis(1));
    metrics.error("get", "NOT_FOUND");
    metrics.grpc_known(&["/llmconfig.v1.ConfigService/Get"], &["OK"]);
    // Tokio metrics are only available inside a runtime.
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let _guard = runtime.enter();
    metrics.render().unwrap()
}

fn exported(page: &str) -> Catalog {
    let types: BTreeMap<_, _> = page
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '))
        .map(|(name, kind)| (name.to_owned(), kind.to_owned()))
        .collect();
    let mut catalog = Catalog::new();
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        let series = line.rsplit_once(' ').unwrap().0;
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let base = ["_bucket", "_sum", "_count"]
            .iter()
            .find_map(|suffix| name.strip_suffix(suffix))
            .filter(|b| types.contains_key(*b));
        let name = base.unwrap_or(name);
        let metric = catalog
            .entry(name.to_owned())
            .or_insert_with(|| (types[name].clone(), BTreeSet::new()));
        let labels = labels
            .trim_end_matches('}')
            .split("\",")
            .filter_map(|pair| Some(pair.split_once('=')?.0.to_owned()));
        metric.1.extend(labels.filter(|label| label != "le"));
    }
    catalog
}

fn documented() -> Catalog {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/metrics.md");
    let text = std::fs::read_to_string(path).unwrap();
    let mut catalog = Catalog::new();
    for line in text.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<_> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [name, kind, labels, unit, meaning] = cells[..] else {
            panic!("expected five columns: {line}")
        };
        assert!(!unit.is_empty() && !meaning.is_empty(), "{line}");
        let labels = labels
            .split(',')
            .map(|l| l.trim().trim_matches('`').to_owned())
            .filter(|l| !l.is_empty() && l != "–");
        let old =
            catalog.insert(name.trim_matches('`').to_owned(), (kind.to_owned(), labels.collect()));
        assert!(old.is_none(), "duplicate metric: {line}");
    }
    catalog
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn docs_match_exported_metrics() {
    let (exported, documented) = (exported(&page(Role::Leader)), documented());
    let missing: Vec<_> = exported.keys().filter(|name| !documented.contains_key(*name)).collect();
    assert!(missing.is_empty(), "exported but missing from metrics.md: {missing:?}");
    let stale: Vec<_> = documented.keys().filter(|name| !exported.contains_key(*name)).collect();
    assert!(stale.is_empty(), "listed in metrics.md but not exported: {stale:?}");
    assert_eq!(exported, documented);
}

#[test]
fn only_counters_have_total_suffix() {
    for (name, (kind, _)) in exported(&page(Role::Leader)) {
        // This gauge is the only documented exception to the `_total` convention.
        if name != "config_active_total" {
            assert_eq!(kind == "counter", name.ends_with("_total"), "{name} is a {kind}");
        }
    }
}

#[test]
fn only_leader_exports_entry_counts() {
    let production = "config_active_total{environment=\"production\"}";
    assert!(page(Role::Leader).contains(&format!("{production} 4")));
    assert!(page(Role::Follower).contains(&format!("{production} 0")));
}

#[test]
fn exports_block_cache_and_peer_lag() {
    let page = page(Role::Leader);
    assert!(page.contains("rocksdb_block_cache_hits_total 11"), "{page}");
    assert!(page.contains("llm_config_raft_peer_lag_entries{peer=\"2\"} 2"), "{page}");
    assert!(!page.contains("llm_config_raft_peer_lag_entries{peer=\"1\"}"), "{page}");
}

#[test]
fn exports_certificate_expiry_and_reloads() {
    let page = page(Role::Leader);
    for line in [
        "tls_certificate_expiry_timestamp_seconds{certificate=\"node\"} 4000000000",
        "tls_reloads_total{result=\"ok\"} 4",
        "tls_reloads_total{result=\"failed\"} 2",
        "tls_handshake_failures_total{listener=\"raft\"} 0",
    ] {
        assert!(page.contains(line), "{line} not found in:\n{page}");
    }
}

#[test]
fn replica_histograms_are_consistent() {
    let page = page(Role::Leader);
    for line in [
        "llm_config_raft_log_fsync_duration_seconds_bucket{le=\"0.1\"} 2",
        "llm_config_raft_log_fsync_duration_seconds_bucket{le=\"0.5\"} 3",
        "llm_config_raft_log_fsync_duration_seconds_bucket{le=\"+Inf\"} 3",
        "llm_config_raft_log_fsync_duration_seconds_sum 0.4",
        "llm_config_raft_rpc_duration_seconds_count{peer=\"2\",rpc=\"vote\"} 3",
        "llm_config_raft_proposals_failed_total{reason=\"unknown\"} 2",
        "rocksdb_level0_files{database=\"log\"} 3",
        "health_check_status{component=\"raft\"} 1",
    ] {
        assert!(page.contains(line), "{line} not found in:\n{page}");
    }
}

//! Checks that timed rollout steps follow the cluster's time, not the leader's clock.

use std::io::Write as _;
use std::process::Command;

use serde_json::json;

use llm_config_tests::{Cluster, succeed, wait_until};

const DAY_NS: i64 = 24 * 3_600 * 1_000_000_000;

#[test]
fn fast_clock_on_the_leader_does_not_shorten_steps() {
    let mut cluster = Cluster::new(3);
    let [library, offset] = ["shim.so", "offset"].map(|name| cluster.dir.path().join(name));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../jepsen-lite/lab/shim.c");
    let flags = ["-shared", "-fPIC", r#"-DORIGINAL_VALUE="a""#, r#"-DALTERED_VALUE="b""#];
    succeed(Command::new("cc").args(flags).args([source, "-o"]).arg(&library));
    std::fs::write(&offset, [0; 4_096]).unwrap();
    cluster.nodes[0].env = vec![
        ("LD_PRELOAD", library.display().to_string()),
        ("LCJL_SHIM", offset.display().to_string()),
    ];
    cluster.serve();
    let node = &cluster.nodes[0];
    wait_until("the latest format", || {
        node.cluster().is_some_and(|status| status["upgrade"]["state"] == "finalized")
    });
    std::fs::OpenOptions::new()
        .write(true)
        .open(&offset)
        .unwrap()
        .write_all(&DAY_NS.to_ne_bytes())
        .unwrap();
    wait_until("the clock skew", || node.metric("llm_config_clock_ahead_seconds") > Some(0.0));
    node.request_with_retry("POST", "/api/v1/cluster/transfer-leader", r#"{"to": 1}"#);

    for (key, every_seconds) in [("hourly", 3_600), ("quick", 1)] {
        node.put_with_retry(key, "1");
        let body = json!({"value": 2, "steps": [1, 100], "every_seconds": every_seconds});
        let path = format!("/api/v1/rollouts/test/{key}/start");
        node.request_with_retry("POST", &path, &body.to_string());
    }
    node.wait_for_value("quick", json!(2));
    assert_eq!(node.get("/api/v1/rollouts/test/hourly").unwrap().json()["percent"], 1.0);
}

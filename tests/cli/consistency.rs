//! Tests the CLI's default read consistency.

use llm_config_tests::http;

use super::harness::Cli;

const READS: [&str; 8] = [
    "get n k",
    "list n",
    "resolve n",
    "history n k",
    "namespaces",
    "schema list n",
    "rollout list n",
    "audit list",
];

#[test]
fn reads_are_linearizable_by_default() {
    let cli = Cli::start();
    cli.ok("set n k 1");
    let cached_reads = || {
        let page = http(cli.cluster.nodes[0].ports.metrics, "GET", "/metrics", None).unwrap().body;
        let series = "config_reads_total{consistency=\"cached\"}";
        page.lines().find(|line| line.starts_with(series)).map(str::to_owned)
    };
    let before = cached_reads();
    for line in READS {
        cli.ok(line).omits("warning");
        assert_eq!(cached_reads(), before, "{line}");
    }
    cli.ok("get n k --consistency cached");
    assert_ne!(cached_reads(), before);
}

#[test]
fn reads_fall_back_to_the_cache_without_a_quorum() {
    let mut cli = Cli::offline(3);
    cli.cluster.serve();
    cli.ok("set n k 1");
    assert_eq!(cli.value("k"), "1");
    cli.cluster.nodes[1].kill();
    cli.cluster.nodes[2].pause();
    for line in ["get n k", "resolve n"] {
        cli.ok(line).says("warning: the cluster has no quorum").prints("1");
    }
    cli.fails("get n k --consistency linearizable --timeout 2", 1, "").prints_only("");
}

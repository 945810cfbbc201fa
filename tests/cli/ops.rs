//! Tests for `baseline` and `ops`, using Prometheus and Alertmanager stubs.

use llm_config_tests::has;
use serde_json::{Value, json};

use super::harness::{Cli, closed_port};
use super::prometheus::{Canned, Stub, now, prometheus};

const FIRING: &[(&str, &str)] = &[("alertname", "HighErrorRate"), ("severity", "critical")];
const FIRING_ON_A: &[(&str, &str)] =
    &[("alertname", "HighErrorRate"), ("severity", "critical"), ("instance", "a:9090")];
const INFO: &[(&str, &str)] = &[("alertname", "DeploymentStarted"), ("severity", "info")];

/// The rows of a report.
struct Report(Vec<Value>);

impl Report {
    #[track_caller]
    fn of(cli: &Cli, line: &str, code: i32) -> Self {
        let report = cli.pipe(&format!("{line} --output json"), "").exits(code, "").json();
        Self(report["checks"].as_array().unwrap().clone())
    }

    /// Asserts that a check has the expected result and returns its details.
    #[track_caller]
    fn row(&self, check: &str, subject: &str, result: &str) -> &str {
        let row = self.0.iter().find(|row| row["check"] == check && row["subject"] == subject);
        let row = row.unwrap_or_else(|| panic!("no row {check} {subject}: {:#?}", self.0));
        assert_eq!(row["result"], result, "{row}");
        row["found"].as_str().unwrap()
    }
}

fn record(prometheus: impl std::fmt::Display, options: &str) -> String {
    format!("baseline record --prometheus {prometheus} --window 7d {options}")
}

fn daily(overrides: Vec<Canned>) -> String {
    let alertmanager = Stub::start(|path, _| {
        assert_eq!(path, "/api/v2/alerts");
        (200, "[]".to_owned())
    });
    let prometheus = prometheus(overrides).address;
    format!("ops daily --prometheus {prometheus} --alertmanager http://{}", alertmanager.address)
}

fn yaml(text: &str) -> Value {
    serde_saphyr::from_str(text).unwrap()
}

#[test]
fn records_and_compares_baseline() {
    let cli = Cli::offline(1);
    let stub = prometheus(Vec::new());
    let recorded = cli.ok(&record(stub.address, "--file b.yml --rules r.yml"));
    assert_eq!(recorded.prints("p95_latency_ms").stderr, "");
    let file = yaml(&cli.read("b.yml"));
    has(&file, json!({"window": "7d", "cluster": "c"}));
    for (section, key, expected) in [
        ("baselines", "p95_latency_ms", 45.0),
        ("baselines", "request_rate_rps", 1000.0),
        ("baselines", "memory_usage_gb", 1.5),
        ("thresholds", "request_rate_rps", 1500.0),
        ("thresholds", "p95_latency_ms", 54.0),
        ("thresholds", "cache_hit_rate_pct", 80.0),
    ] {
        assert_eq!(file[section][key], expected, "{section} {key}");
    }
    assert_eq!(yaml(&cli.read("r.yml"))["groups"][0]["rules"].as_array().unwrap().len(), 6);
    for query in &stub.queries.lock().unwrap()[1..] {
        assert!(query.contains("job=\"llm-config-manager\", cluster=\"c\""), "{query}");
    }

    let compare =
        |stub: Stub| format!("baseline compare --prometheus {} --file b.yml", stub.address);
    cli.ok(&compare(stub)).prints("+0%").prints("ok").omits("degraded");
    let slow = prometheus(vec![
        ("1000 * histogram_quantile", vec![(&[], 60.0)]),
        ("avg_over_time(job:cache_hits", vec![]),
    ]);
    let result = cli.fails(&compare(slow), 1, "threshold exceeded: p95_latency_ms");
    result.prints(" degraded\n").prints("no data");
}

#[test]
fn does_not_record_missing_metrics() {
    let cli = Cli::offline(1);
    let two_clusters = || -> Canned {
        ("count by (cluster) (up", vec![(&[("cluster", "a")], 3.0), (&[("cluster", "b")], 3.0)])
    };
    let cases: [(Canned, _, _); 6] = [
        (("count_over_time((count by (job", vec![(&[], 576.0)]), 1, "for 28.6% of the last 7d"),
        (("avg_over_time(job_le", vec![(&[], 0.0)]), 1, "there were no requests"),
        (("count_over_time((count by (job", vec![]), 1, "recording.yml"),
        (("count by (cluster) (up", vec![]), 1, "has no targets for job"),
        (two_clusters(), 2, "specify one of the clusters"),
        (two_clusters(), 2, ": a, b"),
    ];
    for (canned, code, message) in cases {
        cli.fails(&record(prometheus(vec![canned]).address, "--file b.yml"), code, message);
        assert!(!cli.dir().join("b.yml").exists(), "{message}");
    }
    let stub = prometheus(vec![("job:cache_hits:rate5m", vec![])]);
    let message = "cache_hit_rate_pct: not recorded: no cache lookups";
    let file = yaml(&cli.ok(&record(stub.address, "--file -")).says(message).stdout);
    assert!(file["baselines"].get("cache_hit_rate_pct").is_none());
    assert!(file["gaps"]["cache_hit_rate_pct"].is_string());
}

#[test]
fn reports_prometheus_errors() {
    let cli = Cli::offline(1);
    let busy = Stub::start(|_, _| (503, r#"{"status":"error","error":"too busy"}"#.into()));
    let other = Stub::start(|_, _| (200, "<html>".into()));
    let closed = closed_port();
    cli.fails(&record(busy.address, ""), 1, "too busy");
    cli.fails(&record(other.address, ""), 1, "invalid Prometheus response");
    cli.fails(&record(closed, ""), 1, &closed.to_string());
    cli.fails(&record(format!("ftp://{closed}"), ""), 2, "--prometheus");
}

#[test]
fn daily_check_passes_on_healthy_cluster() {
    let (cli, line) = (Cli::start(), daily(Vec::new()));
    let report = Report::of(&cli, &line, 0);
    for (check, subject) in [
        ("cluster", ""),
        ("health", "node 1"),
        ("alert", ""),
        ("alertmanager", ""),
        ("scrape", "a:9090"),
        ("key number", "p95_latency_ms"),
        ("key number", "success_rate_pct"),
        ("key number", "write_errors_pct"),
        ("backup", "a:9090"),
        ("disk", "a:9090"),
        ("quota", "a:9090"),
        ("certificate", "a:9090 client"),
    ] {
        report.row(check, subject, "ok");
    }
    assert!(report.row("log", "", "not_checked").contains("--log"));
    cli.ok(&line).prints("0 failed, 0 attention").prints("daily check of the last 12h");
}

#[test]
fn daily_check_reports_off_site_lag() {
    const FIRST: &[(&str, &str)] = &[("instance", "a:9090")];
    const SECOND: &[(&str, &str)] = &[("instance", "b:9090")];
    let cli = Cli::start();
    let recently = now() - 60.0;
    for (first_is_leader, lags, last_attempt, expected) in [
        (1.0, [600.0, 600.0], recently, "attention"),
        // A follower only counts while there is no leader.
        (1.0, [0.0, 600.0], recently, "ok"),
        (0.0, [0.0, 600.0], recently, "attention"),
        // Without a frequent job, the limit is 26 hours.
        (1.0, [600.0, 600.0], 0.0, "ok"),
        (1.0, [94_000.0, 94_000.0], 0.0, "attention"),
        // After 50 hours, the check fails, but only if off-site backups are configured.
        (1.0, [190_000.0, 190_000.0], recently, "failed"),
        (1.0, [190_000.0, 190_000.0], 0.0, "attention"),
        // The nodes haven't measured the lag yet.
        (1.0, [-1.0, -1.0], recently, "not_checked"),
        (1.0, [-1.0, -1.0], 0.0, "not_checked"),
    ] {
        let line = daily(vec![
            ("llm_config_raft_is_leader", vec![(FIRST, first_is_leader), (SECOND, 0.0)]),
            ("backup_off_site_lag", vec![(FIRST, lags[0]), (SECOND, lags[1])]),
            ("backup_off_site_attempt", vec![(FIRST, last_attempt)]),
            ("backup_off_site_failing", vec![(FIRST, 0.0)]),
            ("backup_off_site_needs_consent", vec![(FIRST, 0.0)]),
        ]);
        let exit_code = (expected == "failed").into();
        Report::of(&cli, &line, exit_code).row("off-site backup", "", expected);
    }
}

#[test]
fn daily_check_reports_failures() {
    let cli = Cli::start();
    let line = daily(vec![
        // List these two first so that their queries don't match `up{` below.
        ("count by (cluster) (up", vec![(&[("cluster", "c")], 1.0)]),
        ("avg_over_time(instance:llm_config_serving:up", vec![(&[], 99.0)]),
        ("min_over_time(timestamp", vec![(FIRING, 1_700_000_000.0)]),
        ("max_over_time(timestamp", vec![(FIRING, 1_700_000_060.0)]),
        ("severity, instance) (ALERTS", vec![(FIRING_ON_A, 1.0)]),
        ("unless count by (alertname", vec![(FIRING, 2.0), (INFO, 1.0)]),
        ("count_over_time((count by (alertname", vec![(FIRING, 136.0), (INFO, 20.0)]),
        ("count by (alertname, severity) (ALERTS", vec![(FIRING, 1.0)]),
        ("count by (alertname) (ALERTS", vec![(FIRING, 1.0)]),
        ("1000 * histogram_quantile", vec![(&[], 250.0)]),
        ("backup_last_success", vec![(&[("instance", "a:9090")], 0.0)]),
        ("llm_config_storage_free_bytes{", vec![(&[("instance", "a:9090")], 5e10)]),
        ("up{", vec![(&[("instance", "b:9090")], 0.0)]),
        (
            "tls_certificate_expiry",
            vec![(&[("instance", "a:9090"), ("certificate", "node")], now() + 86_400.0)],
        ),
    ]);
    let report = Report::of(&cli, &line, 1);
    let expected = "critical; firing; 2 times, 34 min total; from 2023-11-14T22:13:20Z to 2023-11-14T22:14:20Z; on a:9090";
    assert_eq!(report.row("alert", "HighErrorRate", "failed"), expected);
    assert_eq!(
        report.row("alertmanager", "", "failed"),
        "firing alerts not received: HighErrorRate"
    );
    report.row("alert", "DeploymentStarted", "ok");
    report.row("scrape", "b:9090", "failed");
    report.row("key number", "p95_latency_ms", "failed");
    report.row("key number", "up_pct", "attention");
    report.row("backup", "a:9090", "failed");
    report.row("disk", "a:9090", "failed");
    report.row("certificate", "a:9090 node", "failed");
    cli.fails(&line, 1, "checks failed");
}

#[test]
fn scrapes_nodes_without_prometheus() {
    let cli = Cli::start();
    let report = Report::of(&cli, "ops daily", 0);
    for check in ["alert", "alertmanager", "log", "key number", "backup", "disk", "certificate"] {
        assert!(report.row(check, "", "not_checked").contains("--"), "{check}");
    }
    assert_eq!(report.row("alert", "", "not_checked"), "requires --prometheus URL");
    let page = format!(
        "backup_last_success_timestamp_seconds {}\nstorage_size_bytes 95\nstorage_quota_bytes 100\nllm_config_storage_free_bytes 50\nstorage_capacity_bytes 100\nconfig_operations_total{{operation=\"get\"}} 100\nconfig_errors_total{{code=\"INTERNAL\"}} 2\n",
        now() - 60.0
    );
    let node =
        Stub::start(move |path, _| (if path == "/metrics" { 200 } else { 404 }, page.clone()));
    let (node, closed) = (&node.address.to_string(), &closed_port().to_string());
    let report = Report::of(&cli, &format!("ops daily --metrics {node},{closed}"), 1);
    report.row("metrics", node, "ok");
    report.row("metrics", closed, "failed");
    report.row("backup", node, "ok");
    report.row("quota", node, "failed");
    let error_rate = report.row("key number", "error_rate_pct", "attention");
    assert!(error_rate.starts_with("2% since the nodes started"), "{error_rate}");
    assert_eq!(report.row("alert", "", "not_checked"), "requires --prometheus URL");

    let report = Report::of(&cli, &format!("ops daily --endpoints {closed}"), 1);
    assert!(
        report
            .row("cluster", "", "failed")
            .contains(&format!("all endpoints are unreachable: {closed}"))
    );
    let report = Report::of(&cli, &format!("ops daily --prometheus {closed}"), 1);
    report.row("prometheus", "", "failed");
    for check in ["disk", "alert"] {
        assert_eq!(report.row(check, "", "not_checked"), "Prometheus is unreachable");
    }
}

#[test]
fn checks_local_logs_and_backups() {
    let cli = Cli::start();
    let ago = |seconds| jiff::Timestamp::from_second(now() as i64 - seconds).unwrap();
    let log = format!("{} ERROR x: long ago\n{} ERROR x: it broke\n", ago(90_000), ago(60));
    cli.pipe("ops daily --log -", &log).prints("1 errors in 1 lines from the last 12h");

    std::fs::create_dir(cli.dir().join("backups")).unwrap();
    cli.write("backups/8-x.backup", "half");
    Report::of(&cli, "ops daily --data-dir .", 1).row("backup file", "8-x.backup", "failed");
    cli.fails("ops daily --log absent", 2, "");
    cli.fails("ops daily --data-dir absent", 2, "");
}

#[test]
fn weekly_check_compares_with_previous_week() {
    let cli = Cli::offline(1);
    let full_in_20_days = -6e11 / 86_400.0 / 20.0;
    let stub = prometheus(vec![
        ("unless count by (alertname", vec![(FIRING, 12.0)]),
        ("count_over_time((count by (alertname, severity) (ALERTS", vec![(FIRING, 136.0)]),
        ("[604800s] offset 604800s)))", vec![(&[], 30.0)]),
        ("deriv(llm_config_storage_free", vec![(&[("instance", "a:9090")], full_in_20_days)]),
    ]);
    let baselines = "baselines: {p95_latency_ms: 20, cpu_usage_pct: 40}";
    cli.write("b.yml", format!("recorded_at: \"2020-01-01T00:00:00Z\"\n{baselines}\n"));
    cli.write("alerts.md", "# Alerts\n\n## HighLatency\n");
    let line = format!("ops weekly --prometheus {} --file b.yml --runbook alerts.md", stub.address);
    let report = Report::of(&cli, &line, 0);
    let alert = report.row("alert", "HighErrorRate", "attention");
    assert!(alert.starts_with("critical; 12 times, 34 min (previous week: 12 times"), "{alert}");
    assert_eq!(report.row("runbook", "", "attention"), "no section for HighErrorRate");
    let latency = report.row("trend", "p95_latency_ms", "attention");
    assert_eq!(latency, "45 ms, previous week 30 ms (+50%)");
    report.row("trend", "cpu_usage_pct", "ok");
    assert!(report.row("disk full in", "a:9090", "attention").starts_with("20 days: "));
    report.row("quota full in", "a:9090", "ok");
    report.row("baseline", "age", "attention");
    report.row("baseline", "p95_latency_ms", "attention");
    report.row("baseline", "cpu_usage_pct", "ok");

    let short = prometheus(vec![(" offset 604800s)", vec![])]);
    let report = Report::of(&cli, &format!("ops weekly --prometheus {}", short.address), 0);
    assert!(report.row("trend", "", "not_checked").contains("0% of the previous week"));
    assert!(report.row("baseline", "", "not_checked").contains("--file"));
    let Report(rows) = Report::of(&cli, "ops weekly", 0);
    assert!(rows.iter().all(|row| row["result"] == "not_checked"), "{rows:#?}");
}

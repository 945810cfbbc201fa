//! Checks key metrics, disk and quota usage, and certificate expiry.

use std::collections::BTreeMap;

use super::check::{Check, Outcome};
use super::source::{Reading, Source};
use crate::ops::baseline::measures::{MEASURES, Window, numbers, rounded};
use crate::ops::metrics_page::Page;
use crate::ops::prometheus::{Prometheus, Sample, Selector};
use crate::output::{bytes, span};

const KEY: &str = "key number";
const DISK: &str = "disk";
const QUOTA: &str = "quota";
const CERTIFICATE: &str = "certificate";
const DAY_SECONDS: f64 = 86_400.0;
/// Attention and failure thresholds for disk and quota usage, as fractions.
const USED: (f64, f64) = (0.8, 0.9);
/// Attention and failure thresholds in days relative to expiry. Negative values are before expiry.
const CERTIFICATE_DAYS: (f64, f64) = (-21.0, -3.0);
/// Caps those thresholds at these fractions of the lifetime, as in the CertificateExpiring alert.
const CERTIFICATE_LIFETIME_LEFT: (f64, f64) = (0.25, 0.1);
const SECRETS_UNAVAILABLE: &str = "SECRETS_UNAVAILABLE";

/// The error rate groups, as (report key, `group` label, operations).
const GROUPS: [(&str, &str, &[&str]); 4] = [
    (
        "write_errors_pct",
        "writes",
        &[
            "decide",
            "delete",
            "plan_apply",
            "propose",
            "rollback",
            "schema_delete",
            "schema_put",
            "set",
            "txn",
        ],
    ),
    (
        "read_errors_pct",
        "reads",
        &[
            "changes",
            "diff",
            "export",
            "get",
            "history",
            "list",
            "namespaces",
            "resolve",
            "schema_get",
            "schemas",
        ],
    ),
    ("watch_errors_pct", "watches", &["watch"]),
    // Secret operations are a subset of reads and writes, identified by their error code.
    ("secret_errors_pct", "secrets", &[]),
];

const UP: &str = "up_pct";
const SUCCESS: &str = "success_rate_pct";
const HIT_RATE: &str = "cache_hit_rate_pct";
/// The minimum misses per second, as in the LowCacheHitRate alert. Below this rate, misses are
/// mostly first reads of an entry.
const MISSES_MIN: f64 = 1.0;

/// A key metric's target and the limit at which the check fails.
struct Target {
    key: &'static str,
    unit: &'static str,
    target: f64,
    limit: Option<f64>,
    higher_is_better: bool,
}

impl Target {
    fn check(&self, value: Option<f64>, when: &str) -> Check {
        let Self { key, unit, target, .. } = self;
        let Some(value) = value.filter(|value| value.is_finite()).map(rounded) else {
            if *key == HIT_RATE {
                let detail = format!("less than one cache miss per second {when}");
                return Check::new(KEY, *key, Outcome::Ok, detail);
            }
            return Check::new(KEY, *key, Outcome::NotChecked, format!("no data {when}"));
        };
        let violates =
            |bound: f64| if self.higher_is_better { value < bound } else { value > bound };
        let result = if self.limit.is_some_and(violates) {
            Outcome::Failed
        } else if violates(*target) {
            Outcome::Attention
        } else {
            Outcome::Ok
        };
        let side = if self.higher_is_better { "at least" } else { "at most" };
        let (value, target) = (super::quantity(value, unit), super::quantity(*target, unit));
        Check::new(KEY, *key, result, format!("{value} {when}; target: {side} {target}"))
    }
}

const fn target(
    higher_is_better: bool,
    key: &'static str,
    unit: &'static str,
    target: f64,
    limit: Option<f64>,
) -> Target {
    Target { key, unit, target, limit, higher_is_better }
}

/// The key metric targets. Limits match the alerts in `monitoring/prometheus/rules`.
const TARGETS: [Target; 11] = [
    target(true, UP, "%", 99.9, None),
    target(true, SUCCESS, "%", 99.0, Some(95.0)),
    target(false, "p95_latency_ms", "ms", 100.0, Some(200.0)),
    target(true, HIT_RATE, "%", 80.0, None),
    target(false, "cpu_usage_pct", "%", 70.0, None),
    target(false, "memory_usage_gb", "GiB", 2.0, Some(3.5)),
    target(false, "error_rate_pct", "%", 1.0, Some(5.0)),
    target(false, GROUPS[0].0, "%", 1.0, Some(5.0)),
    target(false, GROUPS[1].0, "%", 1.0, Some(5.0)),
    target(false, GROUPS[2].0, "%", 1.0, Some(5.0)),
    target(false, GROUPS[3].0, "%", 1.0, Some(5.0)),
];

pub(crate) async fn key(source: &Source, seconds: u64, now: u64) -> Vec<Check> {
    let (values, when) = match source {
        Source::Prometheus(prometheus, selector) => {
            match from_prometheus(prometheus, selector, seconds).await {
                Ok(values) => (values, format!("over {}", span(seconds))),
                Err(error) => return vec![Check::from_error(KEY, &error)],
            }
        }
        Source::Pages(pages) => (from_counters(pages, now), "since the nodes started".to_owned()),
        Source::Missing(reason) => return vec![reason.skip(KEY)],
    };
    let pages = matches!(source, Source::Pages(_));
    let targets = TARGETS.iter().filter(|target| !(pages && target.key == UP));
    targets.map(|target| target.check(values.get(target.key).copied(), &when)).collect()
}

type Values = BTreeMap<&'static str, f64>;

async fn from_prometheus(
    prometheus: &Prometheus,
    selector: &Selector,
    seconds: u64,
) -> anyhow::Result<Values> {
    let mean = |metric: &str, matchers: &str| {
        format!("avg_over_time({}[{seconds}s])", selector.of(metric, matchers))
    };
    let slo = "slo=\"requests-availability\"";
    let (bad, all) = (mean("slo:sli_bad:rate5m", slo), mean("slo:sli_total:rate5m", slo));
    let mut keys = vec![UP, SUCCESS];
    let mut expressions = vec![
        // Unlike `up`, this series doesn't count a waiting node.
        format!("100 * avg by (job, cluster) ({})", mean("instance:llm_config_serving:up", "")),
        format!("100 * (1 - avg by (job, cluster) ({bad} / ({all} > 0)))"),
    ];
    for (key, group, _) in GROUPS {
        let of = |metric| mean(metric, &format!("group=\"{group}\""));
        let errors = of("job_group:config_errors:rate5m");
        let operations = of("job_group:config_operations:rate5m");
        keys.push(key);
        expressions.push(format!("100 * avg by (job, cluster) ({errors} / ({operations} > 0))"));
    }
    for measure in &MEASURES {
        keys.push(measure.key);
        let mut value = measure.over(selector, Window::last(seconds));
        if measure.key == HIT_RATE
            && let Some(ratio) = measure.ratio
        {
            let [hits, lookups] = ratio.map(|metric| mean(metric, ""));
            value += &format!(" and avg by (job, cluster) ({lookups} - {hits}) > {MISSES_MIN}");
        }
        expressions.push(value);
    }
    let values = numbers(prometheus, expressions).await?;
    Ok(keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?))).collect())
}

/// Computes key metrics from the nodes' cumulative counters, omitting any metric with no data.
fn from_counters(pages: &[(String, Page)], now: u64) -> Values {
    let sum = |name: &str, selected: &dyn Fn(&Sample) -> bool| {
        pages.iter().filter_map(|(_, page)| page.sum(name, selected)).reduce(|a, b| a + b)
    };
    let all = |_: &Sample| true;
    let share = |part: Option<f64>, whole: Option<f64>| {
        whole.filter(|whole| *whole > 0.0).map(|whole| 100.0 * part.unwrap_or(0.0) / whole)
    };
    let mean = |of: &dyn Fn(&Page) -> Option<f64>| {
        let samples: Vec<f64> = pages.iter().filter_map(|(_, page)| of(page)).collect();
        (!samples.is_empty()).then(|| samples.iter().sum::<f64>() / samples.len() as f64)
    };
    let good = sum("http_requests_total", &|sample| !sample.label("status").starts_with('5'));
    let error_rate = |operations: &[&str]| {
        let is_in_group = |sample: &Sample| operations.contains(&sample.label("operation"));
        share(
            sum("config_errors_total", &is_in_group),
            sum("config_operations_total", &is_in_group),
        )
    };
    let secret_errors =
        sum("config_errors_total", &|sample| sample.label("code") == SECRETS_UNAVAILABLE);
    let secrets =
        sum("secret_access_total", &all).into_iter().chain(secret_errors).reduce(|a, b| a + b);
    let l1 = |sample: &Sample| sample.label("tier") == "l1";
    let hits = sum("cache_hits_total", &l1);
    let starts = pages.iter().filter_map(|(_, page)| page.one("process_start_time_seconds"));
    let age = now as f64 - starts.fold(now as f64, f64::min);
    let misses = sum("cache_misses_total", &l1).filter(|misses| *misses > MISSES_MIN * age);
    let lookups = hits.zip(misses).map(|(hits, misses)| hits + misses);
    let gib = (1_u64 << 30) as f64;
    let cpu = |page: &Page| {
        let age = now as f64 - page.one("process_start_time_seconds")?;
        let cores = page.one("process_cpu_limit_cores")?;
        let cpu_seconds = page.one("process_cpu_seconds_total")?;
        (age > 0.0 && cores > 0.0).then(|| 100.0 * cpu_seconds / age / cores)
    };
    let groups = GROUPS.map(|(key, _, operations)| match operations {
        [] => (key, share(secret_errors, secrets)),
        _ => (key, error_rate(operations)),
    });
    let values = [
        (SUCCESS, share(good, sum("http_requests_total", &all))),
        (
            "error_rate_pct",
            share(sum("config_errors_total", &all), sum("config_operations_total", &all)),
        ),
        (HIT_RATE, share(hits, lookups)),
        ("p95_latency_ms", quantile(pages, 0.95).map(|seconds| seconds * 1e3)),
        ("memory_usage_gb", mean(&|page| Some(page.one("process_resident_memory_bytes")? / gib))),
        ("cpu_usage_pct", mean(&cpu)),
    ];
    values.into_iter().chain(groups).filter_map(|(key, value)| Some((key, value?))).collect()
}

/// Returns the buckets that the HTTP latency rules use.
fn latency_buckets(page: &Page) -> Vec<&Sample> {
    let buckets = page.of("llm_config_request_duration_seconds_bucket");
    buckets.filter(|sample| sample.label("protocol") == "http").collect()
}

/// Estimates a latency quantile for single-entry requests.
fn quantile(pages: &[(String, Page)], quantile: f64) -> Option<f64> {
    let mut buckets: Vec<(f64, f64)> = Vec::new();
    for sample in pages.iter().flat_map(|(_, page)| latency_buckets(page)) {
        let Ok(bound) = crate::ops::prometheus::number(sample.label("le")) else { continue };
        match buckets.iter_mut().find(|(known, _)| *known == bound) {
            Some((_, count)) => *count += sample.value,
            None => buckets.push((bound, sample.value)),
        }
    }
    buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
    let (_, total) = *buckets.last()?;
    if total.is_nan() || total <= 0.0 {
        return None;
    }
    let rank = quantile * total;
    let (mut lower, mut below) = (0.0, 0.0);
    for (bound, count) in buckets {
        if count >= rank {
            // The last bucket has no upper bound.
            let inside = count - below;
            let part = if inside > 0.0 { (rank - below) / inside } else { 1.0 };
            return Some(if bound.is_finite() { lower + (bound - lower) * part } else { lower });
        }
        (lower, below) = (bound, count);
    }
    None
}

/// Checks disk and quota usage on every node.
pub(crate) async fn storage_usage(source: &Source) -> Vec<Check> {
    let free = ["llm_config_storage_free_bytes", "storage_capacity_bytes"];
    let mut checks = pairs(source, DISK, free, disk).await;
    checks.extend(pairs(source, QUOTA, ["storage_size_bytes", "storage_quota_bytes"], quota).await);
    checks
}

async fn pairs(
    source: &Source,
    check: &'static str,
    metrics: [&str; 2],
    row: fn(f64, f64) -> (Outcome, String),
) -> Vec<Check> {
    let absent = (Outcome::Failed, "no storage metrics found");
    source.rows(check, both(source, metrics).await, absent, |(node, [first, second])| {
        let (result, detail) = row(first, second);
        Check::new(check, node, result, detail)
    })
}

/// Returns the values of two metrics for each node that reports both.
pub(crate) async fn both(
    source: &Source,
    [first, second]: [&str; 2],
) -> anyhow::Result<Vec<(String, [f64; 2])>> {
    let first = source.readings(first).await?;
    let second: BTreeMap<String, f64> =
        source.readings(second).await?.into_iter().map(|r| (r.instance, r.value)).collect();
    let pair = |reading: Reading| {
        let other = *second.get(&reading.instance)?;
        Some((reading.instance, [reading.value, other]))
    };
    Ok(first.into_iter().filter_map(pair).collect())
}

fn disk(free: f64, capacity: f64) -> (Outcome, String) {
    match capacity > 0.0 {
        true => used(capacity - free, capacity),
        false => (Outcome::NotChecked, "disk size is unknown".to_owned()),
    }
}

fn quota(size: f64, quota: f64) -> (Outcome, String) {
    match quota > 0.0 {
        true => used(size, quota),
        false => (Outcome::Ok, format!("{} stored, no quota", bytes(size))),
    }
}

fn used(part: f64, whole: f64) -> (Outcome, String) {
    let ratio = part / whole;
    (Outcome::at(ratio, USED), format!("{:.0}% of {} used", ratio * 100.0, bytes(whole)))
}

pub(crate) async fn certificates(source: &Source, now: u64) -> Vec<Check> {
    let metric = "tls_certificate_expiry_timestamp_seconds";
    let absent = (Outcome::Ok, "no TLS certificates in use");
    let lifetimes = match source.readings("tls_certificate_lifetime_seconds").await {
        Ok(lifetimes) => lifetimes,
        Err(error) => return vec![Check::from_error(CERTIFICATE, &error)],
    };
    source
        .checks(CERTIFICATE, metric, absent, |reading| certificate(&reading, &lifetimes, now))
        .await
}

fn certificate(reading: &Reading, lifetimes: &[Reading], now: u64) -> Check {
    let days = (reading.value - now as f64) / DAY_SECONDS;
    let name = reading.labels.get("certificate").map_or("", String::as_str);
    let distance = if days.abs() < 2.0 {
        format!("{:.1} hours", days.abs() * 24.0)
    } else {
        format!("{:.0} days", days.abs())
    };
    let detail = if days < 0.0 {
        format!("expired {distance} ago")
    } else {
        format!("expires in {distance}")
    };
    let lifetime = lifetimes.iter().find(|lifetime| {
        lifetime.instance == reading.instance
            && lifetime.labels.get("certificate") == reading.labels.get("certificate")
    });
    let (mut attention, mut failed) = CERTIFICATE_DAYS;
    if let Some(lifetime) = lifetime {
        let lifetime_days = lifetime.value / DAY_SECONDS;
        attention = attention.max(-lifetime_days * CERTIFICATE_LIFETIME_LEFT.0);
        failed = failed.max(-lifetime_days * CERTIFICATE_LIFETIME_LEFT.1);
    }
    let result = Outcome::at(-days, (attention, failed));
    Check::new(CERTIFICATE, format!("{} {name}", reading.instance), result, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_769_860_800;

    fn named(key: &str) -> &'static Target {
        TARGETS.iter().find(|target| target.key == key).unwrap()
    }

    #[test]
    fn targets_have_a_direction() {
        let result = |key, value| named(key).check(Some(value), "now").result;
        assert_eq!(result("p95_latency_ms", 100.0), Outcome::Ok);
        assert_eq!(result("p95_latency_ms", 100.1), Outcome::Attention);
        assert_eq!(result("p95_latency_ms", 201.0), Outcome::Failed);
        assert_eq!(result(SUCCESS, 99.0), Outcome::Ok);
        assert_eq!(result(SUCCESS, 98.9), Outcome::Attention);
        assert_eq!(result(SUCCESS, 94.0), Outcome::Failed);
        assert_eq!(result("cache_hit_rate_pct", 1.0), Outcome::Attention);
        for nothing in [None, Some(f64::NAN)] {
            assert_eq!(named(UP).check(nothing, "now").result, Outcome::NotChecked);
        }
    }

    fn pages() -> Vec<(String, Page)> {
        let page = |text: &str| Page::read(text).unwrap();
        let start = NOW - 1_000;
        vec![
            (
                "a:1".to_owned(),
                page(&format!(
                    "http_requests_total{{status=\"200\"}} 96\nhttp_requests_total{{status=\"503\"}} 2\n\
                     llm_config_request_duration_seconds_bucket{{protocol=\"http\",le=\"0.1\"}} 50\n\
                     llm_config_request_duration_seconds_bucket{{protocol=\"http\",le=\"0.2\"}} 100\n\
                     llm_config_request_duration_seconds_bucket{{protocol=\"http\",le=\"+Inf\"}} 100\n\
                     llm_config_request_duration_seconds_bucket{{protocol=\"grpc\",le=\"+Inf\"}} 9000\n\
                     config_operations_total{{operation=\"get\"}} 88\n\
                     config_operations_total{{operation=\"set\"}} 2\n\
                     config_refusals_total{{operation=\"get\",code=\"NOT_FOUND\"}} 50\n\
                     config_errors_total{{operation=\"get\",code=\"SECRETS_UNAVAILABLE\"}} 1\n\
                     config_errors_total{{operation=\"set\",code=\"LATER\"}} 2\n\
                     secret_access_total{{operation=\"reveal\"}} 4\n\
                     cache_hits_total{{tier=\"l1\"}} 18000\ncache_hits_total{{tier=\"l2\"}} 0\n\
                     cache_misses_total{{tier=\"l1\"}} 2000\ncache_misses_total{{tier=\"l2\"}} 1000\n\
                     process_start_time_seconds {start}\nprocess_cpu_limit_cores 2\n\
                     process_cpu_seconds_total 500\nprocess_resident_memory_bytes 1073741824\n"
                )),
            ),
            (
                "b:1".to_owned(),
                page(
                    "http_requests_total{status=\"200\"} 2\nconfig_operations_total{operation=\"get\"} 10\nprocess_resident_memory_bytes 3221225472\n",
                ),
            ),
        ]
    }

    #[test]
    fn counters_of_nodes_are_combined() {
        let values = from_counters(&pages(), NOW);
        assert_eq!(values[SUCCESS], 98.0);
        assert_eq!(values["error_rate_pct"], 3.0);
        assert_eq!(values["write_errors_pct"], 100.0);
        assert!((values["read_errors_pct"] - 100.0 / 98.0).abs() < 1e-9);
        assert_eq!(values["secret_errors_pct"], 20.0);
        assert!(!values.contains_key("watch_errors_pct"));
        assert_eq!(values[HIT_RATE], 90.0);
        let later = from_counters(&pages(), NOW + 1_000);
        assert!(!later.contains_key(HIT_RATE), "too few misses to report a hit rate: {later:?}");
        assert_eq!(values["cpu_usage_pct"], 25.0);
        assert_eq!(values["memory_usage_gb"], 2.0);
        assert!((values["p95_latency_ms"] - 190.0).abs() < 1e-9);
    }

    #[test]
    fn groups_match_recording_rules() {
        let manifest_dir = std::env::var("CARGO_MANIFEST_DIR").unwrap();
        let path = format!("{manifest_dir}/../../monitoring/prometheus/rules/recording.yml");
        let rules = std::fs::read_to_string(path).unwrap();
        for (_, group, operations) in GROUPS {
            assert!(rules.contains(&format!("group: {group}}}")), "{group}");
            let names = if operations.is_empty() {
                SECRETS_UNAVAILABLE.into()
            } else {
                operations.join("|")
            };
            assert!(rules.contains(&format!("\"{names}\"")), "{group}");
        }
    }

    #[test]
    fn idle_nodes_have_no_values() {
        let idle = "http_requests_total{status=\"200\"} 0\ncache_hits_total{tier=\"l1\"} 0\ncache_misses_total{tier=\"l1\"} 0\nllm_config_request_duration_seconds_bucket{protocol=\"http\",le=\"+Inf\"} 0\n";
        let values = from_counters(&[("a".to_owned(), Page::read(idle).unwrap())], NOW);
        assert!(values.is_empty(), "{values:?}");
    }

    #[test]
    fn full_disks_need_attention() {
        let outcome = |part: f64| disk(100.0 - part, 100.0).0;
        assert_eq!(
            [79.0, 81.0, 91.0].map(outcome),
            [Outcome::Ok, Outcome::Attention, Outcome::Failed]
        );
        assert_eq!(quota(81.0, 100.0).0, Outcome::Attention);
        assert_eq!(quota(81.0, 0.0).1, "81 B stored, no quota");
        assert_eq!(disk(0.0, 0.0).0, Outcome::NotChecked);
        assert_eq!(bytes(1.5 * 1_073_741_824.0), "1.5 GiB");
    }

    #[test]
    fn certificate_thresholds_scale_with_lifetime() {
        let reading = |name: &str, value: f64| Reading {
            instance: "a:1".into(),
            labels: BTreeMap::from([("certificate".to_owned(), name.to_owned())]),
            value,
        };
        let lifetimes = [reading("client", 365.0 * DAY_SECONDS), reading("node", DAY_SECONDS)];
        let left = |name: &str, hours: f64| {
            certificate(&reading(name, NOW as f64 + hours * 3_600.0), &lifetimes, NOW)
        };
        assert_eq!(left("node", 24.0).result, Outcome::Ok);
        assert_eq!(left("node", 8.0).result, Outcome::Ok);
        assert_eq!(left("node", 5.0).result, Outcome::Attention);
        assert_eq!(left("node", 2.0).result, Outcome::Failed);
        assert_eq!(left("node", 2.0).found, "expires in 2.0 hours");
        assert_eq!(left("client", 22.0 * 24.0).result, Outcome::Ok);
        assert_eq!(left("client", 24.0).result, Outcome::Failed);
    }

    #[test]
    fn expiring_certificates_need_attention() {
        let left = |days: f64| {
            let labels = BTreeMap::from([("certificate".to_owned(), "node".to_owned())]);
            let value = NOW as f64 + days * DAY_SECONDS;
            certificate(&Reading { instance: "a:1".into(), labels, value }, &[], NOW)
        };
        assert_eq!(left(22.0).result, Outcome::Ok);
        assert_eq!(left(20.0).result, Outcome::Attention);
        assert_eq!(left(2.0).result, Outcome::Failed);
        assert_eq!(
            (left(-3.0).found.as_str(), left(-3.0).subject.as_str()),
            ("expired 3 days ago", "a:1 node")
        );
    }
}

//! The `baseline` command: records typical metric values from Prometheus and compares current
//! values against them.

pub(crate) mod file;
pub(crate) mod measures;
mod rules;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{bail, ensure};
use comfy_table::Table;
use serde::Serialize;

use crate::args::{Baseline, CompareBaseline, JOB, RecordBaseline};
use crate::error::Usage;
use crate::formats::{atomic_file, input};
use crate::ops::prometheus::{Prometheus, Selector};
use crate::output::{self, display_or_dash, span, table};
use crate::session::Session;

use file::{Baselines, FILE_BYTES_MAX};
use measures::{MEASURES, Window, coverage, named, numbers, rounded};

/// The minimum fraction of the window that must have data.
const COVERAGE_MIN: f64 = 0.8;
const STDOUT: &str = "-";

pub(crate) async fn run(session: &Session, command: Baseline) -> anyhow::Result<()> {
    match command {
        Baseline::Record(args) => record(session, args).await,
        Baseline::Compare(args) => compare(session, args).await,
    }
}

/// Returns the current time in seconds since the Unix epoch.
pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Formats a Unix time as an RFC 3339 timestamp, such as `2026-01-31T12:00:00Z`.
pub(crate) fn time(seconds: u64) -> String {
    let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
    prost_types::Timestamp { seconds, nanos: 0 }.to_string()
}

async fn record(session: &Session, args: RecordBaseline) -> anyhow::Result<()> {
    if args.file == Path::new(STDOUT) && args.rules.as_deref() == Some(Path::new(STDOUT)) {
        return Err(Usage("--file and --rules cannot both be stdout".to_owned()).into());
    }
    let prometheus = Prometheus::new(&session.options, &args.prometheus, now())?;
    let selector = Selector::find(&prometheus, args.job, args.cluster).await?;
    let window = Window::last(args.window.as_secs());
    let file = measure(&prometheus, &selector, window).await?;
    write(&args.file, &file.yaml()?)?;
    if let Some(path) = &args.rules {
        write(path, &rules::yaml(&file, &selector)?)?;
    }
    for (key, reason) in &file.gaps {
        say!("{key}: not recorded: {reason}");
    }
    for (measure, _, threshold) in file.known() {
        if let Some((_, fixed)) = STATIC_THRESHOLDS.iter().find(|(key, _)| *key == measure.key)
            && measure.is_beyond(threshold, *fixed)
        {
            let key = measure.key;
            let [fixed, threshold] =
                [*fixed, threshold].map(|value| super::quantity(value, measure.unit));
            say!(
                "{key}: the static alert at {fixed} will fire before the baseline threshold of {threshold}"
            );
        }
    }
    if args.file == Path::new(STDOUT) || args.rules.as_deref() == Some(Path::new(STDOUT)) {
        return Ok(());
    }
    session.output.print(&file, recorded_table)
}

/// The static alert thresholds in `monitoring/prometheus/rules`.
const STATIC_THRESHOLDS: [(&str, f64); 4] = [
    ("p95_latency_ms", 200.0),
    ("cache_hit_rate_pct", 70.0),
    ("cpu_usage_pct", 85.0),
    ("error_rate_pct", 5.0),
];

async fn measure(
    prometheus: &Prometheus,
    selector: &Selector,
    window: Window,
) -> anyhow::Result<Baselines> {
    let address = prometheus.address();
    let coverage_ratio = coverage(prometheus, selector, window).await?;
    let length = span(window.seconds);
    if coverage_ratio == 0.0 {
        bail!(
            "{address} has no recording rule data for the last {length}; load monitoring/prometheus/rules/recording.yml, or wait a few minutes if Prometheus has just started"
        );
    }
    ensure!(
        coverage_ratio >= COVERAGE_MIN,
        "{address} only has data for {:.1}% of the last {length}; use a shorter --window or try again later",
        coverage_ratio * 100.0
    );
    let over = MEASURES.iter().map(|measure| measure.over(selector, window)).collect();
    let worst = MEASURES.iter().map(|measure| measure.worst_hour(selector, window)).collect();
    let over = numbers(prometheus, over).await?;
    let worst = numbers(prometheus, worst).await?;
    let mut file = Baselines {
        recorded_at: Some(time(now())),
        window: Some(length),
        job: Some(selector.job.clone()),
        cluster: Some(selector.cluster.clone()).filter(|cluster| !cluster.is_empty()),
        coverage_pct: Some(rounded(coverage_ratio * 100.0)),
        ..Baselines::default()
    };
    for (measure, (baseline, worst)) in MEASURES.iter().zip(over.into_iter().zip(worst)) {
        let Some(baseline) = baseline.map(rounded) else {
            file.gaps.insert(measure.key.to_owned(), gap_reason(measure.key).to_owned());
            continue;
        };
        let worst = worst.map(rounded);
        file.thresholds.insert(measure.key.to_owned(), measure.threshold(baseline, worst));
        if let Some(worst) = worst {
            file.worst_hours.insert(measure.key.to_owned(), worst);
        }
        file.baselines.insert(measure.key.to_owned(), baseline);
    }
    let rate = file.baselines.get("request_rate_rps").copied().unwrap_or(0.0);
    ensure!(
        rate > 0.0,
        "{address}: cannot record a baseline because there were no requests in the window"
    );
    Ok(file)
}

fn gap_reason(key: &str) -> &'static str {
    match key {
        "cache_hit_rate_pct" => "no cache lookups in the window",
        "error_rate_pct" => "no operations in the window",
        _ => "no data in the window",
    }
}

/// Replaces a file atomically. The file is readable by other users so that Prometheus can load it.
fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    if path == Path::new(STDOUT) {
        return output::write(text);
    }
    let write_error = |error| Usage(format!("failed to write {}: {error}", path.display()));
    Ok(atomic_file::replace(path, text, 0o666).map_err(write_error)?)
}

fn recorded_table(file: &Baselines) -> Table {
    let header = ["BASELINE", "VALUE", "WORST HOUR", "THRESHOLD"];
    table(header, file.known(), |(measure, baseline, threshold)| {
        [
            measure.key.to_owned(),
            baseline.to_string(),
            display_or_dash(file.worst_hours.get(measure.key)),
            threshold.to_string(),
        ]
    })
}

pub(crate) fn read(path: &Path) -> anyhow::Result<Baselines> {
    let file = Baselines::parse(&input::text(path, FILE_BYTES_MAX)?);
    Ok(file.map_err(|error| Usage(format!("{}: {error:#}", path.display())))?)
}

#[derive(Debug, Serialize)]
pub(crate) struct Compared {
    pub(crate) key: &'static str,
    pub(crate) baseline: f64,
    pub(crate) now: Option<f64>,
    pub(crate) threshold: f64,
    /// Whether the value breaches the threshold, or null if there is no data.
    pub(crate) beyond: Option<bool>,
}

/// Compares the averages over a window with the baselines.
pub(crate) async fn compare_with_baseline(
    prometheus: &Prometheus,
    selector: &Selector,
    file: &Baselines,
    window: Window,
) -> anyhow::Result<Vec<Compared>> {
    let baselines: Vec<_> = file.known().collect();
    let expressions =
        baselines.iter().map(|(measure, ..)| measure.over(selector, window)).collect();
    let values = numbers(prometheus, expressions).await?;
    let comparisons =
        baselines.into_iter().zip(values).map(|((measure, baseline, threshold), value)| {
            let now = value.map(rounded);
            let beyond = now.map(|now| measure.is_beyond(now, threshold));
            Compared { key: measure.key, baseline, now, threshold, beyond }
        });
    Ok(comparisons.collect())
}

async fn compare(session: &Session, args: CompareBaseline) -> anyhow::Result<()> {
    #[derive(Serialize)]
    struct View {
        recorded_at: Option<String>,
        window_seconds: u64,
        values: BTreeMap<&'static str, Compared>,
    }
    let file = read(&args.file)?;
    let prometheus = Prometheus::new(&session.options, &args.prometheus, now())?;
    let job = args.job.or_else(|| file.job.clone()).unwrap_or_else(|| JOB.to_owned());
    let cluster = args.cluster.or_else(|| file.cluster.clone());
    let selector = Selector::find(&prometheus, job, cluster).await?;
    let window = Window::last(args.window.as_secs());
    let comparisons = compare_with_baseline(&prometheus, &selector, &file, window).await?;
    let violations: Vec<_> = comparisons
        .iter()
        .filter(|metric| metric.beyond == Some(true))
        .map(|metric| metric.key)
        .collect();
    let has_values = comparisons.iter().any(|metric| metric.beyond.is_some());
    let view = View {
        recorded_at: file.recorded_at,
        window_seconds: window.seconds,
        values: comparisons.into_iter().map(|metric| (metric.key, metric)).collect(),
    };
    session.output.print(&view, |view| compared_table(&view.values))?;
    ensure!(
        has_values,
        "{} has no data for the last {}",
        prometheus.address(),
        span(window.seconds)
    );
    ensure!(violations.is_empty(), "threshold exceeded: {}", violations.join(", "));
    Ok(())
}

fn compared_table(values: &BTreeMap<&'static str, Compared>) -> Table {
    let comparisons = MEASURES.iter().filter_map(|measure| values.get(measure.key));
    table(["BASELINE", "VALUE", "NOW", "CHANGE", "THRESHOLD", "RESULT"], comparisons, |metric| {
        let result = match metric.beyond {
            Some(true) => "degraded",
            Some(false) => "ok",
            None => "no data",
        };
        [
            metric.key.to_owned(),
            metric.baseline.to_string(),
            display_or_dash(metric.now),
            display_or_dash(metric.now.and_then(|now| change(metric.baseline, now))),
            metric.threshold.to_string(),
            result.to_owned(),
        ]
    })
}

/// Formats the relative change as a percentage. Returns `None` if `before` is 0.
pub(crate) fn change(before: f64, now: f64) -> Option<String> {
    // Add 0.0 to normalize negative zero.
    (before > 0.0).then(|| format!("{:+.0}%", ((now - before) / before * 100.0).round() + 0.0))
}

/// Returns true if a value has regressed by more than the tolerance.
pub(crate) fn has_regressed(key: &str, before: f64, now: f64) -> bool {
    named(key).is_some_and(|measure| measure.is_beyond(now, measure.threshold(before, None)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn other_users_can_read_the_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("rules.yml");
        write(&path, "old").unwrap();
        write(&path, "new").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
        let plain = dir.path().join("plain");
        std::fs::write(&plain, "").unwrap();
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode();
        assert_eq!(mode(&path), mode(&plain));
        assert!(write(Path::new("/nowhere/x"), "").unwrap_err().is::<Usage>());
    }

    #[test]
    fn changes_are_in_percent() {
        assert_eq!(change(50.0, 60.0).unwrap(), "+20%");
        assert_eq!(change(50.0, 49.9).unwrap(), "+0%");
        assert_eq!(change(0.0, 1.0), None);
        assert!(
            has_regressed("p95_latency_ms", 45.0, 54.5)
                && !has_regressed("p95_latency_ms", 45.0, 54.0)
        );
        assert_eq!(time(1_769_860_800), "2026-01-31T12:00:00Z");
    }
}

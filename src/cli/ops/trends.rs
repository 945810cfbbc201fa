//! Compares this week's metrics with the previous week and the baseline, and forecasts when disks
//! will fill up.

use futures::try_join;

use super::check::{Check, Outcome, WEEK_SECONDS};
use super::source::{Reading, Source};
use crate::ops::baseline::file::Baselines;
use crate::ops::baseline::measures::{MEASURES, Measure, Window, coverage, numbers, rounded};
use crate::ops::baseline::{change, compare_with_baseline, has_regressed};
use crate::ops::prometheus::{Prometheus, Selector};

use super::numbers::both;
use crate::output::bytes;

const TREND: &str = "trend";
const DISK: &str = "disk full in";
const QUOTA: &str = "quota full in";
const BASELINE: &str = "baseline";
const DAY_SECONDS: f64 = 86_400.0;
/// Attention and failure thresholds in days relative to the disk filling up. Negative values are
/// before it is full.
const FULL_DAYS: (f64, f64) = (-30.0, -7.0);
const FULL_DAYS_MAX: f64 = 3_650.0;
/// The minimum fraction of a week that must have data.
const COVERAGE_MIN: f64 = 0.2;
const BASELINE_DAYS_MAX: u64 = 31;

const WEEK: Window = Window { seconds: WEEK_SECONDS, ended_ago_seconds: 0 };
const PREVIOUS_WEEK: Window = Window { seconds: WEEK_SECONDS, ended_ago_seconds: WEEK_SECONDS };

pub(crate) async fn performance(source: &Source) -> Vec<Check> {
    let Source::Prometheus(prometheus, selector) = source else {
        return vec![source.needs_prometheus(TREND)];
    };
    match compare(prometheus, selector).await {
        Ok(checks) => checks,
        Err(error) => vec![Check::from_error(TREND, &error)],
    }
}

async fn compare(prometheus: &Prometheus, selector: &Selector) -> anyhow::Result<Vec<Check>> {
    let coverage_ratio = coverage(prometheus, selector, PREVIOUS_WEEK).await?;
    if coverage_ratio < COVERAGE_MIN {
        let detail = format!(
            "Prometheus only has data for {:.0}% of the previous week; two weeks of retention are required",
            coverage_ratio * 100.0
        );
        return Ok(vec![Check::skipped(TREND, detail)]);
    }
    let of = |window| MEASURES.iter().map(|measure| measure.over(selector, window)).collect();
    let (now, before) =
        try_join!(numbers(prometheus, of(WEEK)), numbers(prometheus, of(PREVIOUS_WEEK)))?;
    Ok(MEASURES
        .iter()
        .zip(before.into_iter().zip(now))
        .map(|(measure, (before, now))| trend(measure, before, now))
        .collect())
}

fn trend(measure: &Measure, before: Option<f64>, now: Option<f64>) -> Check {
    let Measure { key, unit, .. } = measure;
    let (Some(before), Some(now)) = (before.map(rounded), now.map(rounded)) else {
        return Check::new(TREND, *key, Outcome::NotChecked, "no data for one or both weeks");
    };
    let result = if has_regressed(key, before, now) { Outcome::Attention } else { Outcome::Ok };
    let by = change(before, now).map_or_else(String::new, |by| format!(" ({by})"));
    let (now, before) = (super::quantity(now, unit), super::quantity(before, unit));
    Check::new(TREND, *key, result, format!("{now}, previous week {before}{by}"))
}

/// Forecasts when each disk and quota will be full, based on the last week's growth.
pub(crate) async fn capacity(source: &Source) -> Vec<Check> {
    let Source::Prometheus(prometheus, selector) = source else {
        return vec![source.needs_prometheus(DISK), source.needs_prometheus(QUOTA)];
    };
    let coverage_ratio = match coverage(prometheus, selector, WEEK).await {
        Ok(coverage_ratio) => coverage_ratio,
        Err(error) => return vec![Check::from_error(DISK, &error)],
    };
    if coverage_ratio < COVERAGE_MIN {
        let detail =
            format!("Prometheus only has data for {:.0}% of the week", coverage_ratio * 100.0);
        return vec![Check::skipped(DISK, detail.clone()), Check::skipped(QUOTA, detail)];
    }
    let mut checks = match rates(source, prometheus, selector).await {
        Ok(checks) => checks,
        Err(error) => vec![Check::from_error(DISK, &error)],
    };
    if checks.is_empty() {
        checks.push(Check::new(DISK, "", Outcome::Failed, "no disk metrics found"));
    }
    checks
}

async fn rates(
    source: &Source,
    prometheus: &Prometheus,
    selector: &Selector,
) -> anyhow::Result<Vec<Check>> {
    let slope = |metric| format!("deriv({}[{WEEK_SECONDS}s])", selector.of(metric, ""));
    let (free, size) = (slope("llm_config_storage_free_bytes"), slope("storage_size_bytes"));
    let (disk, used, free_slope, size_slope) = try_join!(
        source.readings("llm_config_storage_free_bytes"),
        both(source, ["storage_size_bytes", "storage_quota_bytes"]),
        prometheus.query(&free),
        prometheus.query(&size)
    )?;
    let slope_of = |samples: &[crate::ops::prometheus::Sample], node: &str| {
        samples.iter().find(|sample| sample.label("instance") == node).map(|sample| sample.value)
    };
    let mut checks = Vec::new();
    for Reading { instance, value, .. } in disk {
        let growth = slope_of(&free_slope, &instance).map(|slope| -slope);
        checks.push(forecast(DISK, instance, value, growth));
    }
    for (node, [size, quota]) in used {
        if quota > 0.0 {
            let growth = slope_of(&size_slope, &node);
            checks.push(forecast(QUOTA, node, (quota - size).max(0.0), growth));
        }
    }
    Ok(checks)
}

fn forecast(check: &'static str, node: String, left: f64, growth: Option<f64>) -> Check {
    let Some(growth) = growth.filter(|growth| growth.is_finite()) else {
        return Check::new(check, node, Outcome::NotChecked, "no data for this week");
    };
    let daily = growth * DAY_SECONDS;
    let days = left / daily;
    let (result, detail) = if daily < 1.0 {
        (Outcome::Ok, format!("not growing; {} left", bytes(left)))
    } else if days > FULL_DAYS_MAX {
        (Outcome::Ok, format!("more than ten years: {} left", bytes(left)))
    } else {
        let detail =
            format!("{days:.0} days: {} left, growing by {} per day", bytes(left), bytes(daily));
        (Outcome::at(-days, FULL_DAYS), detail)
    };
    Check::new(check, node, result, detail)
}

/// Compares this week with the baseline and checks the baseline's age.
pub(crate) async fn thresholds(source: &Source, file: Option<&Baselines>, now: u64) -> Vec<Check> {
    let Some(file) = file else {
        return vec![Check::skipped(
            BASELINE,
            "no baseline found; create one with `llm-config baseline record` and pass it with --file",
        )];
    };
    let mut checks = vec![age(file.recorded_at.as_deref(), now)];
    let Source::Prometheus(prometheus, selector) = source else {
        checks.push(source.needs_prometheus(BASELINE));
        return checks;
    };
    match compare_with_baseline(prometheus, selector, file, WEEK).await {
        Err(error) => checks.push(Check::from_error(BASELINE, &error)),
        Ok(compared) => checks.extend(compared.into_iter().map(|metric| {
            let (result, now) = match (metric.beyond, metric.now) {
                (Some(true), Some(now)) => (Outcome::Attention, now.to_string()),
                (_, Some(now)) => (Outcome::Ok, now.to_string()),
                (_, None) => (Outcome::NotChecked, "no data".to_owned()),
            };
            let detail = format!(
                "{now} this week; recorded {}, threshold {}",
                metric.baseline, metric.threshold
            );
            Check::new(BASELINE, metric.key, result, detail)
        })),
    }
    checks
}

fn age(recorded_at: Option<&str>, now: u64) -> Check {
    let timestamp = recorded_at.and_then(|text| text.parse::<prost_types::Timestamp>().ok());
    let Some(seconds) = timestamp.and_then(|time| u64::try_from(time.seconds).ok()) else {
        return Check::skipped(BASELINE, "baseline file has no valid `recorded_at` timestamp");
    };
    let days = now.saturating_sub(seconds) / 86_400;
    let old = days > BASELINE_DAYS_MAX;
    let result = if old { Outcome::Attention } else { Outcome::Ok };
    let advice = if old { "; record a new baseline" } else { "" };
    Check::new(BASELINE, "age", result, format!("recorded {days} days ago{advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::baseline::measures::named;

    const NOW: u64 = 1_769_860_800;

    #[test]
    fn worse_values_need_attention() {
        let result = |key, before, now| trend(named(key).unwrap(), before, now).result;
        assert_eq!(result("p95_latency_ms", Some(45.0), Some(60.0)), Outcome::Attention);
        assert_eq!(result("p95_latency_ms", Some(60.0), Some(45.0)), Outcome::Ok);
        assert_eq!(result("cache_hit_rate_pct", Some(90.0), Some(80.0)), Outcome::Attention);
        assert_eq!(result("cache_hit_rate_pct", Some(80.0), Some(90.0)), Outcome::Ok);
        assert_eq!(result("error_rate_pct", None, Some(1.0)), Outcome::NotChecked);
        let detail = trend(named("p95_latency_ms").unwrap(), Some(50.0), Some(60.0)).found;
        assert_eq!(detail, "60 ms, previous week 50 ms (+20%)");
    }

    #[test]
    fn full_disks_are_predicted() {
        let days = |days: f64| forecast(DISK, "a".into(), days * 1e9, Some(1e9 / DAY_SECONDS));
        assert_eq!(
            [40.0, 20.0, 5.0].map(|left| days(left).result),
            [Outcome::Ok, Outcome::Attention, Outcome::Failed]
        );
        assert!(days(20.0).found.starts_with("20 days: "), "{}", days(20.0).found);
        assert!(days(5_000.0).found.starts_with("more than ten years"));
        let shrinks = forecast(DISK, "a".into(), 0.0, Some(-5.0));
        assert_eq!(shrinks.result, Outcome::Ok);
        assert_eq!(forecast(DISK, "a".into(), 1.0, None).result, Outcome::NotChecked);
    }

    #[test]
    fn old_baselines_need_attention() {
        let at = |text: &str| age(Some(text), NOW).result;
        assert_eq!(at("2026-01-31T11:00:00Z"), Outcome::Ok);
        assert_eq!(at("2025-12-31T11:00:00Z"), Outcome::Ok);
        assert_eq!(at("2025-12-30T11:00:00Z"), Outcome::Attention);
        assert_eq!(at("yesterday"), Outcome::NotChecked);
        assert_eq!(age(None, NOW).result, Outcome::NotChecked);
    }
}

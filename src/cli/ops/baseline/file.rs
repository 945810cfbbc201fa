//! The baseline file format. Only `baselines` is required in a handwritten file.

use std::collections::BTreeMap;

use anyhow::ensure;
use serde::{Deserialize, Serialize};

use super::measures::{MEASURES, Measure, named};
use crate::formats::yaml;

pub(crate) const FILE_BYTES_MAX: u64 = 1 << 20;

type Numbers = BTreeMap<String, f64>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Baselines {
    /// An RFC 3339 timestamp, such as `2026-01-31T12:00:00Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) recorded_at: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) window: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) job: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<String>,
    /// The percentage of the window that has data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) coverage_pct: Option<f64>,
    pub(crate) baselines: Numbers,
    /// Each metric's worst hourly average in the window.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) worst_hours: Numbers,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) thresholds: Numbers,
    /// The reason for each missing baseline.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) gaps: BTreeMap<String, String>,
}

impl Baselines {
    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        let file: Self = yaml::typed(text)?;
        for (section, numbers) in [
            ("baselines", &file.baselines),
            ("worst_hours", &file.worst_hours),
            ("thresholds", &file.thresholds),
        ] {
            for (key, value) in numbers {
                ensure!(
                    named(key).is_some(),
                    "{section}: unknown metric {key:?}; expected one of: {}",
                    keys()
                );
                ensure!(value.is_finite() && *value >= 0.0, "{section}.{key}: must be at least 0");
            }
        }
        ensure!(!file.baselines.is_empty(), "baselines: expected at least one of: {}", keys());
        Ok(file)
    }

    /// Returns each recorded metric with its baseline and threshold.
    pub(crate) fn known(&self) -> impl Iterator<Item = (&'static Measure, f64, f64)> {
        MEASURES.iter().filter_map(|measure| {
            let baseline = *self.baselines.get(measure.key)?;
            let threshold = self.thresholds.get(measure.key).copied().unwrap_or_else(|| {
                measure.threshold(baseline, self.worst_hours.get(measure.key).copied())
            });
            Some((measure, baseline, threshold))
        })
    }

    pub(crate) fn yaml(&self) -> anyhow::Result<String> {
        Ok(yaml::of(self)?)
    }
}

fn keys() -> String {
    MEASURES.map(|measure| measure.key).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOCUMENTED: &str = "baselines:\n  request_rate_rps: 1000\n  p95_latency_ms: 45\n  cache_hit_rate_pct: 85\n  cpu_usage_pct: 40\n  memory_usage_gb: 1.5\n  error_rate_pct: 0.05\n";

    #[test]
    fn round_trips_and_honors_explicit_thresholds() {
        let mut file = Baselines::parse(DOCUMENTED).unwrap();
        file.recorded_at = Some("2026-01-31T12:00:00Z".into());
        file.cluster = Some("yes: \"no\"".into());
        file.thresholds.insert("error_rate_pct".into(), 2.0);
        file.gaps.insert("p95_latency_ms".into(), "no requests\nat all".into());
        let reparsed = Baselines::parse(&file.yaml().unwrap()).unwrap();
        assert_eq!(reparsed, file);
        let thresholds: Vec<f64> = reparsed.known().map(|(_, _, threshold)| threshold).collect();
        assert_eq!(thresholds, [1200.0, 54.0, 80.0, 48.0, 1.8, 2.0]);
    }

    #[test]
    fn rejects_invalid_files() {
        for (text, expected) in [
            ("", "is empty"),
            ("```yaml\nbaselines: {}\n```", "Markdown fence"),
            ("baselines: {}", "at least one of: request_rate_rps"),
            ("baselines: {p95_latency_s: 1}", "p95_latency_s"),
            ("baselines: {p95_latency_ms: -1}", "at least 0"),
            ("baselines: {p95_latency_ms: .nan}", "at least 0"),
            ("baselines: {p95_latency_ms: x}", "line 1"),
            ("baselines: {p95_latency_ms: 1}\nthreshold: {}", "threshold"),
        ] {
            let error = format!("{:#}", Baselines::parse(text).unwrap_err());
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}

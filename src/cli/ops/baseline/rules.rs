//! Generates Prometheus alerting rules from baseline thresholds.

use serde_json::json;

use super::file::Baselines;
use crate::formats::yaml;
use crate::ops::prometheus::Selector;

const RUNBOOK: &str = "docs/operations/runbooks/alerts.md#baselinedeviation";

/// Triage guidance, in the same format as the other alert descriptions.
const GUIDANCE: &str = "Impact: none on its own; other alerts cover the static thresholds. Run `llm-config baseline compare`, and look for recent changes and deployments.";

pub(crate) fn yaml(file: &Baselines, selector: &Selector) -> anyhow::Result<String> {
    let since = match (&file.recorded_at, &file.window) {
        // Strip braces, which Prometheus would interpret as a template.
        (Some(at), Some(window)) => format!(" recorded at {} over {window}", at.replace('{', "")),
        _ => String::new(),
    };
    let rules = file.known().map(|(measure, baseline, threshold)| {
        let (comparison, unit) = (measure.comparison(), measure.unit);
        let side = if comparison == ">" { "above" } else { "below" };
        json!({
            "alert": "BaselineDeviation",
            "expr": format!("{} {comparison} {threshold}", measure.now(selector)),
            "for": "1h",
            "labels": {"severity": "info", "product": "llm-config-manager", "baseline": measure.key},
            "annotations": {
                "summary": format!("The {} is {side} its baseline", measure.name),
                "description": format!(
                    "The value is {{{{ $value | humanize }}}} {unit} on cluster {{{{ $labels.cluster }}}}, and has been {side} {threshold} {unit} for an hour. The baseline{since} is {baseline} {unit}. {GUIDANCE}"
                ),
                "runbook_url": RUNBOOK,
            },
        })
    });
    let rules: Vec<_> = rules.collect();
    let file = json!({"groups": [{"name": "llm_config_baseline", "rules": rules}]});
    Ok(yaml::of(&file)?)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn every_threshold_has_a_rule() {
        let text = "recorded_at: \"2026-01-31T12:00:00Z\"\nwindow: 7d\nbaselines: {p95_latency_ms: 45, cache_hit_rate_pct: 85}\n";
        let file = Baselines::parse(text).unwrap();
        let selector = Selector { job: "llm-config-manager".into(), cluster: "a\"b".into() };
        let rules: Value = serde_saphyr::from_str(&yaml(&file, &selector).unwrap()).unwrap();
        let rules = rules["groups"][0]["rules"].as_array().unwrap();
        assert_eq!(rules.len(), 2);
        for (rule, (key, end)) in
            rules.iter().zip([("p95_latency_ms", " > 54"), ("cache_hit_rate_pct", " < 80")])
        {
            assert_eq!((&rule["labels"]["baseline"], &rule["for"]), (&key.into(), &"1h".into()));
            let expression = rule["expr"].as_str().unwrap();
            assert!(expression.ends_with(end), "{expression}");
            assert!(expression.contains(r#"job="llm-config-manager", cluster="a\"b""#));
            let description = rule["annotations"]["description"].as_str().unwrap();
            assert!(
                description.contains("recorded at 2026-01-31T12:00:00Z over 7d is"),
                "{description}"
            );
        }
    }
}

//! Formats results as JSON and as table rows.

use serde::Serialize;

use crate::drive::{Load, Outcome, Scale};
use crate::system::System;

pub const HEAD: &str = "| load | ops/s | p50 ms | p99 ms | p99.9 ms | server CPU µs/op | RSS MiB | errors |\n\
     |---|--:|--:|--:|--:|--:|--:|--:|";

/// The names and values of the measures from one run.
pub type Measures = Vec<(&'static str, f64)>;

/// The JSON output for one run.
#[derive(Debug, Serialize)]
pub struct Record<'a> {
    pub name: &'a str,
    pub system: System,
    pub version: &'a str,
    #[serde(flatten)]
    pub load: Load,
    #[serde(flatten)]
    pub scale: Scale,
    #[serde(flatten)]
    pub outcome: &'a Outcome,
}

pub fn row(name: &str, outcome: &Outcome) -> String {
    #[allow(clippy::cast_precision_loss, reason = "memory usage is below 2^52 bytes")]
    let mib = outcome.server_rss_bytes.map(|bytes| (bytes >> 20) as f64);
    let cells = [
        Some(outcome.ops_per_second),
        outcome.latency.p50_ms,
        outcome.latency.p99_ms,
        outcome.latency.p999_ms,
        outcome.server_cpu_us_per_op,
        mib,
    ];
    let errors = outcome.failures();
    format!("| {name} | {} | {errors} |", cells.map(number).join(" | "))
}

/// Formats a table cell, with two decimals for values below 100 and a dash for `None`.
pub fn number(value: Option<f64>) -> String {
    match value {
        Some(value) if value < 100.0 => format!("{value:.2}"),
        Some(value) => format!("{value:.0}"),
        None => "–".to_owned(),
    }
}

pub fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    let lower = values[(values.len() - 1) / 2];
    Some(lower.midpoint(upper))
}

pub fn verdict(passed: bool) -> &'static str {
    if passed { "ok" } else { "**failed**" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_even_count_is_between_the_middle_values() {
        assert_eq!(median(vec![9.0, 1.0]), Some(5.0));
        assert_eq!(median(vec![9.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(Vec::new()), None);
    }

    #[test]
    fn formats_missing_values_as_dashes() {
        let outcome = Outcome {
            ops_per_second: 1234.5,
            server_cpu_us_per_op: Some(20.0),
            errors: 2,
            unanswered: 1,
            ..Outcome::default()
        };
        assert_eq!(row("put", &outcome), "| put | 1234 | – | – | – | 20.00 | – | 3 |");
        assert_eq!(
            row("", &outcome).matches('|').count(),
            HEAD.lines().next().unwrap().matches('|').count()
        );
    }
}

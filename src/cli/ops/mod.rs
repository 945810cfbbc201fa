//! The `ops` command: read-only daily and weekly health reports.

mod alerts;
mod backups;
pub(crate) mod baseline;
mod check;
mod logs;
mod metrics_page;
mod nodes;
mod numbers;
mod prometheus;
mod source;
mod trends;

use std::time::Duration;

use anyhow::ensure;
use futures::join;
use llm_config_client::Options;
use serde::Serialize;

use crate::args::{Daily, Ops, Weekly};
use crate::output::{Paint, or_dash, sanitize, span, table};
use crate::session::Session;
use crate::session::http::{Address, Http};
use baseline::{now, time};
use check::{Check, Outcome, WEEK_SECONDS};

const DETAIL_CHARS_MAX: usize = 400;
/// A short timeout, so that an unreachable node doesn't hold up the report.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize)]
struct Report {
    task: &'static str,
    at: String,
    window: String,
    checks: Vec<Check>,
}

pub(crate) async fn run(session: &Session, command: Ops) -> anyhow::Result<()> {
    let now = now();
    let report = match command {
        Ops::Daily(args) => daily(session, args, now).await?,
        Ops::Weekly(args) => weekly(session, args, now).await?,
    };
    session.output.print_text(&report, |report| text(report, session.output.paint))?;
    let failures = report.checks.iter().filter(|check| check.result == Outcome::Failed).count();
    let checks = if failures == 1 { "check" } else { "checks" };
    ensure!(failures == 0, "{failures} {checks} failed");
    Ok(())
}

fn http(options: &Options, addresses: &[&Address]) -> anyhow::Result<Http> {
    let is_encrypted = addresses.iter().any(|address| address.encrypted());
    Ok(Http::new(options.tls.as_ref(), is_encrypted, options.timeout)?)
}

async fn daily(session: &Session, args: Daily, now: u64) -> anyhow::Result<Report> {
    let Daily { sources, alertmanager, log, data_dir, since } = args;
    let seconds = since.as_secs();
    let alertmanager =
        alertmanager.as_deref().map(|text| Address::parse("--alertmanager", text)).transpose()?;
    let http = http(&session.options, &alertmanager.iter().collect::<Vec<_>>())?;
    // Read local files first, so that a bad path fails before any request is sent.
    let log = logs::check(&log, now, seconds)?;
    let files = data_dir.as_deref().map(|dir| backups::check(dir, now)).transpose()?;
    let nodes = session.options.clone().timeout(session.options.timeout.min(NODE_TIMEOUT));
    let (members, source) =
        join!(nodes::check(&session.global, &nodes), source::open(&session.options, sources, now));
    let mut checks = members;
    let (source, source_checks) = source?;
    checks.extend(source_checks);
    let (alerts, received, targets, numbers) = join!(
        alerts::recent(&source, seconds),
        alerts::received(&source, &http, alertmanager.as_ref()),
        nodes::targets(&source),
        numbers::key(&source, seconds, now),
    );
    checks.extend(alerts);
    checks.push(received);
    checks.extend(targets);
    checks.extend(numbers);
    checks.extend(log);
    checks.extend(backups::freshness(&source, now).await);
    checks.push(backups::off_site(&source, now).await);
    checks.extend(files.into_iter().flatten());
    checks.extend(numbers::storage_usage(&source).await);
    checks.extend(numbers::certificates(&source, now).await);
    Ok(Report { task: "daily", at: time(now), window: span(seconds), checks })
}

async fn weekly(session: &Session, args: Weekly, now: u64) -> anyhow::Result<Report> {
    let Weekly { sources, file, runbook } = args;
    // The file doesn't exist until the first `baseline record`. Run the other checks anyway.
    let file = file.filter(|path| path.exists());
    let file = file.as_deref().map(baseline::read).transpose()?;
    let runbook = runbook.as_deref().map(alerts::sections).transpose()?;
    let (source, mut checks) = source::open(&session.options, sources, now).await?;
    checks.extend(alerts::trends(&source, runbook.as_ref()).await);
    checks.extend(trends::performance(&source).await);
    checks.extend(trends::capacity(&source).await);
    checks.extend(trends::thresholds(&source, file.as_ref(), now).await);
    Ok(Report { task: "weekly", at: time(now), window: span(WEEK_SECONDS), checks })
}

fn text(report: &Report, paint: Paint) -> String {
    let rows = table(["CHECK", "SUBJECT", "RESULT", "DETAILS"], &report.checks, |check| {
        [
            check.check.to_owned(),
            or_dash(&check.subject),
            check.result.label().to_owned(),
            single_line(&check.found),
        ]
    });
    let count = |result| report.checks.iter().filter(|check| check.result == result).count();
    format!(
        "{}\n\n{} check of the last {} at {}: {}\n",
        rows.trim_fmt(),
        report.task,
        report.window,
        report.at,
        summary(&count, paint)
    )
}

fn summary(count: &impl Fn(Outcome) -> usize, paint: Paint) -> String {
    let format_count = |result: Outcome| format!("{} {}", count(result), result.label());
    let (failed, attention) = (format_count(Outcome::Failed), format_count(Outcome::Attention));
    let failed = if count(Outcome::Failed) > 0 { paint.bad(&failed) } else { failed };
    let attention = if count(Outcome::Attention) > 0 { paint.warn(&attention) } else { attention };
    format!(
        "{failed}, {attention}, {}, {}",
        format_count(Outcome::Ok),
        format_count(Outcome::NotChecked)
    )
}

fn single_line(text: &str) -> String {
    let line = sanitize(text).replace('\n', " ");
    let mut short: String = line.chars().take(DETAIL_CHARS_MAX).collect();
    if line.chars().nth(DETAIL_CHARS_MAX).is_some() {
        short.push('…');
    }
    short
}

/// Formats a value with its unit, as in `45 ms` or `2%`.
fn quantity(value: f64, unit: &str) -> String {
    if unit == "%" { format!("{value}%") } else { format!("{value} {unit}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_are_sanitized_and_truncated() {
        assert_eq!(single_line("a\nb\u{1b}[31m"), "a b\u{fffd}[31m");
        assert_eq!(single_line(&"x".repeat(999)).chars().count(), DETAIL_CHARS_MAX + 1);
    }

    #[test]
    fn bounds_are_inclusive() {
        let at = |value| Outcome::at(value, (80.0, 90.0));
        assert_eq!([79.9, 80.0, 90.0].map(at), [Outcome::Ok, Outcome::Attention, Outcome::Failed]);
        assert!(Outcome::Failed > Outcome::Attention && Outcome::Attention > Outcome::NotChecked);
    }

    #[test]
    fn summary_counts_outcomes() {
        let count = |result| usize::from(result == Outcome::Failed);
        assert_eq!(summary(&count, Paint(false)), "1 failed, 0 attention, 0 ok, 0 not checked");
        assert!(summary(&count, Paint(true)).starts_with("\u{1b}[31m1 failed"));
    }
}

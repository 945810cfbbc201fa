//! Reads and shows the point in history that a page lists changes since, or reverts to.

use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use llm_config_domain::Environment;
use llm_config_domain::effects::Point;
use llm_config_service::error::{Result, ServiceError};
use llm_config_units::parse_seconds;
use maud::{Markup, html};

use crate::links::{link, revision_link};
use crate::request::ConsoleCall;
use crate::ui::widgets::{absolute_time, environment_options, select};

const EXPECTED: &str = "expected a time in UTC, such as 14:02 or 2026-01-31 14:02, or a duration such as 30m, 1h or 2d";

/// Returns the time that the user typed into `field`, or the revision in a link.
pub(super) fn read(call: &ConsoleCall, field: &'static str) -> Result<Option<Point>> {
    let typed = call.query.text(field).trim();
    if typed.is_empty() {
        return Ok(call.query.number("after")?.map(Point::Revision));
    }
    let now_ms = call.service.now_ms();
    let time_ms = parse(typed, now_ms).ok_or_else(|| ServiceError::invalid(field, EXPECTED))?;
    // This usually means that the user typed their local time.
    if time_ms > now_ms {
        let now = timestamp(now_ms).strftime("%Y-%m-%d %H:%M");
        let reason = format!("is in the future; times are in UTC, where it is now {now}");
        return Err(ServiceError::invalid(field, reason));
    }
    Ok(Some(Point::Time(time_ms)))
}

fn parse(typed: &str, now_ms: u64) -> Option<u64> {
    if let Some(seconds) = parse_seconds(typed) {
        return Some(now_ms.saturating_sub(seconds.saturating_mul(1_000)));
    }
    // The console's own times end like this, and users copy them.
    let typed = typed.trim_end_matches(" UTC");
    let time = typed.parse::<Timestamp>().ok().or_else(|| {
        let today = || {
            // The parser would also read a number such as 15 as an hour, and ignore an offset.
            let is_plain = typed.chars().all(|char| char.is_ascii_digit() || char == ':');
            if !is_plain || !typed.contains(':') {
                return None;
            }
            let time: Time = format!("{typed:0>5}").parse().ok()?;
            Some(TimeZone::UTC.to_datetime(timestamp(now_ms)).date().to_datetime(time))
        };
        TimeZone::UTC.to_timestamp(typed.parse::<DateTime>().ok().or_else(today)?).ok()
    })?;
    Some(time.as_millisecond().try_into().unwrap_or(0))
}

pub(super) fn timestamp(time_ms: u64) -> Timestamp {
    let time = i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX)
}

/// Returns the environment in the query. The default is production, if the caller can read it.
pub(super) fn environment(call: &ConsoleCall) -> Result<Environment> {
    if !call.query.has("env") && call.readable().contains(&Environment::Production) {
        return Ok(Environment::Production);
    }
    call.environment()
}

/// Returns the URL of a page for exactly this point. A duration would move while the user reads a plan.
pub(super) fn url(parts: &[&str], environment: Environment, point: Option<Point>) -> String {
    format!("{}?{}", link(parts, &[]), query(environment, point))
}

pub(super) fn query(environment: Environment, point: Option<Point>) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.append_pair("env", environment.as_str());
    match point {
        Some(Point::Revision(revision)) => query.append_pair("after", &revision.to_string()),
        Some(Point::Time(time_ms)) => query.append_pair("time", &timestamp(time_ms).to_string()),
        None => &mut query,
    }
    .finish()
}

pub(super) fn name(point: Point) -> Markup {
    match point {
        Point::Revision(revision) => {
            html! { a href=(revision_link(revision)) { "revision " (revision) } }
        }
        Point::Time(time_ms) => absolute_time(time_ms),
    }
}

/// A form that selects an environment and a time.
pub(super) struct Form<'a> {
    pub(super) action: &'a [&'a str],
    pub(super) field: &'static str,
    pub(super) label: &'a str,
    pub(super) button: &'a str,
}

impl Form<'_> {
    /// Without `environments` to choose from, the form keeps the page's environment.
    pub(super) fn render(
        self,
        call: &ConsoleCall,
        selected: Environment,
        environments: &[Environment],
    ) -> Markup {
        let Self { action, field, label, button } = self;
        html! {
            form.row action=(link(action, &[])) {
                @if environments.is_empty() { input type="hidden" name="env" value=(selected); }
                @else { (select("Environment", "env", selected.as_str(), environment_options(environments))) }
                div.field {
                    label for=(field) { (label) " (UTC time or duration)" }
                    input id=(field) name=(field) value=(call.query.text(field)) placeholder="14:02, 2026-01-31 14:02 or 1h";
                }
                button { (button) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(typed: &str) -> Option<String> {
        let now: Timestamp = "2026-01-31T15:00:00Z".parse().unwrap();
        parse(typed, now.as_millisecond().try_into().unwrap()).map(|ms| timestamp(ms).to_string())
    }

    #[test]
    fn times_are_utc_unless_they_have_an_offset() {
        for (typed, expected) in [
            ("90m", "2026-01-31T13:30:00Z"),
            ("14:02", "2026-01-31T14:02:00Z"),
            ("9:05", "2026-01-31T09:05:00Z"),
            ("2026-01-30", "2026-01-30T00:00:00Z"),
            ("2026-01-30 14:02", "2026-01-30T14:02:00Z"),
            ("2026-01-30 14:02:03 UTC", "2026-01-30T14:02:03Z"),
            ("2026-01-30T14:02:03.5+02:00", "2026-01-30T12:02:03.5Z"),
            ("7000000d", "1970-01-01T00:00:00Z"),
        ] {
            assert_eq!(parsed(typed).as_deref(), Some(expected), "{typed}");
        }
    }

    #[test]
    fn ambiguous_times_are_rejected() {
        for typed in ["15", "1402", "14:02+02:00", "25:00", "2 pm", "yesterday", "-1h", "0s"] {
            assert_eq!(parsed(typed), None, "{typed}");
        }
    }
}

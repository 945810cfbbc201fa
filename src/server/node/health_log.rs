//! Logs when a component becomes unhealthy and when it recovers, so that an incident can be
//! reconstructed from the log.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a problem must persist before it is logged. Elections and peer restarts finish within
/// this time.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
/// The minimum time between log lines for a component whose problem keeps changing.
const LOG_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// Requests are considered healthy again after this long without a failure.
const RECOVERY_PERIOD: Duration = Duration::from_secs(10);

const REQUESTS: &str = "requests";

#[derive(Debug, Default)]
pub(super) struct HealthLog {
    parts: BTreeMap<&'static str, Incident>,
    requests: Requests,
}

#[derive(Debug)]
struct Incident {
    since: Instant,
    /// The time and text of the last log line for this component.
    last_logged: Option<(Instant, String)>,
}

#[derive(Debug, PartialEq, Eq)]
enum Line {
    Unhealthy(String),
    Recovered { after: Duration },
}

impl HealthLog {
    /// Logs health changes. `problems` lists every component with its current problem, if any, and
    /// `errors` contains the cumulative number of failed requests per error code.
    pub(super) fn update(
        &mut self,
        problems: impl IntoIterator<Item = (&'static str, Option<String>)>,
        errors: Vec<(&'static str, u64)>,
        now: Instant,
    ) {
        let problems: Vec<_> = problems.into_iter().collect();
        let mut requests = self.requests.problem(errors, now);
        if requests.is_none() && problems.iter().any(|(_, problem)| problem.is_some()) {
            // The errors may have stopped only because clients gave up, so don't report recovery
            // until the node is healthy.
            requests =
                self.parts.get(REQUESTS).and_then(|incident| Some(incident.last_logged.clone()?.1));
        }
        for (part, problem) in problems.into_iter().chain([(REQUESTS, requests)]) {
            match self.line(part, problem, now) {
                // Log failing requests at error level, since operators usually start with `grep
                // ERROR`.
                Some(Line::Unhealthy(problem)) if part == REQUESTS => {
                    tracing::error!(part, "{problem}")
                }
                Some(Line::Unhealthy(problem)) => tracing::warn!(part, "{problem}"),
                Some(Line::Recovered { after }) => {
                    tracing::info!(part, "recovered after {}s", after.as_secs());
                }
                None => {}
            }
        }
    }

    /// Returns the problems that were logged and have not recovered.
    pub(super) fn problems(&self) -> Vec<String> {
        self.parts.values().filter_map(|incident| Some(incident.last_logged.clone()?.1)).collect()
    }

    fn line(&mut self, part: &'static str, problem: Option<String>, now: Instant) -> Option<Line> {
        let Some(problem) = problem else {
            let incident = self.parts.remove(part)?;
            return incident.last_logged.map(|_| Line::Recovered { after: now - incident.since });
        };
        let incident = self.parts.entry(part).or_insert(Incident { since: now, last_logged: None });
        let is_due = match &incident.last_logged {
            None => now - incident.since >= GRACE_PERIOD,
            Some((at, text)) => *text != problem && now - *at >= LOG_INTERVAL_MIN,
        };
        is_due.then(|| {
            incident.last_logged = Some((now, problem.clone()));
            Line::Unhealthy(problem)
        })
    }
}

#[derive(Debug, Default)]
struct Requests {
    errors: BTreeMap<&'static str, u64>,
    /// The first and last failure time in the current run of failures, per error code.
    failures: BTreeMap<&'static str, (Instant, Instant)>,
}

impl Requests {
    fn problem(&mut self, errors: Vec<(&'static str, u64)>, now: Instant) -> Option<String> {
        self.failures.retain(|_, (_, last)| now - *last < RECOVERY_PERIOD);
        for (code, count) in errors {
            if self.errors.insert(code, count).unwrap_or_default() != count {
                self.failures.entry(code).or_insert((now, now)).1 = now;
            }
        }
        // Ignore brief bursts of errors, such as during cluster startup.
        let persistent =
            self.failures.iter().filter(|(_, (first, last))| *last - *first >= GRACE_PERIOD);
        let codes: Vec<&str> = persistent.map(|(code, _)| *code).collect();
        (!codes.is_empty()).then(|| format!("requests are failing: {}", codes.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_persistent_problem_and_recovery() {
        let mut log = HealthLog::default();
        let start = Instant::now();
        let mut at = |seconds: u64, problem: Option<&str>| {
            log.line("raft", problem.map(str::to_owned), start + Duration::from_secs(seconds))
        };
        assert_eq!(at(0, Some("no leader")), None);
        assert_eq!(at(2, None), None, "a brief election is not logged");
        assert_eq!(at(10, Some("no leader")), None);
        assert_eq!(at(15, Some("no leader")), Some(Line::Unhealthy("no leader".into())));
        assert_eq!(at(500, Some("no leader")), None, "an unchanged problem is not logged again");
        assert_eq!(at(501, Some("node 3")), Some(Line::Unhealthy("node 3".into())));
        assert_eq!(at(502, Some("node 2")), None, "changes are rate limited");
        assert_eq!(at(610, None), Some(Line::Recovered { after: Duration::from_secs(600) }));
        assert_eq!(at(611, None), None);
    }

    #[test]
    fn lists_only_logged_problems() {
        let (mut log, start) = (HealthLog::default(), Instant::now());
        let mut at = |seconds: u64, problem: Option<&str>| {
            log.line("cpu", problem.map(str::to_owned), start + Duration::from_secs(seconds));
            log.problems().concat()
        };
        assert_eq!([at(0, Some("slow")), at(5, Some("slow")), at(10, None)], ["", "slow", ""]);
    }

    #[test]
    fn requests_do_not_recover_while_node_is_unhealthy() {
        let mut log = HealthLog::default();
        let start = Instant::now();
        let mut at = |seconds: u64, errors: u64, problem: Option<&str>| {
            let problems = [("raft", problem.map(str::to_owned))];
            log.update(problems, vec![("NO_LEADER", errors)], start + Duration::from_secs(seconds));
            log.parts.contains_key(REQUESTS)
        };
        for second in 0..20 {
            at(second, second, Some("no leader"));
        }
        assert!(at(100, 19, Some("no leader")), "no recovery while the node is unhealthy");
        assert!(!at(101, 19, None));
    }

    #[test]
    fn requests_recover_after_quiet_period() {
        let mut requests = Requests::default();
        let start = Instant::now();
        let mut at = |seconds: u64, unknown: u64| {
            let errors = vec![("OUTCOME_UNKNOWN", unknown), ("NO_LEADER", 0)];
            requests.problem(errors, start + Duration::from_secs(seconds))
        };
        assert_eq!(at(0, 0), None);
        assert_eq!(at(1, 3), None);
        assert_eq!(at(9, 3), None, "a brief burst is ignored");
        assert_eq!(at(20, 4), None);
        assert_eq!(at(25, 5).as_deref(), Some("requests are failing: OUTCOME_UNKNOWN"));
        assert!(at(34, 5).is_some());
        assert_eq!(at(35, 5), None);
    }
}

//! Finds the rollouts that a client rejects if its report doesn't list them. Such a client, for example
//! one that reports over HTTP, sends one problem as text that starts with the rollout's key.

use llm_config_domain::Entry;
use llm_config_domain::rollouts::{lifecycle, rollout, subject};
use llm_config_proto::v1::{RejectedRollout, ReportRequest};
use llm_config_values::rollout::{key_for, target_key};

use super::ClientScope;
use crate::Service;
use crate::error::Result;
use crate::request::paging::each_entry;

impl Service {
    /// Returns `None` if the problem is not about a rollout, and an empty list if it is outdated.
    pub(super) fn parse_rejection(
        &self,
        report: &ReportRequest,
    ) -> Result<Option<Vec<RejectedRollout>>> {
        if target_key(&report.problem).is_none() {
            return Ok(None);
        }
        let (scope, view) = (ClientScope::of(report)?, self.replica().view());
        let (seen, mut active) = (self.seen_revision(report), Vec::new());
        for (namespace, environment) in scope.sources() {
            each_entry(&view, namespace, environment, &key_for(""), |entry| {
                if rollout(entry).is_some() && scope.receives(&view, &entry.address)? {
                    active.push(entry.clone());
                }
                Ok(())
            })?;
        }
        // Keys can contain dots, so prefer the longest key.
        let named = active.iter().filter(|entry| is_about(&report.problem, key(entry)));
        let suspects = match named.max_by_key(|entry| key(entry).len()) {
            Some(named) => std::slice::from_ref(named),
            // The problem is in a value that is derived from several keys, unless it is in a rollout
            // that has ended since.
            None if seen.unwrap_or(0) >= self.last_change(&scope)? => &active[..],
            None => &[],
        };
        let mut rejected = Vec::new();
        for entry in suspects {
            let lifecycle = lifecycle(&view, entry)?;
            let has_seen = seen.is_none_or(|seen| seen >= lifecycle.started_revision);
            rejected.extend(subject(&entry.address).filter(|_| has_seen).map(|stable| {
                RejectedRollout {
                    namespace: stable.namespace.to_string(),
                    environment: stable.environment.to_string(),
                    key: stable.key.to_string(),
                    id: lifecycle.id,
                    problem: report.problem.clone(),
                }
            }));
        }
        Ok(Some(rejected))
    }
}

fn key(entry: &Entry) -> &str {
    entry.address.key.as_str()
}

/// Returns whether a problem, which may be truncated, is located in the rollout at `key`.
fn is_about(problem: &str, key: &str) -> bool {
    match problem.strip_prefix(key) {
        Some(rest) => rest.is_empty() || rest.starts_with([':', '.', '[']),
        None => key.starts_with(problem),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_problem_to_key() {
        let key = "rollout/prompt/a";
        for (problem, expected) in [
            ("rollout/prompt/a: /messages/0: city has no value", true),
            ("rollout/prompt/a.messages[0]: invalid type", true),
            ("rollout/prompt/a[1]: invalid type", true),
            ("rollout/prom", true),
            ("rollout/prompt/ab: invalid type", false),
            ("rollout/prompt/a/b: invalid type", false),
            ("rollout/.: invalid combination", false),
        ] {
            assert_eq!(is_about(problem, key), expected, "{problem}");
        }
    }
}

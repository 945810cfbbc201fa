//! Uses client reports to decide whether a rollout can take a step.
//!
//! A client that rejects a candidate keeps serving the stable value, so no request fails and no alert
//! fires. After a promotion, that client would be stuck, and a new process could not start.

use std::collections::{BTreeMap, BTreeSet};

use llm_config_domain::rollouts::subject;
use llm_config_domain::{Address, Key, query};
use llm_config_proto::v1::ReportRequest;
use llm_config_replica::View;
use llm_config_values::rollout::PREFIX;

use super::status::RolloutStatus;
use crate::Service;
use crate::clients::ClientScope;
use crate::error::Result;
use crate::request::paging::each_entry;

/// What the clients say about a candidate, from the least to the most severe.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Accepted,
    /// A client hasn't reported since the rollout started. It may have exited.
    Unseen,
    /// A client rejected some rollout, but hasn't reported since its configuration last changed.
    Outdated,
    /// A client rejects another rollout. It reports only one problem, so it may reject this one too.
    Unconfirmed(String),
    Rejected(String),
}

impl Service {
    /// Asks all nodes whether a client rejects the candidate or may reject it, and returns the reason.
    pub(super) async fn rejection(&self, status: &RolloutStatus) -> Result<Option<String>> {
        // Collect all reports, because a client may have withdrawn its rejection on another node.
        let survey = self.survey(Some(&status.address.namespace), true).await;
        Ok(match self.verdict(status, &survey.reports)? {
            Verdict::Rejected(reason) | Verdict::Unconfirmed(reason) => Some(reason),
            _ => None,
        })
    }

    pub(super) fn verdict<'r>(
        &self,
        status: &RolloutStatus,
        reports: impl IntoIterator<Item = &'r ReportRequest>,
    ) -> Result<Verdict> {
        let (address, cluster) = (&status.step.address, self.replica().cluster_id());
        let (mut verdict, mut served) = (Verdict::Accepted, BTreeMap::new());
        for report in reports {
            // Revisions from before a restore can't be compared.
            let is_comparable = Some(&report.cluster) == cluster.as_ref();
            let seen = if is_comparable { report.revision.max(report.refused_revision) } else { 0 };
            let has_seen = seen >= status.lifecycle.started_revision;
            let rejects_a_rollout = report.problem.starts_with(PREFIX);
            if !rejects_a_rollout && (has_seen || !report.problem.is_empty()) {
                continue;
            }
            let scope = ClientScope::of(report)?;
            if !scope.has(Some(&address.namespace), Some(address.environment)) {
                continue;
            }
            let name = (&report.namespace, &report.environment, report.without_fallback);
            let served: &Vec<Address> = match served.get(&name) {
                Some(served) => served,
                None => served.entry(name).or_insert(served_to(&self.replica().view(), &scope)?),
            };
            if !served.contains(address) {
                continue;
            }
            let named = served.iter().filter(|served| is_about(&report.problem, &served.key));
            let named = named.max_by_key(|served| served.key.as_str().len());
            let client = || describe(report, &scope);
            let rejected = || Verdict::Rejected(client());
            verdict = verdict.max(match named {
                _ if !rejects_a_rollout => Verdict::Unseen,
                Some(named) if named == address && (has_seen || !is_comparable) => rejected(),
                _ if seen < self.last_change(&scope)? => Verdict::Outdated,
                Some(_) => {
                    Verdict::Unconfirmed(format!("{}; it may also reject this candidate", client()))
                }
                // The problem is in a value that is derived from several keys.
                None => rejected(),
            });
        }
        Ok(verdict)
    }
}

/// Returns the rollouts whose candidates a client receives. A rollout doesn't apply to a key that a
/// nearer layer or environment overrides.
fn served_to(view: &View, scope: &ClientScope) -> Result<Vec<Address>> {
    let (mut served, mut nearer, mut keys) = (Vec::new(), Vec::new(), BTreeSet::new());
    for namespace in scope.layers.iter() {
        for &environment in scope.environments {
            each_entry(view, namespace, environment, PREFIX, |entry| {
                let Some(stable) = subject(&entry.address) else { return Ok(()) };
                let mut is_overridden = !keys.insert(entry.address.key.clone());
                for (namespace, environment) in nearer.iter().cloned() {
                    let address = Address { namespace, environment, key: stable.key.clone() };
                    is_overridden |= query::current_version(view, &address)? > 0;
                }
                served.extend((!is_overridden).then(|| entry.address.clone()));
                Ok(())
            })?;
            nearer.push((namespace.clone(), environment));
        }
    }
    Ok(served)
}

/// Returns whether a reported problem is located in the rollout at `key`. Released SDKs report the
/// location only as the start of the text, which nodes truncate.
fn is_about(problem: &str, key: &Key) -> bool {
    match problem.strip_prefix(key.as_str()) {
        Some(rest) => rest.is_empty() || rest.starts_with([':', '.', '[']),
        None => key.as_str().starts_with(problem),
    }
}

/// Describes a client and its problem to everyone who can read the rollout. Those users may not be
/// allowed to read the client's other layers.
fn describe(report: &ReportRequest, scope: &ClientScope) -> String {
    if scope.layers.len() > 1 || scope.parent.is_some() {
        return format!(
            "client {} rejects a candidate value; it uses other layers, so see `llm-config clients` \
            for its name and problem",
            report.id
        );
    }
    format!("client {} rejects {}", report.name, report.problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_problem_to_key() {
        let key = Key::parse("rollout/prompt/a").unwrap();
        for (problem, expected) in [
            ("rollout/prompt/a: /messages/0: city has no value", true),
            ("rollout/prompt/a.messages[0]: invalid type", true),
            ("rollout/prompt/a[1]: invalid type", true),
            ("rollout/prom", true),
            ("rollout/prompt/ab: invalid type", false),
            ("rollout/prompt/a/b: invalid type", false),
            ("rollout/.: invalid combination", false),
        ] {
            assert_eq!(is_about(problem, &key), expected, "{problem}");
        }
    }
}

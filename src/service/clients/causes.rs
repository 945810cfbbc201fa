//! Finds the changes that made a client reject its configuration.
//!
//! SDKs report problems as `LOCATION: REASON`, separated by semicolons. A location is a key followed
//! by a path, or a list of keys. A key is a cause if the value that it resolves to differs from the
//! value at the client's revision. If the report mentions no changed key, every changed key is a
//! suspect. The earliest change is the most likely cause, because the client stopped there.

use std::collections::BTreeSet;

use llm_config_domain::rollouts::{rollout, subject};
use llm_config_domain::{Address, Entry, Key, QueryError, query};
use llm_config_proto::v1::ReportRequest;
use llm_config_replica::View;
use llm_config_values::rollout::{key_for, target_key};

use super::ClientScope;
use crate::error::Result;

const CAUSES_MAX: usize = 3;
/// The number of storage reads after which a request stops looking for causes.
const READS_MAX: usize = 20_000;

#[derive(Debug, Clone)]
pub struct Cause {
    /// The changed entry. For a rollout, this is the stable entry.
    pub address: Address,
    pub fix: Fix,
    /// Whether the client's report mentions the key. If not, the cause is a guess.
    pub is_reported: bool,
    /// Whether the entry changed again after the client's report.
    pub is_superseded: bool,
    pub is_deleted: bool,
    pub updated_by: String,
    pub updated_at_ms: u64,
    /// The revision of the first version that the client did not accept.
    first_revision: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fix {
    /// Contains the version that the client last accepted: 0 if the entry did not exist, and `None`
    /// if the version is unknown.
    RollBack(Option<u64>),
    /// Contains the rollout's ID, unless the rollout has no stored lifecycle.
    AbortRollout(Option<u64>),
}

/// What happened to a key after the client's revision.
enum Finding {
    Missing,
    Unchanged,
    Reverted,
    Changed(Cause),
}

pub(super) struct CauseFinder<'v> {
    view: &'v View,
    cluster: &'v str,
    budget: usize,
}

impl<'v> CauseFinder<'v> {
    pub(super) fn new(view: &'v View, cluster: &'v str) -> Self {
        Self { view, cluster, budget: READS_MAX }
    }

    /// Returns `None` if a reported change has been undone, so that the report is out of date.
    pub(super) fn find(
        &mut self,
        report: &ReportRequest,
        scope: &ClientScope,
    ) -> Result<Option<Vec<Cause>>> {
        let mut causes = Vec::new();
        for location in locations(&report.problem) {
            for key in possible_keys(location) {
                match self.examine(report, scope, &key)? {
                    Finding::Missing => continue,
                    Finding::Unchanged => {}
                    Finding::Reverted => return Ok(None),
                    Finding::Changed(cause) => causes.push(cause),
                }
                break;
            }
        }
        if causes.is_empty() && self.is_comparable(report) {
            causes = self.suspects(report, scope)?;
        }
        // Incomplete results could blame the wrong entry.
        if self.budget == 0 {
            return Ok(Some(Vec::new()));
        }
        // A rejected stable value blocks all updates, so it matters more than a rejected candidate.
        causes.sort_by_key(|cause| {
            (matches!(cause.fix, Fix::AbortRollout(_)), cause.first_revision, cause.address.clone())
        });
        causes.dedup_by_key(|cause| (cause.address.clone(), cause.fix));
        causes.truncate(CAUSES_MAX);
        Ok(Some(causes))
    }

    /// Returns whether the client has accepted any revision of this cluster.
    fn is_comparable(&self, report: &ReportRequest) -> bool {
        report.cluster == self.cluster && report.revision > 0
    }

    fn suspects(&mut self, report: &ReportRequest, scope: &ClientScope) -> Result<Vec<Cause>> {
        // A client that only rejects a candidate keeps advancing its revision.
        let is_rollout = target_key(&report.problem).is_some();
        let rollouts = key_for("");
        let (prefix, since) =
            if is_rollout { (rollouts.as_str(), 0) } else { ("", report.revision) };
        let (mut keys, mut causes) = (BTreeSet::new(), Vec::new());
        for (layer, environment) in scope.sources() {
            if self.budget > 0 {
                keys.extend(query::changed_keys(
                    self.view,
                    layer,
                    environment,
                    prefix,
                    since,
                    &mut self.budget,
                )?);
            }
        }
        for key in keys {
            if let Finding::Changed(cause) = self.examine(report, scope, &key)?
                && matches!(cause.fix, Fix::AbortRollout(_)) == is_rollout
                && (is_rollout || !is_after_report(report, cause.first_revision))
            {
                causes.push(Cause { is_reported: false, ..cause });
            }
        }
        Ok(causes)
    }

    /// Looks up a key in the client's layers and environments, highest priority first.
    fn examine(
        &mut self,
        report: &ReportRequest,
        scope: &ClientScope,
        key: &Key,
    ) -> Result<Finding> {
        let mut finding = Finding::Missing;
        for (layer, environment) in scope.sources() {
            if self.budget == 0 {
                return Ok(finding);
            }
            let address = Address { namespace: layer.clone(), key: key.clone(), environment };
            let latest = self.version(&address, query::latest_version(self.view, &address)?)?;
            if let Some(stable) = subject(&address) {
                if let Some(step) = latest.as_ref().filter(|step| rollout(step).is_some()) {
                    let cause = cause(step, Fix::AbortRollout(step.rollout_id()));
                    return Ok(Finding::Changed(Cause { address: stable, ..cause }));
                }
                // The rollout has ended, or this entry overrides it.
                if query::current_version(self.view, &stable)? > 0 {
                    return Ok(Finding::Reverted);
                }
            }
            let Some(latest) = latest else { continue };
            match self.compare(report, &latest)? {
                Finding::Unchanged if matches!(finding, Finding::Reverted) => {}
                Finding::Changed(cause) => return Ok(Finding::Changed(cause)),
                other => finding = other,
            }
            if !latest.deleted() {
                return Ok(finding);
            }
        }
        Ok(finding)
    }

    /// Compares an entry's latest version with the version at the client's revision.
    fn compare(&mut self, report: &ReportRequest, latest: &Entry) -> Result<Finding> {
        let mut cause = cause(latest, Fix::RollBack(None));
        if !self.is_comparable(report) {
            return Ok(if latest.deleted() { Finding::Unchanged } else { Finding::Changed(cause) });
        }
        if latest.revision <= report.revision {
            return Ok(Finding::Unchanged);
        }
        cause.is_superseded = is_after_report(report, latest.revision);
        // Binary search for the first newer version. Versions are pruned oldest first.
        let numbering = query::numbering(self.view, &latest.address)?;
        let (mut low, mut high, mut accepted) = (1, numbering.position(latest.version), None);
        while low < high {
            let middle = u64::midpoint(low, high);
            match self.version(&latest.address, numbering.version(middle))? {
                Some(entry) if entry.revision > report.revision => {
                    (high, cause.first_revision) = (middle, entry.revision);
                }
                entry => (low, accepted) = (middle + 1, entry),
            }
        }
        if accepted.is_none() && high > 1 {
            // The accepted version was pruned, unless the next version created the entry. A new
            // entry starts above version 1 if its namespace has purged entries.
            let first = self.version(&latest.address, numbering.version(high))?;
            if first
                .is_none_or(|first| first.deleted() || first.created_at_ms != first.updated_at_ms)
            {
                return Ok(Finding::Changed(cause));
            }
        }
        let accepted = accepted.filter(|entry| !entry.deleted());
        if accepted.as_ref().and_then(|entry| entry.value.as_ref()) == latest.value.as_ref() {
            return Ok(if cause.is_superseded { Finding::Reverted } else { Finding::Unchanged });
        }
        cause.fix = Fix::RollBack(Some(accepted.map_or(0, |entry| entry.version)));
        Ok(Finding::Changed(cause))
    }

    /// Reads a version, or returns `None` if it is not in the history.
    fn version(&mut self, address: &Address, version: u64) -> Result<Option<Entry>> {
        self.budget = self.budget.saturating_sub(1);
        match query::get_version(self.view, address, version) {
            Err(QueryError::Rejected(_)) => Ok(None),
            result => Ok(Some(result?)),
        }
    }
}

fn cause(latest: &Entry, fix: Fix) -> Cause {
    Cause {
        address: latest.address.clone(),
        fix,
        is_reported: true,
        is_superseded: false,
        is_deleted: latest.deleted(),
        updated_by: latest.updated_by.clone(),
        updated_at_ms: latest.updated_at_ms,
        first_revision: latest.revision,
    }
}

/// Custom clients can omit the rejected revision.
fn is_after_report(report: &ReportRequest, revision: u64) -> bool {
    report.refused_revision > 0 && revision > report.refused_revision
}

fn locations(problem: &str) -> impl Iterator<Item = &str> {
    let lists = problem.split("; ").filter_map(|issue| issue.split(": ").next());
    lists.flat_map(|list| list.split(", "))
}

/// Returns the keys that a location could start with, longest first, because keys can contain dots.
fn possible_keys(location: &str) -> impl Iterator<Item = Key> {
    let prefixes = location.rmatch_indices(['.', '[']).map(|(end, _)| &location[..end]);
    [location].into_iter().chain(prefixes).filter_map(|key| Key::parse(key).ok())
}

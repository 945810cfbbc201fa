//! The state of a live config: its current values and any problems.

use std::sync::Arc;

use llm_config_values::rollout::PREFIX;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tonic::metadata::AsciiMetadataValue;

use super::rollouts::Rollouts;
use super::{Problem, Source, Values};
use crate::error::{Error, Rejection};
use crate::report::Reporter;
use crate::v1::ResolvedValue;
use crate::value::public_reason;

/// A resolved namespace as returned by a cluster.
#[derive(Clone, PartialEq)]
pub(super) struct Resolution {
    pub(super) resolved: Values,
    /// The cluster ID, or empty if the node didn't report one.
    pub(super) cluster: String,
    /// Whether the values contain unmasked secrets.
    pub(super) revealed: bool,
    /// The node's ETag for these values. Cleared once watch events are applied.
    pub(super) etag: Option<AsciiMetadataValue>,
}

pub(super) struct State<T> {
    pub(super) value: Arc<T>,
    pub(super) rollouts: Arc<Rollouts<T>>,
    pub(super) resolution: Arc<Resolution>,
    pub(super) source: Source,
    /// Set if newer values were rejected.
    pub(super) problem: Option<Problem>,
    /// Set if the newer values that `problem` refers to also contain an invalid candidate.
    pub(super) candidate_error: Option<Error>,
    /// Set if the client is not receiving updates from the cluster.
    pub(super) link_problem: Option<Problem>,
    pub(super) cache_problem: Option<Error>,
    /// Whether the background task has stopped because its runtime shut down.
    pub(super) stopped: bool,
}

impl Resolution {
    /// Returns whether `latest` is an empty namespace from a different cluster, which indicates data
    /// loss.
    pub(super) fn is_lost_in(&self, latest: &Self) -> bool {
        if self.resolved.values.is_empty() || !latest.resolved.values.is_empty() {
            return false;
        }
        if self.cluster.is_empty() || latest.cluster.is_empty() {
            // Revisions never decrease within a cluster.
            return latest.resolved.revision < self.resolved.revision;
        }
        self.cluster != latest.cluster
    }

    /// Returns whether the values are equal, ignoring versions.
    pub(super) fn has_same_values(&self, other: &Self) -> bool {
        all_match(&self.resolved.values, &other.resolved.values, |a, b| {
            has_same_origin(a, b) && (a.secret, &a.value) == (b.secret, &b.value)
        })
    }

    /// Returns whether the entries are identical, ignoring the revision.
    pub(super) fn is_identical(&self, other: &Self) -> bool {
        all_match(&self.resolved.values, &other.resolved.values, ResolvedValue::eq)
    }

    /// Returns the error to report when the cluster has lost the values.
    pub(super) fn lost(&self) -> Error {
        let Values { namespace, environment, .. } = &self.resolved;
        Error::Rejected(Rejection {
            code: "OTHER_CLUSTER".to_owned(),
            message: format!(
                "connected to a different cluster with no entries for {namespace} in \
                 {environment}; keeping the last known values. Restore a backup or import the \
                 entries. If the namespace is meant to be empty, create an entry and delete it"
            ),
            details: std::collections::HashMap::new(),
            violations: Vec::new(),
        })
    }
}

/// Compares two lists pairwise. Unchanged values share an allocation and are compared by pointer.
pub(super) fn all_match(
    left: &[Arc<ResolvedValue>],
    right: &[Arc<ResolvedValue>],
    is_match: impl Fn(&ResolvedValue, &ResolvedValue) -> bool,
) -> bool {
    left.len() == right.len()
        && left.iter().zip(right).all(|(a, b)| Arc::ptr_eq(a, b) || is_match(a, b))
}

/// Returns whether two values come from the same entry.
pub(super) fn has_same_origin(a: &ResolvedValue, b: &ResolvedValue) -> bool {
    (&a.key, &a.source, &a.namespace) == (&b.key, &b.source, &b.namespace)
}

impl<T: DeserializeOwned> State<T> {
    pub(super) fn of(resolution: Arc<Resolution>, source: Source) -> Result<Self, Error> {
        Self::after(None, resolution, source)
    }

    /// Builds a new state, reusing unchanged data from `before`.
    pub(super) fn after(
        before: Option<&Rollouts<T>>,
        resolution: Arc<Resolution>,
        source: Source,
    ) -> Result<Self, Error> {
        let (value, rollouts) = Rollouts::read(&resolution, before)?;
        if let Some(Problem { error, .. }) = &rollouts.problem {
            tracing::warn!(reason = %error, "ignoring rollout with invalid candidate value");
        }
        Ok(Self {
            value,
            rollouts: Arc::new(rollouts),
            resolution,
            source,
            problem: None,
            candidate_error: None,
            link_problem: None,
            cache_problem: None,
            stopped: false,
        })
    }

    /// Updates the client report. Connection problems are omitted, since the node can already see
    /// that the client is behind.
    pub(super) fn update_report(&self, reporter: &Reporter) {
        let Resolution { resolved, cluster, .. } = &*self.resolution;
        let problem = match (&self.problem, &self.rollouts.problem) {
            (Some(Problem { error, revision }), _) => {
                Some((describe_rejection(error, self.candidate_error.as_ref()), *revision))
            }
            (None, Some(Problem { error, revision })) => {
                Some((describe_candidate(error), *revision))
            }
            (None, None) => None,
        };
        let problem = problem.map(|(text, revision)| (text, revision.max(resolved.revision)));
        reporter.tell(cluster, resolved.revision, problem);
    }
}

/// Describes rejected stable values, and a rejected candidate among them.
pub(super) fn describe_rejection(error: &Error, candidate_error: Option<&Error>) -> String {
    // Nodes look for a rejected rollout at the start of the text.
    let candidate = candidate_error.into_iter().map(describe_candidate);
    candidate.chain([describe(error)]).collect::<Vec<_>>().join("; ")
}

/// Describes the reason that stable values were rejected, without including any value.
fn describe(error: &Error) -> String {
    match error {
        Error::Deserialize { path, reason, .. } if path == "." => public_reason(reason).to_owned(),
        Error::Deserialize { path, reason, .. } => format!("{path}: {}", public_reason(reason)),
        _ => "connected to a different cluster with no entries for this namespace".to_owned(),
    }
}

pub(super) fn describe_candidate(error: &Error) -> String {
    let Error::Deserialize { key, path, reason, .. } = error else { return describe(error) };
    format!("{}: {}", candidate_location(key, path), public_reason(reason))
}

/// Returns the location of an error at `path` that the candidate of `rollout_key` causes. It always
/// starts with `rollout_key`, which is how nodes decide which rollout to pause.
fn candidate_location(rollout_key: &str, path: &str) -> String {
    match rollout_key.strip_prefix(PREFIX).and_then(|key| path.strip_prefix(key)) {
        Some(inner) if inner.is_empty() || inner.starts_with(['.', '[']) => {
            format!("{rollout_key}{inner}")
        }
        _ if path == "." => rollout_key.to_owned(),
        _ => format!("{rollout_key}: {path}"),
    }
}

/// Records a problem, notifying waiters only if it is new.
pub(super) fn report<T>(
    state: &watch::Sender<State<T>>,
    slot: impl FnOnce(&mut State<T>) -> &mut Option<Problem>,
    problem: Problem,
) {
    let kind = |problem: &Problem| {
        let code = problem.error.rejection().map(|rejection| rejection.code.clone());
        (problem.revision, std::mem::discriminant(&problem.error), code)
    };
    state.send_if_modified(|state| {
        let kept = state.resolution.resolved.revision;
        let slot = slot(state);
        let is_new = slot.as_ref().map(kind) != Some(kind(&problem));
        if is_new {
            let (reason, revision) = (&problem.error, problem.revision);
            tracing::warn!(%reason, revision, kept, "failed to update live config; keeping last valid values");
        }
        *slot = Some(problem);
        is_new
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidate_location_starts_with_rollout_key() {
        for (path, expected) in [
            ("model", "rollout/model"),
            ("model.name", "rollout/model.name"),
            (".", "rollout/model"),
            ("models[0]", "rollout/model: models[0]"),
            ("limit", "rollout/model: limit"),
        ] {
            assert_eq!(candidate_location("rollout/model", path), expected);
        }
    }
}

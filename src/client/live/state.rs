//! The state of a live config: its current values and any problems.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tonic::metadata::AsciiMetadataValue;

use super::candidate::Rejected;
use super::entries::address;
use super::rollouts::Rollouts;
use super::{Context, Problem, Source, Values};
use crate::error::{Error, Rejection};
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
    /// The newer values that `problem` refers to.
    pub(super) blocked: Option<Arc<Resolution>>,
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
        let message = format!(
            "connected to a different cluster with no entries for {namespace} in {environment}; \
             keeping the last known values. Restore a backup or import the entries. If the \
             namespace is meant to be empty, create an entry and delete it"
        );
        Rejection::new("OTHER_CLUSTER", message, Default::default()).into()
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
    address(a) == address(b)
}

impl<T: DeserializeOwned> State<T> {
    pub(super) fn of(
        resolution: Arc<Resolution>,
        source: Source,
        context: &Arc<Context>,
    ) -> Result<Self, Error> {
        let rollouts = Rollouts::new(Arc::clone(&resolution), context);
        let value = rollouts.stable()?;
        rollouts.log_invalid();
        Ok(Self {
            value,
            rollouts: Arc::new(rollouts),
            resolution,
            source,
            problem: None,
            blocked: None,
            link_problem: None,
            cache_problem: None,
            stopped: false,
        })
    }
}

impl<T> State<T> {
    /// Returns whether the served values are the latest ones that a node has sent.
    pub(super) fn is_current(&self) -> bool {
        self.source == Source::Node && self.problem.is_none()
    }
}

impl<T> Clone for State<T> {
    fn clone(&self) -> Self {
        Self {
            value: Arc::clone(&self.value),
            rollouts: Arc::clone(&self.rollouts),
            resolution: Arc::clone(&self.resolution),
            problem: self.problem.clone(),
            blocked: self.blocked.clone(),
            link_problem: self.link_problem.clone(),
            cache_problem: self.cache_problem.clone(),
            ..*self
        }
    }
}

/// Describes the first rejected rollout and the rejected stable values, if there are any.
pub(super) fn describe_rejection(
    stable: Option<&Problem>,
    rollouts: &[Rejected],
) -> Option<String> {
    // Nodes look for a rejected rollout at the start of the text.
    let rollout = rollouts.first().map(|rollout| rollout.text.clone());
    let stable = stable.map(|problem| describe(&problem.error));
    rollout.into_iter().chain(stable).reduce(|first, second| format!("{first}; {second}"))
}

/// Describes the reason that stable values were rejected, without including any value.
fn describe(error: &Error) -> String {
    match error {
        Error::Deserialize { path, reason, .. } if path == "." => public_reason(reason).to_owned(),
        Error::Deserialize { path, reason, .. } => format!("{path}: {}", public_reason(reason)),
        _ => "connected to a different cluster with no entries for this namespace".to_owned(),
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

/// Clears a problem, and returns whether there was one.
pub(super) fn clear(slot: &mut Option<Problem>) -> bool {
    let Some(problem) = slot.take() else { return false };
    tracing::info!(from = %problem.error, "live config recovered");
    true
}

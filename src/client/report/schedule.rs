//! Decides when the next report is due. This module performs no I/O, and the caller supplies the time.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::v1;

/// Maximum jitter for early reports, which tend to be triggered on all clients simultaneously.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Minimum interval between early reports.
const CHANGE_INTERVAL: Duration = Duration::from_secs(5);
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The cluster takes a longer silence for a crash while a guarded rollout applies.
const GUARDED_BACKOFF_MAX: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_secs(600);
/// How long to back off after a report is rejected.
const REJECTED_BACKOFF: Duration = Duration::from_secs(300);

/// The fields of a report that change over time.
#[derive(Debug, Default, Clone)]
pub(crate) struct Report {
    pub(crate) cluster: String,
    pub(crate) revision: u64,
    /// The problem, and the revision that caused it.
    pub(crate) problem: Option<(String, u64)>,
    pub(crate) rejections: Vec<v1::TenantRejection>,
    pub(crate) rejected_rollouts: Vec<v1::RejectedRollout>,
    /// The positions in `rejected_rollouts` of the candidates that are only predicted to fail.
    pub(crate) predicted_rejections: Vec<u32>,
    pub(crate) rollout_warnings: Vec<v1::RejectedRollout>,
    pub(crate) render_failures: Vec<v1::RenderFailure>,
    /// The positions in `render_failures` of the prompts that fell back to a replaced version.
    pub(crate) fallback_renders: Vec<u32>,
    /// The guarded rollouts. Their counts are added when the report is sent.
    pub(crate) outcomes: Vec<v1::RolloutOutcomes>,
    pub(crate) withheld_secrets: Vec<v1::WithheldSecret>,
    pub(crate) sync_error: Option<String>,
}

impl Report {
    /// Returns whether both reports have the same rejections, warnings and render failures, at any revision.
    pub(super) fn has_same_failures(&self, other: &Self) -> bool {
        self.problems() == other.problems()
            && self.rejected_rollouts == other.rejected_rollouts
            && self.predicted_rejections == other.predicted_rejections
            && self.rollout_warnings == other.rollout_warnings
            && self.render_failures == other.render_failures
            && self.fallback_renders == other.fallback_renders
    }

    /// Returns the problem of the client itself and of each tenant.
    fn problems(&self) -> BTreeSet<(Option<&str>, &str)> {
        let own = self.problem.iter().map(|(text, _)| (None, &**text));
        own.chain(self.rejections.iter().map(|item| (Some(&*item.tenant), &*item.problem)))
            .collect()
    }

    fn predictions(&self) -> impl Iterator<Item = &v1::RejectedRollout> {
        let positions = self.predicted_rejections.iter();
        positions.filter_map(|position| self.rejected_rollouts.get(*position as usize))
    }

    /// Returns whether a prediction in `known` has been withdrawn, or has become a failure.
    pub(super) fn ends_prediction(&self, known: &Self) -> bool {
        known.predictions().any(|old| self.predictions().all(|new| new != old))
    }

    fn fallbacks(&self) -> impl Iterator<Item = &v1::RenderFailure> {
        let positions = self.fallback_renders.iter();
        positions.filter_map(|position| self.render_failures.get(*position as usize))
    }

    fn has_new_fallback(&self, sent: &Self) -> bool {
        self.fallbacks().any(|new| sent.fallbacks().all(|old| old != new))
    }

    fn has_new_guarded_rollout(&self, sent: &Self) -> bool {
        self.outcomes.iter().any(|new| !sent.outcomes.contains(new))
    }

    fn rejects_new_rollout(&self, sent: &Self) -> bool {
        // Nodes also find a rejected rollout at the start of a problem.
        self.problems()
            .difference(&sent.problems())
            .any(|(_, text)| llm_config_values::rollout::target_key(text).is_some())
            || self.rejected_rollouts.iter().any(|new| !sent.rejected_rollouts.contains(new))
    }
}

#[derive(Debug)]
pub(super) struct Schedule {
    /// The revision for which a node has requested a report.
    pub(super) requested_revision: u64,
    /// The time of the next regular report or retry.
    planned: Instant,
    /// The time of a report for a change. Ignored during a backoff.
    early: Option<Instant>,
    next_early: Instant,
    /// The time of a report that doesn't wait for a backoff.
    urgent: Option<Instant>,
    /// The last report, whether or not a node has accepted it.
    pub(super) sent: Report,
    pub(super) has_failed: bool,
    backoff: Duration,
}

impl Schedule {
    /// Creates a schedule whose first report is due immediately.
    pub(super) fn new(now: Instant) -> Self {
        Self {
            requested_revision: 0,
            planned: now,
            early: None,
            next_early: now,
            urgent: None,
            sent: Report::default(),
            has_failed: false,
            backoff: BACKOFF_MIN,
        }
    }

    pub(super) fn due(&self) -> Instant {
        let early = if self.has_failed { None } else { self.early };
        early.into_iter().chain(self.urgent).fold(self.planned, Instant::min)
    }

    /// Schedules an early report if `report` differs from the last one. A new revision only counts
    /// if a node has requested it.
    pub(super) fn changed(&mut self, now: Instant, report: &Report) {
        let sent = &self.sent;
        // The rollout's timer keeps running until a node receives the report. The end of a prediction
        // decides whether a paused rollout can continue.
        if report.rejects_new_rollout(sent) || report.ends_prediction(sent) {
            self.urgent.get_or_insert(now);
        }
        // `--wait` is about to succeed, and a process may be about to die of its new candidate.
        if report.has_new_fallback(sent) || report.has_new_guarded_rollout(sent) {
            self.urgent.get_or_insert(now);
        }
        let is_requested = sent.revision < self.requested_revision;
        let has_advanced = report.revision != sent.revision || report.rejections != sent.rejections;
        let has_changed = !report.has_same_failures(sent)
            || report.problem != sent.problem
            || report.cluster != sent.cluster
            || report.withheld_secrets != sent.withheld_secrets
            || report.sync_error != sent.sync_error;
        if has_changed || is_requested && has_advanced {
            let soon = now + DELAY_MAX.mul_f64(rand::random_range(0.25..=1.0));
            self.early.get_or_insert(soon.max(self.next_early));
        }
    }

    /// Records that the watch works again, or that the token has changed. A node may list the client
    /// as locked out until it reports.
    pub(super) fn recovered(&mut self, now: Instant) {
        self.urgent.get_or_insert(now);
    }

    pub(super) fn sending(&mut self, now: Instant, report: Report) {
        if self.early.is_some_and(|early| early <= now) {
            self.next_early = now + CHANGE_INTERVAL;
        }
        self.sent = report;
        self.early = None;
        self.urgent = None;
    }

    /// Schedules the next regular report. The node has already added jitter to `interval`.
    pub(super) fn accepted(&mut self, now: Instant, interval: Duration) {
        self.planned = now + interval.clamp(BACKOFF_MIN, INTERVAL_MAX);
        self.has_failed = false;
        self.backoff = BACKOFF_MIN;
    }

    pub(super) fn failed(&mut self, now: Instant, is_rejected: bool) {
        if !self.sent.outcomes.is_empty() {
            self.backoff = self.backoff.min(GUARDED_BACKOFF_MAX);
        }
        self.planned = now + if is_rejected { REJECTED_BACKOFF } else { self.backoff };
        self.has_failed = true;
        self.backoff = BACKOFF_MAX.min(self.backoff * 2);
    }
}

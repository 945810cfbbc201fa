//! Decides whether a guarded rollout is aborted, has to wait, or can take its next timed step.
//!
//! The decision depends only on what the nodes have recorded (`clients::outcomes`), so a new leader
//! reaches the same one. The leader keeps its latest assessment in memory, and other nodes ask it for
//! that assessment when they show the rollout.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use llm_config_domain::Environment;
use llm_config_domain::effects::production_readers;
use llm_config_domain::rollouts::Evidence;
use llm_config_proto::internal::clients_call::Call;
use llm_config_proto::internal::{self as pb, Assessment, AssessmentsQuery, Counts};
use llm_config_replica::Role;
use llm_config_values::rollout::percent;
use parking_lot::Mutex;

use super::crashes;
use super::status::RolloutStatus;
use crate::Service;
use crate::clients::milliseconds;
use crate::clients::outcomes::PROCESS_LIFETIME;
use crate::clients::sequential::{Comparison, LogRatios, add_counts};
use crate::error::Result;

/// The successful uses of the candidate that each timed step needs.
const STEP_SUCCESSES: u64 = 20;
/// The minimum time from the candidate's first use to the first timed step, because a crash can be
/// delayed.
const OBSERVATION: Duration = Duration::from_secs(30);

/// The leader's latest assessments, by the revision at which their rollout started.
#[derive(Default)]
pub(crate) struct Assessments(Mutex<HashMap<u64, Assessment>>);

impl Assessments {
    pub(crate) fn get(&self, query: &AssessmentsQuery) -> pb::Assessments {
        let all = self.0.lock();
        let items = query.rollouts.iter().filter_map(|rollout| all.get(rollout));
        pb::Assessments { items: items.cloned().collect() }
    }

    /// Forgets the rollouts whose step is no longer current.
    pub(super) fn retain(&self, is_current_step: impl Fn(u64) -> bool) {
        self.0.lock().retain(|_, assessment| is_current_step(assessment.revision));
    }

    /// Adds the evidence to `status`, and returns whether it allows the next timed step.
    pub(super) fn allows_step(&self, status: &mut RolloutStatus) -> bool {
        let all = self.0.lock();
        let Some(assessment) = all.get(&status.lifecycle.started_revision) else { return false };
        show(assessment, status);
        assessment.revision == status.revision && assessment.waiting_for.is_empty()
    }
}

/// What the leader knows about the reports that it can't see.
pub(super) struct Gaps {
    /// The time for which each unresponsive member's reports have been missing.
    pub(super) missing: HashMap<u64, Duration>,
    /// The time since a member left the cluster with its reports.
    pub(super) since_removal: Option<Duration>,
    /// The time within which every live client reports to another node.
    pub(super) report_time: Duration,
}

/// The records of all nodes.
#[derive(Default)]
struct Merged {
    total: Comparison,
    recent: Counts,
    step_candidate: Counts,
    log_ratios: LogRatios,
    first_use_ms: Option<u64>,
    processes: Vec<pb::Process>,
}

impl Merged {
    fn add(&mut self, node: pb::Outcomes, current_percent: f64) {
        add_counts(&mut self.total.stable, node.stable.unwrap_or_default());
        add_counts(&mut self.total.candidate, node.candidate.unwrap_or_default());
        add_counts(&mut self.recent, node.recent.unwrap_or_default());
        if node.percent >= current_percent {
            add_counts(&mut self.step_candidate, node.step_candidate.unwrap_or_default());
            self.log_ratios.add(&node.step_log_ratios);
        }
        self.first_use_ms = self.first_use_ms.max(node.first_use_ms);
        self.processes.extend(node.processes);
    }
}

impl Service {
    /// Judges the reports of all nodes, and adds the evidence to `status`. Returns the reason if the
    /// rollout must be aborted. `ahead` is added to the time for which the candidate has been in use.
    pub(super) async fn assess(
        &self,
        status: &mut RolloutStatus,
        gaps: &Gaps,
        ahead: Duration,
    ) -> Result<Option<String>> {
        let rollout = status.lifecycle.started_revision;
        let mut nodes = self.call_others(Call::Outcomes(rollout), |_| true).await;
        let own = self.inner.shared.outcomes.get(rollout, Instant::now());
        nodes.push((self.replica().node_id(), Some(own)));

        let mut merged = Merged::default();
        let mut complete = gaps.since_removal.unwrap_or(Duration::MAX).min(PROCESS_LIFETIME);
        let mut has_blind_spot = false;
        for (node, outcomes) in nodes {
            if let Some(outcomes) = outcomes {
                complete = complete.min(Duration::from_millis(outcomes.complete_ms));
                merged.add(outcomes, percent(&status.percent));
            } else {
                let missing_for = gaps.missing.get(&node).copied().unwrap_or_default();
                complete = complete.min(missing_for);
                has_blind_spot |= missing_for < gaps.report_time;
            }
        }
        let has_reporters = !merged.processes.is_empty();
        let crashes = crashes::judge(merged.processes, milliseconds(complete));

        let observed = Duration::from_millis(merged.first_use_ms.unwrap_or_default()) + ahead;
        // At 100%, the stable value's earlier uses are the only comparison. An outage looks the same as
        // a bad candidate then, so this check can only delay a step.
        let now = Comparison { stable: merged.total.stable, candidate: merged.recent };
        let successes = merged.step_candidate.uses.saturating_sub(merged.step_candidate.failures);
        let waiting_for = if let Some(application) = &crashes.suspected {
            format!("a minute in which no process of {application} dies")
        } else if merged.total.candidate.uses == 0 {
            let cause = self.explain_no_uses(status, has_reporters, merged.total.stable)?;
            format!("{STEP_SUCCESSES} successful uses of the candidate (none so far); {cause}")
        } else if successes < STEP_SUCCESSES {
            format!(
                "{STEP_SUCCESSES} successful uses of the candidate at this step ({successes} so far)"
            )
        } else if LogRatios::of(now).is_worse(merged.recent.failures) {
            let Counts { uses, failures } = merged.recent;
            format!("the candidate to stop failing ({failures} of its last {uses} uses failed)")
        } else if observed < OBSERVATION {
            format!("the candidate to be in use for {} seconds", OBSERVATION.as_secs())
        } else if has_blind_spot {
            "the clients of an unavailable node to report again".to_owned()
        } else {
            String::new()
        };
        let assessment = Assessment {
            rollout,
            revision: status.revision,
            stable: Some(merged.total.stable),
            candidate: Some(merged.total.candidate),
            crashes: crashes.count,
            waiting_for,
        };
        show(&assessment, status);
        let counts = describe(&evidence(&assessment));
        let abort = if merged.log_ratios.is_worse(merged.step_candidate.failures) {
            Some(format!("the candidate fails more often than the stable value; {counts}"))
        } else {
            crashes.looping.map(|(application, deaths)| {
                format!(
                    "{application} keeps dying: {deaths} processes died after they received the \
                    candidate; {counts}"
                )
            })
        };
        // If the abort fails, the rollout must not take a step instead.
        let mut assessments = self.inner.shared.assessments.0.lock();
        if abort.is_some() {
            assessments.remove(&rollout);
        } else {
            assessments.insert(rollout, assessment);
        }
        Ok(abort)
    }

    /// Says why no use of the candidate has been counted. `has_reporters` is true if some client's
    /// reports count.
    fn explain_no_uses(
        &self,
        status: &RolloutStatus,
        has_reporters: bool,
        stable: Counts,
    ) -> Result<String> {
        if stable.uses > 0 {
            return Ok("no tracked work has read it yet".to_owned());
        }
        if has_reporters {
            // Just after the start, the first counts are still on their way.
            return Ok(format!(
                "no application has reported `track` with {} and a user yet",
                status.address.key
            ));
        }
        let mut cause = "no running application has an SDK from 0.6".to_owned();
        if !self.access.is_required() {
            return Ok(cause);
        }
        cause.push_str(" and a service token (`token create --app`)");
        let mut readers = production_readers(&self.replica().view(), &status.address)?;
        if readers.contains(&Environment::Production) {
            readers.retain(|environment| *environment != Environment::Edge);
        }
        if readers.is_empty() {
            return Ok(cause);
        }
        let names: Vec<_> = readers.iter().map(|reader| reader.as_str()).collect();
        Ok(format!("{cause} in {}", names.join(" or ")))
    }

    /// Adds the leader's current evidence to the guarded rollouts that haven't ended. Without a leader,
    /// they keep the evidence of their last step.
    pub(super) async fn add_evidence(&self, rollouts: &mut [RolloutStatus]) {
        let is_assessed = |status: &RolloutStatus| status.guarded && !status.state.has_ended();
        let assessed = rollouts.iter().filter(|status| is_assessed(status));
        let query = AssessmentsQuery {
            rollouts: assessed.map(|status| status.lifecycle.started_revision).collect(),
        };
        if query.rollouts.is_empty() {
            return;
        }
        let mut assessments = self.inner.shared.assessments.get(&query).items;
        let call = Call::Assessments(query);
        let responses =
            self.call_others::<pb::Assessments>(call, |member| member.role == Role::Leader).await;
        assessments
            .extend(responses.into_iter().filter_map(|(_, list)| list).flat_map(|list| list.items));
        for status in rollouts.iter_mut().filter(|status| is_assessed(status)) {
            let rollout = status.lifecycle.started_revision;
            if let Some(assessment) = assessments.iter().rfind(|item| item.rollout == rollout) {
                show(assessment, status);
            }
        }
    }
}

fn show(assessment: &Assessment, status: &mut RolloutStatus) {
    status.evidence = Some(evidence(assessment));
    // A manual step doesn't wait.
    if assessment.revision == status.revision && status.next_at_ms.is_some() {
        status.waiting_for.clone_from(&assessment.waiting_for);
    }
}

fn evidence(assessment: &Assessment) -> Evidence {
    let stable = assessment.stable.unwrap_or_default();
    let candidate = assessment.candidate.unwrap_or_default();
    Evidence {
        stable_uses: stable.uses,
        stable_failures: stable.failures,
        candidate_uses: candidate.uses,
        candidate_failures: candidate.failures,
        crashes: assessment.crashes,
    }
}

/// Describes the counts for a comment or a reason.
pub(super) fn describe(evidence: &Evidence) -> String {
    let Evidence { stable_uses, stable_failures, candidate_uses, candidate_failures, .. } =
        evidence;
    format!(
        "{candidate_failures} of {candidate_uses} candidate uses and {stable_failures} of \
        {stable_uses} stable uses failed"
    )
}

//! The loop that reconciles the membership with the target size.
//!
//! In each round, the leader pings the members and makes at most one change. It publishes the state of
//! each learner in its own ping responses. A new leader restarts the eviction timeouts.

use std::time::{Duration, Instant};

use llm_config_domain::UpdateMembership;
use llm_config_proto::internal::LearnerState;
use llm_config_replica::fitness::Verdict;
use llm_config_replica::{Enrollment, Member, MemberChange, Role};
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

use super::next_change::{Observed, Policy, next_change};
use super::observation::observe;
use super::retired::read_addresses;
use crate::Service;
use crate::auth::authenticate::JOIN_ACTOR;
use crate::error::{Result, ServiceError};
use crate::settings::MembershipSettings;
use crate::util::ticks::next_round;

const INTERVAL: Duration = Duration::from_millis(500);
/// Every attempt is audited, so retries slow down to this interval.
const LONGEST_BACKOFF: Duration = Duration::from_secs(10);

/// A change that failed. Only that change backs off, because a handover can't wait.
struct Retry {
    change: MemberChange,
    failed_at: Instant,
    backoff: Duration,
}

struct Reconciler {
    service: Service,
    settings: MembershipSettings,
    /// When this node was last seen not to lead.
    leading_since: Instant,
    retry: Option<Retry>,
    /// The last problem with `--retired-members-file` that was logged.
    file_error: Option<String>,
}

impl Service {
    /// Promotes, swaps, replaces and removes members whenever this node is the leader.
    pub async fn run_reconciliation(
        self,
        settings: MembershipSettings,
        closing: CancellationToken,
    ) {
        let initial_target =
            block_in_place(|| Enrollment::initial_target(self.replica().data_dir()));
        self.inner.shared.membership.lock().initial_target = initial_target.unwrap_or(0);
        self.inner.shared.membership.lock().zone.clone_from(&settings.zone);
        let mut reconciler = Reconciler {
            service: self,
            settings,
            leading_since: Instant::now(),
            retry: None,
            file_error: None,
        };
        let mut delay = INTERVAL;
        while next_round(delay, &closing).await {
            delay = match closing.run_until_cancelled(reconciler.round()).await {
                Some(Err(error)) => {
                    tracing::warn!(reason = %error, "failed to reconcile the membership; retrying");
                    (delay * 2).min(LONGEST_BACKOFF)
                }
                _ => INTERVAL,
            };
        }
    }
}

impl Reconciler {
    async fn round(&mut self) -> Result<()> {
        let service = self.service.clone();
        let (status, target) = (service.replica().status(), service.target_voters());
        let intended = service
            .learner_states(&status)
            .into_values()
            .filter(|state| matches!(state, LearnerState::ReadReplica | LearnerState::Standby));
        service.metrics.intended_learners.set(intended.map(|_| 1).sum());
        service.metrics.target_voters.set(target.unwrap_or(0).into());
        self.store_initial_target().await?;
        if status.role != Role::Leader {
            self.leading_since = Instant::now();
            service.inner.shared.membership.lock().learners.clear();
            return Ok(());
        }
        if !status.has_quorum {
            return Ok(());
        }

        let retired = self.retired().await;
        let read_replicas = service.replica().intended_membership().read_replicas;
        let is_settled = |member: &Member| {
            member.role != Role::Learner && !retired.contains(&member.addresses.raft)
        };
        let is_too_large = target.is_some_and(|target| status.members.len() > target as usize);
        if status.members.iter().all(is_settled) && !is_too_large && read_replicas.is_empty() {
            service.inner.shared.membership.lock().learners.clear();
            return Ok(());
        }
        let members = observe(&service, &retired, self.leading_since).await?;
        let policy = Policy {
            target: service.target_voters(),
            dead_voter_timeout: self.settings.dead_voter_timeout,
            swap_delay: self.settings.vote_swap_delay,
        };
        let change = next_change(&members, policy);
        let is_promotion = matches!(change, Some(MemberChange::Promote { .. }));
        let states = members.iter().filter_map(|member| match member.learner? {
            LearnerState::Standby if is_promotion => {
                Some((member.id, LearnerState::Promoting.into()))
            }
            state => Some((member.id, state.into())),
        });
        service.inner.shared.membership.lock().learners = states.collect();

        if let Some(change) = change {
            self.attempt(change, &members).await;
            return Ok(());
        }
        let context = service.as_system();
        let is_learner =
            |id| members.iter().any(|member| member.id == id && member.learner.is_some());
        match read_replicas.into_iter().find(|id| !is_learner(*id)) {
            None => Ok(()),
            unmark => {
                service
                    .store_membership(&context, UpdateMembership { unmark, ..Default::default() })
                    .await
            }
        }
    }

    /// Executes a change, unless the same change has failed recently.
    async fn attempt(&mut self, change: MemberChange, members: &[Observed]) {
        let mut backoff = INTERVAL;
        if let Some(retry) = self.retry.as_ref().filter(|retry| retry.change == change) {
            if retry.failed_at.elapsed() < retry.backoff {
                return;
            }
            backoff = (retry.backoff * 2).min(LONGEST_BACKOFF);
        }
        self.retry = None;
        if let Err(error) = self.execute(change.clone(), members).await {
            tracing::warn!(reason = %error, ?change, "failed to reconcile the membership; retrying");
            self.retry = Some(Retry { change, failed_at: Instant::now(), backoff });
        }
    }

    async fn execute(&self, change: MemberChange, members: &[Observed]) -> Result<()> {
        let service = &self.service;
        let mut context = service.as_system();
        if matches!(change, MemberChange::Promote { .. }) {
            // The audit log attributes every step of a join to the join token.
            context.caller.name = JOIN_ACTOR.into();
        }
        if let MemberChange::Swap { old, new } = change
            && let Some(voter) = members.iter().find(|member| member.id == old)
        {
            tracing::info!(old, new, reason = swap_reason(voter), "moving a vote to a standby");
        }
        // Unlike a retired or surplus member, an evicted one joins again when it returns.
        let is_wanted_standby = |id| {
            members.iter().any(|member| member.id == id && member.is_standby && !member.is_retired)
        };
        let replaced = match change {
            MemberChange::Replace { old, .. } => Some(old),
            MemberChange::Remove { id } if is_wanted_standby(id) => Some(id),
            _ => None,
        };
        service.audited_change(&context, change, false).await?;
        if replaced.is_some() {
            let update = UpdateMembership { replaced, ..Default::default() };
            service.store_membership(&service.as_system(), update).await?;
        }
        Ok(())
    }

    /// Replicates `bootstrap --voters` as soon as the cluster can store it.
    async fn store_initial_target(&self) -> Result<()> {
        let (service, replica) = (&self.service, self.service.replica());
        let voters = service.inner.shared.membership.lock().initial_target;
        if voters == 0 || !replica.ready() {
            return Ok(());
        }
        if replica.intended_membership().target_voters == 0 {
            let update = UpdateMembership { target_voters: Some(voters), ..Default::default() };
            service.store_membership(&service.as_system(), update).await?;
        }
        block_in_place(|| Enrollment::clear_initial_target(replica.data_dir()))
            .map_err(|error| ServiceError::internal(error.to_string()))?;
        service.inner.shared.membership.lock().initial_target = 0;
        Ok(())
    }

    /// Returns the retired Raft addresses. An invalid file retires no member.
    async fn retired(&mut self) -> Vec<String> {
        if let Some(size) = self.service.inner.orchestrated_size.lock().as_ref() {
            return size.retired.clone();
        }
        let Some(file) = &self.settings.retired_members_file else { return Vec::new() };
        let result = read_addresses(file).await;
        let previous = std::mem::replace(&mut self.file_error, result.clone().err());
        if let Some(reason) = self.file_error.as_ref().filter(|_| previous != self.file_error) {
            tracing::warn!("ignoring --retired-members-file {}: {reason}", file.display());
        }
        result.unwrap_or_default()
    }
}

fn swap_reason(voter: &Observed) -> &'static str {
    match voter.assessment.verdict {
        _ if voter.is_stopping() => "the voter is stopping",
        Verdict::Down => "the voter is down",
        Verdict::Corrupt | Verdict::Paused | Verdict::Stuck => "the voter is paused or stuck",
        Verdict::DiskFull | Verdict::QuotaFull => "the voter is out of space",
        Verdict::Unlinked => "the voter has a broken link",
        Verdict::Recovering => "the voter keeps failing",
        _ => "the standby's zone has fewer votes",
    }
}

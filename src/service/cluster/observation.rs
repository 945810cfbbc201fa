//! Turns the members' verdicts and the intended membership into the input of `next_change`.

use std::collections::BTreeMap;
use std::time::Instant;

use llm_config_domain::{Command, IntendedMembership, Operation, UpdateMembership};
use llm_config_proto::internal::{IdentifyReply, LearnerState};
use llm_config_replica::fitness::Verdict;
use llm_config_replica::{Member, Role};

use super::members::conflict;
use super::next_change::Observed;
use crate::Service;
use crate::error::Result;

type Replies = BTreeMap<u64, Option<IdentifyReply>>;

/// Pings the members, replicates any new standbys, and describes each member.
pub(super) async fn observe(
    service: &Service,
    retired: &[String],
    leading_since: Instant,
) -> Result<Vec<Observed>> {
    let replica = service.replica();
    let replies = ping_members(service).await;
    // A new leader may not have applied the latest target and marks yet.
    service.catch_up(service.deadline(None)).await?;
    mark_new_standbys(service, &replies).await?;
    let intended = replica.intended_membership();
    let (_, removed) = replica.registrations();
    let mut zones = service.zones();
    let members = replica.status().members;
    let assessments = replica.assessments();
    let describe = |Member { id, role, addresses, .. }| {
        let mut assessment = *assessments.get(&id)?;
        // A change can't rely on a member that has just missed a ping.
        if id != replica.node_id() && reply_of(id, &replies).is_none() {
            assessment.verdict = Verdict::Down;
        }
        // An eviction can't be undone, and the previous leader may have reached the member.
        assessment.down_for = assessment.down_for.min(leading_since.elapsed());
        let is_removed = removed.contains_key(&id);
        let is_learner = role == Role::Learner;
        Some(Observed {
            id,
            learner: is_learner.then(|| {
                let intended_state = intended_state(id, &intended, is_removed, &replies);
                intended_state
                    .unwrap_or_else(|| service.learner_state(id, assessment.verdict, &replies))
            }),
            assessment,
            is_retired: retired.contains(&addresses.raft),
            is_removed,
            is_leader: role == Role::Leader,
            is_standby: is_learner && intended.is_standby(id),
            zone: zones.remove(&id),
        })
    };
    Ok(members.into_iter().filter_map(describe).collect())
}

fn reply_of(id: u64, replies: &Replies) -> Option<&IdentifyReply> {
    replies.get(&id)?.as_ref()
}

/// Skips unreachable learners, whose timeouts would use up a stopping voter's deadline. The
/// replica's own pings notice when they return.
async fn ping_members(service: &Service) -> Replies {
    let replica = service.replica();
    let mut members = replica.status().members;
    members.retain(|member| member.id != replica.node_id());
    members.retain(|member| member.reachable || member.role != Role::Learner);
    let ping = |member: Member| async move { (member.id, replica.ping(&member).await) };
    futures::future::join_all(members.into_iter().map(ping)).await.into_iter().collect()
}

/// Returns whether node `id` is joining automatically, or `None` if it sent no report.
fn is_candidate(id: u64, replies: &Replies) -> Option<bool> {
    let report = reply_of(id, replies)?.report.as_ref()?;
    Some(report.membership.as_ref().is_some_and(|membership| membership.is_candidate))
}

/// Stores which learners are standbys, because a dead node can no longer report that. A
/// standby only becomes ready after this step, so it can then take a vote immediately.
async fn mark_new_standbys(service: &Service, replies: &Replies) -> Result<()> {
    let replica = service.replica();
    let members = replica.status().members;
    let voters = members.iter().filter(|member| member.role != Role::Learner).count();
    // While the cluster has room, a learner is a future voter, not a standby.
    if service.target_voters().is_none_or(|target| voters < target as usize) {
        return Ok(());
    }
    let marked = replica.intended_membership().standbys;
    for Member { id, role, .. } in members {
        if role != Role::Learner || marked.contains(&id) || is_candidate(id, replies) != Some(true)
        {
            continue;
        }
        // The command has no origin, because the audit log already records the join.
        let context = service.as_system();
        let update = UpdateMembership { mark_standby: Some(id), ..Default::default() };
        let command = Command::new(&*context.caller.name, Operation::UpdateMembership(update));
        if let Err(rejection) = service.submit(&context, command.into()).await? {
            return conflict(rejection.to_string());
        }
    }
    Ok(())
}

/// Returns the state of a learner that isn't meant to vote.
fn intended_state(
    id: u64,
    intended: &IntendedMembership,
    is_removed: bool,
    replies: &Replies,
) -> Option<LearnerState> {
    if intended.read_replicas.contains(&id) {
        return Some(LearnerState::ReadReplica);
    }
    let is_manual = is_candidate(id, replies) == Some(false) && !intended.is_standby(id);
    (is_manual || is_removed).then_some(LearnerState::Manual)
}

/// Returns the name under which the API shows a learner's verdict.
pub(super) fn state_of(verdict: Verdict) -> LearnerState {
    match verdict {
        Verdict::Down | Verdict::Corrupt | Verdict::Stopping => LearnerState::Unavailable,
        // A learner continues past its quota, so only its disk can pause it.
        Verdict::Paused | Verdict::DiskFull => LearnerState::DiskFull,
        Verdict::QuotaFull => LearnerState::QuotaFull,
        Verdict::Unlinked => LearnerState::BrokenLink,
        Verdict::Recovering => LearnerState::Recovering,
        Verdict::Stuck | Verdict::Unproven => LearnerState::CatchingUp,
        Verdict::WrongClock | Verdict::Fit => LearnerState::Standby,
    }
}

impl Service {
    /// Returns `Standby` if learner `id` is dependable, and a round of pings shows that it has the
    /// master key.
    fn learner_state(&self, id: u64, verdict: Verdict, replies: &Replies) -> LearnerState {
        // A node sends no report until it knows that it has joined.
        let Some(reply) = reply_of(id, replies).filter(|reply| reply.report.is_some()) else {
            return LearnerState::Unavailable;
        };
        let state = state_of(verdict);
        if matches!(state, LearnerState::Unavailable | LearnerState::DiskFull) {
            return state;
        }
        // This node may be the one with the wrong key.
        let voters =
            self.replica().status().members.into_iter().filter(|it| it.role != Role::Learner);
        let mut voter_keys = self.inner.guards.keys.names_of_masters();
        voter_keys.extend(
            voters.filter_map(|it| reply_of(it.id, replies)).flat_map(|it| it.master_keys.clone()),
        );
        if self.accepts_master_keys(&reply.master_keys, &voter_keys) {
            state
        } else {
            LearnerState::WrongMasterKey
        }
    }

    /// Returns this node's verdict on member `id`.
    pub(super) fn member_verdict(&self, id: u64) -> Verdict {
        self.replica().assessments().get(&id).map_or(Verdict::Down, |member| member.verdict)
    }
}

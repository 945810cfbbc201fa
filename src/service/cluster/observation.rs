//! Turns pings, timers and the intended membership into the input of `next_change`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use llm_config_domain::{Command, Feature, IntendedMembership, Operation, UpdateMembership};
use llm_config_proto::internal::identify_reply::StopState;
use llm_config_proto::internal::{IdentifyReply, LearnerState};
use llm_config_replica::{Member, Role, Status};

use super::members::conflict;
use super::next_change::{Liveness, Observed};
use crate::Service;
use crate::error::Result;

type Replies = BTreeMap<u64, Option<IdentifyReply>>;

/// Measures how long a condition has been true for each member, without interruption.
#[derive(Default)]
struct Streaks(BTreeMap<u64, Instant>);

impl Streaks {
    /// Sets the members for which the condition is true now.
    fn update(&mut self, ids: impl Iterator<Item = u64>) {
        let since = |id| self.0.get(&id).copied().unwrap_or_else(Instant::now);
        self.0 = ids.map(|id| (id, since(id))).collect();
    }

    fn duration(&self, id: u64) -> Option<Duration> {
        self.0.get(&id).map(Instant::elapsed)
    }
}

/// What this node has seen since it became the leader.
#[derive(Default)]
pub(super) struct Observations {
    down: Streaks,
    failed: Streaks,
    steady: Streaks,
}

impl Observations {
    /// Updates the timers that need no ping.
    pub(super) fn tick(&mut self, status: &Status, working: &BTreeSet<u64>) {
        let down = status.members.iter().filter(|member| !member.reachable);
        self.down.update(down.map(|member| member.id));
        let voters = status.members.iter().filter(|member| member.role != Role::Learner);
        self.failed.update(voters.map(|voter| voter.id).filter(|id| !working.contains(id)));
    }

    /// Pings the members, replicates any new standbys, and describes each member.
    pub(super) async fn collect(
        &mut self,
        service: &Service,
        retired: &[String],
    ) -> Result<Vec<Observed>> {
        let replica = service.replica();
        let replies = ping_members(service).await;
        // A new leader may not have applied the latest target and marks yet.
        service.catch_up(service.deadline(None)).await?;
        mark_new_standbys(service, &replies).await?;
        let intended = replica.intended_membership();
        let (_, removed) = replica.registrations();
        let mut zones = service.zones();
        let observe = |Member { id, role, addresses, .. }| {
            let is_removed = removed.contains_key(&id);
            let is_learner = role == Role::Learner;
            Observed {
                id,
                learner: is_learner
                    .then(|| learner_state(service, id, &intended, is_removed, &replies)),
                liveness: self.liveness(service, id, &replies),
                is_retired: retired.contains(&addresses.raft),
                is_removed,
                is_leader: role == Role::Leader,
                is_standby: is_learner && intended.is_standby(id),
                failed_for: self.failed.duration(id),
                steady_for: None,
                zone: zones.remove(&id),
            }
        };
        let mut members: Vec<_> = replica.status().members.into_iter().map(observe).collect();
        let voters = replica.working_voters();
        let fit = members.iter().filter(|member| member.learner == Some(LearnerState::Standby));
        let fit = fit.map(|member| member.id);
        self.steady.update(fit.filter(|id| is_connected(*id, &voters, &replies)));
        for member in &mut members {
            member.steady_for = self.steady.duration(member.id);
        }
        Ok(members)
    }

    fn liveness(&self, service: &Service, id: u64, replies: &Replies) -> Liveness {
        let is_stopping = if id == service.replica().node_id() {
            service.inner.is_handing_over.load(Ordering::Relaxed)
        } else if let Some(reply) = reply_of(id, replies).filter(|reply| !reply.disk_stalled) {
            reply.stop_state() != StopState::Running
        } else {
            return Liveness::DownFor(self.down.duration(id).unwrap_or_default());
        };
        if is_stopping { Liveness::Stopping } else { Liveness::Running }
    }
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
    if !Feature::Standbys.is_in(replica.upgrade_status().active_format) {
        return Ok(());
    }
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

fn learner_state(
    service: &Service,
    id: u64,
    intended: &IntendedMembership,
    is_removed: bool,
    replies: &Replies,
) -> LearnerState {
    if intended.read_replicas.contains(&id) {
        return LearnerState::ReadReplica;
    }
    let is_manual = is_candidate(id, replies) == Some(false) && !intended.is_standby(id);
    if is_manual || is_removed { LearnerState::Manual } else { service.fitness(id, replies) }
}

/// Returns whether node `id` and each of the voters can connect to each other.
fn is_connected(id: u64, voters: &BTreeSet<u64>, replies: &Replies) -> bool {
    let is_broken =
        |from, to| reply_of(from, replies).is_some_and(|reply| reply.unreachable.contains(&to));
    !voters.iter().any(|voter| is_broken(id, *voter) || is_broken(*voter, id))
}

impl Service {
    /// Returns `Standby` if a round of pings shows that learner `id` is fit to vote.
    pub(super) fn fitness(&self, id: u64, replies: &Replies) -> LearnerState {
        let Some((reply, report)) =
            reply_of(id, replies).and_then(|reply| Some((reply, reply.report.as_ref()?)))
        else {
            return LearnerState::Unavailable;
        };
        // This node may be the one with the wrong key.
        let voters =
            self.replica().status().members.into_iter().filter(|it| it.role != Role::Learner);
        let mut voter_keys = self.inner.guards.keys.names_of_masters();
        voter_keys.extend(
            voters.filter_map(|it| reply_of(it.id, replies)).flat_map(|it| it.master_keys.clone()),
        );
        if reply.disk_stalled || reply.stop_state() != StopState::Running {
            LearnerState::Unavailable
        } else if report.disk_full {
            LearnerState::DiskFull
        } else if !self.accepts_master_keys(&reply.master_keys, &voter_keys) {
            LearnerState::WrongMasterKey
        } else if reply.lagging {
            LearnerState::CatchingUp
        } else {
            LearnerState::Standby
        }
    }
}

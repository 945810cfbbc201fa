//! The loop that reconciles the membership with the target size.
//!
//! In each round, the leader pings the members and makes at most one change. It publishes the state of
//! each learner in its own ping responses. A new leader inherits nothing, so it restarts the timeouts.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

use llm_config_domain::UpdateMembership;
use llm_config_proto::internal::identify_reply::StopState;
use llm_config_proto::internal::{IdentifyReply, LearnerState};
use llm_config_replica::{Enrollment, Member, MemberChange, Role};
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

use super::next_change::{Liveness, Observed, next_change};
use crate::Service;
use crate::auth::authenticate::JOIN_ACTOR;
use crate::error::{Result, ServiceError};
use crate::settings::MembershipSettings;
use crate::settings::address::advertised;
use crate::util::ticks::next_round;

const INTERVAL: Duration = Duration::from_millis(500);
/// Every attempt is audited, so retries slow down to this interval.
const LONGEST_BACKOFF: Duration = Duration::from_secs(10);

type Replies = BTreeMap<u64, Option<IdentifyReply>>;

struct Reconciler {
    service: Service,
    settings: MembershipSettings,
    down_since: BTreeMap<u64, Instant>,
    /// The last problem with `--retired-members-file` that was logged.
    file_error: Option<String>,
}

impl Service {
    /// Promotes, replaces and removes members whenever this node is the leader.
    pub async fn run_reconciliation(
        self,
        settings: MembershipSettings,
        closing: CancellationToken,
    ) {
        let initial_target =
            block_in_place(|| Enrollment::initial_target(self.replica().data_dir()));
        self.inner.shared.membership.lock().initial_target = initial_target.unwrap_or(0);
        let mut reconciler =
            Reconciler { service: self, settings, down_since: BTreeMap::new(), file_error: None };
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

    /// Like [`Self::run_reconciliation`], with the default settings and a retired members file.
    pub async fn run_retirement(self, file: std::path::PathBuf, closing: CancellationToken) {
        let settings =
            MembershipSettings { retired_members_file: Some(file), ..Default::default() };
        self.run_reconciliation(settings, closing).await;
    }

    /// Returns `Standby` if a round of pings shows that learner `id` is fit to vote.
    pub(super) fn fitness(&self, id: u64, replies: &Replies) -> LearnerState {
        let reply_of = |id| replies.get(&id)?.as_ref();
        let Some((reply, report)) =
            reply_of(id).and_then(|reply| Some((reply, reply.report.as_ref()?)))
        else {
            return LearnerState::Unavailable;
        };
        // This node may be the one with the wrong key.
        let voters =
            self.replica().status().members.into_iter().filter(|it| it.role != Role::Learner);
        let mut voter_keys = self.inner.guards.keys.names_of_masters();
        voter_keys
            .extend(voters.filter_map(|it| reply_of(it.id)).flat_map(|it| it.master_keys.clone()));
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
            self.down_since.clear();
            service.inner.shared.membership.lock().learners.clear();
            return Ok(());
        }
        let down = status.members.iter().filter(|member| !member.reachable);
        let since = |id| (id, self.down_since.get(&id).copied().unwrap_or_else(Instant::now));
        self.down_since = down.map(|member| since(member.id)).collect();
        // The timeouts keep running, or an overloaded leader would never replace a voter.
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
        let members = self.observe(&retired).await?;
        let change =
            next_change(&members, service.target_voters(), self.settings.dead_voter_timeout);
        let is_promotion = matches!(change, Some(MemberChange::Promote { .. }));
        let states = members.iter().filter_map(|member| match member.learner? {
            LearnerState::Standby if is_promotion => {
                Some((member.id, LearnerState::Promoting.into()))
            }
            state => Some((member.id, state.into())),
        });
        service.inner.shared.membership.lock().learners = states.collect();

        let mut context = service.as_system();
        if is_promotion {
            // The audit log attributes every step of a join to the join token.
            context.caller.name = JOIN_ACTOR.into();
        }
        if let Some(change) = change {
            let replaced = match change {
                MemberChange::Replace { old, .. } => Some(old),
                _ => None,
            };
            service.audited_change(&context, change, false).await?;
            if replaced.is_some() && service.replica().upgrade_status().is_finalized() {
                let update = UpdateMembership { replaced, ..Default::default() };
                service.store_membership(&service.as_system(), update).await?;
            }
            return Ok(());
        }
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

    async fn observe(&self, retired: &[String]) -> Result<Vec<Observed>> {
        let (service, replica) = (&self.service, self.service.replica());
        let replies = BTreeMap::from_iter(replica.ping_others().await);
        // A new leader may not have applied the latest target and marks yet.
        service.catch_up(service.deadline(None)).await?;
        let (read_replicas, (_, removed)) =
            (replica.intended_membership().read_replicas, replica.registrations());
        let observe = |Member { id, role, addresses, .. }| {
            let reply = replies.get(&id).and_then(Option::as_ref);
            let liveness =
                match reply.filter(|reply| !reply.disk_stalled).map(IdentifyReply::stop_state) {
                    _ if id == replica.node_id() => Liveness::Running,
                    Some(StopState::Running) => Liveness::Running,
                    Some(_) => Liveness::Stopping,
                    None => Liveness::DownFor(
                        self.down_since.get(&id).map_or(Duration::ZERO, Instant::elapsed),
                    ),
                };
            let report = reply.and_then(|reply| reply.report.as_ref());
            let is_manual = report.is_some_and(|report| {
                !report.membership.as_ref().is_some_and(|it| it.is_candidate)
            });
            let is_removed = removed.contains_key(&id);
            let learner = (role == Role::Learner).then(|| match is_manual || is_removed {
                _ if read_replicas.contains(&id) => LearnerState::ReadReplica,
                true => LearnerState::Manual,
                false => service.fitness(id, &replies),
            });
            Observed {
                id,
                learner,
                liveness,
                is_retired: retired.contains(&addresses.raft),
                is_removed,
            }
        };
        Ok(replica.status().members.into_iter().map(observe).collect())
    }

    /// Replicates `bootstrap --voters` as soon as the cluster can store it.
    async fn store_initial_target(&self) -> Result<()> {
        let (service, replica) = (&self.service, self.service.replica());
        let voters = service.inner.shared.membership.lock().initial_target;
        if voters == 0 || !replica.ready() || !replica.upgrade_status().is_finalized() {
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

async fn read_addresses(file: &Path) -> Result<Vec<String>, String> {
    match tokio::fs::read_to_string(file).await {
        Ok(text) => parse(&text),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error.to_string()),
    }
}

fn parse(text: &str) -> Result<Vec<String>, String> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1..);
    lines
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
        // Don't quote the line, in case the option points to a file that contains a secret.
        .map(|(line, number)| {
            advertised(line).map_err(|_| format!("line {number}: expected HOST:RAFTPORT"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses() {
        assert_eq!(parse("\u{feff}a:1\r\n\r\n# old\r\n b:2 ").unwrap(), ["a:1", "b:2"]);
        assert_eq!(parse("a:1\nsecret").unwrap_err(), "line 2: expected HOST:RAFTPORT");
    }
}

//! Adds a running node that has a new ID to the cluster, and waits for the leader to promote it.

use llm_config_replica::{Disk, Enrollment, Replica, Role};
use llm_config_service::util::ticks::next_round;
use llm_config_service::{JoinRequest, JoinStep, LearnerState, Service};
use tokio_util::sync::CancellationToken;

use super::{Joiner, RETRY_INTERVAL};

const DISK_FULL: &str =
    "cannot become a voter: the disk is full; check that the data volume is mounted";

/// Returns a task that completes the node's join. The node is ready once it votes or is a standby.
///
/// A node that joined earlier only checks whether it was removed while it was down. Its peers can't
/// tell it if they have all been replaced since.
pub(in crate::node) fn complete(
    mut joiner: Joiner,
    service: Service,
    closing: CancellationToken,
) -> impl Future<Output = ()> {
    let voters_min = Enrollment::pending(service.replica().data_dir());
    service.set_joining(voters_min.map(|_| "joining the cluster".to_owned()));
    service.set_candidate(voters_min.is_some());
    async move {
        let mut delay = if voters_min.is_some() { RETRY_INTERVAL / 10 } else { RETRY_INTERVAL * 3 };
        while next_round(delay, &closing).await {
            delay = RETRY_INTERVAL / 4;
            let step = match next_step(&service, voters_min) {
                Next::Send(step) => step,
                Next::Wait(reason) => {
                    service.set_joining(Some(reason.to_owned()));
                    continue;
                }
                Next::Standby => {
                    service.set_joining(None);
                    continue;
                }
                Next::Done if voters_min.is_none() => return,
                Next::Done => return finish(&service),
            };
            let replica = service.replica();
            let request = request(&joiner, step, replica);
            match closing.run_until_cancelled(joiner.send(&request)).await {
                Some(Ok(response)) if response.removed => return replica.stop_removed(),
                Some(Ok(_)) if step == JoinStep::Check => return,
                // Give the change time to reach this node, so that it isn't requested again.
                Some(Ok(_)) => delay = RETRY_INTERVAL,
                Some(Err(blocked)) => {
                    delay = blocked.retry_after;
                    if step != JoinStep::Check {
                        let reason = format!("joining the cluster: {}", blocked.reason);
                        joiner.log_waiting(&reason);
                        service.set_joining(Some(reason));
                    }
                }
                None => return,
            }
        }
    }
}

/// Returns whether this node was removed because another node took its address or its vote.
pub(in crate::node) async fn has_successor(mut joiner: Joiner, replica: &Replica) -> bool {
    let disk = tokio::task::block_in_place(|| Disk::inspect(replica.data_dir()));
    let request = request(&joiner, JoinStep::Check, replica);
    matches!(disk, Ok(Disk::Removed { .. }))
        && joiner.send(&request).await.is_ok_and(|response| response.has_successor)
}

fn request(joiner: &Joiner, step: JoinStep, replica: &Replica) -> JoinRequest {
    let request = joiner.request(step, replica.node_id(), replica.incarnation());
    JoinRequest { cluster_id: replica.status().cluster_id, ..request }
}

enum Next {
    Send(JoinStep),
    Wait(&'static str),
    Standby,
    Done,
}

fn next_step(service: &Service, voters_min: Option<usize>) -> Next {
    let replica = service.replica();
    let Some(voters_min) = voters_min else {
        return if replica.ready() { Next::Done } else { Next::Send(JoinStep::Check) };
    };
    let status = replica.status();
    let voters = || status.members.iter().filter(|member| member.role != Role::Learner);
    if !replica.ready() {
        // A node that hears from a leader has been added. Otherwise, the request is either needed
        // or reveals that the node was removed.
        let has_leader = replica.leader_contact_age().is_some_and(|age| age < RETRY_INTERVAL * 5);
        let is_first_member = status.members.len() == 1 && voters().count() == 1;
        return match has_leader || is_first_member {
            true if replica.stats().space.disk_full => Next::Wait(DISK_FULL),
            true => Next::Wait("joining the cluster: catching up with the leader"),
            false => Next::Send(JoinStep::Add),
        };
    }
    let state = service.learner_states(&status).remove(&status.node_id);
    if !replica.is_committed_voter() && state != Some(LearnerState::ReadReplica) {
        return match state {
            Some(LearnerState::Standby) => Next::Standby,
            Some(LearnerState::DiskFull) => Next::Wait(DISK_FULL),
            Some(LearnerState::WrongMasterKey) => Next::Wait(
                "cannot become a voter: --master-key-file is missing the cluster's master key",
            ),
            // A standby stays ready during a leader change and during its own promotion.
            _ if service.joining().is_none() => Next::Standby,
            Some(LearnerState::QuotaFull) => {
                Next::Wait("cannot become a voter: --storage-quota is too small for the data")
            }
            Some(LearnerState::BrokenLink) => Next::Wait(
                "cannot become a voter: a link to a voter is broken; see `llm-config status`",
            ),
            _ => Next::Wait("joining the cluster: waiting for the leader to promote this node"),
        };
    }
    service.set_candidate(false);
    if voters().count() < voters_min && service.target_voters() != Some(1) {
        return Next::Wait("the cluster is bootstrapped; waiting for a second node to join");
    }
    // Without the `joining` file, a directory with no cluster ID would count as empty.
    match tokio::task::block_in_place(|| Disk::inspect(replica.data_dir())) {
        Ok(Disk::Member { is_bootstrapping: false, .. }) => Next::Done,
        _ => Next::Wait("bootstrapping the cluster"),
    }
}

fn finish(service: &Service) {
    let data_dir = service.replica().data_dir();
    if let Err(error) = tokio::task::block_in_place(|| Enrollment::finish(data_dir)) {
        tracing::warn!(%error, "failed to delete the `joining` marker file");
    }
    service.set_joining(None);
    let status = service.replica().status();
    let role = if status.role == Role::Learner { "read replica" } else { "voter" };
    tracing::info!(node_id = status.node_id, "joined the cluster as a {role}");
}

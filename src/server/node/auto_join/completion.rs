//! Turns a running node that has a new ID into a voter.

use llm_config_replica::{Disk, Enrollment, Role};
use llm_config_service::util::ticks::next_round;
use llm_config_service::{JoinRequest, JoinStep, Service};
use tokio_util::sync::CancellationToken;

use super::{Joiner, RETRY_INTERVAL};

/// Returns a task that completes the node's join. The node is not ready until the task is done.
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
                Next::Done => return finish(&service),
            };
            let replica = service.replica();
            let request = joiner.request(step, replica.node_id(), replica.incarnation());
            let request = JoinRequest { cluster_id: replica.status().cluster_id, ..request };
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

enum Next {
    Send(JoinStep),
    Wait(&'static str),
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
            true => Next::Wait("joining the cluster: catching up with the leader"),
            false => Next::Send(JoinStep::Add),
        };
    }
    if !voters().any(|member| member.id == status.node_id) {
        return Next::Send(JoinStep::Promote);
    }
    if voters().count() < voters_min {
        return Next::Wait("the cluster is bootstrapped; waiting for a second node to join");
    }
    // Without the `joining` file, a directory with no cluster ID would count as empty.
    match tokio::task::block_in_place(|| Disk::inspect(replica.data_dir())) {
        Ok(Disk::Member { is_bootstrapping: false, .. }) => Next::Done,
        _ => Next::Wait("bootstrapping the cluster"),
    }
}

fn finish(service: &Service) {
    if service.joining().is_none() {
        return;
    }
    let data_dir = service.replica().data_dir();
    if let Err(error) = tokio::task::block_in_place(|| Enrollment::finish(data_dir)) {
        tracing::warn!(%error, "failed to delete the `joining` marker file");
    }
    service.set_joining(None);
    tracing::info!(node_id = service.replica().node_id(), "joined the cluster as a voter");
}

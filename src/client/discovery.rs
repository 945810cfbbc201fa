//! Discovers cluster members so that reads can be balanced across all of them.
//!
//! While the client is in use, a background task periodically fetches the member list and verifies
//! the identity of any new addresses. It also runs after a failover, and when a watch announces a
//! membership change. Discovery failures don't affect calls.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::task::{AbortHandle, JoinSet};
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::nodes::{Member, Nodes, Picked};
use crate::token::Bearer;
use crate::v1::cluster_service_client::ClusterServiceClient;
use crate::v1::{StatusRequest, StatusResponse};

/// Delays the first discovery so that short-lived processes skip it entirely.
const FIRST_DELAY: Duration = Duration::from_millis(500);
const INTERVAL_MIN: Duration = Duration::from_millis(10);
/// The minimum time between two rounds that run ahead of schedule. A stopping node only serves the
/// member list for one second after a change.
const EARLY_PAUSE: Duration = Duration::from_millis(250);
/// How long to back off after a node rejects the request.
const REJECTED_BACKOFF: Duration = Duration::from_secs(300);
/// The number of nodes to try in each round.
const ATTEMPTS_MAX: usize = 3;
/// If a task runs longer than this, assume that its runtime is paused or has shut down.
const TASK_MAX: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Schedule {
    due: Instant,
    /// The earliest time for a round that runs ahead of schedule.
    earliest: Instant,
    /// Whether the member list may have changed since the last round started.
    is_outdated: bool,
    task: Option<AbortHandle>,
}

#[derive(Debug)]
pub(crate) struct Discovery {
    interval: Duration,
    response_timeout: Duration,
    schedule: Arc<Mutex<Schedule>>,
}

enum Outcome {
    Members(Box<StatusResponse>),
    Rejected,
    Unavailable,
}

impl Discovery {
    pub(crate) fn new(interval: Duration, response_timeout: Duration) -> Self {
        let interval = interval.max(INTERVAL_MIN);
        let due = Instant::now() + FIRST_DELAY.min(interval);
        let schedule = Schedule { due, earliest: due, is_outdated: false, task: None };
        Self { interval, response_timeout, schedule: Arc::new(Mutex::new(schedule)) }
    }

    /// Makes the next call to [`Self::run`] start a round ahead of schedule.
    pub(crate) fn mark_outdated(&self) {
        lock(&self.schedule).is_outdated = true;
    }

    /// Starts discovery if it is due. This is only called after a response from `responder`, so an
    /// idle client generates no traffic.
    pub(crate) fn run(
        &self,
        nodes: &Arc<Nodes>,
        bearer: Option<&Arc<Bearer>>,
        responder: &Arc<str>,
    ) {
        let now = Instant::now();
        let mut schedule = lock(&self.schedule);
        // Schedule the task on the first call even if it isn't due yet, since there may never be a
        // second call.
        let first = schedule.task.is_none();
        let is_early = std::mem::take(&mut schedule.is_outdated);
        if schedule.due > now && !first && !is_early {
            return;
        }
        let start = if is_early { schedule.earliest.min(schedule.due) } else { schedule.due };
        let delay = start.saturating_duration_since(now);
        // The other nodes may be gone, or may not know about the change yet.
        let preferred = is_early.then(|| Arc::clone(responder));
        schedule.due = now + delay + TASK_MAX;
        let (nodes, bearer) = (Arc::clone(nodes), bearer.cloned());
        let (shared_schedule, interval, timeout) =
            (Arc::clone(&self.schedule), self.interval, self.response_timeout);
        let task = tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            lock(&shared_schedule).earliest = Instant::now() + EARLY_PAUSE;
            let outcome = members(&nodes, bearer.as_deref(), preferred, timeout).await;
            // Add jitter so that clients started together don't stay in sync.
            let mut pause = interval.mul_f64(rand::random_range(0.75..=1.0));
            match outcome {
                Outcome::Members(status) => learn(&nodes, bearer.as_ref(), *status, timeout).await,
                Outcome::Rejected => {
                    pause = pause.max(REJECTED_BACKOFF);
                    lock(&shared_schedule).earliest = Instant::now() + pause;
                }
                Outcome::Unavailable => {}
            }
            lock(&shared_schedule).due = Instant::now() + pause;
        });
        if let Some(replaced) = schedule.task.replace(task.abort_handle()) {
            replaced.abort();
        }
    }
}

impl Drop for Discovery {
    fn drop(&mut self) {
        if let Some(task) = lock(&self.schedule).task.take() {
            task.abort();
        }
    }
}

fn lock(schedule: &Mutex<Schedule>) -> MutexGuard<'_, Schedule> {
    // Nothing panics while holding the lock, so poisoning can be ignored.
    schedule.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn members(
    nodes: &Nodes,
    bearer: Option<&Bearer>,
    mut preferred: Option<Arc<str>>,
    timeout: Duration,
) -> Outcome {
    for _ in 0..ATTEMPTS_MAX {
        let node = match preferred.take() {
            Some(address) => nodes.pick_out_of_band(Some(&address), None),
            None => nodes.pick(false),
        };
        let Some(node) = node else { return Outcome::Unavailable };
        let address = Arc::clone(&node.address);
        match fetch_status(node, bearer, timeout).await {
            Ok(status) => return Outcome::Members(Box::new(status)),
            // The other nodes would reject the request too.
            Err(Some(Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented)) => {
                return Outcome::Rejected;
            }
            Err(Some(_)) => {}
            Err(None) => nodes.mark_unresponsive(&address),
        }
    }
    Outcome::Unavailable
}

/// Updates the member list and verifies new addresses.
async fn learn(
    nodes: &Arc<Nodes>,
    bearer: Option<&Arc<Bearer>>,
    status: StatusResponse,
    timeout: Duration,
) {
    let cluster = status.cluster_id;
    let members: Vec<Member> = status
        .members
        .into_iter()
        .map(|member| Member {
            id: member.id,
            address: member.grpc,
            votes: member.role != "learner",
        })
        .collect();
    let mut tasks = JoinSet::new();
    for node in nodes.learn_members(&members) {
        let (nodes, bearer, cluster) = (Arc::clone(nodes), bearer.cloned(), cluster.clone());
        tasks.spawn(async move {
            let address = Arc::clone(&node.address);
            match fetch_status(node, bearer.as_deref(), timeout).await {
                Ok(status) if status.cluster_id == cluster => {
                    nodes.confirm_member(&address, status.node_id);
                }
                Ok(_) => {
                    tracing::warn!(node = %address, "ignoring node from a different cluster");
                    nodes.mark_foreign(&address);
                }
                Err(_) => nodes.mark_unresponsive(&address),
            }
        });
    }
    while tasks.join_next().await.is_some() {}
}

/// Fetches a node's status. On failure, returns the gRPC error code, or `None` if the node is
/// unreachable.
async fn fetch_status(
    node: Picked,
    bearer: Option<&Bearer>,
    timeout: Duration,
) -> Result<StatusResponse, Option<Code>> {
    let mut request = Request::new(StatusRequest {});
    request.set_timeout(timeout);
    if let Some(bearer) = bearer {
        request.metadata_mut().insert("authorization", bearer.credential().value);
    }
    let mut client: ClusterServiceClient<Channel> = ClusterServiceClient::new(node.channel);
    match tokio::time::timeout(timeout, client.status(request)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) if status.code() == Code::Unavailable => Err(None),
        Ok(Err(status)) => Err(Some(status.code())),
        Err(_) => Err(None),
    }
}

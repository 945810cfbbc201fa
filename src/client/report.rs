//! Reports the current revision of a live config or file sync to a node, along with any values it
//! rejected.
//!
//! Reporting is best effort. A failed report doesn't affect the config's status or node selection
//! for other calls.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::client::{Client, Effect};
use crate::error::Error;
use crate::link::Link;
use crate::retry::Failure;
use crate::services::{clients, reports};
use crate::v1;
use crate::v1::tenant_service_client::TenantServiceClient;

const TIMEOUT: Duration = Duration::from_secs(2);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum jitter for urgent reports, which tend to be triggered on all clients simultaneously.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Minimum interval between urgent reports.
const CHANGE_INTERVAL: Duration = Duration::from_secs(5);
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
const INTERVAL_MAX: Duration = Duration::from_secs(600);
/// How long to back off after a report is rejected, for example by an older node.
const REJECTED_BACKOFF: Duration = Duration::from_secs(300);

impl Client {
    /// Lists the live configs and file syncs that report to the cluster.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] or [`Error::NotSent`]. Nodes that don't support client reports
    /// reject the call with `UNIMPLEMENTED`.
    pub async fn list_clients(
        &self,
        request: v1::ListClientsRequest,
    ) -> Result<v1::ListClientsResponse, Error> {
        let attempt = |link, request| async move { clients(link).list_clients(request).await };
        Ok(self.read(&Effect::Read, request, attempt).await?.into_inner())
    }
}

async fn send(
    link: Link,
    request: tonic::Request<ReportState>,
) -> Result<tonic::Response<v1::ReportResponse>, tonic::Status> {
    let ReportState { report, lists, .. } = request.get_ref();
    if !lists.rejected_rollouts.is_empty() || !lists.render_failures.is_empty() {
        let message = v1::ReportProblemsRequest { report: Some(report.clone()), ..lists.clone() };
        let mut detailed = tonic::Request::new(message);
        *detailed.metadata_mut() = request.metadata().clone();
        match reports(link.clone()).report_problems(detailed).await {
            // An older node finds the rejected rollout in the problem's text.
            Err(status) if status.code() == tonic::Code::Unimplemented => {}
            result => return result,
        }
    }
    if lists.rejections.is_empty() {
        return clients(link).report(request.map(|state| state.report)).await;
    }
    let request = request.map(|state| v1::ReportTenantsRequest {
        report: Some(state.report),
        rejections: state.lists.rejections,
    });
    TenantServiceClient::new(link).report_tenants(request).await
}

#[derive(Debug, Default, Clone)]
struct ReportState {
    report: v1::ReportRequest,
    /// The rejected tenants and rollouts, and the render failures.
    lists: v1::ReportProblemsRequest,
    /// The revision for which a node requested a report.
    requested_revision: u64,
}

impl ReportState {
    /// Returns whether the report should be sent ahead of schedule. A new revision is only urgent
    /// if a node requested a report.
    fn is_urgent(&self, sent: &Self) -> bool {
        let Self { report, lists, requested_revision } = self;
        let Self { report: sent, lists: sent_lists, .. } = sent;
        (&report.cluster, &report.problem, report.refused_revision)
            != (&sent.cluster, &sent.problem, sent.refused_revision)
            || lists != sent_lists
            || sent.revision < *requested_revision && sent.revision != report.revision
    }
}

/// Sends reports while [`Reporter::run`] is polled. Deregisters the client when dropped inside a
/// runtime.
#[derive(Debug)]
pub struct Reporter {
    client: Client,
    state: watch::Sender<ReportState>,
    /// The node that accepted the last report.
    node: Mutex<Option<Arc<str>>>,
}

impl Reporter {
    /// Creates a reporter. If the report's name is empty, the default name is used.
    #[must_use]
    pub fn new(client: Client, mut report: v1::ReportRequest) -> Self {
        report.sdk = format!("{} {}", report.sdk, env!("CARGO_PKG_VERSION"));
        if report.name.is_empty() {
            report.name = default_name();
        }
        Self {
            client,
            state: watch::Sender::new(ReportState { report, ..Default::default() }),
            node: Mutex::default(),
        }
    }

    /// Updates the report with the current cluster ID and revision, and optionally a problem and
    /// the revision that caused it.
    pub fn tell(&self, cluster: &str, revision: u64, problem: Option<(String, u64)>) {
        self.tell_all(cluster, revision, problem, v1::ReportProblemsRequest::default());
    }

    /// Like [`Reporter::tell`], but also lists the tenants, rollouts and prompts that fail.
    pub(crate) fn tell_all(
        &self,
        cluster: &str,
        revision: u64,
        problem: Option<(String, u64)>,
        problems: v1::ReportProblemsRequest,
    ) {
        let (problem, refused_revision) = problem.unwrap_or_default();
        self.state.send_modify(|ReportState { report, lists, .. }| {
            *lists = problems;
            if report.id.is_empty() {
                report.id = format!("{:016x}", rand::random::<u64>());
            }
            cluster.clone_into(&mut report.cluster);
            (report.revision, report.problem, report.refused_revision) =
                (revision, problem, refused_revision);
        });
    }

    /// Records whether a watch response requests a report.
    pub fn hear(&self, response: &v1::WatchResponse) {
        if response.report {
            self.state.send_modify(|state| state.requested_revision = response.revision);
        }
    }

    /// Sends reports forever, starting after the first call to [`Reporter::tell`].
    pub async fn run(&self) -> ! {
        let mut state = self.state.subscribe();
        drop(state.wait_for(|state| !state.report.id.is_empty()).await);
        let (mut backoff, mut not_before) = (BACKOFF_MIN, Instant::now());
        let mut failed = None;
        loop {
            let sent = state.borrow().clone();
            let last_node = self.node().clone();
            let (node, result) = self
                .client
                .call_out_of_band(
                    last_node.as_deref(),
                    failed.as_deref(),
                    TIMEOUT,
                    sent.clone(),
                    send,
                )
                .await;
            match result {
                Ok(response) => {
                    (*self.node(), backoff) = (node, BACKOFF_MIN);
                    let interval = Duration::from_millis(response.interval_ms)
                        .clamp(BACKOFF_MIN, INTERVAL_MAX);
                    let mut due = Instant::now() + interval;
                    let urgent =
                        async { drop(state.wait_for(|state| state.is_urgent(&sent)).await) };
                    if tokio::time::timeout_at(due, urgent).await.is_ok() {
                        due = due.min(not_before.max(soon()));
                        not_before = due + CHANGE_INTERVAL;
                    }
                    self.sleep_until(due, &sent).await;
                }
                Err(failure) => {
                    tracing::debug!(reason = %failure.reason(), "failed to send client report");
                    (*self.node(), failed) = (None, node);
                    let is_rejected = matches!(failure, Failure::Rejected(_));
                    let delay = if is_rejected { REJECTED_BACKOFF } else { backoff };
                    self.sleep_until(Instant::now() + delay, &sent).await;
                    backoff = BACKOFF_MAX.min(backoff * 2);
                }
            }
        }
    }

    /// Waits until the next report is due. A newly rejected rollout cuts the wait short, because
    /// its timer keeps running until a node receives the report.
    async fn sleep_until(&self, due: Instant, sent: &ReportState) {
        let mut state = self.state.subscribe();
        let has_new = |state: &ReportState| {
            state
                .lists
                .rejected_rollouts
                .iter()
                .any(|new| !sent.lists.rejected_rollouts.contains(new))
        };
        let rejected = async { drop(state.wait_for(has_new).await) };
        if tokio::time::timeout_at(due, rejected).await.is_ok() {
            tokio::time::sleep_until(due.min(soon())).await;
        }
    }

    /// Deregisters the client, giving up after one second.
    pub fn leave(&self) -> impl Future<Output = ()> + use<> {
        let (client, node) = (self.client.clone(), self.node().take());
        let request = v1::LeaveRequest { id: self.state.borrow().report.id.clone() };
        async move {
            let Some(node) = node else { return };
            let attempt = |link, request| async move { clients(link).leave(request).await };
            let _best_effort =
                client.call_out_of_band(Some(&node), None, LEAVE_TIMEOUT, request, attempt).await;
        }
    }

    fn node(&self) -> std::sync::MutexGuard<'_, Option<Arc<str>>> {
        // Nothing panics while holding the lock, so poisoning can be ignored.
        self.node.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(self.leave());
        }
    }
}

/// Returns the time at which to send an urgent report.
fn soon() -> Instant {
    Instant::now() + DELAY_MAX.mul_f64(rand::random_range(0.25..=1.0))
}

/// Returns `LLM_CONFIG_CLIENT_NAME` if set, or `EXECUTABLE/HOSTNAME` otherwise.
fn default_name() -> String {
    let variable = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    variable("LLM_CONFIG_CLIENT_NAME").unwrap_or_else(|| {
        let executable = std::env::current_exe().unwrap_or_default();
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
        let host = host.or_else(|| ["HOSTNAME", "COMPUTERNAME"].into_iter().find_map(variable));
        let executable = executable.file_stem().unwrap_or_default().display();
        format!("{executable}/{}", host.as_deref().map_or("unknown", str::trim))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_revision_is_urgent_only_when_requested() {
        let sent = v1::ReportRequest { revision: 5, ..Default::default() };
        let is_urgent = |revision, problem: &str, requested_revision| {
            let report = v1::ReportRequest { revision, problem: problem.into(), ..sent.clone() };
            let sent = ReportState { report: sent.clone(), ..Default::default() };
            ReportState { report, requested_revision, ..Default::default() }.is_urgent(&sent)
        };
        assert!(!is_urgent(6, "", 0) && !is_urgent(6, "", 5) && !is_urgent(5, "", 6));
        assert!(is_urgent(6, "", 6) && is_urgent(5, "not a number", 0));
    }
}

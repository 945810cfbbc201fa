//! Tells a node what a live configuration or a followed file runs, and what it has refused.
//!
//! A report that fails changes nothing else: not the status, and not the choice of nodes for other calls.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::client::{ANSWER_BYTES_MAX, Client, Effect};
use crate::error::Error;
use crate::link::Link;
use crate::retry::Failure;
use crate::v1;
use crate::v1::client_service_client::ClientServiceClient;

const TIMEOUT: Duration = Duration::from_secs(2);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// An urgent report waits up to this time, as all clients have one at once.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Between two urgent reports.
const CHANGE_INTERVAL: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const INTERVAL_MAX: Duration = Duration::from_secs(600);
/// After a refusal, as from an older node.
const SILENCE: Duration = Duration::from_secs(300);

impl Client {
    /// Lists the live configurations and followed files that report to any node.
    ///
    /// # Errors
    /// [`Error::Rejected`], with the code `UNIMPLEMENTED` from a node of an older release, or [`Error::NotSent`].
    pub async fn list_clients(
        &self,
        request: v1::ListClientsRequest,
    ) -> Result<v1::ListClientsResponse, Error> {
        let attempt = |link, request| async move { clients(link).list_clients(request).await };
        Ok(self.read(&Effect::Read, request, attempt).await?.into_inner())
    }
}

fn clients(link: Link) -> ClientServiceClient<Link> {
    ClientServiceClient::new(link).max_decoding_message_size(ANSWER_BYTES_MAX)
}

#[derive(Debug, Default)]
struct News {
    report: v1::ReportRequest,
    /// The revision that a node has asked about.
    asked: u64,
}

impl News {
    /// Whether it cannot wait for the next regular report. A new revision can, unless a node has asked.
    fn is_urgent(&self, sent: &v1::ReportRequest) -> bool {
        let Self { report, asked } = self;
        (&report.cluster, &report.problem, report.refused_revision)
            != (&sent.cluster, &sent.problem, sent.refused_revision)
            || sent.revision < *asked && sent.revision != report.revision
    }
}

/// Sends reports while [`Reporter::run`] is polled. It leaves the list when it is dropped inside a runtime.
#[derive(Debug)]
pub struct Reporter {
    client: Client,
    news: watch::Sender<News>,
    /// The node that has the report.
    node: Mutex<Option<Arc<str>>>,
}

impl Reporter {
    /// Gives the report the default name if it has none.
    #[must_use]
    pub fn new(client: Client, mut report: v1::ReportRequest) -> Self {
        report.sdk = format!("{} {}", report.sdk, env!("CARGO_PKG_VERSION"));
        if report.name.is_empty() {
            report.name = default_name();
        }
        Self { client, news: watch::Sender::new(News { report, asked: 0 }), node: Mutex::default() }
    }

    /// Sets the origin of the running values, and a problem with its revision.
    pub fn tell(&self, cluster: &str, revision: u64, problem: Option<(String, u64)>) {
        let (problem, refused_revision) = problem.unwrap_or_default();
        self.news.send_modify(|News { report, .. }| {
            if report.id.is_empty() {
                report.id = format!("{:016x}", rand::random::<u64>());
            }
            cluster.clone_into(&mut report.cluster);
            (report.revision, report.problem, report.refused_revision) =
                (revision, problem, refused_revision);
        });
    }

    /// Takes note if this item of the client's watch asks for a report.
    pub fn hear(&self, response: &v1::WatchResponse) {
        if response.report {
            self.news.send_modify(|news| news.asked = response.revision);
        }
    }

    /// Begins after the first [`Reporter::tell`], and never ends.
    pub async fn run(&self) -> ! {
        let mut news = self.news.subscribe();
        drop(news.wait_for(|news| !news.report.id.is_empty()).await);
        let (mut pause, mut not_before) = (PAUSE_MIN, Instant::now());
        let mut failed = None;
        loop {
            let sent = news.borrow().report.clone();
            let attempt = |link, request| async move { clients(link).report(request).await };
            let at = self.node().clone();
            let (node, result) = self
                .client
                .aside(at.as_deref(), failed.as_deref(), TIMEOUT, sent.clone(), attempt)
                .await;
            match result {
                Ok(answer) => {
                    (*self.node(), pause) = (node, PAUSE_MIN);
                    let interval =
                        Duration::from_millis(answer.interval_ms).clamp(PAUSE_MIN, INTERVAL_MAX);
                    let mut due = Instant::now() + interval;
                    let urgent = async { drop(news.wait_for(|news| news.is_urgent(&sent)).await) };
                    if tokio::time::timeout_at(due, urgent).await.is_ok() {
                        let delay = DELAY_MAX.mul_f64(rand::random_range(0.25..=1.0));
                        due = due.min(not_before.max(Instant::now() + delay));
                        not_before = due + CHANGE_INTERVAL;
                    }
                    sleep_until(due).await;
                }
                Err(failure) => {
                    tracing::debug!(reason = %failure.reason(), "a report failed");
                    (*self.node(), failed) = (None, node);
                    let is_refused = matches!(failure, Failure::Rejected(_));
                    tokio::time::sleep(if is_refused { SILENCE } else { pause }).await;
                    pause = PAUSE_MAX.min(pause * 2);
                }
            }
        }
    }

    /// Takes the client off the list, if its node answers within a second.
    pub fn leave(&self) -> impl Future<Output = ()> + use<> {
        let (client, node) = (self.client.clone(), self.node().take());
        let request = v1::LeaveRequest { id: self.news.borrow().report.id.clone() };
        async move {
            let Some(node) = node else { return };
            let attempt = |link, request| async move { clients(link).leave(request).await };
            let _forgotten_soon =
                client.aside(Some(&node), None, LEAVE_TIMEOUT, request, attempt).await;
        }
    }

    fn node(&self) -> std::sync::MutexGuard<'_, Option<Arc<str>>> {
        // No code panics with the lock.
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

/// `LLM_CONFIG_CLIENT_NAME`, or else `PROGRAM/HOST`.
fn default_name() -> String {
    let variable = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    variable("LLM_CONFIG_CLIENT_NAME").unwrap_or_else(|| {
        let program = std::env::current_exe().unwrap_or_default();
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
        let host = host.or_else(|| ["HOSTNAME", "COMPUTERNAME"].into_iter().find_map(variable));
        let program = program.file_stem().unwrap_or_default().display();
        format!("{program}/{}", host.as_deref().map_or("unknown", str::trim))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_revision_is_urgent_only_if_a_node_has_asked_for_it() {
        let sent = v1::ReportRequest { revision: 5, ..Default::default() };
        let is_urgent = |revision, problem: &str, asked| {
            let report = v1::ReportRequest { revision, problem: problem.into(), ..sent.clone() };
            News { report, asked }.is_urgent(&sent)
        };
        assert!(!is_urgent(6, "", 0) && !is_urgent(6, "", 5) && !is_urgent(5, "", 6));
        assert!(is_urgent(6, "", 6) && is_urgent(5, "no number", 0));
    }
}

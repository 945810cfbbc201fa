//! Deregisters a client, after delivering the failures and counts that no node has accepted yet.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::time::{Instant, timeout};

use super::{Exit, Report, Reporter};
use crate::client::Client;
use crate::retry::Failure;
use crate::services::clients;
use crate::v1;

const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// The total time for the last report and the deregistration.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

impl Reporter {
    /// Deregisters the client, giving up after one second.
    pub fn leave(&self) -> impl Future<Output = ()> + use<> {
        let mut registration = self.registration();
        async move { registration.end().await }
    }

    /// If `report` has failures or ends a prediction, blocks until a node has accepted it and has
    /// deregistered the client. A failing client that stays registered would block `rollout resume`
    /// and `--wait`, and the cluster keeps the rejections of a client that has exited.
    ///
    /// The same applies during a guarded rollout, which takes a silent exit for a crash.
    pub(crate) fn flush(&self, report: Report) {
        let ends_prediction = {
            let state = self.state();
            // A node may have received the last report, even if its response hasn't arrived.
            report.ends_prediction(&state.delivered) || report.ends_prediction(&state.schedule.sent)
        };
        let exit = self.unreported_exit(&report);
        if exit.is_some() || ends_prediction || !report.has_same_failures(&Report::default()) {
            block_on(self.depart(report, exit, ends_prediction));
        }
    }

    /// Returns how the process is exiting, if a guarded rollout needs to know.
    fn unreported_exit(&self, report: &Report) -> Option<Exit> {
        if report.outcomes.is_empty() {
            return None;
        }
        let exit = if thread::panicking() { Exit::Crash } else { Exit::Expected };
        // The config can be dropped, and can count more work, after its runtime has shut down.
        let is_new = self.state().exit.replace(exit) != Some(exit);
        (is_new || self.outcomes.has_counts(&report.outcomes)).then_some(exit)
    }

    /// Blocks until the client is deregistered.
    pub(crate) fn leave_now(&self) {
        drop(self.registration());
    }

    fn registration(&self) -> Registration {
        let node = self.state().node.take();
        let sequence = self.next_sequence();
        Registration { client: self.client.clone(), id: self.identity.id.clone(), sequence, node }
    }

    async fn depart(&self, report: Report, exit: Option<Exit>, ends_prediction: bool) {
        // A config and its runtime can both stop, but only the first of them may wait.
        self.state().schedule.sending(Instant::now(), report.clone());
        let delivered = std::mem::replace(&mut self.state().delivered, report.clone());
        let mut previous = self.state().node.take();
        let mut current = None;
        if exit.is_some() || ends_prediction || !report.has_same_failures(&delivered) {
            current = self.deliver(&report, exit, previous.clone()).await;
        }
        // One goodbye counts on every node.
        if exit.is_some() && current.is_some() {
            previous = None;
        }
        let current = current.filter(|node| previous.as_ref() != Some(node));
        let id = &self.identity.id;
        let sequence = self.next_sequence();
        let leave = |node| leave_node(&self.client, id, sequence, node);
        tokio::join!(leave(previous), leave(current));
    }

    /// Tries each node once, starting with `first`. Returns the node that accepted the report.
    async fn deliver(
        &self,
        report: &Report,
        exit: Option<Exit>,
        first: Option<Arc<str>>,
    ) -> Option<Arc<str>> {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        let first = first.or_else(|| self.pick_node(None));
        let mut nodes = self.client.nodes().addresses();
        nodes.sort_by_key(|node| first.as_ref() == Some(node));
        while let Some(node) = nodes.pop() {
            // A node that hangs must leave time for the others.
            let remaining = deadline.saturating_duration_since(Instant::now());
            let timeout = if nodes.is_empty() { remaining } else { remaining / 2 };
            match self.send(self.next_sequence(), exit, Some(&node), timeout, report).await {
                Ok(_) => return Some(node),
                // The other nodes would reject the report too.
                Err(Failure::Rejected(_)) => break,
                Err(_) => {}
            }
        }
        None
    }
}

/// A report that a node still lists. At the end of `main`, the runtime drops the task that should
/// remove it, so the drop finishes the job. Otherwise, `--wait` would wait for a process that is gone.
struct Registration {
    client: Client,
    id: String,
    sequence: u64,
    node: Option<Arc<str>>,
}

impl Registration {
    async fn end(&mut self) {
        leave_node(&self.client, &self.id, self.sequence, self.node.clone()).await;
        self.node = None;
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if self.node.is_some() {
            block_on(self.end());
        }
    }
}

async fn leave_node(client: &Client, id: &str, sequence: u64, node: Option<Arc<str>>) {
    let Some(node) = node else { return };
    let request = v1::LeaveRequest { id: id.to_owned(), sequence };
    let attempt = |link, request| async move { clients(link).leave(request).await };
    let _best_effort = client.call_out_of_band(Some(&node), LEAVE_TIMEOUT, request, attempt).await;
}

/// Uses a new thread, because the caller's runtime may have only this one, or may be shutting down.
fn block_on(work: impl Future<Output = ()> + Send) {
    let run = || {
        let Ok(runtime) = Builder::new_current_thread().enable_all().build() else { return };
        runtime.block_on(async { timeout(FLUSH_TIMEOUT, work).await.ok() });
        // Don't wait for a DNS lookup that has timed out.
        runtime.shutdown_background();
    };
    thread::scope(|scope| {
        if let Err(error) = thread::Builder::new().spawn_scoped(scope, run) {
            tracing::warn!(reason = %error, "failed to send the last client report");
        }
    });
}

impl Drop for Reporter {
    fn drop(&mut self) {
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(self.leave());
        } else {
            self.leave_now();
        }
    }
}

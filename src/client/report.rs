//! Reports the current revision of a live config or file sync to a node, along with any values it
//! rejected.
//!
//! Reporting is best effort. A failed report doesn't affect the config's status or node selection
//! for other calls.

mod calls;
mod departure;
mod outcomes;
mod schedule;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::calls::{Exit, Lifecycle};
pub(crate) use self::outcomes::{Counter, Outcomes};
pub(crate) use self::schedule::Report;
use self::schedule::Schedule;
use crate::client::{Client, Effect};
use crate::error::Error;
use crate::retry::Failure;
use crate::services::clients;
use crate::token::Credential;
use crate::{headers, v1};

const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a start or a refresh waits for a report.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// How often a refresh sends the counts. Nodes request about the same interval.
const COUNTS_INTERVAL: Duration = Duration::from_secs(2);
/// The limits that nodes apply to a report.
const NAME_BYTES_MAX: usize = 128;
const PROBLEM_BYTES_MAX: usize = 256;

impl Client {
    /// Lists the live configs and file syncs that report to the cluster.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] or [`Error::NotSent`].
    pub async fn list_clients(
        &self,
        request: v1::ListClientsRequest,
    ) -> Result<v1::ListClientsResponse, Error> {
        let attempt = |link, request| async move { clients(link).list_clients(request).await };
        Ok(self.read(&Effect::Read, request, attempt).await?.into_inner())
    }
}

/// Sends reports while [`Reporter::run`] is polled. Deregisters the client when dropped.
#[derive(Debug)]
pub struct Reporter {
    client: Client,
    /// The fields that all reports share.
    identity: v1::ReportRequest,
    state: Mutex<State>,
    rescheduled: Notify,
    outcomes: Arc<Outcomes>,
    /// The value of [`State::started`] for the last report that has succeeded or failed.
    finished: watch::Sender<u64>,
}

#[derive(Debug)]
struct State {
    report: Report,
    /// Whether there is anything to report yet.
    is_ready: bool,
    is_stopped: bool,
    /// The number of the last numbered request. `None` if the caller chose the ID, because an earlier
    /// process may have sent higher numbers under it.
    sequence: Option<u64>,
    schedule: Schedule,
    /// The last report that a node accepted, or that was flushed.
    delivered: Report,
    /// The node that accepted the last report, or that is receiving one.
    node: Option<Arc<str>>,
    /// The token of the last report, if that report failed.
    failed_token: Option<Credential>,
    /// The number of reports that [`Reporter::run`] has started to send.
    started: u64,
    /// When the last report was started. Unlike the monotonic clock, this clock runs during a freeze.
    started_at: SystemTime,
    can_freeze: bool,
    /// The exit that was reported, unless the client has resumed since.
    exit: Option<Exit>,
}

impl Reporter {
    /// Creates a reporter. If the report's name is empty, the default name is used.
    #[must_use]
    pub fn new(mut client: Client, mut report: v1::ReportRequest) -> Self {
        report.sdk = format!("{} {}", report.sdk, env!("CARGO_PKG_VERSION"));
        let mut sequence = None;
        if report.id.is_empty() {
            sequence = Some(0);
            report.id = format!("{:016x}", rand::random::<u64>());
        }
        if report.name.is_empty() {
            report.name = default_name();
        }
        report.name.truncate(report.name.floor_char_boundary(NAME_BYTES_MAX));
        if let Some(header) = headers::client(&report) {
            client = client.with_header("x-config-client", header);
        }
        let state = State {
            report: Report::default(),
            is_ready: false,
            is_stopped: false,
            sequence,
            schedule: Schedule::new(Instant::now()),
            delivered: Report::default(),
            node: None,
            failed_token: None,
            started: 0,
            started_at: SystemTime::now(),
            can_freeze: false,
            exit: None,
        };
        Self {
            client,
            identity: report,
            state: Mutex::new(state),
            rescheduled: Notify::new(),
            outcomes: Arc::default(),
            finished: watch::Sender::new(0),
        }
    }

    /// Returns the counters whose values the reports carry.
    pub(crate) fn outcomes(&self) -> Arc<Outcomes> {
        Arc::clone(&self.outcomes)
    }

    /// Returns the client for loads and watches. Its requests identify the application.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Updates the report with the current cluster ID and revision, and optionally a problem and
    /// the revision that caused it.
    pub fn tell(&self, cluster: &str, revision: u64, problem: Option<(String, u64)>) {
        self.set_report(Report {
            cluster: cluster.to_owned(),
            revision,
            problem,
            ..Report::default()
        });
    }

    /// Replaces the report, except for its sync error.
    pub(crate) fn set_report(&self, report: Report) {
        self.update(|state| {
            state.report = Report { sync_error: state.report.sync_error.take(), ..report };
            state.is_ready = true;
        });
    }

    /// Records why the watch or a load has failed. The next watch response clears the error.
    pub fn set_sync_error(&self, message: &str) {
        self.update(|state| state.report.sync_error = Some(truncate(message)));
    }

    /// Records that the watch works, and whether the response requests a report.
    pub fn hear(&self, response: &v1::WatchResponse) {
        self.update(|state| {
            if response.report {
                state.schedule.requested_revision = response.revision;
            }
            let was_failing = state.report.sync_error.take().is_some();
            if was_failing || self.client.has_new_token(state.failed_token.as_ref()) {
                state.schedule.recovered(Instant::now());
            }
        });
    }

    /// Records that the watch has reconnected, so that the client reports immediately.
    pub fn reconnected(&self) {
        self.update(|state| state.schedule.recovered(Instant::now()));
    }

    pub(crate) async fn wait_for_first_report(&self) {
        self.wait_for_report(1).await;
    }

    /// Records that the process can be frozen. If a guarded rollout applies, reports that fact and the
    /// counts that are due, because the background task may not run again in time.
    pub(crate) async fn report_before_freeze(&self) {
        let number = {
            let mut state = self.state();
            let is_first_call = !std::mem::replace(&mut state.can_freeze, true);
            let is_due = state.started_at.elapsed().is_ok_and(|age| age >= COUNTS_INTERVAL);
            let has_news =
                is_first_call || is_due && self.outcomes.has_counts(&state.report.outcomes);
            // A backoff still applies, so that an outage doesn't delay every request.
            let has_failed = state.schedule.has_failed;
            if state.report.outcomes.is_empty() || !has_news || has_failed {
                return;
            }
            state.schedule.recovered(Instant::now());
            state.started + 1
        };
        self.rescheduled.notify_one();
        self.wait_for_report(number).await;
    }

    /// Waits briefly until the report with this number has succeeded or failed.
    async fn wait_for_report(&self, number: u64) {
        let mut finished = self.finished.subscribe();
        let wait = finished.wait_for(|finished| *finished >= number);
        tokio::time::timeout(WAIT_MAX, wait).await.ok();
    }

    /// Sends reports forever, starting after the first call to [`Reporter::tell`].
    pub async fn run(&self) -> ! {
        // The client may have been deregistered when its previous runtime shut down.
        self.state().schedule = Schedule::new(Instant::now());
        self.state().exit = None;
        let mut failed_node = None;
        loop {
            let report = self.next_report().await;
            let token = self.client.credential();
            let node = self.pick_node(failed_node.as_deref());
            // Number the report before registering it, so that a departure gets higher numbers.
            let has_departed = self.state().sequence > Some(0);
            let sequence = if has_departed { self.next_sequence() } else { 0 };
            if !self.register(node.clone()) {
                std::future::pending::<()>().await;
            }
            let result = self.send(sequence, None, node.as_deref(), TIMEOUT, &report).await;
            let mut state = self.state();
            self.finished.send_replace(state.started);
            match result {
                Ok(response) => {
                    let interval = Duration::from_millis(response.interval_ms);
                    state.schedule.accepted(Instant::now(), interval);
                    state.delivered = report;
                }
                Err(failure) => {
                    state.schedule.failed(Instant::now(), matches!(failure, Failure::Rejected(_)));
                    state.failed_token = token;
                    failed_node = state.node.take();
                }
            }
        }
    }

    /// Prevents further reports from [`Self::run`]. An aborted task can still be running on another
    /// thread, and would register the client again while it departs.
    pub(crate) fn stop(&self) {
        self.state().is_stopped = true;
    }

    /// Records the node that receives the next report. Returns `false` after [`Self::stop`].
    fn register(&self, node: Option<Arc<str>>) -> bool {
        let mut state = self.state();
        if state.is_stopped {
            return false;
        }
        state.node = node;
        true
    }

    /// Waits until a report is due, and records that it is being sent.
    async fn next_report(&self) -> Report {
        while !self.state().is_ready {
            self.rescheduled.notified().await;
        }
        loop {
            let due = self.state().schedule.due();
            if due <= Instant::now() {
                break;
            }
            tokio::time::timeout_at(due, self.rescheduled.notified()).await.ok();
        }
        let state = &mut *self.state();
        state.schedule.sending(Instant::now(), state.report.clone());
        state.failed_token = None;
        state.started += 1;
        state.started_at = SystemTime::now();
        state.report.clone()
    }

    fn pick_node(&self, failed: Option<&str>) -> Option<Arc<str>> {
        let last = self.state().node.clone();
        Some(self.client.nodes().pick_out_of_band(last.as_deref(), failed)?.address)
    }

    /// Numbers a request. A departure uses a new connection, so it can overtake a report. The reports
    /// before the first departure have the number 0.
    fn next_sequence(&self) -> u64 {
        let mut state = self.state();
        let Some(sequence) = &mut state.sequence else { return 0 };
        *sequence += 1;
        *sequence
    }

    async fn send(
        &self,
        sequence: u64,
        exit: Option<Exit>,
        node: Option<&str>,
        timeout: Duration,
        report: &Report,
    ) -> Result<v1::ReportResponse, Failure> {
        let can_freeze = self.state().can_freeze && !report.outcomes.is_empty();
        let lifecycle = Lifecycle { sequence, exit, can_freeze };
        let mut report = report.clone();
        self.outcomes.take(&mut report.outcomes);
        let attempt = |link, request| calls::send(link, &self.identity, lifecycle, request);
        let result = self.client.call_out_of_band(node, timeout, report.clone(), attempt).await;
        result.inspect_err(|failure| {
            // Nodes add up the counts, so losing some is safer than repeating them.
            if failure.had_no_effect() {
                self.outcomes.put_back(&report.outcomes);
            }
            tracing::debug!(reason = %failure.reason(), "failed to send client report");
        })
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let state = &mut *self.state();
        change(state);
        state.schedule.changed(Instant::now(), &state.report);
        self.rescheduled.notify_one();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing panics while holding the lock, so poisoning can be ignored.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn truncate(problem: &str) -> String {
    problem[..problem.floor_char_boundary(PROBLEM_BYTES_MAX)].to_owned()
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

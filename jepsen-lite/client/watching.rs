//! A watcher that records every message and resumes on another node when its stream breaks.

use std::sync::Arc;
use std::time::Duration;

use jepsen_lite::history::{self, Call, Operation, Outcome, REVISION_COMPACTED, Reply, Scope};
use llm_config_client::v1;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::Status;
use tonic_types::StatusExt as _;

use super::{Client, Recorder, convert};
use crate::lab::{Target, Targets};

/// The server sends a bookmark at least every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(13);
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Short enough that some watches open while their node is applying a write.
const REOPEN_DELAY: Duration = Duration::from_millis(10);
/// Streams are reopened at this interval, so that resumption is tested even without faults.
const STREAM_MAX: Duration = Duration::from_secs(6);
/// How far past the current revision a future watch starts.
const AHEAD: u64 = 40;

#[derive(Debug)]
pub struct Watcher {
    client: Client,
    watch: u64,
    scope: Scope,
    /// All changes up to this revision have been delivered.
    delivered_revision: u64,
}

impl Watcher {
    pub fn new(recorder: Arc<Recorder>, targets: Targets, scope: Scope) -> Self {
        let watch = recorder.process();
        Self { client: Client::new(recorder, targets), watch, scope, delivered_revision: 0 }
    }

    fn record(
        &self,
        node: u64,
        call: Call,
        invoked: u64,
        reply: Option<Reply>,
        error: Option<String>,
    ) {
        let recorder = &self.client.recorder;
        recorder.record(&Operation {
            id: recorder.operation(),
            process: self.client.process,
            session: None,
            token: None,
            node,
            call,
            invoked_ns: invoked,
            completed_ns: Some(recorder.now()),
            outcome: if error.is_some() { Outcome::Fail } else { Outcome::Ok },
            revision: None,
            reply,
            error,
            last: false,
        });
    }

    /// Repeatedly opens watches at future revisions, until `until` provides the final revision.
    pub async fn watch_future(
        mut self,
        mut choose: impl FnMut(&[Target]) -> Target,
        mut until: tokio::sync::watch::Receiver<Option<u64>>,
    ) {
        while until.borrow_and_update().is_none() {
            self.watch = self.client.recorder.process();
            self.delivered_revision = self.client.recorder.revision() + AHEAD;
            let target = choose(&self.client.targets());
            self.watch_node(target, Some(self.delivered_revision + 1), &mut until).await;
            sleep(RETRY_DELAY).await;
        }
    }

    /// Repeatedly opens watches without a start revision, as live configs do, until `until` provides
    /// the final revision.
    pub async fn watch_new_changes(
        mut self,
        mut choose: impl FnMut(&[Target]) -> Target,
        mut until: tokio::sync::watch::Receiver<Option<u64>>,
    ) {
        while until.borrow_and_update().is_none() {
            self.watch = self.client.recorder.process();
            self.delivered_revision = 0;
            let target = choose(&self.client.targets());
            self.watch_node(target, None, &mut until).await;
            sleep(REOPEN_DELAY).await;
        }
    }

    /// Watches for changes until the final revision from `until` is delivered, or the catch-up
    /// timeout expires.
    pub async fn run(
        mut self,
        mut choose: impl FnMut(&[Target]) -> Target,
        mut until: tokio::sync::watch::Receiver<Option<u64>>,
        catch_up_timeout: Duration,
    ) {
        let mut deadline = None;
        loop {
            let goal = *until.borrow_and_update();
            if let Some(goal) = goal {
                let deadline = *deadline.get_or_insert_with(|| Instant::now() + catch_up_timeout);
                let caught_up = self.delivered_revision >= goal;
                if caught_up || Instant::now() >= deadline {
                    self.end(goal, caught_up);
                    return;
                }
            }
            let target = choose(&self.client.targets());
            self.watch_node(target, Some(self.delivered_revision + 1), &mut until).await;
            sleep(RETRY_DELAY).await;
        }
    }

    /// Reads from one node until the stream breaks or the final revision is delivered. Without
    /// `from_revision`, also stops at the first change, which shows any gap after the first bookmark.
    async fn watch_node(
        &mut self,
        target: Target,
        from_revision: Option<u64>,
        until: &mut tokio::sync::watch::Receiver<Option<u64>>,
    ) {
        let invoked = self.client.recorder.now();
        let Ok(channel) = self.client.channel(target).await else { return };
        let from = from_revision.unwrap_or(0);
        let request = v1::WatchRequest {
            namespace: self.scope.prefix.trim_end_matches('/').to_owned(),
            environment: self.scope.environment.clone().unwrap_or_default(),
            from_revision: from,
            ..v1::WatchRequest::default()
        };
        let name = history::request(self.client.recorder.operation(), 0);
        let request = self.client.context(name).wrap(request);
        let mut stub = super::calls::config(channel);
        let stream = match timeout(OPEN_TIMEOUT, stub.watch(request)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(status)) => return self.handle_error(target, from, invoked, &status),
            Err(_) => {
                self.client.channels.remove(&target.id);
                return;
            }
        };
        let call = Call::WatchOpen { watch: self.watch, scope: self.scope.clone(), from_revision };
        self.record(target.id, call, invoked, None, None);
        let mut stream = stream.into_inner();
        let mut silent_until = Instant::now() + SILENCE_MAX;
        let reopen_at = Instant::now() + STREAM_MAX;
        loop {
            let invoked = self.client.recorder.now();
            let goal = *until.borrow_and_update();
            if goal.is_some_and(|goal| self.delivered_revision >= goal) {
                return;
            }
            let message = tokio::select! {
                () = sleep_until(reopen_at) => return,
                message = timeout_at(silent_until, stream.message()) => message,
                changed = until.changed() => {
                    if changed.is_err() { return; }
                    continue;
                }
            };
            let message = match message {
                Ok(Ok(Some(message))) => message,
                Ok(Err(status)) => {
                    return self.handle_error(
                        target,
                        self.delivered_revision + 1,
                        invoked,
                        &status,
                    );
                }
                Ok(Ok(None)) | Err(_) => {
                    self.client.channels.remove(&target.id);
                    return;
                }
            };
            silent_until = Instant::now() + SILENCE_MAX;
            let has_changes = !message.events.is_empty();
            let Ok(mut reply) = events(message) else { return };
            self.client.recorder.vault().redact(&mut reply, false);
            if let Reply::Events { revision, .. } = &reply {
                self.delivered_revision = self.delivered_revision.max(*revision);
            }
            let call = Call::WatchBatch { watch: self.watch };
            self.record(target.id, call, invoked, Some(reply), None);
            if from_revision.is_none() && has_changes {
                return;
            }
        }
    }

    /// Handles a stream error. If the next revision was compacted, starts a new watch. The caller
    /// decides at the end of the run whether the compaction was justified.
    fn handle_error(&mut self, target: Target, from: u64, invoked: u64, status: &Status) {
        self.client.channels.remove(&target.id);
        let Some(info) = status.get_details_error_info() else { return };
        let oldest = info.metadata.get("oldest_revision").and_then(|text| text.parse::<u64>().ok());
        if let Some(oldest) = oldest.filter(|_| info.reason == REVISION_COMPACTED) {
            self.client.recorder.note_compacted();
            let (watch, scope) = (self.watch, self.scope.clone());
            let call = Call::WatchOpen { watch, scope, from_revision: Some(from) };
            let reply = Some(Reply::Compacted { oldest_revision: oldest });
            self.record(target.id, call, invoked, reply, Some(info.reason));
            self.watch = self.client.recorder.process();
            self.delivered_revision = self.delivered_revision.max(oldest.saturating_sub(1));
        }
    }

    fn end(&self, up_to: u64, caught_up: bool) {
        let error = (!caught_up)
            .then(|| format!("no events received after revision {}", self.delivered_revision));
        let call = Call::WatchEnd { watch: self.watch, up_to };
        self.record(0, call, self.client.recorder.now(), None, error);
    }
}

fn events(message: v1::WatchResponse) -> Result<Reply, Status> {
    let events = message.events.into_iter().map(|event| {
        let entry = event.entry.ok_or_else(|| Status::internal("event is missing the entry"))?;
        convert::keyed(entry)
    });
    Ok(Reply::Events { revision: message.revision, events: events.collect::<Result<_, _>>()? })
}

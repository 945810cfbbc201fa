//! Keeps a live config up to date. A background task watches the namespace until the last handle is
//! dropped.
//!
//! Watch events are applied incrementally. The full namespace is only fetched at startup, after a
//! gap in the watch, or when the events alone can't determine the new values.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::changes::relevant;
use super::reader::Reader;
use super::refresh::Moment;
use super::state::{Resolution, State, report};
use super::{Problem, Source};
use crate::error::{Error, Rejection};
use crate::namespace::Freshness;
use crate::report::Reporter;
use crate::retry::{LONG_BACKOFF_MAX, backoff_within};
use crate::v1::WatchResponse;
use crate::watch::Watch;

/// How long to back off after the token is rejected. Nodes ban an address after ten authentication
/// failures in a minute.
const TOKEN_BACKOFF: Duration = Duration::from_secs(60);

/// Maximum number of revisions to coalesce into a single update.
const BATCH_MAX: usize = 100;

pub(super) struct Updater<T> {
    pub(super) reader: Reader,
    pub(super) state: watch::Sender<State<T>>,
    pub(super) reporter: Option<Reporter>,
}

/// The task's next step.
#[derive(Clone)]
pub(super) enum Next {
    /// Reload at revision `at_least` or later. If `newest` is set, use a linearizable read and
    /// accept any revision, since a restored cluster may have a lower one.
    Resolve { at_least: u64, newest: bool },
    /// Watch for changes after revision `after`. `values` holds the cluster's values at that
    /// revision, if known.
    Watch { after: u64, values: Option<Arc<Resolution>> },
}

/// The values that an [`Updater`] keeps up to date: one namespace, or many tenants.
pub(super) trait Subscriber: Send + Sync + 'static {
    type Value: DeserializeOwned + Send + Sync + 'static;

    fn updater(&self) -> &Updater<Self::Value>;

    /// Reloads all values, without retries if `once` is set.
    fn reload(
        &self,
        freshness: Freshness,
        once: bool,
    ) -> impl Future<Output = Result<Next, Error>> + Send;

    fn apply(
        &self,
        changes: &[WatchResponse],
        values: Option<Arc<Resolution>>,
    ) -> impl Future<Output = Next> + Send;

    /// Called at startup and after each step.
    fn update_report(&self);

    /// Runs alongside the watch and never returns.
    fn background(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

impl<T: DeserializeOwned + Send + Sync + 'static> Subscriber for Updater<T> {
    type Value = T;

    fn updater(&self) -> &Self {
        self
    }

    async fn reload(&self, freshness: Freshness, once: bool) -> Result<Next, Error> {
        let current = Arc::clone(&self.state.borrow().resolution);
        if !self.reader.clock.refresh.has_waiters() {
            tokio::time::sleep(current.resolved.spread()).await;
        }
        let latest = self.reader.resolve(freshness, once, Some(&current)).await?;
        let revision = latest.resolved.revision;
        if let Some(at_least) = freshness.min_revision.filter(|at_least| revision < *at_least) {
            return Err(Error::NotSent {
                reason: format!("node returned revision {revision}, expected at least {at_least}"),
            });
        }
        Ok(self.update(latest, Vec::new()).await)
    }

    async fn apply(&self, changes: &[WatchResponse], values: Option<Arc<Resolution>>) -> Next {
        let environment = self.reader.namespace.environment;
        let mut states: Vec<Resolution> = Vec::new();
        for change in changes {
            let before = states.last().or(values.as_deref());
            let Some(after) = before.and_then(|state| state.after(change, environment)) else {
                break;
            };
            states.push(after);
        }
        let is_complete = states.len() == changes.len();
        if let Some(newest) = states.pop_if(|_| is_complete) {
            return self.update(newest, states).await;
        }
        self.publish_last_valid(states).await;
        let revision = changes.last().map_or(0, |change| change.revision);
        Next::Resolve { at_least: revision, newest: false }
    }

    fn update_report(&self) {
        if let Some(reporter) = &self.reporter {
            self.state.borrow().update_report(reporter);
        }
    }
}

impl<T: DeserializeOwned> Updater<T> {
    pub(super) async fn run(&self, subscriber: &impl Subscriber, next: Next) {
        let report = async {
            if let Some(reporter) = &self.reporter {
                reporter.run().await;
            }
        };
        tokio::join!(self.follow(subscriber, next), report, subscriber.background());
    }

    async fn follow(&self, subscriber: &impl Subscriber, mut next: Next) {
        let client = &self.reader.namespace.client;
        let refresh = &self.reader.clock.refresh;
        let mut watch = None;
        let mut failures: u32 = 0;
        let mut failed_at = Instant::now();
        loop {
            subscriber.update_report();
            // Reset the backoff based on time rather than on success, because some requests may
            // keep failing while others succeed.
            if failed_at.elapsed() > LONG_BACKOFF_MAX * 2 {
                failures = 0;
            }
            let token = client.credential();
            let result = match next.clone() {
                Next::Resolve { at_least, newest } => {
                    // Alternate between read modes. Without a leader, any node that has reached the
                    // cached revision is good enough.
                    let retry = Next::Resolve { at_least, newest: !newest };
                    let result = self.catch_up(subscriber, at_least, newest, failures > 0).await;
                    result.map_err(|error| (error, retry))
                }
                Next::Watch { after, values } => {
                    let open = watch.get_or_insert_with(|| self.reader.watch(after));
                    let changes = tokio::select! {
                        changes = self.next_changes(open, after) => changes,
                        () = refresh.requested.notified() => {
                            // The watch may not have survived a freeze.
                            (watch, next) = (None, Next::Resolve { at_least: after, newest: true });
                            continue;
                        }
                    };
                    match changes {
                        Ok(changes) => Ok(subscriber.apply(&changes, values).await),
                        Err(error) => {
                            watch = None;
                            let newest = is_gap(&error);
                            Err((error, Next::Resolve { at_least: after, newest }))
                        }
                    }
                }
            };
            match result {
                Ok(step) => next = step,
                Err((error, step)) => {
                    let is_unauthenticated =
                        error.rejection().is_some_and(Rejection::is_unauthenticated);
                    if !is_gap(&error) {
                        self.report_link(error);
                    }
                    if is_unauthenticated {
                        client.wait_for_new_token(token.as_ref(), TOKEN_BACKOFF).await;
                    } else {
                        // Retry sooner for a caller that is waiting.
                        let exponent =
                            if refresh.has_waiters() { failures.min(3) } else { failures };
                        let backoff = backoff_within(exponent, LONG_BACKOFF_MAX);
                        tokio::time::timeout(backoff, refresh.requested.notified()).await.ok();
                    }
                    failures = failures.saturating_add(1);
                    failed_at = Instant::now();
                    next = step;
                }
            }
        }
    }

    /// Reloads all values.
    async fn catch_up(
        &self,
        subscriber: &impl Subscriber,
        at_least: u64,
        newest: bool,
        once: bool,
    ) -> Result<Next, Error> {
        let freshness = if newest {
            Freshness { linearizable: Some(true), ..Freshness::default() }
        } else {
            Freshness { min_revision: Some(at_least), ..self.reader.namespace.freshness }
        };
        let started_at = Moment::now();
        let next = subscriber.reload(freshness, once).await?;
        self.reader.clock.refresh.record_load(newest.then_some(started_at));
        Ok(next)
    }

    /// Publishes new values, unless they fail to deserialize or come from a different, empty
    /// cluster. `skipped` contains the earlier states from the same batch.
    async fn update(&self, latest: Resolution, skipped: Vec<Resolution>) -> Next {
        let revision = latest.resolved.revision;
        let (current, source) = {
            let state = self.state.borrow();
            (Arc::clone(&state.resolution), state.source)
        };
        if current.is_lost_in(&latest) {
            self.report_values(Problem { error: latest.lost(), revision: 0 }, &latest);
            return Next::Watch { after: revision, values: None };
        }
        let latest = Arc::new(latest);
        let next = Next::Watch { after: revision, values: Some(Arc::clone(&latest)) };
        if source == Source::Node && current.is_identical(&latest) {
            let cache_problem = if current.cluster == latest.cluster {
                self.state.borrow().cache_problem.clone()
            } else {
                self.save(&latest).await
            };
            // Only notify waiters if a problem was cleared.
            self.state.send_if_modified(|state| {
                state.resolution = latest;
                state.cache_problem = cache_problem;
                state.problem.take().is_some() | state.link_problem.take().is_some()
            });
            return next;
        }
        match self.read(Arc::clone(&latest)) {
            Ok(fresh) => self.publish(fresh).await,
            Err(error) => {
                self.publish_last_valid(skipped).await;
                self.report_values(Problem { error, revision }, &latest);
            }
        }
        next
    }

    /// Publishes the latest state that deserializes, so that an invalid value doesn't block earlier
    /// changes such as a rollback.
    async fn publish_last_valid(&self, states: Vec<Resolution>) {
        let valid = states.into_iter().rev().find_map(|state| self.read(Arc::new(state)).ok());
        if let Some(valid) = valid {
            self.publish(valid).await;
        }
    }

    fn read(&self, values: Arc<Resolution>) -> Result<State<T>, Error> {
        let before = Arc::clone(&self.state.borrow().rollouts);
        State::after(Some(&before), values, Source::Node)
    }

    async fn publish(&self, fresh: State<T>) {
        let cache_problem = self.save(&fresh.resolution).await;
        let mut other = State { cache_problem, ..fresh };
        let is_new = {
            let state = self.state.borrow();
            state.source != Source::Node || !state.resolution.has_same_values(&other.resolution)
        };
        if is_new {
            let revision = other.resolution.resolved.revision;
            tracing::info!(revision, "live config updated");
        }
        // Don't notify waiters if only the versions changed.
        self.state.send_if_modified(|state| {
            // Swap so that the old state is dropped after the lock is released.
            std::mem::swap(state, &mut other);
            is_new || other.problem.is_some() || other.link_problem.is_some()
        });
    }

    /// Writes the cache file and returns any error. A foreign file is never written, so its
    /// original error is preserved.
    async fn save(&self, values: &Arc<Resolution>) -> Option<Error> {
        match &self.reader.file {
            Some(_) => self.reader.save(values).await,
            None => self.state.borrow().cache_problem.clone(),
        }
    }

    /// Waits for the next relevant revision, then drains any others already received so that a
    /// burst is published as one update.
    async fn next_changes(
        &self,
        watch: &mut Watch,
        after: u64,
    ) -> Result<Vec<WatchResponse>, Error> {
        let mut changes: Vec<WatchResponse> = Vec::new();
        while changes.len() < BATCH_MAX {
            let item = if changes.is_empty() {
                watch.next().await
            } else {
                match tokio::time::timeout(Duration::ZERO, watch.next()).await {
                    Ok(item) => item,
                    Err(_) => break,
                }
            };
            match item {
                Some(Ok(response)) => {
                    self.on_response(&response);
                    let environment = self.reader.namespace.environment;
                    if response.revision > after
                        && relevant(&response, environment).next().is_some()
                    {
                        changes.push(response);
                    }
                }
                // The watch reconnects automatically.
                Some(Err(error)) if error.is_outage() => self.report_link(error),
                Some(Err(error)) => return Err(error),
                None => return Err(Error::Stopped { what: "the watch" }),
            }
        }
        Ok(changes)
    }

    /// Records that a node has responded.
    fn on_response(&self, response: &WatchResponse) {
        if let Some(reporter) = &self.reporter {
            reporter.hear(response);
        }
        self.reader.clock.record_contact(0);
        self.reader.clock.refresh.record_watch_message();
        self.state.send_if_modified(|state| state.link_problem.take().is_some());
    }

    fn report_link(&self, error: Error) {
        report(&self.state, |state| &mut state.link_problem, Problem { error, revision: 0 });
    }

    fn report_values(&self, problem: Problem, rejected: &Resolution) {
        let last_valid = Arc::clone(&self.state.borrow().rollouts);
        let candidate_error = last_valid.rejected_in(&rejected.resolved);
        self.state.send_if_modified(|state| {
            state.candidate_error = candidate_error;
            false
        });
        report(&self.state, |state| &mut state.problem, problem);
    }
}

/// Returns whether the watch missed changes and could not resume.
pub(super) fn is_gap(error: &Error) -> bool {
    error.rejection().is_some_and(|rejection| rejection.code == "REVISION_COMPACTED")
}

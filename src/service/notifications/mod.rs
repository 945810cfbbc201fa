//! Sends a webhook notification for each step of a proposal.
//!
//! The change log is the queue, so writes never wait for the receiver. The leader reads the log,
//! sends the events in order, and replicates its position (`Meta::notify_from`). The next leader
//! continues from there. If leadership changes between a delivery and that update, the event is sent
//! again with the same ID.

mod event;
mod message;
mod webhook;

use std::collections::VecDeque;
use std::time::Duration;

use llm_config_domain::{Command, Feature, Operation, query};
use llm_config_replica::{Role, wall_clock_ms};
use tokio_util::sync::CancellationToken;

use crate::Service;
use crate::error::Result;
use crate::util::ticks::next_round;
use event::Event;

pub use webhook::Webhook;

/// Slack accepts about one message per second.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Older events are dropped, which bounds both the retries and the backlog after an outage.
const AGE_MS_MAX: u64 = 3_600_000;

/// The state of deliveries on this node.
pub struct Notifier {
    webhook: Webhook,
    /// When notifications are first enabled, events before this time are skipped.
    started_at_ms: u64,
    /// The first revision that hasn't been read.
    next_revision: u64,
    /// The undelivered events from one page of the change log.
    queue: VecDeque<Event>,
    backoff: Duration,
}

impl Notifier {
    pub fn new(webhook: Webhook) -> Self {
        Self {
            webhook,
            started_at_ms: wall_clock_ms(),
            next_revision: 0,
            queue: VecDeque::new(),
            backoff: Duration::ZERO,
        }
    }

    pub async fn run(mut self, service: Service, closing: CancellationToken) {
        let mut delay = ROUND_INTERVAL;
        while next_round(delay, &closing).await {
            let round = self.run_round(&service, wall_clock_ms());
            let Some(result) = closing.run_until_cancelled(round).await else { return };
            delay = result.unwrap_or_else(|error| {
                tracing::warn!(reason = %error, "failed to process notifications; retrying");
                ROUND_INTERVAL
            });
        }
    }

    /// Makes at most one delivery attempt, and returns the delay until the next round.
    pub async fn run_round(&mut self, service: &Service, now_ms: u64) -> Result<Duration> {
        let replica = service.replica();
        let is_idle = self.queue.is_empty() && self.next_revision > replica.applied_revision();
        if is_idle || !replica.ready() || replica.status().role != Role::Leader {
            return Ok(ROUND_INTERVAL);
        }
        // A new or deposed leader may not have applied the latest position yet.
        service.catch_up(service.deadline(None)).await?;
        let meta = query::meta(&replica.view())?;
        if !meta.supports(Feature::Notifications) {
            return Ok(ROUND_INTERVAL);
        }
        self.queue.retain(|event| event.revision >= meta.notify_from);
        if self.queue.is_empty() {
            // The cluster that a backup came from has already sent the events in that backup.
            let from = self.next_revision.max(meta.notify_from).max(meta.restored_revision + 1);
            let read = move |view: &_, _| event::read_page(view, from);
            (self.queue, self.next_revision) = service.on_view(&service.as_system(), read).await?;
            self.queue.retain(|event| meta.notify_from > 0 || event.time_ms >= self.started_at_ms);
        }
        if self.queue.is_empty() && self.next_revision <= meta.revision {
            return Ok(Duration::ZERO);
        }
        let position = self.position();
        if meta.notify_from == 0 {
            self.record_position(service).await;
        }
        self.drop_expired(service, now_ms);
        let delay = self.deliver_next(service).await;
        if self.position() > position {
            self.record_position(service).await;
        }
        Ok(delay)
    }

    /// Replicates the position. Deliveries continue if this fails, for example on a full disk.
    async fn record_position(&self, service: &Service) {
        if let Err(error) = service.submit(&service.as_system(), self.advance()).await {
            tracing::warn!(reason = %error, "failed to record the delivered notifications");
        }
    }

    /// Returns the first revision that may have undelivered events.
    fn position(&self) -> u64 {
        self.queue.front().map_or(self.next_revision, |event| event.revision)
    }

    fn advance(&self) -> Command {
        Command::new("system", Operation::AdvanceNotifications(self.position()))
    }

    fn drop_expired(&mut self, service: &Service, now_ms: u64) {
        let queued = self.queue.len();
        self.queue.retain(|event| now_ms.saturating_sub(event.time_ms) <= AGE_MS_MAX);
        let count = queued - self.queue.len();
        if count > 0 {
            service.metrics().webhook.dropped.inc_by(count as u64);
            tracing::warn!(count, "dropping notifications that were not delivered within an hour");
        }
    }

    async fn deliver_next(&mut self, service: &Service) -> Duration {
        let Some(event) = self.queue.front() else { return ROUND_INTERVAL };
        let metrics = &service.metrics().webhook;
        match self.webhook.send(event).await {
            Ok(()) => metrics.delivered.inc(),
            Err(failure) => {
                metrics.failed.inc();
                let retrying = failure.retry_after.is_some();
                tracing::warn!(
                    id = event.id,
                    retrying,
                    reason = failure.reason,
                    "failed to send a webhook notification"
                );
                if let Some(retry_after) = failure.retry_after {
                    self.backoff =
                        retry_after.max(self.backoff * 2).clamp(ROUND_INTERVAL, BACKOFF_MAX);
                    return self.backoff;
                }
                metrics.dropped.inc();
            }
        }
        self.queue.pop_front();
        self.backoff = Duration::ZERO;
        ROUND_INTERVAL
    }
}

//! Sends webhook notifications for the steps of proposals, and for selected audit events.
//!
//! The change log and the audit log are the queues, so writes never wait for the receiver. The leader
//! reads each log, sends its events (see [`queue`] for the order), and replicates its position. The
//! next leader continues from there. If leadership changes between a delivery and that update, the
//! event is sent again. Its ID is the same, unless the new leader merges it differently.

mod audited;
mod event;
mod feed;
mod message;
mod queue;
mod webhook;

use std::time::{Duration, Instant};

use llm_config_domain::query;
use llm_config_replica::Role;
use tokio_util::sync::CancellationToken;

use crate::Service;
use crate::error::Result;
use crate::settings::WebhookEvents;
use crate::util::clock::time_at;
use crate::util::ticks::next_round;
use feed::{Feed, Log};

pub use webhook::Webhook;

/// Slack accepts about one message per second.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Older events are dropped unless the receiver is working through them. This bounds both the retries
/// and the backlog after an outage.
const AGE_MS_MAX: u64 = 3_600_000;

/// The state of deliveries on this node.
pub struct Notifier {
    webhook: Webhook,
    /// When notifications are first enabled, events before this time are skipped.
    started_at: Instant,
    feeds: Vec<Feed>,
    backoff: Duration,
    /// When the receiver last accepted an event.
    delivered_at_ms: Option<u64>,
}

impl Notifier {
    /// Returns a notifier for proposals only.
    pub fn new(webhook: Webhook) -> Self {
        Self::with_events(webhook, &[WebhookEvents::Proposals])
    }

    pub fn with_events(webhook: Webhook, groups: &[WebhookEvents]) -> Self {
        let is_proposals = |group: &WebhookEvents| *group == WebhookEvents::Proposals;
        let changes = groups.iter().any(is_proposals).then_some(Log::Changes);
        let audit = (!groups.iter().all(is_proposals)).then(|| Log::Audit(groups.to_vec()));
        let feeds = changes.into_iter().chain(audit).map(Feed::new).collect();
        Self {
            webhook,
            started_at: Instant::now(),
            feeds,
            backoff: Duration::ZERO,
            delivered_at_ms: None,
        }
    }

    pub async fn run(mut self, service: Service, closing: CancellationToken) {
        let mut delay = ROUND_INTERVAL;
        while next_round(delay, &closing).await {
            let round = self.run_round(&service, service.now_ms());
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
        if !replica.ready() || replica.status().role != Role::Leader {
            return Ok(ROUND_INTERVAL);
        }
        let meta = query::meta(&replica.view())?;
        if self.feeds.iter().all(|feed| feed.queue.is_empty() && !feed.has_unread(&meta)) {
            return Ok(ROUND_INTERVAL);
        }
        // A new or deposed leader may not have applied the latest position yet.
        service.catch_up(service.deadline(None)).await?;
        let meta = query::meta(&replica.view())?;
        let started_at_ms = time_at(self.started_at, service.now_ms());
        let is_delivering = self.delivered_at_ms.is_some_and(|at_ms| {
            Duration::from_millis(now_ms.saturating_sub(at_ms)) <= BACKOFF_MAX
        });
        for feed in &mut self.feeds {
            let overflowed = feed.fill(service, &meta, started_at_ms).await?;
            let position = feed.position();
            let is_skipping = feed.queue.is_empty() && feed.has_unread(&meta);
            count_dropped(
                service,
                overflowed,
                "dropping notifications that don't fit into the queue",
            );
            if !is_delivering {
                let expired = feed.queue.expire(now_ms.saturating_sub(AGE_MS_MAX));
                count_dropped(
                    service,
                    expired,
                    "dropping notifications that were not delivered within an hour",
                );
            }
            if !is_skipping && (feed.recorded(&meta) == 0 || feed.position() > position) {
                feed.record_position(service).await;
            }
        }
        let Some((feed, index)) = self.next_event() else {
            let has_unread = self.feeds.iter().any(|feed| feed.has_unread(&meta));
            return Ok(if has_unread { Duration::ZERO } else { ROUND_INTERVAL });
        };
        let position = self.feeds[feed].position();
        let delay = self.deliver(service, feed, index, now_ms).await;
        if self.feeds[feed].position() > position {
            self.feeds[feed].record_position(service).await;
        }
        Ok(delay)
    }

    /// Returns the feed of the event to send, and the event's index in its queue.
    fn next_event(&self) -> Option<(usize, usize)> {
        let has_backlog = self.feeds.iter().any(|feed| feed.queue.has_backlog());
        let candidates = self.feeds.iter().enumerate().filter_map(|(number, feed)| {
            let (index, event) = feed.queue.next(has_backlog)?;
            let can_wait = has_backlog && event.is_routine();
            Some((can_wait, event.time_ms, number, index))
        });
        candidates.min().map(|(_, _, number, index)| (number, index))
    }

    /// Makes one attempt, and returns the delay until the next one.
    async fn deliver(
        &mut self,
        service: &Service,
        feed: usize,
        index: usize,
        now_ms: u64,
    ) -> Duration {
        let queue = &mut self.feeds[feed].queue;
        let Some(event) = queue.attempt(index) else { return ROUND_INTERVAL };
        let metrics = &service.metrics().webhook;
        match self.webhook.send(event, service.now_ms()).await {
            Ok(()) => {
                metrics.delivered.inc();
                self.delivered_at_ms = Some(now_ms);
            }
            Err(failure) => {
                metrics.failed.inc();
                let retrying = failure.retry_after.is_some();
                tracing::warn!(
                    id = event.id(),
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
        queue.remove(index);
        self.backoff = Duration::ZERO;
        ROUND_INTERVAL
    }
}

fn count_dropped(service: &Service, count: usize, message: &str) {
    if count > 0 {
        service.metrics().webhook.dropped.inc_by(count as u64);
        tracing::warn!(count, "{message}");
    }
}

//! Reads the undelivered events of one log, and replicates how far their delivery has come.

use llm_config_domain::{Command, Meta, Operation};

use super::queue::Queue;
use super::{AGE_MS_MAX, audited, event};
use crate::Service;
use crate::error::Result;
use crate::settings::WebhookEvents;

/// Bounds the time between two deliveries while the feed catches up with its log.
const PAGES_PER_ROUND: usize = 256;

#[derive(Clone)]
pub(super) enum Log {
    /// The change log, which has the steps of proposals.
    Changes,
    /// The audit log, from which these groups of events are sent.
    Audit(Vec<WebhookEvents>),
}

pub(super) struct Feed {
    log: Log,
    /// The first position that hasn't been read.
    next: u64,
    pub(super) queue: Queue,
}

impl Feed {
    pub(super) fn new(log: Log) -> Self {
        Self { log, next: 0, queue: Queue::default() }
    }

    /// Returns the replicated position, which is 0 until the feed is first enabled.
    pub(super) fn recorded(&self, meta: &Meta) -> u64 {
        match self.log {
            Log::Changes => meta.notify_from,
            Log::Audit(_) => meta.notify_audit_from,
        }
    }

    /// Returns whether the log continues after the pages that were read.
    pub(super) fn has_unread(&self, meta: &Meta) -> bool {
        match self.log {
            Log::Changes => self.next <= meta.revision,
            Log::Audit(_) => self.next < meta.audit.next,
        }
    }

    /// Returns the first position that may have undelivered events.
    pub(super) fn position(&self) -> u64 {
        self.queue.position().unwrap_or(self.next)
    }

    /// Reads the rest of the log, because an urgent event can follow any number of others. A new feed
    /// skips the events before `started_at_ms`. Returns the number of events that the queue dropped.
    pub(super) async fn fill(
        &mut self,
        service: &Service,
        meta: &Meta,
        started_at_ms: u64,
    ) -> Result<usize> {
        let recorded = self.recorded(meta);
        // Another leader has continued, possibly into the middle of a merged event.
        if recorded > self.position() {
            self.queue = Queue::default();
            self.next = recorded;
        }
        let mut dropped = 0;
        for _ in 0..PAGES_PER_ROUND {
            let log = self.log.clone();
            let from = self.next;
            let restored = meta.restored_revision;
            let read = move |view: &_, _| match log {
                // The cluster that a backup came from has already sent the events in that backup.
                Log::Changes => event::read_page(view, from.max(restored + 1)),
                Log::Audit(groups) => audited::read_page(
                    view,
                    from,
                    started_at_ms.saturating_sub(AGE_MS_MAX),
                    &groups,
                ),
            };
            let (mut events, next) = service.on_view(&service.as_system(), read).await?;
            self.next = next;
            events.retain(|event| recorded > 0 || event.time_ms >= started_at_ms);
            if !events.is_empty() {
                dropped += self.queue.extend(events);
            }
            if !self.has_unread(meta) {
                break;
            }
        }
        Ok(dropped)
    }

    /// Replicates the position. Deliveries continue if this fails, for example on a full disk.
    pub(super) async fn record_position(&self, service: &Service) {
        let operation = match self.log {
            Log::Changes => Operation::AdvanceNotifications(self.position()),
            Log::Audit(_) => Operation::AdvanceAuditNotifications(self.position()),
        };
        if let Err(error) =
            service.submit(&service.as_system(), Command::new("system", operation).into()).await
        {
            tracing::warn!(reason = %error, "failed to record the delivered notifications");
        }
    }
}

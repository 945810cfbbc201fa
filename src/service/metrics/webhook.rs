//! Metrics for proposal notifications.

use prometheus::{IntCounter, Registry};

use super::counters;

pub(crate) struct WebhookMetrics {
    pub(crate) delivered: IntCounter,
    pub(crate) failed: IntCounter,
    pub(crate) dropped: IntCounter,
}

impl WebhookMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let results = counters(registry, "webhook_notifications_total", &["result"]);
        let [delivered, failed, dropped] =
            ["delivered", "failed", "dropped"].map(|result| results.with_label_values(&[result]));
        Self { delivered, failed, dropped }
    }
}

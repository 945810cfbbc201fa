//! Measures how long the disk has been unresponsive, and stops the node if that lasts.

use std::time::Duration;

use crate::node::Node;
use crate::storage::hang::{HANG_TIMEOUT, ROUND, Rounds, hang_error};

/// Monitors the disk until the node stops.
pub(crate) async fn watch(node: &Node) {
    let mut log = Rounds::default();
    let mut state = Rounds::default();
    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut hung_for: Option<Duration> = None;
    loop {
        rounds.tick().await;
        let age = log.next(&node.log.stats().pending).max(state.next(&node.local.state.pending));
        node.disk_wait.set(age);
        if age >= HANG_TIMEOUT {
            node.local.fail(hang_error(node.directory.root(), age));
            return std::future::pending().await;
        }
        let previous = std::mem::replace(&mut hung_for, node.hung_disk());
        match (previous, hung_for) {
            (None, Some(waited)) => tracing::error!(?waited, "disk is not responding"),
            (Some(waited), None) => tracing::info!(?waited, "disk is responding again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }
}

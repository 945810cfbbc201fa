//! Cluster time for the parts of the service that are created before the replica.

use std::sync::OnceLock;
use std::time::Instant;

use llm_config_replica::ClusterClock;

/// A slot for the replica's clock, which `Service::new` fills.
#[derive(Default)]
pub(crate) struct Clock(OnceLock<ClusterClock>);

impl Clock {
    pub(crate) fn attach(&self, clock: &ClusterClock) {
        self.0.get_or_init(|| clock.clone());
    }

    /// Returns the cluster time in milliseconds since the Unix epoch.
    #[expect(
        clippy::disallowed_methods,
        reason = "there is no cluster time before the replica starts"
    )]
    pub(crate) fn now_ms(&self) -> u64 {
        match self.0.get() {
            Some(clock) => clock.now_ms(),
            None => llm_config_replica::wall_clock_ms(),
        }
    }
}

/// Returns the cluster time at an earlier `instant`, if the cluster time is now `now_ms`.
pub(crate) fn time_at(instant: Instant, now_ms: u64) -> u64 {
    let elapsed_ms = u64::try_from(instant.elapsed().as_millis()).unwrap_or(u64::MAX);
    now_ms.saturating_sub(elapsed_ms)
}

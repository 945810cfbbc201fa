//! Timer coalescing for periodic work. Waking an idle node costs several times as much as handling
//! a bookmark or a report, so client timers are aligned to a shared tick.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

const TICK: Duration = Duration::from_millis(500);

static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Shortens a delay so that it ends on a tick. Delays shorter than four ticks are left unchanged.
pub(crate) fn to_tick(now: Instant, pause: Duration) -> Duration {
    if pause < TICK * 4 {
        return pause;
    }
    let late_ns = (now + pause).saturating_duration_since(*FIRST).as_nanos() % TICK.as_nanos();
    pause - Duration::from_nanos(u64::try_from(late_ns).unwrap_or(0))
}

/// Sleeps between iterations of a background task. Returns false as soon as the node starts
/// shutting down.
pub async fn next_round(pause: Duration, closing: &CancellationToken) -> bool {
    closing.run_until_cancelled(tokio::time::sleep(pause)).await.is_some()
}

pub fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aligns_delays_to_tick() {
        let ends = [1, 250, 499].map(|ms| {
            let now = *FIRST + Duration::from_millis(ms);
            now + to_tick(now, TICK * 10)
        });
        assert_eq!(ends, [*FIRST + TICK * 10; 3]);
        assert_eq!(to_tick(*FIRST + TICK / 2, TICK), TICK);
    }
}

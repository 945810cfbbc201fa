//! Measures the CPU time that one server spends on an operation.

use std::time::{Duration, Instant};

use crate::process::{cpu_ms, is_busy};
use crate::report::median;

const QUIET_POLL: Duration = Duration::from_millis(1);
const QUIET_TIMEOUT: Duration = Duration::from_secs(5);
/// Idle cost is not extrapolated beyond this window, because that would multiply any background work
/// that starts in it.
const IDLE_WINDOW_MAX: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, Default)]
pub struct Sample {
    /// CPU milliseconds, unless the benchmark states another unit.
    pub cost: f64,
    /// The cost of an idle period of the same length, up to [`IDLE_WINDOW_MAX`].
    pub idle: f64,
    pub response_bytes: f64,
}

impl Sample {
    pub fn of(cost: f64) -> Self {
        Self { cost, ..Self::default() }
    }

    /// Returns the medians, with the idle cost subtracted.
    pub fn summarize(samples: &[Self]) -> Self {
        let field = |get: fn(&Self) -> f64| median(samples.iter().map(get).collect());
        let cost = field(|sample| sample.cost).zip(field(|sample| sample.idle));
        Self {
            response_bytes: field(|sample| sample.response_bytes).unwrap_or_default(),
            ..Self::of(cost.map_or(f64::NAN, |(cost, idle)| cost - idle))
        }
    }
}

/// Runs an operation `calls` times and returns the average. Each call returns its response size.
pub async fn sample(
    pid: i32,
    calls: u32,
    mut operation: impl AsyncFnMut() -> anyhow::Result<usize>,
) -> anyhow::Result<Sample> {
    let (before, started_at) = (quiet_cpu_ms(pid).await?, Instant::now());
    let mut bytes = 0;
    for _ in 0..calls {
        bytes += operation().await?;
    }
    let (after, elapsed) = (quiet_cpu_ms(pid).await?, started_at.elapsed());
    let window = elapsed.min(IDLE_WINDOW_MAX);
    let idle = cpu_percent(&[pid], window).await? / 100.0 * millis(window);
    let [cost, idle, response_bytes] =
        [after - before, idle, bytes as f64].map(|total| total / f64::from(calls));
    Ok(Sample { cost, idle, response_bytes })
}

/// Reads the CPU clock once all threads are asleep. This includes work that follows the response,
/// such as waking watchers.
pub async fn quiet_cpu_ms(pid: i32) -> anyhow::Result<f64> {
    let started_at = Instant::now();
    loop {
        let cpu = cpu_ms(&[pid])?;
        if !is_busy(pid)? && cpu_ms(&[pid])? == cpu || started_at.elapsed() > QUIET_TIMEOUT {
            return Ok(cpu);
        }
        tokio::time::sleep(QUIET_POLL).await;
    }
}

/// Waits for `window` and returns the CPU usage during that time, as a percentage of one core.
pub async fn cpu_percent(pids: &[i32], window: Duration) -> anyhow::Result<f64> {
    let (before, started_at) = (cpu_ms(pids)?, Instant::now());
    tokio::time::sleep(window).await;
    Ok((cpu_ms(pids)? - before) / millis(started_at.elapsed()) * 100.0)
}

pub fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_bursts_and_subtracts_idle_time() {
        let samples = [(3.0, 1.0), (90.0, 1.0), (3.0, 70.0)];
        let samples = samples.map(|(cost, idle)| Sample { idle, ..Sample::of(cost) });
        assert_eq!(Sample::summarize(&samples).cost, 2.0);
    }
}

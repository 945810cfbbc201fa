//! Measures scheduling delay, and logs whether the CPU, the disk or the network makes the node slow.
//!
//! A thread that waits for a CPU also measures a longer fsync and a longer round trip. Only the
//! delay of a timer depends on nothing else, so it is checked first.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use llm_config_replica::{DurationSample, Readings};
use llm_config_service::Service;
use llm_config_service::util::ticks::next_round;
use tokio_util::sync::CancellationToken;

use super::health_log::HealthLog;

const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// A problem is logged if it lasts for two windows.
const WINDOW: Duration = Duration::from_secs(5);
const SCHEDULING_DELAY_MAX: Duration = Duration::from_millis(25);
const FSYNC_MAX: Duration = Duration::from_millis(100);
/// A peer that is running responds to a ping within this time, even over a slow link.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(3);

/// The number and the total duration of some events.
#[derive(Debug, Clone, Copy, Default)]
struct Total {
    count: u64,
    seconds: f64,
}

impl Total {
    fn of(sample: &DurationSample) -> Self {
        Self { count: sample.counts.iter().sum(), seconds: sample.seconds }
    }

    fn mean_since(self, earlier: Self) -> Option<Duration> {
        let count = self.count.checked_sub(earlier.count)?;
        Duration::try_from_secs_f64((self.seconds - earlier.seconds) / count as f64).ok()
    }
}

#[derive(Debug, Default)]
struct Totals {
    scheduling: Total,
    fsync: Total,
    /// By peer. Only the leader sends heartbeats.
    heartbeats: BTreeMap<u64, Total>,
    /// The number of failed heartbeats, for the peers that still respond to other messages.
    timeouts: BTreeMap<u64, u64>,
}

impl Totals {
    fn of(scheduling: Total, readings: &Readings) -> Self {
        let heartbeats = readings.peers.iter().filter_map(|peer| {
            let (_, sample) = peer.responded.iter().find(|(rpc, _)| *rpc == "heartbeat")?;
            Some((peer.id, Total::of(sample)))
        });
        let timeouts = readings.peers.iter().filter_map(|peer| {
            let is_running = |(id, age): &(u64, Duration)| *id == peer.id && *age < CONTACT_AGE_MAX;
            let (_, count) = peer.failed.iter().find(|(rpc, _)| *rpc == "heartbeat")?;
            readings.contact_ages.iter().any(is_running).then_some((peer.id, *count))
        });
        Self {
            scheduling,
            fsync: Total::of(&readings.log_fsync),
            heartbeats: heartbeats.collect(),
            timeouts: timeouts.collect(),
        }
    }
}

#[derive(Default)]
struct Diagnosis {
    heartbeat_interval: Duration,
    previous: Totals,
    /// The means of the last two windows that had a write. One slow fsync is not a problem, and an
    /// idle disk has not recovered.
    fsyncs: [Duration; 2],
}

impl Diagnosis {
    /// Returns the problem of each resource that could be measured since the previous call.
    fn update(&mut self, totals: Totals) -> Vec<(&'static str, Option<String>)> {
        let previous = std::mem::replace(&mut self.previous, totals);
        let totals = &self.previous;
        let delay = totals.scheduling.mean_since(previous.scheduling).unwrap_or_default();
        if delay > SCHEDULING_DELAY_MAX {
            let problem = format!(
                "CPU starvation: timers fire {delay:.0?} late on average, which also inflates disk \
                and network latencies; check the machine's other processes and the CPU limit"
            );
            return vec![("cpu", Some(problem))];
        }
        if let Some(mean) = totals.fsync.mean_since(previous.fsync) {
            self.fsyncs = [self.fsyncs[1], mean];
        }
        let disk = self.fsyncs.iter().all(|mean| *mean > FSYNC_MAX).then(|| {
            let mean = self.fsyncs[1];
            format!("slow disk: an fsync takes {mean:.0?} on average, while timers are on time")
        });
        let slow_peers = totals.heartbeats.iter().filter_map(|(id, total)| {
            match total.mean_since(*previous.heartbeats.get(id)?) {
                Some(mean) => (mean > self.heartbeat_interval)
                    .then(|| format!("to node {id} take {mean:.0?} on average")),
                None => (totals.timeouts.get(id)? > previous.timeouts.get(id)?)
                    .then(|| format!("to node {id} time out")),
            }
        });
        let slow_peers = slow_peers.collect::<Vec<_>>().join(" and ");
        let network = (!slow_peers.is_empty()).then(|| {
            format!(
                "slow network: heartbeats {slow_peers}; unless that node reports CPU starvation or \
                a slow disk, check the link"
            )
        });
        vec![("cpu", None), ("fsync", disk), ("network", network)]
    }
}

pub(super) async fn watch(
    service: Service,
    heartbeat_interval: Duration,
    election_timeout: Duration,
    closing: CancellationToken,
) {
    let mut diagnosis = Diagnosis { heartbeat_interval, ..Diagnosis::default() };
    let (mut log, mut scheduling) = (HealthLog::default(), Total::default());
    let mut window_started_at = Instant::now();
    loop {
        let slept_at = Instant::now();
        if !next_round(PROBE_INTERVAL, &closing).await {
            return;
        }
        let now = Instant::now();
        let delay = (now - slept_at).saturating_sub(PROBE_INTERVAL);
        service.metrics().scheduling_delay(delay);
        scheduling.count += 1;
        scheduling.seconds += delay.as_secs_f64();
        if delay >= election_timeout {
            tracing::warn!(
                "node was paused for {delay:.1?}, which is longer than the election timeout; the \
                process was starved of CPU or suspended"
            );
        }
        if now - window_started_at >= WINDOW {
            window_started_at = now;
            let totals = Totals::of(scheduling, &service.replica().readings());
            log.update(diagnosis.update(totals), Vec::new(), now);
            service.set_slowness(log.problems());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the problems after each window. A window is the mean scheduling delay, fsync latency
    /// and heartbeat latency in milliseconds, where 0 means that there was no such event.
    fn problems(windows: &[[u32; 3]]) -> Vec<String> {
        let totals = |[scheduling, fsync, heartbeat]: [Total; 3]| Totals {
            scheduling,
            fsync,
            heartbeats: [(3, heartbeat)].into(),
            timeouts: BTreeMap::new(),
        };
        let mut sums = [Total::default(); 3];
        let (heartbeat_interval, previous) = (Duration::from_millis(150), totals(sums));
        let mut diagnosis = Diagnosis { heartbeat_interval, previous, ..Diagnosis::default() };
        let mut after = |window: &[u32; 3]| {
            for (sum, ms) in sums.iter_mut().zip(window).filter(|(_, ms)| **ms > 0) {
                (sum.count, sum.seconds) = (sum.count + 1, sum.seconds + f64::from(*ms) / 1e3);
            }
            let problems = diagnosis.update(totals(sums)).into_iter().filter_map(|(_, text)| text);
            problems.collect::<Vec<_>>().join(" | ")
        };
        windows.iter().map(&mut after).collect()
    }

    #[test]
    fn starvation_is_not_blamed_on_disk_or_network() {
        let [problem, idle] = &problems(&[[300, 600, 400], [1, 0, 1]])[..] else { panic!() };
        assert!(problem.starts_with("CPU starvation: timers fire 300ms late"), "{problem}");
        assert!(!problem.contains('|') && idle.is_empty(), "{problem}; {idle}");
    }

    #[test]
    fn slow_disk_needs_two_slow_writes_and_recovers_after_a_fast_one() {
        let problems = problems(&[[1, 600, 1], [1, 0, 1], [1, 600, 1], [1, 0, 1], [1, 2, 1]]);
        let is_slow = |text: &String| text.starts_with("slow disk: an fsync takes 600ms");
        assert_eq!(Vec::from_iter(problems.iter().map(is_slow)), [false, false, true, true, false]);
    }

    #[test]
    fn heartbeat_timeouts_are_a_slow_network_only_if_the_peer_is_running() {
        let mut diagnosis = Diagnosis::default();
        let mut problem = |timeouts: Option<u64>| {
            let heartbeats = [(3, Total::default())].into();
            let timeouts = timeouts.map(|count| (3, count)).into_iter().collect();
            diagnosis.update(Totals { heartbeats, timeouts, ..Totals::default() }).pop().unwrap().1
        };
        assert_eq!(problem(Some(0)), None);
        assert!(problem(Some(9)).unwrap().contains("heartbeats to node 3 time out"));
        assert_eq!(problem(None), None);
    }

    #[test]
    fn slow_network_reports_the_peer_until_heartbeats_stop() {
        let problems = problems(&[[1, 2, 200], [1, 2, 0]]);
        assert!(problems[0].starts_with("slow network: heartbeats to node 3 take 200ms"));
        assert_eq!(problems[1], "");
    }
}

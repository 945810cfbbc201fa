//! Compares what nodes claim about their health with what clients experienced.
//!
//! The history checkers accept a cluster that does nothing. This checker requires that:
//!
//! 1. Writes resume if a majority is healthy and connected.
//! 2. Nodes say so if writes can't commit, or if they stop applying them.
//! 3. Nodes that work are not reported as failed.
//!
//! All times are milliseconds since the start of the run.

use std::collections::BTreeSet;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The time within which a node must report a problem.
pub const REPORT_MS: u64 = 7_000;
/// The time within which a healthy majority must resume writes.
pub const RESUME_MS: u64 = 10_000;
/// Replaces [`REPORT_MS`] while a fault makes nodes slow, because slow progress is not a failure.
const SLOW_REPORT_MS: u64 = 70_000;
/// A node that responds less often than this may have been down in between.
const SAMPLE_GAP_MS: u64 = 3_000;
/// A node keeps up if it has the entries that any node had this long ago.
const CURRENT_MS: u64 = 2_000;
/// Parts of the health messages that report a lack of progress or a broken link.
const ALARMS: [&str; 3] = ["writes are stalled", "missing committed writes", "don't restart"];
/// The starts of the warnings that report a slow resource, which a run without faults can have. Any
/// other warning is a verdict on a member.
const SLOWNESS: [&str; 3] = ["CPU starvation:", "slow disk:", "slow network:"];

/// A node's claims at one time.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Sample {
    pub at_ms: u64,
    pub node: u64,
    pub role: String,
    pub voters: usize,
    pub applied: u64,
    pub is_ready: bool,
    /// Whether `/health` returned 200.
    pub is_healthy: bool,
    /// The value of the quorum metric.
    pub has_quorum: bool,
    pub failure_tolerance: usize,
    /// The messages of the failing health checks.
    pub problems: String,
    /// The warnings in `/health`, which don't affect its status.
    pub warnings: Vec<String>,
}

impl Sample {
    /// Returns whether every voter counts toward the failure tolerance.
    pub fn has_full_tolerance(&self) -> bool {
        self.failure_tolerance == self.voters.saturating_sub(1) / 2
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Write {
    pub node: u64,
    pub time: Range<u64>,
    /// Whether the write was acknowledged, or rejected because storage is full, which is no stall.
    pub completed: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Fault {
    pub time: Range<u64>,
    /// The affected nodes. If empty, any node may be affected.
    pub nodes: Vec<u64>,
    /// Whether the fault slows nodes down instead of stopping them.
    pub is_slow: bool,
    /// Whether the nodes' disks hang. Such a node may keep up from memory, but it has failed.
    pub hangs_disk: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Observations {
    /// Sorted by time.
    pub samples: Vec<Sample>,
    /// Sorted by end time.
    pub writes: Vec<Write>,
    pub faults: Vec<Fault>,
}

fn overlap(a: &Range<u64>, b: &Range<u64>) -> Range<u64> {
    a.start.max(b.start)..a.end.min(b.end)
}

/// Returns the duration of a period, which is 0 for an empty one.
pub fn length(time: &Range<u64>) -> u64 {
    time.end.saturating_sub(time.start)
}

impl Observations {
    /// Describes each violation.
    pub fn check(&self) -> Vec<String> {
        let mut violations = Vec::new();
        for outage in self.outages() {
            violations.extend(self.check_resumes(&outage));
            violations.extend(self.nodes().filter_map(|node| self.check_admits(node, &outage)));
        }
        for node in self.nodes() {
            violations.extend(self.check_stuck(node));
            violations.extend(self.check_not_falsely_failed(node));
        }
        violations
    }

    /// Returns the first report of a stall, a broken link or a failed member, for runs in which there
    /// is none. Without faults, an unhealthy status or a reduced failure tolerance is a false alarm too.
    pub fn false_alarm(&self) -> Option<String> {
        self.samples.iter().find_map(|sample| {
            let alarm = self.alarm(sample)?;
            Some(format!("{} ms: false alarm on node {}: {alarm}", sample.at_ms, sample.node))
        })
    }

    fn alarm(&self, sample: &Sample) -> Option<String> {
        if ALARMS.iter().any(|part| sample.problems.contains(part)) {
            return Some(sample.problems.clone());
        }
        let is_slowness = |warning: &str| SLOWNESS.iter().any(|start| warning.starts_with(start));
        if let Some(warning) = sample.warnings.iter().find(|warning| !is_slowness(warning)) {
            return Some(warning.clone());
        }
        if !self.faults.is_empty() {
            return None;
        }
        if !sample.is_healthy {
            return Some(sample.problems.clone());
        }
        if !sample.has_full_tolerance() {
            let Sample { failure_tolerance, voters, .. } = sample;
            return Some(format!("failure tolerance {failure_tolerance} with {voters} voters"));
        }
        None
    }

    /// Returns the periods from a failed write to the next completed one.
    pub fn outages(&self) -> Vec<Range<u64>> {
        let mut outages = Vec::new();
        let mut current: Option<Range<u64>> = None;
        let mut completed_at = 0;
        for write in &self.writes {
            if write.completed {
                completed_at = write.time.end;
                outages.extend(current.take().map(|outage| outage.start..completed_at));
            } else {
                let start = write.time.start.max(completed_at);
                current.get_or_insert(start..start).end = write.time.end;
            }
        }
        outages.extend(current);
        outages
    }

    pub fn nodes(&self) -> impl Iterator<Item = u64> {
        BTreeSet::from_iter(self.samples.iter().map(|sample| sample.node)).into_iter()
    }

    /// Returns the periods in which every sample of `node` matches.
    pub fn streaks(&self, node: u64, matches: impl Fn(&Sample) -> bool) -> Vec<Range<u64>> {
        let samples: Vec<_> = self.samples.iter().filter(|sample| sample.node == node).collect();
        let continues = |a: &&Sample, b: &&Sample| {
            matches(a) && matches(b) && b.at_ms - a.at_ms <= SAMPLE_GAP_MS
        };
        let runs = samples.chunk_by(continues).filter(|run| matches(run[0]));
        runs.map(|run| run[0].at_ms..run[run.len() - 1].at_ms).collect()
    }

    fn faults_during(&self, time: &Range<u64>) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(|fault| !overlap(&fault.time, time).is_empty())
    }

    fn is_overdue(&self, time: &Range<u64>) -> bool {
        let is_slow = self.faults_during(time).any(|fault| fault.is_slow);
        length(time) > if is_slow { SLOW_REPORT_MS } else { REPORT_MS }
    }

    /// Returns the last entry that any node had applied by `at_ms`.
    pub fn cluster_applied(&self, at_ms: u64) -> u64 {
        let earlier = self.samples.iter().take_while(|sample| sample.at_ms <= at_ms);
        earlier.map(|sample| sample.applied).max().unwrap_or(0)
    }

    fn check_resumes(&self, outage: &Range<u64>) -> Option<String> {
        // The deadline restarts whenever a fault starts or ends.
        let changes = self.faults.iter().flat_map(|fault| [fault.time.start, fault.time.end]);
        let mut times: Vec<_> = changes.filter(|at_ms| outage.contains(at_ms)).collect();
        times.extend([outage.start, outage.end]);
        times.sort_unstable();
        let mut periods = times.windows(2).map(|pair| pair[0]..pair[1]);
        let time = periods.find(|time| {
            let deadline = time.start + RESUME_MS;
            time.end > deadline && self.has_majority(&(time.start..deadline))
        })?;
        Some(format!("{time:?} ms: no write completed, although a majority was healthy"))
    }

    fn has_majority(&self, time: &Range<u64>) -> bool {
        let is_healthy = |node: &u64| {
            let affects = |fault: &Fault| fault.nodes.is_empty() || fault.nodes.contains(node);
            let running = self.streaks(*node, |sample| sample.role != "learner");
            let covers = |streak| length(&overlap(streak, time)) + SAMPLE_GAP_MS >= length(time);
            !self.faults_during(time).any(affects) && running.iter().any(covers)
        };
        let samples = self.samples.iter().filter(|sample| time.contains(&sample.at_ms));
        let voters = samples.map(|sample| sample.voters).max().unwrap_or(0);
        self.nodes().filter(is_healthy).count() * 2 > voters
    }

    fn check_admits(&self, node: u64, outage: &Range<u64>) -> Option<String> {
        let denials = self.streaks(node, |sample| sample.has_quorum || sample.is_healthy);
        let mut during_outage = denials.iter().map(|denial| overlap(denial, outage));
        let time = during_outage.find(|time| self.is_overdue(time))?;
        Some(format!(
            "{time:?} ms: no write completed, but node {node} reported a quorum or health"
        ))
    }

    fn check_stuck(&self, node: u64) -> Vec<String> {
        let own = self.samples.iter().filter(|sample| sample.node == node);
        let mut violations = Vec::new();
        for applied in BTreeSet::from_iter(own.map(|sample| sample.applied)) {
            let is_stuck = |sample: &Sample| {
                sample.applied == applied && applied < self.cluster_applied(sample.at_ms)
            };
            let denies =
                |sample: &Sample| is_stuck(sample) && (sample.is_ready || sample.is_healthy);
            for time in self.streaks(node, denies).iter().filter(|time| self.is_overdue(time)) {
                violations.push(format!(
                    "{time:?} ms: node {node} was stuck at entry {applied}, but was ready or healthy"
                ));
            }
            for stuck in self.streaks(node, |sample| is_stuck(sample) && sample.role != "learner") {
                violations.extend(self.check_not_counted(node, &stuck));
            }
        }
        violations
    }

    fn check_not_counted(&self, node: u64, stuck: &Range<u64>) -> Option<String> {
        let counts_all = |sample: &Sample| {
            let required = sample.voters / 2 + 1 + sample.failure_tolerance;
            sample.role == "leader" && sample.failure_tolerance > 0 && required >= sample.voters
        };
        let claims = self.nodes().flat_map(|leader| self.streaks(leader, counts_all));
        let time = claims.map(|claim| overlap(&claim, stuck)).find(|time| self.is_overdue(time))?;
        Some(format!(
            "{time:?} ms: node {node} was stuck, but counted toward the failure tolerance"
        ))
    }

    fn check_not_falsely_failed(&self, node: u64) -> Option<String> {
        let is_wrong = |sample: &Sample| {
            let claims_failure = !sample.is_ready || !sample.is_healthy || !sample.has_quorum;
            let recent = self.cluster_applied(sample.at_ms.saturating_sub(CURRENT_MS));
            let has_failed = self.faults.iter().any(|fault| {
                fault.hangs_disk
                    && fault.nodes.contains(&node)
                    && fault.time.contains(&sample.at_ms)
            });
            // A joining node is unready until it votes.
            claims_failure && !has_failed && sample.applied >= recent && sample.role != "learner"
        };
        let writes_work = |time: &Range<u64>| {
            let during = |write: &&Write| write.node == node && time.contains(&write.time.start);
            let mut writes = self.writes.iter().filter(during).peekable();
            writes.peek().is_some() && writes.all(|write| write.completed)
        };
        let mut claims = self.streaks(node, is_wrong).into_iter();
        let time = claims.find(|time| length(time) > REPORT_MS && writes_work(time))?;
        Some(format!(
            "{time:?} ms: node {node} was current and accepted writes, but reported a failure"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks 20 seconds in which node 3's disk hangs. `edit` alters the claims of healthy nodes.
    fn check(completed: bool, edit: fn(&mut Sample)) -> String {
        let fault = Fault { time: 0..20_000, nodes: vec![3], is_slow: false, hangs_disk: true };
        let mut observed = Observations { faults: vec![fault], ..Observations::default() };
        for (second, node) in (0..20).flat_map(|second| (1..=3).map(move |node| (second, node))) {
            let at_ms = second * 1_000;
            let mut sample = Sample {
                at_ms,
                node,
                role: if node == 1 { "leader" } else { "follower" }.into(),
                voters: 3,
                applied: if completed { second } else { 0 },
                is_ready: true,
                is_healthy: true,
                has_quorum: true,
                failure_tolerance: 1,
                ..Sample::default()
            };
            edit(&mut sample);
            observed.samples.push(sample);
            observed.writes.push(Write { node, time: at_ms..at_ms + 10, completed });
        }
        observed.check().join("\n")
    }

    /// Returns the false alarm in one sample of five voters. `edit` alters the claims of a healthy node.
    fn false_alarm(faults: &[Fault], edit: fn(&mut Sample)) -> Option<String> {
        let mut sample =
            Sample { voters: 5, is_healthy: true, failure_tolerance: 2, ..Sample::default() };
        edit(&mut sample);
        Observations { samples: vec![sample], faults: faults.to_vec(), writes: Vec::new() }
            .false_alarm()
    }

    fn restart() -> Fault {
        Fault { time: 0..1_000, nodes: vec![3], is_slow: false, hangs_disk: false }
    }

    #[test]
    fn verdict_on_a_member_is_a_false_alarm_but_slowness_is_not() {
        for faults in [&[][..], &[restart()]] {
            assert_eq!(false_alarm(faults, |_| ()), None);
            let slow = false_alarm(faults, |it| it.warnings = vec!["slow disk: 500ms".into()]);
            assert_eq!(slow, None);
            let failed = false_alarm(faults, |sample| {
                sample.warnings = vec!["slow disk: 500ms".into(), "node 3 failed recently".into()];
            });
            assert!(failed.unwrap().ends_with("node 3 failed recently"));
        }
    }

    #[test]
    fn run_without_faults_requires_the_full_failure_tolerance() {
        let reduce = |sample: &mut Sample| sample.failure_tolerance = 1;
        assert!(false_alarm(&[], reduce).unwrap().ends_with("failure tolerance 1 with 5 voters"));
        assert_eq!(false_alarm(&[restart()], reduce), None);
    }

    #[test]
    fn accepts_working_cluster() {
        assert_eq!(check(true, |_| ()), "");
    }

    #[test]
    fn detects_outage_and_its_denial() {
        let denied = check(false, |_| ());
        assert!(denied.contains("majority was healthy") && denied.contains("node 2 reported"));
        let admitted = check(false, |sample| {
            sample.has_quorum = false;
            sample.is_healthy = false;
        });
        assert!(admitted.contains("majority was healthy") && !admitted.contains("reported"));
    }

    #[test]
    fn detects_stuck_follower_unless_it_is_reported() {
        let denied = check(true, |sample| sample.applied *= u64::from(sample.node != 3));
        assert!(denied.contains("ready or healthy") && denied.contains("failure tolerance"));
        let admitted = check(true, |sample| {
            sample.failure_tolerance = 0;
            if sample.node == 3 {
                *sample =
                    Sample { applied: 0, is_ready: false, is_healthy: false, ..sample.clone() };
            }
        });
        assert_eq!(admitted, "");
    }

    #[test]
    fn detects_working_node_that_reports_a_failure() {
        let violations = check(true, |sample| sample.is_ready = sample.node != 2);
        assert!(violations.contains("node 2 was current"), "{violations}");
        assert_eq!(check(true, |sample| sample.is_ready = sample.node != 3), "", "it has failed");
    }
}

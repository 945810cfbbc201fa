//! Sends requests to a node, and records those that use too much memory or CPU time.

use std::ops::Range;
use std::time::Duration;

use llm_config_tests::{Cluster, Node, Reply, http_within};

use super::shapes::is_full_size;

/// The caps are for a debug build, which is about ten times slower than a release.
struct Caps {
    /// How far the node's memory can rise above what it had when it was empty.
    memory_bytes: u64,
    cpu_seconds: f64,
}

const FULL_SIZE_CAPS: Caps = Caps { memory_bytes: 512 << 20, cpu_seconds: 30.0 };
const SMALL_CAPS: Caps = Caps { memory_bytes: 128 << 20, cpu_seconds: 5.0 };
const REJECTION_CPU_SECONDS_MAX: f64 = 1.0;
const TIMEOUT: Duration = Duration::from_secs(300);

pub const OK: Range<u16> = 200..400;
pub const REJECTED: Range<u16> = 400..500;
pub const HANDLED: Range<u16> = 200..500;

pub struct Meter {
    /// Multiplies the cap on CPU time.
    pub cpu_factor: f64,
    cluster: Cluster,
    empty_bytes: u64,
    faults: Vec<String>,
}

impl Meter {
    pub fn start() -> Self {
        let cluster = Cluster::started_with(1, &["--storage-quota=0", "--request-timeout=1m"]);
        let mut meter = Self { cpu_factor: 1.0, cluster, empty_bytes: 0, faults: Vec::new() };
        meter.empty_bytes = meter.status_bytes("VmRSS:");
        meter
    }

    pub fn node(&self) -> &Node {
        &self.cluster.nodes[0]
    }

    pub fn send(&mut self, expected: Range<u16>, request: &str, body: &str) -> Reply {
        let (method, path) = request.split_once(' ').unwrap();
        let address = self.node().ports.http;
        let is_rejection = expected == REJECTED;
        let send = || http_within(TIMEOUT, address, method, path, &[], Some(body));
        let reply = self.measure(request, is_rejection, send);
        let reply = reply.unwrap_or_else(|| panic!("{request}: no response"));
        if !expected.contains(&reply.status) {
            let body = &reply.body[..reply.body.floor_char_boundary(300)];
            self.faults.push(format!("{request}: status {}: {body}", reply.status));
        }
        reply
    }

    pub fn measure<T>(&mut self, request: &str, is_rejection: bool, send: impl FnOnce() -> T) -> T {
        // This resets the peak to the current usage.
        std::fs::write(self.proc_file("clear_refs"), "5").unwrap();
        let seconds_before = self.cpu_seconds();
        let result = send();
        let seconds = self.cpu_seconds() - seconds_before;
        let bytes = self.status_bytes("VmHWM:").saturating_sub(self.empty_bytes);

        let cost = format!("{seconds:5.2} s {:4} MiB {request}", bytes >> 20);
        eprintln!("{cost}");
        let caps = if is_full_size() { FULL_SIZE_CAPS } else { SMALL_CAPS };
        let seconds_max = if is_rejection {
            REJECTION_CPU_SECONDS_MAX
        } else {
            caps.cpu_seconds * self.cpu_factor
        };
        if seconds > seconds_max || bytes > caps.memory_bytes {
            self.faults.push(cost);
        }
        result
    }

    pub fn assert_within_limits(self) {
        assert!(self.faults.is_empty(), "{:#?}", self.faults);
    }

    fn proc_file(&self, name: &str) -> String {
        format!("/proc/{}/{name}", self.node().pid())
    }

    fn status_bytes(&self, field: &str) -> u64 {
        let status = std::fs::read_to_string(self.proc_file("status")).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(field));
        let line = line.expect("the node has exited");
        line.split_whitespace().next().unwrap().parse::<u64>().unwrap() << 10
    }

    fn cpu_seconds(&self) -> f64 {
        let stat = std::fs::read_to_string(self.proc_file("stat")).unwrap();
        // The user and system times follow the process name, in hundredths of a second.
        let times = stat.rsplit_once(") ").unwrap().1.split(' ').skip(11).take(2);
        times.map(|ticks| ticks.parse::<f64>().unwrap() / 100.0).sum()
    }
}

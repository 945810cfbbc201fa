//! The `process_*` metrics from Linux's `/proc`, and Tokio runtime metrics.
//!
//! The prometheus crate's process collector isn't used because it rounds CPU time to whole seconds,
//! which distorts one-minute rates.

use prometheus::proto::MetricFamily;

use super::control_group;
use super::family::{counter, gauge};

pub(super) struct Process {
    started_seconds: f64,
    machine_cores: f64,
    machine_memory_bytes: Option<u64>,
}

impl Process {
    pub(super) fn new() -> Self {
        #[cfg(target_os = "linux")]
        let (started_seconds, machine_memory_bytes) = (started_seconds(), machine_memory_bytes());
        #[cfg(not(target_os = "linux"))]
        #[expect(clippy::disallowed_methods, reason = "a process starts by its machine's clock")]
        let (started_seconds, machine_memory_bytes) =
            (std::time::UNIX_EPOCH.elapsed().ok().map(|now| now.as_secs_f64()), None);
        Self {
            started_seconds: started_seconds.unwrap_or(0.0),
            machine_cores: std::thread::available_parallelism()
                .map_or(1.0, |cores| cores.get() as f64),
            machine_memory_bytes,
        }
    }

    /// Builds the process metrics. Values that `/proc` does not provide are omitted rather than
    /// reported as 0.
    pub(super) fn families(&self) -> Vec<MetricFamily> {
        let mut families = vec![
            gauge("process_start_time_seconds", self.started_seconds),
            gauge(
                "process_cpu_limit_cores",
                control_group::cpu_limit_cores()
                    .map_or(self.machine_cores, |cores| cores.min(self.machine_cores)),
            ),
        ];
        let limits = [control_group::memory_limit_bytes(), self.machine_memory_bytes];
        if let Some(limit) = limits.into_iter().flatten().min() {
            families.push(gauge("process_memory_limit_bytes", limit as f64));
        }
        #[cfg(target_os = "linux")]
        families.extend(proc_families());
        families.extend(runtime_families());
        families
    }
}

#[cfg(target_os = "linux")]
fn proc_families() -> Vec<MetricFamily> {
    let mut families = Vec::new();
    let Ok(process) = procfs::process::Process::myself() else { return families };
    if let Ok(stat) = process.stat() {
        let ticks = procfs::ticks_per_second() as f64;
        families.extend([
            counter("process_cpu_seconds_total", (stat.utime + stat.stime) as f64 / ticks),
            gauge("process_resident_memory_bytes", (stat.rss * procfs::page_size()) as f64),
            gauge("process_virtual_memory_bytes", stat.vsize as f64),
            gauge("process_threads", stat.num_threads as f64),
        ]);
    }
    if let Ok(open) = process.fd_count() {
        families.push(gauge("process_open_fds", open as f64));
    }
    if let Ok(limits) = process.limits()
        && let procfs::process::LimitValue::Value(max) = limits.max_open_files.soft_limit
    {
        families.push(gauge("process_max_fds", max as f64));
    }
    if let Ok(io) = process.io() {
        families.extend([
            counter("process_io_read_bytes_total", io.read_bytes as f64),
            counter("process_io_written_bytes_total", io.write_bytes as f64),
        ]);
    }
    if let Ok(interfaces) = process.dev_status() {
        let sum = |bytes: fn(&procfs::net::DeviceStatus) -> u64| {
            interfaces.values().map(bytes).sum::<u64>() as f64
        };
        families.extend([
            counter("process_network_receive_bytes_total", sum(|interface| interface.recv_bytes)),
            counter("process_network_transmit_bytes_total", sum(|interface| interface.sent_bytes)),
        ]);
    }
    families
}

/// Returns metrics for the current Tokio runtime, or an empty list outside a runtime.
fn runtime_families() -> Vec<MetricFamily> {
    let Ok(runtime) = tokio::runtime::Handle::try_current() else { return Vec::new() };
    let runtime = runtime.metrics();
    let workers = runtime.num_workers();
    let busy: f64 =
        (0..workers).map(|worker| runtime.worker_total_busy_duration(worker).as_secs_f64()).sum();
    vec![
        gauge("tokio_workers", workers as f64),
        counter("tokio_busy_seconds_total", busy),
        gauge("tokio_alive_tasks", runtime.num_alive_tasks() as f64),
        gauge("tokio_global_queue_depth", runtime.global_queue_depth() as f64),
    ]
}

#[cfg(target_os = "linux")]
fn machine_memory_bytes() -> Option<u64> {
    use procfs::Current;
    procfs::Meminfo::current().ok().map(|memory| memory.mem_total)
}

#[cfg(target_os = "linux")]
fn started_seconds() -> Option<f64> {
    let stat = procfs::process::Process::myself().ok()?.stat().ok()?;
    let boot_time = procfs::boot_time_secs().ok()?;
    Some(boot_time as f64 + stat.starttime as f64 / procfs::ticks_per_second() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_time_is_recent() {
        #[expect(clippy::disallowed_methods, reason = "a process starts by its machine's clock")]
        let now = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap()
            .as_secs_f64();
        let age = now - Process::new().started_seconds;
        assert!((-2.0..86_400.0).contains(&age), "{age}");
    }
}

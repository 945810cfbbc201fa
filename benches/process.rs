//! Measures the resource usage of server processes.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::Context as _;

pub const MIB: f64 = 1024.0 * 1024.0;

/// Returns the file system type for a path. This matters because fsync is a no-op on tmpfs.
pub fn file_system(path: &Path) -> Option<String> {
    let path = path.canonicalize().ok()?;
    let mounts = procfs::process::Process::myself().ok()?.mountinfo().ok()?;
    mounts
        .into_iter()
        .filter(|mount| path.starts_with(&mount.mount_point))
        .max_by_key(|mount| mount.mount_point.as_os_str().len())
        .map(|mount| mount.fs_type)
}

/// Returns the total user and system CPU time of the processes.
pub fn cpu_us(pids: &[i32]) -> anyhow::Result<Option<f64>> {
    Ok((!pids.is_empty()).then_some(cpu_ms(pids)? * 1e3))
}

/// Sums the CPU clocks of the processes. They count nanoseconds, while `/proc` counts 10 ms ticks.
pub fn cpu_ms(pids: &[i32]) -> anyhow::Result<f64> {
    let read = |&pid: &i32| {
        let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
        // SAFETY: Each call writes only to the local variable that is passed to it.
        #[expect(unsafe_code, reason = "rustix can't read the CPU clock of another process")]
        let succeeded = unsafe {
            libc::clock_getcpuclockid(pid, &mut clock) == 0
                && libc::clock_gettime(clock, &mut time) == 0
        };
        anyhow::ensure!(succeeded, "failed to read the CPU clock of process {pid}");
        Ok(time.tv_sec as f64 * 1e3 + time.tv_nsec as f64 / 1e6)
    };
    pids.iter().map(read).sum()
}

/// Returns true if any thread is runnable or waiting for the disk.
pub fn is_busy(pid: i32) -> anyhow::Result<bool> {
    let mut threads = procfs::process::Process::new(pid)?.tasks()?.flatten();
    Ok(threads.any(|thread| thread.stat().is_ok_and(|stat| matches!(stat.state, 'R' | 'D'))))
}

pub fn connections_to(address: SocketAddr) -> anyhow::Result<usize> {
    let sockets = procfs::net::tcp()?.into_iter().filter(|socket| socket.remote_address == address);
    Ok(sockets.filter(|socket| socket.state == procfs::net::TcpState::Established).count())
}

/// Returns the total bytes sent over the loopback interface, by all processes.
pub fn sent_bytes() -> anyhow::Result<f64> {
    let devices = procfs::net::dev_status()?;
    #[allow(clippy::cast_precision_loss, reason = "far below 2^52 bytes")]
    let bytes = devices.get("lo").context("loopback interface not found")?.sent_bytes as f64;
    Ok(bytes)
}

/// Returns the total resident memory of the processes.
pub fn rss_bytes(pids: &[i32]) -> anyhow::Result<Option<u64>> {
    let mut sum = 0;
    for pid in pids {
        let status = procfs::process::Process::new(*pid)?.status()?;
        sum += status.vmrss.context("process status is missing VmRSS")? * 1024;
    }
    Ok((!pids.is_empty()).then_some(sum))
}

pub fn rss_mib(pid: i32) -> anyhow::Result<f64> {
    Ok(rss_bytes(&[pid])?.unwrap_or_default() as f64 / MIB)
}

/// Returns the resident memory without mapped files, such as the binary.
pub fn anonymous_mib(pid: i32) -> anyhow::Result<f64> {
    let status = procfs::process::Process::new(pid)?.status()?;
    Ok(status.rssanon.context("process status is missing RssAnon")? as f64 / 1024.0)
}

pub fn peak_rss_mib(pid: i32) -> anyhow::Result<f64> {
    let status = procfs::process::Process::new(pid)?.status()?;
    Ok(status.vmhwm.context("process status is missing VmHWM")? as f64 / 1024.0)
}

pub fn reset_peak_rss(pid: i32) -> anyhow::Result<()> {
    Ok(procfs::process::Process::new(pid)?.clear_refs(procfs::process::ClearRefs::PeakRSS)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measures_running_processes() {
        let pids = [i32::try_from(std::process::id()).unwrap()];
        assert!(cpu_us(&pids).unwrap().is_some() && rss_bytes(&pids).unwrap() > Some(100_000));
        assert_eq!((cpu_us(&[]).unwrap(), rss_bytes(&[]).unwrap()), (None, None));
        // Linux PIDs are below 2^22.
        assert!(cpu_us(&[1 << 22]).is_err() && rss_bytes(&[1 << 22]).is_err());
    }

    #[test]
    fn detects_file_system_type() {
        assert_eq!(file_system(Path::new("/proc")).as_deref(), Some("proc"));
    }
}

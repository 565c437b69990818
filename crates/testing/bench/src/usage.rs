//! Process resource usage from the kernel: CPU time, context switches and memory.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::time::{ClockId, clock_getcpuclockid, clock_gettime};
use nix::unistd::Pid;

/// The cumulative resource usage of a set of processes.
pub(crate) struct Usage {
    pub(crate) cpu: Duration,
    /// Voluntary context switches, tracked per thread because an exited thread's count is lost.
    sleeps: BTreeMap<String, u64>,
}

impl Usage {
    /// Reads the current usage of `pids`.
    pub(crate) fn sample(pids: &[u32]) -> Result<Self> {
        let mut usage = Self { cpu: Duration::ZERO, sleeps: BTreeMap::new() };
        for pid in pids {
            // Exact, unlike the ticks of /proc/PID/stat.
            let clock: ClockId = clock_getcpuclockid(Pid::from_raw(pid.cast_signed()))?;
            usage.cpu += Duration::from(clock_gettime(clock)?);
            for task in fs::read_dir(format!("/proc/{pid}/task"))? {
                let task = task?;
                // A thread may end meanwhile.
                let Ok(status) = fs::read_to_string(task.path().join("status")) else { continue };
                let line = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
                let count = line.and_then(|count| count.trim().parse().ok()).unwrap_or(0);
                usage.sleeps.insert(task.file_name().to_string_lossy().into_owned(), count);
            }
        }
        Ok(usage)
    }

    /// Returns the number of voluntary context switches since `before`.
    pub(crate) fn sleeps_since(&self, before: &Self) -> u64 {
        let previous = |thread| before.sleeps.get(thread).copied().unwrap_or(0);
        self.sleeps.iter().map(|(thread, count)| count.saturating_sub(previous(thread))).sum()
    }
}

/// Returns the host's total CPU time, with 10 ms resolution: user, nice, system, interrupts and steal (proc_stat(5)).
pub(crate) fn host_cpu_time() -> Result<Duration> {
    const BUSY_COLUMNS: [usize; 6] = [0, 1, 2, 5, 6, 7];
    let stat = fs::read_to_string("/proc/stat").context("cannot read /proc/stat")?;
    let line =
        stat.lines().find_map(|line| line.strip_prefix("cpu ")).context("/proc/stat has no cpu line")?;
    let columns: Vec<u64> = line.split_whitespace().filter_map(|ticks| ticks.parse().ok()).collect();
    let ticks = BUSY_COLUMNS.iter().filter_map(|column| columns.get(*column)).sum::<u64>();
    Ok(Duration::from_millis(ticks * 10))
}

/// Returns the proportional set size (PSS) in MB (10^6 bytes).
pub(crate) fn pss_megabytes(pid: u32) -> Result<f64> {
    smaps_rollup(pid, "Pss:")
}

/// One line of /proc/PID/smaps_rollup, in MB.
pub(crate) fn smaps_rollup(pid: u32, line: &str) -> Result<f64> {
    megabytes(&format!("/proc/{pid}/smaps_rollup"), line)
}

/// Returns the largest resident set size since [`reset_peak_memory`], in MB.
pub(crate) fn peak_megabytes(pid: u32) -> Result<f64> {
    megabytes(&format!("/proc/{pid}/status"), "VmHWM:")
}

pub(crate) fn reset_peak_memory(pid: u32) -> Result<()> {
    Ok(fs::write(format!("/proc/{pid}/clear_refs"), "5")?)
}

/// Returns the bytes that a process has read from files, whether or not they were in the page cache.
pub(crate) fn read_bytes(pid: u32) -> Result<f64> {
    io_counter(pid, "rchar: ")
}

/// Returns the bytes that a process has written to files.
pub(crate) fn written_bytes(pid: u32) -> Result<f64> {
    io_counter(pid, "wchar: ")
}

fn io_counter(pid: u32, name: &str) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/io"))?;
    Ok(text.lines().find_map(|line| line.strip_prefix(name)).context("no I/O accounting")?.parse()?)
}

/// Returns the bytes that the simulated host of a process has sent.
pub(crate) fn sent_bytes(pid: u32) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/net/dev"))?;
    let sent = text.lines().find_map(|line| line.trim().strip_prefix("eth0:")?.split_whitespace().nth(8));
    Ok(sent.context("the host has no eth0")?.parse()?)
}

fn megabytes(path: &str, line: &str) -> Result<f64> {
    let text = fs::read_to_string(path).with_context(|| format!("cannot read {path}"))?;
    let kib = text.lines().find_map(|l| l.strip_prefix(line)).and_then(|rest| rest.split_whitespace().next());
    let kib: f64 = kib.and_then(|n| n.parse().ok()).with_context(|| format!("{path} has no {line}"))?;
    Ok(kib * 1024.0 / 1e6)
}

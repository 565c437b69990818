//! Reaps child processes: container main processes, execs, workers and reparented orphans.

use std::collections::BTreeMap;

use rustix::process::WaitOptions;

/// The exit status of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Exit {
    /// The exit code, or 128 plus the signal number.
    pub(super) code: i32,
    /// The signal that killed the process.
    pub(super) signal: Option<i32>,
}

/// Exits of processes that died before their worker reported their PID.
#[derive(Default)]
pub(super) struct EarlyExits(BTreeMap<i32, Exit>);

impl EarlyExits {
    /// Records an exit.
    pub(super) fn insert(&mut self, pid: i32, exit: Exit) {
        self.0.insert(pid, exit);
    }

    /// Removes and returns the exit of `pid`.
    pub(super) fn take(&mut self, pid: i32) -> Option<Exit> {
        self.0.remove(&pid)
    }

    /// Discards all exits. Call this when no worker is running.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// Reaps the next exited child, if any, without blocking.
pub(super) fn reap_next() -> Option<(i32, Exit)> {
    loop {
        match rustix::process::wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) => {
                let pid = pid.as_raw_nonzero().get();
                if let Some(signal) = status.terminating_signal() {
                    return Some((pid, Exit { code: 128 + signal, signal: Some(signal) }));
                }
                if let Some(code) = status.exit_status() {
                    return Some((pid, Exit { code, signal: None }));
                }
            }
            Err(rustix::io::Errno::INTR) => {}
            Ok(None) | Err(_) => return None,
        }
    }
}

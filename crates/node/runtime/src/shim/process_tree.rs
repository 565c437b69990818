//! Finds and signals the descendants of a process.

use std::collections::{BTreeMap, BTreeSet};

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// A process as proc_pid_stat(5) described it.
#[derive(Clone, Copy)]
pub(super) struct Process {
    pub(super) pid: i32,
    parent: i32,
    pub(super) session: i32,
    /// In clock ticks since boot.
    start_time: u64,
}

impl Process {
    fn read(pid: i32) -> Option<Self> {
        // The name in parentheses is arbitrary bytes.
        let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        Some(Self {
            pid,
            parent: fields.get(1)?.parse().ok()?,
            session: fields.get(3)?.parse().ok()?,
            start_time: fields.get(19)?.parse().ok()?,
        })
    }

    /// Returns the PID in the process's own PID namespace.
    pub(super) fn pid_in_container(&self) -> Option<i32> {
        let status = std::fs::read(format!("/proc/{}/status", self.pid)).ok()?;
        let status = String::from_utf8_lossy(&status);
        status.lines().find(|line| line.starts_with("NSpid:"))?.rsplit('\t').next()?.parse().ok()
    }

    /// Sends a signal, unless the process has exited and its PID may have been reused.
    pub(super) fn signal(&self, signal: Signal) {
        if let Some(Ok(fd)) = Pid::from_raw(self.pid).map(|pid| pidfd_open(pid, PidfdFlags::empty()))
            && Self::read(self.pid).is_some_and(|now| now.start_time == self.start_time)
        {
            let _ = pidfd_send_signal(fd, signal);
        }
    }
}

/// Processes by parent. Reading is not atomic, so it can miss a process that is being forked or reparented.
pub(super) struct ProcessTree(BTreeMap<i32, Vec<Process>>);

impl ProcessTree {
    pub(super) fn read(pids: BTreeSet<i32>) -> Self {
        let mut children: BTreeMap<i32, Vec<Process>> = BTreeMap::new();
        for process in pids.into_iter().filter_map(Process::read) {
            children.entry(process.parent).or_default().push(process);
        }
        Self(children)
    }

    /// Removes and returns the descendants of `root`, parents first.
    pub(super) fn take_descendants(&mut self, root: i32) -> Vec<Process> {
        let (mut descendants, mut parents) = (Vec::new(), vec![root]);
        while let Some(parent) = parents.pop() {
            let children = self.0.remove(&parent).unwrap_or_default();
            parents.extend(children.iter().map(|child| child.pid));
            descendants.extend(children);
        }
        descendants
    }
}

//! Kills all processes of a cgroup and verifies that they have exited.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use super::{Hierarchies, child_cgroups, path_error};

/// The number of killed processes to wait for at a time, with one pidfd each. A container may have more processes than
/// the shim's open file limit, so the rest are listed again afterwards.
const MAX_PIDFDS: usize = 64;

impl Hierarchies {
    /// Returns the PIDs in `path` and its descendants, excluding zombies.
    pub(crate) fn processes(&self, path: &str) -> io::Result<BTreeSet<i32>> {
        let mut pids = BTreeSet::new();
        for dir in self.mounts().map(|mount| super::cgroup_dir(mount, path)) {
            collect(&dir, &mut pids)?;
        }
        Ok(pids)
    }

    /// Kills all processes in `path` and its descendants, and returns pidfds for up to `MAX_PIDFDS` of them. An empty
    /// result means that none remain.
    pub(crate) fn kill(&self, path: &str) -> io::Result<Vec<OwnedFd>> {
        // One write kills all of them at once, also those that are just being forked.
        if let Some(dir) = self.v2_dir(path) {
            let _ = fs::write(dir.join("cgroup.kill"), "1");
        }
        let mut alive = Vec::new();
        for pid in self.processes(path)? {
            // PID 0 denotes an unrelated process outside this PID namespace.
            let Some(pid) = Pid::from_raw(pid) else { continue };
            match pidfd_open(pid, PidfdFlags::empty()) {
                Ok(fd) => {
                    let _ = pidfd_send_signal(&fd, Signal::KILL);
                    if alive.len() < MAX_PIDFDS {
                        alive.push(fd);
                    }
                }
                Err(rustix::io::Errno::SRCH) => {}
                Err(e) => return Err(e.into()),
            }
        }
        Ok(alive)
    }

    /// Kills all processes in `path` and its descendants and waits for them to exit.
    ///
    /// # Errors
    ///
    /// Fails if a process is still alive after `timeout`, as in uninterruptible sleep.
    pub(crate) fn kill_and_wait(&self, path: &str, timeout: Duration) -> io::Result<()> {
        let deadline = Instant::now() + timeout;
        loop {
            let alive = self.kill(path)?;
            if alive.is_empty() {
                return Ok(());
            }
            for fd in &alive {
                let remaining = deadline.saturating_duration_since(Instant::now());
                let timeout = PollTimeout::try_from(remaining).unwrap_or(PollTimeout::MAX);
                let mut fds = [PollFd::new(fd.as_fd(), PollFlags::POLLIN)];
                while poll(&mut fds, timeout) == Err(nix::errno::Errno::EINTR) {}
            }
            if Instant::now() >= deadline {
                let pids = self.processes(path)?;
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    format!("processes {pids:?} of cgroup {path} did not exit after SIGKILL"),
                ));
            }
        }
    }
}

fn collect(dir: &Path, pids: &mut BTreeSet<i32>) -> io::Result<()> {
    let procs = match fs::read_to_string(dir.join("cgroup.procs")) {
        Ok(text) => text,
        // ENODEV: removed between opening and reading.
        Err(e) if e.kind() == io::ErrorKind::NotFound || e.raw_os_error() == Some(libc::ENODEV) => {
            return Ok(());
        }
        Err(e) => return Err(path_error(dir, &e)),
    };
    pids.extend(procs.lines().filter_map(|line| line.parse::<i32>().ok()));
    child_cgroups(dir).unwrap_or_default().iter().try_for_each(|child| collect(child, pids))
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use super::*;

    #[test]
    #[ignore = "needs root, cgroup v1"]
    fn many_processes_are_killed_with_few_descriptors() {
        let hierarchies = Hierarchies::detect().unwrap();
        let hierarchies = Hierarchies { v2: None, ..hierarchies };
        let path = format!("/stead-kill-test-{}", std::process::id());
        hierarchies.create(&path).unwrap();
        let dirs: Vec<_> = hierarchies.mounts().map(|mount| super::super::cgroup_dir(mount, &path)).collect();
        let children: Vec<Child> = (0..2 * MAX_PIDFDS)
            .map(|_| {
                let child = Command::new("sleep").arg("1000").spawn().unwrap();
                for dir in &dirs {
                    fs::write(dir.join("cgroup.procs"), child.id().to_string()).unwrap();
                }
                child
            })
            .collect();
        assert_eq!(hierarchies.processes(&path).unwrap().len(), 2 * MAX_PIDFDS);
        let reaping =
            std::thread::spawn(move || children.into_iter().for_each(|mut child| drop(child.wait())));
        assert_eq!(hierarchies.kill(&path).unwrap().len(), MAX_PIDFDS);
        hierarchies.kill_and_wait(&path, Duration::from_secs(60)).unwrap();
        assert!(hierarchies.processes(&path).unwrap().is_empty());
        reaping.join().unwrap();
        hierarchies.remove(&path).unwrap();
    }
}

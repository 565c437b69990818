//! Freezing and thawing cgroups.

use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use backoff::Backoff;

use super::{Hierarchies, path_error};

impl Hierarchies {
    /// Starts freezing, or thaws, `path` and its descendants. Prefers the v2 freezer whenever v2 is mounted, even
    /// without controllers, because it allows killing frozen processes.
    pub(crate) fn freeze(&self, path: &str, frozen: bool) -> io::Result<()> {
        let write = |file: &Path, value: &str| fs::write(file, value).map_err(|e| path_error(file, &e));
        if let Some(file) =
            self.v2_dir(path).map(|dir| dir.join("cgroup.freeze")).filter(|file| file.exists())
        {
            return write(&file, if frozen { "1" } else { "0" });
        }
        let dir = self.v1_dir("freezer", path).ok_or_else(no_freezer)?;
        write(&dir.join("freezer.state"), if frozen { "FROZEN" } else { "THAWED" })
    }

    /// Waits until all processes are frozen.
    ///
    /// # Errors
    ///
    /// Fails after `timeout`, for example if a process is blocked on disk I/O.
    pub(crate) fn wait_frozen(&self, path: &str, timeout: Duration) -> io::Result<()> {
        let deadline = Instant::now() + timeout;
        let mut backoff = Backoff::new(Duration::from_micros(100), Duration::from_millis(10));
        while !self.is_frozen(path)? {
            if Instant::now() >= deadline {
                let message = format!("its processes did not freeze within {} s", timeout.as_secs());
                return Err(io::Error::new(io::ErrorKind::TimedOut, message));
            }
            // Poll, because only v2 has a notification.
            std::thread::sleep(backoff.next_delay());
        }
        Ok(())
    }

    fn is_frozen(&self, path: &str) -> io::Result<bool> {
        let read = |file: &Path| fs::read_to_string(file).map_err(|e| path_error(file, &e));
        if let Some(dir) = self.v2_dir(path).filter(|dir| dir.join("cgroup.freeze").exists()) {
            return Ok(read(&dir.join("cgroup.events"))?.lines().any(|line| line == "frozen 1"));
        }
        let dir = self.v1_dir("freezer", path).ok_or_else(no_freezer)?;
        Ok(read(&dir.join("freezer.state"))?.trim() == "FROZEN")
    }
}

fn no_freezer() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the host has no cgroup freezer")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Returns a process's CPU time in clock ticks.
    fn cpu_ticks(pid: u32) -> u64 {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
        fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()
    }

    #[test]
    #[ignore = "needs root"]
    fn freeze_and_thaw_work_on_v1_and_v2() {
        let hierarchies = Hierarchies::detect().unwrap();
        let mut versions = vec![hierarchies.clone()];
        if hierarchies.v1_dir("freezer", "/").is_some() {
            versions.push(Hierarchies { v2: None, ..hierarchies });
        }
        for (number, version) in versions.into_iter().enumerate() {
            let path = format!("/stead-freeze-test-{}-{number}", std::process::id());
            version.create(&path).unwrap();
            let mut child = Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap();
            for mount in version.mounts() {
                fs::write(
                    super::super::cgroup_dir(mount, &path).join("cgroup.procs"),
                    child.id().to_string(),
                )
                .unwrap();
            }
            version.freeze(&path, true).unwrap();
            version.wait_frozen(&path, Duration::from_secs(10)).unwrap();
            let before = cpu_ticks(child.id());
            version.freeze(&path, false).unwrap();
            let deadline = Instant::now() + Duration::from_secs(30);
            while cpu_ticks(child.id()) == before {
                assert!(Instant::now() < deadline, "it keeps running");
                std::thread::yield_now();
            }
            version.freeze(&path, true).unwrap();
            version.wait_frozen(&path, Duration::from_secs(10)).unwrap();
            let frozen = cpu_ticks(child.id());
            // Spin for one clock tick; the frozen child must not advance.
            let own_ticks = cpu_ticks(std::process::id());
            while cpu_ticks(std::process::id()) == own_ticks {}
            assert_eq!(cpu_ticks(child.id()), frozen);
            version.freeze(&path, false).unwrap();
            child.kill().unwrap();
            child.wait().unwrap();
            version.remove(&path).unwrap();
        }
    }
}

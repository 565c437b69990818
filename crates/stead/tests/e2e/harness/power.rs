//! Simulates power loss by killing every process that stead has started.

use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::Stead;

/// An instance's cgroup and runtime directory, read from its sandbox records.
pub(crate) struct Instance {
    /// `/stead-<id>`, in every hierarchy of cgroups.
    cgroup: String,
    /// `/run/stead/<id>`.
    pub(crate) run_dir: PathBuf,
}

/// Returns the path of each sandbox's `sandbox.json`.
pub(crate) fn sandbox_records(stead: &Stead) -> Vec<PathBuf> {
    let sandboxes = fs::read_dir(stead.dir().join("sandboxes")).into_iter().flatten().flatten();
    sandboxes.map(|entry| entry.path().join("sandbox.json")).filter(|file| file.exists()).collect()
}

impl Instance {
    fn discover(stead: &Stead) -> Option<Self> {
        // A sandbox may be removed concurrently.
        let text = sandbox_records(stead).iter().find_map(|record| fs::read(record).ok())?;
        let record: Value = serde_json::from_slice(&text).expect("a record");
        let socket = Path::new(record["socket"].as_str().expect("a socket"));
        Some(Self {
            cgroup: record["cgroup_root"].as_str().expect("a cgroup").to_owned(),
            run_dir: socket.parent().expect("a folder").to_owned(),
        })
    }

    /// Returns the instance's cgroup directories, children before parents.
    fn cgroups(&self) -> Vec<PathBuf> {
        let mounts = fs::read_to_string("/proc/self/mountinfo").expect("mounts");
        let hierarchies = mounts.lines().filter(|line| line.contains(" - cgroup"));
        let roots = hierarchies.filter_map(|line| line.split(' ').nth(4));
        let mut all: Vec<_> =
            roots.map(|root| Path::new(root).join(self.cgroup.trim_start_matches('/'))).collect();
        let mut next = 0;
        while let Some(dir) = all.get(next) {
            let children = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
            let children: Vec<_> = children.filter(|path| path.is_dir()).collect();
            all.extend(children);
            next += 1;
        }
        all.retain(|dir| dir.exists());
        all.reverse();
        all
    }

    /// Kills the shims and all container processes, and removes the cgroups.
    fn kill_all(&self) {
        loop {
            let files = self.cgroups().into_iter().map(|dir| dir.join("cgroup.procs"));
            let pids: Vec<i32> = files
                .flat_map(|file| {
                    let text = fs::read_to_string(file).unwrap_or_default();
                    text.lines().filter_map(|line| line.parse().ok()).collect::<Vec<_>>()
                })
                .collect();
            if pids.is_empty() {
                break;
            }
            for pid in pids {
                // The process may already have died with another one.
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
        for dir in self.cgroups() {
            while fs::remove_dir(&dir).is_err_and(|e| e.kind() == std::io::ErrorKind::ResourceBusy) {
                std::thread::yield_now();
            }
        }
    }
}

/// Kills stead and all pod processes. Returns the instance, or `None` if it never had a pod.
pub(crate) fn kill_daemon_and_pods(stead: &mut Stead) -> Option<Instance> {
    let instance = Instance::discover(stead);
    stead.kill();
    instance.inspect(Instance::kill_all)
}

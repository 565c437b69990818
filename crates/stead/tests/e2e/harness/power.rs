//! A machine without power: every process that stead has started there ends at the same time.

use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::Stead;

/// What is known of the instance from what its sandboxes have written down.
pub(crate) struct Instance {
    /// `/stead-<id>`, in every hierarchy of cgroups.
    cgroup: String,
    /// `/run/stead/<id>`.
    pub(crate) run_dir: PathBuf,
}

/// What is written down of each sandbox.
pub(crate) fn sandbox_records(stead: &Stead) -> Vec<PathBuf> {
    let sandboxes = fs::read_dir(stead.dir().join("sandboxes")).into_iter().flatten().flatten();
    sandboxes.map(|entry| entry.path().join("sandbox.json")).filter(|file| file.exists()).collect()
}

impl Instance {
    fn discover(stead: &Stead) -> Option<Self> {
        // One may go at the same time.
        let text = sandbox_records(stead).iter().find_map(|record| fs::read(record).ok())?;
        let record: Value = serde_json::from_slice(&text).expect("a record");
        let socket = Path::new(record["socket"].as_str().expect("a socket"));
        Some(Self {
            cgroup: record["cgroup_root"].as_str().expect("a cgroup").to_owned(),
            run_dir: socket.parent().expect("a folder").to_owned(),
        })
    }

    /// The folders of the instance's cgroups, those below others first.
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

    /// Kills the shims first, as nobody else would have it, and then all that they held.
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
                // It may have ended with another.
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

/// Kills stead, and all that its pods are. Answers with what it was, unless there has never been a pod.
pub(crate) fn kill_daemon_and_pods(stead: &mut Stead) -> Option<Instance> {
    let instance = Instance::discover(stead);
    stead.kill();
    instance.inspect(Instance::kill_all)
}

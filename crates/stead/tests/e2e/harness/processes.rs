//! Finds the processes of a pod or an instance, for tests that kill them.

use std::path::Path;

use nix::unistd::Pid;

/// Returns the shim process of the pod with this UID.
pub(crate) fn shim_of(uid: &str) -> Option<Pid> {
    find_process(|args| args.contains(&"shim") && args.iter().any(|arg| arg.ends_with(uid)))
}

/// Returns the etcd process with this data directory.
pub(crate) fn etcd_of(data: &Path) -> Pid {
    let flag = format!("--data-dir={}", data.canonicalize().expect("a folder").display());
    // A crashed etcd is restarted after a delay.
    super::poll(|| {
        find_process(|args| args[0] == "etcd" && args.contains(&flag.as_str()))
            .ok_or_else(|| format!("no etcd runs with {flag}"))
    })
}

/// Finds a process by its command-line arguments.
pub(crate) fn find_process(is_match: impl Fn(&[&str]) -> bool) -> Option<Pid> {
    let is_match = |pid: &i32| {
        let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        is_match(&String::from_utf8_lossy(&command).split('\0').collect::<Vec<_>>())
    };
    let processes = std::fs::read_dir("/proc").expect("/proc").flatten();
    let mut pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.find(is_match).map(Pid::from_raw)
}

/// Returns the current children of a process.
pub(crate) fn children_of(pid: Pid) -> Vec<Pid> {
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    children.split_whitespace().filter_map(|child| child.parse().ok()).map(Pid::from_raw).collect()
}

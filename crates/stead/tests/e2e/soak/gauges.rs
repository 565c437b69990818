//! The resources that a soak run watches. Each is summed over the nodes, and unaffected by other tests.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::cluster::{Cluster, Node};

pub(super) struct Gauge {
    pub(super) name: &'static str,
    /// Growth over a whole run up to which it is not a leak.
    pub(super) tolerance: u32,
    pub(super) read: fn(&Cluster) -> usize,
}

pub(super) const ALL: &[Gauge] = &[
    Gauge { name: "descriptors", tolerance: 4, read: |cluster| sum(cluster, descriptors) },
    Gauge { name: "processes", tolerance: 4, read: |cluster| sum(cluster, processes) },
    Gauge { name: "cgroups", tolerance: 4, read: |cluster| sum(cluster, cgroups) },
    Gauge { name: "mounts", tolerance: 4, read: |cluster| sum(cluster, mounts) },
    Gauge { name: "files", tolerance: 4, read: |cluster| sum(cluster, files) },
    // The watch history (16 MiB), the store's cache and an hour of events fill slowly.
    Gauge { name: "memory (KiB)", tolerance: 32 << 10, read: |cluster| sum(cluster, memory) },
    Gauge { name: "metric series", tolerance: 4, read: metric_series },
];

fn sum(cluster: &Cluster, read: fn(&Node) -> usize) -> usize {
    cluster.nodes.iter().map(read).sum()
}

/// Reads a file of a process or cgroup that may be gone.
fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn entries(dir: impl AsRef<Path>) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}

/// Lists `dir` and the directories below it.
fn directories(dir: PathBuf) -> Vec<PathBuf> {
    let below = entries(dir.clone()).filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    below.flat_map(|entry| directories(entry.path())).chain([dir]).collect()
}

/// Lists the node's top cgroup in each hierarchy.
fn top_cgroups(node: &Node) -> impl Iterator<Item = PathBuf> {
    let mounts = entries("/sys/fs/cgroup").map(|entry| entry.path()).chain(["/sys/fs/cgroup".into()]);
    mounts.map(|mount| mount.join(&node.cgroup)).filter(|dir| dir.exists())
}

fn pids_cgroup(node: &Node) -> PathBuf {
    top_cgroups(node).find(|dir| dir.join("pids.current").exists()).expect("the pids controller")
}

fn daemon_children(node: &Node) -> Vec<String> {
    let threads = entries(format!("/proc/{}/task", node.stead.pid()));
    let children: String = threads.map(|thread| read(thread.path().join("children"))).collect();
    children.split_whitespace().map(str::to_owned).collect()
}

/// Lists the PIDs of the daemon, its children and the shims.
fn own_processes(node: &Node) -> Vec<String> {
    let pids: String =
        directories(pids_cgroup(node)).iter().map(|dir| read(dir.join("cgroup.procs"))).collect();
    let shims = pids.lines().filter(|pid| read(format!("/proc/{pid}/comm")) == "stead-shim\n");
    shims.map(str::to_owned).chain(daemon_children(node)).chain([node.stead.pid().to_string()]).collect()
}

fn descriptors(node: &Node) -> usize {
    own_processes(node).iter().map(|pid| entries(format!("/proc/{pid}/fd")).count()).sum()
}

/// Includes zombies.
fn processes(node: &Node) -> usize {
    let in_pods: usize = read(pids_cgroup(node).join("pids.current")).trim().parse().expect("a number");
    in_pods + daemon_children(node).len()
}

pub(crate) fn cgroups(node: &Node) -> usize {
    top_cgroups(node).flat_map(directories).count()
}

fn mounts(node: &Node) -> usize {
    let test_dir = node.stead.dir().parent().and_then(Path::file_name).expect("the directory of the hosts");
    let own = format!("/{}/{}/", test_dir.display(), node.name);
    read(format!("/proc/{}/mountinfo", node.stead.pid())).lines().filter(|line| line.contains(&own)).count()
}

/// Counts the entries of the data directory, the runtime directory and `/var/log`.
fn files(node: &Node) -> usize {
    let id = node.cgroup.trim_start_matches("stead-");
    let run = entries(format!("/proc/{}/root/run/stead", node.stead.pid()));
    let run =
        run.filter(|entry| entry.file_name().to_string_lossy().starts_with(id)).map(|entry| entry.path());
    let var_log = PathBuf::from(format!("/proc/{}/root/var/log", node.stead.pid()));
    run.chain([var_log]).flat_map(directories).flat_map(entries).count() + data_files(node.stead.dir())
}

/// Counts the entries of a data directory. Archives fill over days, so only the entries beyond their limits count.
fn data_files(root: &Path) -> usize {
    let limit = |dir: &Path| match dir.strip_prefix(root).expect("a subdirectory") {
        dir if dir == Path::new("state-snapshots") => 10,
        // A stream has one partial segment for each of nine days, and up to 32 full ones.
        dir if dir.parent() == Some(Path::new("history")) => 9 + 32,
        // The log archive is limited by size and age.
        dir if dir.starts_with("pod-logs") => usize::MAX,
        _ => 0,
    };
    directories(root.to_owned()).iter().map(|dir| entries(dir).count().saturating_sub(limit(dir))).sum()
}

fn memory(node: &Node) -> usize {
    let anonymous = |pid: &String| {
        let status = read(format!("/proc/{pid}/status"));
        status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse::<usize>().ok()
    };
    own_processes(node).iter().filter_map(anonymous).sum()
}

/// Returns the metrics of the server and of every node.
pub(crate) fn metrics(cluster: &Cluster) -> String {
    let nodes = cluster.nodes.iter().map(|node| format!("/api/v1/nodes/{}/proxy/metrics", node.name));
    nodes.chain(["/metrics".to_owned()]).map(|path| cluster.api().run(&format!("get --raw {path}"))).collect()
}

/// Series that differ only in the HTTP status count once: rare conflicts keep adding to that bounded set for hours.
fn metric_series(cluster: &Cluster) -> usize {
    let text = metrics(cluster);
    let series = text.lines().filter(|line| !line.starts_with('#'));
    let (by_status, others): (Vec<_>, Vec<_>) = series.partition(|line| line.contains(",code="));
    others.len() + by_status.iter().map(|line| line.split(",code=").next()).collect::<BTreeSet<_>>().len()
}

#[test]
fn files_beyond_the_limit_of_an_archive_are_counted() {
    for (archive, expected) in [("state-snapshots", 40), ("history/usage", 9), ("history", 50)] {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join(archive);
        fs::create_dir_all(&dir).unwrap();
        let before = data_files(root.path());
        for name in 0..50 {
            fs::write(dir.join(name.to_string()), "").unwrap();
        }
        assert_eq!(data_files(root.path()) - before, expected, "{archive}");
    }
}

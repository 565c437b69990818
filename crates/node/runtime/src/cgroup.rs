//! Manages a cgroup path across all of the host's hierarchies: v1, v2 or hybrid.
//!
//! Writing a PID to v1's `cgroup.procs` blocks for 10 to 15 ms on a kernel grace period. A single-threaded process
//! avoids that by writing `0` to `tasks`, or by being cloned directly into a v2 cgroup.

mod devices;
mod freeze;
mod host;
mod huge_pages;
mod kill;
mod limits;
mod metrics;
mod usage;

pub(crate) use devices::oci_device_rules;
pub use host::HostCgroups;
pub use huge_pages::huge_page_pools;
pub use limits::host_pid_limit;
pub(crate) use metrics::MetricsReader;

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use backoff::Backoff;
use mount_table::Mount;
use rustix::fs::{Access, Mode, OFlags, access};
use serde::{Deserialize, Serialize};

/// The v1 controllers with per-pod cgroups. Java ignores its limits if it finds no `cpuset`.
const PER_POD_CONTROLLERS: [&str; 7] = ["cpu", "cpuacct", "cpuset", "devices", "hugetlb", "memory", "pids"];

/// The number of attempts to remove a cgroup that the kernel still counts a dead process in.
const MAX_REMOVE_ATTEMPTS: u32 = 11;
const REMOVE_BACKOFF: Backoff = Backoff::uncapped(Duration::from_millis(1));

/// One mounted v1 hierarchy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct V1 {
    /// The mount point on the host.
    pub(crate) mount: PathBuf,
    /// The hierarchy's controllers, or `name=…`.
    pub(crate) controllers: Vec<String>,
    /// Whether pods stay in their shim's cgroup, to save time in a hierarchy that stead does not use. Absent in records
    /// of older releases, which created cgroups in every hierarchy.
    #[serde(default)]
    pub(crate) is_shared: bool,
}

impl V1 {
    fn has(&self, controller: &str) -> bool {
        self.controllers.iter().any(|c| c == controller)
    }

    /// Moves the calling process into the cgroup `path`.
    fn join(&self, path: &str) -> io::Result<()> {
        let tasks = cgroup_dir(&self.mount, path).join("tasks");
        fs::write(&tasks, "0").map_err(|e| path_error(&tasks, &e))
    }
}

/// All cgroup hierarchies of the host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hierarchies {
    /// The v1 hierarchies, in mountinfo order.
    pub(crate) v1: Vec<V1>,
    /// The v2 mount point.
    pub(crate) v2: Option<PathBuf>,
}

impl Hierarchies {
    /// Detects the hierarchies from mountinfo.
    pub(crate) fn detect() -> io::Result<Self> {
        let hierarchies = Self::from_mounts(mount_table::read()?);
        if hierarchies.v1.is_empty() && hierarchies.v2.is_none() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "no cgroup file system is mounted"));
        }
        Ok(hierarchies.mark_shared())
    }

    /// Marks the hierarchies that need no per-pod cgroups. If v2 is mounted, it handles freezing and killing.
    fn mark_shared(mut self) -> Self {
        let is_per_pod = |hierarchy: &V1| {
            PER_POD_CONTROLLERS.iter().any(|controller| hierarchy.has(controller))
                || self.v2.is_none() && hierarchy.has("freezer")
        };
        for hierarchy in &mut self.v1 {
            hierarchy.is_shared = !is_per_pod(hierarchy);
        }
        self
    }

    fn from_mounts(mounts: Vec<Mount>) -> Self {
        let mut hierarchies = Self { v1: Vec::new(), v2: None };
        for Mount { root, point, fs_type, fs_options, .. } in mounts {
            // A mount of a part of a hierarchy (inside a container, say) is not the hierarchy, unless it is
            // the only one there is; the first mount of each wins.
            match &*fs_type {
                "cgroup2" if hierarchies.v2.is_none() => hierarchies.v2 = Some(point),
                "cgroup" if !root.starts_with("/..") => {
                    let controllers: Vec<String> = fs_options
                        .split(',')
                        .filter(|o| !matches!(*o, "rw" | "ro" | "xattr" | "none" | "clone_children"))
                        .filter(|o| !o.starts_with("release_agent="))
                        .map(str::to_owned)
                        .collect();
                    if !hierarchies.v1.iter().any(|h| h.controllers == controllers) {
                        hierarchies.v1.push(V1 { mount: point, controllers, is_shared: false });
                    }
                }
                _ => {}
            }
        }
        hierarchies
    }

    /// Returns whether only cgroup v2 is mounted.
    pub(crate) fn unified(&self) -> bool {
        self.v1.is_empty()
    }

    fn mounts(&self) -> impl Iterator<Item = &Path> {
        self.v1.iter().map(|h| h.mount.as_path()).chain(self.v2.as_deref())
    }

    /// Fails if this process may not create cgroups in every hierarchy.
    pub(crate) fn check_writable(&self) -> io::Result<()> {
        self.mounts()
            .try_for_each(|mount| access(mount, Access::WRITE_OK).map_err(|e| path_error(mount, &e.into())))
    }

    /// Returns the directory of `path` in the v1 hierarchy of `controller`.
    pub(crate) fn v1_dir(&self, controller: &str, path: &str) -> Option<PathBuf> {
        self.v1.iter().find(|h| h.has(controller)).map(|h| cgroup_dir(&h.mount, path))
    }

    /// Returns the directory of `path` in the v2 hierarchy.
    pub(crate) fn v2_dir(&self, path: &str) -> Option<PathBuf> {
        self.v2.as_deref().map(|mount| cgroup_dir(mount, path))
    }

    /// Returns whether `path` may contain processes. If v2 is mounted, every process starts in its cgroup, which is
    /// removed last.
    pub(crate) fn may_have_processes(&self, path: &str) -> bool {
        self.v2_dir(path).is_none_or(|dir| dir.try_exists().unwrap_or(true))
    }

    /// Returns the layout of older releases, with per-pod cgroups in every hierarchy.
    pub(crate) fn unshared(mut self) -> Self {
        self.v1.iter_mut().for_each(|hierarchy| hierarchy.is_shared = false);
        self
    }

    /// Returns the v1 hierarchies with per-pod cgroups.
    pub(crate) fn per_pod_v1(&self) -> impl Iterator<Item = &V1> {
        self.v1.iter().filter(|hierarchy| !hierarchy.is_shared)
    }

    /// Creates and initializes `path` and its parents in every hierarchy.
    pub(crate) fn create(&self, path: &str) -> io::Result<()> {
        self.create_in(self.v1.iter(), path)
    }

    /// Creates and initializes a pod or container cgroup and its parents.
    pub(crate) fn create_per_pod(&self, path: &str) -> io::Result<()> {
        self.create_in(self.per_pod_v1(), path)
    }

    fn create_in<'a>(&self, v1: impl Iterator<Item = &'a V1>, path: &str) -> io::Result<()> {
        for hierarchy in v1 {
            let dir = cgroup_dir(&hierarchy.mount, path);
            fs::create_dir_all(&dir).map_err(|e| path_error(&dir, &e))?;
            if hierarchy.has("cpuset") {
                init_cpuset(&hierarchy.mount, path)?;
            }
        }
        let Some(mount) = &self.v2 else { return Ok(()) };
        let dir = cgroup_dir(mount, path);
        fs::create_dir_all(&dir).map_err(|e| path_error(&dir, &e))?;
        if self.unified() {
            let mut level = mount.clone();
            for part in Path::new(path.trim_start_matches('/')).components() {
                enable_controllers(&level)?;
                level.push(part);
            }
        }
        Ok(())
    }

    /// Creates `path` in a single hierarchy (v2 if mounted), which is enough to list and kill its processes. The
    /// parent's limits apply.
    pub(crate) fn create_for_processes(&self, path: &str) -> io::Result<()> {
        let Some(mount) = self.v2.as_deref().or_else(|| self.first_v1().map(|first| &*first.mount)) else {
            return Ok(());
        };
        let dir = cgroup_dir(mount, path);
        fs::create_dir_all(&dir).map_err(|e| path_error(&dir, &e))
    }

    /// Moves the single-threaded calling process into `path` where [`Self::create_for_processes`] created it, and into
    /// its parent in other v1 hierarchies. The process is already in the v2 cgroup.
    pub(crate) fn join_v1_for_processes(&self, path: &str) -> io::Result<()> {
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        let tracking = self.first_v1().filter(|_| self.v2.is_none());
        let group = |hierarchy: &V1| if tracking == Some(hierarchy) { path } else { parent };
        self.v1.iter().try_for_each(|hierarchy| hierarchy.join(group(hierarchy)))
    }

    /// Returns the first per-pod v1 hierarchy whose cgroups need no initialization.
    fn first_v1(&self) -> Option<&V1> {
        self.per_pod_v1().find(|hierarchy| !hierarchy.has("cpuset"))
    }

    /// Opens the v2 directory of `path`, for `clone3` to start a child in.
    pub(crate) fn open_v2(&self, path: &str) -> io::Result<Option<OwnedFd>> {
        let Some(dir) = self.v2_dir(path) else { return Ok(None) };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Some(rustix::fs::open(&dir, flags, Mode::empty()).map_err(|e| path_error(&dir, &e.into()))?))
    }

    /// Moves the single-threaded calling process into a container's v1 cgroups.
    pub(crate) fn join_v1(&self, path: &str) -> io::Result<()> {
        self.per_pod_v1().try_for_each(|hierarchy| hierarchy.join(path))
    }

    /// Moves `pid`, and every process that is in `path` in some hierarchy, into `path` in all of them. Limits, freezing
    /// and fencing must not depend on which hierarchies an OCI runtime has joined.
    pub(crate) fn adopt(&self, path: &str, pid: i32) -> io::Result<()> {
        let mut processes = self.processes(path)?;
        processes.insert(pid);
        for mount in self.per_pod_v1().map(|hierarchy| &hierarchy.mount).chain(&self.v2) {
            let file = cgroup_dir(mount, path).join("cgroup.procs");
            let members = fs::read_to_string(&file).map_err(|e| path_error(&file, &e))?;
            for process in processes.iter().map(i32::to_string) {
                if members.lines().all(|member| member != process)
                    && let Err(e) = fs::write(&file, process)
                    && e.raw_os_error() != Some(libc::ESRCH)
                {
                    return Err(path_error(&file, &e));
                }
            }
        }
        Ok(())
    }

    /// Removes `path` and its descendants from every hierarchy. They must have no processes.
    pub(crate) fn remove(&self, path: &str) -> io::Result<()> {
        self.mounts().try_for_each(|mount| remove_tree(&cgroup_dir(mount, path)))
    }
}

fn cgroup_dir(mount: &Path, path: &str) -> PathBuf {
    mount.join(path.trim_start_matches('/'))
}

/// Adds the file path to an I/O error.
pub(crate) fn path_error(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Enables the available controllers that stead uses for the children of the v2 cgroup `dir`.
fn enable_controllers(dir: &Path) -> io::Result<()> {
    let list = |file: &str| fs::read_to_string(dir.join(file)).map_err(|e| path_error(&dir.join(file), &e));
    let (available, enabled) = (list("cgroup.controllers")?, list("cgroup.subtree_control")?);
    let contains = |list: &str, name: &str| list.split_whitespace().any(|c| c == name);
    for controller in ["cpu", "cpuset", "io", "memory", "pids"] {
        if contains(&available, controller) && !contains(&enabled, controller) {
            let file = dir.join("cgroup.subtree_control");
            fs::write(&file, format!("+{controller}")).map_err(|e| path_error(&file, &e))?;
        }
    }
    Ok(())
}

/// Copies CPUs and memory nodes from the parent, because a new v1 cpuset has none and cannot be joined. The kernel then
/// initializes its children.
fn init_cpuset(mount: &Path, path: &str) -> io::Result<()> {
    let is_set = |file| {
        fs::read_to_string(cgroup_dir(mount, path).join(file)).is_ok_and(|setting| !setting.trim().is_empty())
    };
    if ["cpuset.cpus", "cpuset.mems"].into_iter().all(is_set) {
        return Ok(());
    }
    let mut level = mount.to_owned();
    for part in Path::new(path.trim_start_matches('/')).components() {
        let parent = level.clone();
        level.push(part);
        for file in ["cpuset.cpus", "cpuset.mems"] {
            let setting = level.join(file);
            if fs::read_to_string(&setting).map_err(|e| path_error(&setting, &e))?.trim().is_empty() {
                let inherited = fs::read_to_string(parent.join(file)).map_err(|e| path_error(&parent, &e))?;
                fs::write(&setting, inherited).map_err(|e| path_error(&setting, &e))?;
            }
        }
        let clone_children = level.join("cgroup.clone_children");
        fs::write(&clone_children, "1").map_err(|e| path_error(&clone_children, &e))?;
    }
    Ok(())
}

fn remove_tree(dir: &Path) -> io::Result<()> {
    let children = match child_cgroups(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other.map_err(|e| path_error(dir, &e))?,
    };
    children.iter().try_for_each(|child| remove_tree(child))?;
    // Retry for up to 2 s: a dead process leaves its cgroup some time after its parent is notified, and only v2 reports
    // when.
    for attempt in 0..MAX_REMOVE_ATTEMPTS {
        match fs::remove_dir(dir) {
            Ok(()) => return Ok(()),
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(e) if e.raw_os_error() == Some(libc::EBUSY) && attempt + 1 < MAX_REMOVE_ATTEMPTS => {
                std::thread::sleep(REMOVE_BACKOFF.delay(attempt));
            }
            Err(e) => return Err(path_error(dir, &e)),
        }
    }
    Ok(())
}

/// Returns the directories of a cgroup's children.
fn child_cgroups(dir: &Path) -> io::Result<Vec<PathBuf>> {
    // A cgroup's link count is 2 plus its number of children, so a leaf's many control files need not be listed.
    if fs::metadata(dir)?.nlink() == 2 {
        return Ok(Vec::new());
    }
    let children = fs::read_dir(dir)?.flatten().filter(|entry| entry.file_type().is_ok_and(|t| t.is_dir()));
    Ok(children.map(|entry| entry.path()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn parse(table: &str) -> Hierarchies {
        Hierarchies::from_mounts(mount_table::parse(table.as_bytes()))
    }

    #[test]
    fn hybrid_layout_is_read_from_mountinfo() {
        let hierarchies = parse(
            "31 23 0:28 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755\n\
             32 31 0:29 / /sys/fs/cgroup/cpu,cpuacct rw,relatime shared:9 - cgroup cgroup rw,cpu,cpuacct\n\
             40 31 0:37 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd\n\
             41 31 0:38 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw\n\
             52 31 0:29 / /somewhere/else rw,relatime - cgroup cgroup rw,cpu,cpuacct\n",
        );
        assert_eq!(hierarchies.v2.as_deref(), Some(Path::new("/sys/fs/cgroup/unified")));
        assert_eq!(hierarchies.v1.len(), 2);
        assert_eq!(
            hierarchies.v1_dir("cpuacct", "/a/b"),
            Some(PathBuf::from("/sys/fs/cgroup/cpu,cpuacct/a/b"))
        );
        assert_eq!(hierarchies.v1[1].controllers, ["name=systemd"]);
        assert!(!hierarchies.unified());
        let shared = |hierarchies: Hierarchies| {
            hierarchies.mark_shared().v1.iter().map(|v1| v1.is_shared).collect::<Vec<_>>()
        };
        assert_eq!(shared(hierarchies.clone()), [false, true]);
        let freezer = V1 { mount: "/f".into(), controllers: vec!["freezer".to_owned()], is_shared: false };
        let hierarchies = Hierarchies { v1: vec![freezer], v2: hierarchies.v2 };
        assert_eq!(shared(hierarchies.clone()), [true]);
        assert_eq!(
            shared(Hierarchies { v2: None, ..hierarchies }),
            [false],
            "nothing else holds processes still"
        );
    }

    #[test]
    fn pods_from_older_releases_use_every_hierarchy() {
        let record = r#"{"v1":[{"mount":"/b","controllers":["blkio"]}],"v2":"/u"}"#;
        let hierarchies: Hierarchies = serde_json::from_str(record).unwrap();
        assert_eq!(hierarchies.per_pod_v1().count(), 1);
        assert_eq!(hierarchies.mark_shared().unshared().per_pod_v1().count(), 1);
    }

    #[test]
    fn unified_layout_is_read_from_mountinfo() {
        let hierarchies = parse("25 23 0:22 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate\n");
        assert!(hierarchies.unified());
        assert_eq!(hierarchies.v2_dir("/x"), Some(PathBuf::from("/sys/fs/cgroup/x")));
    }

    #[test]
    #[ignore = "needs root"]
    fn cgroups_are_created_and_removed_in_every_hierarchy() {
        let hierarchies = Hierarchies::detect().unwrap();
        let top = format!("/stead-cgroup-test-{}", std::process::id());
        let path = format!("{top}/burstable/pod1");
        hierarchies.create(&path).unwrap();
        assert!(hierarchies.mounts().all(|m| cgroup_dir(m, &path).is_dir()));
        let shim = format!("{top}/shims/pod1");
        hierarchies.create(&format!("{top}/shims")).unwrap();
        hierarchies.create_for_processes(&shim).unwrap();
        assert_eq!(hierarchies.mounts().filter(|m| cgroup_dir(m, &shim).is_dir()).count(), 1);
        hierarchies.remove(&top).unwrap();
        assert!(hierarchies.mounts().all(|m| !cgroup_dir(m, &top).exists()));
    }
}

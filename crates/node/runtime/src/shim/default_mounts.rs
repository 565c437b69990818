//! A container's default mounts and masked paths, as in containerd's CRI plugin (`internal/cri/opts`, `oci/spec.go`).
//!
//! Each mount is created detached with fsopen(2) and then attached by [`safe_path`], so that no host file is accessed
//! through a path that an image or volume controls.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, fstat, openat2, statat, symlinkat};
use rustix::io::Errno;
use rustix::mount::{MountAttrFlags, MountPropagationFlags, OpenTreeFlags, open_tree};

use super::devices::{self, DeviceNode};
use super::rootfs::{Volume, clone_private_tree, file_system};
use super::shared_memory::SharedMemory;
use super::user_namespace::host_id;
use super::{proc_mounts, safe_path, sys};
use crate::cgroup::{Hierarchies, path_error};
use crate::{ContainerConfig, IdRange, Propagation};

/// The masked paths, from containerd's list.
pub(super) const MASKED: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];

/// The read-only paths, from containerd's list.
pub(super) const READ_ONLY: [&str; 5] =
    ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// The symlinks in `/dev` and their targets.
const LINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
];

/// The mount flags nosuid, nodev and noexec.
const NOSUID_NODEV_NOEXEC: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_NOSUID
    .union(MountAttrFlags::MOUNT_ATTR_NODEV)
    .union(MountAttrFlags::MOUNT_ATTR_NOEXEC);

/// The host resources that a container needs besides volumes, opened before leaving the host's mount namespace.
pub(super) struct HostResources {
    cgroups: Cgroups,
    shared_memory: OwnedFd,
    devices: Vec<DeviceNode>,
    /// The host's `/dev/null`, if a volume covers that path in the container.
    null: Option<OwnedFd>,
}

/// Detached mounts of the container's cgroups.
enum Cgroups {
    /// The cgroup on a v2-only host.
    Unified(Option<OwnedFd>),
    /// The v1 cgroups, by controller name.
    V1(Vec<(String, OwnedFd)>),
}

impl HostResources {
    /// Opens the resources for a container, given its cgroup and the pod's `/dev/shm`.
    pub(super) fn open(
        config: &ContainerConfig,
        hierarchies: &Hierarchies,
        cgroup: &str,
        shared_memory: &SharedMemory,
    ) -> io::Result<Self> {
        let tree = |path: &Path| clone_private_tree(path, OpenTreeFlags::empty());
        let cgroups = if hierarchies.unified() {
            Cgroups::Unified(hierarchies.v2_dir(cgroup).as_deref().map(tree).transpose()?)
        } else {
            let controllers = hierarchies.per_pod_v1().flat_map(|hierarchy| &hierarchy.controllers);
            let dirs = controllers.filter_map(|name| Some((name, hierarchies.v1_dir(name, cgroup)?)));
            Cgroups::V1(dirs.map(|(name, dir)| Ok((name.clone(), tree(&dir)?))).collect::<io::Result<_>>()?)
        };
        Ok(Self {
            cgroups,
            shared_memory: shared_memory.tree()?,
            devices: devices::nodes(config, is_covered_by_volume(config, "/dev"))?,
            null: is_covered_by_volume(config, "/dev/null")
                .then(|| tree(Path::new("/dev/null")))
                .transpose()?,
        })
    }
}

/// Returns whether a volume is mounted at or above `path`.
pub(super) fn is_covered_by_volume(config: &ContainerConfig, path: &str) -> bool {
    config.mounts.iter().any(|volume| Path::new(path).starts_with(&volume.destination))
}

/// Assembles a container's file systems in its own mount namespace.
pub(super) struct RootfsBuilder<'a> {
    /// The container's root.
    pub(super) root: &'a OwnedFd,
    pub(super) config: &'a ContainerConfig,
}

impl RootfsBuilder<'_> {
    /// Mounts the container's root over this process's empty root.
    pub(super) fn attach_root(&self) -> io::Result<()> {
        safe_path::attach(&root()?, self.root)
    }

    /// Mounts `/proc`, `/sys` and `/dev` with their submounts.
    pub(super) fn mount_defaults(&self, host: &HostResources, users: Option<IdRange>) -> io::Result<()> {
        for name in ["dev", "proc", "sys"] {
            self.reject_symlink(name)?;
        }
        let privileged = self.config.security.privileged;
        let access = if privileged { MountAttrFlags::empty() } else { MountAttrFlags::MOUNT_ATTR_RDONLY };
        // Always mounted: `proc_mounts` recognizes the targets of volumes by it.
        let proc = file_system("proc", &[], NOSUID_NODEV_NOEXEC)?;
        safe_path::attach_at(self.root, &proc, Path::new("/proc"))?;
        let dev_flags = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_STRICTATIME;
        let dev = self.mount("/dev", "tmpfs", &[("mode", "755"), ("size", "65536k")], dev_flags)?;
        let tty_group = host_id(users, 5).to_string();
        let devpts_options = [("ptmxmode", "0666"), ("mode", "0620"), ("gid", &tty_group)];
        let devpts_flags = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NOEXEC;
        self.mount("/dev/pts", "devpts", &devpts_options, devpts_flags)?;
        self.mount("/dev/mqueue", "mqueue", &[], NOSUID_NODEV_NOEXEC)?;
        self.mount("/sys", "sysfs", &[], NOSUID_NODEV_NOEXEC | access)?;
        if !is_covered_by_volume(self.config, "/sys/fs/cgroup") {
            self.mount_cgroups(&host.cgroups, access)?;
        }
        if !is_covered_by_volume(self.config, "/dev/shm") {
            sys::set_mount_attributes(
                &host.shared_memory,
                false,
                NOSUID_NODEV_NOEXEC,
                MountPropagationFlags::empty(),
            )?;
            safe_path::attach_at(self.root, &host.shared_memory, Path::new("/dev/shm"))?;
        }
        let umask = nix::sys::stat::umask(nix::sys::stat::Mode::empty());
        host.devices.iter().try_for_each(|node| node.create(self.root))?;
        nix::sys::stat::umask(umask);
        let Some(dev) = dev else { return Ok(()) };
        if statat(proc, "kcore", AtFlags::empty()).is_ok() {
            symlinkat("/proc/kcore", &dev, "core")?;
        }
        Ok(LINKS.iter().try_for_each(|(name, destination)| symlinkat(*destination, &dev, *name))?)
    }

    /// Rejects a symlink with which the image could redirect a kernel file system, for example into a volume.
    pub(super) fn reject_symlink(&self, name: &str) -> io::Result<()> {
        match statat(self.root, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Symlink => {
                Err(io::Error::other(format!("/{name} of the image is a symbolic link")))
            }
            _ => Ok(()),
        }
    }

    /// Mounts a new file system, unless a volume covers that path.
    fn mount(
        &self,
        destination: &str,
        kind: &str,
        options: &[(&str, &str)],
        attributes: MountAttrFlags,
    ) -> io::Result<Option<OwnedFd>> {
        if is_covered_by_volume(self.config, destination) {
            return Ok(None);
        }
        let tree = file_system(kind, options, attributes)?;
        safe_path::attach_at(self.root, &tree, Path::new(destination))?;
        Ok(Some(tree))
    }

    /// Mounts the container's cgroups at `/sys/fs/cgroup`; for v1, one directory per controller.
    fn mount_cgroups(&self, cgroups: &Cgroups, access: MountAttrFlags) -> io::Result<()> {
        let cgroup_root = Path::new("/sys/fs/cgroup");
        let attach = |parent: &OwnedFd, group: &OwnedFd, path: &Path| {
            sys::set_mount_attributes(
                group,
                false,
                NOSUID_NODEV_NOEXEC | access,
                MountPropagationFlags::empty(),
            )?;
            safe_path::attach_at(parent, group, path)
        };
        let groups = match cgroups {
            Cgroups::Unified(group) => {
                return group.iter().try_for_each(|group| attach(self.root, group, cgroup_root));
            }
            Cgroups::V1(groups) => groups,
        };
        let tmpfs = file_system("tmpfs", &[("mode", "755")], NOSUID_NODEV_NOEXEC)?;
        safe_path::attach_at(self.root, &tmpfs, cgroup_root)?;
        groups.iter().try_for_each(|(controller, group)| attach(&tmpfs, group, Path::new(controller)))?;
        // The tmpfs had to stay writable until the mount points existed.
        sys::set_mount_attributes(&tmpfs, false, access, MountPropagationFlags::empty())
    }

    /// Mounts the volumes, parents before nested ones.
    pub(super) fn mount_volumes(&self, volumes: &[Volume]) -> io::Result<()> {
        let mut in_order: Vec<&Volume> = volumes.iter().collect();
        in_order.sort_by_key(|volume| volume.mount.destination.components().count());
        for Volume { mount, tree } in in_order {
            let is_read_only = mount.read_only || mount.recursive_read_only;
            let access =
                if is_read_only { MountAttrFlags::MOUNT_ATTR_RDONLY } else { MountAttrFlags::empty() };
            let unchanged = MountPropagationFlags::empty();
            sys::set_mount_attributes(tree, mount.recursive_read_only, access, unchanged)?;
            if mount.propagation == Propagation::HostToContainer {
                let slave = MountPropagationFlags::DOWNSTREAM;
                sys::set_mount_attributes(tree, true, MountAttrFlags::empty(), slave)?;
            }
            let target = safe_path::mount_point(self.root, tree, &mount.destination)?;
            proc_mounts::check(self.root, &target, tree)
                .and_then(|()| safe_path::attach(&target, tree))
                .map_err(|e| path_error(&mount.destination, &e))?;
        }
        Ok(())
    }

    /// Masks paths, creates the working directory and applies a read-only root. Must run after all mounts.
    pub(super) fn finish(&self, host: HostResources) -> io::Result<()> {
        let ContainerConfig { cwd, security, .. } = self.config;
        if !security.privileged && !security.unmasked_proc {
            self.mask_paths(host.null)?;
        }
        // As runc does.
        safe_path::ensure_dir(self.root, cwd).map_err(|e| path_error(cwd, &e))?;
        if security.read_only_root {
            let read_only = MountAttrFlags::MOUNT_ATTR_RDONLY;
            sys::set_mount_attributes(self.root, false, read_only, MountPropagationFlags::empty())?;
        }
        Ok(())
    }

    /// Changes root into the container. Escaping the chroot gains nothing: this is also the namespace's root, mounted
    /// over an empty directory.
    pub(super) fn enter(&self) -> io::Result<()> {
        rustix::process::fchdir(self.root)?;
        nix::unistd::chroot(".")?;
        if self.config.mounts.iter().any(|mount| mount.propagation == Propagation::Bidirectional) {
            // Make the root a shared mount, as runc does for bidirectional propagation.
            sys::set_mount_attributes(
                self.root,
                false,
                MountAttrFlags::empty(),
                MountPropagationFlags::SHARED,
            )?;
        }
        Ok(())
    }

    /// Applies the masked and read-only paths.
    fn mask_paths(&self, host_null: Option<OwnedFd>) -> io::Result<()> {
        let clone =
            OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
        let read_only = NOSUID_NODEV_NOEXEC | MountAttrFlags::MOUNT_ATTR_RDONLY;
        for path in READ_ONLY {
            let Some(target) = self.open_no_symlinks(path)? else { continue };
            let tree = open_tree(&target, "", clone | OpenTreeFlags::AT_RECURSIVE)?;
            sys::set_mount_attributes(&tree, false, read_only, MountPropagationFlags::empty())?;
            safe_path::attach(&target, &tree)?;
        }
        let null = match self.open_no_symlinks("/dev/null")? {
            Some(null) if is_null(&null)? => open_tree(&null, "", clone)?,
            _ => host_null.ok_or_else(|| io::Error::other("/dev/null is not the null device"))?,
        };
        let (mut null, mut empty) = (MaskMount::New(null), MaskMount::None);
        let per_cpu = self.thermal_throttle_paths()?;
        for path in MASKED.into_iter().chain(per_cpu.iter().map(String::as_str)) {
            let Some(target) = self.open_no_symlinks(path)? else { continue };
            let is_dir = FileType::from_raw_mode(fstat(&target)?.st_mode) == FileType::Directory;
            if is_dir && matches!(empty, MaskMount::None) {
                empty =
                    MaskMount::New(file_system("tmpfs", &[("ro", "")], MountAttrFlags::MOUNT_ATTR_RDONLY)?);
            }
            let mask = if is_dir { &mut empty } else { &mut null };
            mask.mount_over(&target)?;
        }
        Ok(())
    }

    /// Lists each CPU's throttling counters, a side channel that the kubelet masks (`defaultMaskedPaths`).
    pub(super) fn thermal_throttle_paths(&self) -> io::Result<Vec<String>> {
        const CPUS: &str = "/sys/devices/system/cpu";
        let entries =
            match safe_path::open_in_root(self.root, Path::new(CPUS), OFlags::RDONLY | OFlags::DIRECTORY) {
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(Vec::new()),
                opened => Dir::new(opened?)?,
            };
        let mut paths = Vec::new();
        for entry in entries {
            let cpu =
                entry?.file_name().to_string_lossy().strip_prefix("cpu").and_then(|n| n.parse::<u16>().ok());
            paths.extend(cpu.map(|cpu| format!("{CPUS}/cpu{cpu}/thermal_throttle")));
        }
        Ok(paths)
    }

    /// Opens `path` without following symlinks. Returns `None` if it does not exist.
    fn open_no_symlinks(&self, path: &str) -> io::Result<Option<OwnedFd>> {
        let path = path.trim_start_matches('/');
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
        match openat2(self.root, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            opened => Ok(Some(opened?)),
        }
    }
}

/// A mount that masks several paths.
enum MaskMount {
    None,
    /// Not attached yet.
    New(OwnedFd),
    /// Already attached; further paths get clones.
    Used(OwnedFd),
}

impl MaskMount {
    fn mount_over(&mut self, target: &OwnedFd) -> io::Result<()> {
        let flags =
            OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
        match std::mem::replace(self, Self::None) {
            Self::None => Ok(()),
            Self::New(tree) => {
                safe_path::attach(target, &tree)?;
                *self = Self::Used(tree);
                Ok(())
            }
            Self::Used(tree) => {
                safe_path::attach(target, &open_tree(&tree, "", flags)?)?;
                *self = Self::Used(tree);
                Ok(())
            }
        }
    }
}

/// The root of the container that this process is in.
pub(super) fn root() -> io::Result<OwnedFd> {
    Ok(rustix::fs::open("/", OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)
}

/// Changes the working directory within the container, without following magic links to open descriptors.
pub(super) fn enter_dir(dir: &Path) -> io::Result<()> {
    rustix::process::fchdir(safe_path::open_in_root(&root()?, dir, OFlags::PATH | OFlags::DIRECTORY)?)?;
    // CVE-2024-21626: getcwd reports a directory outside the root as unreachable.
    match std::env::current_dir()? {
        cwd if cwd.is_absolute() => Ok(()),
        cwd => Err(io::Error::other(format!("{} is not in the container", cwd.display()))),
    }
}

/// Reopens standard streams that refer to the host's `/dev/null` with the container's.
pub(super) fn reopen_null() -> io::Result<()> {
    // The path could be another type of file that blocks on open.
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let Ok(null) = rustix::fs::open("/dev/null", flags, Mode::empty()) else { return Ok(()) };
    if !is_null(&null)? {
        return Err(io::Error::other("/dev/null is not the null device"));
    }
    let null_streams =
        [is_null(rustix::stdio::stdin()), is_null(rustix::stdio::stdout()), is_null(rustix::stdio::stderr())];
    for (stream, _) in (0..).zip(null_streams).filter(|(_, result)| matches!(result, Ok(true))) {
        sys::redirect(&null, stream)?;
    }
    Ok(())
}

fn is_null(file: impl AsFd) -> io::Result<bool> {
    let stat = fstat(file)?;
    let kind = FileType::from_raw_mode(stat.st_mode);
    Ok(kind == FileType::CharacterDevice && stat.st_rdev == rustix::fs::makedev(1, 3))
}

//! What a container finds mounted besides its root and its volumes, and what of that is hidden from it: as containerd's
//! CRI plugin has it (`internal/cri/opts`, `oci/spec.go`).
//!
//! All of it is made without a place, by the calls of fsopen(2), and then put where it belongs by [`place`], so that
//! nothing of the machine is ever looked for or changed by a path that an image or a volume has a say in.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, fstat, openat2, statat, symlinkat};
use rustix::io::Errno;
use rustix::mount::{MountAttrFlags, MountPropagationFlags, OpenTreeFlags, open_tree};

use super::devices::{self, Node};
use super::rootfs::{Volume, file_system, private_tree_at};
use super::shared_memory::SharedMemory;
use super::{place, proc_mounts, sys};
use crate::cgroup::{Hierarchies, at};
use crate::{ContainerConfig, Propagation};

/// Paths that tell or do too much: containerd's list.
const MASKED: [&str; 12] = [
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

/// Paths that may be read only: containerd's list.
const READ_ONLY: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// Links in `/dev`, and where they lead.
const LINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
];

/// Nothing in there is a program or a device.
const INERT: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_NOSUID
    .union(MountAttrFlags::MOUNT_ATTR_NODEV)
    .union(MountAttrFlags::MOUNT_ATTR_NOEXEC);

/// What a container gets of the machine besides its volumes: taken while that is in reach.
pub(super) struct Supplies {
    cgroups: Cgroups,
    shared_memory: OwnedFd,
    devices: Vec<Node>,
    /// The machine's `/dev/null`, where the container mounts something of its own in that place.
    null: Option<OwnedFd>,
}

/// The container's own groups.
enum Cgroups {
    /// There is only version 2.
    Unified(Option<OwnedFd>),
    /// By the names of their controllers.
    V1(Vec<(String, OwnedFd)>),
}

impl Supplies {
    /// Takes them for a container with this cgroup, of a pod with this memory.
    pub(super) fn take(
        config: &ContainerConfig,
        hierarchies: &Hierarchies,
        cgroup: &str,
        shared_memory: &SharedMemory,
    ) -> io::Result<Self> {
        let tree = |path: &Path| private_tree_at(path, OpenTreeFlags::empty());
        let cgroups = if hierarchies.unified() {
            Cgroups::Unified(hierarchies.v2_dir(cgroup).as_deref().map(tree).transpose()?)
        } else {
            let controllers = hierarchies.own_v1().flat_map(|hierarchy| &hierarchy.controllers);
            let dirs = controllers.filter_map(|name| Some((name, hierarchies.v1_dir(name, cgroup)?)));
            Cgroups::V1(dirs.map(|(name, dir)| Ok((name.clone(), tree(&dir)?))).collect::<io::Result<_>>()?)
        };
        Ok(Self {
            cgroups,
            shared_memory: shared_memory.tree()?,
            devices: devices::nodes(config, brings(config, "/dev"))?,
            null: brings(config, "/dev/null").then(|| tree(Path::new("/dev/null"))).transpose()?,
        })
    }
}

/// Whether a container mounts something of its own there, or above.
fn brings(config: &ContainerConfig, path: &str) -> bool {
    config.mounts.iter().any(|own| Path::new(path).starts_with(&own.destination))
}

/// A container whose file systems are being put together, in mounts of its own.
pub(super) struct Inside<'a> {
    /// Its root.
    pub(super) root: &'a OwnedFd,
    pub(super) config: &'a ContainerConfig,
}

impl Inside<'_> {
    /// Mounts the root over that of this process, which is empty.
    pub(super) fn place_root(&self) -> io::Result<()> {
        place::cover(&root()?, self.root)
    }

    /// Mounts what the kernel tells, and `/dev`.
    pub(super) fn furnish(&self, supplies: &Supplies) -> io::Result<()> {
        for name in ["dev", "proc", "sys"] {
            self.is_no_link(name)?;
        }
        let privileged = self.config.security.privileged;
        let access = if privileged { MountAttrFlags::empty() } else { MountAttrFlags::MOUNT_ATTR_RDONLY };
        // Always mounted: `proc_mounts` recognizes the targets of volumes by it.
        let proc = file_system("proc", &[], INERT)?;
        place::put(self.root, &proc, Path::new("/proc"))?;
        let fresh = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_STRICTATIME;
        let dev = self.mount("/dev", "tmpfs", &[("mode", "755"), ("size", "65536k")], fresh)?;
        let terminals = [("ptmxmode", "0666"), ("mode", "0620"), ("gid", "5")];
        let for_terminals = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NOEXEC;
        self.mount("/dev/pts", "devpts", &terminals, for_terminals)?;
        self.mount("/dev/mqueue", "mqueue", &[], INERT)?;
        self.mount("/sys", "sysfs", &[], INERT | access)?;
        if !brings(self.config, "/sys/fs/cgroup") {
            self.mount_cgroups(&supplies.cgroups, access)?;
        }
        if !brings(self.config, "/dev/shm") {
            sys::change_mount(&supplies.shared_memory, false, INERT, MountPropagationFlags::empty())?;
            place::put(self.root, &supplies.shared_memory, Path::new("/dev/shm"))?;
        }
        let umask = nix::sys::stat::umask(nix::sys::stat::Mode::empty());
        supplies.devices.iter().try_for_each(|node| node.make(self.root))?;
        nix::sys::stat::umask(umask);
        let Some(dev) = dev else { return Ok(()) };
        if statat(proc, "kcore", AtFlags::empty()).is_ok() {
            symlinkat("/proc/kcore", &dev, "kcore")?;
        }
        Ok(LINKS.iter().try_for_each(|(name, to)| symlinkat(*to, &dev, *name))?)
    }

    /// The image cannot say that one of the kernel's file systems lies elsewhere, for instance in a volume.
    fn is_no_link(&self, name: &str) -> io::Result<()> {
        match statat(self.root, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(there) if FileType::from_raw_mode(there.st_mode) == FileType::Symlink => {
                Err(io::Error::other(format!("/{name} of the image is a symbolic link")))
            }
            _ => Ok(()),
        }
    }

    /// A new file system, unless the container brings something for that place.
    fn mount(
        &self,
        to: &str,
        kind: &str,
        options: &[(&str, &str)],
        attributes: MountAttrFlags,
    ) -> io::Result<Option<OwnedFd>> {
        if brings(self.config, to) {
            return Ok(None);
        }
        let made = file_system(kind, options, attributes)?;
        place::put(self.root, &made, Path::new(to))?;
        Ok(Some(made))
    }

    /// The container's own groups, where programs look for them: of version 1 each controller by its name.
    fn mount_cgroups(&self, cgroups: &Cgroups, access: MountAttrFlags) -> io::Result<()> {
        let here = Path::new("/sys/fs/cgroup");
        let put = |below: &OwnedFd, group: &OwnedFd, path: &Path| {
            sys::change_mount(group, false, INERT | access, MountPropagationFlags::empty())?;
            place::put(below, group, path)
        };
        let groups = match cgroups {
            Cgroups::Unified(group) => return group.iter().try_for_each(|group| put(self.root, group, here)),
            Cgroups::V1(groups) => groups,
        };
        let all = file_system("tmpfs", &[("mode", "755")], INERT)?;
        place::put(self.root, &all, here)?;
        groups.iter().try_for_each(|(controller, group)| put(&all, group, Path::new(controller)))?;
        // It had to be writable to take them.
        sys::change_mount(&all, false, access, MountPropagationFlags::empty())
    }

    /// Mounts the volumes, those inside others after them.
    pub(super) fn mount_volumes(&self, volumes: &[Volume]) -> io::Result<()> {
        let mut in_order: Vec<&Volume> = volumes.iter().collect();
        in_order.sort_by_key(|volume| volume.mount.destination.components().count());
        for Volume { mount, tree } in in_order {
            let is_closed = mount.read_only || mount.recursive_read_only;
            let access = if is_closed { MountAttrFlags::MOUNT_ATTR_RDONLY } else { MountAttrFlags::empty() };
            let nothing = MountPropagationFlags::empty();
            sys::change_mount(tree, mount.recursive_read_only, access, nothing)?;
            if mount.propagation == Propagation::HostToContainer {
                let hears = MountPropagationFlags::DOWNSTREAM;
                sys::change_mount(tree, true, MountAttrFlags::empty(), hears)?;
            }
            let target = place::mount_point(self.root, tree, &mount.destination)?;
            proc_mounts::check(self.root, &target, tree)
                .and_then(|()| place::cover(&target, tree))
                .map_err(|e| at(&mount.destination, &e))?;
        }
        Ok(())
    }

    /// Does what has to wait until everything is mounted.
    pub(super) fn finish(&self, supplies: Supplies) -> io::Result<()> {
        let ContainerConfig { cwd, security, .. } = self.config;
        if !security.privileged {
            self.hide(supplies.null)?;
        }
        // As runc does.
        place::make_folder(self.root, cwd).map_err(|e| at(cwd, &e))?;
        if security.read_only_root {
            let closed = MountAttrFlags::MOUNT_ATTR_RDONLY;
            sys::change_mount(self.root, false, closed, MountPropagationFlags::empty())?;
        }
        Ok(())
    }

    /// Makes the container's root that of this process. Who breaks out of it finds nothing: it is the root of its
    /// namespace, too, and only an empty folder lies below it.
    pub(super) fn enter(&self) -> io::Result<()> {
        rustix::process::fchdir(self.root)?;
        nix::unistd::chroot(".")?;
        if self.config.mounts.iter().any(|mount| mount.propagation == Propagation::Bidirectional) {
            // Such a container finds that its mounts are told to others, as runc makes it.
            sys::change_mount(self.root, false, MountAttrFlags::empty(), MountPropagationFlags::SHARED)?;
        }
        Ok(())
    }

    /// Hides what is not for containers, and closes what they may only read.
    fn hide(&self, null_of_machine: Option<OwnedFd>) -> io::Result<()> {
        let clone =
            OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
        let closed = INERT | MountAttrFlags::MOUNT_ATTR_RDONLY;
        for path in READ_ONLY {
            let Some(place) = self.find_exactly(path)? else { continue };
            let tree = open_tree(&place, "", clone | OpenTreeFlags::AT_RECURSIVE)?;
            sys::change_mount(&tree, false, closed, MountPropagationFlags::empty())?;
            place::cover(&place, &tree)?;
        }
        let null = match self.find_exactly("/dev/null")? {
            Some(null) if is_null(&null)? => open_tree(&null, "", clone)?,
            _ => {
                null_of_machine.ok_or_else(|| io::Error::other("/dev/null is not the device of that name"))?
            }
        };
        let (mut null, mut empty) = (Cover::New(null), Cover::None);
        let per_cpu = self.thermal_throttle_paths()?;
        for path in MASKED.into_iter().chain(per_cpu.iter().map(String::as_str)) {
            let Some(place) = self.find_exactly(path)? else { continue };
            let is_folder = FileType::from_raw_mode(fstat(&place)?.st_mode) == FileType::Directory;
            if is_folder && matches!(empty, Cover::None) {
                empty = Cover::New(file_system("tmpfs", &[("ro", "")], MountAttrFlags::MOUNT_ATTR_RDONLY)?);
            }
            let cover = if is_folder { &mut empty } else { &mut null };
            cover.put(&place)?;
        }
        Ok(())
    }

    /// Lists each CPU's throttling counters, a side channel that the kubelet masks (`defaultMaskedPaths`).
    fn thermal_throttle_paths(&self) -> io::Result<Vec<String>> {
        const CPUS: &str = "/sys/devices/system/cpu";
        let entries = match place::find(self.root, Path::new(CPUS), OFlags::RDONLY | OFlags::DIRECTORY) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(Vec::new()),
            found => Dir::new(found?)?,
        };
        let mut paths = Vec::new();
        for entry in entries {
            let cpu =
                entry?.file_name().to_string_lossy().strip_prefix("cpu").and_then(|n| n.parse::<u16>().ok());
            paths.extend(cpu.map(|cpu| format!("{CPUS}/cpu{cpu}/thermal_throttle")));
        }
        Ok(paths)
    }

    /// What is there, without following links; nothing where this kernel has no such thing.
    fn find_exactly(&self, path: &str) -> io::Result<Option<OwnedFd>> {
        let path = path.trim_start_matches('/');
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
        match openat2(self.root, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            found => Ok(Some(found?)),
        }
    }
}

/// Something that is mounted over several places.
enum Cover {
    None,
    /// It has no place yet.
    New(OwnedFd),
    /// It has one: others get copies of it.
    Used(OwnedFd),
}

impl Cover {
    fn put(&mut self, place: &OwnedFd) -> io::Result<()> {
        let flags =
            OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
        match std::mem::replace(self, Self::None) {
            Self::None => Ok(()),
            Self::New(tree) => {
                place::cover(place, &tree)?;
                *self = Self::Used(tree);
                Ok(())
            }
            Self::Used(tree) => {
                place::cover(place, &open_tree(&tree, "", flags)?)?;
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

/// Changes to a folder of the container that this process is in. What somebody has open leads nowhere.
pub(super) fn enter_folder(folder: &Path) -> io::Result<()> {
    rustix::process::fchdir(place::find(&root()?, folder, OFlags::PATH | OFlags::DIRECTORY)?)?;
    // CVE-2024-21626: of a folder outside, the kernel says that it cannot be reached.
    match std::env::current_dir()? {
        here if here.is_absolute() => Ok(()),
        here => Err(io::Error::other(format!("{} is not in the container", here.display()))),
    }
}

/// Standard streams that are the machine's `/dev/null` become the container's.
pub(super) fn reopen_null() -> io::Result<()> {
    // Something else may be there, whose opening would wait.
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let Ok(null) = rustix::fs::open("/dev/null", flags, Mode::empty()) else { return Ok(()) };
    if !is_null(&null)? {
        return Err(io::Error::other("/dev/null is not the device of that name"));
    }
    let is_there =
        [is_null(rustix::stdio::stdin()), is_null(rustix::stdio::stdout()), is_null(rustix::stdio::stderr())];
    for (stream, _) in (0..).zip(is_there).filter(|(_, is)| matches!(is, Ok(true))) {
        sys::redirect(&null, stream)?;
    }
    Ok(())
}

fn is_null(file: impl AsFd) -> io::Result<bool> {
    let stat = fstat(file)?;
    let kind = FileType::from_raw_mode(stat.st_mode);
    Ok(kind == FileType::CharacterDevice && stat.st_rdev == rustix::fs::makedev(1, 3))
}

//! Mounts a container's root and volumes in its bundle, and lists them for the runtime.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{OFlags, StatVfsMountFlags, fstatvfs};
use rustix::mount::{MountAttrFlags, MountPropagationFlags};
use serde_json::{Value, json};

use crate::cgroup::path_error;
use crate::shim::default_mounts::{RootfsBuilder, enter_dir, is_covered_by_volume};
use crate::shim::mount_diagnosis::diagnose_mounts;
use crate::shim::protocol::ShimError;
use crate::shim::rootfs::{self, Volume};
use crate::shim::worker::WorkerContext;
use crate::shim::{safe_path, sys};
use crate::{ContainerConfig, Mount, Propagation};

/// The root's directory in the bundle.
pub(super) const ROOTFS: &str = "rootfs";

/// The mounts that stead provides to the runtime.
pub(super) struct Mounts {
    pub(super) root: OwnedFd,
    volumes: Vec<Volume>,
    shared_memory: OwnedFd,
}

impl Mounts {
    /// Creates the mounts, detached. Call it in the host's mount namespace, so that volumes can propagate.
    pub(super) fn open(context: &WorkerContext<'_>, config: &ContainerConfig) -> io::Result<Self> {
        Ok(Self {
            volumes: rootfs::volumes(context.dir, &config.mounts)?,
            shared_memory: context.shared_memory.tree()?,
            root: rootfs::root(context.dir, config)?,
        })
    }

    /// Attaches the mounts below `bundle` and returns the `mounts` of `config.json`. Call it in a private namespace.
    pub(super) fn attach(&mut self, bundle: &Path, config: &ContainerConfig) -> io::Result<Vec<Value>> {
        let dir: OwnedFd = File::open(bundle)?.into();
        safe_path::attach_at(&dir, &self.root, Path::new(ROOTFS))?;
        self.check_destinations(config)?;
        rootfs::mount_image_volumes(&self.root, config)?;
        self.volumes.sort_by_key(|volume| volume.mount.destination.components().count());
        let mut listed = kernel_file_systems(config);
        let mut bind = |tree: &OwnedFd, destination: &Path, options: &[&str]| {
            let name = format!("mounts/{}", listed.len());
            listed.push(json!({
                "type": "bind", "source": bundle.join(&name), "destination": Path::new("/").join(destination),
                "options": options,
            }));
            safe_path::attach_at(&dir, tree, Path::new(&name))
        };
        if !is_covered_by_volume(config, "/dev/shm") {
            bind(&self.shared_memory, Path::new("/dev/shm"), &["rbind", "nosuid", "nodev", "noexec"])?;
        }
        for Volume { mount, tree } in &self.volumes {
            if mount.read_only || mount.recursive_read_only {
                // crun creates nested mount points before it applies `ro`, and not every runtime has `rro`.
                let read_only = MountAttrFlags::MOUNT_ATTR_RDONLY;
                sys::set_mount_attributes(
                    tree,
                    mount.recursive_read_only,
                    read_only,
                    MountPropagationFlags::empty(),
                )?;
            }
            bind(tree, &mount.destination, &bind_options(mount, tree)?)?;
        }
        Ok(listed)
    }

    /// Rejects the mount points that the built-in runtime rejects, and that older OCI runtimes accept.
    fn check_destinations(&self, config: &ContainerConfig) -> io::Result<()> {
        let builder = RootfsBuilder { root: &self.root, config };
        ["dev", "proc", "sys"].into_iter().try_for_each(|name| builder.reject_symlink(name))?;
        for Mount { destination, .. } in &config.mounts {
            if let Ok(target) = safe_path::open_in_root(&self.root, destination, OFlags::PATH)
                && safe_path::is_same_file(&target, &self.root)?
            {
                return Err(path_error(
                    destination,
                    &io::Error::other("cannot mount over the container's root"),
                ));
            }
        }
        Ok(())
    }

    /// Changes root into the container's files after the runtime has failed. An error may have a diagnosis of a volume.
    pub(super) fn enter_to_diagnose(&self, config: &ContainerConfig) -> Result<(), Option<ShimError>> {
        let builder = RootfsBuilder { root: &self.root, config };
        for Volume { tree, .. } in &self.volumes {
            // Nested volumes must not propagate to the host.
            sys::set_mount_attributes(tree, true, MountAttrFlags::empty(), MountPropagationFlags::PRIVATE)
                .map_err(|_| None)?;
        }
        builder.mount_volumes(&self.volumes).map_err(|_| {
            let mounts: Vec<Mount> = self.volumes.iter().map(|volume| volume.mount.clone()).collect();
            diagnose_mounts(&rootfs::fd_path(&self.root), &mounts)
        })?;
        builder.enter().and_then(|()| enter_dir(&config.cwd)).map_err(|_| None)
    }
}

/// Returns a volume's options. The source's restrictions are repeated, because a runtime's remount would clear them.
fn bind_options(mount: &Mount, tree: &OwnedFd) -> io::Result<Vec<&'static str>> {
    let propagation = match mount.propagation {
        Propagation::Private => "rprivate",
        Propagation::HostToContainer => "rslave",
        Propagation::Bidirectional => "rshared",
    };
    let flags = fstatvfs(tree)?.f_flag;
    let options = [
        ("rbind", true),
        (propagation, true),
        ("ro", flags.contains(StatVfsMountFlags::RDONLY)),
        ("nosuid", flags.contains(StatVfsMountFlags::NOSUID)),
        ("nodev", flags.contains(StatVfsMountFlags::NODEV)),
        ("noexec", flags.contains(StatVfsMountFlags::NOEXEC)),
    ];
    Ok(options.into_iter().filter_map(|(option, is_set)| is_set.then_some(option)).collect())
}

/// Lists the file systems of [`RootfsBuilder::mount_defaults`].
fn kernel_file_systems(config: &ContainerConfig) -> Vec<Value> {
    let access = if config.security.privileged { "rw" } else { "ro" };
    let all: [(&str, &str, &[&str]); 6] = [
        ("/proc", "proc", &["nosuid", "nodev", "noexec"]),
        ("/dev", "tmpfs", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        ("/dev/pts", "devpts", &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"]),
        ("/dev/mqueue", "mqueue", &["nosuid", "nodev", "noexec"]),
        ("/sys", "sysfs", &["nosuid", "nodev", "noexec", access]),
        ("/sys/fs/cgroup", "cgroup", &["nosuid", "nodev", "noexec", access]),
    ];
    all.into_iter()
        .filter(|(path, ..)| !is_covered_by_volume(config, path))
        .map(|(path, kind, options)| json!({"type": kind, "source": kind, "destination": path, "options": options}))
        .collect()
}

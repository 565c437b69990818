//! Finds how the processes of this machine use a volume, other than by opening its files.

use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mount_table::Mount;
use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};

use crate::files::entries;
use crate::{VolumeError, mounts};

/// The mounts of and in a volume, by their paths in it, and the working directories of all processes.
#[derive(Default)]
pub(super) struct Usage {
    /// The sources of bind mounts, as `subPath` creates them.
    sources: HashSet<Vec<u8>>,
    /// The paths on which a container has another mount.
    mount_points: HashSet<Vec<u8>>,
    /// The devices and inodes.
    working_directories: HashSet<(u64, u64)>,
}

/// The place of a volume's data in its file system.
struct Origin {
    device: OsString,
    root: PathBuf,
}

impl Origin {
    /// Returns the path in the volume that a mount shows.
    fn path_of<'m>(&self, mount: &'m Mount) -> Option<&'m Path> {
        mount.root.strip_prefix(&self.root).ok().filter(|_| mount.source == self.device)
    }
}

impl Usage {
    pub(super) fn read(data: &Path) -> Result<Self, VolumeError> {
        let mut usage = Self::default();
        let table = mounts::read_table()?;
        // Of several mounts on one point, the last is visible.
        let containing = table.iter().filter(|mount| data.starts_with(&mount.point));
        let origin = containing.max_by_key(|mount| mount.point.as_os_str().len()).map(|own| Origin {
            device: own.source.clone(),
            root: own.root.join(data.strip_prefix(&own.point).unwrap_or(data)),
        });
        let mut namespaces = HashSet::new();
        let processes = entries(Path::new("/proc"))?.into_iter().filter(|name| name.parse::<u32>().is_ok());
        // A process may end at any time, and then uses nothing.
        for process in processes.map(|id| Path::new("/proc").join(id)) {
            // A working directory may be on a server that does not respond.
            if let Ok(dir) = statx(CWD, process.join("cwd"), AtFlags::STATX_DONT_SYNC, StatxFlags::INO) {
                usage
                    .working_directories
                    .insert((makedev(dir.stx_dev_major, dir.stx_dev_minor), dir.stx_ino));
            }
            if let Some(origin) = &origin
                && let Ok(namespace) = fs::read_link(process.join("ns/mnt"))
                && !namespaces.contains(&namespace)
                && let Ok(table) = fs::read(process.join("mountinfo"))
            {
                usage.add_mounts(origin, &mount_table::parse(&table));
                namespaces.insert(namespace);
            }
        }
        if let Some(origin) = &origin {
            usage.add_mounts(origin, &table);
        }
        Ok(usage)
    }

    fn add_mounts(&mut self, origin: &Origin, table: &[Mount]) {
        let bytes = |path: &Path| path.as_os_str().as_bytes().to_vec();
        for mount in table {
            let Some(source) = origin.path_of(mount) else { continue };
            self.sources.insert(bytes(source));
            let nested = table.iter().filter_map(|other| other.point.strip_prefix(&mount.point).ok());
            let points = nested.filter(|rest| !rest.as_os_str().is_empty());
            self.mount_points.extend(points.map(|rest| bytes(&source.join(rest))));
        }
    }

    pub(super) fn is_mount_source(&self, path: &[u8]) -> bool {
        self.sources.contains(path)
    }

    /// Renaming or removing such a path would unmount what the container has there.
    pub(super) fn is_mount_point(&self, path: &[u8]) -> bool {
        self.mount_points.contains(path)
    }

    /// An idle PostgreSQL or Redis has no file open, but runs in the directory of its data.
    pub(super) fn is_working_directory(&self, dir: &Metadata) -> bool {
        self.working_directories.contains(&(dir.dev(), dir.ino()))
    }
}

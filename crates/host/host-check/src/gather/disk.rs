//! Examines the file system of a directory, or of its nearest ancestor that exists.

use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use node_plan::node_pressure::{Capacity, Observations};
use rustix::fs::{StatVfsMountFlags, statvfs};
use volumes::{Findings, FsStats, TrackingMethod, fstab};

use crate::facts::{Disk, Writes};

/// The measurement of fsync ends after this many appends, or after [`MEASURING_TIME`].
const SAMPLES: usize = 50;
const MEASURING_TIME: Duration = Duration::from_secs(1);

/// Returns the data directory, and those of its subdirectories that are separate disks.
pub(super) fn directories(data_dir: &Path) -> Vec<PathBuf> {
    let mounts = fstab::mount_points().unwrap_or_default();
    let separate = ["etcd", "images", "volumes"].map(|name| data_dir.join(name));
    std::iter::once(data_dir.to_owned())
        .chain(separate.into_iter().filter(|dir| mounts.contains(dir)))
        .collect()
}

pub(super) fn examine(dir: &Path, data_dir: &Path) -> Disk {
    let dir = fstab::resolve(dir);
    let existing = dir.ancestors().find(|path| path.exists()).unwrap_or(&dir);
    let above = mount_table::read().into_iter().flatten().filter(|mount| existing.starts_with(&mount.point));
    let innermost = above.max_by_key(|mount| mount.point.as_os_str().len());
    let space = FsStats::for_path(existing).map(|stats| Observations {
        disk: Capacity { available: stats.available, capacity: stats.capacity },
        inodes: Capacity { available: stats.inodes_free, capacity: stats.inodes },
        ..Observations::default()
    });
    Disk {
        exists: !matches!(dir.try_exists(), Ok(false)),
        missing_mount: fstab::missing_mount(std::slice::from_ref(&dir)),
        fs_type: innermost.map(|mount| mount.fs_type).unwrap_or_default(),
        is_noexec: statvfs(existing).is_ok_and(|stats| stats.f_flag.contains(StatVfsMountFlags::NOEXEC)),
        space: space.unwrap_or_default(),
        tracking: nix::unistd::geteuid().is_root().then(|| TrackingMethod::for_path(existing)),
        untracked: Findings::new(&data_dir.join("volumes")).untracked_below(&dir),
        writes: measure_fsync(existing).unwrap_or_else(|error| match error.kind() {
            ErrorKind::PermissionDenied if !nix::unistd::geteuid().is_root() => Writes::NeedsRoot,
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Writes::Full,
            _ => Writes::Failed(error.to_string()),
        }),
    }
}

/// Appends and syncs blocks as a write-ahead log does. The file has no name, so it disappears even after a kill.
fn measure_fsync(dir: &Path) -> io::Result<Writes> {
    let mut file = tempfile::tempfile_in(dir)?;
    let mut times = Vec::new();
    while times.len() < SAMPLES && times.iter().sum::<Duration>() < MEASURING_TIME {
        let start = Instant::now();
        file.write_all(&[0x5a; 4096])?;
        file.sync_data()?;
        times.push(start.elapsed());
    }
    times.sort();
    Ok(Writes::Synced { median: times[times.len() / 2], slowest: times[times.len() - 1] })
}

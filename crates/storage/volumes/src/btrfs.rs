//! Uses btrfs's extents and snapshots for the volumes that are stored on it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fs_tree::{Btrfs, Changes, FileKey, Mark, OpenFile, Root, Tracker};
use write_tracking::Tracking;

use crate::{TrackingMethod, Volumes};

/// The directory for extent maps and snapshots on each disk.
const STATE_DIR: &str = ".btrfs";

/// Also records missed writes for the alert.
#[derive(Debug)]
struct VolumeTracker {
    btrfs: Btrfs,
    tracking: Arc<Tracking>,
    data: PathBuf,
}

impl Tracker for VolumeTracker {
    fn changes(&self, file: &OpenFile, key: FileKey, since: Option<Mark>, is_live: bool) -> Changes {
        self.btrfs.changes(file, key, since, is_live)
    }

    fn snapshot(&self) -> io::Result<Option<Root>> {
        self.btrfs.snapshot()
    }

    fn report_missed_write(&self, file: &OpenFile, offset: u64) {
        self.btrfs.report_missed_write(file, offset);
        self.tracking.record_missed_write(&self.data, file, offset);
    }
}

/// Returns the method for a path on btrfs.
pub(crate) fn method(data: &Path) -> Option<TrackingMethod> {
    Btrfs::contains(data).then(|| match Btrfs::check(data) {
        Ok(()) => TrackingMethod::Btrfs,
        Err(error) => TrackingMethod::FullScan(error.into()),
    })
}

impl Volumes {
    pub(crate) fn btrfs_tracker(&self, data: &Path) -> Option<Arc<dyn Tracker>> {
        let disks = Btrfs::contains(data).then(|| self.available_disks())?;
        let disk = disks.iter().find(|disk| data.starts_with(&disk.dir)).or(disks.first())?;
        let btrfs = Btrfs::open(data, &disk.dir.join(STATE_DIR)).ok()?;
        Some(Arc::new(VolumeTracker {
            btrfs,
            tracking: Arc::clone(&self.table.tracking),
            data: data.to_owned(),
        }))
    }

    pub(crate) fn remove_btrfs_leftovers(&self) {
        self.available_disks().iter().for_each(|disk| Btrfs::remove_leftovers(&disk.dir.join(STATE_DIR)));
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::process::Command;

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn volume_on_btrfs_has_snapshots_and_records_missed_writes() {
        let dir = tempfile::tempdir().unwrap();
        let script =
            "truncate -s 256M image; mkfs.btrfs -q image; mkdir m; mount -o loop image m; mkdir -p m/a/data";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&dir).status().unwrap().success());
        let volumes = Volumes::open(&dir.path().join("m")).unwrap();
        let data = volumes.dir.join("a/data");
        let tracker = volumes.tracker(&data);
        let has_snapshots = tracker.snapshot().is_ok_and(|snapshot| snapshot.is_some());
        tracker.report_missed_write(&OpenFile::new(File::open(&data).unwrap(), data.clone(), 0), 7);
        let status = volumes.tracking_status(&data);
        crate::unmount_below(dir.path()).unwrap();
        assert!(has_snapshots);
        assert_eq!((status.method, status.missed_write.unwrap().offset), (TrackingMethod::Btrfs, 7));
    }
}

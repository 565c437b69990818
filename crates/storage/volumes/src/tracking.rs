//! Chooses how the changes to a volume are found.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use fs_tree::{Btrfs, Changes, FileKey, FullScan, Mark, OpenFile, Root, Tracker};
use jiff::Timestamp;
use storage_plan::change_tracking::UntrackedFile;
use write_tracking::Refusal;
pub use write_tracking::Untracked;

use crate::{Findings, VolumeError, Volumes};

/// The directory with the logs of written blocks.
const LOGS: &str = ".tracking";
/// The directory for extent maps and snapshots on each btrfs disk.
const BTRFS_STATE: &str = ".btrfs";

/// A difference between a volume and an intact copy that no known write explains. The volume's disk may be damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissedWrite {
    /// The file.
    pub path: PathBuf,
    /// The position of the difference, in bytes.
    pub offset: u64,
    /// The time at which it was found.
    pub time: Timestamp,
}

/// Adds the recording of missed writes to a tracker.
#[derive(Debug)]
struct Recording {
    tracker: Arc<dyn Tracker>,
    findings: Findings,
    data: PathBuf,
}

impl Tracker for Recording {
    fn changes(&self, file: &OpenFile, key: FileKey, since: Option<Mark>, is_live: bool) -> Changes {
        self.tracker.changes(file, key, since, is_live)
    }

    fn snapshot(&self) -> io::Result<Option<Root>> {
        self.tracker.snapshot()
    }

    fn report_missed_write(&self, file: &OpenFile, offset: u64) {
        // A copy that finds its marks invalid must also find the reason.
        self.findings.record_missed_write(&Findings::subject(&self.data), &file.path, offset);
        self.tracker.report_missed_write(file, offset);
    }
}

/// How the changes to a volume are found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrackingMethod {
    /// The kernel reports the written blocks.
    WriteTracking,
    /// The extents of files are compared, and copies read a snapshot.
    Btrfs,
    /// Changed files are read completely, for this reason.
    FullScan(Untracked),
}

impl TrackingMethod {
    /// Returns the method for a directory, as far as that is known without loading a program.
    pub fn for_path(path: &Path) -> Self {
        let method = Self::choose(&write_tracking::Tracking::default(), path);
        if method == Self::WriteTracking
            && let Ok(file) = tempfile::tempfile_in(path)
            && let Err(error) = file.set_len(4096).and_then(|()| fs_tree::wait_for_direct_writes(&file))
        {
            return Self::FullScan(Untracked::DirectWrites(error.to_string()));
        }
        method
    }

    fn choose(tracking: &write_tracking::Tracking, data: &Path) -> Self {
        if Btrfs::contains(data) {
            return Btrfs::check(data).map_or_else(|error| Self::FullScan(error.into()), |()| Self::Btrfs);
        }
        tracking.obstacle(data).map_or(Self::WriteTracking, Self::FullScan)
    }
}

/// The state of change detection for a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrackingStatus {
    /// The method of the next copy.
    pub method: TrackingMethod,
    /// The last unreported change that a scrub has found within a day.
    pub missed_write: Option<MissedWrite>,
}

impl Volumes {
    /// Returns the tracker for the data of a volume: a directory, an image or a block device.
    pub fn tracker(&self, data: &Path) -> Arc<dyn Tracker> {
        let tracker = self.btrfs_tracker(data).or_else(|| self.write_tracker(data));
        let tracker = tracker.unwrap_or_else(|| Arc::new(FullScan));
        Arc::new(Recording { tracker, findings: self.findings(), data: data.to_owned() })
    }

    fn write_tracker(&self, data: &Path) -> Option<Arc<dyn Tracker>> {
        let findings = self.findings();
        let subject = Findings::subject(data);
        let path = data.to_owned();
        let record = move |Refusal { file, reason, is_changing }: Refusal<'_>| {
            let name = file.path.file_name().unwrap_or_default().display().to_string();
            let untracked =
                UntrackedFile { file: name, bytes: file.size, is_changing, reason: reason.to_string() };
            findings.record_untracked(&subject, &path, &untracked);
        };
        self.table.tracking.reporting_tracker(data, record).ok()
    }

    fn btrfs_tracker(&self, data: &Path) -> Option<Arc<dyn Tracker>> {
        let disks = Btrfs::contains(data).then(|| self.available_disks())?;
        let disk = disks.iter().find(|disk| data.starts_with(&disk.dir)).or(disks.first())?;
        Some(Arc::new(Btrfs::open(data, &disk.dir.join(BTRFS_STATE)).ok()?))
    }

    fn remove_btrfs_leftovers(&self) {
        self.available_disks().iter().for_each(|disk| Btrfs::remove_leftovers(&disk.dir.join(BTRFS_STATE)));
    }

    /// Returns the status for a path that is passed to [`Volumes::tracker`]. It does not start tracking.
    pub fn tracking_status(&self, data: &Path) -> TrackingStatus {
        let method = TrackingMethod::choose(&self.table.tracking, data);
        TrackingStatus { method, missed_write: self.findings().missed_write(&Findings::subject(data)) }
    }

    /// Returns the findings about all volumes, which are on the disk of the data directory.
    pub fn findings(&self) -> Findings {
        Findings::new(&self.on_default_disk().dir)
    }

    /// Makes write tracking continue while stead is stopped. The caller must hold the lock of the data directory.
    pub fn persist_tracking(&self, run_dir: &Path) {
        self.table.tracking.persist(self.dir.join(LOGS), pins(run_dir));
    }

    /// Ends the write tracking that nothing needs any more. Call it periodically.
    pub fn maintain_tracking(&self, now: SystemTime) {
        self.table.tracking.maintain(now);
        self.findings().expire();
        self.remove_btrfs_leftovers();
    }

    /// Ends the write tracking that a stopped stead has left running.
    ///
    /// # Errors
    ///
    /// Fails if its state cannot be removed.
    pub fn stop_tracking(&self, run_dir: &Path) -> Result<(), VolumeError> {
        self.remove_btrfs_leftovers();
        let pins = pins(run_dir);
        write_tracking::unpin(&pins).map_err(VolumeError::io("remove", &pins))?;
        crate::tear_down(&self.dir.join(LOGS))
    }
}

/// Returns the mount point of the pinned objects, which outlive an upgrade.
fn pins(run_dir: &Path) -> PathBuf {
    run_dir.with_extension("bpf")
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

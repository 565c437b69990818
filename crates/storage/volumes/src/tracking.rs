//! Chooses how the changes to a volume are found.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use fs_tree::{FullScan, Tracker};
pub use write_tracking::{MissedWrite, Untracked};

use crate::{VolumeError, Volumes};

/// The directory with the logs of written blocks.
const LOGS: &str = ".tracking";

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
        crate::btrfs::method(data)
            .unwrap_or_else(|| tracking.obstacle(data).map_or(Self::WriteTracking, Self::FullScan))
    }
}

/// The state of change detection for a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrackingStatus {
    /// The method of the next copy.
    pub method: TrackingMethod,
    /// The last unreported change that a scrub has found since stead started.
    pub missed_write: Option<MissedWrite>,
}

impl Volumes {
    /// Returns the tracker for the data of a volume: a directory, an image or a block device.
    pub fn tracker(&self, data: &Path) -> Arc<dyn Tracker> {
        let tracker = self.btrfs_tracker(data).or_else(|| self.table.tracking.tracker(data).ok());
        tracker.unwrap_or_else(|| Arc::new(FullScan))
    }

    /// Returns the status for a path that is passed to [`Volumes::tracker`]. It does not start tracking.
    pub fn tracking_status(&self, data: &Path) -> TrackingStatus {
        let method = TrackingMethod::choose(&self.table.tracking, data);
        TrackingStatus { method, missed_write: self.missed_write(data) }
    }

    /// Returns [`TrackingStatus::missed_write`] without accessing the disk.
    pub fn missed_write(&self, data: &Path) -> Option<MissedWrite> {
        self.table.tracking.missed_write(data)
    }

    /// Makes write tracking continue while stead is stopped. The caller must hold the lock of the data directory.
    pub fn persist_tracking(&self, run_dir: &Path) {
        self.table.tracking.persist(self.dir.join(LOGS), pins(run_dir));
    }

    /// Ends the write tracking that nothing needs any more. Call it periodically.
    pub fn maintain_tracking(&self, now: SystemTime) {
        self.table.tracking.maintain(now);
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

/// The mount is beside the run directory, because older releases could not remove it from there.
fn pins(run_dir: &Path) -> PathBuf {
    run_dir.with_extension("bpf")
}

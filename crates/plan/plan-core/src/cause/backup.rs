//! The causes that concern backups, their schedules and their repositories.

use jiff::Timestamp;
use stead_api::backup::Progress;
use stead_api::backup::gaps::Gap;

use super::WaitCause;

/// A wait of a Backup, BackupSchedule or BackupRepository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupWait {
    /// The backup has not finished.
    InProgress {
        /// Its progress, once it transfers data.
        progress: Option<Progress>,
        /// Its current obstacle; empty if there is none.
        message: String,
    },
    /// The backup failed.
    Failed {
        /// The error message.
        error: String,
    },
    /// The backup lacks volumes.
    Partial {
        /// Those volumes.
        missing: Vec<Gap>,
    },
    /// The schedule's latest backup failed or is partial.
    LastIncomplete,
    /// The schedule's latest backup failed or is partial, and is retried.
    RetryScheduled {
        /// The time of the retry.
        time: Timestamp,
    },
    /// The schedule's latest backup is partial, and is retried once a missing volume is available.
    RetryAwaitsVolume,
    /// No backup has completed since a scheduled time.
    Overdue {
        /// The scheduled time.
        due: Timestamp,
    },
    /// The schedule is suspended.
    Suspended {
        /// The ID of the backup whose restore suspended it.
        restored_from: Option<String>,
    },
    /// The cluster is a rehearsal, in which no schedule runs.
    Rehearsal,
    /// The repository is not configured or cannot be opened.
    Repository {
        /// The error message.
        error: String,
    },
}

impl From<BackupWait> for WaitCause {
    fn from(wait: BackupWait) -> Self {
        Self::Backup(wait)
    }
}

//! The answer to whether data is backed up. The rule is `storage_plan::backup::coverage`.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::identity::Key;

/// The newest backup from which some data can be restored, or the reason why there is none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Coverage {
    /// The data is backed up.
    Backup(UsableBackup),
    /// It is not.
    Problem(Problem),
}

/// A backup that can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsableBackup {
    /// The ID of the backup.
    pub id: String,
    /// The time at which it started.
    pub time: Timestamp,
    /// The name of the BackupRepository.
    pub repository: String,
}

/// The reason why data is not backed up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The class, which determines the remedy.
    pub reason: Reason,
    /// A clause for the user. It names no object of another namespace.
    pub message: String,
}

/// The class of a [`Problem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// No backup has been made.
    NeverBackedUp,
    /// The volume is newer than the backups.
    NewVolume,
    /// Backups skip the volume.
    Skipped,
    /// The volume stores the repository, so its backups are lost with it.
    StoresRepository,
    /// The repository cannot be read.
    Unavailable,
    /// The backups are damaged, removed or dated in the future. The reasons of later releases also read as this.
    #[serde(other)]
    Lost,
}

/// The leader's answers, by the kind and the key of a workload or a PVC.
pub type ReportedCoverage = BTreeMap<(String, Key), Coverage>;

impl Coverage {
    /// Returns the backup, if there is one.
    pub fn backup(&self) -> Option<&UsableBackup> {
        match self {
            Self::Backup(backup) => Some(backup),
            Self::Problem(_) => None,
        }
    }
}

impl From<Result<UsableBackup, Problem>> for Coverage {
    fn from(result: Result<UsableBackup, Problem>) -> Self {
        result.map_or_else(Self::Problem, Self::Backup)
    }
}

impl Problem {
    /// Creates a problem.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

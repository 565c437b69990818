//! The decisions about the backup kinds of `stead.dev/v1`. The `storage-controller` crate moves the data.
//!
//! **Invariant: an object outside `kube-system` affects only its own namespace.**

pub mod ancestry;
pub mod ceiling;
pub mod check;
pub mod checkpoints;
pub mod coverage;
pub mod csi;
pub mod exclusion;
mod history;
mod host_path;
pub mod maintenance;
pub mod missed;
mod new_data;
pub mod pace;
pub mod pair;
pub mod record;
pub mod recovery;
mod repository;
mod retry;
mod schedule;
pub mod selection;
pub mod site;
pub mod stored;
#[cfg(test)]
mod tests;

pub use apimachinery::annotations::SUSPENDED_BY_RESTORE;
pub use history::{BackupExt, BackupPlanner, LAST_BACKUP_ANNOTATION, LastBackup};
pub use host_path::HostPathPlanner;
pub use repository::{RepositoryError, default_repository, resolve_repository};
pub use schedule::{BackupSchedulePlanner, bandwidth_limit, scheduled_backup};
pub use stead_api::backup::*;
pub use stead_api::{API_VERSION, SYSTEM_NAMESPACE};

/// The user of the planners of `stead.dev/v1`.
pub const USER: &str = "system:serviceaccount:kube-system:backup-scheduler";
/// The label that names the schedule of a Backup.
pub const SCHEDULE_LABEL: &str = "stead.dev/backup-schedule";
/// The annotation that excludes a PVC's data from backups if it is `true`.
pub const EXCLUDE_ANNOTATION: &str = apimachinery::annotations::EXCLUDE_FROM_BACKUP;

/// The reasons for which backups, schedules and repositories need attention.
pub mod reasons {
    /// The backup is running, or waiting for another backup, a lock or a node.
    pub const IN_PROGRESS: &str = "BackupInProgress";
    /// The latest backup failed.
    pub const FAILED: &str = "BackupFailed";
    /// The latest backup lacks volumes.
    pub const PARTIAL: &str = "BackupPartial";
    /// A scheduled time has passed without a complete backup.
    pub const OVERDUE: &str = "BackupOverdue";
    /// A user or a restore suspended the schedule.
    pub const SUSPENDED: &str = "BackupScheduleSuspended";
    /// The repository is not configured or cannot be opened.
    pub const REPOSITORY_UNAVAILABLE: &str = "RepositoryUnavailable";
}

//! The backup kinds of `stead.dev/v1`, and the decisions about them. The `storage-controller` crate moves the data.
//!
//! **Invariant: an object outside `kube-system` affects only its own namespace.**

pub mod csi;
pub mod gaps;
mod history;
pub mod maintenance;
mod progress;
pub mod recovery;
mod repository;
pub mod retention;
mod schedule;
pub mod selection;
mod types;

pub use history::{BackupPlanner, LAST_BACKUP_ANNOTATION, LastBackup};
pub use progress::{Phase, Progress};
pub use repository::{
    BackupRepository, BackupRepositorySpec, BackupRepositoryStatus, PASSWORD_KEY, RepositoryError,
    resolve_repository,
};
pub use schedule::BackupSchedulePlanner;
pub use types::{Backup, BackupSchedule, BackupScheduleSpec, BackupScheduleStatus, BackupSpec, BackupStatus};

/// The group and version of stead's own kinds.
pub const API_VERSION: &str = "stead.dev/v1";
/// The namespace of repository Secrets, and of objects that cover the whole cluster.
pub const SYSTEM_NAMESPACE: &str = "kube-system";
/// The user of the planners of `stead.dev/v1`.
pub const USER: &str = "system:serviceaccount:kube-system:backup-scheduler";
/// The label that names the schedule of a Backup.
pub const SCHEDULE_LABEL: &str = "stead.dev/backup-schedule";
/// The annotation that excludes a PVC's data from backups if it is `true`.
pub const EXCLUDE_ANNOTATION: &str = "stead.dev/exclude-from-backup";
/// The annotation of a schedule that a restore suspended. Its value is the ID of the backup.
pub const SUSPENDED_BY_RESTORE: &str = "stead.dev/suspended-by-restore";

/// The reasons for which backups, schedules and repositories need attention.
pub mod reasons {
    /// The backup has not finished.
    pub const IN_PROGRESS: &str = "BackupInProgress";
    /// The latest backup failed.
    pub const FAILED: &str = "BackupFailed";
    /// The latest backup lacks volumes.
    pub const PARTIAL: &str = "BackupPartial";
    /// A scheduled time has passed without a complete backup.
    pub const OVERDUE: &str = "BackupOverdue";
    /// The schedule is suspended.
    pub const SUSPENDED: &str = "BackupScheduleSuspended";
    /// The repository is not configured or cannot be opened.
    pub const REPOSITORY_UNAVAILABLE: &str = "RepositoryUnavailable";
}

/// Implements `Resource`, `Metadata` and `Codec` for a kind of `stead.dev/v1`.
macro_rules! resource {
    ($type:ident, $scope:ident, $plural:literal) => {
        impl k8s_openapi::Resource for $type {
            const API_VERSION: &'static str = $crate::backup::API_VERSION;
            const GROUP: &'static str = "stead.dev";
            const KIND: &'static str = stringify!($type);
            const VERSION: &'static str = "v1";
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = k8s_openapi::$scope;
        }

        impl k8s_openapi::Metadata for $type {
            type Ty = k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

            fn metadata(&self) -> &Self::Ty {
                &self.metadata
            }

            fn metadata_mut(&mut self) -> &mut Self::Ty {
                &mut self.metadata
            }
        }

        codec::codec!($type);
    };
}
pub(crate) use resource;

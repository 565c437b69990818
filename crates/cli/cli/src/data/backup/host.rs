//! The parts of `stead backup` that only the full binary has.

use std::path::PathBuf;

use anyhow::Result;
use restic_location::settings::Settings;
use storage_plan::backup::ancestry::Ancestry;
use storage_plan::backup::maintenance::{BackupMaintenanceSpec, BackupMaintenanceStatus};

use super::{RepositoryArgs, RestoreArgs};

/// A machine that can have a data directory and open repositories. The methods block.
pub trait Host {
    /// Returns the selected cluster's instance, if it is on this machine.
    fn instance(&self) -> Result<Option<LocalInstance>>;

    /// Checks that the settings, which include the password, open a repository.
    fn check_credentials(&self, url: &str, settings: &Settings) -> Result<(), OpenError>;

    /// Opens a repository without a cluster.
    fn open(&self, args: &RepositoryArgs) -> Result<Box<dyn DirectRepository>>;

    /// Creates a data directory from a backup.
    fn restore_cluster(&self, args: &RestoreArgs) -> Result<()>;
}

/// An instance of stead on this machine.
pub struct LocalInstance {
    /// The file for the first generated password.
    pub password_file: PathBuf,
    /// The name of its node.
    pub node: Option<String>,
}

/// A failure to open a repository.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct OpenError {
    /// The cause.
    pub message: String,
    /// Whether the storage did not respond, which says nothing about the credentials.
    pub is_outage: bool,
}

/// A repository that this process has opened.
pub trait DirectRepository {
    /// Returns its location.
    fn location(&self) -> &str;

    /// Runs an operation on the backups of a cluster and namespace. `progress` receives the done and total amounts.
    fn maintain(
        &self,
        spec: &BackupMaintenanceSpec,
        scope: (&Ancestry, &str),
        progress: &dyn Fn(u64, u64),
    ) -> Result<BackupMaintenanceStatus>;
}

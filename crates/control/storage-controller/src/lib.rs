//! Runs the operations of `stead.dev/v1` in the leader: backups, restores, branches, snapshots of groups, maintenance,
//! volume moves, standby copies, and the [`protection`] that sets them up.
//!
//! Each unfinished object has one task (`driver`), which records its progress in the object's status, so that
//! the next leader can resume it. The decisions are in `storage-plan`, and the repository format is in `restic-repo`.
//!
//! **Invariant: a repository's key and credentials never leave this process.** Nodes exchange only their own volumes'
//! data with it, or store ciphertext.

pub mod ancestry;
mod backup_report;
mod backups;
mod branch;
mod context;
mod copies;
mod csi;
mod data;
mod decisions;
mod driver;
mod error;
mod exec;
mod files;
mod freeze;
mod group_snapshot;
pub mod layout;
pub mod maintenance;
mod metrics;
mod new_pods;
mod operations;
mod operator_state;
pub mod protection;
mod repositories;
mod restore;
mod restore_points;
mod saved_objects;
mod snapshot_comparison;
mod volume_moves;

pub use context::{Context, ExportSettings};
pub use error::Error;
use error::{ErrorContext, Result};
pub use metrics::encode_metrics;
pub use operations::run;

/// Runs blocking work on its own thread, and propagates its panic.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops this task.
        Err(Err(_)) => std::future::pending().await,
    }
}

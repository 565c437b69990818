//! Decides when a repository is verified, pruned or copied, and which backups expire.

pub mod copy;
pub mod expiry;
pub mod forecast;
mod plan;
pub mod remnant;

pub use plan::{MaintenanceExt, MaintenancePlanner};
pub use stead_api::maintenance::*;

/// The reasons for which an operation needs attention.
pub mod reasons {
    /// A verification, a prune or a copy is running or waits for a lock, or a disaster recovery waits for a node.
    pub const IN_PROGRESS: &str = "MaintenanceInProgress";
    /// The latest verification, prune, copy or change of password could not access a repository.
    pub const FAILED: &str = "MaintenanceFailed";
    /// The operation found corrupt or missing data.
    pub const DAMAGED: &str = "RepositoryDamaged";
}

/// The status reason of a prune that names a backup which cannot be removed.
pub const REFUSED: &str = "RemovalRefused";

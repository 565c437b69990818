//! The decisions that the driver in `storage-controller` needs to run an operation of any kind.
//!
//! **Invariant: every limit that ends an operation is counted in its status**, so a new leader continues the count.
//! Only the wait for a node starts again, because every node has to connect to the new leader.

pub mod backup;
pub mod branch;
mod failure;
pub mod group_snapshot;
pub mod maintenance;
mod repository;
pub mod restore;
#[cfg(test)]
mod tests;
mod volume_move;

use std::sync::Arc;
use std::time::Duration;

use apimachinery::patch::merge;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{Metadata, Resource};
use plan_core::nodes::is_ready;
use plan_core::objects::{name, namespace, status_patch};
use plan_core::{Plan, World};
use serde::Serialize;
use serde_json::json;

pub use failure::{Failure, Reason, Streak, milliseconds};
pub use repository::Check;

/// The time for a node to reconnect, as after a restart or a change of leader.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// The driver's next action.
#[derive(Clone, Debug, PartialEq)]
pub enum Next<S> {
    /// Execute this step. Every step can be repeated.
    Run(S),
    /// Execute these writes. If there are none, wait until the next action differs.
    Write(Plan),
    /// Handle this obstacle like a failed step, and continue as soon as it is gone.
    Fail(Reason, String),
}

/// An object that describes long-running work.
pub trait Operation: HasStatus {
    /// The work that needs more than API writes.
    type Step: PartialEq + Send + Sync;

    /// Returns whether any step is left.
    fn has_work(&self) -> bool;

    /// Returns the next action of an operation that has work.
    fn next_step(&self, world: &World, now: Timestamp) -> Next<Self::Step>;

    /// Returns the writes after a failure. They either end the operation, or have a delay in `requeue_after`.
    fn after_failure(&self, world: &World, failure: &Failure, now: Timestamp) -> Plan;

    /// Returns the time after which `step` ends the operation, and the message for that.
    fn time_left(&self, _step: &Self::Step, _now: Timestamp) -> Option<(Duration, String)> {
        None
    }

    /// Returns whether a step still waits for a node that has been unreachable for `elapsed`.
    fn waits_for_node(&self, world: &World, node: &str, elapsed: Duration) -> bool {
        elapsed < RECONNECT_TIMEOUT && world.nodes.get("", node).is_some_and(|node| is_ready(node))
    }

    /// Returns whether the delay that follows `step` ends early.
    fn ends_delay(&self, _world: &World, _step: &Self::Step) -> bool {
        false
    }
}

/// An object with a typed status.
pub trait HasStatus: Resource + Metadata<Ty = ObjectMeta> + Send + Sync + Sized + 'static {
    /// The type of the status.
    type Status: Clone + PartialEq + Serialize;

    /// Returns the status.
    fn status(&self) -> &Self::Status;

    /// Returns the version of this object in `world`, unless it has been deleted or recreated.
    fn latest<'w>(&self, world: &'w World) -> Option<&'w Arc<Self>>;

    /// Returns a merge patch of the fields that `change` modifies, or no write if it modifies none.
    fn update(&self, change: impl FnOnce(&mut Self::Status)) -> Plan {
        let old = self.status();
        let mut new = self.status().clone();
        change(&mut new);
        let write = (new != *old).then(|| status_patch(self, &merge::diff(&json!(old), &json!(new))));
        Plan { actions: Vec::from_iter(write), ..Plan::default() }
    }
}

macro_rules! has_status {
    ($($table:ident: $module:ident::{$kind:ident, $status:ident};)*) => {$(
        impl HasStatus for stead_api::$module::$kind {
            type Status = stead_api::$module::$status;

            fn status(&self) -> &Self::Status {
                &self.status
            }

            fn latest<'w>(&self, world: &'w World) -> Option<&'w Arc<Self>> {
                let meta = &self.metadata;
                world.$table.get(namespace(meta), name(meta)).filter(|found| found.metadata.uid == meta.uid)
            }
        }
    )*};
}

has_status! {
    backups: backup::{Backup, BackupStatus};
    backup_maintenances: maintenance::{BackupMaintenance, BackupMaintenanceStatus};
    backup_repositories: backup::{BackupRepository, BackupRepositoryStatus};
    branches: branch::{Branch, BranchStatus};
    group_snapshots: group::{GroupSnapshot, GroupSnapshotStatus};
    restores: restore::{Restore, RestoreStatus};
    snapshot_schedules: group::{SnapshotSchedule, SnapshotScheduleStatus};
    standby_copies: standby::{StandbyCopy, StandbyCopyStatus};
    volume_moves: volume_move::{VolumeMove, VolumeMoveStatus};
}

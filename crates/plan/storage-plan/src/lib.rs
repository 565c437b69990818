//! The decisions about the copies of volumes: backups, group snapshots, restores, branches, moves and standby copies.
//!
//! Each module re-exports its kinds from `stead-api`, and `storage-controller` executes its steps. **Invariant: no I/O,
//! clock or randomness.**

pub mod backup;
pub mod branch;
pub mod change_tracking;
mod clock;
pub mod copies;
pub mod failover;
pub mod file_access;
pub mod group;
pub mod manifests;
pub mod node_removal;
pub mod operation;
pub mod passes;
pub mod placement;
pub mod protection;
pub mod restore;
pub mod server_images;
pub mod space;
pub mod standby;
pub mod update;
pub mod volume_move;
pub mod volume_stop;

use plan_core::Planner;

/// The planners of this crate.
pub static PLANNERS: &[&dyn Planner] = &[
    &group::SnapshotSchedulePlanner,
    &group::GroupSnapshotPlanner,
    &group::StrandedSnapshotPlanner,
    &update::UpdateSnapshotPlanner,
    &update::baseline::BaselinePlanner,
    &update::record::RecordPlanner,
    &restore::RestorePlanner,
    &restore::RehearsalPlanner,
    &branch::BranchPlanner,
    &volume_move::VolumeMovePlanner,
    &volume_move::returns::ReturnPlanner,
    &placement::PlacementPlanner,
    &standby::StandbyPlanner,
    &backup::BackupSchedulePlanner,
    &backup::BackupPlanner,
    &backup::record::RecordPlanner,
    &backup::HostPathPlanner,
    &backup::maintenance::MaintenancePlanner,
    &backup::missed::ComparisonPlanner,
    &backup::ceiling::CeilingPlanner,
];

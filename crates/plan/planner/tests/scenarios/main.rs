//! Scenario tests that run all planners together against an in-memory API.

// Objects are written as literals where they are used.
#![allow(clippy::needless_pass_by_value)]

#[macro_use]
mod sizes;

mod autoscaling;
mod backups;
mod clock_steps;
mod conditions;
mod convergence;
mod creation;
mod csi;
mod daemon_sets;
mod deletion;
mod deployments;
mod disks;
mod disruption;
mod endpoints;
mod ephemeral_volumes;
mod expansion;
mod garbage_collection;
mod gitops;
mod groups;
mod inter_pod_affinity;
mod invariants;
mod jobs;
mod nodes;
mod periodic_snapshots;
mod preemption;
mod protection;
mod rebuilds;
mod replica_sets;
mod replication_controllers;
mod reserve_and_pause;
mod revisions;
mod roles;
mod scaling;
mod scheduler_model;
mod scheduling;
mod script;
mod sim;
mod snapshots;
mod unchanged_groups;
mod update_snapshots;
mod updates;
mod volume_moves;
mod volumes;
mod why;

//! Decides which copies each protected group gets: standby copies first, then snapshots, then rehearsals.

use std::collections::BTreeMap;

use apimachinery::annotations::REPLICATION;
use apimachinery::replication::Replication;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use plan_core::namespaces::{is_disposable, is_self_or_namespace_terminating};
use plan_core::nodes::workload_nodes;
use plan_core::objects::{annotation, controller_of, label, name};
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::is_provisioned_by_stead;
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{World, related};

use super::groups::Protected;
use super::space::{Budget, Margin, Shortage};
use super::{Desired, Entry, LABEL, schedule_key, standby_interval};
use crate::backup::selection::skip_reason;
use crate::backup::{EXCLUDE_ANNOTATION, ProtectedWorkload};
use crate::placement::home;
use crate::restore::adapt;
use crate::restore::application::rehearsal::needs_operator;
use crate::standby;
use crate::volume_move::Unit;

/// The reason why a workload lacks a part of its protection.
#[derive(Clone, Debug, thiserror::Error)]
enum Skip {
    #[error(transparent)]
    Space(#[from] Shortage),
    #[error("stead did not provision all of its volumes")]
    ExternalVolume,
    #[error("no other node is Ready and can store its volumes")]
    NoNode,
    #[error("its copy could overwrite the original through {0}")]
    HostAccess(&'static str),
}

/// The limit of a custom resource without a StatefulSet or a Deployment.
pub const OPERATOR_LIMIT: &str = "no rehearsals, standby copies or undo of updates, because only its operator can start and replace its pods";

pub(super) fn is_excluded(claim: &PersistentVolumeClaim) -> bool {
    annotation(&claim.metadata, EXCLUDE_ANNOTATION) == Some("true")
}

/// Returns whether a workload has data in PVCs that deserves protection.
pub fn is_candidate(world: &World, workload: Workload<'_>) -> bool {
    workload
        .claims(world)
        .any(|claim| plan_core::phases::claim_phase(claim) == Some("Bound") && !is_excluded(claim))
        && !is_self_or_namespace_terminating(world, workload.metadata())
        && !is_disposable(world, workload.namespace())
}

/// Returns whether the workload's members have each other's data, so that a standby copy would only do harm.
pub fn has_own_replication(workload: Workload<'_>) -> bool {
    let declared = annotation(workload.metadata(), REPLICATION).and_then(Replication::parse);
    workload.replicas() != 1 && matches!(declared, Some(Replication::Full(..)))
}

pub(super) fn decide<'w>(
    world: &'w World,
    groups: &[Protected<'w>],
    budget: &mut Budget<'_>,
    now: Timestamp,
) -> Desired<'w> {
    let mut desired = Desired::default();
    let mut entries: Vec<Vec<Entry>> = groups.iter().map(|group| group.entries(world, budget)).collect();
    // Small groups come first, so that the space goes to as many as possible.
    let mut by_size: Vec<_> = groups.iter().zip(&mut entries).collect();
    by_size.sort_by_key(|(group, _)| group.bytes());
    let has_second_node = workload_nodes(world).nth(1).is_some();
    for (group, entries) in &mut by_size {
        for (workload, Entry { status, .. }) in group.workloads.iter().zip(entries.iter_mut()) {
            if has_second_node && !has_own_replication(*workload) && is_candidate(world, *workload) {
                let result = group.add_standby(world, *workload, budget, &mut desired, now);
                status.standby = record(status, "standby copy", &result);
            }
        }
    }
    for (group, entries) in &mut by_size {
        let result = group.add_snapshots(world, budget, &mut desired);
        for Entry { status, .. } in entries.iter_mut() {
            status.snapshots = record(status, "snapshots", &result);
        }
    }
    // Only one namespace is rehearsed at a time.
    let mut rehearsals = BTreeMap::new();
    for (group, entries) in by_size.iter_mut().filter(|(group, _)| group.wants_rehearsal()) {
        let budget = rehearsals.entry(&group.group.namespace).or_insert_with(|| budget.clone());
        let result = group.add_rehearsal(world, budget);
        let needed = group.workloads.iter().find_map(|one| related::used_resource(world, *one));
        for Entry { status, .. } in entries.iter_mut() {
            status.rehearsal = record(status, "rehearsal", &result);
            if status.rehearsal
                && let Some(resource) = needed
            {
                status.limits.push(format!("rehearsals only verify its data: {}", needs_operator(resource)));
            }
        }
    }
    desired.entries = entries.into_iter().flatten().collect();
    desired
}

/// Reports a skipped part, and returns whether the part was accepted.
fn record(entry: &mut ProtectedWorkload, part: &str, result: &Result<(), Skip>) -> bool {
    entry.skipped.extend(result.as_ref().err().map(|skip| format!("no {part}: {skip}")));
    entry.awaits_measurement |= matches!(result, Err(Skip::Space(Shortage::Unknown(_))));
    result.is_ok()
}

fn start_standby(volumes: &[&PersistentVolume], node: &str, budget: &mut Budget<'_>) -> Result<(), Skip> {
    budget.try_with(|budget| {
        volumes.iter().try_for_each(|volume| {
            budget.add(node, volume);
            Ok(budget.check(node, volume, Margin::ToRestore)?)
        })
    })
}

/// A standby copy is never given up for space: it may be the only other copy, and its source may just have failed.
/// Syncs that do not fit pause instead.
fn keep_standby(world: &World, volumes: &[&PersistentVolume], budget: &mut Budget<'_>) {
    for volume in volumes {
        let is_complete = standby::of_volume(world, volume).is_some_and(|copy| copy.sync_time().is_some());
        if !is_complete && let Some(node) = standby::node_of(world, volume) {
            budget.add(node, volume);
        }
    }
}

impl<'w> Protected<'w> {
    /// Returns an entry without copies for each workload.
    fn entries(&self, world: &World, budget: &Budget<'_>) -> Vec<Entry> {
        let without_backups = |claim: &String| {
            let reason = skip_reason(world, world.claims.get(&self.group.namespace, claim)?)?;
            Some(format!("no backups of pvc/{claim}: {reason}"))
        };
        let skipped: Vec<String> = self.group.claims.iter().filter_map(without_backups).collect();
        let short_disk = self.sizes.keys().copied().find(|disk| budget.is_short(*disk));
        let entry = |workload: WorkloadRef<'_>| {
            let status = ProtectedWorkload {
                namespace: self.group.namespace.clone(),
                workload: workload.argument(),
                lacks_backups: !skipped.is_empty(),
                skipped: skipped.clone(),
                lacks_room_to_restore: self.shortage.is_some(),
                limits: Vec::from_iter(self.workloads.is_empty().then(|| OPERATOR_LIMIT.to_owned())),
                ..ProtectedWorkload::default()
            };
            Entry { status, short_disk }
        };
        self.group.subjects().into_iter().map(entry).collect()
    }

    /// Checks the conditions for a copy that does not exist yet.
    fn may_start(&self) -> Result<(), Skip> {
        if self.volumes.iter().all(|volume| is_provisioned_by_stead(volume)) {
            Ok(())
        } else {
            Err(Skip::ExternalVolume)
        }
    }

    /// Decides for the volumes of each pod together, because they are promoted together.
    fn add_standby(
        &self,
        world: &'w World,
        workload: Workload<'w>,
        budget: &mut Budget<'_>,
        desired: &mut Desired<'w>,
        now: Timestamp,
    ) -> Result<(), Skip> {
        let mut result = Ok(());
        for claim in workload.claims(world) {
            let Some(volume) = volume_of(world, claim) else { continue };
            let has_class_copy =
                standby_interval(volume).is_none() && standby::interval(world, volume).is_some();
            if has_class_copy || desired.standby.contains(name(&volume.metadata)) {
                continue;
            }
            let unit = Unit::of(world, workload.namespace(), name(&claim.metadata));
            let volumes: Vec<_> = unit.volumes.values().map(|(_, volume)| *volume).collect();
            let accepted = if volumes.iter().any(|volume| standby_interval(volume).is_some()) {
                keep_standby(world, &volumes, budget);
                Ok(())
            } else {
                self.may_start().and_then(|()| {
                    let node = standby::preferred_node(world, &unit, now).ok_or(Skip::NoNode)?;
                    start_standby(&volumes, node, budget)
                })
            };
            if accepted.is_ok() {
                desired.standby.extend(volumes.iter().map(|volume| name(&volume.metadata)));
            }
            result = result.and(accepted);
        }
        result
    }

    fn add_snapshots(
        &self,
        world: &'w World,
        budget: &mut Budget<'_>,
        desired: &mut Desired<'w>,
    ) -> Result<(), Skip> {
        let mut schedules = world.snapshot_schedules.in_namespace(&self.group.namespace);
        if schedules.any(|own| label(&own.metadata, LABEL).is_none() && self.group.contains(own.workload())) {
            return Ok(());
        }
        let subject = self.group.subjects()[0];
        let key = schedule_key(world, &self.group.namespace, subject);
        let existing = world.snapshot_schedules.get(&key.namespace, &key.name);
        // Without room for a restore, even the newest snapshot must stop growing with the data. A suspended schedule
        // takes none, and its snapshots would expire without it.
        if let Some(shortage) = &self.shortage
            && existing.is_none_or(|schedule| !schedule.spec.suspend)
        {
            self.may_start()?;
            return Err(shortage.clone().into());
        }
        // Later snapshots share the blocks of the first.
        let add_first_snapshots = |budget: &mut Budget<'_>| {
            for volume in &self.volumes {
                if !world.snapshot_contents.has_volume(name(&volume.metadata)) {
                    budget.add(home(world, volume), volume);
                }
            }
        };
        if existing.is_some() {
            // Thinning makes the room that an existing schedule needs.
            add_first_snapshots(budget);
        } else {
            self.may_start()?;
            budget.try_with(|budget| {
                add_first_snapshots(budget);
                let mut volumes = self.volumes.iter();
                volumes.try_for_each(|volume| budget.check(home(world, volume), volume, Margin::ToRestore))
            })?;
        }
        desired.schedules.insert(key, subject.to_spec());
        Ok(())
    }

    /// A stopped workload proves nothing, and an operator's does not start without it.
    fn wants_rehearsal(&self) -> bool {
        let mut protections = self.schedules.iter().filter_map(|schedule| schedule.spec.protection.as_ref());
        protections.all(|protection| protection.rehearse != Some(false))
            && !self.workloads.is_empty()
            && self.workloads.iter().all(|one| one.replicas() > 0 && controller_of(one.metadata()).is_none())
    }

    fn add_rehearsal(&self, world: &'w World, budget: &mut Budget<'_>) -> Result<(), Skip> {
        if let Some(feature) = self.workloads.iter().find_map(|one| adapt::host_access(&one.to_value())) {
            return Err(Skip::HostAccess(feature));
        }
        budget.try_with(|budget| {
            self.volumes.iter().filter(|volume| is_provisioned_by_stead(volume)).try_for_each(|volume| {
                budget.add(home(world, volume), volume);
                Ok(budget.check(home(world, volume), volume, Margin::ToRun)?)
            })
        })
    }
}

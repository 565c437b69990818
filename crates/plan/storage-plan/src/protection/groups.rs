//! Finds the protected groups, and the room that each disk keeps for a restore.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::World;
use plan_core::objects::name;
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::is_provisioned_by_stead;
use plan_core::workload::{Workload, WorkloadRef};

use super::space::{Budget, Shortage, Usage};
use super::thin::Snapshots;
use super::{OtherData, is_candidate, selects};
use crate::backup::BackupSchedule;
use crate::group::{self, Group};
use crate::placement::home;

/// A consistency group with at least one protected workload.
pub(super) struct Protected<'w> {
    pub(super) group: Group,
    /// The StatefulSets and Deployments. The group of a custom resource can have none.
    pub(super) workloads: Vec<Workload<'w>>,
    pub(super) volumes: Vec<&'w PersistentVolume>,
    pub(super) schedules: Vec<&'w BackupSchedule>,
    /// The bytes of the volumes on each disk.
    pub(super) sizes: BTreeMap<usize, u64>,
    /// The reason why the group has no room for a restore.
    pub(super) shortage: Option<Shortage>,
}

/// Returns the protected groups. The budget then keeps room to restore each group for which that is possible, so a
/// group that is too large for its disk costs the others nothing.
pub(super) fn protected<'w>(
    world: &'w World,
    usage: &Usage,
    snapshots: &Snapshots<'_>,
    budget: &mut Budget<'_>,
) -> Vec<Protected<'w>> {
    let live = usage.sizes(world, world.claims.iter().filter_map(|claim| volume_of(world, claim)));
    let without_room = recorded_without_room(world);
    let mut protected = Vec::new();
    for group in world.namespaces.iter().flat_map(|namespace| group::groups(world, name(&namespace.metadata)))
    {
        let mut group = Protected::new(world, usage, group);
        let has_data = group.workloads.iter().any(|one| is_candidate(world, *one))
            || OtherData::of(world, &group.group).is_some();
        let is_protected = !group.schedules.is_empty() && has_data;
        let lacked_room =
            group.group.subjects().iter().any(|one| without_room.contains(&(&*group.group.namespace, *one)));
        for (&index, &bytes) in &group.sizes {
            let disk = &usage.disks[index];
            let needed = bytes.saturating_add(disk.reserve());
            // Whether deleting snapshots makes enough room is known only after they are gone. Once that has failed,
            // another attempt would only destroy the history of the other groups again.
            let may_get_room = || {
                is_protected
                    && !lacked_room
                    && needed <= disk.total.saturating_sub(live.get(&index).copied().unwrap_or(0))
                    && (disk.is_stale || snapshots.can_free_space(index))
            };
            if needed <= disk.free || may_get_room() {
                budget.reserve_restore(index, bytes);
            } else {
                group.shortage = Some(Shortage::NoRoom(disk.node.clone()));
            }
        }
        if lacked_room && group.shortage.is_none() {
            let mut own = group.volumes.iter().filter(|volume| is_provisioned_by_stead(volume));
            let unmeasured = own.find(|volume| !usage.is_current(world, volume));
            group.shortage = unmeasured.map(|volume| Shortage::NoRoom(home(world, volume).to_owned()));
        }
        if is_protected {
            protected.push(group);
        }
    }
    protected
}

/// Returns the namespace and name of the workloads that had no room for a restore in the last round.
fn recorded_without_room(world: &World) -> BTreeSet<(&str, WorkloadRef<'_>)> {
    let entries = world.backup_schedules.iter().flat_map(|schedule| &schedule.status.protected);
    entries
        .filter(|entry| entry.lacks_room_to_restore)
        .filter_map(|entry| Some((&*entry.namespace, WorkloadRef::parse(&entry.workload)?)))
        .collect()
}

impl<'w> Protected<'w> {
    fn new(world: &'w World, usage: &Usage, group: Group) -> Self {
        let claims = group.claims.iter().filter_map(|claim| world.claims.get(&group.namespace, claim));
        let volumes: Vec<_> = claims.filter_map(|claim| volume_of(world, claim)).collect();
        let workloads: Vec<_> =
            group.workloads().filter_map(|one| Workload::find(world, &group.namespace, one)).collect();
        let schedules = world.backup_schedules.iter().map(|schedule| &**schedule);
        let subjects = group.subjects();
        let is_selected =
            |schedule: &&BackupSchedule| subjects.iter().any(|one| selects(schedule, &group.namespace, *one));
        let schedules = schedules.filter(is_selected).collect();
        let sizes = usage.sizes(world, volumes.iter().copied());
        Self { group, workloads, volumes, schedules, sizes, shortage: None }
    }

    /// Returns the measured size of the volumes.
    pub(super) fn bytes(&self) -> u64 {
        self.sizes.values().copied().fold(0, u64::saturating_add)
    }
}

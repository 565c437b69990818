//! Deletes the snapshots whose node has left the cluster, and replaces those of schedules.
//!
//! A Node may be deleted in order to join again. A snapshot therefore stays for as long as its volume is on that node.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use plan_core::nodes::event_ref;
use plan_core::objects::{delete, is_terminating, label, name, namespace};
use plan_core::snapshots::group::owner;
use plan_core::snapshots::types::{VolumeSnapshot, VolumeSnapshotContent};
use plan_core::snapshots::{MANAGED_BY, live_snapshot};
use plan_core::storage::provisioner::PROVISIONER;
use plan_core::{Action, Key, Object, ObjectRef, Plan, Planner, World};

use super::schedule::{create_snapshot, snapshots};
use super::snapshot::{is_being_restored, sources};
use super::{GroupSnapshot, SCHEDULE_LABEL};
use crate::backup::{Phase, USER};
use crate::clock::name_suffix;
use crate::placement::home;

/// The delay before a snapshot that is being taken or restored is looked at again.
const BUSY_DELAY: SignedDuration = SignedDuration::from_secs(10);

/// The snapshots that have data on one node.
#[derive(Default)]
pub(crate) struct NodeSnapshots<'w> {
    pub(crate) groups: BTreeMap<Key, &'w GroupSnapshot>,
    /// Those that belong to no GroupSnapshot.
    pub(crate) singles: Vec<&'w VolumeSnapshot>,
}

impl<'w> NodeSnapshots<'w> {
    /// Returns the snapshots with a content on `node` that `is_selected`. This visits all contents.
    pub(crate) fn find(
        world: &'w World,
        node: &str,
        is_selected: impl Fn(&VolumeSnapshotContent) -> bool,
    ) -> Self {
        let mut found = Self::default();
        let contents = world.snapshot_contents.iter().map(|content| &**content);
        let contents = contents.filter(|content| node_of(content) == Some(node) && is_selected(content));
        for snapshot in contents.filter_map(|content| live_snapshot(world, content)) {
            let Some(owner) = owner(&snapshot.metadata) else {
                found.singles.push(snapshot);
                continue;
            };
            let group = world.group_snapshots.get(namespace(&snapshot.metadata), owner);
            let group = group.filter(|group| !is_terminating(&group.metadata));
            found.groups.extend(group.map(|group| (Key::from_meta(&group.metadata), &**group)));
        }
        found
    }
}

fn node_of(content: &VolumeSnapshotContent) -> Option<&str> {
    label(&content.metadata, MANAGED_BY).filter(|_| content.spec.driver == PROVISIONER)
}

/// Returns the node that has the volume of a snapshot, if that volume still exists.
pub(crate) fn volume_node<'w>(world: &'w World, content: &VolumeSnapshotContent) -> Option<&'w str> {
    Some(home(world, world.volumes.get("", content.spec.source.volume_handle.as_deref()?)?))
}

/// The planner of the snapshots of removed nodes. Its keys are the names of those nodes.
pub struct StrandedSnapshotPlanner;

impl Planner for StrandedSnapshotPlanner {
    fn name(&self) -> &'static str {
        "stranded-snapshot-controller"
    }

    fn user(&self) -> &'static str {
        USER
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let mut nodes = match object {
            Object::Node(node) => vec![name(&node.metadata)],
            Object::VolumeSnapshotContent(content) => Vec::from_iter(node_of(content)),
            // The previous version of a PV names the node that its volume has left.
            Object::PersistentVolume(volume)
                if world.snapshot_contents.has_volume(name(&volume.metadata)) =>
            {
                vec![home(world, volume)]
            }
            _ => Vec::new(),
        };
        nodes.retain(|node| world.nodes.get("", node).is_none());
        nodes.into_iter().map(|node| Key::new("", node)).collect()
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let node = &*key.name;
        // The only node registers again by itself.
        if world.nodes.get("", node).is_some() || world.nodes.iter().next().is_none() {
            return plan;
        }
        let stranded = NodeSnapshots::find(world, node, |content| volume_node(world, content) != Some(node));
        let mut actions = Vec::from_iter(stranded.singles.into_iter().map(delete));
        // The latest snapshot of a schedule is deleted last, so that a plan that is interrupted still replaces it.
        let mut replacements = Vec::new();
        for group in stranded.groups.into_values() {
            if group.status.phase == Phase::Failed {
                continue;
            }
            if group.has_work() || is_being_restored(world, group) {
                plan.requeue(BUSY_DELAY);
            } else if let Some(replacement) = replace(world, group, now) {
                replacements.extend([delete(group), replacement]);
            } else {
                actions.push(delete(group));
            }
        }
        actions.append(&mut replacements);
        if !actions.is_empty() {
            plan.actions.push(Action::ExpectGone(ObjectRef { uid: String::new(), ..event_ref(node) }));
            plan.actions.append(&mut actions);
        }
        plan
    }
}

/// Returns the creation of a new snapshot, if this is the latest one of an active schedule.
fn replace(world: &World, group: &GroupSnapshot, now: Timestamp) -> Option<Action> {
    let ns = namespace(&group.metadata);
    let schedule = world.snapshot_schedules.get(ns, label(&group.metadata, SCHEDULE_LABEL)?)?;
    let usable = snapshots(world, schedule).filter(|other| other.status.phase != Phase::Failed);
    let latest = usable.max_by_key(|other| (&other.metadata.creation_timestamp, &other.metadata.name))?;
    if latest.metadata.name != group.metadata.name || schedule.spec.suspend {
        return None;
    }
    sources(world, ns, schedule.workload()).ok()?;
    Some(create_snapshot(schedule, &format!("{}-{}", name(&schedule.metadata), name_suffix(now))))
}

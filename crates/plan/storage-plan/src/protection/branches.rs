//! Keeps branches out of the space that other workloads need to run and to be restored.

use std::collections::BTreeMap;

use apimachinery::size::format_bytes;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::namespaces::is_disposable;
use plan_core::objects::{is_terminating, name};
use plan_core::storage::matching::volume_of;
use plan_core::{Action, World};

use super::space::Usage;
use crate::branch::Branch;
use crate::group;
use crate::operation::branch::begin;

/// Returns the bytes of a branch on each disk.
fn sizes(world: &World, usage: &Usage, branch: &Branch) -> BTreeMap<usize, u64> {
    let claims =
        world.claims.in_namespace(name(&branch.metadata)).filter(|_| branch.status.namespace_uid.is_some());
    usage.sizes(world, claims.filter_map(|claim| volume_of(world, claim)))
}

/// Returns the free bytes that branches must leave on each disk: its reserve, and a second copy of the largest group
/// that would fit without them.
fn to_leave(world: &World, usage: &Usage) -> Vec<u64> {
    let mut without_branches = Vec::from_iter(usage.disks.iter().map(|disk| disk.free));
    for (disk, bytes) in world.branches.iter().flat_map(|branch| sizes(world, usage, branch)) {
        without_branches[disk] = without_branches[disk].saturating_add(bytes);
    }
    let mut needed = Vec::from_iter(usage.disks.iter().map(super::Disk::reserve));
    let namespaces = world.namespaces.iter().map(|namespace| name(&namespace.metadata));
    for group in namespaces.filter(|ns| !is_disposable(world, ns)).flat_map(|ns| group::groups(world, ns)) {
        let claims = group.claims.iter().filter_map(|claim| world.claims.get(&group.namespace, claim));
        for (disk, bytes) in usage.sizes(world, claims.filter_map(|claim| volume_of(world, claim))) {
            let room = bytes.saturating_add(usage.disks[disk].reserve());
            if room <= without_branches[disk] {
                needed[disk] = needed[disk].max(room);
            }
        }
    }
    needed
}

/// Checks that there is room for a copy of each of these volumes, beside it. A volume can be listed several times.
///
/// # Errors
///
/// Returns the reason why the copies must not be made.
pub fn check_room(world: &World, usage: &Usage, volumes: &[&PersistentVolume]) -> Result<(), String> {
    let needed = to_leave(world, usage);
    for (index, bytes) in usage.sizes(world, volumes.iter().copied()) {
        let disk = &usage.disks[index];
        if disk.free.saturating_sub(bytes) < needed[index] {
            let [bytes, free, needed] = [bytes, disk.free, needed[index]].map(format_bytes);
            return Err(format!(
                "the branch needs {bytes} on node {}, which has {free} free and keeps {needed} to run and to restore \
                 its workloads: free space there, or leave volumes out with --empty",
                disk.node
            ));
        }
    }
    Ok(())
}

/// Returns the write that empties the largest branch on a disk where that room is missing. The next measurement decides
/// on the others.
pub(super) fn evictions(world: &World, usage: &Usage, now: Timestamp) -> Vec<Action> {
    // A refresh may be about to free its temporary copies, and an eviction the branch's data.
    if world.branches.is_empty() || world.branches.iter().any(|branch| branch.has_work()) {
        return Vec::new();
    }
    let needed = to_leave(world, usage);
    let filled = world.branches.iter().filter(|branch| {
        branch.status.populated && branch.status.evicted_from.is_none() && !is_terminating(&branch.metadata)
    });
    let mut candidates = Vec::new();
    for branch in filled {
        for (index, bytes) in sizes(world, usage, branch) {
            let disk = &usage.disks[index];
            if !disk.is_stale && disk.free < needed[index] && bytes > 0 {
                candidates.push((bytes, branch, &disk.node));
            }
        }
    }
    let largest = candidates.into_iter().max_by_key(|(bytes, ..)| *bytes);
    let plan = largest
        .map(|(_, branch, node)| begin(branch, now, |status| status.evicted_from = Some(node.clone())));
    plan.unwrap_or_default().actions
}

//! Selects the periodic snapshots to delete from a disk that is short of space, and names those that stay.
//!
//! Snapshots share blocks, so the space that one frees is unknown until it is gone. Each round therefore deletes a
//! share of them that follows the shortage, and the next measurement decides whether that was enough.

use std::cell::OnceCell;

use jiff::Timestamp;
use plan_core::World;
use plan_core::objects::{is_terminating, label, name, namespace};
use plan_core::snapshots::types::VolumeSnapshot;
use plan_core::snapshots::{MANAGED_BY, content_of};

use super::periodic::{Classified, Kept, classify};
use super::space::Usage;
use crate::group::GroupSnapshot;
use crate::group::expiry::Dated;

/// The number of snapshots that one round deletes from a disk at most, so that the next measurement follows soon.
const MAX_PER_ROUND: usize = 256;

/// A snapshot that stays on a disk that is short of space.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeptSnapshot<'w> {
    pub(super) reason: Kept,
    pub(super) namespace: &'w str,
    /// The kind and name, as in a command.
    pub(super) object: String,
}

/// The snapshots on the measured disks.
pub(super) struct Snapshots<'w> {
    world: &'w World,
    usage: &'w Usage,
    classified: OnceCell<Vec<Classified<'w>>>,
}

/// The snapshots of one workload that stead may delete from a disk.
struct Candidates<'w> {
    /// Newest first.
    snapshots: Vec<Dated<'w>>,
    /// The most that one of them can free.
    bytes: u64,
}

impl<'w> Snapshots<'w> {
    pub(super) fn new(world: &'w World, usage: &'w Usage) -> Self {
        Self { world, usage, classified: OnceCell::new() }
    }

    fn classified(&self) -> &[Classified<'w>] {
        self.classified.get_or_init(|| classify(self.world))
    }

    /// Returns whether a disk has a snapshot that stead may delete.
    pub(super) fn can_free_space(&self, disk: usize) -> bool {
        let mut droppable = self.classified().iter().flat_map(|workload| &workload.droppable);
        droppable.any(|(snapshot, _)| self.group_bytes(snapshot, disk).is_some())
    }

    /// Returns the snapshots to delete in this round from a disk whose free space is below `threshold`.
    pub(super) fn select(&self, disk: usize, threshold: u64, now: Timestamp) -> Vec<&'w GroupSnapshot> {
        let mut workloads: Vec<_> = self.classified().iter().map(|one| self.candidates(one, disk)).collect();
        let total: usize = workloads.iter().map(|workload| workload.snapshots.len()).sum();
        let measured = &self.usage.disks[disk];
        let count = if measured.free < measured.reserve() / 2 {
            // The workloads could run out of space before the next round.
            total
        } else {
            let missing = u128::from(threshold.saturating_sub(measured.free));
            usize::try_from((total as u128 * missing).div_ceil(threshold.max(1).into())).unwrap_or(total)
        };
        let mut selected = Vec::new();
        for _ in 0..count.min(MAX_PER_ROUND) {
            // A small application keeps its history while a large one has snapshots to give up.
            let largest = workloads.iter_mut().max_by_key(|workload| workload.total_bytes());
            selected.extend(largest.and_then(|workload| workload.take(now)));
        }
        selected
    }

    fn candidates(&self, workload: &Classified<'w>, disk: usize) -> Candidates<'w> {
        let mut candidates = Candidates { snapshots: Vec::new(), bytes: 1 };
        for &(snapshot, time) in &workload.droppable {
            if let Some(bytes) = self.group_bytes(snapshot, disk) {
                candidates.snapshots.push((snapshot, time));
                candidates.bytes = candidates.bytes.max(bytes);
            }
        }
        candidates
    }

    /// Returns the snapshots on a disk that only a user may delete.
    pub(super) fn kept(&self, disk: usize) -> Vec<KeptSnapshot<'w>> {
        let mut kept = Vec::new();
        for &(snapshot, reason) in self.classified().iter().flat_map(|workload| &workload.kept) {
            if self.group_bytes(snapshot, disk).is_some() {
                let object = format!("groupsnapshot/{}", name(&snapshot.metadata));
                kept.push(KeptSnapshot { reason, namespace: namespace(&snapshot.metadata), object });
            }
        }
        for namespace in self.world.namespaces.iter().map(|namespace| name(&namespace.metadata)) {
            for single in self.world.snapshots.uncontrolled(namespace) {
                if !is_terminating(&single.metadata) && self.bytes(single, disk).is_some() {
                    let object = format!("volumesnapshot/{}", name(&single.metadata));
                    kept.push(KeptSnapshot { reason: Kept::Manual, namespace, object });
                }
            }
        }
        kept.sort();
        kept
    }

    /// Returns the most that a GroupSnapshot can take on a disk, or `None` if it has nothing there.
    fn group_bytes(&self, snapshot: &GroupSnapshot, disk: usize) -> Option<u64> {
        let members = self.world.snapshots.owned_by(&snapshot.metadata);
        members.filter_map(|member| self.bytes(member, disk)).reduce(u64::saturating_add)
    }

    fn bytes(&self, snapshot: &VolumeSnapshot, disk: usize) -> Option<u64> {
        let content = content_of(self.world, snapshot)?;
        let node = &*self.usage.disks[disk].node;
        if label(&content.metadata, MANAGED_BY) != Some(node) {
            return None;
        }
        let requested = content.status.as_ref().and_then(|status| status.restore_size);
        let requested = requested.unwrap_or(0).unsigned_abs();
        match content.spec.source.volume_handle.as_ref().and_then(|volume| self.world.volumes.get("", volume))
        {
            Some(volume) if self.usage.disk(node, volume) != Some(disk) => None,
            Some(volume) => Some(self.usage.size(volume).unwrap_or(requested)),
            // No object names the disk of a deleted volume, so its snapshots count for each disk of the node.
            None => Some(requested),
        }
    }
}

impl<'w> Candidates<'w> {
    fn total_bytes(&self) -> u64 {
        self.bytes.saturating_mul(self.snapshots.len() as u64)
    }

    /// Removes the snapshot that leaves the smallest gap for its age. Recent ones thus stay dense, and the oldest stays
    /// longest, so that a mistake that is noticed late can still be undone.
    fn take(&mut self, now: Timestamp) -> Option<&'w GroupSnapshot> {
        let oldest = self.snapshots.len().checked_sub(1)?;
        let age = |index: usize| now.duration_since(self.snapshots[index].1).as_secs_f64().max(1.0);
        let relative_gap = |index: usize| {
            let newer = index.checked_sub(1).map_or(0.0, age);
            // The times are out of order where the clock has stepped.
            (age(index + 1) - newer).abs() / age(index)
        };
        let densest = (0..oldest).min_by(|a, b| relative_gap(*a).total_cmp(&relative_gap(*b)));
        Some(self.snapshots.remove(densest.unwrap_or(oldest)).0)
    }
}

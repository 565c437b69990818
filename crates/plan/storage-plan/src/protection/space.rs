//! Decides whether a disk has room for another copy.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::World;
use plan_core::objects::name;
use plan_core::storage::matching::capacity;
use plan_core::storage::parameters::{Backing, Parameters};
use plan_core::storage::provisioner;

use crate::placement::home;

/// The upper limit of the tenth of a disk that is left for running workloads, as for all scheduled snapshots.
const MAX_RESERVE: u64 = 5 << 30;

/// The measured sizes. A missing entry is unknown.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The bytes in each volume, by the name of its PV.
    pub volumes: BTreeMap<String, u64>,
    /// The file systems of all nodes.
    pub disks: Vec<Disk>,
}

/// A file system with volumes.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// Its node.
    pub node: String,
    /// The `--volume-path`s on it; `None` is the data directory.
    pub paths: Vec<Option<String>>,
    /// Its size in bytes.
    pub total: u64,
    /// The available bytes.
    pub free: u64,
    /// Whether `free` may be out of date, because the node has not responded or is still deleting snapshots.
    pub is_stale: bool,
}

impl Disk {
    /// Returns the space that copies leave for running workloads.
    pub fn reserve(&self) -> u64 {
        (self.total / 10).min(MAX_RESERVE)
    }
}

/// The reason why a copy is not made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Shortage {
    #[error("the disk of node {0} has not been measured")]
    Unknown(String),
    #[error("node {0} would have no room left to run and to restore; free space there")]
    NoRoom(String),
}

/// The space that a copy must leave.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Margin {
    /// The reserve for running workloads.
    ToRun,
    /// That reserve, and a second copy of the largest group for which the disk has room.
    ToRestore,
}

/// The free space that remains after the copies that were accepted so far.
#[derive(Clone)]
pub(super) struct Budget<'u> {
    usage: &'u Usage,
    /// The bytes of those copies, for each disk.
    planned: Vec<u64>,
    /// The room that is kept for a restore, for each disk.
    to_restore: Vec<u64>,
}

impl Usage {
    /// Returns the bytes that these volumes have on each disk, by its index.
    pub(super) fn sizes<'v>(
        &self,
        world: &World,
        volumes: impl IntoIterator<Item = &'v PersistentVolume>,
    ) -> BTreeMap<usize, u64> {
        let mut sizes = BTreeMap::<usize, u64>::new();
        for volume in volumes {
            if let Some(disk) = self.disk(home(world, volume), volume) {
                let total = sizes.entry(disk).or_default();
                *total = total.saturating_add(self.size(volume).unwrap_or(0));
            }
        }
        sizes
    }

    /// Returns whether the size of a volume and the free space of its disk are known and current.
    pub(super) fn is_current(&self, world: &World, volume: &PersistentVolume) -> bool {
        let disk = self.disk(home(world, volume), volume);
        self.size(volume).is_some() && disk.is_some_and(|disk| !self.disks[disk].is_stale)
    }

    /// Returns the index of the disk of `node` that stores such a volume.
    pub(super) fn disk(&self, node: &str, volume: &PersistentVolume) -> Option<usize> {
        let has_volume =
            |disk: &Disk| disk.paths.iter().any(|path| path.as_deref() == provisioner::disk(volume));
        self.disks.iter().position(|disk| disk.node == node && has_volume(disk))
    }

    /// Returns the space that a full copy takes, if that is known.
    pub(super) fn size(&self, volume: &PersistentVolume) -> Option<u64> {
        match Parameters::of_volume(volume).backing {
            Backing::Image => Some(capacity(volume).value().unsigned_abs()),
            Backing::Directory => self.volumes.get(name(&volume.metadata)).copied(),
        }
    }
}

impl<'u> Budget<'u> {
    pub(super) fn new(usage: &'u Usage) -> Self {
        Self { usage, planned: vec![0; usage.disks.len()], to_restore: vec![0; usage.disks.len()] }
    }

    /// Keeps room on a disk to restore a group that has this many bytes there.
    pub(super) fn reserve_restore(&mut self, disk: usize, bytes: u64) {
        self.to_restore[disk] = self.to_restore[disk].max(bytes);
    }

    /// Returns the free space below which the periodic snapshots on a disk are thinned. It exceeds what a new copy must
    /// leave, so that the workloads can grow until the next measurement.
    pub(super) fn threshold(&self, disk: usize) -> u64 {
        let reserve = self.usage.disks[disk].reserve();
        self.to_restore[disk].saturating_add(reserve + reserve / 2)
    }

    /// Returns whether a disk is below its [threshold](Self::threshold).
    pub(super) fn is_short(&self, disk: usize) -> bool {
        self.usage.disks[disk].free < self.threshold(disk)
    }

    /// Accounts for a new copy of a volume on `node`. A volume that has not been measured may be full.
    pub(super) fn add(&mut self, node: &str, volume: &PersistentVolume) {
        if let Some(disk) = self.usage.disk(node, volume) {
            let size = self.usage.size(volume).unwrap_or_else(|| capacity(volume).value().unsigned_abs());
            self.planned[disk] = self.planned[disk].saturating_add(size);
        }
    }

    /// Checks the disk of `node` that stores such a volume.
    pub(super) fn check(
        &self,
        node: &str,
        volume: &PersistentVolume,
        margin: Margin,
    ) -> Result<(), Shortage> {
        let index = self.usage.disk(node, volume).ok_or_else(|| Shortage::Unknown(node.to_owned()))?;
        let disk = &self.usage.disks[index];
        let to_restore = if margin == Margin::ToRestore { self.to_restore[index] } else { 0 };
        let remaining = disk.free.saturating_sub(self.planned[index]).saturating_sub(to_restore);
        if remaining < disk.reserve() { Err(Shortage::NoRoom(node.to_owned())) } else { Ok(()) }
    }

    /// Keeps the additions of `attempt` only if it succeeds.
    pub(super) fn try_with<E>(&mut self, attempt: impl FnOnce(&mut Self) -> Result<(), E>) -> Result<(), E> {
        let mut changed = self.clone();
        attempt(&mut changed).map(|()| *self = changed)
    }
}

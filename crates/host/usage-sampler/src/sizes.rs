//! Extracts the sizes that decide which copies `stead protect` makes and keeps.

use explain::measurements::Measurements;
use plan_core::World;
use plan_core::objects::name;
use plan_core::storage::matching::volume_of;
use storage_plan::protection::{Disk, Usage};

pub(crate) fn usage(world: &World, measurements: &Measurements) -> Usage {
    let volumes = world.claims.iter().filter_map(|claim| {
        Some((name(&volume_of(world, claim)?.metadata).to_owned(), measurements.of_claim(claim)?.bytes.used))
    });
    let disks = measurements.nodes.iter().flat_map(|(node, measured)| {
        measured.disks.iter().map(|disk| Disk {
            node: node.clone(),
            paths: disk.volume_paths.clone(),
            total: disk.bytes.capacity,
            free: disk.bytes.available(),
            // A node that does not respond keeps its last values.
            is_stale: measured.clock.is_none(),
        })
    });
    Usage { volumes: volumes.collect(), disks: disks.collect() }
}

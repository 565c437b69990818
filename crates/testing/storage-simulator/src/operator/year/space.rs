//! Gives the nodes' disks a size, fills the volumes with data, and reports both as the leader's sampler does.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::SystemTime;

use anyhow::Result;
use storage_plan::protection::{Disk, Usage};

use crate::disk::{self, BLOCK};
use crate::host::{self, Space};
use crate::script::{Bug, NODES};
use crate::site::Site;

/// The size of each disk.
pub(super) const TOTAL_BYTES: u64 = 20 << 20;
/// The bytes that a workload may add between two measurements: half of stead's reserve.
pub(super) const GROWTH: u64 = TOTAL_BYTES / 20;
/// The file in each volume that grows and is rewritten.
const BULK: &str = "base/bulk";
/// Its number of blocks at the start and at the end of the year.
const FIRST_BLOCKS: u64 = 64;
const LAST_BLOCKS: u64 = 192;

pub(super) struct Disks {
    /// The bytes on each node that stead knows nothing of.
    pub(super) other_files: BTreeMap<&'static str, u64>,
    free: BTreeMap<&'static str, u64>,
    blocks: u64,
}

impl Default for Disks {
    fn default() -> Self {
        Self { other_files: BTreeMap::new(), free: BTreeMap::new(), blocks: FIRST_BLOCKS }
    }
}

impl Disks {
    pub(super) fn free(&self, node: &str) -> u64 {
        self.free[node]
    }

    /// Sets the size that the next write gives the data.
    pub(super) fn grow_data(&mut self, day: u32, days: u32) {
        self.blocks = FIRST_BLOCKS + (LAST_BLOCKS - FIRST_BLOCKS) * u64::from(day) / u64::from(days);
    }

    /// Rewrites half of each running pod's data, and extends it.
    pub(super) fn rewrite_data(&self, site: &Site) -> Result<()> {
        for node in NODES {
            for file in site.machine(node).pods.values().flat_map(|pod| &pod.files) {
                let bulk = File::options()
                    .create(true)
                    .truncate(false)
                    .write(true)
                    .open(file.with_file_name(BULK))?;
                let existing = bulk.metadata()?.len() / BLOCK;
                for block in (0..existing / 2).chain(existing..self.blocks) {
                    let content = site.sim.random.below(u64::MAX).to_le_bytes().repeat(BLOCK as usize / 8);
                    bulk.write_all_at(&content, block * BLOCK)?;
                }
                bulk.set_modified(SystemTime::now())?;
            }
        }
        Ok(())
    }

    /// Updates the free space that the nodes see.
    pub(super) fn measure(&mut self, site: &Site) -> Result<()> {
        for node in NODES {
            let dir = site.data_dir(node);
            let used = allocated(&dir, &mut BTreeSet::new())? + self.other_files.get(node).unwrap_or(&0);
            let free = TOTAL_BYTES.saturating_sub(used);
            self.free.insert(node, free);
            host::with_disks(|disks| disks.space.insert(dir, Space::Measured { total: TOTAL_BYTES, free }));
        }
        Ok(())
    }

    /// Passes the measurements to the leader. A node that does not respond keeps its last values.
    pub(super) fn report(&self, site: &Site) -> Result<()> {
        let mut usage: Usage = site.usage.borrow().clone();
        usage.disks.iter_mut().for_each(|disk| disk.is_stale = true);
        for node in NODES.into_iter().filter(|node| site.agent(node).is_some()) {
            let free =
                if site.sim.bug == Some(Bug::FreeSpaceIsOverstated) { TOTAL_BYTES } else { self.free(node) };
            usage.disks.retain(|disk| disk.node != node);
            usage.disks.push(Disk {
                node: node.to_owned(),
                paths: vec![None],
                total: TOTAL_BYTES,
                free,
                is_stale: false,
            });
            let volumes = site.machine(node).disk.clone();
            for volume in volumes.iter().flat_map(volumes::Volumes::list).flatten() {
                if disk::is_volume(&volume.name) {
                    usage.volumes.insert(volume.name, allocated(&volume.path, &mut BTreeSet::new())?);
                }
            }
        }
        site.usage.send_replace(usage);
        Ok(())
    }
}

/// Returns the space that the files below a directory take, without the inodes that have been `counted`.
fn allocated(dir: &Path, counted: &mut BTreeSet<u64>) -> Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            bytes += allocated(&entry.path(), counted)?;
        } else if counted.insert(metadata.ino()) {
            bytes += metadata.blocks() * 512;
        }
    }
    Ok(bytes)
}

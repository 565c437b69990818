//! Damages the table of a copy, as a disk does: without changing any time.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::FutureExt;
use jiff::SignedDuration;
use tokio::time::sleep;

use crate::disk::{self, BLOCK, Role};
use crate::host::{self, Space};
use crate::script::{Harm, NODES, Set};
use crate::site::Site;

/// The duration of a fault that would otherwise stop all copies of a volume.
const TRANSIENT: Duration = Duration::from_secs(3);

impl Site {
    /// Harms the copies of a set's first volume that have a role.
    pub(crate) fn harm(&self, set: Set, role: Role, harm: Harm) -> Result<()> {
        for node in NODES {
            let Some(volumes) = self.machine(node).disk.clone() else { continue };
            let copies = exempt(|| disk::survey(node, &volumes))?;
            for copy in copies.iter().filter(|copy| copy.role == role && copy.claim == set.claims()[0]) {
                let path = [copy.dir.join("data").join(disk::TABLE), copy.dir.join("blocks")];
                let Some(path) = path.into_iter().find(|path| path.exists()) else { continue };
                let content = fs::read(&path)?;
                let table = disk::table();
                let Some(block) = content.chunks(BLOCK as usize).position(|block| table.starts_with(block))
                else {
                    continue;
                };
                let file = File::options().write(true).open(&path)?;
                exempt(|| apply(&file, block as u64 * BLOCK, harm, role))?;
                self.sim.report().trace(&format!("  {harm:?} in {} on {node}", copy.name));
                self.sim.oracle().on_harm(set, copy);
            }
        }
        Ok(())
    }

    /// Overwrites a record of the standby copies of a set's first volume with zeros.
    pub(crate) fn damage_record(&self, set: Set, record: &str) -> Result<()> {
        let copies = self.sim.oracle().copies.clone();
        for copy in copies.iter().filter(|copy| copy.role == Role::Standby && copy.claim == set.claims()[0]) {
            let path = copy.dir.join(record);
            let Ok(before) = path.metadata() else { continue };
            exempt(|| fs::write(&path, vec![0; before.len() as usize]))?;
            self.sim.report().trace(&format!("  damaged {record} of {} on {}", copy.name, copy.node));
            self.sim.oracle().has_damage = true;
        }
        Ok(())
    }

    /// Makes a machine's disk read-only.
    pub(crate) fn fail_disk(&self, node: &str) {
        self.machine(node).has_suspect_disk = true;
        host::with_disks(|disks| disks.read_only.insert(self.data_dir(node)));
    }

    /// Has a machine's disk fail every read of the records whose names begin with `record`.
    pub(crate) fn fail_reads(&self, node: &str, record: &'static str) {
        host::with_disks(|disks| disks.unreadable_records.insert(self.data_dir(node), record));
        self.sim.oracle().has_damage = true;
    }

    /// Fails every read of a record of the standby copies of a set's first volume.
    pub(crate) fn fail_standby_reads(&self, set: Set, record: &'static str) {
        let copies = self.sim.oracle().copies.clone();
        for copy in
            copies.into_iter().filter(|copy| copy.role == Role::Standby && copy.claim == set.claims()[0])
        {
            host::with_disks(|disks| disks.unreadable_records.insert(copy.dir, record));
        }
        self.sim.oracle().has_damage = true;
    }

    /// Steps a machine's clock, so that it is off by this many hours.
    pub(crate) fn set_clock(&self, node: &str, hours: i64) {
        host::set_clock_error(self.data_dir(node), SignedDuration::from_hours(hours));
    }

    pub(crate) fn repair_disks(&self) {
        host::with_disks(|disks| disks.unreadable_records.clear());
        for node in NODES {
            host::with_disks(|disks| disks.read_only.remove(&self.data_dir(node)));
        }
    }

    pub(crate) fn is_read_only(&self, node: &str) -> bool {
        host::with_disks(|disks| disks.read_only.contains(&self.data_dir(node)))
    }

    /// Has a machine's disk reject stead's writes for a few seconds.
    pub(crate) fn fill_disk(self: &Arc<Self>, node: &str) {
        let dir = self.data_dir(node);
        let before = host::with_disks(|disks| disks.space.insert(dir.clone(), Space::Exhausted));
        tokio::spawn(sleep(TRANSIENT).map(move |()| {
            host::with_disks(|disks| match before.filter(|space| *space != Space::Exhausted) {
                Some(space) => disks.space.insert(dir, space),
                None => disks.space.remove(&dir),
            })
        }));
    }
}

/// Runs writes that a full disk does not affect.
pub(crate) fn exempt<T>(write: impl FnOnce() -> T) -> T {
    let before = host::with_disks(|disks| std::mem::replace(&mut disks.is_exempt, true));
    let result = write();
    host::with_disks(|disks| disks.is_exempt = before);
    result
}

fn apply(file: &File, offset: u64, harm: Harm, role: Role) -> Result<()> {
    let before = file.metadata()?;
    match harm {
        Harm::FlippedBit => file.write_all_at(&[disk::table()[0] ^ 1], offset)?,
        Harm::LostBlock => file.write_all_at(&[0; BLOCK as usize], offset)?,
        Harm::ReadError => {
            let block = (before.ino(), offset);
            host::with_disks(|disks| disks.unreadable.insert(block));
            if role == Role::Live {
                tokio::spawn(
                    sleep(TRANSIENT).map(move |()| host::with_disks(|disks| disks.unreadable.remove(&block))),
                );
            }
        }
    }
    Ok(file.set_modified(before.modified()?)?)
}

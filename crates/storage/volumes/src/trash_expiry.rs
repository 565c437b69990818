//! Removes the entries of the trash that have expired, or whose space live data needs ([`storage_plan::space::trash`]).

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use plan_core::storage::claim_record::ClaimRecord;
use storage_plan::space::trash::{MIN_RETENTION, RETENTION, retention, select};

use crate::persistent::DATA;
use crate::trash::{CLAIM_RECORD, may_expire};
use crate::{FsStats, TrashedVolume, TreeSize, VolumeError, Volumes, quota, record, stored, tree_size};

/// The sizes of the entries of one disk that may give way, by their directory.
pub(crate) type SpareSizes = HashMap<PathBuf, TreeSize>;

fn is_older(time: SystemTime, now: SystemTime, age: Duration) -> bool {
    now.duration_since(time).is_ok_and(|elapsed| elapsed >= age)
}

/// Returns whether less than a quarter is left of the image or the quota of the data in `dir`. The files that a restore
/// has replaced count against both.
fn is_filling(dir: &Path, quota_usage: impl Fn(&Path) -> Option<TreeSize>) -> bool {
    let of_image = FsStats::for_mount(dir).map(|stats| (stats.available, stats.capacity));
    let of_quota = || {
        let capacity = record::peek(dir).filter(|spec| spec.enforce_size)?.capacity_bytes;
        Some((capacity.saturating_sub(quota_usage(&dir.join(DATA))?.bytes), capacity))
    };
    of_image.or_else(of_quota).is_some_and(|(available, capacity)| available < capacity / 4)
}

impl TrashedVolume {
    /// Returns the time at which the entry expires, or `None` if only a user removes it.
    pub fn expires_at(&self) -> Option<SystemTime> {
        if !may_expire(&self.dir) {
            return None;
        }
        let claim = stored::read_json::<ClaimRecord>(&self.dir.join(CLAIM_RECORD));
        let is_ephemeral = claim.ok().and_then(stored::Stored::intact).is_some_and(|claim| claim.ephemeral);
        self.deleted_at.checked_add(retention(&self.name, is_ephemeral))
    }
}

impl Volumes {
    /// Permanently removes the entries that have expired, and those named in `due`. Returns their names. `now` is
    /// `None` while the clock is not trusted.
    ///
    /// # Errors
    ///
    /// Fails if the trash cannot be read.
    pub fn expire_trash(
        &self,
        now: Option<SystemTime>,
        due: &HashSet<String>,
    ) -> Result<Vec<String>, VolumeError> {
        let Some(now) = now else { return self.empty_trash_where(&|name, _| due.contains(name)) };
        self.end_old_reservations(now)?;
        let mut short_lived = self.trash_where(&|name| !name.starts_with("snapshot-"))?;
        short_lived.retain(|entry| entry.expires_at().is_some_and(|time| time <= now));
        let short_lived: HashSet<_> =
            short_lived.iter().map(|entry| (&*entry.name, entry.deleted_at)).collect();
        let removed = self.empty_trash_where(&|name, deleted_at| {
            due.contains(name)
                || is_older(deleted_at, now, RETENTION)
                || short_lived.contains(&(name, deleted_at))
        })?;
        for disk in self.available_disks() {
            disk.expire_file_changes(&|dir, time| {
                is_older(time, now, MIN_RETENTION) && is_filling(dir.parent().unwrap_or(dir), quota::usage)
            });
            if let Err(error) = disk.spare_entries(now) {
                tracing::debug!(%error, "cannot measure the trash");
            }
        }
        Ok(removed)
    }

    /// Permanently removes entries that are past their first day from this disk, until it has the wanted free space.
    /// Returns their names.
    ///
    /// # Errors
    ///
    /// Fails if the trash cannot be read.
    pub fn make_room(&self, wanted: TreeSize, now: SystemTime) -> Result<Vec<String>, VolumeError> {
        let missing_bytes = || Ok::<_, VolumeError>(wanted.bytes.saturating_sub(self.space()?.available));
        let free_files = FsStats::for_path(&self.dir).map_or(u64::MAX, |stats| stats.inodes_free);
        let spare = self.spare_entries(now)?;
        let bytes = Vec::from_iter(spare.iter().map(|(_, size)| size.bytes));
        let files = Vec::from_iter(spare.iter().map(|(_, size)| size.files));
        let selected =
            [select(&bytes, missing_bytes()?), select(&files, wanted.files.saturating_sub(free_files))];
        let selected = selected.iter().flatten().map(|index| &spare[*index].0);
        let selected: HashSet<_> = selected.map(|entry| (&*entry.name, entry.deleted_at)).collect();
        let mut removed = Vec::new();
        if !selected.is_empty() {
            removed = self.empty_trash_of_disk(&|name, deleted_at| selected.contains(&(name, deleted_at)))?;
            tracing::warn!(
                "removed from the trash early, because the disk is filling: {}",
                removed.join(", ")
            );
            self.free_unused_blocks();
            self.spare_entries(now)?;
        }
        let missing = missing_bytes()?;
        if missing > 0 {
            let is_large = |dir: &Path| !select(&[tree_size(dir).bytes], missing).is_empty();
            self.expire_file_changes(&|dir, time| is_older(time, now, MIN_RETENTION) && is_large(dir));
        }
        Ok(removed)
    }

    /// Returns the bytes that [`Volumes::make_room`] can free on this disk, as last measured.
    pub(crate) fn spare_bytes(&self) -> u64 {
        let all = self.table.spare_sizes.lock();
        all.get(&self.dir).map_or(0, |sizes| sizes.values().map(|size| size.bytes).sum())
    }

    /// Returns the entries of this disk that may give way, the first to expire first. Each is measured only once.
    fn spare_entries(&self, now: SystemTime) -> Result<Vec<(TrashedVolume, TreeSize)>, VolumeError> {
        let mut entries = self.trash_of_disk(&|_| true)?;
        entries
            .retain(|entry| is_older(entry.deleted_at, now, MIN_RETENTION) && entry.expires_at().is_some());
        entries.sort_by_cached_key(TrashedVolume::expires_at);
        let known = self.table.spare_sizes.lock().get(&self.dir).cloned().unwrap_or_default();
        let measure = |entry: TrashedVolume| {
            let size = known.get(&entry.dir).copied().unwrap_or_else(|| tree_size(&entry.dir));
            (entry, size)
        };
        let entries = Vec::from_iter(entries.into_iter().map(measure));
        let sizes = entries.iter().map(|(entry, size)| (entry.dir.clone(), *size)).collect();
        self.table.spare_sizes.lock().insert(self.dir.clone(), sizes);
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::persistent::tests::{open, spec};

    fn day(number: u32) -> SystemTime {
        UNIX_EPOCH + MIN_RETENTION * number
    }

    fn names(volumes: &Volumes) -> Vec<String> {
        volumes.trash().unwrap().into_iter().map(|entry| entry.name).collect()
    }

    #[test]
    fn only_copy_stays_for_30_days() {
        let (_dir, volumes) = open();
        for name in ["deleted", "held", "scratch", "v-moved-1", "v.replaced-1"] {
            volumes.provision(&spec(name)).unwrap();
            volumes.set_claim_record(name, (name == "scratch").then_some(r#"{"ephemeral": true}"#));
            volumes.delete(name, day(1)).unwrap();
        }
        volumes.hold_trashed("held", true).unwrap();
        for (now, expected) in [
            (None, &["deleted", "held", "scratch", "v-moved-1", "v.replaced-1"][..]),
            (Some(day(2)), &["deleted", "held", "v.replaced-1"]),
            (Some(day(30)), &["deleted", "held", "v.replaced-1"]),
            (Some(day(31)), &["held"]),
        ] {
            volumes.expire_trash(now, &HashSet::new()).unwrap();
            assert_eq!(names(&volumes), expected, "{now:?}");
        }
    }

    #[test]
    fn allocation_that_cannot_fit_leaves_the_trash_alone() {
        let (_dir, volumes) = open();
        std::fs::write(volumes.provision(&spec("deleted")).unwrap().join("rows"), vec![7; 1 << 20]).unwrap();
        volumes.delete("deleted", SystemTime::now() - MIN_RETENTION * 2).unwrap();
        volumes.expire_trash(Some(SystemTime::now()), &HashSet::new()).unwrap();
        assert!(volumes.spare_bytes() >= 1 << 20);
        volumes.check_space("huge", volumes.space().unwrap().total).unwrap_err();
        assert_eq!(names(&volumes), ["deleted"]);
    }

    #[test]
    fn volume_near_its_quota_is_filling() {
        let (_dir, volumes) = open();
        let data = volumes.provision(&spec("v")).unwrap();
        let dir = data.parent().unwrap();
        for (enforce_size, bytes, expected) in [(true, 700, false), (true, 800, true), (false, 800, false)] {
            record::write(dir, &crate::VolumeSpec { enforce_size, capacity_bytes: 1000, ..spec("v") })
                .unwrap();
            assert_eq!(is_filling(dir, |_| Some(TreeSize { bytes, files: 1 })), expected);
        }
    }
}

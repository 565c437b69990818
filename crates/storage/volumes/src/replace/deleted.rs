//! Gives a volume the data of its PVC's deleted volume, if the disk has no room for a copy.
//!
//! A copy is preferred, because the deleted volume is usually the newest state to which a later restore can return.
//!
//! Staging only *reserves* the entry in the trash, with a link that names the staged volume. The entry then does not
//! expire, and is still listed, so a restore can be repeated or cancelled. The commit renames it to the staged volume,
//! and removes the link once it has the record of the new volume. An unused reservation ends after 30 days.

use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::SystemTime;

use jiff::Timestamp;
use storage_plan::copies::{Position, volume_of_copy};
use storage_plan::space::trash::RETENTION;

use crate::files::{entries, sync};
use crate::image::{IMAGE, MOUNT};
use crate::persistent::{DATA, has_plain_content};
use crate::record::{self, RECORD_FILE};
use crate::trash::{self, RESERVED, rename_no_replace};
use crate::{TrashedVolume, VolumeError, VolumeSpec, Volumes, stored, tree};

/// A copy may take this fraction of the free space. Several volumes are staged at once, and each needs some reserve.
const COPY_SHARE: u64 = 4;

/// Returns the staged volume for which the volume in `dir` is reserved.
fn reserved_for(dir: &Path) -> Result<Option<String>, VolumeError> {
    Ok(stored::read_link(&dir.join(RESERVED), |name| Some(name.to_owned()))?.intact())
}

impl Volumes {
    /// Reserves the last deletion of the volume `name` on this disk. Fails if that cannot simply replace `volume`, or
    /// if `available` bytes are enough for a copy.
    pub(super) fn reserve_deleted(
        &self,
        volume: &str,
        staged: &VolumeSpec,
        name: &str,
        available: u64,
    ) -> Result<(), VolumeError> {
        if stored::exists(&self.volume_dir(&staged.name)?)? {
            return Ok(());
        }
        let unusable = || VolumeError::NotInTrash { name: name.to_owned() };
        let _lock = self.lock_trash()?;
        let entry = self.trash_where(&|entry| entry == name)?.pop().ok_or_else(unusable)?;
        let spec = entry.spec.as_ref().ok_or_else(unusable)?;
        let is_own_volume = volume_of_copy(name) == name
            && spec.snapshot.is_none()
            && (&spec.namespace, &spec.claim) == (&staged.namespace, &staged.claim);
        let can_be_renamed = entry.dir.starts_with(self.trash_dir())
            && has_plain_content(&entry.dir)?
            && spec.has_same_storage(staged)
            && self.read_record(volume)?.is_some();
        let is_needed = match reserved_for(&entry.dir)? {
            Some(other) => other == staged.name,
            None => self.used_in_trash(&entry) > available / COPY_SHARE,
        };
        if !(is_own_volume && can_be_renamed && is_needed) || entry.is_held()? {
            return Err(unusable());
        }
        trash::record_first_deletion(&entry.dir, entry.deleted_at)?;
        stored::write_link(&entry.dir.join(RESERVED), &staged.name)?;
        sync(&entry.dir)
    }

    /// Returns the entries of this disk's trash that are reserved for a staged volume.
    fn reserved(&self, staged: &str) -> Result<Vec<TrashedVolume>, VolumeError> {
        let mut found = self.trash_of_disk(&|name| volume_of_copy(name) == name)?;
        // An entry that cannot be read must not hold up the restores of other volumes.
        found.retain(|entry| reserved_for(&entry.dir).is_ok_and(|name| name.as_deref() == Some(staged)));
        Ok(found)
    }

    /// Makes the reserved entry the staged volume, unless that exists.
    pub(super) fn take_reserved(&self, staged: &VolumeSpec) -> Result<(), VolumeError> {
        let dir = self.volume_dir(&staged.name)?;
        if !stored::exists(&dir)? && !self.reserved(&staged.name)?.is_empty() {
            let _lock = self.lock_trash()?;
            if let Some(entry) = self.reserved(&staged.name)?.pop() {
                rename_no_replace(&entry.dir, &dir).map_err(VolumeError::io("restore", &entry.dir))?;
            }
        }
        self.end_reservation(staged)
    }

    /// Lets an entry that has not been taken expire again, and completes a staged volume that has been.
    pub(super) fn end_reservation(&self, staged: &VolumeSpec) -> Result<(), VolumeError> {
        for disk in self.available_disks() {
            for entry in disk.reserved(&staged.name).unwrap_or_default() {
                stored::remove(&entry.dir.join(RESERVED))?;
            }
        }
        let disk = self.locate(&staged.name)?;
        if reserved_for(&disk.volume_dir(&staged.name)?)?.is_some() { disk.adopt(staged) } else { Ok(()) }
    }

    /// Lets the entries expire again whose restores have ended while this node was down.
    pub(crate) fn end_old_reservations(&self, now: SystemTime) -> Result<(), VolumeError> {
        for entry in self.trash_where(&|name| !name.starts_with("snapshot-"))? {
            let link = entry.dir.join(RESERVED);
            let written = link.symlink_metadata().and_then(|link| link.modified());
            if written.is_ok_and(|time| time + RETENTION <= now) {
                stored::remove(&link)?;
            }
        }
        Ok(())
    }

    /// Gives a former entry the record of the staged volume, and removes what describes the deleted one.
    fn adopt(&self, staged: &VolumeSpec) -> Result<(), VolumeError> {
        let dir = self.volume_dir(&staged.name)?;
        sync(&self.dir)?;
        sync(&self.trash_dir())?;
        let old = self.describe(&staged.name)?;
        // An earlier attempt may have removed the link with the time, after it wrote the record.
        let time = trash::first_deletion(&dir)?.and_then(|time| Timestamp::try_from(time).ok()).or(old.time);
        let position = self.last_capture(&dir, &staged.name)?.map(Position::open);
        record::write(&dir, &VolumeSpec { lineage: old.lineage, time, position, ..staged.clone() })?;
        let dir_fd = File::open(&dir).map_err(VolumeError::io("open", &dir))?;
        for name in entries(&dir)? {
            if ![DATA, IMAGE, MOUNT, RECORD_FILE, RESERVED].contains(&name.as_str()) {
                tree::remove(dir_fd.as_fd(), name.as_ref(), &dir.join(&name))?;
            }
        }
        sync(&dir)?;
        stored::remove(&dir.join(RESERVED))?;
        sync(&dir)
    }
}

#[cfg(test)]
mod tests;

//! Finds and reads snapshots in either format.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fs_tree::StoredTree;
use storage_plan::copies::volume_of_copy;

use crate::copy::round::Limits;
use crate::copy::{copy_error, mirror};
use crate::files::sync_file_system;
use crate::image::IMAGE;
use crate::integrity::{BadRange, Checksums, Findings, PlainSnapshot, Repair};
use crate::packed::{Packed, is_packed};
use crate::persistent::DATA;
use crate::{NoWriters, VolumeError, Volumes, record};

/// The volume of each snapshot whose record has been read, by the name of its directory. Such a record is immutable.
/// A provisioned volume, which never becomes a snapshot, has the empty name.
pub(crate) type Sources = HashMap<OsString, String>;

/// The handling of damage that cannot be repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDamage {
    /// Fail, and leave no output.
    Fail,
    /// Write what can be read.
    Salvage,
}

/// Writes the snapshot in the directory `from` to the new directory or image `to`, and syncs it. Returns the damage
/// that has been salvaged. It changes `from` only to repair it.
///
/// # Errors
///
/// Fails if `from` has no snapshot or is damaged, if `to` exists, or on an I/O error.
pub fn extract(from: &Path, to: &Path, on_damage: OnDamage) -> Result<Vec<BadRange>, VolumeError> {
    if !is_packed(from) && !Checksums::exist(from) {
        return Err(VolumeError::NotPacked { path: from.to_owned() });
    }
    let from = from.canonicalize().map_err(VolumeError::io("resolve", from))?;
    let disk = from.ancestors().skip(1).find(|dir| !dir.ends_with(crate::trash::TRASH)).unwrap_or(&from);
    let mut repair = Repair::new(&from, Findings::new(disk));
    if on_damage == OnDamage::Salvage {
        repair = repair.salvaging();
    }
    let mut is_created = false;
    let mut create = |image_bytes: Option<u64>| {
        match image_bytes {
            Some(bytes) => {
                File::options().write(true).create_new(true).mode(0o600).open(to)?.set_len(bytes)?;
            }
            None => fs::DirBuilder::new().mode(0o700).create(to)?,
        }
        is_created = true;
        io::Result::Ok(())
    };
    let write = || {
        if is_packed(&from) {
            let packed = Packed::open(&from, repair)?;
            create(packed.is_image().then_some(0))?;
            packed.unpack(to, &Limits::new(0, &NoWriters))?;
            return Ok(packed.repair.take_bad_ranges());
        }
        let snapshot = PlainSnapshot::open(&from, repair)?;
        snapshot.verify(&NoWriters)?;
        let image_bytes = from.join(IMAGE).metadata().ok().map(|image| image.len());
        create(image_bytes)?;
        mirror(&from.join(if image_bytes.is_some() { IMAGE } else { DATA }), to)?;
        io::Result::Ok(snapshot.repair.take_bad_ranges())
    };
    let bad_ranges = write().map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => VolumeError::Damaged(error),
        _ => VolumeError::io("extract the snapshot to", to)(error),
    });
    if bad_ranges.is_err() && is_created {
        // An incomplete result could be mistaken for the snapshot.
        let _ = std::path::absolute(to).map(|to| crate::tear_down(&to));
    }
    bad_ranges.and_then(|bad_ranges| sync_file_system(to).map(|()| bad_ranges))
}

impl Volumes {
    /// Opens a snapshot or another packed copy, whose content is verified as it is read. Returns `None` for a volume.
    ///
    /// # Errors
    ///
    /// Fails if it is damaged, or on an I/O error.
    pub fn open_snapshot(&self, name: &str) -> Result<Option<Box<dyn StoredTree>>, VolumeError> {
        let dir = self.find_dir(name)?;
        let is_snapshot = self.record_in(&dir, name)?.is_some_and(|spec| spec.snapshot.is_some());
        let open = || -> io::Result<Option<Box<dyn StoredTree>>> {
            // A pod may start on a PV at any time, so its data must be the real one.
            Ok(match is_packed(&dir) {
                true if is_snapshot || volume_of_copy(name) != name => {
                    Some(Box::new(self.open_packed(&dir)?))
                }
                false if is_snapshot => Some(Box::new(PlainSnapshot::open(&dir, self.repair(&dir))?)),
                _ => None,
            })
        };
        open().map_err(copy_error(&dir, &NoWriters))
    }

    /// Returns the directories of a volume's snapshots on this disk and in its trash, each after its time.
    pub(crate) fn snapshots_of(&self, volume: &str) -> impl Iterator<Item = (i64, PathBuf)> {
        let known = self.table.sources.lock().get(&self.dir).cloned().unwrap_or_default();
        let mut sources = Sources::new();
        let mut found = Vec::new();
        for dir in self.copy_dirs() {
            let name = dir.file_name().unwrap_or_default().to_owned();
            // Reading the records of all other volumes and snapshots would make each snapshot cost as much as all.
            if let Some(other) = known.get(&name).filter(|source| *source != volume) {
                sources.insert(name, other.clone());
                continue;
            }
            match record::peek(&dir).map(|spec| spec.snapshot) {
                Some(Some(source)) => {
                    if source.volume == volume {
                        found.push((source.taken_at, dir));
                    }
                    sources.insert(name, source.volume);
                }
                Some(None) if name.as_encoded_bytes().starts_with(b"pvc-") => {
                    sources.insert(name, String::new());
                }
                _ => {}
            }
        }
        self.table.sources.lock().insert(self.dir.clone(), Arc::new(sources));
        found.into_iter()
    }

    /// Returns the directories on this disk and in its trash.
    pub(crate) fn copy_dirs(&self) -> impl Iterator<Item = PathBuf> + use<> {
        let parents = [self.dir.clone(), self.trash_dir()];
        parents.into_iter().flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path())
    }

    /// Records the checksums of a new plain snapshot of a volume.
    pub(crate) fn record_checksums(
        &self,
        dir: &Path,
        volume: &str,
        writers: &dyn crate::Writers,
    ) -> Result<(), VolumeError> {
        let previous = self.snapshots_of(volume).filter(|(_, dir)| Checksums::exist(dir)).max();
        let previous = previous.as_ref().map(|(_, dir)| dir.as_path());
        crate::integrity::record_checksums(dir, previous, writers).map_err(copy_error(dir, writers))
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::inotify;

    use super::*;
    use crate::VolumeSpec;

    #[test]
    fn record_of_another_volume_is_read_only_once() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(dir.path()).unwrap();
        volumes.provision(&VolumeSpec { name: "pvc-other".into(), ..VolumeSpec::default() }).unwrap();
        let events = inotify::init(inotify::CreateFlags::NONBLOCK).unwrap();
        let file = volumes.dir.join("pvc-other").join(record::RECORD_FILE);
        inotify::add_watch(&events, file, inotify::WatchFlags::OPEN).unwrap();
        let was_opened = ["pvc-1", "pvc-2"].map(|volume| {
            assert_eq!(volumes.snapshots_of(volume).count(), 0);
            rustix::io::read(&events, &mut [0; 1024]).is_ok()
        });
        assert_eq!(was_opened, [true, false]);
    }
}

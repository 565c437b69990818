//! The trash, which keeps deleted volumes so that they can be restored.
//!
//! An entry is the volume's directory, renamed to `<volume>@<seconds>[.<nanoseconds>]`. The fraction orders the volumes
//! that a PVC had within one second. Emptying and restoring may run in different
//! processes, so a lock on the directory prevents one from removing what the other has just restored.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use storage_plan::copies::volume_of_copy;

use crate::error::VolumeError;
use crate::files::{ensure_dir, entries, entries_if_exists, sync};
use crate::persistent::{Volumes, is_volume_name};
use crate::record::{self, VolumeSpec};
use crate::{stored, tree};

/// The trash directory. It cannot collide with a volume, whose name begins with a letter or digit. It is inside the
/// volumes directory, so that deletion is a rename.
pub(crate) const TRASH: &str = ".trash";
/// The empty file in an entry that does not expire, because it may be the newest copy of its volume.
const HELD: &str = "held";
/// The link in an entry that a restore is about to take. Its target is the name of the staged volume.
pub(crate) const RESERVED: &str = "reserved";
/// The link whose target is the end of an entry's writes, if that was before its deletion: its node was off when its
/// PVC was deleted, or a restore has read it and returned it to the trash. A link is created atomically, and takes no
/// block of a full disk.
const FIRST_DELETION: &str = "first-deletion";

/// The suffix of an entry whose removal has begun. It is no longer listed, because it may lack any of its files.
const REMOVING: &str = ".removing";

/// The file with the metadata of the PVC whose deletion has moved the volume to the trash.
pub(crate) const CLAIM_RECORD: &str = "claim.json";

/// A deleted volume that still has its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrashedVolume {
    /// The volume's name.
    pub name: String,
    /// The time of deletion.
    pub deleted_at: SystemTime,
    /// The volume's directory in the trash.
    pub dir: PathBuf,
    /// The volume's record, if it is readable.
    pub spec: Option<VolumeSpec>,
}

impl TrashedVolume {
    /// Returns whether the entry is exempt from expiry.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn is_held(&self) -> Result<bool, VolumeError> {
        stored::exists(&self.dir.join(HELD))
    }

    /// Returns the time after which nothing has written to it.
    pub(crate) fn first_deleted_at(&self) -> Result<SystemTime, VolumeError> {
        Ok(first_deletion(&self.dir)?.unwrap_or(self.deleted_at))
    }
}

/// Returns the recorded end of the writes to the volume in `dir`.
pub(crate) fn first_deletion(dir: &Path) -> Result<Option<SystemTime>, VolumeError> {
    Ok(stored::read_link(&dir.join(FIRST_DELETION), parse_time)?.intact())
}

/// Returns whether the entry in `dir` is known to be neither held nor reserved.
pub(crate) fn may_expire(dir: &Path) -> bool {
    [HELD, RESERVED].iter().all(|name| matches!(stored::exists(&dir.join(name)), Ok(false)))
}

/// Records the end of the writes to the volume in `dir`, unless it has an earlier record or no longer exists.
pub(crate) fn record_first_deletion(dir: &Path, time: SystemTime) -> Result<(), VolumeError> {
    let path = dir.join(FIRST_DELETION);
    match std::os::unix::fs::symlink(format_time(time), &path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::AlreadyExists | io::ErrorKind::NotFound) => {
            Ok(())
        }
        result => result.map_err(VolumeError::io("write", &path)).and_then(|()| sync(dir)),
    }
}

/// Marks the volume in `dir` as one that pods may write to again.
pub(crate) fn forget_first_deletion(dir: &Path) -> Result<(), VolumeError> {
    let path = dir.join(FIRST_DELETION);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(VolumeError::io("remove", &path)).and_then(|()| sync(dir)),
    }
}

impl Volumes {
    /// Durably moves the volume and its data to the trash. Returns whether it existed.
    ///
    /// The data stays until [`Volumes::expire_trash`]; [`Volumes::undelete`] restores it.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid, the volume is in use, or on an I/O error.
    pub fn delete(&self, name: &str, now: SystemTime) -> Result<bool, VolumeError> {
        self.delete_as(name, name, now)
    }

    /// Stores or removes the metadata of a volume's deleted PVC. A failure must not prevent the deletion.
    pub fn set_claim_record(&self, name: &str, record: Option<&str>) {
        let Ok(path) = self.find_dir(name).map(|dir| dir.join(CLAIM_RECORD)) else { return };
        let write = |record: &str| {
            let mut file = File::create(&path)?;
            file.write_all(record.as_bytes()).and_then(|()| file.sync_all())
        };
        if let Err(error) = record.map_or_else(|| std::fs::remove_file(&path), write)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "cannot keep the labels and annotations of the PVC of volume {name}");
        }
    }

    /// Records that nothing has written to a volume since `time`, before its deletion. Otherwise a volume that was
    /// abandoned on a lost node would appear to be the newest when that node returns.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid, or on an I/O error. The volume must then not be deleted.
    pub fn set_end_of_writes(&self, name: &str, time: SystemTime) -> Result<(), VolumeError> {
        record_first_deletion(&self.find_dir(name)?, time)
    }

    /// Returns the record of [`Volumes::set_claim_record`].
    pub fn claim_record(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.find_dir(name).ok()?.join(CLAIM_RECORD)).ok()
    }

    /// Like [`Volumes::delete`], but the entry in the trash is named `trash_name`.
    ///
    /// # Errors
    ///
    /// Fails if a name is invalid, the volume is in use, or on an I/O error.
    pub fn delete_as(&self, name: &str, trash_name: &str, now: SystemTime) -> Result<bool, VolumeError> {
        if !is_volume_name(trash_name) {
            return Err(VolumeError::Name { name: trash_name.to_owned() });
        }
        let disk = self.locate(name)?;
        let directory = disk.volume_dir(name)?;
        disk.close_image(name, &directory)?;
        let trash = disk.ensure_trash()?;
        let mut deleted_at = now;
        loop {
            let target = trash.join(format!("{trash_name}@{}", format_time(deleted_at)));
            match rename_no_replace(&directory, &target) {
                Ok(()) => break,
                Err(Errno::NOENT) => return Ok(false),
                Err(Errno::EXIST) => deleted_at += Duration::from_nanos(1),
                Err(errno) => return Err(VolumeError::io("move to the trash", &directory)(errno)),
            }
        }
        self.end_branch(name);
        sync(&trash)?;
        sync(&disk.dir)?;
        Ok(true)
    }

    /// Lists the trash, sorted by name and then oldest first.
    ///
    /// # Errors
    ///
    /// Fails if the trash cannot be read.
    pub fn trash(&self) -> Result<Vec<TrashedVolume>, VolumeError> {
        self.trash_where(&|_| true)
    }

    /// Sets whether the entries with this name are exempt from expiry.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn hold_trashed(&self, name: &str, is_held: bool) -> Result<(), VolumeError> {
        let _locks = self.available_disks().iter().map(Self::lock_trash).collect::<Result<Vec<_>, _>>()?;
        for entry in self.trash_where(&|entry| entry == name)? {
            if entry.is_held()? == is_held {
                continue;
            }
            let path = entry.dir.join(HELD);
            let changed = if is_held { File::create(&path).map(drop) } else { std::fs::remove_file(&path) };
            changed.map_err(VolumeError::io("write", &path))?;
            sync(&entry.dir)?;
        }
        Ok(())
    }

    pub(crate) fn trash_where(
        &self,
        matches: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<TrashedVolume>, VolumeError> {
        let mut all = self.read_disks(|disk| disk.trash_of_disk(matches))?;
        all.sort_by(|a, b| (&a.name, a.deleted_at, &a.dir).cmp(&(&b.name, b.deleted_at, &b.dir)));
        Ok(all)
    }

    pub(crate) fn trash_of_disk(
        &self,
        matches: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<TrashedVolume>, VolumeError> {
        let trash = self.trash_dir();
        let all = entries_if_exists(&trash)?
            .into_iter()
            .filter_map(|entry| {
                let (name, deleted_at) = parse(&entry).filter(|(name, _)| matches(name))?;
                let directory = trash.join(&entry);
                Some(TrashedVolume {
                    name: name.to_owned(),
                    deleted_at,
                    spec: record::peek(&directory),
                    dir: directory,
                })
            })
            .collect();
        Ok(all)
    }

    /// Durably restores the most recently deleted volume with this name. It then appears in [`Volumes::list`], but has
    /// no API objects yet.
    ///
    /// # Errors
    ///
    /// Fails if the volume is not in the trash, another volume has its name, or on an I/O error.
    pub fn undelete(&self, name: &str) -> Result<(), VolumeError> {
        self.undelete_as(name, name)?;
        let disk = self.locate(name)?;
        stored::remove(&disk.volume_dir(name)?.join(RESERVED))?;
        forget_first_deletion(&disk.volume_dir(name)?)?;
        disk.unpack(name, disk.headroom()?)
    }

    /// Takes an entry out of the trash for a restore. Once it is back, it does not appear newer than its data.
    pub(crate) fn borrow_trashed(&self, name: &str) -> Result<(), VolumeError> {
        // The other entries have the time of their data in their record.
        let is_deleted_volume = |entry: &str| entry == name && volume_of_copy(name) == name;
        if let Some(entry) = self.trash_where(&is_deleted_volume)?.pop() {
            record_first_deletion(&entry.dir, entry.deleted_at)?;
        }
        self.undelete_as(name, name)
    }

    /// Like [`Volumes::undelete`], but the entry in the trash is named `trash_name`, and is unpacked only on its first
    /// use.
    ///
    /// # Errors
    ///
    /// See [`Volumes::undelete`].
    pub fn undelete_as(&self, name: &str, trash_name: &str) -> Result<(), VolumeError> {
        let existing = self.find_dir(name)?;
        let _locks = self.available_disks().iter().map(Self::lock_trash).collect::<Result<Vec<_>, _>>()?;
        let last = self.trash()?.into_iter().rfind(|trashed| trashed.name == trash_name);
        let Some(trashed) = last else {
            return Err(VolumeError::NotInTrash { name: name.to_owned() });
        };
        if existing.exists() {
            return Err(VolumeError::NameTaken { name: name.to_owned() });
        }
        let disk = self.disk_of(&trashed)?;
        match rename_no_replace(&trashed.dir, &disk.volume_dir(name)?) {
            Ok(()) => {}
            Err(Errno::EXIST) => return Err(VolumeError::NameTaken { name: name.to_owned() }),
            Err(errno) => return Err(VolumeError::io("restore", &trashed.dir)(errno)),
        }
        // Few entries are held, and a leftover only delays an expiry.
        let _ = std::fs::remove_file(disk.volume_dir(name)?.join(HELD));
        sync(&disk.dir)?;
        sync(&disk.trash_dir())
    }

    pub(crate) fn disk_of(&self, trashed: &TrashedVolume) -> Result<Volumes, VolumeError> {
        let disk = self.available_disks().into_iter().find(|disk| trashed.dir.starts_with(disk.trash_dir()));
        disk.ok_or_else(|| VolumeError::NotInTrash { name: trashed.name.clone() })
    }

    /// Permanently removes the entries that are at least `retention` old, and returns their names. Entries that cannot
    /// be removed are logged and kept.
    ///
    /// # Errors
    ///
    /// Fails if the trash cannot be read.
    pub fn empty_trash(&self, now: SystemTime, retention: Duration) -> Result<Vec<String>, VolumeError> {
        let is_expired = |deleted_at| now.duration_since(deleted_at).is_ok_and(|age| age >= retention);
        self.empty_trash_where(&|_, deleted_at| is_expired(deleted_at))
    }

    /// Like [`Volumes::empty_trash`], for the entries that `is_due` selects by their name and time of deletion. The
    /// files that restores have replaced inside volumes have an empty name.
    ///
    /// # Errors
    ///
    /// Fails if the trash cannot be read.
    pub fn empty_trash_where(
        &self,
        is_due: &dyn Fn(&str, SystemTime) -> bool,
    ) -> Result<Vec<String>, VolumeError> {
        self.migrate();
        let mut removed = Vec::new();
        for disk in self.available_disks() {
            removed.extend(disk.empty_trash_of_disk(is_due)?);
            disk.expire_file_changes(&|_, time| is_due("", time));
            disk.free_unused_blocks();
            disk.remove_abandoned_patches();
        }
        removed.sort();
        Ok(removed)
    }

    pub(crate) fn empty_trash_of_disk(
        &self,
        is_due: &dyn Fn(&str, SystemTime) -> bool,
    ) -> Result<Vec<String>, VolumeError> {
        let trash = self.trash_dir();
        let Some(directory) = self.lock_trash()? else { return Ok(Vec::new()) };
        let mut removed = Vec::new();
        for name in entries(&trash)? {
            let is_due = parse(&name).is_some_and(|(volume, deleted_at)| is_due(volume, deleted_at));
            if name.strip_suffix(REMOVING).and_then(parse).is_some()
                || (is_due && may_expire(&trash.join(&name)))
            {
                match remove_entry(&directory, &trash.join(&name)) {
                    Ok(()) => removed.push(name),
                    Err(error) => tracing::warn!(%error, "cannot remove a deleted volume from the trash"),
                }
            }
        }
        Ok(removed)
    }

    /// Permanently removes an entry before it expires. The caller must have the user's consent.
    ///
    /// # Errors
    ///
    /// Fails if the entry no longer exists, or on an I/O error.
    pub fn remove_trashed(&self, trashed: &TrashedVolume) -> Result<(), VolumeError> {
        let missing = || VolumeError::NotInTrash { name: trashed.name.clone() };
        let disk = self.disk_of(trashed)?;
        let directory = disk.lock_trash()?.ok_or_else(missing)?;
        // Another process may have restored it in the meantime.
        if !self.trash()?.contains(trashed) {
            return Err(missing());
        }
        remove_entry(&directory, &trashed.dir)?;
        disk.free_unused_blocks();
        Ok(())
    }

    /// Returns the trash directory, creating it if necessary.
    pub(crate) fn ensure_trash(&self) -> Result<PathBuf, VolumeError> {
        let trash = self.trash_dir();
        ensure_dir(&trash, 0o700)?;
        Ok(trash)
    }

    pub(crate) fn trash_dir(&self) -> PathBuf {
        self.dir.join(TRASH)
    }

    /// Locks the trash, if it exists, until the returned file is closed.
    pub(crate) fn lock_trash(&self) -> Result<Option<File>, VolumeError> {
        let trash = self.trash_dir();
        let directory = match File::open(&trash) {
            Ok(directory) => directory,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(VolumeError::io("open", &trash)(error)),
        };
        directory.lock().map_err(VolumeError::io("lock", &trash))?;
        Ok(Some(directory))
    }
}

/// Permanently removes an entry of the open `trash`.
fn remove_entry(trash: &File, dir: &Path) -> Result<(), VolumeError> {
    let mut removing = dir.as_os_str().to_owned();
    removing.push(REMOVING);
    let is_renamed = dir.to_string_lossy().ends_with(REMOVING);
    // A full disk may have no space for the new name, and needs the removal most.
    let path = if is_renamed || rename_no_replace(dir, removing.as_ref()).is_err() {
        dir
    } else {
        removing.as_ref()
    };
    tree::reclaim(trash.as_fd(), path.file_name().unwrap_or_default(), path)
}

/// Exempts a copy from expiry, now or once it is in the trash.
pub(crate) fn hold(dir: &Path) -> Result<(), VolumeError> {
    match File::create(dir.join(HELD)) {
        // It has been removed or moved meanwhile.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        created => created.map_err(VolumeError::io("write to", dir)).and_then(|_| sync(dir)),
    }
}

/// Renames without replacing an existing target.
pub(crate) fn rename_no_replace(from: &Path, to: &Path) -> Result<(), Errno> {
    renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE)
}

/// Parses an entry's name into the volume name and the time of deletion.
fn parse(entry: &str) -> Option<(&str, SystemTime)> {
    let (name, stamp) = entry.rsplit_once('@')?;
    is_volume_name(name).then_some((name, parse_time(stamp)?))
}

fn format_time(time: SystemTime) -> String {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    match since_epoch.subsec_nanos() {
        0 => since_epoch.as_secs().to_string(),
        nanoseconds => format!("{}.{nanoseconds:09}", since_epoch.as_secs()),
    }
}

fn parse_time(text: &str) -> Option<SystemTime> {
    let (seconds, nanoseconds) = text.split_once('.').unwrap_or((text, "0"));
    let time = UNIX_EPOCH.checked_add(Duration::from_secs(seconds.parse().ok()?))?;
    time.checked_add(Duration::from_nanos(nanoseconds.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::persistent::tests::{open, spec};

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn deleted_volume_stays_in_trash_until_it_is_due() {
        let (dir, volumes) = open();
        let data = volumes.provision(&spec("pvc-1")).unwrap();
        fs::write(data.join("row"), "1").unwrap();
        assert!(volumes.delete("pvc-1", at(1000)).unwrap());
        assert!(!volumes.delete("pvc-1", at(1000)).unwrap(), "only once");
        assert_eq!(volumes.list().unwrap(), []);
        let trashed = dir.path().join("volumes/.trash/pvc-1@1000/data/row");
        assert_eq!(volumes.empty_trash(at(1000) + DAY - Duration::from_secs(1), DAY).unwrap(), [""; 0]);
        volumes.hold_trashed("pvc-1", true).unwrap();
        assert_eq!(volumes.empty_trash(at(1000) + DAY, DAY).unwrap(), [""; 0]);
        assert_eq!(volumes.history("pvc-1").unwrap().held, ["pvc-1"]);
        volumes.hold_trashed("pvc-1", false).unwrap();
        assert_eq!(fs::read_to_string(&trashed).unwrap(), "1");
        assert_eq!(volumes.empty_trash(at(1000) + DAY, DAY).unwrap(), ["pvc-1@1000"]);
        assert!(!trashed.exists());
    }

    #[test]
    fn trash_holds_several_volumes_with_same_name() {
        let (_dir, volumes) = open();
        for _ in 0..3 {
            volumes.provision(&spec("pvc-1")).unwrap();
            assert!(volumes.delete("pvc-1", at(5)).unwrap());
        }
        assert_eq!(
            volumes.empty_trash(at(6), Duration::ZERO).unwrap(),
            ["pvc-1@5", "pvc-1@5.000000001", "pvc-1@5.000000002"]
        );
    }

    #[test]
    fn volumes_that_were_deleted_within_one_second_keep_their_order() {
        let (dir, volumes) = open();
        for (name, milliseconds) in [("pvc-2", 100), ("pvc-1", 900)] {
            volumes.provision(&spec(name)).unwrap();
            volumes.delete(name, at(5) + Duration::from_millis(milliseconds)).unwrap();
        }
        // A fraction need not be padded.
        fs::create_dir(dir.path().join("volumes/.trash/pvc-3@5.1")).unwrap();
        let mut copies: Vec<_> = volumes.trash().unwrap().iter().map(TrashedVolume::to_copy).collect();
        copies.sort_by_key(|copy| copy.version.time);
        assert_eq!(copies.iter().map(|copy| &copy.name).collect::<Vec<_>>(), ["pvc-3", "pvc-2", "pvc-1"]);
    }

    #[test]
    fn late_deletion_after_a_restore_keeps_the_first_time() {
        let (_dir, volumes) = open();
        volumes.provision(&spec("pvc-1")).unwrap();
        volumes.delete("pvc-1", at(5)).unwrap();
        volumes.borrow_trashed("pvc-1").unwrap();
        volumes.set_end_of_writes("pvc-1", at(50)).unwrap();
        volumes.delete("pvc-1", at(60)).unwrap();
        assert_eq!(volumes.trash().unwrap()[0].first_deleted_at().unwrap(), at(5));
    }

    #[test]
    fn unrelated_entries_in_trash_are_kept() {
        let (dir, volumes) = open();
        volumes.provision(&spec("pvc-1")).unwrap();
        volumes.delete("pvc-1", at(5)).unwrap();
        let unrelated = dir.path().join("volumes/.trash/kept-by-hand");
        fs::create_dir(&unrelated).unwrap();
        volumes.empty_trash(at(u32::MAX.into()), Duration::ZERO).unwrap();
        assert!(unrelated.exists());
    }

    #[test]
    fn delete_and_undelete_reject_unsafe_names() {
        let (_dir, volumes) = open();
        for name in ["", "..", "../etc", "/etc", ".trash", "pvc-1@5"] {
            assert!(matches!(volumes.delete(name, at(0)), Err(VolumeError::Name { .. })), "{name:?}");
            assert!(matches!(volumes.undelete(name), Err(VolumeError::Name { .. })), "{name:?}");
        }
    }

    #[test]
    fn undelete_restores_most_recent_volume() {
        let (_dir, volumes) = open();
        for row in ["first", "second"] {
            let data = volumes.provision(&spec("pvc-1")).unwrap();
            fs::write(data.join("row"), row).unwrap();
            volumes.delete("pvc-1", at(5)).unwrap();
        }
        let trashed = volumes.trash().unwrap();
        assert_eq!(trashed.len(), 2);
        assert_eq!((trashed[0].deleted_at, trashed[0].spec.clone()), (at(5), Some(spec("pvc-1"))));
        volumes.undelete("pvc-1").unwrap();
        assert_eq!(fs::read_to_string(volumes.path("pvc-1").unwrap().join("row")).unwrap(), "second");
        let message = volumes.undelete("pvc-1").unwrap_err().to_string();
        assert!(message.starts_with("volume pvc-1 exists"), "{message}");
        assert_eq!(volumes.trash().unwrap().len(), 1, "the other one rests on");
    }

    #[test]
    fn remove_trashed_removes_only_that_entry() {
        let (_dir, volumes) = open();
        for name in ["pvc-1", "pvc-1", "pvc-2"] {
            volumes.provision(&spec(name)).unwrap();
            volumes.delete(name, at(5)).unwrap();
        }
        let all = volumes.trash().unwrap();
        volumes.remove_trashed(&all[0]).unwrap();
        assert_eq!(volumes.trash().unwrap(), all[1..]);
        volumes.undelete("pvc-1").unwrap();
        let message = volumes.remove_trashed(&all[1]).unwrap_err().to_string();
        assert!(message.starts_with("volume pvc-1 is not in the trash"), "{message}");
        assert!(volumes.path("pvc-1").is_ok());
    }

    #[test]
    fn undelete_fails_if_not_in_trash() {
        let (_dir, volumes) = open();
        let message = volumes.undelete("pvc-1").unwrap_err().to_string();
        assert!(message.starts_with("volume pvc-1 is not in the trash"), "{message}");
    }

    #[test]
    fn empty_trash_waits_for_concurrent_undelete() {
        let (_dir, volumes) = open();
        volumes.provision(&spec("pvc-1")).unwrap();
        volumes.delete("pvc-1", at(5)).unwrap();
        let guard = volumes.lock_trash().unwrap();
        let (sender, done) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let removed = volumes.empty_trash(at(6), Duration::ZERO).unwrap();
                sender.send(removed).unwrap();
            });
            // As `undelete` does, with the lock held.
            let trashed = volumes.trash().unwrap().remove(0);
            rename_no_replace(&trashed.dir, &volumes.volume_dir("pvc-1").unwrap()).unwrap();
            assert!(done.try_recv().is_err(), "it waits for the lock");
            drop(guard);
            assert_eq!(done.recv().unwrap(), [""; 0], "what was given back is not removed");
        });
        assert!(volumes.path("pvc-1").is_ok());
    }
}

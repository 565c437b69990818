//! Stores the marks of [`storage_plan::placement::reverts`] beside the data.

use std::ffi::OsStr;
use std::fs::{self, DirEntry, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use storage_plan::file_access::databases::{Databases, FileType};
use storage_plan::placement::reverts::{SentMarks, SyncMark, SyncMarks};

use crate::files::{entries_if_exists, sync};
use crate::image::{IMAGE, MOUNT};
use crate::persistent::DATA;
use crate::stored::{self, Stored};
use crate::{Replica, VolumeError, Volumes, sector_file, tree_size};

const SENT_PREFIX: &str = "synced-to.";
/// The link with the size of a volume at its last mark, in kibibytes.
const SIZE: &str = "synced-size";
pub(crate) const RECEIVED: &str = "synced.json";
/// The number of top-level entries that a mark considers.
const SAMPLE_SIZE: usize = 256;
/// The creation time that no entry exceeds.
const ANY_TIME: u64 = u64::MAX - 1;
/// Like [`ANY_TIME`], for a spool: a volume that has only files, all of which are recent although the volume is not.
const SPOOL: u64 = u64::MAX;
/// The age up to which a file or a volume is recent.
const RECENT: Duration = Duration::from_hours(1);

impl Volumes {
    /// Sets the size for the next marks of a volume, which then need no scan of their own.
    pub fn set_synced_size(&self, name: &str, bytes: u64) {
        self.table.synced_sizes.lock().insert(name.to_owned(), bytes);
    }

    /// Durably records a sync to the node `target`, with the creation time of the volume's newest top-level entry.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn set_sync_mark(&self, name: &str, target: &str, mark: SyncMark) -> Result<(), VolumeError> {
        let dir = self.find_dir(name)?;
        let sample: Vec<_> = top_level(&dir).into_iter().flatten().take(SAMPLE_SIZE).flatten().collect();
        // Applications replace all their files by renaming others over them, but keep their directories.
        let has_directory = sample.iter().any(Metadata::is_dir);
        let is_spool = dir.metadata().is_ok_and(|volume| is_recent(&volume) == Some(false))
            && sample.iter().all(|entry| is_recent(entry) == Some(true));
        let creation_time = |entry| match (has_directory, is_spool) {
            (true, _) => created(entry).unwrap_or(ANY_TIME),
            (false, true) => SPOOL,
            (false, false) => ANY_TIME,
        };
        let newest = sample.iter().map(creation_time).max();
        let size = self.table.synced_sizes.lock().get(name).map(|bytes| bytes >> 10);
        if let Some(kib) = size.filter(|_| size != synced_size(&dir)) {
            stored::write_link(&dir.join(SIZE), &kib.to_string())?;
        }
        write(&dir, &format!("{SENT_PREFIX}{target}"), mark, newest)
    }

    /// Returns the intact marks. `replaced` has the directories of the data that restores replaced. Mounts nothing.
    pub(crate) fn sync_marks(&self, name: &str, replaced: &[&Path]) -> Result<SyncMarks, VolumeError> {
        let mut replaced_marks = Vec::new();
        for dir in replaced {
            replaced_marks.extend(sent_marks(dir)?);
        }
        // The map keeps the last mark of each target.
        replaced_marks.sort_by_key(|(_, (mark, _))| mark.time);
        let received = self.replica(name)?.map(|replica| received_mark(&replica.dir)).transpose()?;
        let dir = self.find_dir(name)?;
        let sent = sent_marks(&dir)?;
        // The mark for a former target may be from long ago.
        let latest = sent.iter().max_by_key(|(_, (mark, _))| mark.time);
        let emptied = latest.filter(|(_, (_, is_emptied))| *is_emptied);
        let link = emptied.map(|(target, _)| read_link_mark(&dir.join(format!("{SENT_PREFIX}{target}"))));
        let has_lost_data = link
            .transpose()?
            .and_then(Stored::intact)
            .is_some_and(|(_, newest)| newest != Some(SPOOL) && !is_rebuilt(&dir));
        Ok(SyncMarks {
            sent,
            has_lost_data,
            replaced: replaced_marks.into_iter().collect(),
            received: received.and_then(Stored::intact),
        })
    }
}

impl Replica {
    /// Durably records a sync.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn set_sync_mark(&self, mark: SyncMark) -> Result<(), VolumeError> {
        sector_file::write(&self.dir.join(RECEIVED), &mark)
    }
}

/// Returns the mark of the replica in `dir`.
pub(crate) fn received_mark(dir: &Path) -> Result<Stored<SyncMark>, VolumeError> {
    sector_file::read(&dir.join(RECEIVED))
}

/// A damaged mark is omitted. The volume then counts as reverted, and its replica is kept.
fn sent_marks(dir: &Path) -> Result<SentMarks, VolumeError> {
    let mut marks = SentMarks::new();
    for link in entries_if_exists(dir)? {
        if let Some(target) = link.strip_prefix(SENT_PREFIX)
            && let Stored::Intact((mark, newest)) = read_link_mark(&dir.join(&link))?
        {
            marks.insert(target.to_owned(), (mark, newest.is_some_and(|newest| is_emptied(dir, newest))));
        }
    }
    Ok(marks)
}

/// Returns whether no top-level entry is left that was created until `newest`.
fn is_emptied(dir: &Path, newest: u64) -> bool {
    let is_new = |entry: io::Result<Metadata>| entry.is_ok_and(|entry| created(&entry) > Some(newest));
    // All entries are new in a copy of the data directory.
    let is_copy = is_new(dir.metadata());
    top_level(dir).is_some_and(|mut entries| entries.all(|entry| !is_copy && is_new(entry)))
}

/// Returns whether an emptied volume has at least half of its size again. A new database is never the old one.
fn is_rebuilt(dir: &Path) -> bool {
    let data = data_dir(dir);
    top_level(dir).is_some_and(|mut entries| entries.next().is_some())
        && !has_database(&data)
        && synced_size(dir).is_some_and(|kib| tree_size(&data).bytes >> 10 >= kib / 2)
}

fn synced_size(dir: &Path) -> Option<u64> {
    stored::read_link(&dir.join(SIZE), |kib| kib.parse().ok()).ok()?.intact()
}

/// Returns whether `data`, or a sample of the two levels below it, has a database.
fn has_database(data: &Path) -> bool {
    let file_type = |path: &Path| Some(FileType::new(data.join(path).symlink_metadata().ok()?.is_dir()));
    let children = |parent: &Path| {
        let dir = (file_type(parent) == Some(FileType::Directory)).then(|| data.join(parent));
        let entries = dir.and_then(|dir| fs::read_dir(dir).ok()).into_iter().flatten().flatten();
        Vec::from_iter(entries.take(SAMPLE_SIZE).map(|entry| parent.join(entry.file_name())))
    };
    let first = children(Path::new(""));
    let second = Vec::from_iter(first.iter().flat_map(|parent| children(parent)));
    let paths = first.iter().chain(&second).map(|path| path.as_os_str().as_bytes()).chain([&b""[..]]);
    !Databases::find(paths, &|path| file_type(Path::new(OsStr::from_bytes(path)))).is_empty()
}

fn data_dir(dir: &Path) -> PathBuf {
    if dir.join(IMAGE).exists() { dir.join(MOUNT).join(DATA) } else { dir.join(DATA) }
}

/// Returns the entries that `rm -r *` removes, or `None` for a block device or an image that is not mounted.
fn top_level(dir: &Path) -> Option<impl Iterator<Item = io::Result<Metadata>>> {
    let is_hidden = |entry: &DirEntry| entry.file_name().as_encoded_bytes().starts_with(b".");
    let entries = fs::read_dir(data_dir(dir)).ok()?.filter(move |entry| !entry.as_ref().is_ok_and(is_hidden));
    Some(entries.map(|entry| entry?.metadata()))
}

fn is_recent(entry: &Metadata) -> Option<bool> {
    Some(entry.created().ok()?.elapsed().unwrap_or_default() < RECENT)
}

fn created(entry: &Metadata) -> Option<u64> {
    entry.created().ok()?.duration_since(UNIX_EPOCH).ok()?.as_nanos().try_into().ok()
}

/// Returns the mark in a link, and the creation time of its volume's newest top-level entry at that time.
pub(crate) fn read_link_mark(link: &Path) -> Result<Stored<(SyncMark, Option<u64>)>, VolumeError> {
    stored::read_link(link, |target| {
        let (generation, time, newest) = serde_json::from_str(target).ok()?;
        Some((SyncMark { generation, time }, newest))
    })
}

/// The link is short enough to need no data block on a full disk. It must have exactly these three fields, or release
/// 0.5 takes the volume for reverted.
fn write(dir: &Path, name: &str, mark: SyncMark, newest: Option<u64>) -> Result<(), VolumeError> {
    let link = dir.join(name);
    let temporary = dir.join("synced.new");
    // If a leftover cannot be removed, the next call reports that.
    let _ = fs::remove_file(&temporary);
    let written = symlink(serde_json::json!([mark.generation, mark.time, newest]).to_string(), &temporary);
    written.and_then(|()| fs::rename(&temporary, &link)).map_err(VolumeError::io("write", &link))?;
    sync(dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persistent::tests::{open, spec};

    #[test]
    fn deleting_all_files_empties_a_volume_and_replacing_them_does_not() {
        let (_dir, volumes) = open();
        let mark = SyncMark { generation: 1, time: 2 };
        let data = volumes.provision(&spec("v")).unwrap();
        let check = |change: &dyn Fn() -> io::Result<()>, is_emptied| {
            volumes.set_sync_mark("v", "b", mark).unwrap();
            change().unwrap();
            let marks = volumes.sync_marks("v", &[]).unwrap();
            assert_eq!((marks.sent["b"], marks.has_lost_data), ((mark, is_emptied), is_emptied));
        };
        let save =
            || fs::write(data.join("new"), "").and_then(|()| fs::rename(data.join("new"), data.join("dump")));
        check(&|| fs::write(data.join(".lock"), ""), false);
        check(&save, false);
        check(&save, false);
        check(&|| fs::remove_file(data.join("dump")), true);

        write(data.parent().unwrap(), "synced-to.b", mark, Some(SPOOL)).unwrap();
        let marks = volumes.sync_marks("v", &[]).unwrap();
        assert_eq!((marks.sent["b"], marks.has_lost_data), ((mark, true), false));
    }

    #[test]
    fn volume_that_is_rebuilt_to_a_similar_size_has_lost_no_data() {
        let (_dir, volumes) = open();
        for (name, file, kib_before, has_lost_data) in [
            ("site", "www/index.html", 64, false),
            ("smaller", "www/index.html", 1024, true),
            ("database", "18/docker/PG_VERSION", 64, true),
        ] {
            let data = volumes.provision(&spec(name)).unwrap();
            volumes.set_synced_size(name, kib_before << 10);
            volumes.set_sync_mark(name, "b", SyncMark::default()).unwrap();
            let dir = data.parent().unwrap();
            let path = data.join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, vec![7; 60 << 10]).unwrap();
            assert_eq!(!is_rebuilt(dir), has_lost_data, "{name}");
        }
    }

    #[test]
    fn mark_has_the_format_of_the_previous_release() {
        let (_dir, volumes) = open();
        let data = volumes.provision(&spec("v")).unwrap();
        volumes.set_synced_size("v", 1 << 20);
        volumes.set_sync_mark("v", "b", SyncMark { generation: 1, time: 2 }).unwrap();
        assert_eq!(fs::read_link(data.with_file_name("synced-to.b")).unwrap(), Path::new("[1,2,null]"));
    }

    #[test]
    fn mark_without_a_size_is_intact() {
        let (_dir, volumes) = open();
        let data = volumes.provision(&spec("v")).unwrap();
        symlink(format!("[1,2,{ANY_TIME}]"), data.with_file_name("synced-to.b")).unwrap();
        let marks = volumes.sync_marks("v", &[]).unwrap();
        assert_eq!(
            (marks.sent["b"], marks.has_lost_data),
            ((SyncMark { generation: 1, time: 2 }, true), true)
        );
    }
}

//! Stores the marks of [`storage_plan::placement::reverts`] beside the data.

use std::fs::{self, DirEntry, Metadata};
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::UNIX_EPOCH;

use storage_plan::placement::reverts::{SentMarks, SyncMark, SyncMarks};

use crate::files::{entries, sync};
use crate::image::{IMAGE, MOUNT};
use crate::persistent::DATA;
use crate::{Replica, VolumeError, Volumes, sector_file};

const SENT_PREFIX: &str = "synced-to.";
const RECEIVED: &str = "synced.json";
/// The link in which releases up to 0.4 keep a replica's mark.
const RECEIVED_LINK: &str = "synced";
/// The number of top-level entries that a mark considers.
const SAMPLE_SIZE: usize = 256;
/// The creation time that no entry exceeds.
const ANY_TIME: u64 = u64::MAX;

impl Volumes {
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
        let creation_time = |entry| if has_directory { created(entry).unwrap_or(ANY_TIME) } else { ANY_TIME };
        let newest = sample.iter().map(creation_time).max();
        write(&dir, &format!("{SENT_PREFIX}{target}"), mark, newest)
    }

    /// Returns the readable marks. `replaced` has the directories of the data that restores replaced. Mounts nothing.
    pub(crate) fn sync_marks(&self, name: &str, replaced: &[&Path]) -> SyncMarks {
        let mut replaced: Vec<_> = replaced.iter().flat_map(|dir| sent_marks(dir)).collect();
        // The map keeps the last mark of each target.
        replaced.sort_by_key(|(_, (mark, _))| mark.time);
        SyncMarks {
            sent: self.find_dir(name).map(|dir| sent_marks(&dir)).unwrap_or_default(),
            replaced: replaced.into_iter().collect(),
            received: self.replica(name).and_then(|replica| replica.sync_mark()),
        }
    }
}

impl Replica {
    /// Durably records a sync.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn set_sync_mark(&self, mark: SyncMark) -> Result<(), VolumeError> {
        let path = self.dir.join(RECEIVED);
        sector_file::write(&path, &mark).map_err(VolumeError::io("write", &path))
    }

    /// Returns the latest mark of any release.
    fn sync_mark(&self) -> Option<SyncMark> {
        let own = sector_file::read(&self.dir.join(RECEIVED)).ok().flatten();
        let linked = read(&self.dir.join(RECEIVED_LINK)).map(|(mark, _)| mark);
        linked.into_iter().chain(own).max_by_key(|mark| mark.time)
    }
}

fn sent_marks(dir: &Path) -> SentMarks {
    let marks = entries(dir).unwrap_or_default().into_iter().filter_map(|link| {
        let target = link.strip_prefix(SENT_PREFIX)?;
        let (mark, newest) = read(&dir.join(&link))?;
        Some((target.to_owned(), (mark, newest.is_some_and(|newest| is_emptied(dir, newest)))))
    });
    marks.collect()
}

/// Returns whether no top-level entry is left that was created until `newest`.
fn is_emptied(dir: &Path, newest: u64) -> bool {
    let is_new = |entry: io::Result<Metadata>| entry.is_ok_and(|entry| created(&entry) > Some(newest));
    // All entries are new in a copy of the data directory.
    let is_copy = is_new(dir.metadata());
    top_level(dir).is_some_and(|mut entries| entries.all(|entry| !is_copy && is_new(entry)))
}

/// Returns the entries that `rm -r *` removes, or `None` for a block device or an image that is not mounted.
fn top_level(dir: &Path) -> Option<impl Iterator<Item = io::Result<Metadata>>> {
    let data = if dir.join(IMAGE).exists() { dir.join(MOUNT).join(DATA) } else { dir.join(DATA) };
    let is_hidden = |entry: &DirEntry| entry.file_name().as_encoded_bytes().starts_with(b".");
    let entries = fs::read_dir(data).ok()?.filter(move |entry| !entry.as_ref().is_ok_and(is_hidden));
    Some(entries.map(|entry| entry?.metadata()))
}

fn created(entry: &Metadata) -> Option<u64> {
    entry.created().ok()?.duration_since(UNIX_EPOCH).ok()?.as_nanos().try_into().ok()
}

fn read(link: &Path) -> Option<(SyncMark, Option<u64>)> {
    let (generation, time, newest) = serde_json::from_str(fs::read_link(link).ok()?.to_str()?).ok()?;
    Some((SyncMark { generation, time }, newest))
}

/// The link is short enough to need no data block on a full disk.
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
    fn replica_has_the_latest_mark_of_any_release() {
        let (_dir, volumes) = open();
        let replica = volumes.ensure_replica(&spec("v")).unwrap();
        for (time, is_older_release) in [(1, true), (2, false), (3, true)] {
            let mark = SyncMark { generation: 1, time };
            if is_older_release {
                write(&replica.dir, RECEIVED_LINK, mark, None).unwrap();
            } else {
                replica.set_sync_mark(mark).unwrap();
            }
            assert_eq!(volumes.sync_marks("v", &[]).received, Some(mark));
        }
    }

    #[test]
    fn deleting_all_files_empties_a_volume_and_replacing_them_does_not() {
        let (_dir, volumes) = open();
        let mark = SyncMark { generation: 1, time: 2 };
        let data = volumes.provision(&spec("v")).unwrap();
        let check = |change: &dyn Fn() -> io::Result<()>, is_emptied| {
            volumes.set_sync_mark("v", "b", mark).unwrap();
            change().unwrap();
            assert_eq!(volumes.sync_marks("v", &[]).sent["b"], (mark, is_emptied));
        };
        let save =
            || fs::write(data.join("new"), "").and_then(|()| fs::rename(data.join("new"), data.join("dump")));
        check(&|| fs::write(data.join(".lock"), ""), false);
        check(&save, false);
        check(&save, false);
        check(&|| fs::remove_file(data.join("dump")), true);
    }
}

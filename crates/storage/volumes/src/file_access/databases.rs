//! Extends a change to whole databases: it replaces all of their files, or none.
//!
//! **Invariant: no container runs on a database that a change has partly replaced.** The pods that exist are frozen,
//! and a container that starts later first waits for the change, or completes it.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};

use node_rpc::files::node::{Extent, Selection};
use node_rpc::files::{Failure, Kind, display};
use storage_plan::file_access::databases::{Databases, FileType};

use super::changes::{change_parents, lock};
use super::entries::find;
use super::journal::{DirStep, FileStep, Journal, inode_in};
use super::usage::Usage;
use super::{FileChange, Purpose, read_plain};
use crate::files::{entries, sync_file_system};
use crate::{VolumeError, Volumes};

/// The file in the directory of a change that exists while it replaces a database.
pub(super) const EXCLUSIVE: &str = "exclusive";
/// The number of databases that an outcome names.
const MAX_NAMED: usize = 10;

impl FileChange {
    /// Finds the databases in which the steps replace a file. `links` has the symbolic links that they restore.
    pub(super) fn find_databases(&mut self, links: &[Vec<u8>]) -> Result<(), Failure> {
        let dirs = self.journal.dirs.iter().map(|step| (&step.path[..], FileType::Directory));
        let files = || self.journal.files.iter().map(|step| &step.path[..]);
        let types: HashMap<&[u8], FileType> =
            dirs.chain(files().map(|path| (path, FileType::File))).collect();
        let sent = |path: &[u8]| types.get(path).copied();
        let live = |path: &[u8]| Some(FileType::new(find(&self.root, path).ok()??.1.is_dir()));
        let existing = |path: &[u8]| sent(path).or_else(|| live(path));
        let mut databases = Databases::find(types.keys().copied(), &existing);
        databases.retain_with(files());
        let selected = self.journal.change.path.as_bytes();
        for database in databases.all() {
            if !database.is_whole_in(selected, &sent, &existing) {
                let part = files().find(|path| databases.of(path) == Some(database));
                return Err(database.refuse_part(part.unwrap_or(selected)).into());
            }
        }
        links.iter().try_for_each(|link| check_link(&databases, link))?;
        self.outcome.databases = databases.all().iter().take(MAX_NAMED).map(ToString::to_string).collect();
        self.databases = databases;
        Ok(())
    }

    /// Adds the steps that set aside the files of the databases which the change would not replace.
    pub(super) fn add_newer_files(&mut self, usage: &Usage) -> Result<(), Failure> {
        for database in self.databases.all() {
            if find(&self.root, &database.path)?.is_some_and(|(_, found)| usage.is_working_directory(&found))
            {
                return Err(format!("{database} is in use by a process: stop its pod first").into());
            }
        }
        let Journal { dirs, files, .. } = &mut self.journal;
        let paths = dirs.iter().map(|step| &step.path).chain(files.iter().map(|step| &step.path));
        let known: HashSet<Vec<u8>> = paths.cloned().collect();
        let mut slot = files.iter().map(|step| step.slot + 1).max().unwrap_or(0);
        for path in self.databases.roots() {
            let selection = Selection { path, extent: Extent::Entries, companions: &[] };
            let found = match read_plain::scan(&self.root, selection) {
                Err(failure) if failure.is_path_missing => continue,
                found => found?,
            };
            for entry in found {
                if matches!(entry.kind, Kind::Symlink(_)) && !self.is_reversal {
                    check_link(&self.databases, &entry.path)?;
                }
                if known.contains(&entry.path) || self.databases.of(&entry.path).is_none() {
                    continue;
                }
                match entry.kind {
                    Kind::Directory => {
                        dirs.push(DirStep { path: entry.path.clone(), before: Some(entry), after: None });
                    }
                    Kind::Special => {}
                    _ => {
                        // A step that never ran has left its file there.
                        while inode_in(&self.slots, slot)?.is_some() {
                            slot += 1;
                        }
                        files.push(FileStep { path: entry.path, slot, inode: None });
                        slot += 1;
                    }
                }
            }
        }
        Ok(())
    }

    /// Makes containers that start wait for this change, also after a crash.
    pub(super) fn exclude_containers(&self) -> Result<(), VolumeError> {
        let path = self.dir.join(EXCLUSIVE);
        File::create(&path).map_err(VolumeError::io("create", &path))?;
        sync_file_system(&self.dir)
    }
}

fn check_link(databases: &Databases, link: &[u8]) -> Result<(), Failure> {
    match databases.of(link) {
        Some(database) if database.is_link_to_data(link) => Err(database.refuse_split(link).into()),
        _ => Ok(()),
    }
}

impl Volumes {
    /// Waits for the changes that are replacing a database in a volume, and completes those that were interrupted.
    ///
    /// # Errors
    ///
    /// Fails if one cannot be completed. The database must then not be used.
    pub fn finish_file_changes(&self, volume: &str) -> Result<(), Failure> {
        // A volume whose disk is missing has its own checks.
        let Ok(volume_dir) = self.find_dir(volume) else { return Ok(()) };
        for parent in change_parents(&volume_dir) {
            for id in entries(&parent).unwrap_or_default() {
                let dir = parent.join(id);
                let marker = dir.join(EXCLUSIVE);
                if !marker.exists() {
                    continue;
                }
                // A change that is refused removes its directory.
                let Ok(dir_lock) = lock(&dir) else { continue };
                let journal = Journal::read(&dir).ok().filter(|journal| !journal.change.is_complete);
                let Some(journal) = journal else {
                    let _ = fs::remove_file(&marker);
                    continue;
                };
                let path = display(journal.change.path.as_bytes());
                let mut change =
                    self.open_change(volume, self.path(volume)?, dir, dir_lock, Purpose::Restore)?;
                change.journal = journal;
                change.commit_steps(usize::MAX).map_err(|failure| {
                    format!("the files of a database at {path} are only partly replaced: {failure}")
                })?;
            }
        }
        Ok(())
    }
}

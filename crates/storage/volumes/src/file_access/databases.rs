//! Extends a change to whole databases: it replaces all of their files, or none.
//!
//! **Invariant: no container runs on a database that a change has partly replaced.** The pods that exist are frozen,
//! and a container that starts later first waits for the change, or completes it.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::os::fd::AsFd;

use fs_tree::Target;
use fs_tree::entry::parent;
use node_rpc::files::node::{Extent, Selection};
use node_rpc::files::{Failure, Kind, display, join};
use storage_plan::file_access::databases::{Databases, FileType};

use super::changes::{change_parents, lock};
use super::entries::{find, open_dir};
use super::journal::{DirStep, FileStep, Journal, inode_in};
use super::usage::Usage;
use super::{FileChange, Purpose, read_plain};
use crate::files::{entries, sync_file_system};
use crate::{VolumeError, Volumes};

/// The file in the directory of a change that exists while it replaces a database.
pub(super) const EXCLUSIVE: &str = "exclusive";
/// The number of databases that an outcome names.
const MAX_NAMED: usize = 10;
/// The number of names in a directory that may be listed for each entry that a change has in it.
const LISTED_PER_ENTRY: usize = 3;

impl FileChange {
    /// Finds the databases that have a file among the steps or in `unchanged`. `links` has the restored symbolic links.
    pub(super) fn find_databases(&mut self, unchanged: &[&[u8]], links: &[Vec<u8>]) -> Result<(), Failure> {
        let dirs = self.journal.dirs.iter().map(|step| (&step.path[..], FileType::Directory));
        let files = || self.journal.files.iter().map(|step| &step.path[..]).chain(unchanged.iter().copied());
        let types: HashMap<&[u8], FileType> =
            dirs.chain(files().map(|path| (path, FileType::File))).collect();
        let sent = |path: &[u8]| types.get(path).copied();
        let others = list_others(&self.root, &types);
        let live = |path: &[u8]| {
            if parent(path).and_then(|dir| others.get(dir)).is_some_and(|paths| !paths.contains(path)) {
                return None;
            }
            Some(FileType::new(find(&self.root, path).ok()??.1.is_dir()))
        };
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

/// Returns the paths in the volume that a tree lacks, by directory. One listing replaces several lookups for each file.
/// It leaves out the directories that cannot be read, or of which the tree has only a small part.
fn list_others<'t>(root: &Target, tree: &HashMap<&'t [u8], FileType>) -> HashMap<&'t [u8], HashSet<Vec<u8>>> {
    let mut counts: HashMap<&[u8], usize> = HashMap::new();
    for dir in tree.keys().copied().filter_map(parent) {
        *counts.entry(dir).or_default() += 1;
    }
    let list = |dir: &[u8], limit: usize| {
        let Some((handle, _)) = find(root, dir).ok()? else { return Some(HashSet::new()) };
        let names = crate::tree::names(open_dir(&handle).ok()?.as_fd(), limit).ok()?;
        let paths = names.iter().map(|name| join(dir, name.as_bytes()));
        (names.len() < limit).then(|| paths.filter(|path| !tree.contains_key(&path[..])).collect())
    };
    counts.into_iter().filter_map(|(dir, count)| Some((dir, list(dir, count * LISTED_PER_ENTRY)?))).collect()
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

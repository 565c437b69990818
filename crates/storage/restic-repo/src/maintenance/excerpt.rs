//! Stores a part of a backup as a backup of its own, so that a prune can remove the rest.
//!
//! **Invariant: the new backup exists only once it has been checked.** It shares its data with the original, so nothing
//! else would notice that it cannot be restored before the original is gone.

use std::path::PathBuf;

use jiff::SignedDuration;
use serde_json::Value;

use super::usage::{self, Roots};
use super::{Observer, Progress, verify};
use crate::error::Error;
use crate::format::snapshot::Summary;
use crate::index::Index;
use crate::inventory::Damage;
use crate::repository::{Backup, NewBackup, Repository};
use crate::storage::StorageError;
use crate::transfer::Transfer;
use crate::writer::Content;

/// The contents of a backup that is made from another.
#[derive(Clone, Debug, Default)]
pub struct Excerpt {
    /// The paths to take from the original.
    pub paths: Vec<PathBuf>,
    /// The files to add.
    pub files: Vec<(PathBuf, Vec<u8>)>,
    /// A human-readable description.
    pub description: String,
    /// The restic tags.
    pub tags: Vec<String>,
    /// See [`crate::Writer::set_catalog`].
    pub catalog: Value,
    /// Whether to read all its data back. Otherwise only its directories are read, and its data must be in the index.
    pub reads_data: bool,
}

impl Repository {
    /// Stores an excerpt of a backup. It has the original's times, and is listed directly after it.
    ///
    /// # Errors
    ///
    /// Fails if its data is missing or damaged, or the repository is locked or cannot be accessed.
    pub fn store_excerpt(
        &self,
        original: &Backup,
        excerpt: Excerpt,
        observer: Observer<'_>,
    ) -> Result<Backup, Error> {
        let Excerpt { paths, files, description, tags, catalog, reads_data } = excerpt;
        let damaged = |path: PathBuf| Error::Damaged {
            location: self.location().to_owned(),
            backup: original.id.clone(),
            path,
            reason: "some of its data is corrupt or missing".to_owned(),
        };
        let writer = self.begin(std::slice::from_ref(original), Transfer::default())?;
        for path in paths {
            if !writer.reuse(&path)? {
                return Err(damaged(path));
            }
        }
        for (path, bytes) in files {
            writer.add(&path, Content::Bytes(bytes))?;
        }
        let (tree, summary, lock) = writer.finish_tree()?;
        let roots = Roots::from([(original.snapshot, tree)]);
        if !self.is_intact(&roots, reads_data, &mut Progress::new(observer)).map_err(self.map_error())? {
            return Err(damaged("/".into()));
        }
        let started_at = original.started_at;
        let backup_end = original.finished_at + SignedDuration::from_nanos(1);
        let summary = Summary { backup_start: started_at, backup_end, ..summary };
        let host = original.host.clone();
        self.commit(lock, NewBackup { started_at, host, description, tags, catalog, tree, summary })
    }

    fn is_intact(
        &self,
        roots: &Roots,
        reads_data: bool,
        progress: &mut Progress<'_>,
    ) -> Result<bool, StorageError> {
        let mut index = Index::read(&self.files)?;
        let used = usage::find(&self.files, &index, roots, progress)?;
        if !reads_data || !used.damaged.is_empty() {
            return Ok(used.damaged.is_empty());
        }
        let packs =
            index.packs.iter().filter(|pack| pack.numbers.clone().any(|number| used.blobs.contains(number)));
        let found = verify::find_damage(&self.files, &index.table, &Vec::from_iter(packs), progress)?;
        if found.is_empty() {
            return Ok(true);
        }
        // The damage may be in the data of other backups.
        for (pack, blobs) in Damage::new(found.iter()).0 {
            index.damage.0.entry(pack).or_default().extend(blobs);
        }
        Ok(usage::find(&self.files, &index, roots, progress)?.damaged.is_empty())
    }
}

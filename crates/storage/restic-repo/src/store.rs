//! Stores file trees as backups, and opens them for reading.

use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::error::Error;
use crate::format::tree::Kind;
use crate::index::Index;
use crate::repository::{Backup, Repository};
use crate::restore::Contents;
use crate::transfer::{RateLimiter, Transfer};
use crate::writer::Content;

/// A file or directory tree to back up.
pub struct Part {
    /// The absolute path within the backup. Parent directories are implied.
    pub path: PathBuf,
    /// The source of the data.
    pub content: Content,
}

impl Contents {
    /// Returns whether `path` exists, and has no regular file at or below it.
    ///
    /// # Errors
    ///
    /// Fails if the repository is corrupt or cannot be read.
    pub fn is_blank(&self, path: &Path) -> Result<bool, Error> {
        let mut pending = vec![path.to_owned()];
        while let Some(path) = pending.pop() {
            if self.find(&path)?.is_none_or(|node| node.kind == Kind::File) {
                return Ok(false);
            }
            pending.extend(self.list_dir(&path)?.iter().map(|name| path.join(name)));
        }
        Ok(true)
    }
}

impl Repository {
    /// Atomically stores a backup of `parts`. All data is read, but only new blobs are uploaded.
    ///
    /// # Errors
    ///
    /// Fails if a part cannot be obtained or read, or the repository cannot be written.
    pub fn store<P>(&self, host: &str, description: &str, parts: P) -> Result<Backup, Error>
    where
        P: IntoIterator<Item = Result<Part, Error>>,
    {
        self.store_tagged(host, description, Vec::new(), parts)
    }

    /// Like [`Repository::store`], with restic tags.
    ///
    /// # Errors
    ///
    /// As [`Repository::store`].
    pub fn store_tagged<P>(
        &self,
        host: &str,
        description: &str,
        tags: Vec<String>,
        parts: P,
    ) -> Result<Backup, Error>
    where
        P: IntoIterator<Item = Result<Part, Error>>,
    {
        let writer = self.begin(&[], Transfer::default())?;
        for part in parts {
            let part = part?;
            writer.add(&part.path, part.content)?;
        }
        writer.commit(host, description, tags)
    }

    /// Like [`Repository::contents`], but keeps the index in `cache` between calls.
    ///
    /// # Errors
    ///
    /// Fails if the repository cannot be read.
    pub fn cached_contents<'c>(
        &self,
        backup: &Backup,
        cache: &'c mut Option<Contents>,
    ) -> Result<&'c Contents, Error> {
        let contents = cache.take().map_or_else(|| self.contents(backup), Ok)?;
        let trees = Mutex::default();
        Ok(cache.insert(Contents { tree: backup.tree, trees, backup: backup.id.clone(), ..contents }))
    }

    /// Opens a backup for reading.
    ///
    /// # Errors
    ///
    /// Fails if the repository cannot be read.
    pub fn contents(&self, backup: &Backup) -> Result<Contents, Error> {
        Ok(Contents {
            index: Index::read(&self.files).map_err(self.map_error())?,
            files: self.files.clone(),
            tree: backup.tree,
            trees: Mutex::default(),
            backup: backup.id.clone(),
            location: self.location().to_owned(),
            bytes_per_second: None,
            limiter: RateLimiter::new(),
        })
    }
}

//! Stores file trees as backups, and opens them for reading.

use std::path::PathBuf;

use crate::error::Error;
use crate::index::Index;
use crate::repository::{Backup, Repository};
use crate::restore::Contents;
use crate::transfer::Transfer;
use crate::writer::Content;

/// A file or directory tree to back up.
pub struct Part {
    /// The absolute path within the backup. Parent directories are implied.
    pub path: PathBuf,
    /// The source of the data.
    pub content: Content,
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
            backup: backup.id.clone(),
            location: self.location().to_owned(),
        })
    }
}

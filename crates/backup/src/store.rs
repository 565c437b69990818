//! Stores file trees as backups, and opens them for reading.

use jiff::Timestamp;

use crate::error::Error;
use crate::format::snapshot::Summary;
use crate::index::Index;
use crate::packer;
use crate::repository::{Backup, NewBackup, Repository};
use crate::restore::Contents;
use crate::source::{Part, Reader};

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
        let time = Timestamp::now();
        let lock = self.lock()?;
        let index = Index::repair(&self.files).map_err(self.map_error())?;
        let ((tree, totals), added) = packer::pack(&self.files, index.into_blob_ids(), |blobs| {
            let mut reader = Reader::new(blobs, &self.chunker);
            for part in parts {
                reader.add(part?)?;
            }
            reader.finish()
        })?;
        let summary = Summary {
            backup_start: time,
            backup_end: Timestamp::now(),
            files_new: totals.files,
            dirs_new: totals.dirs,
            data_blobs: added.data_blobs,
            tree_blobs: added.tree_blobs,
            data_added: added.bytes,
            data_added_packed: added.packed_bytes,
            total_files_processed: totals.files,
            total_bytes_processed: totals.bytes,
            ..Summary::default()
        };
        let (host, description) = (host.to_owned(), description.to_owned());
        self.commit(&lock, NewBackup { started_at: time, host, description, tags, tree, summary })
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

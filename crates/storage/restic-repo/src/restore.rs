//! Reads the contents of a backup and restores them to disk.

mod batches;
mod build;
mod checkpoint;
mod extract;
mod files;
mod reuse;

use std::ffi::OsStr;
use std::path::{Component, Path};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::format::FormatError;
use crate::format::id::Id;
use crate::format::pack;
use crate::format::tree::{self, Kind, Node};
use crate::index::Index;
use crate::storage::{EncryptedFiles, StorageError};
use crate::transfer::{Progress, RateLimiter};
use crate::tree_reader::TreeReader;
pub(crate) use build::Building;
pub(crate) use extract::{Entry, Extractor, Target, Write};
pub(crate) use reuse::Base;

/// A reader for the contents of one backup.
pub struct Contents {
    pub(crate) files: EncryptedFiles,
    pub(crate) index: Index,
    pub(crate) tree: Id,
    /// A restore walks the directories several times.
    pub(crate) trees: Mutex<TreeReader>,
    pub(crate) backup: String,
    pub(crate) location: String,
    pub(crate) bytes_per_second: Option<u64>,
    pub(crate) limiter: RateLimiter,
}

impl Contents {
    /// Limits the average rate at which all restores from this reader together download the data of files.
    #[must_use]
    pub fn with_bandwidth_limit(self, bytes_per_second: Option<u64>) -> Self {
        Self { bytes_per_second, ..self }
    }

    /// Returns the entry names of a directory, or an empty list if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the repository is corrupt.
    pub fn list_dir(&self, dir: &Path) -> Result<Vec<String>, Error> {
        let Some(tree) = self.find(dir)?.and_then(|node| node.subtree) else { return Ok(Vec::new()) };
        let nodes = self.read_tree(&tree).map_err(self.error_at(dir))?;
        Ok(nodes.iter().map(|node| node.name().to_string_lossy().into_owned()).collect())
    }

    /// Reads a file into memory.
    ///
    /// # Errors
    ///
    /// Fails if the file is missing or corrupt.
    pub fn read(&self, file: &Path) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        for id in self.node(file)?.content.unwrap_or_default() {
            bytes.extend_from_slice(&self.read_chunk(&id).map_err(self.error_at(file))?);
        }
        Ok(bytes)
    }

    /// Restores a file or directory tree to `to`. An existing target must be an empty directory or an all-zero file.
    ///
    /// # Errors
    ///
    /// Fails if data is missing or corrupt, or cannot be written. The partial output remains and is unusable.
    pub fn restore(&self, from: &Path, to: &Path) -> Result<(), Error> {
        self.resume(from, to, None)
    }

    /// Like [`Contents::restore`], but records its progress in a file, and continues if that exists. The file is valid
    /// only for the same [`Contents::content_id`].
    ///
    /// # Errors
    ///
    /// As [`Contents::restore`].
    pub fn resume(&self, from: &Path, to: &Path, progress_file: Option<&Path>) -> Result<(), Error> {
        let progress = Progress::default();
        let extractor = Extractor::new(to, 0, progress_file, &progress);
        let skip = |number, _| Some(number) < extractor.resumed;
        extractor.finish(self.restore_to(from, &extractor, &skip, &CancellationToken::new()))
    }

    /// Identifies the restore of `from` to the volume `spec`.
    pub fn content_id(&self, from: &Path, spec: &serde_json::Value) -> String {
        Id::digest_all(&[&self.tree.0[..], from.as_os_str().as_encoded_bytes(), spec.to_string().as_bytes()])
            .to_string()
    }

    /// Reads the entries of a tree blob.
    fn read_tree(&self, tree: &Id) -> Result<Vec<Node>, StorageError> {
        Ok(tree::read(&self.index.read_blob(&self.files, pack::Kind::Tree, tree)?)?)
    }

    /// Reads a data blob.
    fn read_chunk(&self, id: &Id) -> Result<Bytes, StorageError> {
        self.index.read_blob(&self.files, pack::Kind::Data, id)
    }

    fn node(&self, path: &Path) -> Result<Node, Error> {
        let missing = || self.error_at(path)(FormatError("it is not there".to_owned()).into());
        self.find(path)?.ok_or_else(missing)
    }

    pub(crate) fn find(&self, path: &Path) -> Result<Option<Node>, Error> {
        let mut node = Node::new(OsStr::new(""), Kind::Dir);
        node.subtree = Some(self.tree);
        for part in path.components() {
            let Component::Normal(name) = part else { continue };
            let Some(tree) = node.subtree else { return Ok(None) };
            let entries = self.read_tree(&tree).map_err(self.error_at(path))?;
            let Some(found) = entries.into_iter().find(|node| node.name() == name) else { return Ok(None) };
            node = found;
        }
        Ok(Some(node))
    }

    /// Attributes an error to a path. A failed request is not damage.
    pub(crate) fn error_at(&self, path: &Path) -> impl Fn(StorageError) -> Error + use<> {
        let location = self.location.clone();
        let backup = self.backup.clone();
        let path = path.to_owned();
        move |error| match error {
            StorageError::Store { .. } | StorageError::Scratch(_) => Error::repository(&location)(error),
            _ => Error::Damaged {
                location: location.clone(),
                backup: backup.clone(),
                path: path.clone(),
                reason: error.to_string(),
            },
        }
    }
}

//! Reads facts about a backup that its snapshot file does not record.

use std::collections::HashMap;
use std::path::Path;

use crate::error::Error;
use crate::format::id::Id;
use crate::format::pack::Kind;
use crate::format::tree::Node;
use crate::repository::{Backup, Repository};
use crate::restore::Contents;
use crate::storage::StorageError;

impl Repository {
    /// Sets the size of the backups that have none recorded. `restic copy` before 0.17 drops it.
    ///
    /// # Errors
    ///
    /// Fails if the repository cannot be read. A damaged backup keeps the size 0.
    pub fn measure(&self, backups: &mut [Backup]) -> Result<(), Error> {
        let Some(first) = backups.iter().find(|backup| backup.size == 0) else { return Ok(()) };
        let contents = self.contents(first)?;
        // Most directories are the same in consecutive backups.
        let mut known = HashMap::new();
        for backup in backups.iter_mut().filter(|backup| backup.size == 0) {
            match contents.tree_size(backup.tree, &mut known) {
                Ok(size) => backup.size = size,
                Err(error @ (StorageError::Store { .. } | StorageError::Scratch(_))) => {
                    return Err(self.map_error()(error));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Returns whether the storage is a bucket that keeps deleted files as versions. That shows only after a write,
    /// such as that of a lock.
    pub fn is_versioned(&self) -> bool {
        self.files.storage.0.backend.is_versioned()
    }
}

/// A directory whose subdirectories are being measured.
struct OpenDir {
    tree: Id,
    bytes: u64,
    subtrees: Vec<Id>,
}

impl Contents {
    /// Returns the bytes in all files below a tree. Trees can be too deep for recursion.
    fn tree_size(&self, root: Id, known: &mut HashMap<Id, u64>) -> Result<u64, StorageError> {
        let open = |tree: Id| {
            let nodes = self.trees.lock().read(&self.files, &self.index.locate(Kind::Tree, &tree)?)?;
            let files = nodes.iter().filter(|node| node.content.is_some());
            let bytes = files.map(Node::data_size).fold(0, u64::saturating_add);
            let subtrees = nodes.iter().filter_map(|node| node.subtree).collect();
            Ok::<_, StorageError>(OpenDir { tree, bytes, subtrees })
        };
        let mut path = vec![open(root)?];
        let mut size = 0;
        while let Some(dir) = path.last_mut() {
            match dir.subtrees.last().map(|subtree| (*subtree, known.get(subtree).copied())) {
                Some((_, Some(bytes))) => {
                    dir.bytes = dir.bytes.saturating_add(bytes);
                    dir.subtrees.pop();
                }
                Some((subtree, None)) => path.push(open(subtree)?),
                None => {
                    size = dir.bytes;
                    known.insert(dir.tree, size);
                    path.pop();
                }
            }
        }
        Ok(size)
    }

    /// Returns the first chunk of a file, which is empty if the file is empty or missing.
    ///
    /// # Errors
    ///
    /// Fails if the repository is corrupt or cannot be read.
    pub fn read_start(&self, file: &Path) -> Result<Vec<u8>, Error> {
        let first = self.find(file)?.and_then(|node| node.content?.first().copied());
        let read = |id| self.index.read_blob(&self.files, Kind::Data, &id).map_err(self.error_at(file));
        Ok(first.map(read).transpose()?.map(Vec::from).unwrap_or_default())
    }
}

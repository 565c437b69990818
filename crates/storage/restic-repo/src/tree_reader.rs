//! Reads many directories with few requests.

use std::collections::HashMap;

use bytes::Bytes;

use crate::format::id::Id;
use crate::format::tree::{self, Node};
use crate::index::PackedBlob;
use crate::storage::{EncryptedFiles, Kind, StorageError};

/// Once this much is cached, the trees of further packs are read one by one.
const MAX_CACHED_BYTES: usize = 12 << 20;

/// A cache of the packs that hold trees.
#[derive(Default)]
pub(crate) struct TreeReader {
    packs: HashMap<Id, Bytes>,
    cached_bytes: usize,
    /// The size of all trees that have been parsed.
    #[cfg(test)]
    pub(crate) parsed_bytes: u64,
}

impl TreeReader {
    pub(crate) fn read(
        &mut self,
        files: &EncryptedFiles,
        blob: &PackedBlob,
    ) -> Result<Vec<Node>, StorageError> {
        if self.cached_bytes < MAX_CACHED_BYTES && !self.packs.contains_key(&blob.pack) {
            let pack = files.storage.read(Kind::Pack, &blob.pack)?;
            self.cached_bytes += pack.len();
            self.packs.insert(blob.pack, pack);
        }
        let encoded = match self.packs.get(&blob.pack) {
            Some(pack) => blob.decrypt(files, pack, 0)?,
            None => blob.read(files)?,
        };
        #[cfg(test)]
        {
            self.parsed_bytes += blob.size();
        }
        Ok(tree::read(&encoded.decode(&blob.id)?)?)
    }
}

//! Index files, which map blobs to packs.

use serde::{Deserialize, Serialize};

use super::id::Id;
use super::pack::{self, Blob};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct IndexFile {
    pub(crate) packs: Vec<Pack>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Pack {
    pub(crate) id: Id,
    pub(crate) blobs: Vec<Blob>,
}

impl Pack {
    /// Returns the expected size of the pack file.
    pub(crate) fn length(&self) -> u64 {
        pack::length(&self.blobs)
    }
}

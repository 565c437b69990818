//! The record of a change, from which it is applied, resumed and reverted.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use fs_tree::Target;
use node_rpc::files::{Change, Entry, Failure, text_or_bytes};
use serde::{Deserialize, Serialize};

use super::entries::find;
use crate::VolumeError;

/// The file with the [`Journal`]. It exists before the first file is replaced.
pub(super) const JOURNAL: &str = "journal.json";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Journal {
    pub(super) change: Change,
    /// The directories, each before its entries.
    pub(super) dirs: Vec<DirStep>,
    pub(super) files: Vec<FileStep>,
    /// Whether the steps cover all files of the databases that they change. Those of 0.5 left the newer files in place.
    #[serde(default)]
    pub(super) covers_databases: bool,
}

/// The change of a directory. `None` means that it does not exist.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct DirStep {
    #[serde(with = "text_or_bytes")]
    pub(super) path: Vec<u8>,
    pub(super) before: Option<Entry>,
    pub(super) after: Option<Entry>,
}

/// A rename between a path in the volume and a slot, which is a name in the directory of the change.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FileStep {
    #[serde(with = "text_or_bytes")]
    pub(super) path: Vec<u8>,
    pub(super) slot: usize,
    /// The inode in the slot that is to take the path. Without one, the file at the path is to move to the slot.
    pub(super) inode: Option<u64>,
}

pub(super) fn slot_name(slot: usize) -> Vec<u8> {
    slot.to_string().into_bytes()
}

/// Returns the inode that a slot has now.
pub(super) fn inode_in(slots: &Target, slot: usize) -> Result<Option<u64>, Failure> {
    Ok(find(slots, &slot_name(slot))?.map(|(_, metadata)| metadata.ino()))
}

impl FileStep {
    /// Returns whether the rename has yet to happen. No pod can reach a slot, so only the rename changes it.
    pub(super) fn is_pending(&self, slots: &Target) -> Result<bool, Failure> {
        Ok(inode_in(slots, self.slot)? == self.inode)
    }
}

impl Journal {
    pub(super) fn read(dir: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(dir.join(JOURNAL))?)?)
    }

    /// Writes the journal atomically and durably.
    pub(super) fn write(&self, dir: &Path) -> Result<(), VolumeError> {
        let path = dir.join(JOURNAL);
        let write = || atomic_file::write(&path, &serde_json::to_vec(self)?, 0o600);
        write().map_err(VolumeError::io("write", &path))
    }

    /// Turns the journal into one that reverts the steps that have happened.
    pub(super) fn invert(&mut self, slots: &Target) -> Result<(), Failure> {
        for step in std::mem::take(&mut self.files) {
            let inode = inode_in(slots, step.slot)?;
            if inode != step.inode {
                self.files.push(FileStep { inode, ..step });
            }
        }
        for step in &mut self.dirs {
            std::mem::swap(&mut step.before, &mut step.after);
        }
        self.change.is_undone = !self.change.is_undone;
        self.change.is_complete = false;
        Ok(())
    }
}

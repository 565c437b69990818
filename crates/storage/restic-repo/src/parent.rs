//! Finds the data that earlier backups have for a path.

use std::collections::HashSet;
use std::path::Path;

use fs_tree::{FileKey, Version};
use serde::{Deserialize, Serialize};

use crate::capture::ParentFile;
use crate::error::Error;
use crate::format::id::Id;
use crate::format::pack::Kind;
use crate::format::tree::Node;
use crate::packer::Packer;
use crate::repository::Backup;

/// The number of backups that are searched for a path.
const MAX_PARENTS: usize = 64;
/// The number of files and blobs at which a batch is full.
const BATCH_SIZE: usize = 2048;

/// A part of the parent backup. All its blobs are in the repository.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ParentBatch {
    pub(crate) files: Vec<ParentFile>,
    /// The trees, and the chunks of files that must be read again.
    other_blobs: Vec<(Kind, Id)>,
}

impl ParentBatch {
    pub(crate) fn blobs(&self) -> impl Iterator<Item = (Kind, Id)> {
        let chunks = self.files.iter().flat_map(|file| &file.content).map(|id| (Kind::Data, *id));
        chunks.chain(self.other_blobs.iter().copied())
    }

    fn add_file(&mut self, node: Node, device_id: u64, packer: &Packer) {
        let Some(mut content) = node.content else { return };
        let count = content.len();
        content.retain(|id| packer.index().contains(Kind::Data, id));
        match node.mtime.zip(node.ctime).filter(|_| content.len() == count) {
            Some((mtime, ctime)) => self.files.push(ParentFile {
                key: FileKey { device: node.device_id ^ device_id, inode: node.inode },
                version: Version {
                    size: node.size,
                    mtime: mtime.as_nanosecond(),
                    ctime: ctime.as_nanosecond(),
                },
                xattrs: node.extended_attributes,
                content,
            }),
            None => self.other_blobs.extend(content.into_iter().map(|id| (Kind::Data, id))),
        }
    }
}

/// The earlier backups, newest first.
pub(crate) struct Parents {
    roots: Vec<Id>,
}

impl Parents {
    pub(crate) fn new(backups: &[Backup]) -> Self {
        Self { roots: backups.iter().take(MAX_PARENTS).map(|backup| backup.tree).collect() }
    }

    /// Passes on the contents of `path` in the newest backup that has it.
    pub(crate) fn walk(
        &self,
        packer: &Packer,
        path: &Path,
        device_id: u64,
        mut send: impl FnMut(ParentBatch) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let found = self.roots.iter().find_map(|root| Self::find(packer, *root, path).transpose());
        let mut pending = Vec::from_iter(found.transpose()?);
        let (mut batch, mut visited) = (ParentBatch::default(), HashSet::new());
        while let Some(node) = pending.pop() {
            if let Some(tree) = node.subtree.filter(|tree| visited.insert(*tree))
                && let Some(nodes) = packer.read_tree(&tree)?
            {
                batch.other_blobs.push((Kind::Tree, tree));
                pending.extend(nodes);
            }
            batch.add_file(node, device_id, packer);
            if pending.is_empty() || batch.files.len() + batch.other_blobs.len() >= BATCH_SIZE {
                send(std::mem::take(&mut batch))?;
            }
        }
        Ok(())
    }

    fn find(packer: &Packer, root: Id, path: &Path) -> Result<Option<Node>, Error> {
        let (mut found, mut subtree) = (None, Some(root));
        for name in path.iter().filter(|name| *name != "/") {
            let Some(tree) = subtree else { return Ok(None) };
            found = packer.read_tree(&tree)?.into_iter().flatten().find(|node| node.name() == name);
            subtree = found.as_ref().and_then(|node| node.subtree);
        }
        Ok(found)
    }
}

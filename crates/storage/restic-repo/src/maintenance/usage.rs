//! Finds the blobs that snapshots refer to.

use std::collections::{BTreeMap, HashSet};

use serde::Deserialize;

use super::{Progress, ciphertext, plaintext};
use crate::blob_table::Numbers;
use crate::format::id::Id;
use crate::format::nullable;
use crate::format::pack::{Blob, Kind};
use crate::index::{BlobCopy, Index};
use crate::repository::short_id;
use crate::scratch::ScratchError;
use crate::storage::{self, EncryptedFiles, StorageError};

/// The references of a tree. Other fields are ignored, so that the trees of any program can be followed.
#[derive(Deserialize)]
struct Tree {
    #[serde(deserialize_with = "nullable")]
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    #[serde(default, deserialize_with = "nullable")]
    content: Vec<Id>,
    subtree: Option<Id>,
}

/// The root tree of each snapshot.
pub(super) type Roots = BTreeMap<Id, Id>;

#[derive(Debug, Default)]
pub(super) struct Usage {
    /// All intact copies of the used blobs.
    pub(super) blobs: Numbers,
    /// Those that are not the only copy.
    pub(super) duplicates: Numbers,
    /// The damaged and lost copies of the used blobs.
    pub(super) unreadable: Numbers,
    /// The short IDs of the snapshots that lack a blob. If there are any, `blobs` may be incomplete.
    pub(super) damaged: Vec<String>,
}

impl Usage {
    pub(super) fn new(index: &Index) -> Self {
        let [blobs, duplicates, unreadable] = [&index.table; 3].map(Numbers::new);
        Self { blobs, duplicates, unreadable, damaged: Vec::new() }
    }

    /// Marks a blob as used. Returns an intact copy, and whether that was unused so far.
    pub(super) fn add(
        &mut self,
        index: &Index,
        kind: Kind,
        id: &Id,
    ) -> Result<Option<(BlobCopy, bool)>, ScratchError> {
        let mut copies = Vec::new();
        for (number, blob) in index.table.find(kind, id)? {
            match index.resolve(number, blob).filter(|copy| index.is_intact(copy)) {
                Some(copy) => copies.push(copy),
                None => self.unreadable.insert(number),
            }
        }
        let found = copies.last().map(|copy| (*copy, !self.blobs.contains(copy.number)));
        for copy in &copies {
            self.blobs.insert(copy.number);
            if copies.len() > 1 {
                self.duplicates.insert(copy.number);
            }
        }
        Ok(found)
    }
}

/// Walks the trees level by level, with one request per level and pack.
pub(super) fn find(
    files: &EncryptedFiles,
    index: &Index,
    roots: &Roots,
    progress: &mut Progress<'_>,
) -> Result<Usage, StorageError> {
    // The trees that lack a blob, and each pair of a tree and its parent, by their numbers.
    let mut usage = Usage::new(index);
    let mut broken = Vec::new();
    let mut parents = Vec::new();
    let mut level = Vec::new();
    let mut root_numbers = Vec::new();
    for tree in roots.values() {
        let found = usage.add(index, Kind::Tree, tree)?;
        root_numbers.push(found.map(|(copy, _)| copy.number));
        level.extend(found.and_then(|(copy, is_new)| is_new.then_some(copy)));
    }
    while !level.is_empty() {
        level.sort_unstable_by_key(|copy| copy.number);
        for wanted in std::mem::take(&mut level).chunk_by(|a, b| a.pack == b.pack) {
            progress.advance(0)?;
            for (number, tree) in read_trees(files, wanted)? {
                let mut is_intact = tree.is_some();
                for node in tree.into_iter().flat_map(|tree| tree.nodes) {
                    for chunk in &node.content {
                        is_intact &= usage.add(index, Kind::Data, chunk)?.is_some();
                    }
                    let Some(subtree) = node.subtree else { continue };
                    let found = usage.add(index, Kind::Tree, &subtree)?;
                    is_intact &= found.is_some();
                    parents.extend(found.map(|(copy, _)| (copy.number, number)));
                    level.extend(found.and_then(|(copy, is_new)| is_new.then_some(copy)));
                }
                broken.extend((!is_intact).then_some(number));
            }
        }
    }
    parents.sort_unstable();
    let mut affected = HashSet::new();
    while let Some(tree) = broken.pop() {
        if affected.insert(tree) {
            let pairs = &parents[parents.partition_point(|(child, _)| *child < tree)..];
            broken.extend(pairs.iter().take_while(|(child, _)| *child == tree).map(|(_, parent)| *parent));
        }
    }
    let damaged =
        roots.keys().zip(root_numbers).filter(|(_, tree)| tree.is_none_or(|tree| affected.contains(&tree)));
    Ok(Usage { damaged: damaged.map(|(id, _)| short_id(id)).collect(), ..usage })
}

/// Reads trees from one pack. A damaged tree is `None`.
fn read_trees(
    files: &EncryptedFiles,
    copies: &[BlobCopy],
) -> Result<impl Iterator<Item = (u32, Option<Tree>)>, StorageError> {
    let pack = copies[0].pack;
    let blobs = copies.iter().map(|copy| &copy.blob);
    let start = blobs.clone().map(|blob| blob.offset).min().unwrap_or(0);
    let length = blobs.map(|blob| u64::from(blob.offset - start) + u64::from(blob.length)).max();
    let bytes = files.storage.read_range(storage::Kind::Pack, &pack, start.into(), length.unwrap_or(0))?;
    let parse = move |blob: &Blob| {
        serde_json::from_slice(&plaintext(&files.key, ciphertext(&bytes, start, blob)?, blob)?).ok()
    };
    Ok(copies.iter().map(move |copy| (copy.number, parse(&copy.blob))))
}

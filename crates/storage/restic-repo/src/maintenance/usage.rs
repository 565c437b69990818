//! Finds the blobs that snapshots refer to.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde::Deserialize;

use super::{Progress, ciphertext, plaintext};
use crate::format::id::Id;
use crate::format::index::Pack;
use crate::format::nullable;
use crate::format::pack::{Blob, Kind};
use crate::inventory::{BlobKey, Damage};
use crate::repository::short_id;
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
    pub(super) blobs: HashSet<BlobKey>,
    /// The short IDs of the snapshots that lack a blob. If there are any, `blobs` may be incomplete.
    pub(super) damaged: Vec<String>,
}

/// Walks the trees level by level, with one request per level and pack.
pub(super) fn find(
    files: &EncryptedFiles,
    packs: &[&Pack],
    damage: &Damage,
    roots: &Roots,
    progress: &mut Progress<'_>,
) -> Result<Usage, StorageError> {
    let (mut trees, mut data) = (HashMap::new(), HashSet::new());
    for pack in packs {
        for blob in damage.intact_blobs(pack) {
            match blob.kind {
                Kind::Tree => _ = trees.insert(blob.id, (pack.id, blob)),
                Kind::Data => _ = data.insert(&blob.id),
            }
        }
    }
    let (mut blobs, mut broken) = (HashSet::new(), Vec::new());
    let mut parents: HashMap<Id, Vec<Id>> = HashMap::new();
    let mut level: Vec<Id> = roots.values().copied().collect();
    while !level.is_empty() {
        let mut by_pack: BTreeMap<Id, Vec<&Blob>> = BTreeMap::new();
        for id in level.drain(..).filter(|id| blobs.insert((Kind::Tree, *id))) {
            match trees.get(&id) {
                Some((pack, blob)) => by_pack.entry(*pack).or_default().push(blob),
                None => broken.push(id),
            }
        }
        for (pack, wanted) in by_pack {
            progress.advance(0)?;
            for (id, tree) in read_trees(files, pack, &wanted)? {
                let mut is_intact = tree.is_some();
                for node in tree.into_iter().flat_map(|tree| tree.nodes) {
                    is_intact &= node.content.iter().all(|chunk| data.contains(chunk));
                    blobs.extend(node.content.into_iter().map(|chunk| (Kind::Data, chunk)));
                    level.extend(node.subtree.inspect(|child| parents.entry(*child).or_default().push(id)));
                }
                broken.extend((!is_intact).then_some(id));
            }
        }
    }
    let mut affected = HashSet::new();
    while let Some(tree) = broken.pop() {
        affected.insert(tree);
        broken.extend(parents.remove(&tree).unwrap_or_default());
    }
    let damaged = roots.iter().filter(|(_, tree)| affected.contains(*tree)).map(|(id, _)| short_id(id));
    Ok(Usage { blobs, damaged: damaged.collect() })
}

/// Reads trees from one pack. A damaged tree is `None`.
fn read_trees(
    files: &EncryptedFiles,
    pack: Id,
    blobs: &[&Blob],
) -> Result<impl Iterator<Item = (Id, Option<Tree>)>, StorageError> {
    let start = blobs.iter().map(|blob| blob.offset).min().unwrap_or(0);
    let length = blobs.iter().map(|blob| u64::from(blob.offset - start) + u64::from(blob.length)).max();
    let bytes = files.storage.read_range(storage::Kind::Pack, &pack, start.into(), length.unwrap_or(0))?;
    let parse = move |blob: &Blob| {
        serde_json::from_slice(&plaintext(&files.key, ciphertext(&bytes, start, blob)?, blob)?).ok()
    };
    Ok(blobs.iter().map(move |blob| (blob.id, parse(blob))))
}

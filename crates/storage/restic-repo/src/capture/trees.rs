//! Stores the directories of a captured tree.

use std::collections::HashMap;
use std::path::Path;

use fs_tree::scrub::Cursor;
use fs_tree::{DirEntry, Listing};
use serde::{Deserialize, Serialize};

use super::{Files, Pipeline};
use crate::attributes;
use crate::error::Error;
use crate::format::id::Id;
use crate::format::pack;
use crate::format::tree::{Kind, Node, Tracking, TreeBuilder};

/// A tree whose blobs have all been stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Captured {
    /// The root, without a name.
    pub(crate) node: Node,
    pub(crate) totals: Totals,
}

/// Counts of files, directories, and bytes outside holes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub(crate) files: u64,
    pub(crate) dirs: u64,
    pub(crate) bytes: u64,
}

/// Stores a tree blob for each directory. `files` must have every listed file.
pub(super) fn store(
    listing: &Listing,
    files: &Files,
    device_id: u64,
    cursor: Cursor,
    pipeline: &Pipeline<'_>,
) -> Result<Captured, Error> {
    let mut totals = Totals::default();
    let mut marks = Vec::new();
    let mut to_node = |dir: &Path, entry: &DirEntry, subtrees: &mut HashMap<&Path, Id>| {
        let path = || dir.join(entry.name);
        let mut node = attributes::to_node(entry).map_err(|reason| Error::file("read", &path())(reason))?;
        let mut mark = None;
        if node.kind == Kind::Dir {
            node.subtree = subtrees.remove(&*path());
            totals.dirs += 1;
        } else if node.kind == Kind::File {
            let state = match files.states.get(&entry.key) {
                Some(state) => state,
                None => &files.load_small(entry)?,
            };
            mark = state.mark;
            node.size = state.version.size;
            node.content = Some(state.content.ids());
            node.extended_attributes.clone_from(&state.xattrs);
            // Without a ctime or a mark, the next backup reads the file again.
            node.ctime = if state.is_settled { attributes::timestamp(state.version.ctime) } else { None };
            if !entry.name.is_empty() {
                node.record_holes(entry.allocated);
            }
            totals.files += 1;
            totals.bytes += node.data_size();
        }
        if node.links > 1 || node.ctime.is_some() || mark.is_some() {
            node.inode = entry.key.inode;
            node.device_id = entry.key.device ^ device_id;
            marks.extend(mark.map(|mark| ((node.device_id, node.inode), (mark.history, mark.sequence))));
        }
        Ok::<_, Error>(node)
    };
    let mut subtrees = HashMap::new();
    // In reverse order, a directory follows its subdirectories.
    for (dir, entries) in listing.dirs.iter().rev() {
        (pipeline.checkpoint)()?;
        let mut tree = TreeBuilder::new();
        for entry in entries.iter() {
            tree.push(&to_node(dir, &entry, &mut subtrees)?);
        }
        subtrees.insert(dir, pipeline.blobs.put(pack::Kind::Tree, &tree.finish())?);
    }
    let mut node = to_node(Path::new(""), &listing.root(), &mut subtrees)?;
    node.tracking = (!marks.is_empty()).then(|| Box::new(Tracking { marks, scrubbed_until: cursor.0 }));
    Ok(Captured { node, totals })
}

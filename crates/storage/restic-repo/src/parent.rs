//! Finds the data that earlier backups have for a path.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use fs_tree::{FileKey, Version};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::capture::{Captured, LARGE_FILE_BYTES, Totals};
use crate::error::Error;
use crate::format::id::Id;
use crate::format::pack::Kind;
use crate::format::tree::{Attribute, Node};
use crate::packer::Packer;
use crate::repository::Backup;

/// The number of backups that are searched for a path.
const MAX_PARENTS: usize = 64;
/// The number of files and blobs at which a batch is full.
const BATCH_SIZE: usize = 2048;

/// A file of the parent backup. Without a layout, its content is complete, and valid if it has this version.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ParentFile {
    #[serde(with = "FileKeyFields")]
    pub(crate) key: FileKey,
    #[serde(with = "VersionFields")]
    pub(crate) version: Version,
    pub(crate) xattrs: Vec<Attribute>,
    pub(crate) content: Vec<Id>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) layout: Option<Layout>,
}

/// Allows replacing single chunks of a large file. Its last chunks may be missing.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Layout {
    /// The hash of the path within the volume.
    pub(crate) path: u64,
    pub(crate) lengths: Vec<u64>,
    pub(crate) mark: Option<(u64, u64)>,
    /// Whether the content is valid if the file has the same version.
    pub(crate) is_settled: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "FileKey")]
struct FileKeyFields {
    device: u64,
    inode: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Version")]
struct VersionFields {
    size: u64,
    mtime: fs_tree::Time,
    ctime: fs_tree::Time,
}

/// A part of the parent backup. All its blobs are in the repository.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ParentBatch {
    /// The files that are complete and settled.
    pub(crate) files: Vec<ParentFile>,
    /// The files that are only valid with their layouts.
    pub(crate) other_files: Vec<ParentFile>,
    /// The trees, and the chunks of files that must be read again.
    other_blobs: Vec<(Kind, Id)>,
    pub(crate) scrubbed_until: Option<u64>,
    #[serde(skip)]
    size: usize,
}

impl ParentBatch {
    pub(crate) fn blobs(&self) -> impl Iterator<Item = (Kind, Id)> {
        let chunks = self.files.iter().chain(&self.other_files).flat_map(|file| &file.content);
        chunks.map(|id| (Kind::Data, *id)).chain(self.other_blobs.iter().copied())
    }

    /// Adds a file that has a layout, up to its first chunk that the repository lacks.
    pub(crate) fn add_file(&mut self, mut file: ParentFile, packer: &Packer) -> Result<(), Error> {
        let Some(mut layout) = file.layout.take() else { return Ok(()) };
        self.size += file.content.len();
        layout.lengths.clear();
        for (number, id) in file.content.iter().enumerate() {
            match packer.index().find(Kind::Data, id)? {
                Some(blob) if number == layout.lengths.len() => layout.lengths.push(blob.size()),
                found => self.other_blobs.extend(found.map(|_| (Kind::Data, *id))),
            }
        }
        file.content.truncate(layout.lengths.len());
        let is_valid = layout.is_settled && layout.lengths.iter().sum::<u64>() == file.version.size;
        file.layout = (file.version.size >= LARGE_FILE_BYTES).then_some(layout);
        match file.layout {
            _ if is_valid => self.files.push(file),
            Some(_) => self.other_files.push(file),
            None => self.other_blobs.extend(file.content.into_iter().map(|id| (Kind::Data, id))),
        }
        Ok(())
    }
}

fn to_file(node: Node, path: &Path, device_id: u64, mark: Option<(u64, u64)>) -> Option<ParentFile> {
    let [mtime, ctime] = [node.mtime, node.ctime].map(|time| time.unwrap_or_default().as_nanosecond());
    let is_settled = node.mtime.and(node.ctime).is_some();
    Some(ParentFile {
        key: FileKey { device: node.device_id ^ device_id, inode: node.inode },
        version: Version { size: node.size, mtime, ctime },
        xattrs: node.extended_attributes,
        content: node.content?,
        layout: Some(Layout { path: Id::of_path(path), lengths: Vec::new(), mark, is_settled }),
    })
}

/// The earlier backups, newest first.
pub(crate) struct Parents {
    roots: Vec<Id>,
    /// The directories above the volumes, by tree. One lists all volumes, so it must not be read once for each.
    dirs: Mutex<HashMap<Id, HashMap<OsString, Node>>>,
}

impl Parents {
    pub(crate) fn new(backups: &[Backup]) -> Self {
        let roots = backups.iter().take(MAX_PARENTS).map(|backup| backup.tree).collect();
        Self { roots, dirs: Mutex::default() }
    }

    /// Passes on the contents of `path` in the newest backup that has it.
    pub(crate) fn walk(
        &self,
        packer: &Packer,
        path: &Path,
        device_id: u64,
        mut send: impl FnMut(ParentBatch) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut pending = Vec::from_iter(self.newest(packer, path)?.map(|node| (PathBuf::new(), node)));
        let mut batch = ParentBatch::default();
        let mut visited = HashSet::new();
        let mut marks = HashMap::new();
        while let Some((path, mut node)) = pending.pop() {
            if let Some(tracking) = node.tracking.take() {
                batch.scrubbed_until = Some(tracking.scrubbed_until);
                marks = HashMap::from_iter(tracking.marks);
            }
            if let Some(tree) = node.subtree.filter(|tree| visited.insert(*tree))
                && let Some(nodes) = packer.read_tree(&tree)?
            {
                batch.other_blobs.push((Kind::Tree, tree));
                // The directories above a volume's root are implied, and have no owner.
                let path = |child: &Node| node.uid.map_or_else(PathBuf::new, |_| path.join(child.name()));
                pending.extend(nodes.into_iter().map(|child| (path(&child), child)));
            }
            let mark = marks.get(&(node.device_id, node.inode)).copied();
            to_file(node, &path, device_id, mark).map_or(Ok(()), |file| batch.add_file(file, packer))?;
            batch.size += 1;
            if pending.is_empty() || batch.size >= BATCH_SIZE {
                send(std::mem::take(&mut batch))?;
            }
        }
        Ok(())
    }

    /// Returns `path` in the newest backup that has it, unless the repository lacks one of its blobs.
    pub(crate) fn complete_tree(&self, packer: &Packer, path: &Path) -> Result<Option<Captured>, Error> {
        let Some(root) = self.newest(packer, path)? else { return Ok(None) };
        let mut totals = Totals::default();
        let mut pending = vec![root.clone()];
        while let Some(node) = pending.pop() {
            packer.transfer.check_cancelled()?;
            if let Some(tree) = node.subtree {
                let Some(children) = packer.read_tree(&tree)? else { return Ok(None) };
                pending.extend(children);
                totals.dirs += 1;
            } else if let Some(chunks) = &node.content {
                for id in chunks {
                    if packer.index().find(Kind::Data, id)?.is_none() {
                        return Ok(None);
                    }
                }
                totals.files += 1;
                totals.bytes = totals.bytes.saturating_add(node.data_size());
            }
        }
        Ok(Some(Captured { node: root, totals }))
    }

    fn newest(&self, packer: &Packer, path: &Path) -> Result<Option<Node>, Error> {
        self.roots.iter().find_map(|root| self.find(packer, *root, path).transpose()).transpose()
    }

    fn find(&self, packer: &Packer, root: Id, path: &Path) -> Result<Option<Node>, Error> {
        let mut found = None;
        let mut subtree = Some(root);
        for name in path.iter().filter(|name| *name != "/") {
            let Some(tree) = subtree else { return Ok(None) };
            let mut dirs = self.dirs.lock();
            let entries = match dirs.entry(tree) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => {
                    let nodes = packer.read_tree(&tree)?.into_iter().flatten();
                    unknown.insert(nodes.map(|node| (node.name(), node)).collect())
                }
            };
            found = entries.get(name).cloned();
            subtree = found.as_ref().and_then(|node| node.subtree);
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Content, Repository, RepositoryLocation, Transfer};

    #[test]
    fn cost_of_finding_all_volumes_grows_linearly() {
        let dir = tempfile::tempdir().unwrap();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let url = dir.path().join("repository");
        let location = RepositoryLocation::prepare(url.to_str().unwrap(), runtime.handle()).unwrap();
        let repository = Repository::create(&location, "secret").unwrap();
        let [few, many] = [10, 100].map(|count| {
            let paths =
                Vec::from_iter((0..count).map(|number| PathBuf::from(format!("/volumes/{number:03}"))));
            let first = repository.begin(&[], Transfer::default()).unwrap();
            for path in &paths {
                first.add(&path.join("volume.json"), Content::Bytes(b"{}".to_vec())).unwrap();
            }
            let parent = first.commit("node", "", Vec::new()).unwrap();
            let second = repository.begin(&[parent], Transfer::default()).unwrap();
            assert!(paths.iter().all(|path| second.reuse(path).unwrap()));
            second.packer.parsed_tree_bytes()
        });
        assert!(many <= 10 * few, "{few} and {many} bytes");
    }
}

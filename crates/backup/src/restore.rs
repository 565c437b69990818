//! Reads the contents of a backup and restores them to disk.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;

use crate::attributes;
use crate::error::{Error, FirstError};
use crate::format::FormatError;
use crate::format::id::Id;
use crate::format::pack;
use crate::format::tree::{self, Kind, Node};
use crate::index::Index;
use crate::storage::{EncryptedFiles, StorageError};

/// The number of files restored concurrently. The threads wait mostly for the repository, not the disk.
const RESTORE_THREADS: usize = 8;
/// The capacity of the queue of files to restore.
const MAX_QUEUED_FILES: usize = 256;
/// The block size for skipping zeros when writing sparse files.
const SPARSE_BLOCK_BYTES: usize = 64 << 10;

/// A reader for the contents of one backup.
pub struct Contents {
    pub(crate) files: EncryptedFiles,
    pub(crate) index: Index,
    pub(crate) tree: Id,
    pub(crate) backup: String,
    pub(crate) location: String,
}

impl Contents {
    /// Returns the entry names of a directory, or an empty list if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the repository is corrupt.
    pub fn list_dir(&self, dir: &Path) -> Result<Vec<String>, Error> {
        let Some(tree) = self.find(dir)?.and_then(|node| node.subtree) else { return Ok(Vec::new()) };
        let nodes = self.read_tree(&tree).map_err(self.damaged(dir))?;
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
            bytes.extend(self.read_chunk(&id).map_err(self.damaged(file))?);
        }
        Ok(bytes)
    }

    /// Restores a file or directory tree to `to`. An existing target must be an empty directory or an all-zero file.
    ///
    /// # Errors
    ///
    /// Fails if data is missing or corrupt, or cannot be written. The partial output remains and is unusable.
    pub fn restore(&self, from: &Path, to: &Path) -> Result<(), Error> {
        let node = self.node(from)?;
        if !node.is_dir() {
            return self.write_file(&node, from, to);
        }
        if !to.is_dir() {
            fs::create_dir(to).map_err(Error::file("make", to))?;
        }
        let mut dirs = vec![(to.to_owned(), node.clone())];
        let mut inodes = HashMap::new();
        let mut hard_links = Vec::new();
        let first_error = FirstError::default();
        let (sender, receiver) = sync_channel::<(PathBuf, Node)>(MAX_QUEUED_FILES);
        let receiver = Mutex::new(receiver);
        std::thread::scope(|scope| -> Result<(), Error> {
            // Move the sender into this scope, so that dropping it stops the workers.
            let sender = sender;
            for _ in 0..RESTORE_THREADS {
                scope.spawn(|| self.write_files(&receiver, from, to, &first_error));
            }
            let mut pending = vec![(PathBuf::new(), node)];
            while let Some((parent, node)) = pending.pop() {
                let entries = node.subtree.map_or(Ok(Vec::new()), |tree| self.read_tree(&tree));
                for node in entries.map_err(self.damaged(&from.join(&parent)))? {
                    let path = parent.join(node.name());
                    let target = to.join(&path);
                    if first_error.is_set() {
                        return Ok(());
                    }
                    if node.is_dir() {
                        fs::create_dir(&target).map_err(Error::file("make", &target))?;
                        dirs.push((target, node.clone()));
                        pending.push((path, node));
                    } else if let Some(first) = hard_link_source(&mut inodes, &node, &target) {
                        hard_links.push((first, target));
                    } else {
                        // The workers keep receiving until the channel closes, so this cannot fail.
                        let _ = sender.send((path, node));
                    }
                }
            }
            Ok(())
        })?;
        first_error.take()?;
        for (first, other) in hard_links {
            fs::hard_link(&first, &other).map_err(Error::file("link", &other))?;
        }
        // Set directory metadata last, because creating entries changes the timestamps.
        for (path, node) in dirs.iter().rev() {
            attributes::write(path, node).map_err(Error::file("write the attributes of", path))?;
        }
        Ok(())
    }

    fn write_files(
        &self,
        files: &Mutex<Receiver<(PathBuf, Node)>>,
        from: &Path,
        to: &Path,
        first_error: &FirstError,
    ) {
        loop {
            let next = files.lock().unwrap_or_else(PoisonError::into_inner).recv();
            let Ok((path, node)) = next else { return };
            if first_error.is_set() {
                continue;
            }
            if let Err(error) = self.write_file(&node, &from.join(&path), &to.join(&path)) {
                first_error.record(error);
            }
        }
    }

    fn write_file(&self, node: &Node, from: &Path, to: &Path) -> Result<(), Error> {
        if node.kind == Kind::File {
            let file = File::options().create(true).truncate(false).write(true).mode(0o600).open(to);
            let file = file.map_err(Error::file("write", to))?;
            let mut length = 0;
            for id in node.content.iter().flatten() {
                let bytes = self.read_chunk(id).map_err(self.damaged(from))?;
                write_sparse(&file, &bytes, length).map_err(Error::file("write", to))?;
                length += bytes.len() as u64;
            }
            if length != node.size {
                let cause = FormatError("a part of it is missing".to_owned());
                return Err(self.damaged(from)(cause.into()));
            }
            if file.metadata().map_err(Error::file("write", to))?.len() < length {
                file.set_len(length).map_err(Error::file("write", to))?;
            }
        } else {
            attributes::create_special(to, node).map_err(Error::file("make", to))?;
        }
        attributes::write(to, node).map_err(Error::file("write the attributes of", to))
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
        let missing = || self.damaged(path)(FormatError("it is not there".to_owned()).into());
        self.find(path)?.ok_or_else(missing)
    }

    pub(crate) fn find(&self, path: &Path) -> Result<Option<Node>, Error> {
        let mut node = Node::new(OsStr::new(""), Kind::Dir);
        node.subtree = Some(self.tree);
        for part in path.components() {
            let Component::Normal(name) = part else { continue };
            let Some(tree) = node.subtree else { return Ok(None) };
            let entries = self.read_tree(&tree).map_err(self.damaged(path))?;
            let Some(found) = entries.into_iter().find(|node| node.name() == name) else { return Ok(None) };
            node = found;
        }
        Ok(Some(node))
    }

    fn damaged(&self, path: &Path) -> impl Fn(StorageError) -> Error {
        let (location, backup, path) = (self.location.clone(), self.backup.clone(), path.to_owned());
        move |error| Error::Damaged {
            location: location.clone(),
            backup: backup.clone(),
            path: path.clone(),
            reason: error.to_string(),
        }
    }
}

/// Returns the path at which a hard-linked inode was first seen, or `None` if this is its first occurrence.
fn hard_link_source(inodes: &mut HashMap<(u64, u64), PathBuf>, node: &Node, path: &Path) -> Option<PathBuf> {
    if node.links < 2 || node.inode == 0 {
        return None;
    }
    let first = inodes.entry((node.device_id, node.inode)).or_insert_with(|| path.to_owned());
    (first != path).then(|| first.clone())
}

/// Writes only the non-zero blocks, leaving holes in a new file and the existing zeros in a disk image.
fn write_sparse(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    let chunks = (offset..).step_by(SPARSE_BLOCK_BYTES).zip(bytes.chunks(SPARSE_BLOCK_BYTES));
    let mut chunks = chunks.filter(|(_, chunk)| chunk.iter().any(|byte| *byte != 0));
    chunks.try_for_each(|(offset, chunk)| file.write_all_at(chunk, offset))
}

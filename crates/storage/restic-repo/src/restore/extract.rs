//! Writes restored files to disk. Their names come from nodes that are not trusted.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use bytes::Bytes;
use fs_tree::entry::EntryKind;
use fs_tree::{set_metadata, write_sparse};
use parking_lot::Mutex;
use rustix::fs::{Advice, fadvise, statvfs};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::checkpoint::Checkpoint;
use crate::attributes::{to_kind, to_meta};
use crate::error::Error;
use crate::format::base64_bytes;
use crate::format::blob::Encoded;
use crate::format::id::Id;
use crate::format::tree::{Kind, Node};
use crate::scratch::{Log, field};
use crate::transfer::Progress;

/// A path relative to the root of a restore. It need not be UTF-8.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RelativePath(#[serde(with = "base64_bytes")] pub(super) Vec<u8>);

impl RelativePath {
    pub(super) fn new(path: &Path) -> Self {
        Self(path.as_os_str().as_bytes().to_vec())
    }

    pub(super) fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn below(&self, root: &Path) -> PathBuf {
        if self.is_root() { root.to_owned() } else { root.join(OsStr::from_bytes(&self.0)) }
    }
}

/// An entry to create, without its data.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Entry {
    pub(super) path: RelativePath,
    pub(super) node: Node,
    /// The first name of the file, if this is a further hard link.
    pub(super) link_to: Option<RelativePath>,
    /// Always 0. A node of release 0.5 requires the field.
    pub(super) hole_bytes: u64,
}

/// A chunk to write.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Write {
    pub(super) path: RelativePath,
    pub(super) offset: u64,
    pub(super) id: Id,
    /// The chunk's length in the batch.
    pub(super) length: usize,
    pub(super) uncompressed_length: Option<u32>,
    /// The attributes, if the chunk is a whole file that has no [`Entry`].
    pub(super) file: Option<Node>,
    /// The chunk's position in the whole restore.
    #[serde(default)]
    pub(crate) number: u64,
}

impl Write {
    pub(crate) fn size(&self) -> u64 {
        self.uncompressed_length.map_or(self.length as u64, u64::from)
    }

    /// Returns whether `next` continues the same file.
    pub(super) fn precedes(&self, next: &Self) -> bool {
        self.path == next.path && self.offset.checked_add(self.size()) == Some(next.offset)
    }
}

/// The receiver of a restore.
pub(crate) trait Target: Sync {
    /// Creates an entry. Calls come one at a time, a directory before its entries.
    fn create(&self, entry: Entry) -> Result<(), Error>;
    /// Has the target write the chunks of a batch that it already has, and returns their numbers.
    fn offer(&self, _writes: &mut dyn Iterator<Item = Write>) -> Result<Vec<u64>, Error> {
        Ok(Vec::new())
    }
    /// Writes a batch of concatenated chunks. Calls come concurrently and in any order.
    fn write(&self, writes: Vec<Write>, chunks: Bytes) -> Result<(), Error>;
    /// Returns whether the target replaces data that may have most of the chunks.
    fn has_base(&self) -> bool {
        false
    }
}

/// Restores to a local path.
pub(crate) struct Extractor<'a> {
    root: &'a Path,
    /// The root, once it has been created.
    tree: OnceLock<fs_tree::Target>,
    /// The number of bytes to leave free.
    headroom: u64,
    pub(super) progress: &'a Progress,
    /// The entries that still need their attributes or their link, each as JSON followed by its offset.
    unfinished: Mutex<Log>,
    checkpoint: Option<Checkpoint<'a>>,
    /// The number of chunks to skip, if an earlier attempt has written some of the same entries.
    pub(crate) resumed: Option<u64>,
}

impl<'a> Extractor<'a> {
    pub(crate) fn new(
        root: &'a Path,
        headroom: u64,
        progress_file: Option<&'a Path>,
        progress: &'a Progress,
    ) -> Self {
        let (checkpoint, resumed) = progress_file.map(|file| Checkpoint::open(file, root)).unzip();
        let unfinished = Mutex::new(Log::new(root.parent().unwrap_or(root)));
        Self {
            root,
            tree: OnceLock::new(),
            headroom,
            progress,
            unfinished,
            checkpoint,
            resumed: resumed.flatten(),
        }
    }

    /// Completes the restore if everything was `written`. The progress file remains only after an interruption.
    pub(crate) fn finish(&self, written: Result<(), Error>) -> Result<(), Error> {
        let result = written.and_then(|()| self.finish_entries());
        if !matches!(result, Err(Error::Node(_) | Error::Cancelled | Error::Unavailable { .. })) {
            self.checkpoint
                .iter()
                .try_for_each(Checkpoint::remove)
                .map_err(Error::file("write", self.root))?;
        }
        result
    }

    /// Creates the hard links and sets the attributes. A directory comes after its entries, which change its times.
    fn finish_entries(&self) -> Result<(), Error> {
        let unfinished = self.unfinished.lock();
        let mut start = unfinished.size();
        while let Some(end) = start.checked_sub(8) {
            start = u64::from_ne_bytes(field(&unfinished.read(end..start)?, 0));
            let entry: Entry = serde_json::from_slice(&unfinished.read(start..end)?).map_err(Error::node)?;
            let finished = self.tree().and_then(|tree| match &entry.link_to {
                Some(first) => {
                    self.create_entry(&entry.path.0, &EntryKind::HardLink(first.0.clone())).map(drop)
                }
                None => set_metadata(&tree.handle(&entry.path.0)?, &to_meta(&entry.node)?),
            });
            finished.map_err(Error::file("write", &entry.path.below(self.root)))?;
        }
        Ok(())
    }

    fn create_entry(&self, path: &[u8], kind: &EntryKind) -> io::Result<Option<File>> {
        let tree = self.tree()?;
        match tree.create(path, kind) {
            Err(error) if self.resumed.is_some() && error.kind() == io::ErrorKind::AlreadyExists => {
                match kind {
                    EntryKind::Directory(_) if tree.handle(path)?.metadata()?.is_dir() => Ok(None),
                    EntryKind::File(size) => {
                        tree.open_file(path).and_then(|file| file.set_len(*size).map(|()| Some(file)))
                    }
                    _ => tree.remove(path).and_then(|()| tree.create(path, kind)),
                }
            }
            created => created,
        }
    }

    pub(super) fn tree(&self) -> io::Result<&fs_tree::Target> {
        self.tree.get().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Creates the root, unless it exists. The image of a block volume may be larger than the backup.
    fn create_root(&self, node: &Node) -> io::Result<()> {
        match node.kind {
            Kind::Dir if self.root.is_dir() => {}
            Kind::Dir => fs::create_dir(self.root)?,
            Kind::File => {
                let file = File::options().create(true).append(true).mode(0o600).open(self.root)?;
                file.set_len(file.metadata()?.len().max(node.size))?;
            }
            _ => return Err(io::Error::other("the backup has neither a directory nor a file for it")),
        }
        self.tree.set(fs_tree::Target::open(self.root)?).map_err(|_| io::ErrorKind::AlreadyExists.into())
    }

    pub(super) fn write_error(&self, write: &Write) -> impl FnOnce(io::Error) -> Error {
        |error| Error::file("write", &write.path.below(self.root))(error)
    }

    pub(super) fn check_space(&self) -> Result<(), Error> {
        if statvfs(self.root).is_ok_and(|stat| stat.f_bavail * stat.f_frsize < self.headroom) {
            return Err(Error::file("write", self.root)(Errno::NOSPC.into()));
        }
        Ok(())
    }

    /// Adds written chunks to the checkpoint.
    pub(super) fn record<'w>(&self, writes: impl Iterator<Item = &'w Write>) -> Result<(), Error> {
        let Some(checkpoint) = &self.checkpoint else { return Ok(()) };
        let chunks = writes.map(|write| (write.number, write.size())).collect();
        checkpoint.add(chunks).map_err(Error::file("sync", self.root))
    }

    /// A backup does not record holes, so every block of zeros becomes one.
    pub(super) fn write_chunk(&self, write: &Write, bytes: &[u8]) -> io::Result<()> {
        let tree = self.tree()?;
        let path = &write.path.0;
        if let Some(node) = &write.file {
            let file = self
                .create_entry(path, &EntryKind::File(node.size))?
                .expect("a regular file is returned open");
            write_sparse(&file, bytes, 0, 0)?;
            return set_metadata(&file, &to_meta(node)?);
        }
        let file = tree.open_file(path)?;
        // A file may have a clone of other data in this place. An image never has, and stays allocated.
        let zeros_from = if write.path.is_root() { 0 } else { u64::MAX };
        write_sparse(&file, bytes, write.offset, zeros_from)?;
        // This hint starts the writeback, which then overlaps with the restore instead of following it.
        let _ = fadvise(&file, write.offset, NonZeroU64::new(bytes.len() as u64), Advice::DontNeed);
        Ok(())
    }
}

impl Target for Extractor<'_> {
    fn create(&self, entry: Entry) -> Result<(), Error> {
        let path = entry.path.below(self.root);
        let created = match entry.link_to {
            Some(_) => Ok(()),
            None if entry.path.is_root() => self.create_root(&entry.node),
            None => self.create_entry(&entry.path.0, &to_kind(&entry.node)).map(drop),
        };
        created.map_err(Error::file("create", &path))?;
        let mut unfinished = self.unfinished.lock();
        let start = unfinished.size();
        unfinished.push(&serde_json::to_vec(&entry).map_err(Error::node)?);
        unfinished.push(&start.to_ne_bytes());
        Ok(())
    }

    fn write(&self, writes: Vec<Write>, mut chunks: Bytes) -> Result<(), Error> {
        self.check_space()?;
        // Adjacent chunks are written together, because each write starts its own writeback.
        for run in writes.chunk_by(Write::precedes) {
            let path = run[0].path.below(self.root);
            let mut plain = Vec::new();
            for write in run {
                let bytes = chunks.split_to(write.length.min(chunks.len()));
                let chunk =
                    Encoded { bytes, uncompressed_length: write.uncompressed_length }.decode(&write.id);
                plain.extend_from_slice(
                    &chunk.map_err(io::Error::other).map_err(Error::file("restore", &path))?,
                );
            }
            self.write_chunk(&run[0], &plain).map_err(Error::file("write", &path))?;
            self.progress.add_done(plain.len() as u64);
        }
        self.record(writes.iter())
    }
}

//! Writes restored files to disk.
//!
//! Names come from nodes that are not trusted. Every entry is created exclusively, and only then written to or
//! descended into, so a symbolic link in a backup cannot redirect a write.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use bytes::Bytes;
use rustix::fs::{Advice, fadvise, statvfs};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::format::base64_bytes;
use crate::format::blob::Encoded;
use crate::format::id::Id;
use crate::format::tree::{Kind, Node};
use crate::transfer::Progress;
use crate::{attributes, locked};

/// The block size for skipping zeros when writing sparse files.
const SPARSE_BLOCK_BYTES: usize = 64 << 10;

/// A path relative to the root of a restore. It need not be UTF-8.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RelativePath(#[serde(with = "base64_bytes")] Vec<u8>);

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
    /// The number of zero bytes for which no write follows.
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
}

/// The receiver of a restore.
pub(crate) trait Target: Sync {
    /// Creates an entry. Calls come one at a time, a directory before its entries.
    fn create(&self, entry: Entry) -> Result<(), Error>;
    /// Writes a batch of concatenated chunks. Calls come concurrently and in any order.
    fn write(&self, writes: Vec<Write>, chunks: Bytes) -> Result<(), Error>;
}

/// Restores to a local path.
pub(crate) struct Extractor<'a> {
    root: &'a Path,
    /// The number of bytes to leave free.
    headroom: u64,
    progress: &'a Progress,
    /// The entries that still need their attributes or their link.
    unfinished: Mutex<Vec<Entry>>,
}

impl<'a> Extractor<'a> {
    pub(crate) fn new(root: &'a Path, headroom: u64, progress: &'a Progress) -> Self {
        Self { root, headroom, progress, unfinished: Mutex::default() }
    }

    /// Creates the hard links and sets the attributes. A directory comes after its entries, which change its times.
    pub(crate) fn finish(self) -> Result<(), Error> {
        locked(&self.unfinished).iter().rev().try_for_each(|entry| {
            let path = entry.path.below(self.root);
            match &entry.link_to {
                Some(first) => {
                    fs::hard_link(first.below(self.root), &path).map_err(Error::file("link", &path))
                }
                None => attributes::write(&path, &entry.node)
                    .map_err(Error::file("write the attributes of", &path)),
            }
        })
    }
}

impl Target for Extractor<'_> {
    fn create(&self, entry: Entry) -> Result<(), Error> {
        let (path, is_root) = (entry.path.below(self.root), entry.path.is_root());
        let created = match entry.node.kind {
            _ if entry.link_to.is_some() => Ok(()),
            Kind::Dir if is_root && path.is_dir() => Ok(()),
            Kind::Dir => fs::create_dir(&path),
            Kind::File => create_file(&path, is_root).and_then(|file| {
                if file.metadata()?.len() < entry.node.size { file.set_len(entry.node.size) } else { Ok(()) }
            }),
            _ => attributes::create_special(&path, &entry.node),
        };
        created.map_err(Error::file("create", &path))?;
        self.progress.add_done(entry.hole_bytes);
        locked(&self.unfinished).push(entry);
        Ok(())
    }

    fn write(&self, writes: Vec<Write>, mut chunks: Bytes) -> Result<(), Error> {
        if statvfs(self.root).is_ok_and(|stat| stat.f_bavail * stat.f_frsize < self.headroom) {
            return Err(Error::file("write", self.root)(Errno::NOSPC.into()));
        }
        for write in writes {
            let path = write.path.below(self.root);
            let bytes = chunks.split_to(write.length.min(chunks.len()));
            let plain = Encoded { bytes, uncompressed_length: write.uncompressed_length }.decode(&write.id);
            let plain = plain.map_err(io::Error::other).map_err(Error::file("restore", &path))?;
            write_chunk(&path, &write, &plain).map_err(Error::file("write", &path))?;
            self.progress.add_done(plain.len() as u64);
        }
        Ok(())
    }
}

fn create_file(path: &Path, may_exist: bool) -> io::Result<File> {
    File::options().create(true).truncate(false).create_new(!may_exist).write(true).mode(0o600).open(path)
}

fn write_chunk(path: &Path, write: &Write, bytes: &[u8]) -> io::Result<()> {
    if let Some(node) = &write.file {
        let file = create_file(path, false)?;
        if write_sparse(&file, bytes, 0)? < bytes.len() {
            file.set_len(node.size)?;
        }
        return attributes::write(path, node);
    }
    let file = File::options().write(true).open(path)?;
    write_sparse(&file, bytes, write.offset)?;
    // This hint starts the writeback, which then overlaps with the restore instead of following it.
    let _ = fadvise(&file, write.offset, NonZeroU64::new(bytes.len() as u64), Advice::DontNeed);
    Ok(())
}

/// Writes only the non-zero blocks, leaving holes in a new file and the existing zeros in a disk image. Returns the
/// number of bytes written.
fn write_sparse(file: &File, bytes: &[u8], offset: u64) -> io::Result<usize> {
    let (mut start, mut written) = (0, 0);
    while start < bytes.len() {
        let data = bytes[start..].chunks(SPARSE_BLOCK_BYTES).take_while(|block| !blocks::is_zero(block));
        let length: usize = data.map(<[u8]>::len).sum();
        file.write_all_at(&bytes[start..start + length], offset + start as u64)?;
        written += length;
        start += length + SPARSE_BLOCK_BYTES;
    }
    Ok(written)
}

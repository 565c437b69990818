//! Reads the input of a backup while it is being stored.

use std::any::Any;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use blocks::chunker::{Chunker, MAX_CHUNK_BYTES};

use crate::attributes;
use crate::error::Error;
use crate::format::id::Id;
use crate::format::pack;
use crate::format::tree::{self, Kind, Node};
use crate::packer::{BlobQueue, PendingId};

/// A file or directory tree to back up. Parts must be supplied in path order.
pub struct Part {
    /// The absolute path within the backup. Parent directories are implied.
    pub path: PathBuf,
    /// The source of the data.
    pub content: Content,
    /// A guard that is dropped after this part is read and before the next is requested.
    pub hold: Option<ReadGuard>,
}

/// A resource that must stay alive while a part is read.
pub(crate) type ReadGuard = Arc<dyn Any + Send + Sync>;

/// The data source of a part.
#[derive(Clone, Debug)]
pub enum Content {
    /// A file with these bytes.
    Bytes(Vec<u8>),
    /// The file or directory tree at this host path.
    Disk(PathBuf),
}

/// Counts of the files, directories and bytes read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) files: u64,
    pub(crate) dirs: u64,
    pub(crate) bytes: u64,
}

/// Walks files in name order and submits their chunks.
pub(crate) struct Reader<'p> {
    blobs: &'p BlobQueue<'p>,
    chunker: &'p Chunker,
    /// The stack of open directories, outermost first.
    dirs: Vec<OpenDir>,
    totals: Totals,
}

struct OpenDir {
    name: OsString,
    node: Node,
    /// The directory's path on the host.
    source: PathBuf,
    /// The entries that have not been read yet.
    remaining: std::vec::IntoIter<OsString>,
    /// The finished entries, each with its data blobs or its tree blob.
    nodes: Vec<(Node, Vec<PendingId>)>,
}

impl OpenDir {
    /// Creates a parent directory that is only implied by the paths of parts.
    fn implicit(name: &OsStr) -> Self {
        let mut node = Node::new(name, Kind::Dir);
        node.mode = Some(0o755);
        let (source, remaining) = (PathBuf::new(), Vec::new().into_iter());
        Self { name: name.to_owned(), node, source, remaining, nodes: Vec::new() }
    }
}

impl<'p> Reader<'p> {
    pub(crate) fn new(blobs: &'p BlobQueue<'p>, chunker: &'p Chunker) -> Self {
        Self { blobs, chunker, dirs: vec![OpenDir::implicit(OsStr::new(""))], totals: Totals::default() }
    }

    /// Reads a part.
    pub(crate) fn add(&mut self, part: Part) -> Result<(), Error> {
        let names = part.path.components().filter_map(|component| match component {
            Component::Normal(name) => Some(name),
            _ => None,
        });
        let mut parents: Vec<&OsStr> = names.collect();
        let name = parents.pop().unwrap_or_default();
        let open = self.dirs.iter().skip(1).zip(&parents);
        let open = 1 + open.take_while(|(dir, name)| dir.name == **name).count();
        self.close_dirs(open)?;
        self.dirs.extend(parents[open - 1..].iter().map(|name| OpenDir::implicit(name)));
        match part.content {
            Content::Bytes(bytes) => {
                let mut node = Node::new(name, Kind::File);
                (node.mode, node.links) = (Some(0o600), 1);
                self.store_file(node, &*bytes, bytes.len() as u64, &part.path)
            }
            Content::Disk(source) => {
                let parents = self.dirs.len();
                self.enter(name, source)?;
                while self.dirs.len() > parents {
                    let dir =
                        self.dirs.last_mut().and_then(|last| Some((last.remaining.next()?, &last.source)));
                    match dir {
                        Some((name, source)) => {
                            let source = source.join(&name);
                            self.enter(&name, source)?;
                        }
                        None => self.close_dirs(self.dirs.len() - 1)?,
                    }
                }
                Ok(())
            }
        }
    }

    /// Stores the root tree and returns its ID and the totals.
    pub(crate) fn finish(mut self) -> Result<(Id, Totals), Error> {
        self.close_dirs(1)?;
        let root = self.dirs.pop().map(|root| root.nodes).unwrap_or_default();
        Ok((*self.store_tree(root)?.wait(), self.totals))
    }

    /// Finishes open directories until `depth` remain.
    fn close_dirs(&mut self, depth: usize) -> Result<(), Error> {
        while self.dirs.len() > depth
            && let Some(OpenDir { node, nodes, .. }) = self.dirs.pop()
        {
            let blob = self.store_tree(nodes)?;
            self.totals.dirs += 1;
            self.push_node(node, vec![blob]);
        }
        Ok(())
    }

    fn store_tree(&self, nodes: Vec<(Node, Vec<PendingId>)>) -> Result<PendingId, Error> {
        let resolved = nodes.into_iter().map(|(mut node, blobs)| {
            let mut ids = blobs.iter().map(|blob| *blob.wait());
            match node.kind {
                Kind::Dir => node.subtree = ids.next(),
                Kind::File => node.content = Some(ids.collect()),
                _ => {}
            }
            node
        });
        let bytes = tree::write(resolved.collect()).map_err(|error| Error::Source(error.to_string()))?;
        self.blobs.submit(pack::Kind::Tree, bytes)
    }

    fn push_node(&mut self, node: Node, blobs: Vec<PendingId>) {
        // The root directory stays open until the end, so the stack is never empty.
        if let Some(dir) = self.dirs.last_mut() {
            dir.nodes.push((node, blobs));
        }
    }

    fn enter(&mut self, name: &OsStr, source: PathBuf) -> Result<(), Error> {
        let node = attributes::read(&source, name).map_err(Error::file("read", &source))?;
        match node.kind {
            Kind::Dir => {
                let remaining = fs::read_dir(&source)
                    .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
                let mut remaining: Vec<OsString> = remaining.map_err(Error::file("read", &source))?;
                remaining.sort_unstable();
                let (name, remaining) = (name.to_owned(), remaining.into_iter());
                self.dirs.push(OpenDir { name, node, source, remaining, nodes: Vec::new() });
                Ok(())
            }
            Kind::File => {
                let file = File::open(&source).map_err(Error::file("read", &source))?;
                let size = node.size;
                self.store_file(node, file, size, &source)
            }
            _ => {
                self.push_node(node, Vec::new());
                Ok(())
            }
        }
    }

    /// Chunks and stores a file. `size` is only a hint, since the file may have changed.
    fn store_file(
        &mut self,
        mut node: Node,
        mut file: impl Read,
        size: u64,
        source: &Path,
    ) -> Result<(), Error> {
        let (mut chunk_ids, mut buffer) = (Vec::new(), Vec::new());
        node.size = 0;
        loop {
            let to_read = MAX_CHUNK_BYTES - buffer.len();
            // Reserve one extra byte to detect EOF.
            let expected = size.saturating_sub(node.size).saturating_add(1);
            buffer.reserve(usize::try_from(expected).unwrap_or(to_read).min(to_read));
            let read = file.by_ref().take(to_read as u64).read_to_end(&mut buffer);
            let read = read.map_err(Error::file("read", source))?;
            node.size += read as u64;
            let is_eof = read < to_read;
            let mut offset = 0;
            while let Some(length) = self.chunker.next_chunk_len(&buffer[offset..], is_eof) {
                chunk_ids
                    .push(self.blobs.submit(pack::Kind::Data, buffer[offset..offset + length].to_vec())?);
                offset += length;
            }
            buffer.drain(..offset);
            if is_eof {
                break;
            }
        }
        self.totals.files += 1;
        self.totals.bytes += node.size;
        self.push_node(node, chunk_ids);
        Ok(())
    }
}

//! The leader's side of a capture on one node.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use blocks::chunker::MAX_CHUNK_BYTES;
use serde_json::Value;

use super::connection::{Connection, MAX_FIELD_BYTES};
use super::message::{Outcome, Reply, Request, Source, Step};
use crate::capture::{Captured, Excluded};
use crate::error::Error;
use crate::format::blob::Encoded;
use crate::format::id::Id;
use crate::format::pack::Kind;
use crate::format::tree::{self, Node};
use crate::parent::ParentBatch;
use crate::scratch::BlobSet;
use crate::writer::Writer;

/// A capture of several sources on one node. Call `copy_live` at least once, `copy_frozen` while the writers are
/// frozen, and `finish`. To discard a freeze, repeat the first two.
///
/// Every call fails with [`Error::Node`] if the node or the connection fails, and with another error if the repository
/// does. A failure of a single source is reported by `finish`.
pub struct Session {
    writer: Arc<Writer>,
    connection: Connection,
    /// Whether the node runs in this process, so that its blobs need no second check.
    is_trusted: bool,
    /// Nodes choose the paths of images, so a later backup at those paths may be another node's.
    may_resume: bool,
    /// The path of each source in the backup.
    paths: Vec<PathBuf>,
    /// The blobs that the node may refer to.
    accessible: BlobSet,
}

/// The stored data of a source, which is not part of the backup yet.
#[derive(Debug)]
pub struct CapturedTree {
    tree: Box<Captured>,
    /// The node's record of the volume.
    pub spec: Option<Value>,
    /// The outcome of excluding paths, if the node has tried that.
    pub excluded: Option<Excluded>,
}

impl CapturedTree {
    /// Returns whether the source was a directory, as opposed to a file or a device.
    pub fn is_dir(&self) -> bool {
        self.tree.node.is_dir()
    }

    /// Returns the bytes in all its files, without holes.
    pub fn size(&self) -> u64 {
        self.tree.totals.bytes
    }

    /// Returns whether the source had no regular files.
    pub fn is_blank(&self) -> bool {
        self.is_dir() && self.tree.totals.files == 0
    }

    /// Adds the data to the backup that it was captured for.
    ///
    /// # Errors
    ///
    /// Fails if the path is taken.
    pub fn add_to(self, writer: &Writer, path: &Path) -> Result<(), Error> {
        writer.insert(path, *self.tree)
    }
}

impl Session {
    /// Starts a capture. Each source comes with the path below which earlier backups have its data.
    pub fn start(
        writer: Arc<Writer>,
        connection: Connection,
        is_trusted: bool,
        sources: &[(Source, PathBuf)],
    ) -> Result<Self, Error> {
        Self::start_excluding(writer, connection, is_trusted, sources, Vec::new())
    }

    /// Like [`Session::start`], with the paths to leave out of each source.
    pub fn start_excluding(
        writer: Arc<Writer>,
        connection: Connection,
        is_trusted: bool,
        sources: &[(Source, PathBuf)],
        excluded_paths: Vec<Vec<String>>,
    ) -> Result<Self, Error> {
        // restic restores files with the same device and inode as hard links, also across volumes.
        let device_id = Id::of_path;
        let request = Request::Capture {
            polynomial: writer.repository.chunker.polynomial(),
            has_layouts: true,
            excluded_paths,
            sources: sources.iter().map(|(source, path)| (source.clone(), device_id(path))).collect(),
        };
        connection.send(&request, &[])?;
        let mut accessible = BlobSet::new(writer.packer.files.scratch_dir());
        for (source, (_, path)) in sources.iter().enumerate() {
            let mut send = |batch: ParentBatch| {
                batch.blobs().try_for_each(|(kind, id)| accessible.insert(kind, &id).map(drop))?;
                connection.queue(&Request::Parent { source, batch }, &[])
            };
            writer.parents.walk(&writer.packer, path, device_id(path), &mut send)?;
            for file in writer.journal.read(path) {
                let mut batch = ParentBatch::default();
                batch.add_file(file, &writer.packer)?;
                send(batch)?;
            }
        }
        let paths = sources.iter().map(|(_, path)| path.clone()).collect();
        let may_resume = !sources.iter().any(|(source, _)| matches!(source, Source::Image(_)));
        Ok(Self { writer, connection, is_trusted, may_resume, paths, accessible })
    }

    /// Copies the changes while the writers run. Returns their size in bytes.
    pub fn copy_live(&mut self) -> Result<u64, Error> {
        let changed = |outcome| if let Ok(Outcome::Changed(bytes)) = outcome { bytes } else { 0 };
        Ok(self.step(Step::Live)?.into_iter().map(changed).fold(0, u64::saturating_add))
    }

    /// Stages the last changes. If it `may_postpone`, returns `false` when another live pass would shorten the freeze.
    pub fn copy_frozen(&mut self, may_postpone: bool) -> Result<bool, Error> {
        let outcomes = self.step(Step::Frozen { may_postpone })?;
        Ok(!outcomes.iter().any(|outcome| matches!(outcome, Ok(Outcome::Postponed))))
    }

    /// Stores the staged changes. Returns the data of each source, or the reason why it could not be read.
    pub fn finish(&mut self) -> Result<Vec<Result<CapturedTree, String>>, Error> {
        let results =
            self.step(Step::Finish)?.into_iter().zip(&self.paths).map(|(outcome, path)| match outcome {
                Ok(Outcome::Finished { tree, spec, excluded })
                    if matches!(tree.node.kind, tree::Kind::Dir | tree::Kind::File)
                        && self.is_complete(&tree.node)? =>
                {
                    self.writer.journal.complete(path);
                    Ok(Ok(CapturedTree { tree, spec, excluded }))
                }
                Ok(_) => Err(invalid_tree()),
                Err(reason) => Ok(Err(reason)),
            });
        results.collect()
    }

    fn step(&mut self, step: Step) -> Result<Vec<Result<Outcome, String>>, Error> {
        self.connection.send(&Request::Step(step), &[])?;
        loop {
            match self.connection.receive_reply()? {
                (Reply::Progress(progress), _) => self.writer.transfer().progress.add(&progress),
                (Reply::Blob { kind, id, uncompressed_length }, bytes) => {
                    let blob = Encoded { bytes, uncompressed_length };
                    if !self.is_trusted {
                        self.check(kind, &id, &blob)?;
                    }
                    let _running = self.writer.captures.read();
                    self.writer.packer.add(kind, id, blob)?;
                    self.accessible.insert(kind, &id)?;
                }
                (Reply::Stored { source, file }, _) if source < self.paths.len() => {
                    // This is no error otherwise, because another thread of the node may still be sending a chunk.
                    if self.may_resume && self.are_accessible(Kind::Data, &file.content)? {
                        self.writer.journal.append(&self.paths[source], &file);
                    }
                }
                (Reply::Stepped(outcomes), _) if outcomes.len() == self.paths.len() => return Ok(outcomes),
                _ => return Err(Error::unexpected_message()),
            }
        }
    }

    /// Checks a blob. Through deduplication, one with a wrong ID would damage the volumes of other nodes.
    fn check(&self, kind: Kind, id: &Id, blob: &Encoded) -> Result<(), Error> {
        let limit = if kind == Kind::Data { MAX_CHUNK_BYTES as u64 } else { MAX_FIELD_BYTES.into() };
        if !(1..=limit).contains(&blob.size()) {
            return Err(Error::node("a chunk or a directory listing exceeds the size limit"));
        }
        let plain = blob.decode(id).map_err(Error::node)?;
        if kind == Kind::Tree {
            let nodes = tree::read(&plain).map_err(Error::node)?;
            let mut is_valid = nodes.iter().map(Node::name).is_sorted_by(|a, b| a < b);
            for node in &nodes {
                is_valid &= self.is_complete(node)?;
            }
            if !is_valid {
                return Err(invalid_tree());
            }
        }
        Ok(())
    }

    /// Returns whether an entry has the references that its type needs, and only to accessible blobs.
    fn is_complete(&self, node: &Node) -> Result<bool, Error> {
        Ok(node.subtree.is_some() == node.is_dir()
            && node.content.is_some() == (node.kind == tree::Kind::File)
            && self.are_accessible(Kind::Tree, node.subtree.as_slice())?
            && self.are_accessible(Kind::Data, node.content.as_deref().unwrap_or_default())?)
    }

    fn are_accessible(&self, kind: Kind, ids: &[Id]) -> Result<bool, Error> {
        ids.iter().try_fold(true, |all, id| Ok(all && self.accessible.contains(kind, id)?))
    }
}

fn invalid_tree() -> Error {
    Error::node("the node sent an invalid directory listing")
}

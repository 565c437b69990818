//! Passes a restore to a builder, which stores only what a snapshot on its node lacks.

use std::io;
use std::path::Path;

use bytes::Bytes;
use fs_tree::TreeBuilder;
use fs_tree::entry::EntryKind;

use super::{Entry, Target, Write};
use crate::attributes::{to_kind, to_meta};
use crate::error::Error;
use crate::format::blob::Encoded;
use crate::format::id::Id;
use crate::format::tree::Node;

/// A target that must be offered every chunk before it is written.
pub(crate) struct Building<'a>(pub(crate) &'a dyn TreeBuilder);

fn to_entry(path: &[u8], node: &Node, kind: EntryKind) -> io::Result<fs_tree::entry::Entry> {
    Ok(fs_tree::entry::Entry { path: path.to_vec(), meta: to_meta(node)?, kind })
}

impl Building<'_> {
    /// Has the builder take the chunks that its node has at the same place, and returns their numbers.
    pub(crate) fn reuse(&self, writes: &[Write]) -> Result<Vec<u64>, Error> {
        let files = writes
            .iter()
            .filter_map(|write| write.file.as_ref().map(|node| to_entry(&write.path.0, node, to_kind(node))));
        files.collect::<io::Result<_>>().and_then(|files| self.0.add(files)).map_err(Error::node)?;
        let parts = writes.iter().map(|write| (&write.path.0[..], write.offset..write.offset + write.size()));
        let is_wanted = |index: usize, data: &[u8]| Id::digest(data) == writes[index].id;
        let reused = self.0.reuse(&Vec::from_iter(parts), &is_wanted).map_err(Error::node)?;
        Ok(writes
            .iter()
            .zip(reused)
            .filter(|(_, is_reused)| *is_reused)
            .map(|(write, _)| write.number)
            .collect())
    }
}

impl Target for Building<'_> {
    fn create(&self, Entry { path, node, link_to, .. }: Entry) -> Result<(), Error> {
        let kind = link_to.map_or_else(|| to_kind(&node), |first| EntryKind::HardLink(first.0));
        to_entry(&path.0, &node, kind).and_then(|entry| self.0.add(vec![entry])).map_err(Error::node)
    }

    fn write(&self, writes: Vec<Write>, mut chunks: Bytes) -> Result<(), Error> {
        for Write { path, offset, id, length, uncompressed_length, .. } in writes {
            let bytes = chunks.split_to(length.min(chunks.len()));
            let plain = Encoded { bytes, uncompressed_length }.decode(&id).map_err(io::Error::other);
            let written = plain.and_then(|plain| self.0.write(&path.0, offset, &plain));
            written.map_err(Error::file("restore", &path.below(Path::new("/"))))?;
        }
        Ok(())
    }
}

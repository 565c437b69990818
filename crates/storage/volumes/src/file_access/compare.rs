//! Compares received entries with those in the volume, which pods may be changing.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use fs_tree::{OpenFile, SEGMENT_BYTES, Target};
use node_rpc::files::node::Source;
use node_rpc::files::{Difference, Entry, Failure, Kind, Message, Outcome};

use super::entries::{SETGID, SETUID, describe, failed, find};
use super::read_ahead::ReadAhead;
use super::stage::unexpected;
use super::usage::Usage;
use crate::Volumes;

/// The next bytes of a received file.
pub(super) enum Content {
    Data(Vec<u8>),
    Hole(u64),
}

impl Content {
    pub(super) fn len(&self) -> u64 {
        match self {
            Self::Data(data) => data.len() as u64,
            Self::Hole(length) => *length,
        }
    }
}

/// Identifies the first segments of a file, so that a second read can be verified.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Prefix {
    pub(super) length: u64,
    fingerprint: u64,
}

impl Prefix {
    /// Appends a segment.
    pub(super) fn add(&mut self, segment: &[u8]) {
        if !segment.is_empty() {
            self.length += segment.len() as u64;
            self.fingerprint = blocks::hash::fingerprint(self.fingerprint, segment);
        }
    }

    /// Reads the segment that follows.
    pub(super) fn read_next(&self, file: &OpenFile) -> Result<Vec<u8>, fs_tree::Error> {
        let mut segment = vec![0; (file.size - self.length).min(SEGMENT_BYTES as u64) as usize];
        file.read_at(&mut segment, self.length).map(|()| segment)
    }
}

/// Compares a file in the volume with received content, from its start on.
#[derive(Default)]
pub(super) struct Comparison {
    /// The length of the content that has matched.
    matched: u64,
    /// The segments before the current one.
    passed: Prefix,
    segment: Vec<u8>,
}

impl Comparison {
    /// Returns whether the file continues with `content`. A file that cannot be read differs.
    pub(super) fn matches(&mut self, file: &OpenFile, content: &Content) -> bool {
        if content.len() > file.size - self.matched {
            return false;
        }
        let mut done = 0;
        while done < content.len() {
            let offset = self.matched + done;
            if offset == self.passed.length + self.segment.len() as u64 {
                self.passed.add(&std::mem::take(&mut self.segment));
                let Ok(segment) = self.passed.read_next(file) else { return false };
                self.segment = segment;
            }
            let rest = &self.segment[(offset - self.passed.length) as usize..];
            let own = &rest[..(content.len() - done).min(rest.len() as u64) as usize];
            let is_same = match content {
                Content::Data(data) => data[done as usize..].starts_with(own),
                Content::Hole(_) => blocks::is_zero(own),
            };
            if !is_same {
                return false;
            }
            done += own.len() as u64;
        }
        self.matched += done;
        true
    }

    /// Returns the whole segments that have matched, and the bytes after them that have matched too.
    pub(super) fn into_matched(mut self) -> (Prefix, Vec<u8>) {
        self.segment.truncate(self.matched.saturating_sub(self.passed.length) as usize);
        (self.passed, self.segment)
    }
}

/// Opens a regular file of the volume.
pub(super) fn open_live(root: &Target, path: &[u8]) -> io::Result<(OpenFile, Metadata)> {
    let file = root.open_to_read(path)?;
    let metadata = file.metadata()?;
    Ok((OpenFile { file, path: PathBuf::new(), size: metadata.len() }, metadata))
}

/// Returns the metadata of the volume's entry, unless it is missing or has another type, size, owner or mode.
pub(super) fn find_alike(root: &Target, entry: &Entry) -> Result<Option<Metadata>, Failure> {
    let Some((handle, metadata)) = find(root, &entry.path)? else { return Ok(None) };
    if let Kind::HardLink(first) = &entry.kind {
        let is_linked = find(root, first)?.is_some_and(|(_, first)| first.ino() == metadata.ino());
        return Ok(is_linked.then_some(metadata));
    }
    let own = describe(&entry.path, &handle, &metadata)?;
    // Linux has no mode for a symbolic link, but macOS does.
    let has_mode = metadata.is_symlink() || (own.mode ^ entry.mode) & !(SETUID | SETGID) == 0;
    let is_alike = own.kind == entry.kind && (own.user, own.group) == (entry.user, entry.group) && has_mode;
    Ok(is_alike.then_some(metadata))
}

impl Volumes {
    /// Receives a tree up to the first file whose content differs from that in the volume, or up to its `Done`.
    ///
    /// # Errors
    ///
    /// Fails if the tree is malformed or incomplete, the volume is missing, or on an I/O error.
    pub fn compare_files(&self, volume: &str, source: Source<'_>) -> Result<Outcome, Failure> {
        let data = self.path(volume)?;
        let root = Target::open(&data)?;
        let usage = Usage::read(&data)?;
        let outcome = |difference| Ok(Outcome { difference, ..Outcome::default() });
        let mut source = ReadAhead::new(source, Target::open(&data)?);
        let mut current = None;
        loop {
            let content = match source.receive()? {
                Message::Entry(entry) => {
                    current = None;
                    if matches!(entry.kind, Kind::File(_)) && !usage.is_mount_point(&entry.path) {
                        let (file, _) = open_live(&root, &entry.path).map_err(failed("read", &entry.path))?;
                        current = Some((file, Comparison::default()));
                    }
                    continue;
                }
                Message::Data(data) => Content::Data(data),
                Message::Hole(length) => Content::Hole(length),
                Message::Done(result) => return result.and(outcome(Difference::None)),
                _ => return Err(unexpected(b"")),
            };
            if current.as_mut().is_some_and(|(file, comparison)| !comparison.matches(file, &content)) {
                return outcome(Difference::Found);
            }
        }
    }
}

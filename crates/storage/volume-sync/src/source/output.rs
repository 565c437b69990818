//! Packs the records of a pass into frames, for the leader or, during a capture, for a local spool.

use std::io;
use std::sync::Mutex;

use apimachinery::size::format_bytes;
use fs_tree::entry::{Entry, display_path, parent};
use fs_tree::{Fingerprints, OpenFile, Stage, Staged, threads};
use move_agent::change::{Format, write_end_of_file, write_entry};

use crate::index::Index;
use crate::protocol::{FRAME_BYTES, MAX_FRAME_BYTES, Message, Usage};
use crate::serve::Leader;
use crate::{Error, lock};

const MAX_LIVE_THREADS: usize = 4;
const MAX_CAPTURE_THREADS: usize = 8;
/// A smaller file is read by one thread.
const PARALLEL_FILE_BYTES: u64 = 2 << 20;
/// A capture reflinks a file of this size, if the file system can, and reads it after the freeze.
const REFLINK_FILE_BYTES: u64 = 32 << 20;
/// Each reflink holds a descriptor.
const MAX_REFLINKS: usize = 256;
/// An entry with its path and link target must fit in a frame that is almost full.
const MAX_XATTR_BYTES: usize = MAX_FRAME_BYTES - FRAME_BYTES - (16 << 10);

/// Captured passes that have not been sent.
pub(super) struct Spool {
    stage: Stage,
    parts: Vec<Part>,
    reflinks: usize,
}

enum Part {
    Message(Message),
    Records(Staged),
    /// A file whose blocks have not been compared yet.
    Reflink {
        path: Vec<u8>,
        file: OpenFile,
        has_holes: bool,
    },
}

/// An entry that is written only if it, or something in it, has changed.
struct Visited {
    entry: Entry,
    is_new: bool,
    is_written: bool,
}

pub(super) struct Output<'a> {
    pub(super) leader: &'a Leader,
    format: Format,
    spool: Option<Spool>,
    frame: Vec<u8>,
    /// The message that begins the pass, until it has a record.
    begin: Option<Message>,
    /// The current entry and its ancestors.
    visited: Vec<Visited>,
}

impl<'a> Output<'a> {
    pub(super) fn new(leader: &'a Leader, format: Format, stage: Option<Stage>) -> Self {
        let spool = stage.map(|stage| Spool { stage, parts: Vec::new(), reflinks: 0 });
        Self { leader, format, spool, frame: Vec::new(), begin: None, visited: Vec::new() }
    }

    pub(super) fn is_capture(&self) -> bool {
        self.spool.is_some()
    }

    pub(super) fn into_spool(self) -> Option<Spool> {
        self.spool
    }

    pub(super) fn begin_pass(&mut self, usage: Usage) {
        self.begin = Some(Message::BeginPass(usage));
    }

    /// Returns whether the pass had any records.
    pub(super) fn end_pass(&mut self) -> Result<bool, Error> {
        self.visited.clear();
        if self.begin.take().is_some() {
            return Ok(false);
        }
        self.message(Message::EndPass).map(|()| true)
    }

    pub(super) fn record(&mut self, write: impl FnOnce(&mut Vec<u8>) -> io::Result<()>) -> Result<(), Error> {
        if let Some(begin) = self.begin.take() {
            self.message(begin)?;
        }
        write(&mut self.frame)?;
        if self.frame.len() >= FRAME_BYTES { self.flush() } else { Ok(()) }
    }

    /// Advances to an entry in traversal order. All of its ancestors must have been visited.
    pub(super) fn visit(&mut self, entry: &Entry, is_new: bool, has_changed: bool) -> Result<(), Error> {
        if entry.meta.xattr_bytes() > MAX_XATTR_BYTES {
            let [size, limit] =
                [entry.meta.xattr_bytes(), MAX_XATTR_BYTES].map(|bytes| format_bytes(bytes as u64));
            return Err(Error::NoSpace(format!(
                "{:.200} has {size} of extended attributes, but a transfer allows {limit}: remove some",
                display_path(&entry.path)
            )));
        }
        while self.visited.pop_if(|last| Some(last.entry.path.as_slice()) != parent(&entry.path)).is_some() {}
        self.visited.push(Visited { entry: entry.clone(), is_new, is_written: false });
        if has_changed { self.write_visited() } else { Ok(()) }
    }

    fn write_visited(&mut self) -> Result<(), Error> {
        let mut visited = std::mem::take(&mut self.visited);
        for next in visited.iter_mut().filter(|next| !next.is_written) {
            self.record(|out| write_entry(out, &next.entry, next.is_new))?;
            next.is_written = true;
        }
        self.visited = visited;
        Ok(())
    }

    /// Writes the changed blocks of the file that was just visited, and completes it.
    pub(super) fn write_file(
        &mut self,
        path: &[u8],
        file: &OpenFile,
        has_holes: bool,
        blocks: &mut Fingerprints,
    ) -> Result<(), Error> {
        // The image of a block volume must not share blocks, because its space is guaranteed.
        let wants_reflink = file.size >= REFLINK_FILE_BYTES && !path.is_empty();
        let spool = self.spool.as_ref().filter(|spool| wants_reflink && spool.reflinks < MAX_REFLINKS);
        if let Some(file) = spool.and_then(|spool| spool.stage.reflink(file)) {
            self.write_visited()?;
            self.flush()?;
            let spool = self.spool.as_mut().expect("only a capture creates reflinks");
            spool.parts.push(Part::Reflink { path: path.to_vec(), file, has_holes });
            spool.reflinks += 1;
        } else {
            self.write_blocks(file, has_holes, blocks)?;
        }
        if self.visited.pop().is_some_and(|file| file.is_written) {
            self.record(write_end_of_file)
        } else {
            Ok(())
        }
    }

    fn write_blocks(
        &mut self,
        file: &OpenFile,
        has_holes: bool,
        blocks: &mut Fingerprints,
    ) -> Result<(), Error> {
        let limit = if self.is_capture() { MAX_CAPTURE_THREADS } else { MAX_LIVE_THREADS };
        let threads = if file.size < PARALLEL_FILE_BYTES { 1 } else { threads(limit) };
        let (leader, format, output) = (self.leader, self.format, Mutex::new(self));
        blocks.update(file, 0, threads, |segment| {
            if !segment.changed.is_empty() {
                let mut records =
                    Vec::with_capacity(segment.changed.iter().map(|(_, run)| run.len() + 256).sum());
                for (offset, run) in segment.changed {
                    format.write_blocks(&mut records, offset, run, has_holes)?;
                }
                let mut output = lock(&output);
                output.write_visited()?;
                output.append(records)?;
            }
            leader.advance(segment.read_bytes)
        })
    }

    /// Writes the passes of an earlier capture.
    pub(super) fn drain(&mut self, spool: Spool, index: &mut Index) -> Result<(), Error> {
        for part in spool.parts {
            match part {
                Part::Message(message) => self.message(message)?,
                Part::Records(staged) => self.append(spool.stage.get(&staged)?)?,
                Part::Reflink { path, file, has_holes } => {
                    let known = index.get_mut(&path).ok_or_else(Error::unexpected_message)?;
                    self.write_blocks(&file, has_holes, &mut known.blocks)?;
                }
            }
        }
        Ok(())
    }

    fn append(&mut self, records: Vec<u8>) -> Result<(), Error> {
        self.record(|frame| {
            if frame.is_empty() {
                *frame = records;
            } else {
                frame.extend_from_slice(&records);
            }
            Ok(())
        })
    }

    fn message(&mut self, message: Message) -> Result<(), Error> {
        self.flush()?;
        match &mut self.spool {
            Some(spool) => spool.parts.push(Part::Message(message)),
            None => self.leader.send(message)?,
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Error> {
        let frame = std::mem::take(&mut self.frame);
        match &mut self.spool {
            _ if frame.is_empty() => {}
            Some(spool) => spool.parts.push(Part::Records(spool.stage.put(&frame)?)),
            None => self.leader.send_data(frame)?,
        }
        Ok(())
    }
}

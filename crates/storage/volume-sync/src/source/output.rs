//! Packs the records of a pass into frames, for the leader or, during a capture, for a local spool.

use std::io;
use std::ops::Range;

use apimachinery::size::format_bytes;
use fs_tree::entry::{Entry, display_path, parent};
use fs_tree::{Fingerprints, OpenFile, Reflink, Stage, Staged, threads};
use move_agent::change::{Format, write_end_of_file, write_entry, write_note};
use parking_lot::Mutex;

use super::plan::total_bytes;
use crate::Error;
use crate::index::Index;
use crate::origin::Origin;
use crate::protocol::{FRAME_BYTES, MAX_FRAME_BYTES, Message, Usage};
use crate::serve::Leader;

pub(super) const MAX_LIVE_THREADS: usize = 4;
const MAX_CAPTURE_THREADS: usize = 8;
/// Less than this is read by one thread.
const PARALLEL_FILE_BYTES: u64 = 2 << 20;
/// An entry with its path and link target must fit in a frame that is almost full. A very long path lowers this.
const MAX_XATTR_BYTES: usize = MAX_FRAME_BYTES - FRAME_BYTES - (16 << 10);

/// Captured passes that have not been sent.
pub(super) struct Spool {
    stage: Stage,
    parts: Vec<Part>,
    has_changes: bool,
}

impl Spool {
    /// Corrects the usage that its passes declare.
    pub(super) fn set_usage(&mut self, usage: Usage) {
        for part in &mut self.parts {
            if let Part::Message(Message::BeginPass(declared)) = part {
                *declared = usage;
            }
        }
    }
}

enum Part {
    Message(Message),
    Records(Staged),
    /// The content of a file, which the fingerprints in the index do not include yet.
    Reflink {
        path: Vec<u8>,
        clone: Reflink,
        has_holes: bool,
        old_size: u64,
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
    /// Whether there has been a record other than an origin.
    pub(super) has_changes: bool,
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
        let spool = stage.map(|stage| Spool { stage, parts: Vec::new(), has_changes: false });
        Self {
            leader,
            has_changes: false,
            format,
            spool,
            frame: Vec::new(),
            begin: None,
            visited: Vec::new(),
        }
    }

    pub(super) fn into_spool(self) -> Option<Spool> {
        self.spool.map(|spool| Spool { has_changes: self.has_changes, ..spool })
    }

    pub(super) fn begin_pass(&mut self, usage: Usage) {
        self.begin = Some(Message::BeginPass(usage));
    }

    pub(super) fn end_pass(&mut self) -> Result<(), Error> {
        self.visited.clear();
        if self.begin.take().is_some() { Ok(()) } else { self.message(Message::EndPass) }
    }

    pub(super) fn record(&mut self, write: impl FnOnce(&mut Vec<u8>) -> io::Result<()>) -> Result<(), Error> {
        self.has_changes = true;
        self.push(write)
    }

    fn push(&mut self, write: impl FnOnce(&mut Vec<u8>) -> io::Result<()>) -> Result<(), Error> {
        if let Some(begin) = self.begin.take() {
            self.message(begin)?;
        }
        write(&mut self.frame)?;
        if self.frame.len() >= FRAME_BYTES { self.flush() } else { Ok(()) }
    }

    /// Advances to an entry in traversal order. All of its ancestors must have been visited.
    pub(super) fn visit(&mut self, entry: Entry, is_new: bool, has_changed: bool) -> Result<(), Error> {
        let max_bytes = MAX_XATTR_BYTES - entry.path.len().saturating_sub(fs_tree::entry::PATH_MAX);
        if entry.meta.xattr_bytes() > max_bytes {
            let [size, limit] = [entry.meta.xattr_bytes(), max_bytes].map(|bytes| format_bytes(bytes as u64));
            return Err(Error::NoSpace(format!(
                "{:.200} has {size} of extended attributes, but a transfer allows {limit}: remove some",
                display_path(&entry.path)
            )));
        }
        while self.visited.pop_if(|last| Some(last.entry.path.as_slice()) != parent(&entry.path)).is_some() {}
        self.visited.push(Visited { entry, is_new, is_written: false });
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

    /// Writes an origin that stays valid while the rest of the visited file is written.
    pub(super) fn checkpoint(&mut self, path: &[u8], origin: &Origin) -> Result<(), Error> {
        if self.visited.last().is_some_and(|file| file.is_written) {
            self.write_origin(path, origin)
        } else {
            Ok(())
        }
    }

    /// Completes the visited file.
    pub(super) fn end_file(
        &mut self,
        path: &[u8],
        origin: &Origin,
        is_new_origin: bool,
    ) -> Result<(), Error> {
        let is_written = self.visited.pop().is_some_and(|file| file.is_written);
        if is_written {
            self.record(write_end_of_file)?;
        }
        if is_written || is_new_origin { self.write_origin(path, origin) } else { Ok(()) }
    }

    fn write_origin(&mut self, path: &[u8], origin: &Origin) -> Result<(), Error> {
        let mut note = Vec::new();
        origin.encode(&mut note);
        self.push(|out| write_note(out, path, &note))
    }

    /// Writes the changes within ranges of the visited file.
    pub(super) fn write_blocks(
        &mut self,
        file: &OpenFile,
        ranges: &[Range<u64>],
        has_holes: bool,
        blocks: &mut Fingerprints,
        old_size: u64,
    ) -> Result<(), Error> {
        let limit = if self.spool.is_some() { MAX_CAPTURE_THREADS } else { MAX_LIVE_THREADS };
        let threads = if total_bytes(ranges) < PARALLEL_FILE_BYTES { 1 } else { threads(limit) };
        let leader = self.leader;
        let format = self.format;
        let output = Mutex::new(self);
        blocks.update_pages(file, &fs_tree::align(ranges, 1, file.size), old_size, threads, |segment| {
            if !segment.changed.is_empty() {
                let mut records =
                    Vec::with_capacity(segment.changed.iter().map(|(_, run)| run.len() + 256).sum());
                for (offset, run) in segment.changed {
                    format.write_blocks(&mut records, offset, run, has_holes)?;
                }
                let mut output = output.lock();
                output.write_visited()?;
                output.append(records)?;
            }
            leader.advance(segment.read_bytes)
        })
    }

    /// Leaves the content of the visited file to be read after a capture. Returns `false` if it cannot be cloned.
    pub(super) fn defer_blocks(
        &mut self,
        path: &[u8],
        file: &OpenFile,
        has_holes: bool,
        old_size: u64,
    ) -> Result<bool, Error> {
        let Some(clone) = self.spool.as_ref().and_then(|spool| spool.stage.reflink(file)) else {
            return Ok(false);
        };
        self.write_visited()?;
        self.flush()?;
        let spool = self.spool.as_mut().expect("only a capture creates reflinks");
        spool.parts.push(Part::Reflink { path: path.to_vec(), clone, has_holes, old_size });
        Ok(true)
    }

    /// Writes the passes of an earlier capture.
    pub(super) fn drain(&mut self, spool: Spool, index: &mut Index) -> Result<(), Error> {
        self.has_changes |= spool.has_changes;
        for part in spool.parts {
            match part {
                Part::Message(message) => self.message(message)?,
                Part::Records(staged) => self.append(spool.stage.get(&staged)?)?,
                Part::Reflink { path, clone, has_holes, old_size } => {
                    let blocks = &mut index.get(&path).expect("no pass precedes the spool").blocks;
                    let whole = 0..clone.file.size;
                    self.write_blocks(&clone.file, &[whole], has_holes, blocks, old_size)?;
                }
            }
        }
        Ok(())
    }

    fn append(&mut self, records: Vec<u8>) -> Result<(), Error> {
        self.push(|frame| {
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

//! Has the disk read the volume's files while their entries are received, so that a comparison does not wait for each.

use std::collections::VecDeque;
use std::io;

use fs_tree::Target;
use node_rpc::files::node::Source;
use node_rpc::files::{Kind, MAX_DATA_BYTES, Message};

use crate::packed::uncached;

/// The limit for the content that is queued.
const MAX_QUEUED_BYTES: usize = 4 * MAX_DATA_BYTES;

/// A source that drops each file of the volume from the page cache, which would hide damage, before its entry.
pub(super) struct ReadAhead<'s> {
    source: Source<'s>,
    root: Target,
    queue: VecDeque<Message>,
}

impl<'s> ReadAhead<'s> {
    pub(super) fn new(source: Source<'s>, root: Target) -> Self {
        Self { source, root, queue: VecDeque::new() }
    }

    /// Returns the next message of a sender that waits for no response.
    pub(super) fn receive(&mut self) -> io::Result<Message> {
        loop {
            match self.queue.pop_front() {
                Some(message) => return Ok(message),
                None => self.fill()?,
            }
        }
    }

    fn fill(&mut self) -> io::Result<()> {
        let mut bytes = 0;
        while bytes < MAX_QUEUED_BYTES && self.queue.len() < 2 * uncached::BATCH {
            self.queue.push_back((self.source)()?);
            match self.queue.back() {
                Some(Message::Entry(entry)) => {
                    if let Kind::File(size) = entry.kind
                        && let Ok(file) = self.root.open_to_read(&entry.path)
                    {
                        fs_tree::drop_cache(&file);
                        uncached::prefetch(&file, 0..size.min(MAX_DATA_BYTES as u64));
                    }
                }
                Some(Message::Data(data)) => bytes += data.len(),
                Some(Message::Hole(_)) => {}
                _ => break,
            }
        }
        Ok(())
    }
}

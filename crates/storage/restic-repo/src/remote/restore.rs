//! Both sides of the restore of a volume on a node.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc;

use bytes::Bytes;
use fs_tree::{for_each, threads};
use parking_lot::Mutex;
use serde_json::Value;

use super::connection::Connection;
use super::message::{Reply, Request, Source};
use crate::error::Error;
use crate::restore::{Contents, Entry, Target, Write};
use crate::transfer::Progress;

const MAX_THREADS: usize = 4;

impl Contents {
    /// Creates the volume `spec` on a node from the directory or file `from`, and returns its data path. The volume
    /// exists only once it is complete and durable, and an existing one is kept. Chunks that the node has at the same
    /// place in `base` are not downloaded.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Node`] if the node or the connection fails, and another error if the backup cannot be read.
    pub fn restore_on_node(
        &self,
        connection: &Connection,
        from: &Path,
        spec: Value,
        base: Option<Source>,
        progress: &Progress,
    ) -> Result<PathBuf, Error> {
        let size = self.size(from, &connection.closed)?;
        progress.add_total(size.written);
        let content = self.content_id(from, &spec).parse().ok();
        connection.send(&Request::Restore { spec, content, base, allocated: size.allocated }, &[])?;
        let (first, _) = connection.receive_reply()?;
        let node = RestoringNode::new(connection, matches!(first, Reply::HasBase));
        // Only a node that resumes reports this, so sending starts at once. Writing a chunk twice does no harm.
        let skip =
            |number, size| (number < node.resumed.load(Relaxed)).then(|| progress.add_done(size)).is_some();
        node.run(first, progress, || self.restore_to(from, &node, &skip, &connection.closed))
    }
}

/// The node that receives a restore.
pub(super) struct RestoringNode<'a> {
    pub(super) connection: &'a Connection,
    has_base: bool,
    /// The offers that wait for a reply, by their first chunk. `None` after the last reply.
    offers: Mutex<Option<HashMap<u64, mpsc::Sender<Vec<u64>>>>>,
    /// The number of chunks that an earlier attempt has written.
    resumed: AtomicU64,
}

impl<'a> RestoringNode<'a> {
    pub(super) fn new(connection: &'a Connection, has_base: bool) -> Self {
        Self { connection, has_base, offers: Mutex::new(Some(HashMap::new())), resumed: AtomicU64::new(0) }
    }

    /// Handles the replies from `first` on while `send` runs, then commits. Returns the data path.
    pub(super) fn run(
        &self,
        first: Reply,
        progress: &Progress,
        send: impl FnOnce() -> Result<(), Error> + Send,
    ) -> Result<PathBuf, Error> {
        let connection = self.connection;
        std::thread::scope(|scope| {
            let sending =
                scope.spawn(|| match send().and_then(|()| connection.send(&Request::Commit, &[])) {
                    // The replies have the reason, or show that the volume exists.
                    Err(Error::Node(_) | Error::Cancelled) => Ok(()),
                    sent => sent.inspect_err(|_| connection.closed.cancel()),
                });
            let restored = self.await_restored(first, progress);
            connection.closed.cancel();
            *self.offers.lock() = None;
            sending.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(restored)
        })
    }

    /// Handles `reply` and those that follow it.
    fn await_restored(&self, mut reply: Reply, progress: &Progress) -> Result<PathBuf, Error> {
        loop {
            match reply {
                Reply::HasBase => {}
                Reply::Progress(reported) => progress.add(&reported),
                Reply::Resumed(chunks) => self.resumed.store(chunks, Relaxed),
                Reply::Reused { first, numbers } => {
                    let offer = self.offers.lock().as_mut().and_then(|offers| offers.remove(&first));
                    offer.and_then(|offer| offer.send(numbers).ok()).ok_or_else(Error::unexpected_message)?;
                }
                Reply::Restored(path) => return Ok(path),
                _ => return Err(Error::unexpected_message()),
            }
            reply = self.connection.receive_reply()?.0;
        }
    }
}

impl Target for RestoringNode<'_> {
    fn create(&self, entry: Entry) -> Result<(), Error> {
        self.connection.queue(&Request::Create(Box::new(entry)), &[])
    }

    fn offer(&self, writes: &mut dyn Iterator<Item = Write>) -> Result<Vec<u64>, Error> {
        let writes = if self.has_base { writes.collect() } else { Vec::new() };
        let Some(first) = writes.first() else { return Ok(Vec::new()) };
        let (sender, reply) = mpsc::channel();
        self.offers.lock().as_mut().ok_or(Error::Cancelled)?.insert(first.number, sender);
        self.connection.send(&Request::Offer(writes), &[])?;
        reply.recv().or(Err(Error::Cancelled))
    }

    fn write(&self, writes: Vec<Write>, chunks: Bytes) -> Result<(), Error> {
        self.connection.send(&Request::Write(writes), &chunks)
    }

    fn has_base(&self) -> bool {
        self.has_base
    }
}

/// Writes an offer's chunks that the node has, and returns their numbers.
type Reuse<'a> = &'a (dyn Fn(&[Write]) -> Result<Vec<u64>, Error> + Sync);

/// Passes the files that the peer sends to `target`. Succeeds only if the peer commits.
pub(super) fn receive(connection: &Connection, target: &dyn Target, reuse: Reuse<'_>) -> Result<(), Error> {
    let next_batch = || loop {
        match connection.receive_request()? {
            (Request::Create(entry), _) => target.create(*entry)?,
            (Request::Commit, _) => return Ok(None),
            batch => return Ok(Some(batch)),
        }
    };
    let process = |batch: Result<_, Error>| match batch? {
        (Request::Write(writes), chunks) => target.write(writes, chunks),
        (Request::Offer(writes), _) => {
            let first = writes.first().map_or(0, |write| write.number);
            let reused = reuse(&writes);
            // The peer needs a reply after a failure too, because another thread waits for its next request.
            let numbers = reused.as_ref().map_or(Vec::new(), Clone::clone);
            reused.and(connection.send(&Reply::Reused { first, numbers }, &[]))
        }
        _ => Err(Error::unexpected_message()),
    };
    // One more thread than CPUs receives while the others work.
    for_each(threads(MAX_THREADS) + 1, crate::until_error(next_batch), process)
}

//! Both sides of the restore of a volume on a node.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use fs_tree::{for_each, threads};
use serde_json::Value;

use super::connection::Connection;
use super::message::{Reply, Request};
use crate::error::Error;
use crate::restore::{Contents, Entry, Extractor, Target, Write};
use crate::transfer::Progress;

const MAX_THREADS: usize = 4;

impl Contents {
    /// Creates the volume `spec` on a node from the directory or file `from`, and returns its data path. The volume
    /// exists only once it is complete and durable, and an existing one is kept.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Node`] if the node or the connection fails, and another error if the backup cannot be read.
    pub fn restore_on_node(
        &self,
        connection: &Connection,
        from: &Path,
        spec: Value,
        progress: &Progress,
    ) -> Result<PathBuf, Error> {
        progress.add_total(self.size(from, &connection.closed)?);
        let content = self.content_id(from, &spec).parse().ok();
        connection.send(&Request::Restore { spec, content }, &[])?;
        // Only a node that resumes reports this, so sending starts at once. Writing a chunk twice does no harm.
        let resumed = AtomicU64::new(0);
        let skip = |number, size| (number < resumed.load(Relaxed)).then(|| progress.add_done(size)).is_some();
        std::thread::scope(|scope| {
            let sending = scope.spawn(|| {
                match self
                    .restore_to(from, connection, &skip, &connection.closed)
                    .and_then(|()| connection.send(&Request::Commit, &[]))
                {
                    // The replies have the reason, or show that the volume exists.
                    Err(Error::Node(_) | Error::Cancelled) => Ok(()),
                    sent => sent.inspect_err(|_| connection.closed.cancel()),
                }
            });
            let restored = await_restored(connection, progress, &resumed);
            connection.closed.cancel();
            sending.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(restored)
        })
    }
}

fn await_restored(
    connection: &Connection,
    progress: &Progress,
    resumed: &AtomicU64,
) -> Result<PathBuf, Error> {
    loop {
        match connection.receive_reply()?.0 {
            Reply::Progress(reported) => progress.add(&reported),
            Reply::Resumed(chunks) => resumed.store(chunks, Relaxed),
            Reply::Restored(path) => return Ok(path),
            _ => return Err(Error::unexpected_message()),
        }
    }
}

impl Target for Connection {
    fn create(&self, entry: Entry) -> Result<(), Error> {
        self.queue(&Request::Create(Box::new(entry)), &[])
    }

    fn write(&self, writes: Vec<Write>, chunks: Bytes) -> Result<(), Error> {
        self.send(&Request::Write(writes), &chunks)
    }
}

/// Writes the files that the peer sends to `to`. Succeeds only if the peer commits.
pub(super) fn receive(
    connection: &Connection,
    to: &Path,
    headroom: u64,
    progress_file: Option<&Path>,
    progress: &Progress,
) -> Result<(), Error> {
    let extractor = Extractor::new(to, headroom, progress_file, progress);
    extractor.resumed.map_or(Ok(()), |chunks| connection.send(&Reply::Resumed(chunks), &[]))?;
    let next_batch = || loop {
        match connection.receive_request()? {
            (Request::Create(entry), _) => extractor.create(*entry)?,
            (Request::Write(writes), chunks) => return Ok(Some((writes, chunks))),
            (Request::Commit, _) => return Ok(None),
            _ => return Err(Error::unexpected_message()),
        }
    };
    // One more thread than CPUs receives while the others work.
    let written = for_each(threads(MAX_THREADS) + 1, crate::until_error(next_batch), |batch| {
        batch.and_then(|(writes, chunks)| extractor.write(writes, chunks))
    });
    extractor.finish(written)
}

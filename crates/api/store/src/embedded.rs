//! A store in a local file.
//!
//! A single writer thread takes the queued writes, checks each against the visible values and the preceding writes,
//! commits them with one fsync, publishes them, and only then acknowledges. A deferred write bypasses the thread when
//! it is idle, since it needs no disk access.

mod direct_io;
mod disk;
mod journal;
mod meta;
mod reserve;
#[cfg(test)]
mod tests;
mod writer;

use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;

use futures::future::{BoxFuture, FutureExt};
use tokio::sync::{Semaphore, oneshot};

use crate::cached::CachedBackend;
use crate::mvcc::Core;
use crate::watch::WatchCache;
use crate::{Error, Revision, Write};

pub use disk::OpenError;
use disk::{Disk, Opener};
pub use reserve::release_reserve;
pub use writer::DEFERRED_SYNC_DELAY;
use writer::{Request, SharedWriter, Writer};

/// The maximum number of queued writes. Further writers wait.
const MAX_QUEUED: usize = 4096;

/// Values in memory, kept in a redb file. Dropping it flushes and closes the file, as [`Embedded::close`]
/// does, and waits for that.
pub struct Embedded {
    shared: Arc<WatchCache>,
    requests: Mutex<Option<mpsc::Sender<Request>>>,
    queue_permits: Arc<Semaphore>,
    writer: Arc<SharedWriter>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Embedded {
    /// Opens the file at `path`, creating it (mode 0600) if necessary. Blocks for a few milliseconds, and after a crash
    /// in proportion to the file's size.
    ///
    /// # Errors
    ///
    /// Fails if the file is in use, corrupt or of a newer format, or on an I/O error.
    pub fn open(path: impl AsRef<Path>) -> Result<Arc<Self>, OpenError> {
        Self::start(disk::file_opener(path.as_ref())?)
    }

    /// Creates a store file whose revisions start after `newest`, so that it does not reuse the revisions of the store
    /// it replaces.
    ///
    /// # Errors
    ///
    /// Fails if the file exists and is not empty, or on an I/O error.
    pub fn create_after(path: impl AsRef<Path>, newest: Revision) -> Result<(), OpenError> {
        disk::initialize(&disk::file_opener(path.as_ref())?, newest)
    }

    fn start(opener: Opener) -> Result<Arc<Self>, OpenError> {
        let (disk, values, revision) = Disk::open(opener)?;
        let shared = WatchCache::new(Core::new(values, revision));
        let (sender, receiver) = mpsc::channel();
        let writer = Arc::new(SharedWriter::new(Writer::new(shared.clone(), disk, revision)));
        let thread_writer = Arc::clone(&writer);
        let thread = std::thread::Builder::new()
            .name("store-writer".into())
            .spawn(move || Writer::run(&thread_writer, &receiver))
            .map_err(OpenError::Thread)?;
        Ok(Arc::new(Self {
            shared,
            requests: Mutex::new(Some(sender)),
            queue_permits: Arc::new(Semaphore::new(MAX_QUEUED)),
            writer,
            thread: Mutex::new(Some(thread)),
        }))
    }

    /// Flushes, records a clean shutdown and closes the file. Watches end, reads still work, and writes are rejected.
    /// Without this or a drop, the next open assumes a crash and skips some revisions.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error. Recent deferred writes may then be lost.
    pub async fn close(&self) -> Result<(), Error> {
        self.call(Request::Close).await
    }

    fn send(&self, request: Request) -> Result<(), Error> {
        let requests = self.requests.lock().expect("nothing panics under this lock");
        let sender = requests.as_ref().ok_or_else(closed_error)?;
        sender.send(request).map_err(|_| closed_error())
    }

    async fn call(&self, request: fn(oneshot::Sender<Result<(), Error>>) -> Request) -> Result<(), Error> {
        let (done, response) = oneshot::channel();
        self.send(request(done))?;
        response.await.map_err(|_| closed_error())?
    }

    async fn write_queued(&self, write: Write) -> Result<Revision, Error> {
        let write = match self.writer.write_deferred(write) {
            Ok((result, wake)) => {
                if wake {
                    // Sending fails only while the store is closing, which flushes everything anyway.
                    let _ = self.send(Request::Wake);
                }
                return result;
            }
            Err(write) => write,
        };
        let permit = self.queue_permits.clone().acquire_owned().await.map_err(|_| closed_error())?;
        let (done, response) = oneshot::channel();
        self.send(Request::Write { write, done, _permit: permit })?;
        response.await.map_err(|_| closed_error())?
    }
}

/// Returns the error for requests after the writer has stopped.
fn closed_error() -> Error {
    Error::Backend("the store is closed".into())
}

impl Drop for Embedded {
    fn drop(&mut self) {
        // The writer flushes and closes once its request channel is closed.
        drop(self.requests.get_mut().map(Option::take));
        if let Ok(Some(thread)) = self.thread.get_mut().map(Option::take)
            && thread.join().is_err()
        {
            tracing::error!("the store's writer panicked");
        }
    }
}

impl CachedBackend for Embedded {
    fn shared(&self) -> &Arc<WatchCache> {
        &self.shared
    }

    fn submit(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>> {
        self.write_queued(write).boxed()
    }

    fn sync(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.call(Request::Flush).boxed()
    }
}

//! A store in one file of this machine.
//!
//! One thread writes. It takes what is queued, checks it against the values that readers see and the writes
//! before it, commits it at once (one fsync for all of it), publishes, and only then acknowledges. A late write
//! that finds it idle does not go there: it needs no disk.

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

/// How many writes may wait for the writer; more wait for room.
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
    /// Opens the file at `path`, and makes it (mode 0600) if there is none. It blocks for some milliseconds,
    /// and longer in proportion to the file's size after a crash.
    ///
    /// # Errors
    ///
    /// The file is in use, damaged, of a newer format, or the disk refuses.
    pub fn open(path: impl AsRef<Path>) -> Result<Arc<Self>, OpenError> {
        Self::start(disk::file_opener(path.as_ref())?)
    }

    /// Makes the file at `path` for a store whose first revision comes after `newest`: what goes on where another one
    /// has ended must not tell its readers a number twice.
    ///
    /// # Errors
    ///
    /// There is such a file and something is in it, or the disk refuses.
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

    /// Flushes, records that nothing was lost, and closes the file. Watches end, reads still work, writes are
    /// refused. Without it (or a drop) the next opening takes it for a crash and skips some revisions.
    ///
    /// # Errors
    ///
    /// The disk failed: late writes of the last moments may be lost.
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
                    // Nobody is there to hear it while the store closes, which brings everything to the disk.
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

/// The answer when there is no writer any more.
fn closed_error() -> Error {
    Error::Backend("the store is closed".into())
}

impl Drop for Embedded {
    fn drop(&mut self) {
        // The writer flushes and closes when nobody can ask it for anything any more.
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

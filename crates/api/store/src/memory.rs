//! An in-memory store, for tests and for planning changes before they reach a real store.

use std::sync::{Arc, Mutex};

use futures::future::{self, BoxFuture, FutureExt};

use crate::cached::CachedBackend;
use crate::mvcc::{self, Core, FIRST_REVISION};
use crate::watch::WatchCache;
use crate::{Error, Revision, Write};

/// Values in memory only. Writes happen on the caller's thread, in the order in which they are polled.
pub struct Memory {
    shared: Arc<WatchCache>,
    write_lock: Mutex<()>,
}

impl Memory {
    /// An empty store.
    pub fn new() -> Self {
        Self { shared: WatchCache::new(Core::new([], FIRST_REVISION)), write_lock: Mutex::default() }
    }

    /// Ends all watches after they have yielded their pending events.
    pub fn close(&self) {
        self.shared.close();
    }

    fn write_now(&self, write: Write) -> Result<Revision, Error> {
        let _guard = self.write_lock.lock().expect("nothing panics under this lock");
        let (current, newest) = self.shared.get(&write.key);
        mvcc::check(current.as_ref(), &write)?;
        self.shared.publish(&[mvcc::change(current, write, newest + 1)]).wake();
        Ok(newest + 1)
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self::new()
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.close();
    }
}

impl CachedBackend for Memory {
    fn shared(&self) -> &Arc<WatchCache> {
        &self.shared
    }

    fn submit(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>> {
        future::lazy(|_| self.write_now(write)).boxed()
    }
}

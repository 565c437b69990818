//! The common read path of stores that cache all values in memory.

use std::sync::Arc;

use futures::future::{self, BoxFuture, FutureExt};

use crate::watch::WatchCache;
use crate::{Error, Page, Revision, Store, Versioned, Watch, Write};

/// The backend-specific part of a cached store.
pub(crate) trait CachedBackend: Send + Sync + 'static {
    /// Returns the cache that serves reads.
    fn shared(&self) -> &Arc<WatchCache>;

    /// Returns whether a preceding read was current. Another server may have become the writer.
    fn is_fresh(&self) -> bool {
        true
    }

    /// Waits until a preceding read is known to have been current.
    fn wait_until_fresh(&self) -> BoxFuture<'_, Result<(), Error>> {
        future::ready(Ok(())).boxed()
    }

    /// See [`Store::write`].
    fn submit(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>>;

    /// See [`Store::flush`]. Does nothing by default.
    fn sync(&self) -> BoxFuture<'_, Result<(), Error>> {
        future::ready(Ok(())).boxed()
    }
}

impl<S: CachedBackend> Store for S {
    fn get(&self, key: &str) -> BoxFuture<'_, Result<(Option<Versioned>, Revision), Error>> {
        confirmed(self, Ok(self.shared().get(key)))
    }

    fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        revision: Option<Revision>,
    ) -> BoxFuture<'_, Result<Page, Error>> {
        confirmed(self, self.shared().list(prefix, after, limit, revision))
    }

    fn write(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>> {
        self.submit(write)
    }

    fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, Error> {
        self.shared().watch(prefix, after)
    }

    fn revision(&self) -> Revision {
        self.shared().revision()
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.sync()
    }
}

/// Returns the result of a read once it is known to have been current.
fn confirmed<T: Send + 'static>(
    store: &impl CachedBackend,
    result: Result<T, Error>,
) -> BoxFuture<'_, Result<T, Error>> {
    if store.is_fresh() {
        return future::ready(result).boxed();
    }
    store.wait_until_fresh().map(|fresh| fresh.and(result)).boxed()
}

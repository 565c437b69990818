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

    /// Waits until reads are current again.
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
        let result = self.shared().get(key);
        if self.is_fresh() {
            return future::ready(Ok(result)).boxed();
        }
        let key = key.to_owned();
        read_fresh(self, move |shared| Ok(shared.get(&key))).boxed()
    }

    fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        revision: Option<Revision>,
    ) -> BoxFuture<'_, Result<Page, Error>> {
        let result = self.shared().list(prefix, after, limit, revision);
        if self.is_fresh() {
            return future::ready(result).boxed();
        }
        let (prefix, after) = (prefix.to_owned(), after.map(str::to_owned));
        read_fresh(self, move |shared| shared.list(&prefix, after.as_deref(), limit, revision)).boxed()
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

/// Repeats a read until its result is known to be current.
async fn read_fresh<S: CachedBackend, T>(
    store: &S,
    read: impl Fn(&WatchCache) -> Result<T, Error>,
) -> Result<T, Error> {
    loop {
        store.wait_until_fresh().await?;
        let result = read(store.shared());
        if store.is_fresh() {
            return result;
        }
    }
}

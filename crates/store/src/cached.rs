//! Stores that have every value in memory, wherever else they keep it: all of them are read in the same way.

use std::sync::Arc;

use futures::future::{self, BoxFuture, FutureExt};

use crate::watch::WatchCache;
use crate::{Error, Page, Revision, Store, Versioned, Watch, Write};

/// What is different from one such store to the next.
pub(crate) trait CachedBackend: Send + Sync + 'static {
    /// What is read.
    fn shared(&self) -> &Arc<WatchCache>;

    /// Whether what was read just now was the newest: others may write elsewhere.
    fn is_fresh(&self) -> bool {
        true
    }

    /// Waits until it is, again.
    fn wait_until_fresh(&self) -> BoxFuture<'_, Result<(), Error>> {
        future::ready(Ok(())).boxed()
    }

    /// See [`Store::write`].
    fn submit(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>>;

    /// See [`Store::flush`]. Most have nothing left to do.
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

/// Reads until that was the newest.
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

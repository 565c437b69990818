//! A store that can be migrated to another backend while in use.
//!
//! Reads continue during a migration, and writes wait. Then the old backend's watches end, and the new backend uses
//! higher revisions. Readers relist, as after a compaction.

use std::sync::{Arc, RwLock};

use futures::future::{BoxFuture, FutureExt};
use futures::{StreamExt, TryStreamExt, stream};

use crate::{Durability, Error, Expect, Page, Revision, Store, Versioned, Watch, Write};

/// The maximum number of concurrent writes during a copy.
const MAX_CONCURRENT_WRITES: usize = 128;
/// The maximum total size of those writes, so that none times out behind the others on a slow link.
const MAX_CONCURRENT_BYTES: u32 = 512 << 10;

/// A store wrapper whose backend can be replaced at run time.
pub struct Movable {
    current: RwLock<Arc<dyn Store>>,
    /// Held shared by writers, and exclusively during a migration.
    write_gate: tokio::sync::RwLock<()>,
}

impl Movable {
    /// Wraps `store` as the initial backend.
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { current: RwLock::new(store), write_gate: tokio::sync::RwLock::default() }
    }

    /// Calls `relocate` to copy everything to a new backend, then switches to it. `relocate` must end the old backend's
    /// watches before it returns, so that a reader who drains them has seen every write. It must also reopen the new
    /// backend after filling it, or the history would show every key as new.
    ///
    /// # Errors
    ///
    /// Returns the error of `relocate`, and keeps the old backend.
    pub async fn relocate<E, F: Future<Output = Result<Arc<dyn Store>, E>>>(
        &self,
        relocate: impl FnOnce(Arc<dyn Store>) -> F,
    ) -> Result<(), E> {
        let _guard = self.write_gate.write().await;
        let next = relocate(self.current()).await?;
        *self.current.write().expect("nothing panics under this lock") = next;
        Ok(())
    }

    fn current(&self) -> Arc<dyn Store> {
        self.current.read().expect("nothing panics under this lock").clone()
    }
}

/// Copies all values to an empty store, verifies the copy, and returns their number. There must be no other writers to
/// either store.
///
/// # Errors
///
/// Fails if either store fails, or a value is too large for the target.
pub async fn copy(from: &dyn Store, to: &dyn Store) -> Result<usize, Error> {
    let items = from.list("", None, 0, None).await?.items;
    let budget = &tokio::sync::Semaphore::new(MAX_CONCURRENT_BYTES as usize);
    let writes = items.clone().into_iter().map(move |Versioned { key, value, .. }| async move {
        let bytes = u32::try_from(value.len()).unwrap_or(u32::MAX).min(MAX_CONCURRENT_BYTES);
        let _permit = budget.acquire_many(bytes).await;
        to.write(Write { key, value: Some(value), expect: Expect::Absent, durability: Durability::Deferred })
            .await
    });
    let written = stream::iter(writes).buffer_unordered(MAX_CONCURRENT_WRITES);
    written.try_for_each(|_| std::future::ready(Ok(()))).await?;
    to.flush().await?;
    let copied = to.list("", None, 0, None).await?.items;
    let same = |(original, copied): (&Versioned, &Versioned)| {
        original.key == copied.key && original.value == copied.value
    };
    if items.len() == copied.len() && items.iter().zip(&copied).all(same) {
        return Ok(items.len());
    }
    Err(Error::Backend("the copied data does not match the source".to_owned()))
}

impl Store for Movable {
    fn get(&self, key: &str) -> BoxFuture<'_, Result<(Option<Versioned>, Revision), Error>> {
        let (store, key) = (self.current(), key.to_owned());
        async move { store.get(&key).await }.boxed()
    }

    fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        revision: Option<Revision>,
    ) -> BoxFuture<'_, Result<Page, Error>> {
        let (store, prefix, after) = (self.current(), prefix.to_owned(), after.map(str::to_owned));
        async move { store.list(&prefix, after.as_deref(), limit, revision).await }.boxed()
    }

    fn write(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>> {
        async move {
            let _guard = self.write_gate.read().await;
            self.current().write(write).await
        }
        .boxed()
    }

    fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, Error> {
        self.current().watch(prefix, after)
    }

    fn revision(&self) -> Revision {
        self.current().revision()
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), Error>> {
        async move { self.current().flush().await }.boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Embedded, Memory};

    fn put(key: &str, value: &'static str, expect: Expect) -> Write {
        Write { key: key.into(), value: Some(value.into()), expect, durability: Durability::Sync }
    }

    #[tokio::test]
    async fn live_migration_keeps_values_and_increases_revisions() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.redb");
        let old = Arc::new(Memory::new());
        let store = Arc::new(Movable::new(old.clone()));
        let first = store.write(put("/a", "1", Expect::Absent)).await.unwrap();
        let mut watch = store.watch("/", first).unwrap();
        let failed = store.relocate(async |_| Err("no room")).await;
        assert_eq!(failed, Err("no room"));

        let mut blocked_write = None;
        let moved = store.relocate(async |old_store| {
            // A write blocks until the migration is complete.
            let mut write = Box::pin(store.write(put("/b", "2", Expect::Absent)));
            assert!(futures::poll!(&mut write).is_pending());
            blocked_write = Some(write);
            Embedded::create_after(&path, old_store.revision()).unwrap();
            let filled = Embedded::open(&path).unwrap();
            assert_eq!(copy(&*old_store, &*filled).await, Ok(1));
            drop(filled);
            let next = Embedded::open(&path).unwrap();
            old.close();
            Ok::<_, Error>(next as Arc<dyn Store>)
        });
        moved.await.unwrap();
        assert!(watch.next().await.is_none());
        let second = blocked_write.unwrap().await.unwrap();
        let (stored, newest) = store.get("/a").await.unwrap();
        let stored = stored.unwrap();
        assert!(
            stored.value == "1" && first < stored.revision && stored.revision < second && second == newest
        );
        assert!(matches!(store.watch("/", first), Err(Error::Compacted { .. })));
    }
}

//! Reads decoded objects as they are stored, without version conversion.

use std::sync::Arc;

use apimachinery::status::Status;
use registry::Catalogue;
use serde_json::Value;
use store::Store;

use crate::objects::index_cache::Cache;
use crate::objects::object_cache::ObjectCache;

/// Cached reads of the store. It calls no webhooks, so the webhook client can use it to resolve Services.
pub(crate) struct Reader {
    store: Arc<dyn Store>,
    object_cache: ObjectCache,
    catalogue: Cache<Catalogue>,
}

impl Reader {
    pub(crate) fn new(store: Arc<dyn Store>) -> Self {
        Self { store, object_cache: ObjectCache::default(), catalogue: Cache::default() }
    }

    pub(crate) fn store(&self) -> &dyn Store {
        &*self.store
    }

    /// Returns the cache of recently read or written objects.
    pub(crate) fn object_cache(&self) -> &ObjectCache {
        &self.object_cache
    }

    /// Returns the kinds that are currently served.
    pub(crate) async fn catalogue(&self) -> Result<Arc<Catalogue>, Status> {
        self.catalogue.current(self.store()).await
    }

    /// Returns the object under a key, if there is one.
    pub(crate) async fn find(&self, key: &str) -> Result<Option<Arc<Value>>, Status> {
        let (stored, _) = self.store().get(key).await.map_err(|error| Status::internal(error.to_string()))?;
        stored.map(|stored| self.object_cache().read(&stored.into())).transpose()
    }

    /// Returns all objects whose keys begin with `prefix`.
    pub(crate) async fn list_objects(&self, prefix: &str) -> Result<Vec<Arc<Value>>, Status> {
        let page = self.store().list(prefix, None, 0, None).await;
        let page = page.map_err(|e| Status::internal(e.to_string()))?;
        page.items.into_iter().map(|item| self.object_cache().read(&item.into())).collect()
    }
}

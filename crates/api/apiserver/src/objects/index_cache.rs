//! Watch-backed indexes of the store: RBAC, the node authorizer graph, address allocations and served kinds. Pending
//! events are applied before each use, so a new binding affects the very next request. Without writes, a lookup costs
//! one comparison.

use std::sync::Arc;

use apimachinery::status::Status;
use futures::{FutureExt, StreamExt};
use registry::admission::webhooks::{self, Webhooks};
use registry::aggregation::{self, AggregatedServers};
use registry::nodes::{Graph, WATCHED_PREFIXES};
use registry::policies::Policies;
use registry::rbac::{GROUP, Policy};
use registry::{Allocations, Catalogue, DEFINITIONS};
use serde_json::Value;
use store::{Event, Revision, Store, Watch};
use tokio::sync::Mutex;

/// An index that is built incrementally from stored objects.
pub(crate) trait Index: Default + Clone {
    /// Returns the key prefixes of the indexed objects.
    fn prefixes() -> Vec<String>;

    /// Updates the index with an object and its revision. `None` means that it was deleted.
    fn apply(&mut self, plural: &str, namespace: &str, name: &str, object: Option<(&Value, Revision)>);
}

impl Index for Policy {
    fn prefixes() -> Vec<String> {
        vec![format!("/{GROUP}/")]
    }

    fn apply(&mut self, plural: &str, namespace: &str, name: &str, object: Option<(&Value, Revision)>) {
        Self::apply(self, plural, namespace, name, object.map(|(object, _)| object));
    }
}

impl Index for Graph {
    fn prefixes() -> Vec<String> {
        WATCHED_PREFIXES.iter().map(|prefix| (*prefix).to_owned()).collect()
    }

    fn apply(&mut self, plural: &str, namespace: &str, name: &str, object: Option<(&Value, Revision)>) {
        Self::apply(self, plural, namespace, name, object.map(|(object, _)| object));
    }
}

impl Index for Allocations {
    fn prefixes() -> Vec<String> {
        Self::prefixes().collect()
    }

    fn apply(&mut self, plural: &str, namespace: &str, name: &str, object: Option<(&Value, Revision)>) {
        Self::apply(self, plural, namespace, name, object.map(|(object, _)| object));
    }
}

impl Index for Webhooks {
    fn prefixes() -> Vec<String> {
        let plurals = ["mutatingwebhookconfigurations", "validatingwebhookconfigurations"];
        plurals.map(|plural| format!("/{}/{plural}/", webhooks::GROUP)).into()
    }

    fn apply(&mut self, plural: &str, _namespace: &str, name: &str, object: Option<(&Value, Revision)>) {
        Self::apply(self, plural, name, object.map(|(object, _)| object));
    }
}

impl Index for AggregatedServers {
    fn prefixes() -> Vec<String> {
        vec![format!("/{}/{}/", aggregation::GROUP, aggregation::PLURAL)]
    }

    fn apply(&mut self, _plural: &str, _namespace: &str, name: &str, object: Option<(&Value, Revision)>) {
        Self::apply(self, name, object.map(|(object, _)| object));
    }
}

impl Index for Catalogue {
    fn prefixes() -> Vec<String> {
        let (group, plural) = DEFINITIONS;
        vec![format!("/{group}/{plural}/")]
    }

    fn apply(&mut self, _plural: &str, _namespace: &str, name: &str, object: Option<(&Value, Revision)>) {
        Self::apply(self, name, object);
    }
}

impl Index for Policies {
    fn prefixes() -> Vec<String> {
        vec![Self::prefix()]
    }

    fn apply(&mut self, plural: &str, _namespace: &str, name: &str, object: Option<(&Value, Revision)>) {
        Self::apply(self, plural, name, object.map(|(object, _)| object));
    }
}

/// An index and the watches that keep it current.
#[derive(Default)]
pub(crate) struct Cache<I>(Mutex<Option<WatchedIndex<I>>>);

struct WatchedIndex<I> {
    index: Arc<I>,
    watches: Vec<Watch>,
    /// The store's revision when the watches were last drained.
    synced_revision: u64,
}

impl<I: Index> Cache<I> {
    /// Returns the current index. While a caller holds it, the next change has to copy it.
    pub(crate) async fn current(&self, store: &dyn Store) -> Result<Arc<I>, Status> {
        let mut watched = self.0.lock().await;
        if let Some(watched) = &mut *watched
            && watched.catch_up(store)
        {
            return Ok(Arc::clone(&watched.index));
        }
        // Relist on first use, or if a watch has fallen too far behind.
        let fresh = WatchedIndex::read(store).await.map_err(|error| Status::internal(error.to_string()))?;
        let index = Arc::clone(&fresh.index);
        *watched = Some(fresh);
        Ok(index)
    }
}

impl<I: Index> WatchedIndex<I> {
    async fn read(store: &dyn Store) -> Result<Self, store::Error> {
        let (mut index, mut watches, mut synced_revision) = (I::default(), Vec::new(), u64::MAX);
        for prefix in I::prefixes() {
            let page = store.list(&prefix, None, 0, None).await?;
            watches.push(store.watch(&prefix, page.revision)?);
            synced_revision = synced_revision.min(page.revision);
            for item in &page.items {
                apply(&mut index, &item.key, Some((&item.value[..], item.revision)));
            }
        }
        Ok(Self { index: Arc::new(index), watches, synced_revision })
    }

    /// Applies pending events. Returns `false` if a watch has failed or ended.
    fn catch_up(&mut self, store: &dyn Store) -> bool {
        let newest = store.revision();
        if newest == self.synced_revision {
            return true;
        }
        for watch in &mut self.watches {
            loop {
                match watch.next().now_or_never() {
                    Some(Some(Ok(event))) => apply_event(&mut self.index, &event),
                    Some(Some(Err(_)) | None) => return false,
                    None => break,
                }
            }
        }
        self.synced_revision = newest;
        true
    }
}

fn apply_event<I: Index>(index: &mut Arc<I>, event: &Event) {
    let value = event.current.as_ref().map(|current| (&current.value[..], event.revision));
    apply(Arc::make_mut(index), event.key(), value);
}

fn apply<I: Index>(index: &mut I, key: &str, value: Option<(&[u8], Revision)>) {
    // "/<group>/<plural>/<name>" or "/<group>/<plural>/<namespace>/<name>"
    let mut parts = key.splitn(5, '/').skip(2);
    let (Some(plural), Some(first)) = (parts.next(), parts.next()) else { return };
    let (namespace, name) = parts.next().map_or(("", first), |name| (first, name));
    // An unparsable object becomes null, which grants nothing.
    let object: Option<(Value, Revision)> =
        value.map(|(bytes, revision)| (serde_json::from_slice(bytes).unwrap_or_default(), revision));
    index.apply(plural, namespace, name, object.as_ref().map(|(object, revision)| (object, *revision)));
}

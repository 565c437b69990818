//! What decisions rest on, as the store has it: Roles and bindings, which node needs what, which addresses are taken,
//! and which kinds there are. What has been written is looked at before each decision, so that a binding holds for
//! the very next request; a request that comes while nothing was written costs one comparison.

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

use crate::joining::members::Members;

/// What is made of objects one by one.
pub(crate) trait Index: Default + Clone {
    /// The prefixes of the keys whose objects it is made of.
    fn prefixes() -> Vec<String>;

    /// Takes over an object as it is since a revision; `None`: it is gone.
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

impl Index for Members {
    fn prefixes() -> Vec<String> {
        vec!["/core/nodes/".to_owned()]
    }

    fn apply(&mut self, _plural: &str, _namespace: &str, name: &str, object: Option<(&Value, Revision)>) {
        Self::apply(self, name, object.map(|(object, _)| object));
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

/// An index, and the watches that tell of changes.
#[derive(Default)]
pub(crate) struct Cache<I>(Mutex<Option<WatchedIndex<I>>>);

struct WatchedIndex<I> {
    index: Arc<I>,
    watches: Vec<Watch>,
    /// The store's revision when the watches were last looked at.
    synced_revision: u64,
}

impl<I: Index> Cache<I> {
    /// The index as of now. Who keeps it makes the next change cost a copy.
    pub(crate) async fn current(&self, store: &dyn Store) -> Result<Arc<I>, Status> {
        let mut watched = self.0.lock().await;
        if let Some(watched) = &mut *watched
            && watched.catch_up(store)
        {
            return Ok(Arc::clone(&watched.index));
        }
        // The first time, or too much has been written since the last time.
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

    /// Takes in what was written; `false` when a watch cannot tell any more.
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
    // What cannot be read allows nothing.
    let object: Option<(Value, Revision)> =
        value.map(|(bytes, revision)| (serde_json::from_slice(bytes).unwrap_or_default(), revision));
    index.apply(plural, namespace, name, object.as_ref().map(|(object, revision)| (object, *revision)));
}

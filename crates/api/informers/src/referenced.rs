//! Watches individual Secrets and ConfigMaps. A node may read only those that its pods reference, so each is watched
//! while a pod needs it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use plan_core::{Change, Key, KindName, Object, World};
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};

use crate::informers::{Informers, WatchedKind};
use crate::paths::collection_path;

/// The kinds whose objects are watched individually.
const KINDS: [KindName; 2] = [("v1", "ConfigMap"), ("v1", "Secret")];

/// The kind (`ConfigMap` or `Secret`) and name of an object that a pod references in its namespace.
pub type PodReference = (&'static str, String);

/// Tracks the objects that a node's pods reference.
pub(crate) struct ReferencedObjects {
    /// The node's name.
    pub(crate) node: String,
    /// Returns the objects that a pod references.
    pub(crate) references: fn(&Pod) -> Vec<PodReference>,
    /// Notified when the set of references may have changed.
    pub(crate) changed: Notify,
}

impl ReferencedObjects {
    pub(crate) fn has(kind: KindName) -> bool {
        KINDS.contains(&kind)
    }

    /// Whether a change is about a pod of the node.
    pub(crate) fn are_changed_by(&self, change: &Change) -> bool {
        let mut objects = change.new.iter().chain(&change.old);
        objects.any(|object| matches!(object, Object::Pod(pod) if self.is_on_node(pod)))
    }

    fn is_on_node(&self, pod: &Pod) -> bool {
        pod.spec.as_ref().is_some_and(|spec| spec.node_name.as_ref() == Some(&self.node))
    }

    fn needed(&self, world: &World) -> BTreeSet<(KindName, Key)> {
        let pods = world.pods.iter().filter(|pod| self.is_on_node(pod));
        let named = pods.flat_map(|pod| {
            let namespace = pod.metadata.namespace.clone().unwrap_or_default();
            (self.references)(pod).into_iter().map(move |(kind, name)| (kind, Key::new(&namespace, &name)))
        });
        named.map(|(kind, key)| (("v1", kind), key)).collect()
    }
}

/// Watches the referenced objects until the future is dropped. It starts once the pods are listed.
pub(crate) async fn follow(informers: Arc<Informers>) {
    let Some(singles) = &informers.singles else { return };
    let (mut tasks, mut followed) = (JoinSet::new(), BTreeMap::<(KindName, Key), AbortHandle>::new());
    // The initial sync also waits for the first set of objects.
    let mut is_awaited = true;
    loop {
        singles.changed.notified().await;
        // The initial sync would never end if a task were aborted before its first list.
        if informers.unsynced() > usize::from(is_awaited) {
            continue;
        }
        let needed = singles.needed(&informers.world());
        followed.retain(|object, task| {
            let is_needed = needed.contains(object);
            if !is_needed {
                task.abort();
                informers.change(|world| world.remove(object.0, &object.1, 0).into_iter().collect());
            }
            is_needed
        });
        let new: Vec<_> = needed.into_iter().filter(|object| !followed.contains_key(object)).collect();
        if is_awaited {
            informers.await_more(new.len());
        }
        for object in new {
            let kind = single(&object, is_awaited);
            let informers = Arc::clone(&informers);
            followed.insert(object, tasks.spawn(async move { informers.follow(kind).await }));
        }
        if std::mem::take(&mut is_awaited) {
            informers.count_synced();
        }
        while tasks.try_join_next().is_some() {}
    }
}

fn single((kind, key): &(KindName, Key), is_awaited: bool) -> WatchedKind {
    let path = collection_path(kind.0, kind.1, &key.namespace).unwrap_or_default();
    WatchedKind {
        name: *kind,
        is_namespaced: true,
        is_custom: false,
        is_awaited,
        path: format!("{path}?fieldSelector=metadata.name%3D{}", key.name),
        only: Some(key.clone()),
    }
}

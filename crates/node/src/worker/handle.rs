//! What others may ask of, and tell, a pod's worker.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use k8s_openapi::api::core::v1::Pod;
use planner::Key;
use planner::node_pressure::Eviction;
use planner::pod_actions::{Record, is_terminal};
use tokio::sync::{Notify, watch};

use super::lock;

/// What there is of a pod on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Footprint {
    /// Nothing but its logs.
    Nothing,
    /// What its containers wrote beside their volumes.
    Files,
    /// Processes, or volumes.
    Alive,
}

/// The outside of a worker. Whatever it is told, the worker looks at everything again.
pub(crate) struct Handle {
    pub(crate) uid: String,
    pub(crate) key: Key,
    pod: Mutex<Arc<Pod>>,
    removed: AtomicBool,
    /// Why it has to leave.
    evicted: Mutex<Option<Eviction>>,
    footprint: watch::Sender<Footprint>,
    predecessor: AtomicBool,
    pub(super) stale_records: AtomicBool,
    pub(super) stale_volumes: AtomicBool,
    pub(super) wake: Arc<Notify>,
    synced: watch::Sender<bool>,
    /// The runs as last seen; readers wait for changes of it.
    pub(super) records: watch::Sender<Vec<Record>>,
}

impl Handle {
    pub(crate) fn new(pod: Arc<Pod>) -> Arc<Self> {
        Arc::new(Self {
            uid: pod.metadata.uid.clone().unwrap_or_default(),
            key: Key::from_meta(&pod.metadata),
            pod: Mutex::new(pod),
            removed: AtomicBool::new(false),
            evicted: Mutex::default(),
            footprint: watch::channel(Footprint::Alive).0,
            predecessor: AtomicBool::new(false),
            stale_records: AtomicBool::new(true),
            stale_volumes: AtomicBool::new(false),
            wake: Arc::new(Notify::new()),
            synced: watch::channel(false).0,
            records: watch::channel(Vec::new()).0,
        })
    }

    /// The pod as the API has it.
    pub(crate) fn pod(&self) -> Arc<Pod> {
        Arc::clone(&lock(&self.pod))
    }

    /// The API has a newer version.
    pub(crate) fn update(&self, pod: Arc<Pod>) {
        let mut current = lock(&self.pod);
        let (old, new) = (&current.metadata, &pod.metadata);
        // The downward API shows these in files.
        if old.labels != new.labels || old.annotations != new.annotations {
            self.stale_volumes.store(true, Ordering::Release);
        }
        *current = pod;
        drop(current);
        self.wake();
    }

    /// The API no longer has the pod.
    pub(crate) fn remove(&self) {
        self.removed.store(true, Ordering::Release);
        self.wake();
    }

    /// Whether the API no longer has the pod.
    pub(crate) fn is_removed(&self) -> bool {
        self.removed.load(Ordering::Acquire)
    }

    /// The node has decided that the pod has to leave.
    pub(crate) fn evict(&self, eviction: Eviction) {
        *lock(&self.evicted) = Some(eviction);
        self.wake();
    }

    /// Why the pod has to leave, if it has to.
    pub(crate) fn evicted(&self) -> Option<Eviction> {
        lock(&self.evicted).clone()
    }

    /// Returns whether the pod has finished and is not being deleted.
    pub(crate) fn can_retire(&self) -> bool {
        self.has_terminated() && !self.is_removed() && self.pod().metadata.deletion_timestamp.is_none()
    }

    pub(super) fn set_footprint(&self, footprint: Footprint) {
        self.footprint.send_if_modified(|current| std::mem::replace(current, footprint) != footprint);
    }

    /// Resolves when no more than this is left of the pod.
    pub(crate) async fn wait_for_cleanup(&self, max_footprint: Footprint) {
        // The sender lives as long as self: this cannot fail while we are borrowed.
        let _ = self.footprint.subscribe().wait_for(|footprint| *footprint <= max_footprint).await;
    }

    /// Whether the pod has Succeeded or Failed, and nothing of it runs any more.
    pub(crate) fn has_terminated(&self) -> bool {
        is_terminal(&self.pod()) && !self.records.borrow().iter().any(Record::is_alive)
    }

    /// Whether the API counts nothing of the pod any more: it is gone there, or has ended.
    pub(crate) fn is_removed_or_terminal(&self) -> bool {
        self.is_removed() || is_terminal(&self.pod())
    }

    /// Whether a former pod of the same name still has processes.
    pub(crate) fn set_predecessor(&self, present: bool) {
        self.predecessor.store(present, Ordering::Release);
        self.wake();
    }

    pub(super) fn has_predecessor(&self) -> bool {
        self.predecessor.load(Ordering::Acquire)
    }

    /// The runtime says that something happened.
    pub(crate) fn runtime_changed(&self) {
        self.stale_records.store(true, Ordering::Release);
        self.wake();
    }

    /// An object that the pod may wait for or show (a Secret, a claim, …) has changed.
    pub(crate) fn dependency_changed(&self) {
        self.stale_volumes.store(true, Ordering::Release);
        self.wake();
    }

    /// Makes the worker look at everything again.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Resolves when somebody has called [`Handle::wake`], or has since it resolved last.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// The worker has looked at the pod, and has told the API what it saw where it could.
    pub(super) fn mark_synced(&self) {
        self.synced.send_replace(true);
    }

    /// Resolves when the worker has looked at the pod once.
    pub(crate) async fn synced(&self) {
        // The sender lives as long as self: this cannot fail while we are borrowed.
        let _ = self.synced.subscribe().wait_for(|synced| *synced).await;
    }

    /// Whether any container of the pod was begun.
    pub(crate) fn has_run(&self) -> bool {
        !self.records.borrow().is_empty()
    }

    /// The runs of the pod's containers, with changes.
    pub(crate) fn records(&self) -> watch::Receiver<Vec<Record>> {
        self.records.subscribe()
    }
}

//! Tracks the pods of this node, starts a worker for each, and forwards changes to it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use codec::Codec;
use k8s_openapi::api::core::v1::Pod;
use node_plan::pod_actions::is_terminal;
use parking_lot::Mutex;
use plan_core::replacement::order::shares_files;
use plan_core::{Change, Key, Object, World};
use runtime::SandboxStatus;
use serde_json::json;
use tokio::sync::broadcast::error::RecvError;

use crate::error::Error;
use crate::host::Host;
use crate::inotify::{Watch, WatchFlags};
use crate::pod_handle::Handle;
use crate::worker::{self, WorkerExit};
use crate::{fence, log_history, pod_volumes, references};

/// The timeout for the first sync of all pods.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// The workers by pod uid.
pub(crate) struct Manager {
    host: Arc<Host>,
    workers: Mutex<HashMap<String, Arc<Handle>>>,
    /// Finished pods, which have no worker until they are deleted. Locked after `workers`.
    retired: Mutex<HashMap<Key, Arc<Handle>>>,
    /// Sandboxes from before the restart that no worker has adopted yet.
    recovered: Mutex<HashMap<String, SandboxStatus>>,
}

impl Manager {
    pub(crate) fn new(host: Arc<Host>) -> Arc<Self> {
        Arc::new(Self {
            host,
            workers: Mutex::default(),
            retired: Mutex::default(),
            recovered: Mutex::default(),
        })
    }

    /// The worker of a pod.
    pub(crate) fn find(&self, namespace: &str, name: &str, uid: &str) -> Option<Arc<Handle>> {
        let workers = self.workers.lock();
        if let Some(handle) = workers.get(uid) {
            return Some(Arc::clone(handle));
        }
        let key = Key::new(namespace, name);
        let retired = || self.retired.lock().get(&key).filter(|h| uid.is_empty() || h.uid == uid).cloned();
        workers.values().find(|handle| uid.is_empty() && handle.key == key).cloned().or_else(retired)
    }

    /// Adopts existing sandboxes, starts workers for this node's pods, and watches for changes. The informers must be
    /// synced, or a pod that is not cached yet would be treated as deleted. On return, each pod's status is up to date,
    /// so that no client mistakes a status from before the restart for a current one.
    pub(crate) async fn start(self: &Arc<Self>) -> Result<(), Error> {
        let sandboxes = self.host.runtime.list_pod_sandboxes().await.map_err(Error::Recover)?;
        let recovered = sandboxes.into_iter().map(|sandbox| (sandbox.config.id.clone(), sandbox));
        *self.recovered.lock() = recovered.collect();
        self.clean_up_orphans().await?;
        log_history::complete_records(&self.host, self.assigned_pods()).await;
        // Handle orphaned pods first, so that a replacement with the same name waits for them.
        let assigned: HashSet<String> =
            self.assigned_pods().iter().map(|pod| uid_of(pod).to_owned()).collect();
        self.terminate_orphans(|uid| !assigned.contains(uid));
        let listener = Arc::downgrade(self);
        // Subscribe before listing. Duplicates are handled idempotently.
        self.host.informers.on_change(move |world, change| {
            if let Some(manager) = listener.upgrade() {
                manager.on_change(world, change);
            }
        });
        // Start with the pods that were already running, so that they keep their resources. Among them, a terminating
        // pod precedes its replacement, which must wait for it.
        let mut pods = self.assigned_pods();
        pods.sort_by_key(|pod| (!has_started(pod), pod.metadata.deletion_timestamp.is_none()));
        for pod in pods {
            self.ensure_worker(pod);
        }
        self.terminate_orphans(|_| true);
        let first_syncs = futures::future::join_all(self.all().into_iter().map(|handle| async move {
            handle.synced().await;
        }));
        if tokio::time::timeout(INITIAL_SYNC_TIMEOUT, first_syncs).await.is_err() {
            tracing::warn!("the first sync of some pods has not finished yet");
        }
        Ok(())
    }

    fn assigned_pods(&self) -> Vec<Arc<Pod>> {
        let world = self.host.informers.world();
        world.pods.iter().filter(|pod| self.is_assigned(pod)).cloned().collect()
    }

    /// Releases the addresses and deletes the files of pods that have neither an object nor a sandbox. They remain if
    /// stead crashes after a pod's processes exit and before its cleanup.
    async fn clean_up_orphans(&self) -> Result<(), Error> {
        let mut known: HashSet<String> = self.recovered.lock().keys().cloned().collect();
        known.extend(self.assigned_pods().iter().map(|pod| uid_of(pod).to_owned()));
        let released = self.host.network.retain(known.clone()).await;
        for lease in released {
            tracing::info!(pod = %lease.pod.name, ip = %lease.ip, "released the address of an orphaned pod");
        }
        pod_volumes::remove_orphaned_dirs(&self.host, &known).await;
        Ok(())
    }

    /// Terminates recovered sandboxes whose pods no longer exist in the API.
    fn terminate_orphans(self: &Arc<Self>, is_orphan: impl Fn(&str) -> bool) {
        let stale: Vec<SandboxStatus> =
            self.recovered.lock().values().filter(|sandbox| is_orphan(&sandbox.config.id)).cloned().collect();
        for sandbox in stale {
            tracing::info!(pod = %sandbox.config.name, "terminating a sandbox whose pod was deleted");
            let pod = pod_from_sandbox(&self.host, &sandbox);
            self.ensure_worker(Arc::new(pod)).remove();
        }
    }

    /// Forwards runtime events to the workers until the event stream closes.
    pub(crate) async fn follow_runtime(self: Arc<Self>) {
        let mut events = self.host.runtime.events();
        // Catch up on events from before the subscription.
        for handle in self.all() {
            handle.runtime_changed();
        }
        loop {
            let affected: Vec<Arc<Handle>> = match events.recv().await {
                Ok(event) => self.workers.lock().get(&event.sandbox).cloned().into_iter().collect(),
                Err(RecvError::Lagged(_)) => self.all(),
                Err(RecvError::Closed) => return,
            };
            for handle in affected {
                handle.runtime_changed();
            }
        }
    }

    /// Wakes all pods when the image store changes, since they may be waiting for an image. Also triggers a node status
    /// update.
    pub(crate) async fn follow_images(self: Arc<Self>) {
        // Every process updates image names by renaming a new file over the old one.
        let watch = match Watch::open(self.host.images.dir(), WatchFlags::MOVED_TO) {
            Ok(watch) => watch,
            Err(error) => return tracing::warn!("images cannot be watched: {error}"),
        };
        while watch.changed().await.is_ok() {
            for handle in self.all() {
                handle.wake();
            }
            self.host.status_changed.notify_one();
            self.host.shared_images_changed.notify_one();
        }
    }

    /// Returns the finished pods.
    pub(crate) fn retired(&self) -> Vec<Arc<Handle>> {
        self.retired.lock().values().cloned().collect()
    }

    /// The workers of all pods that have not retired.
    pub(crate) fn all(&self) -> Vec<Arc<Handle>> {
        self.workers.lock().values().cloned().collect()
    }

    fn is_assigned(&self, pod: &Pod) -> bool {
        let node = pod.spec.as_ref().and_then(|s| s.node_name.as_deref());
        node == Some(self.host.config.name.as_str())
    }

    /// Handles an informer change. Notifications can be out of order, so this uses the cache's current state.
    fn on_change(self: &Arc<Self>, world: &World, change: &Change) {
        let Some(object) = change.new.as_ref().or(change.old.as_ref()) else { return };
        let Object::Pod(pod) = object else { return self.wake_dependents(object) };
        let key = Key::from_meta(&pod.metadata);
        let current = world.pods.get(&key.namespace, &key.name).filter(|pod| self.is_assigned(pod));
        let uid = current.map_or("", |pod| uid_of(pod));
        let mut workers = self.workers.lock();
        let retired = self.retired.lock().get(&key).cloned();
        for stale in workers.values().chain(&retired).filter(|handle| handle.key == key && handle.uid != uid)
        {
            stale.remove();
        }
        if let Some(handle) = retired {
            self.resume_if_needed(&mut workers, &handle);
        }
        drop(workers);
        if let Some(pod) = current {
            self.ensure_worker(Arc::clone(pod));
        }
    }

    /// Wakes the pods that depend on a Secret, ConfigMap, PVC or volume. A Node change retries admission, which depends
    /// on labels and taints.
    fn wake_dependents(&self, object: &Object) {
        let object_key = (&object.metadata().namespace, &object.metadata().name);
        let (kind, key) = match object {
            Object::Node(_) => return self.host.admission.wake(),
            Object::Secret(_) => ("Secret", object_key),
            Object::ConfigMap(_) => ("ConfigMap", object_key),
            Object::ServiceAccount(_) => ("ServiceAccount", object_key),
            Object::PersistentVolumeClaim(_) => ("PersistentVolumeClaim", object_key),
            Object::PersistentVolume(volume) => {
                let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
                let Some(claim) = claim else { return };
                ("PersistentVolumeClaim", (&claim.namespace, &claim.name))
            }
            _ => return,
        };
        let (Some(namespace), Some(name)) = key else { return };
        for handle in self.workers.lock().values().filter(|handle| handle.key.namespace == *namespace) {
            if references::uses(&handle.pod(), kind, name) {
                handle.dependency_changed();
            }
        }
    }

    /// Passes the pod on to its worker, or starts one.
    fn ensure_worker(self: &Arc<Self>, pod: Arc<Pod>) -> Arc<Handle> {
        let uid = uid_of(&pod).to_owned();
        let mut workers = self.workers.lock();
        if let Some(handle) = workers.get(&uid) {
            handle.update(pod);
            return Arc::clone(handle);
        }
        let retired = self.retired.lock().get(&Key::from_meta(&pod.metadata)).cloned();
        if let Some(handle) = retired.filter(|handle| handle.uid == uid) {
            handle.update(pod);
            self.resume_if_needed(&mut workers, &handle);
            return handle;
        }
        let recovered = self.recovered.lock().remove(&uid).map(|sandbox| sandbox.pid);
        let ran_before = recovered.is_some() || has_started(&pod);
        let handle = Handle::new(pod);
        if self.host.fence.is_pod_fenced(&handle.pod()) {
            handle.evict(fence::eviction(&self.host));
        }
        if ran_before {
            self.host.admission.admit_running(&handle);
        }
        if is_name_in_use(&workers, &handle) || (recovered.is_none() && is_claim_in_use(&workers, &handle)) {
            handle.set_predecessor(true);
        }
        workers.insert(uid, Arc::clone(&handle));
        drop(workers);
        self.spawn_worker(Arc::clone(&handle), recovered);
        handle
    }

    fn spawn_worker(self: &Arc<Self>, handle: Arc<Handle>, recovered: Option<Option<u32>>) {
        let manager = Arc::clone(self);
        self.host.work.spawn(async move {
            if manager.host.work.is_stopped() {
                return worker::Worker::observe(Arc::clone(&manager.host), handle, recovered).await;
            }
            match worker::run(Arc::clone(&manager.host), Arc::clone(&handle), recovered).await {
                WorkerExit::Removed => manager.on_pod_finished(&handle),
                WorkerExit::Retired => manager.retire(handle),
                WorkerExit::Stopped => {}
            }
        });
    }

    /// Takes a finished pod out of the workers, unless it was deleted since its worker last checked.
    fn retire(self: &Arc<Self>, handle: Arc<Handle>) {
        let mut workers = self.workers.lock();
        if !handle.can_retire() {
            return self.spawn_worker(handle, None);
        }
        workers.remove(&handle.uid);
        for pending in
            workers.values().filter(|other| other.key.namespace == handle.key.namespace && !other.has_run())
        {
            // It may be waiting for a PVC of the finished pod.
            pending.dependency_changed();
        }
        self.retired.lock().insert(handle.key.clone(), handle);
    }

    /// Starts a worker for a retired pod that is being deleted.
    fn resume_if_needed(self: &Arc<Self>, workers: &mut HashMap<String, Arc<Handle>>, handle: &Arc<Handle>) {
        if !handle.can_retire() {
            self.retired.lock().remove(&handle.key);
            workers.insert(handle.uid.clone(), Arc::clone(handle));
            self.spawn_worker(Arc::clone(handle), None);
        }
    }

    /// Removes a fully terminated pod, which frees its name and PVCs for a replacement.
    fn on_pod_finished(&self, handle: &Handle) {
        let mut workers = self.workers.lock();
        workers.remove(&handle.uid);
        let is_pending =
            |other: &&Arc<Handle>| other.key.namespace == handle.key.namespace && !other.has_run();
        workers.values().filter(is_pending).for_each(|pending| pending.dependency_changed());
        for successor in workers.values().filter(|other| other.has_predecessor()) {
            if !is_name_in_use(&workers, successor) && !is_claim_in_use(&workers, successor) {
                successor.set_predecessor(false);
            }
        }
    }
}

/// Returns whether another pod of the same name still has a worker.
fn is_name_in_use(workers: &HashMap<String, Arc<Handle>>, handle: &Handle) -> bool {
    workers.values().any(|other| other.key == handle.key && other.uid != handle.uid)
}

/// Returns whether a deleted replica of the pod's workload may still write to one of its volumes. If another replica
/// keeps running there, the application shares its files anyway.
fn is_claim_in_use(workers: &HashMap<String, Arc<Handle>>, handle: &Handle) -> bool {
    let pod = handle.pod();
    let others = workers.values().filter(|other| other.uid != handle.uid);
    let (deleted, kept): (Vec<&Arc<Handle>>, Vec<&Arc<Handle>>) = others
        .filter(|other| shares_files(&pod, &other.pod()) && !other.has_terminated())
        .partition(|other| other.is_removed() || other.pod().metadata.deletion_timestamp.is_some());
    !deleted.is_empty() && !kept.iter().any(|other| other.has_run())
}

fn uid_of(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// Returns whether the pod has been started and is not terminal.
fn has_started(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.start_time.is_some()) && !is_terminal(pod)
}

/// Builds a minimal Pod for a sandbox whose object has been deleted.
fn pod_from_sandbox(host: &Host, sandbox: &SandboxStatus) -> Pod {
    let config = &sandbox.config;
    let pod = json!({
        "metadata": {"name": config.name, "namespace": config.namespace, "uid": config.id},
        "spec": {"nodeName": host.config.name, "hostNetwork": config.host_network, "containers": []},
    });
    Pod::read(pod.into()).unwrap_or_default()
}

//! Which pods this node runs: starts a worker for each, and passes on what changes.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use planner::pod_actions::is_terminal;
use planner::{Change, Key, Object, World};
use runtime::SandboxStatus;
use serde_json::json;
use tokio::sync::broadcast::error::RecvError;

use crate::host::{Host, lock};
use crate::inotify::{Watch, WatchFlags};
use crate::worker::{self, Ended, Handle};
use crate::{Error, fence, pod_volumes, references};

/// How long the first look at all pods may take.
const FIRST_LOOK: Duration = Duration::from_secs(5);

/// The workers by pod uid.
pub(crate) struct Manager {
    host: Arc<Host>,
    workers: Mutex<HashMap<String, Arc<Handle>>>,
    /// Finished pods, which have no worker until they are deleted. Locked after `workers`.
    retired: Mutex<HashMap<Key, Arc<Handle>>>,
    /// Sandboxes that ran before this stead did, and wait for the workers of their pods.
    found: Mutex<HashMap<String, SandboxStatus>>,
}

impl Manager {
    pub(crate) fn new(host: Arc<Host>) -> Arc<Self> {
        Arc::new(Self { host, workers: Mutex::default(), retired: Mutex::default(), found: Mutex::default() })
    }

    /// The worker of a pod.
    pub(crate) fn find(&self, namespace: &str, name: &str, uid: &str) -> Option<Arc<Handle>> {
        let workers = lock(&self.workers);
        if let Some(handle) = workers.get(uid) {
            return Some(Arc::clone(handle));
        }
        let key = Key::new(namespace, name);
        let retired = || lock(&self.retired).get(&key).filter(|h| uid.is_empty() || h.uid == uid).cloned();
        workers.values().find(|handle| uid.is_empty() && handle.key == key).cloned().or_else(retired)
    }

    /// Takes over what ran before, begins with the pods that the API has for this node, and follows changes.
    /// The informers must be synced: a pod that is only not heard of yet would be taken for a deleted one.
    /// When this returns, the API knows of each of them how it is now: nobody takes what it was told before
    /// stead ended for the present.
    pub(crate) async fn start(self: &Arc<Self>) -> Result<(), Error> {
        let sandboxes = self.host.runtime.list_pod_sandboxes().await.map_err(Error::Recover)?;
        let found = sandboxes.into_iter().map(|sandbox| (sandbox.config.id.clone(), sandbox));
        *lock(&self.found) = found.collect();
        self.forget_strangers().await?;
        // Former pods come first: a successor of the same name must know of them before it begins.
        let ours: HashSet<String> = self.our_pods().iter().map(|pod| uid_of(pod).to_owned()).collect();
        self.end_former(|uid| !ours.contains(uid));
        let listener = Arc::downgrade(self);
        // Listening begins before looking: what comes twice is taken once.
        self.host.informers.on_change(move |world, change| {
            if let Some(manager) = listener.upgrade() {
                manager.changed(world, change);
            }
        });
        // Those that ran before come first: what they have is theirs.
        let mut pods = self.our_pods();
        pods.sort_by_key(|pod| !has_begun(pod));
        for pod in pods {
            self.begin(pod);
        }
        self.end_former(|_| true);
        let looks = futures::future::join_all(self.all().into_iter().map(|handle| async move {
            handle.looked().await;
        }));
        if tokio::time::timeout(FIRST_LOOK, looks).await.is_err() {
            tracing::warn!("some pods could not be looked at yet");
        }
        Ok(())
    }

    fn our_pods(&self) -> Vec<Arc<Pod>> {
        let world = self.host.informers.world();
        world.pods.iter().filter(|pod| self.is_ours(pod)).cloned().collect()
    }

    /// Gives back the addresses, and removes the files, of pods of which there is neither an object nor a
    /// sandbox: stead died between the end of their processes and the end of the rest.
    async fn forget_strangers(&self) -> Result<(), Error> {
        let mut known: HashSet<String> = lock(&self.found).keys().cloned().collect();
        known.extend(self.our_pods().iter().map(|pod| uid_of(pod).to_owned()));
        let given_back = self.host.network.retain(known.clone()).await;
        for lease in given_back {
            tracing::info!(pod = %lease.pod.name, ip = %lease.ip, "address of a former pod given back");
        }
        pod_volumes::forget_strangers(&self.host, &known).await;
        Ok(())
    }

    /// Ends the sandboxes found whose pods are gone from the API.
    fn end_former(self: &Arc<Self>, is_former: impl Fn(&str) -> bool) {
        let former: Vec<SandboxStatus> =
            lock(&self.found).values().filter(|sandbox| is_former(&sandbox.config.id)).cloned().collect();
        for sandbox in former {
            tracing::info!(pod = %sandbox.config.name, "its pod is gone from the API: it is ended");
            let pod = former_pod(&self.host, &sandbox);
            self.begin(Arc::new(pod)).remove();
        }
    }

    /// Hands on what the runtime tells, for ever.
    pub(crate) async fn follow_runtime(self: Arc<Self>) {
        let mut events = self.host.runtime.events();
        // What happened before anybody listened.
        for handle in self.all() {
            handle.runtime_changed();
        }
        loop {
            let concerned: Vec<Arc<Handle>> = match events.recv().await {
                Ok(event) => lock(&self.workers).get(&event.sandbox).cloned().into_iter().collect(),
                Err(RecvError::Lagged(_)) => self.all(),
                Err(RecvError::Closed) => return,
            };
            for handle in concerned {
                handle.runtime_changed();
            }
        }
    }

    /// Wakes the pods whenever the images have changed: one of them may wait for one. And tells of them.
    pub(crate) async fn follow_images(self: Arc<Self>) {
        // Names change by a new file in the place of the old one, whichever process did it.
        let watch = match Watch::of(self.host.images.dir(), WatchFlags::MOVED_TO) {
            Ok(watch) => watch,
            Err(error) => return tracing::warn!("images cannot be watched: {error}"),
        };
        while watch.changed().await.is_ok() {
            for handle in self.all() {
                handle.wake();
            }
            self.host.news.notify_one();
        }
    }

    /// Returns the finished pods.
    pub(crate) fn retired(&self) -> Vec<Arc<Handle>> {
        lock(&self.retired).values().cloned().collect()
    }

    /// The workers of all pods that have not retired.
    pub(crate) fn all(&self) -> Vec<Arc<Handle>> {
        lock(&self.workers).values().cloned().collect()
    }

    fn is_ours(&self, pod: &Pod) -> bool {
        let node = pod.spec.as_ref().and_then(|s| s.node_name.as_deref());
        node == Some(self.host.config.name.as_str())
    }

    /// Changes may be told in another order than they came: what counts is what the world has now.
    fn changed(self: &Arc<Self>, world: &World, change: &Change) {
        let Some(object) = change.new.as_ref().or(change.old.as_ref()) else { return };
        let Object::Pod(pod) = object else { return self.wake_dependents(object) };
        let key = Key::of(&pod.metadata);
        let current = world.pods.get(&key.namespace, &key.name).filter(|pod| self.is_ours(pod));
        let uid = current.map_or("", |pod| uid_of(pod));
        let mut workers = lock(&self.workers);
        let retired = lock(&self.retired).get(&key).cloned();
        for former in workers.values().chain(&retired).filter(|handle| handle.key == key && handle.uid != uid)
        {
            former.remove();
        }
        if let Some(handle) = retired {
            self.resume_if_needed(&mut workers, &handle);
        }
        drop(workers);
        if let Some(pod) = current {
            self.begin(Arc::clone(pod));
        }
    }

    /// Secrets, maps, claims and their volumes are what pods wait for. A node's labels and taints are what they are
    /// refused for.
    fn wake_dependents(&self, object: &Object) {
        let own = (&object.metadata().namespace, &object.metadata().name);
        let (kind, key) = match object {
            Object::Node(_) => return self.host.admission.wake(),
            Object::Secret(_) => ("Secret", own),
            Object::ConfigMap(_) => ("ConfigMap", own),
            Object::ServiceAccount(_) => ("ServiceAccount", own),
            Object::PersistentVolumeClaim(_) => ("PersistentVolumeClaim", own),
            Object::PersistentVolume(volume) => {
                let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
                let Some(claim) = claim else { return };
                ("PersistentVolumeClaim", (&claim.namespace, &claim.name))
            }
            _ => return,
        };
        let (Some(namespace), Some(name)) = key else { return };
        for handle in lock(&self.workers).values().filter(|handle| handle.key.namespace == *namespace) {
            if references::uses(&handle.pod(), kind, name) {
                handle.dependency_changed();
            }
        }
    }

    /// Passes the pod on to its worker, or starts one.
    fn begin(self: &Arc<Self>, pod: Arc<Pod>) -> Arc<Handle> {
        let uid = uid_of(&pod).to_owned();
        let mut workers = lock(&self.workers);
        if let Some(handle) = workers.get(&uid) {
            handle.update(pod);
            return Arc::clone(handle);
        }
        let retired = lock(&self.retired).get(&Key::of(&pod.metadata)).cloned();
        if let Some(handle) = retired.filter(|handle| handle.uid == uid) {
            handle.update(pod);
            self.resume_if_needed(&mut workers, &handle);
            return handle;
        }
        let found = lock(&self.found).remove(&uid).map(|sandbox| sandbox.pid);
        let ran_before = found.is_some() || has_begun(&pod);
        let handle = Handle::new(pod);
        if self.host.fence.has_given_up(&handle.pod()) {
            handle.evict(fence::eviction(&self.host));
        }
        if ran_before {
            self.host.admission.take(&handle);
        }
        if workers.values().any(|other| other.key == handle.key) {
            handle.set_predecessor(true);
        }
        workers.insert(uid, Arc::clone(&handle));
        drop(workers);
        self.spawn_worker(Arc::clone(&handle), found);
        handle
    }

    fn spawn_worker(self: &Arc<Self>, handle: Arc<Handle>, found: Option<Option<u32>>) {
        let manager = Arc::clone(self);
        self.host.work.spawn(async move {
            if manager.host.work.is_stopped() {
                return worker::Worker::observe(Arc::clone(&manager.host), handle, found).await;
            }
            match worker::run(Arc::clone(&manager.host), Arc::clone(&handle), found).await {
                Ended::Gone => manager.finished(&handle),
                Ended::Retired => manager.retire(handle),
                Ended::Stopped => {}
            }
        });
    }

    /// Takes a finished pod out of the workers, unless it was deleted since its worker last checked.
    fn retire(self: &Arc<Self>, handle: Arc<Handle>) {
        let mut workers = lock(&self.workers);
        if !handle.can_retire() {
            return self.spawn_worker(handle, None);
        }
        workers.remove(&handle.uid);
        for next in
            workers.values().filter(|other| other.key.namespace == handle.key.namespace && !other.has_run())
        {
            // It may be waiting for a PVC of the finished pod.
            next.dependency_changed();
        }
        lock(&self.retired).insert(handle.key.clone(), handle);
    }

    /// Starts a worker for a retired pod that is being deleted.
    fn resume_if_needed(self: &Arc<Self>, workers: &mut HashMap<String, Arc<Handle>>, handle: &Arc<Handle>) {
        if !handle.can_retire() {
            lock(&self.retired).remove(&handle.key);
            workers.insert(handle.uid.clone(), Arc::clone(handle));
            self.spawn_worker(Arc::clone(handle), None);
        }
    }

    /// A pod has ended for good: its name is free for a successor, and so are its claims.
    fn finished(&self, handle: &Handle) {
        let mut workers = lock(&self.workers);
        workers.remove(&handle.uid);
        let is_next = |other: &&Arc<Handle>| other.key.namespace == handle.key.namespace && !other.has_run();
        workers.values().filter(is_next).for_each(|next| next.dependency_changed());
        let mut same = workers.values().filter(|other| other.key == handle.key);
        if let (Some(successor), None) = (same.next(), same.next()) {
            successor.set_predecessor(false);
        }
    }
}

fn uid_of(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// Whether a node has taken the pod, and has not ended it.
fn has_begun(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.start_time.is_some()) && !is_terminal(pod)
}

/// What is known of a pod whose object is gone but whose sandbox is not.
fn former_pod(host: &Host, sandbox: &SandboxStatus) -> Pod {
    let config = &sandbox.config;
    let pod = json!({
        "metadata": {"name": config.name, "namespace": config.namespace, "uid": config.id},
        "spec": {"nodeName": host.config.name, "hostNetwork": config.host_network, "containers": []},
    });
    serde_json::from_value(pod).unwrap_or_default()
}

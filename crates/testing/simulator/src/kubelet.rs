//! A simulated kubelet that manages a Node, its pods and its volumes. It applies the real `node_plan::pod_actions` and
//! provisioner to a simulated host.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::Method;
use informers::{Executor, Informers, Recorder, send_json};
use kube::Client;
use parking_lot::Mutex;
use plan_core::storage::actions::{self, VolumeAction};
use plan_core::world::to_value;
use plan_core::{Action, Change, Key, Object};
use serde_json::json;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::faults::Fault;
use crate::process::Process;
use crate::sim::Sim;
use crate::worker::{self, Worker};

/// The interval between lease renewals.
const LEASE_RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// The delay before retrying a failure.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The user that informers authenticate as.
pub(crate) const INFORMER_USER: &str = "system:kube-controller-manager";
/// The user that provisions volumes.
const PROVISIONER_USER: &str = "system:serviceaccount:kube-system:stead-provisioner";
/// The API path of node leases.
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

/// A kubelet.
pub(crate) struct Kubelet {
    pub(crate) sim: Arc<Sim>,
    pub(crate) node: String,
    pub(crate) informers: Arc<Informers>,
    pub(crate) executor: Executor,
    provisioner: Executor,
    client: Client,
    /// Pod workers by pod UID.
    workers: Mutex<BTreeMap<String, Arc<Worker>>>,
    next_worker: AtomicU64,
    storage_changed: Notify,
}

/// A change reported by the informers.
enum Notification {
    Pod(Key),
    Storage,
}

/// Runs the kubelet indefinitely, restarting it after crashes and outages.
pub(crate) async fn run(sim: Arc<Sim>, node: String) {
    loop {
        let process = Arc::new(Process::new(&node, Some(Fault::KubeletKilled)));
        sim.trace(&format!("{node} starts"));
        tokio::select! {
            biased;
            () = process.wait_dead() => sleep(sim.rng.millis(10, 5_000)).await,
            downtime = next_outage(&sim) => {
                process.die();
                sleep(downtime).await;
            }
            () = run_once(Arc::clone(&sim), &process, &node) => {}
        }
        if sim.should_inject(Fault::NodeCrashed) {
            sim.trace(&format!("{node} loses power"));
            let now = sim.now();
            sim.hosts().power_off(&node, now);
        }
    }
}

/// Waits for the next node outage and returns its duration.
async fn next_outage(sim: &Sim) -> Duration {
    loop {
        sleep(sim.rng.millis(5_000, 120_000)).await;
        if sim.should_inject(Fault::NodeAway) {
            return sim.rng.millis(1_000, 600_000);
        }
    }
}

async fn run_once(sim: Arc<Sim>, process: &Arc<Process>, node: &str) {
    let client = sim.client(process, &format!("system:node:{node}"));
    // As in stead, the node reads through the process's shared informers and writes under its own identity.
    let informers = Informers::new(sim.client(process, INFORMER_USER), sim.clock());
    let recorder = Recorder::new(client.clone(), "kubelet", node, sim.clock());
    let (sender, mut notification) = mpsc::unbounded_channel();
    informers.on_change(move |_, change| {
        if let Some(notification) = to_notification(change) {
            let _ = sender.send(notification);
        }
    });
    let kubelet = Arc::new(Kubelet {
        provisioner: Executor::new(
            sim.client(process, PROVISIONER_USER),
            Arc::clone(&informers),
            recorder.clone(),
        ),
        executor: Executor::new(client.clone(), Arc::clone(&informers), recorder),
        sim,
        node: node.to_owned(),
        informers: Arc::clone(&informers),
        client,
        workers: Mutex::default(),
        next_worker: AtomicU64::default(),
        storage_changed: Notify::new(),
    });
    let mut tasks = JoinSet::new();
    tasks.spawn(Arc::clone(&informers).run(pending()));
    kubelet.register().await;
    informers.synced().await;
    let (heartbeat, provisioner, watcher) =
        (Arc::clone(&kubelet), Arc::clone(&kubelet), Arc::clone(&kubelet));
    tasks.spawn(async move { watcher.watch_runtime().await });
    tasks.spawn(async move { heartbeat.heartbeat().await });
    tasks.spawn(async move { provisioner.provision().await });
    // Start workers for old pods first, so that a replacement of the same name sees its predecessor.
    let sandboxes = kubelet.sim.hosts().sandboxes_of(node);
    for (uid, key) in sandboxes.iter().filter(|(uid, key)| !kubelet.is_current(uid, key)) {
        kubelet.start_worker(uid, key, &mut tasks);
    }
    let known: Vec<Key> = informers.world().pods.iter().map(|pod| Key::from_meta(&pod.metadata)).collect();
    for key in known {
        kubelet.sync_pod(&key, &mut tasks);
    }
    while let Some(notification) = notification.recv().await {
        match notification {
            Notification::Pod(key) => kubelet.sync_pod(&key, &mut tasks),
            Notification::Storage => {
                kubelet.storage_changed.notify_one();
                kubelet.workers.lock().values().for_each(|worker| worker.storage_changed());
            }
        }
    }
}

fn to_notification(change: &Change) -> Option<Notification> {
    match change.new.as_ref().or(change.old.as_ref())? {
        Object::Pod(pod) => Some(Notification::Pod(Key::from_meta(&pod.metadata))),
        Object::PersistentVolumeClaim(_)
        | Object::PersistentVolume(_)
        | Object::StorageClass(_)
        | Object::Node(_) => Some(Notification::Storage),
        _ => None,
    }
}

impl Kubelet {
    /// Wakes the workers for this pod name, and starts one if the pod is new.
    fn sync_pod(self: &Arc<Self>, key: &Key, tasks: &mut JoinSet<()>) {
        let local = {
            let world = self.informers.world();
            let cached = world.pods.get(&key.namespace, &key.name);
            let local = cached.filter(|pod| {
                pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) == Some(self.node.as_str())
            });
            local.and_then(|pod| pod.metadata.uid.clone())
        };
        self.workers.lock().values().filter(|worker| worker.key == *key).for_each(|worker| worker.wake());
        if let Some(uid) = local {
            self.start_worker(&uid, key, tasks);
        }
        // A change of a pod may free a volume that is to be deleted.
        self.storage_changed.notify_one();
    }

    /// Returns whether the API has the pod with this UID.
    fn is_current(&self, uid: &str, key: &Key) -> bool {
        let world = self.informers.world();
        let cached = world.pods.get(&key.namespace, &key.name);
        cached.is_some_and(|pod| pod.metadata.uid.as_deref() == Some(uid))
    }

    fn start_worker(self: &Arc<Self>, uid: &str, key: &Key, tasks: &mut JoinSet<()>) {
        let mut workers = self.workers.lock();
        if workers.contains_key(uid) {
            return;
        }
        let number = self.next_worker.fetch_add(1, Ordering::Relaxed);
        let worker = Arc::new(Worker::new(uid, key, number));
        workers.insert(uid.to_owned(), Arc::clone(&worker));
        drop(workers);
        let this = Arc::clone(self);
        tasks.spawn(async move {
            worker::run(&this, &worker).await;
            let mut workers = this.workers.lock();
            workers.remove(&worker.uid);
            workers.values().filter(|other| other.key == worker.key).for_each(|other| other.wake());
        });
    }

    /// Returns whether an earlier pod of the same name still has a worker.
    pub(crate) fn has_predecessor(&self, worker: &Worker) -> bool {
        let workers = self.workers.lock();
        workers.values().any(|other| other.key == worker.key && other.sequence < worker.sequence)
    }

    async fn watch_runtime(&self) {
        loop {
            self.sim.host_changed.notified().await;
            self.workers.lock().values().for_each(|worker| worker.wake());
        }
    }

    async fn register(&self) {
        let name = &self.node;
        let node = json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}},
            "spec": {},
        });
        let resources = json!({"cpu": "8", "memory": "16Gi", "pods": "110", "ephemeral-storage": "100Gi"});
        let status = json!({"status": {"capacity": resources, "allocatable": resources}});
        self.send_with_retry(Method::POST, "/api/v1/nodes", &node).await;
        self.send_with_retry(Method::PATCH, &format!("/api/v1/nodes/{name}/status"), &status).await;
        self.send_with_retry(Method::PATCH, &format!("/api/v1/nodes/{name}/status"), &self.ready_status())
            .await;
        let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": name, "namespace": "kube-node-lease"}, "spec": {"holderIdentity": name}});
        self.send_with_retry(Method::POST, LEASES, &lease).await;
    }

    /// Retries the request until it succeeds or returns AlreadyExists.
    async fn send_with_retry(&self, method: Method, path: &str, body: &serde_json::Value) {
        loop {
            match send_json(&self.client, method.clone(), path, body).await {
                Ok(_) => return,
                Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => return,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Returns the status patch that marks the node Ready.
    fn ready_status(&self) -> serde_json::Value {
        json!({"status": {"conditions": [{
            "type": "Ready", "status": "True", "reason": "KubeletReady", "message": "the simulated kubelet is well",
            "lastHeartbeatTime": apimachinery::time::format_seconds(self.sim.now()),
        }]}})
    }

    /// Returns whether the Node's Ready condition is False or Unknown.
    fn is_marked_not_ready(&self) -> bool {
        self.informers
            .world()
            .nodes
            .get("", &self.node)
            .is_some_and(|node| plan_core::nodes::is_marked_not_ready(node))
    }

    async fn heartbeat(&self) {
        loop {
            sleep(LEASE_RENEW_INTERVAL).await;
            if self.is_marked_not_ready() {
                let path = format!("/api/v1/nodes/{}/status", self.node);
                let _ = send_json(&self.client, Method::PATCH, &path, &self.ready_status()).await;
            }
            let at = apimachinery::time::format_micros(self.sim.now());
            let path = format!("{LEASES}/{}", self.node);
            // Ignore a failed heartbeat; the next one replaces it.
            let _ = send_json(&self.client, Method::PATCH, &path, &json!({"spec": {"renewTime": at}})).await;
        }
    }

    async fn provision(&self) {
        loop {
            let actions = actions::plan(&self.informers.world(), &self.node, "/volumes");
            let mut is_done = true;
            for action in actions {
                is_done &= self.act_on_volume(action).await;
            }
            if is_done {
                self.storage_changed.notified().await;
            } else {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Executes a volume action. Returns false if it must be retried.
    async fn act_on_volume(&self, action: VolumeAction) -> bool {
        let writes = match action {
            VolumeAction::ProvisionVolume { volume, .. } => {
                let name = volume.metadata.name.clone().unwrap_or_default();
                self.sim.hosts().create_directory(&name);
                vec![Action::Create(to_value(&*volume))]
            }
            VolumeAction::DeleteVolume { volume, .. } => {
                let now = self.sim.now();
                // A force-deleted pod may still be writing.
                if self.sim.hosts().user_of(&volume.name, now).is_some() {
                    return false;
                }
                let deleted = self.sim.hosts().delete_directory(&volume.name, now);
                deleted.unwrap_or_else(|violation| self.sim.fail(violation));
                vec![Action::Delete { target: volume, resource_version: None, grace_period: None }]
            }
            // Simulated directories have unlimited capacity.
            VolumeAction::Expand(expansion) => expansion.on_success,
            // Snapshots are not simulated.
            VolumeAction::Snapshot(_) => Vec::new(),
        };
        for write in &writes {
            match self.provisioner.execute_action(write).await {
                Ok(()) => {}
                Err(error) => return error.is_stale(),
            }
        }
        true
    }
}

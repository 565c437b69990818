//! A test node whose stead process can be stopped and restarted.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::inject::{Clock, Random};
use apiserver::node_streams::NoStreams;
use apiserver::{ApiServer, UserInfo};
use futures::TryStreamExt;
use images::ImageStore;
use informers::{Clients, Informers};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Event, Node as NodeObject, PersistentVolume, PersistentVolumeClaim, Pod,
};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use kube::{Client, Resource};
use network::Network;
use node::Node;
use plan_core::fencing::{FENCED_ANNOTATION, LEASE_NAMESPACE};
use runtime::{Mount, Runtime};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use volumes::Volumes;

use crate::flaky::FlakyRuntime;
use crate::setup::{client_with_stalled_watches, import_app, isolated_network};

/// A test node: the state that survives restarts, and the current stead instance.
pub(crate) struct TestNode {
    pub(crate) runtime: Arc<FlakyRuntime>,
    api: ApiServer,
    network: Arc<Network>,
    dir: tempfile::TempDir,
    /// The plural names of the kinds whose watches deliver no events.
    stalled_kinds: &'static [&'static str],
    /// The fencing timeout for the next start.
    pub(crate) fence_after: Option<Duration>,
    /// The eviction thresholds for the next start. Empty by default, so that the host's free resources do not matter.
    pub(crate) eviction_hard: &'static str,
    stead: Option<tokio::runtime::Runtime>,
    node: Option<(oneshot::Sender<()>, tokio::task::JoinHandle<()>)>,
    pub(crate) agent: Option<Node>,
    pub(crate) test: tokio::runtime::Runtime,
}

impl TestNode {
    /// Starts a node with stead running and an image named `app`.
    pub(crate) fn start() -> Self {
        Self::start_with(Clock::new(Timestamp::now))
    }

    /// Starts a node whose API server uses `clock`.
    pub(crate) fn start_with(clock: Clock) -> Self {
        Self::start_with_stalled_watches(clock, &[])
    }

    /// Starts a node whose watches of some kinds deliver no events, as on an overloaded host.
    pub(crate) fn start_with_stalled_watches(clock: Clock, stalled_kinds: &'static [&'static str]) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), clock, stalled_kinds)
    }

    /// Starts a node whose data directory is a file system of 16 MiB.
    pub(crate) fn start_on_small_disk() -> Self {
        let dir = tempfile::tempdir().unwrap();
        rustix::mount::mount("tmpfs", dir.path(), "tmpfs", rustix::mount::MountFlags::empty(), c"size=16m")
            .unwrap();
        Self::start_in(dir, Clock::new(Timestamp::now), &[])
    }

    fn start_in(dir: tempfile::TempDir, clock: Clock, stalled_kinds: &'static [&'static str]) -> Self {
        let test = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let api = ApiServer::new(apiserver::Config {
            store: Arc::new(store::Memory::new()),
            service_cidr: "10.43.0.0/16".to_owned(),
            streams: Arc::new(NoStreams),
            tokens: Arc::new(apiserver::TokenKey::generate().expect("a key")),
            clock,
            random: Random::seeded(1),
        });
        test.block_on(api.bootstrap()).unwrap();
        import_app(dir.path());
        let runtime = FlakyRuntime::new();
        let network = isolated_network(dir.path());
        let runtime = Arc::new(runtime);
        let mut this = Self {
            runtime,
            api,
            network,
            dir,
            stalled_kinds,
            fence_after: None,
            eviction_hard: "",
            stead: None,
            node: None,
            agent: None,
            test,
        };
        this.populate_default_namespace();
        this.up();
        this
    }

    /// Creates the ServiceAccount and root CA ConfigMap that the namespace controller would create in `default`.
    fn populate_default_namespace(&self) {
        let account = json!({"metadata": {"name": "default"}});
        let root_ca = json!({"metadata": {"name": "kube-root-ca.crt"}, "data": {"ca.crt": "a certificate"}});
        for (plural, object) in [("serviceaccounts", account), ("configmaps", root_ca)] {
            let path = format!("/api/v1/namespaces/default/{plural}");
            let created = async {
                informers::send_json(&self.client("test"), http::Method::POST, &path, &object).await
            };
            self.test.block_on(created).unwrap();
        }
    }

    /// Starts the node agent.
    pub(crate) fn up(&mut self) {
        let stead =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let config = node::Config {
            name: "n".to_owned(),
            pods_dir: self.dir.path().join("pods"),
            var_log: self.dir.path().join("var-log"),
            volumes_dir: self.dir.path().join("volumes"),
            host_ip: self.network.gateway().into(),
            kubelet_port: 0,
            is_service_status_writer: tokio::sync::watch::Sender::new(true).subscribe(),
            cluster_dns: self.network.gateway(),
            cluster_domain: "cluster.local".to_owned(),
            mirrors: Vec::new(),
            pressure: node::PressureConfig {
                thresholds: self.eviction_hard.parse().unwrap(),
                ..Default::default()
            },
            max_pods: 110,
            pod_cidr_v6: None,
            provider_id: None,
            registry_certs: self.dir.path().join("certs.d"),
            allowed_unsafe_sysctls: Vec::new(),
            runtime_handlers: Vec::new(),
            overlay_transport: None,
            fence_after: self.fence_after,
            fence_file: self.dir.path().join("fence"),
        };
        stead.block_on(async {
            let api = self.api.clone();
            let clients =
                Clients::new(move |user| Client::new(api.service(UserInfo::component(user)), "default"));
            let watch_client = client_with_stalled_watches(&self.api, self.stalled_kinds);
            let informers = Informers::new(watch_client, Clock::new(Timestamp::now));
            tokio::spawn(Arc::clone(&informers).run(std::future::pending()));
            let dependencies = node::Dependencies {
                clients,
                informers,
                runtime: Arc::clone(&self.runtime) as Arc<dyn Runtime>,
                network: Arc::clone(&self.network),
                volumes: Arc::new(Volumes::open(&self.dir.path().join("volumes")).unwrap()),
                images: ImageStore::open(&self.dir.path().join("images")).unwrap(),
            };
            let node = Node::start(config, dependencies).await.unwrap();
            self.agent = Some(node.clone());
            let (stop_sender, stopped) = oneshot::channel::<()>();
            let running = tokio::spawn(node.run(async move {
                // A crash drops both the sender and this task.
                let _ = stopped.await;
            }));
            self.node = Some((stop_sender, running));
        });
        self.stead = Some(stead);
    }

    /// Signals the node to stop, and returns a function that waits for it.
    pub(crate) fn stop(&mut self) -> impl FnOnce(&Self) + use<> {
        let (stop_sender, running) = self.node.take().expect("stead runs");
        stop_sender.send(()).unwrap();
        move |this| this.test.block_on(running).unwrap()
    }

    /// Simulates a crash by dropping all of the node's tasks.
    pub(crate) fn crash(&mut self) {
        self.stead.take().expect("stead runs").shutdown_timeout(Duration::from_secs(5));
        self.node = None;
        self.agent = None;
    }

    fn client(&self, user: &str) -> Client {
        Client::new(self.api.service(UserInfo::internal(user)), "default")
    }

    fn namespaced_api<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope> + Clone + DeserializeOwned,
        K: std::fmt::Debug,
    {
        let _guard = self.test.enter();
        Api::default_namespaced(self.client("test"))
    }

    /// Creates a pod with one container, `main`, on this node, and returns its UID.
    pub(crate) fn create(&self, name: &str, spec: &Value) -> String {
        self.create_with_metadata(&json!({"name": name}), spec)
    }

    /// Like [`Self::create`], for a pod with more than a name.
    pub(crate) fn create_with_metadata(&self, metadata: &Value, spec: &Value) -> String {
        let mut pod = json!({
            "metadata": metadata,
            "spec": {"nodeName": "n", "hostNetwork": true,
                "containers": [{"name": "main", "image": "app", "command": ["run"]}]},
        });
        for (key, value) in spec.as_object().into_iter().flatten() {
            pod["spec"][key] = value.clone();
        }
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let created =
            self.test.block_on(self.namespaced_api::<Pod>().create(&PostParams::default(), &pod)).unwrap();
        created.metadata.uid.unwrap()
    }

    pub(crate) fn delete(&self, name: &str, grace: u32) {
        let params = DeleteParams { grace_period_seconds: Some(grace), ..DeleteParams::default() };
        self.test.block_on(self.namespaced_api::<Pod>().delete(name, &params)).unwrap();
    }

    /// The node's object.
    pub(crate) fn node(&self) -> NodeObject {
        self.test.block_on(async { Api::all(self.client("test")).get("n").await.unwrap() })
    }

    /// Deletes the Node and waits for a Ready replacement. Returns both UIDs.
    pub(crate) fn delete_node(&self) -> [Option<String>; 2] {
        self.test.block_on(async {
            let nodes: Api<NodeObject> = Api::all(self.client("test"));
            let previous = nodes.get("n").await.unwrap().metadata.uid;
            nodes.delete("n", &DeleteParams::default()).await.unwrap();
            let is_next = |node: &NodeObject, is_deleted: bool| {
                !is_deleted && node.metadata.uid != previous && is_node_ready(node)
            };
            let next = watch_until(&nodes, is_next).await.metadata.uid;
            [previous, next]
        })
    }

    /// Sets the node's Ready condition to Unknown, and waits until it is True again.
    pub(crate) fn mark_unknown_and_wait_ready(&self) {
        self.test.block_on(async {
            let nodes: Api<NodeObject> = Api::all(self.client("test"));
            let unknown_status = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
            let params = PatchParams::default();
            let patched = nodes.patch_status("n", &params, &Patch::Merge(&unknown_status)).await.unwrap();
            assert!(!is_node_ready(&patched));
            watch_until(&nodes, |node: &NodeObject, is_deleted: bool| !is_deleted && is_node_ready(node))
                .await;
        });
    }

    /// Waits until the node has renewed its lease.
    pub(crate) fn wait_for_lease_renewal(&self) {
        self.test.block_on(async {
            let leases: Api<Lease> = Api::namespaced(self.client("test"), "kube-node-lease");
            let renewed_at = |lease: &Lease| lease.spec.as_ref().and_then(|spec| spec.renew_time.clone());
            let first = watch_until(&leases, |_, is_deleted| !is_deleted).await;
            assert_eq!(first.metadata.name.as_deref(), Some("n"));
            watch_until(&leases, |lease, is_deleted| !is_deleted && renewed_at(lease) > renewed_at(&first))
                .await;
        });
    }

    /// Waits until an annotation of the node's Lease has this value.
    pub(crate) fn wait_for_lease_annotation(&self, key: &str, value: Option<&str>) {
        let annotation =
            |lease: &Lease| lease.metadata.annotations.as_ref().and_then(|all| all.get(key).cloned());
        self.test.block_on(async {
            let leases: Api<Lease> = Api::namespaced(self.client("test"), LEASE_NAMESPACE);
            watch_until(&leases, |lease, is_deleted| !is_deleted && annotation(lease).as_deref() == value)
                .await;
        });
    }

    /// Marks the node's Lease as fenced, as the controllers do when the node is out of contact for too long.
    pub(crate) fn mark_fenced(&self) {
        let mark =
            Patch::Merge(json!({"metadata": {"annotations": {FENCED_ANNOTATION: "2026-01-01T00:00:00Z"}}}));
        self.test.block_on(async {
            let leases: Api<Lease> = Api::namespaced(self.client("test"), LEASE_NAMESPACE);
            leases.patch("n", &PatchParams::default(), &mark).await.unwrap();
        });
    }

    /// Returns the fence deadline that the shims would enforce, as time since boot.
    pub(crate) fn fence_deadline(&self) -> Option<Duration> {
        runtime::fence::read(&self.dir.path().join("fence"))
    }

    pub(crate) fn pod(&self, name: &str) -> Pod {
        self.test.block_on(self.namespaced_api::<Pod>().get(name)).unwrap()
    }

    /// Waits until a pod satisfies `predicate`.
    pub(crate) fn pod_until(&self, name: &str, predicate: impl Fn(&Pod) -> bool) -> Pod {
        self.wait_until(name, |pod: Option<&Pod>| pod.is_some_and(&predicate)).unwrap()
    }

    pub(crate) fn wait_ready(&self, name: &str) -> Pod {
        self.pod_until(name, is_ready)
    }

    /// Waits until the API has no such pod (or one with another uid).
    pub(crate) fn wait_deleted(&self, name: &str, uid: &str) {
        let is_deleted = |pod: Option<&Pod>| pod.is_none_or(|p| p.metadata.uid.as_deref() != Some(uid));
        self.wait_until::<Pod>(name, is_deleted);
    }

    /// Waits for a pod's event with this reason, and returns its message.
    pub(crate) fn event(&self, pod: &str, reason: &str) -> String {
        let is_match = |event: &Event| {
            event.involved_object.name.as_deref() == Some(pod) && event.reason.as_deref() == Some(reason)
        };
        let found =
            self.test.block_on(watch_until(&self.namespaced_api::<Event>(), |event, _| is_match(event)));
        found.message.unwrap_or_default()
    }

    /// Returns the messages of a pod's existing events with this reason.
    pub(crate) fn events(&self, pod: &str, reason: &str) -> Vec<String> {
        let all = self.test.block_on(self.namespaced_api::<Event>().list(&ListParams::default())).unwrap();
        let matching = all.items.into_iter().filter(|event| {
            event.involved_object.name.as_deref() == Some(pod) && event.reason.as_deref() == Some(reason)
        });
        matching.filter_map(|event| event.message).collect()
    }

    fn wait_until<K>(&self, name: &str, predicate: impl Fn(Option<&K>) -> bool) -> Option<K>
    where
        K: Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope> + Clone + DeserializeOwned,
        K: std::fmt::Debug + Send + 'static,
    {
        self.test.block_on(async {
            let api = self.namespaced_api::<K>();
            let current = api.get_opt(name).await.unwrap();
            if predicate(current.as_ref()) {
                return current;
            }
            let is_match = |object: &K, is_deleted: bool| {
                object.meta().name.as_deref() == Some(name) && predicate((!is_deleted).then_some(object))
            };
            let found = watch_until(&api, is_match).await;
            predicate(Some(&found)).then_some(found)
        })
    }

    /// Waits until the runtime satisfies `predicate`.
    pub(crate) fn runtime_until(&self, predicate: impl Fn(&FlakyRuntime) -> bool) {
        self.test.block_on(async {
            let (mut events, mut failures) = (self.runtime.events(), self.runtime.failed.subscribe());
            let mut share_updates = self.runtime.cpu_share_updates.subscribe();
            while !predicate(&self.runtime) {
                tokio::select! {
                    event = events.recv() => drop(event.unwrap()),
                    failure = failures.changed() => failure.unwrap(),
                    share_updates = share_updates.changed() => share_updates.unwrap(),
                }
            }
        });
    }

    /// Returns the runtime IDs of a sandbox's containers.
    pub(crate) fn containers(&self, sandbox: &str) -> Vec<String> {
        let all = self.test.block_on(self.runtime.fake.containers(sandbox)).unwrap_or_default();
        all.into_iter().map(|container| container.config.id).collect()
    }

    /// Returns the mount at `path` in the first run of `main`.
    pub(crate) fn mount(&self, sandbox: &str, path: &str) -> Mount {
        let all = self.test.block_on(self.runtime.fake.containers(sandbox)).unwrap();
        let run = all.into_iter().find(|container| container.config.id == "main.0").expect("a run");
        let mut mounts = run.config.mounts.into_iter();
        mounts.find(|mount| mount.destination.to_str() == Some(path)).expect("a mount")
    }

    /// Removes a sandbox and its records, as `stead down` does.
    pub(crate) fn remove_sandbox(&self, uid: &str) {
        self.test.block_on(async {
            self.runtime.fake.stop_pod_sandbox(uid).await.unwrap();
            self.runtime.fake.remove_pod_sandbox(uid).await.unwrap();
        });
    }

    /// Returns the UIDs of all sandboxes.
    pub(crate) fn sandboxes(&self) -> Vec<String> {
        let all = self.test.block_on(self.runtime.fake.list_pod_sandboxes()).unwrap();
        all.into_iter().map(|sandbox| sandbox.config.id).collect()
    }

    /// Returns whether `path` exists in a pod's directory. An empty path checks the directory itself.
    pub(crate) fn has_files(&self, uid: &str, path: &str) -> bool {
        self.dir.path().join("pods").join(uid).join(path).exists()
    }

    /// Returns the host directory of a pod's volumes.
    pub(crate) fn volumes_of(&self, uid: &str) -> PathBuf {
        self.dir.path().join("pods").join(uid).join("volumes")
    }

    /// Returns the host path of a pod's service account token.
    pub(crate) fn token(&self, uid: &str) -> PathBuf {
        let volumes = std::fs::read_dir(self.volumes_of(uid)).unwrap();
        let mut paths = volumes.map(|entry| entry.unwrap().path().join("token"));
        paths.find(|path| path.exists()).expect("a token")
    }

    /// Opens the volume store directly, as an administrator's command would.
    pub(crate) fn volumes(&self) -> Volumes {
        Volumes::open(&self.dir.path().join("volumes")).unwrap()
    }

    /// Creates a PersistentVolume and a bound PVC, both with this name.
    pub(crate) fn bind_volume(&self, name: &str, source: &Value) {
        let hosts = json!([{"key": "kubernetes.io/hostname", "operator": "In", "values": ["n"]}]);
        let capacity = json!({"storage": "1"});
        let claim = json!({"metadata": {"name": name}, "spec": {"volumeName": name, "storageClassName": "",
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": capacity}}});
        let claim: PersistentVolumeClaim = serde_json::from_value(claim).unwrap();
        self.test.block_on(async {
            let claims = self.namespaced_api::<PersistentVolumeClaim>();
            let uid = claims.create(&PostParams::default(), &claim).await.unwrap().metadata.uid;
            let mut volume = json!({"metadata": {"name": name}, "spec": {"capacity": capacity,
                "accessModes": ["ReadWriteOnce"], "claimRef": {"namespace": "default", "name": name, "uid": uid},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": hosts}]}}}});
            for (key, value) in source.as_object().into_iter().flatten() {
                volume["spec"][key] = value.clone();
            }
            let volume: PersistentVolume = serde_json::from_value(volume).unwrap();
            let volumes: Api<PersistentVolume> = Api::all(self.client("test"));
            volumes.create(&PostParams::default(), &volume).await.unwrap();
            let bound = Patch::Merge(json!({"status": {"phase": "Bound"}}));
            claims.patch_status(name, &PatchParams::default(), &bound).await.unwrap();
        });
    }

    /// Deletes a PVC. It stays Terminating while a pod uses it.
    pub(crate) fn delete_claim(&self, name: &str) {
        let claims = self.namespaced_api::<PersistentVolumeClaim>();
        self.test.block_on(claims.delete(name, &DeleteParams::default())).unwrap();
    }

    /// Creates or updates a ConfigMap with the single key `value`.
    pub(crate) fn set_config_map(&self, name: &str, value: &str) {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": value}});
        let (maps, params) = (self.namespaced_api::<ConfigMap>(), PatchParams::apply("test"));
        self.test.block_on(maps.patch(name, &params, &Patch::Apply(map))).unwrap();
    }

    /// Creates a Released local volume with the Delete policy and a finalizer, and waits until it is being deleted.
    pub(crate) fn release_volume(&self, claim: &str) -> String {
        let name = format!("pvc-{claim}");
        let spec = volumes::VolumeSpec { name: name.clone(), capacity_bytes: 1, ..Default::default() };
        let path = self.volumes().provision(&spec).unwrap();
        let hosts = json!([{"key": "kubernetes.io/hostname", "operator": "In", "values": ["n"]}]);
        let volume = json!({"metadata": {"name": name, "finalizers": ["example.com/held"],
                "annotations": {"pv.kubernetes.io/provisioned-by": "stead.dev/local"}},
            "spec": {"capacity": {"storage": "1"}, "accessModes": ["ReadWriteOnce"], "local": {"path": path},
                "claimRef": {"namespace": "default", "name": claim, "uid": claim},
                "persistentVolumeReclaimPolicy": "Delete",
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": hosts}]}}}});
        let volume: PersistentVolume = serde_json::from_value(volume).unwrap();
        self.test.block_on(async {
            let all: Api<PersistentVolume> = Api::all(self.client("test"));
            all.create(&PostParams::default(), &volume).await.unwrap();
            let released = json!({"status": {"phase": "Released"}});
            all.patch_status(&name, &PatchParams::default(), &Patch::Merge(&released)).await.unwrap();
            watch_until(&all, |volume, _| {
                volume.metadata.name.as_ref() == Some(&name) && volume.metadata.deletion_timestamp.is_some()
            })
            .await;
        });
        name
    }

    /// Creates a pod directory like one left by a crash before cleanup.
    pub(crate) fn create_orphaned_pod_dir(&self, uid: &str) {
        std::fs::create_dir_all(self.dir.path().join("pods").join(uid).join("logs")).unwrap();
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        if let Some(stead) = self.stead.take() {
            stead.shutdown_timeout(Duration::from_secs(5));
        }
        // The network namespace needs no cleanup, but volumes may still be mounted on the host.
        let result = volumes::tear_down(&self.dir.path().join("pods"));
        // Only a small disk is a mount point.
        let _ = rustix::mount::unmount(self.dir.path(), rustix::mount::UnmountFlags::DETACH);
        assert!(result.is_ok() || std::thread::panicking(), "{result:?}");
    }
}

/// Lists and watches until an object satisfies `predicate`, whose second argument is whether it was deleted.
async fn watch_until<K>(api: &Api<K>, predicate: impl Fn(&K, bool) -> bool) -> K
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + std::fmt::Debug + Send + 'static,
{
    loop {
        let list = api.list(&ListParams::default()).await.unwrap();
        if let Some(found) = list.items.into_iter().find(|object| predicate(object, false)) {
            return found;
        }
        let from = list.metadata.resource_version.unwrap_or_default();
        let events = api.watch(&WatchParams::default(), &from).await.unwrap();
        futures::pin_mut!(events);
        while let Some(event) = events.try_next().await.unwrap() {
            let (object, is_deleted) = match event {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => (object, false),
                WatchEvent::Deleted(object) => (object, true),
                WatchEvent::Bookmark(_) | WatchEvent::Error(_) => continue,
            };
            if predicate(&object, is_deleted) {
                return object;
            }
        }
    }
}

fn is_node_ready(node: &NodeObject) -> bool {
    let conditions = node.status.as_ref().and_then(|s| s.conditions.as_ref());
    conditions.is_some_and(|all| all.iter().any(|c| c.type_ == "Ready" && c.status == "True"))
}

pub(crate) fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|s| s.conditions.as_ref());
    conditions.is_some_and(|all| all.iter().any(|c| c.type_ == "Ready" && c.status == "True"))
}

/// The restart count of the first container.
pub(crate) fn restarts(pod: &Pod) -> i32 {
    let statuses = pod.status.as_ref().and_then(|s| s.container_statuses.as_ref());
    statuses.map_or(0, |all| all[0].restart_count)
}

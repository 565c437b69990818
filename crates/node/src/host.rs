//! What all pod workers share: the node's settings and its hands.

use std::collections::HashSet;
use std::io::Read;
use std::net::Ipv4Addr;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use apimachinery::inject::Clock;
use client::{Clients, Executor, Informers, Recorder};
use images::{ImageStore, Mirror};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use network::{Network, Transport};
use planner::nodes::{event_ref, status_change_message};
use planner::scheduler::SysctlPattern;
use planner::world::object_ref;
use planner::{EventType, field_path};
use runtime::Runtime;
use tokio::sync::{Notify, Semaphore, watch};
use volumes::Volumes;

use crate::admission::Admission;
use crate::env::DownwardContext;
use crate::fence::Fence;
use crate::host_network::HostNetwork;
use crate::metrics::Operations;
use crate::overlay::OverlayHandle;
use crate::policies::Policies;
use crate::pressure::{PressureConfig, PressureMonitor};
use crate::services::ProxySyncState;
use crate::tokens::Tokens;
use crate::work::PodTasks;

/// The node's settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's name on the API.
    pub name: String,
    /// Where pods' files are kept: `DIR/pods`.
    pub pods_dir: PathBuf,
    /// Where stead's own volumes are kept: `DIR/volumes`.
    pub volumes_dir: PathBuf,
    /// The node's address at startup.
    pub host_ip: Ipv4Addr,
    /// Whether this node writes where services are reached: one does it for all, and it may become another one.
    pub is_service_status_writer: watch::Receiver<bool>,
    /// Where pods ask for names.
    pub cluster_dns: Ipv4Addr,
    /// `cluster.local`.
    pub cluster_domain: String,
    /// Where else to look for a registry's images.
    pub mirrors: Vec<Mirror>,
    /// Where the certificates of registries are: `DIR/certs.d`.
    pub registry_certs: PathBuf,
    /// The most pods that this node takes.
    pub max_pods: u32,
    /// When memory and disk are short.
    pub pressure: PressureConfig,
    /// Kernel parameters that pods may set besides the safe ones.
    pub allowed_unsafe_sysctls: Vec<SysctlPattern>,
    /// How pods of several machines reach each other; `None`: as the others say. See [`planner::overlay::TRANSPORT`].
    pub overlay_transport: Option<Transport>,
    /// After which time without being heard the node ends its pods, so that they can run elsewhere. `None`: never.
    pub fence_after: Option<Duration>,
    /// What its shims look at for that: [`runtime::fence::FILE`] beside their sockets.
    pub fence_file: PathBuf,
}

/// What the node works with.
pub struct Dependencies {
    /// The API.
    pub clients: Clients,
    /// The world, kept current by somebody.
    pub informers: Arc<Informers>,
    /// Containers.
    pub runtime: Arc<dyn Runtime>,
    /// Addresses.
    pub network: Arc<Network>,
    /// Claims' data.
    pub volumes: Arc<Volumes>,
    /// Images.
    pub images: Arc<ImageStore>,
}

/// Who makes local volumes: upstream, a provisioner outside of it.
const PROVISIONER: &str = "system:serviceaccount:kube-system:stead-provisioner";
/// Who says where services are reached.
const SERVICE_CONTROLLER: &str = "system:serviceaccount:kube-system:service-controller";

/// What writes as one user.
pub(crate) struct ApiWriter {
    pub(crate) executor: Executor,
    pub(crate) recorder: Recorder,
}

impl ApiWriter {
    fn new(client: Client, informers: &Arc<Informers>, component: &'static str, config: &Config) -> Self {
        let recorder = Recorder::new(client.clone(), component, &config.name, Clock::new(now));
        Self { executor: Executor::new(client, Arc::clone(informers), recorder.clone()), recorder }
    }
}

/// The most of a seccomp profile that is read, in bytes.
const MAX_SECCOMP_PROFILE_SIZE: u64 = 1 << 20;

/// Containers that are made at the same time on this node; more wait.
const MAX_CONCURRENT_STARTS: usize = 8;

/// The node's settings and hands, shared by all workers.
pub(crate) struct Host {
    pub(crate) config: Config,
    pub(crate) client: Client,
    pub(crate) informers: Arc<Informers>,
    pub(crate) executor: Executor,
    pub(crate) recorder: Recorder,
    /// Those of who makes and deletes volumes, which is no node's right.
    pub(crate) provisioner: ApiWriter,
    /// Those of who writes where services are reached.
    pub(crate) service_controller: ApiWriter,
    pub(crate) runtime: Arc<dyn Runtime>,
    /// How long it takes for what.
    pub(crate) operations: Operations,
    pub(crate) network: Arc<Network>,
    pub(crate) volumes: Arc<Volumes>,
    /// The uids of volumes whose data went to the trash, as long as their objects are still seen.
    pub(crate) trashed: Mutex<HashSet<String>>,
    /// Held by the copy whose pods were told of it: a pod that hears of the end of one may write while another goes on.
    pub(crate) quiesce_lock: Arc<tokio::sync::Mutex<()>>,
    pub(crate) images: Arc<ImageStore>,
    pub(crate) start_permits: Semaphore,
    pub(crate) admission: Admission,
    /// Services, as far as the kernel knows them.
    pub(crate) services: ProxySyncState,
    /// Who may connect to whom.
    pub(crate) policies: Policies,
    /// The way to pods of other machines.
    pub(crate) overlay: OverlayHandle,
    /// Until when pods may run.
    pub(crate) fence: Fence,
    /// What the machine is short of.
    pub(crate) pressure: PressureMonitor,
    /// Of the pods' service accounts.
    pub(crate) tokens: Tokens,
    /// The workers of pods, and what they do beside their loops.
    pub(crate) work: PodTasks,
    /// The API is to hear anew how the node is.
    pub(crate) status_changed: Arc<Notify>,
    /// The host's current addresses, and what blocks pod traffic.
    pub(crate) host_network: HostNetwork,
    /// Bytes of memory of the machine.
    pub(crate) memory: i64,
    /// Thousandths of the machine's processors.
    pub(crate) cpu_millis: i64,
}

impl Host {
    pub(crate) fn new(config: Config, dependencies: Dependencies) -> Self {
        let client = dependencies.clients.for_user(&format!("system:node:{}", config.name));
        let ApiWriter { executor, recorder } =
            ApiWriter::new(client.clone(), &dependencies.informers, "kubelet", &config);
        let writer_for = |user: &str, component| {
            ApiWriter::new(dependencies.clients.for_user(user), &dependencies.informers, component, &config)
        };
        Self {
            provisioner: writer_for(PROVISIONER, "volume-provisioner"),
            service_controller: writer_for(SERVICE_CONTROLLER, "service-controller"),
            host_network: HostNetwork::new(config.host_ip),
            memory: crate::registration::total_memory(),
            cpu_millis: crate::registration::cpu_count() * 1000,
            fence: Fence::new(config.fence_file.clone(), config.fence_after),
            admission: Admission::new(config.allowed_unsafe_sysctls.clone()),
            policies: Policies::new(&config.name),
            config,
            client,
            informers: dependencies.informers,
            executor,
            recorder,
            runtime: dependencies.runtime,
            operations: Operations::default(),
            network: dependencies.network,
            volumes: dependencies.volumes,
            quiesce_lock: Arc::default(),
            trashed: Mutex::default(),
            images: dependencies.images,
            start_permits: Semaphore::new(MAX_CONCURRENT_STARTS),
            services: ProxySyncState::default(),
            overlay: OverlayHandle::default(),
            pressure: PressureMonitor::default(),
            tokens: Tokens::default(),
            work: PodTasks::default(),
            status_changed: Arc::default(),
        }
    }

    /// Returns the node's current address as text. A host has few addresses over time, so they are interned.
    pub(crate) fn host_ip(&self) -> &'static str {
        apimachinery::interner::intern(&self.host_network.node_address().to_string())
    }

    /// The folder that has all that stead keeps.
    pub(crate) fn data_dir(&self) -> &Path {
        self.config.pods_dir.parent().unwrap_or(&self.config.pods_dir)
    }

    /// The folder of one pod's files.
    pub(crate) fn pod_dir(&self, uid: &str) -> PathBuf {
        self.config.pods_dir.join(uid)
    }

    /// A seccomp profile of this machine, by its path below the folder of them. What leads out of that folder is no
    /// such path.
    pub(crate) fn seccomp_profile(&self, file: &str) -> Result<String, String> {
        let (dir, path) = (self.data_dir().join("seccomp"), Path::new(file));
        let load_error =
            |load_error: String| format!("cannot load seccomp profile {:?}: {load_error}", dir.join(file));
        if !path.components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(load_error("it must be a relative path without '..'".to_owned()));
        }
        let opened = std::fs::File::open(dir.join(path)).map_err(|e| load_error(e.to_string()))?;
        let mut text = String::new();
        let read = opened.take(MAX_SECCOMP_PROFILE_SIZE).read_to_string(&mut text);
        read.map(|_| text).map_err(|e| load_error(e.to_string()))
    }

    /// What a pod with this address may be told of where it is.
    pub(crate) fn downward_context<'a>(&'a self, pod_ip: &'a str) -> DownwardContext<'a> {
        let (node_memory, node_cpu_millis) = (self.memory, self.cpu_millis);
        let node_disk = i64::try_from(crate::registration::disk_bytes(self)).unwrap_or(i64::MAX);
        DownwardContext { pod_ip, host_ip: self.host_ip(), node_memory, node_cpu_millis, node_disk }
    }

    /// Tells people what happened to a pod.
    pub(crate) fn event(&self, pod: &Pod, event_type: EventType, reason: &str, message: &str) {
        self.recorder.record(&object_ref(pod), event_type, reason, message);
    }

    /// Tells people what happened to a container of a pod.
    pub(crate) fn container_event(
        &self,
        pod: &Pod,
        container: &str,
        event_type: EventType,
        reason: &str,
        message: &str,
    ) {
        self.recorder.record_for_field(
            &object_ref(pod),
            field_path(pod, container),
            event_type,
            reason,
            message,
        );
    }

    /// Tells people what happened to the node.
    pub(crate) fn node_event(&self, event_type: EventType, reason: &str, message: &str) {
        self.recorder.record(&event_ref(&self.config.name), event_type, reason, message);
    }

    /// Tells people what the node says of itself from now on: `NodeReady`.
    pub(crate) fn node_status_event(&self, reason: &str) {
        self.node_event(EventType::Normal, reason, &status_change_message(&self.config.name, reason));
    }
}

/// What a mutex holds, also after somebody panicked with it.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What the machine is called.
pub(crate) fn host_name() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}

/// Now.
pub(crate) fn now() -> Timestamp {
    Timestamp::try_from(SystemTime::now()).unwrap_or_default()
}

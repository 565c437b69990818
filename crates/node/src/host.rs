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
use planner::nodes::{event_ref, status_is_now};
use planner::scheduler::SysctlPattern;
use planner::world::object_ref;
use planner::{EventType, field_path};
use runtime::Runtime;
use tokio::sync::{Notify, Semaphore, watch};
use volumes::Volumes;

use crate::admission::Admission;
use crate::env::Surroundings;
use crate::fence::Fence;
use crate::figures::Operations;
use crate::host_network::HostNetwork;
use crate::machines::Machines;
use crate::policies::Policies;
use crate::pressure::{Gauge, PressureConfig};
use crate::services::Told;
use crate::tokens::Tokens;
use crate::work::Work;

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
    pub tells_of_services: watch::Receiver<bool>,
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
    /// How pods of several machines reach each other; `None`: as the others say. See [`planner::machines::TRANSPORT`].
    pub links: Option<Transport>,
    /// After which time without being heard the node ends its pods, so that they can run elsewhere. `None`: never.
    pub fence_after: Option<Duration>,
    /// What its shims look at for that: [`runtime::fence::FILE`] beside their sockets.
    pub fence_file: PathBuf,
}

/// What the node works with.
pub struct Parts {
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
pub(crate) struct Hands {
    pub(crate) executor: Executor,
    pub(crate) recorder: Recorder,
}

impl Hands {
    fn new(client: Client, informers: &Arc<Informers>, component: &'static str, config: &Config) -> Self {
        let recorder = Recorder::new(client.clone(), component, &config.name, Clock::new(now));
        Self { executor: Executor::new(client, Arc::clone(informers), recorder.clone()), recorder }
    }
}

/// The most of a seccomp profile that is read, in bytes.
const MAX_PROFILE: u64 = 1 << 20;

/// Containers that are made at the same time on this node; more wait.
const STARTING_AT_ONCE: usize = 8;

/// The node's settings and hands, shared by all workers.
pub(crate) struct Host {
    pub(crate) config: Config,
    pub(crate) client: Client,
    pub(crate) informers: Arc<Informers>,
    pub(crate) executor: Executor,
    pub(crate) recorder: Recorder,
    /// Those of who makes and deletes volumes, which is no node's right.
    pub(crate) provisioner: Hands,
    /// Those of who writes where services are reached.
    pub(crate) balancer: Hands,
    pub(crate) runtime: Arc<dyn Runtime>,
    /// How long it takes for what.
    pub(crate) operations: Operations,
    pub(crate) network: Arc<Network>,
    pub(crate) volumes: Arc<Volumes>,
    /// The uids of volumes whose data went to the trash, as long as their objects are still seen.
    pub(crate) trashed: Mutex<HashSet<String>>,
    /// Held by the copy whose pods were told of it: a pod that hears of the end of one may write while another goes on.
    pub(crate) telling: Arc<tokio::sync::Mutex<()>>,
    pub(crate) images: Arc<ImageStore>,
    pub(crate) starting: Semaphore,
    pub(crate) admission: Admission,
    /// Services, as far as the kernel knows them.
    pub(crate) services: Told,
    /// Who may connect to whom.
    pub(crate) policies: Policies,
    /// The way to pods of other machines.
    pub(crate) machines: Machines,
    /// Until when pods may run.
    pub(crate) fence: Fence,
    /// What the machine is short of.
    pub(crate) pressure: Gauge,
    /// Of the pods' service accounts.
    pub(crate) tokens: Tokens,
    /// The workers of pods, and what they do beside their loops.
    pub(crate) work: Work,
    /// The API is to hear anew how the node is.
    pub(crate) news: Arc<Notify>,
    /// The host's current addresses, and what blocks pod traffic.
    pub(crate) host_network: HostNetwork,
    /// Bytes of memory of the machine.
    pub(crate) memory: i64,
    /// Thousandths of the machine's processors.
    pub(crate) cpu_millis: i64,
}

impl Host {
    pub(crate) fn new(config: Config, parts: Parts) -> Self {
        let client = parts.clients.for_user(&format!("system:node:{}", config.name));
        let Hands { executor, recorder } = Hands::new(client.clone(), &parts.informers, "kubelet", &config);
        let others = |user: &str, component| {
            Hands::new(parts.clients.for_user(user), &parts.informers, component, &config)
        };
        Self {
            provisioner: others(PROVISIONER, "volume-provisioner"),
            balancer: others(SERVICE_CONTROLLER, "service-controller"),
            host_network: HostNetwork::new(config.host_ip),
            memory: crate::registration::machine_memory(),
            cpu_millis: crate::registration::machine_cpus() * 1000,
            fence: Fence::new(config.fence_file.clone(), config.fence_after),
            admission: Admission::new(config.allowed_unsafe_sysctls.clone()),
            policies: Policies::new(&config.name),
            config,
            client,
            informers: parts.informers,
            executor,
            recorder,
            runtime: parts.runtime,
            operations: Operations::default(),
            network: parts.network,
            volumes: parts.volumes,
            telling: Arc::default(),
            trashed: Mutex::default(),
            images: parts.images,
            starting: Semaphore::new(STARTING_AT_ONCE),
            services: Told::default(),
            machines: Machines::default(),
            pressure: Gauge::default(),
            tokens: Tokens::default(),
            work: Work::default(),
            news: Arc::default(),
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
        let (folder, path) = (self.data_dir().join("seccomp"), Path::new(file));
        let why = |why: String| format!("cannot load seccomp profile {:?}: {why}", folder.join(file));
        if !path.components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(why("it must be a relative path without '..'".to_owned()));
        }
        let opened = std::fs::File::open(folder.join(path)).map_err(|e| why(e.to_string()))?;
        let mut text = String::new();
        let read = opened.take(MAX_PROFILE).read_to_string(&mut text);
        read.map(|_| text).map_err(|e| why(e.to_string()))
    }

    /// What a pod with this address may be told of where it is.
    pub(crate) fn surroundings<'a>(&'a self, pod_ip: &'a str) -> Surroundings<'a> {
        let (node_memory, node_cpu_millis) = (self.memory, self.cpu_millis);
        let node_disk = i64::try_from(crate::registration::disk_bytes(self)).unwrap_or(i64::MAX);
        Surroundings { pod_ip, host_ip: self.host_ip(), node_memory, node_cpu_millis, node_disk }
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
        self.node_event(EventType::Normal, reason, &status_is_now(&self.config.name, reason));
    }
}

/// What a mutex holds, also after somebody panicked with it.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What the machine is called.
pub(crate) fn machine_name() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}

/// Now.
pub(crate) fn now() -> Timestamp {
    Timestamp::try_from(SystemTime::now()).unwrap_or_default()
}

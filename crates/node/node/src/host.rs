//! The state that all pod workers share: the node's configuration and its dependencies.

use std::collections::HashSet;
use std::io::Read;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::cidr::Ipv6Net;
use apimachinery::inject::Clock;
use images::{ImageStore, Mirror};
use informers::{Clients, Executor, Informers, Recorder};
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use network::{Network, Transport};
use parking_lot::Mutex;
use plan_core::EventType;
use plan_core::identity::object_ref;
use plan_core::nodes::{event_ref, status_change_message};
use plan_core::pods::field_path;
use plan_core::scheduling::sysctls::SysctlPattern;
use runtime::Runtime;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use volumes::Volumes;

use crate::admission::Admission;
use crate::clock::now;
use crate::csi::state::Csi;
use crate::downward::DownwardContext;
use crate::fence::state::Fence;
use crate::host_network::state::HostNetwork;
use crate::ipv6::state::Ipv6State;
use crate::kubelet_port::state::KubeletPort;
use crate::log_history::state::LogHistory;
use crate::metrics::operations::Operations;
use crate::overlay::state::OverlayHandle;
use crate::policies::state::Policies;
use crate::pressure::state::{PressureConfig, PressureMonitor};
use crate::provisioning::expired_snapshots::ExpiredSnapshots;
use crate::provisioning::group_requests::GroupCopies;
use crate::services::state::ProxySyncState;
use crate::tokens::Tokens;
use crate::var_log::queue::VarLogQueue;
use crate::volume_plugin::nfs_mounts::NfsMounts;
use crate::work::PodTasks;

/// The node's settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's name on the API.
    pub name: String,
    /// The directory for pods' files: `DIR/pods`.
    pub pods_dir: PathBuf,
    /// The directory in which log collectors expect `pods/` and `containers/`: `/var/log`.
    pub var_log: PathBuf,
    /// The directory for stead's own volumes: `DIR/volumes`.
    pub volumes_dir: PathBuf,
    /// The node's address at startup.
    pub host_ip: IpAddr,
    /// The IPv6 pod CIDR in a dual-stack cluster; `None` uses the one that the leader assigns.
    pub pod_cidr_v6: Option<Ipv6Net>,
    /// The machine's ID at its cloud provider.
    pub provider_id: Option<String>,
    /// The port of the kubelet API, or 0 if it is disabled.
    pub kubelet_port: u16,
    /// Whether this node writes the load balancer status of Services. One node does so for the cluster, and that role
    /// can move.
    pub is_service_status_writer: watch::Receiver<bool>,
    /// The address of the cluster DNS server.
    pub cluster_dns: Ipv4Addr,
    /// `cluster.local`.
    pub cluster_domain: String,
    /// The registry mirrors.
    pub mirrors: Vec<Mirror>,
    /// The directory for registry certificates: `DIR/certs.d`.
    pub registry_certs: PathBuf,
    /// The maximum number of pods on this node.
    pub max_pods: u32,
    /// The memory and disk pressure thresholds.
    pub pressure: PressureConfig,
    /// Kernel parameters that pods may set besides the safe ones.
    pub allowed_unsafe_sysctls: Vec<SysctlPattern>,
    /// The configured OCI runtimes.
    pub runtime_handlers: Vec<runtime::OciRuntime>,
    /// The overlay transport; `None` follows the other nodes. See [`plan_core::overlay::TRANSPORT`].
    pub overlay_transport: Option<Transport>,
    /// The time out of contact after which the node stops its pods, so that they can run elsewhere. `None` disables
    /// fencing.
    pub fence_after: Option<Duration>,
    /// The fence deadline file that the shims read: [`runtime::fence::FILE`], next to their sockets.
    pub fence_file: PathBuf,
}

/// The components that the node depends on.
pub struct Dependencies {
    /// The API clients.
    pub clients: Clients,
    /// The informer caches, which the caller runs.
    pub informers: Arc<Informers>,
    /// The container runtime.
    pub runtime: Arc<dyn Runtime>,
    /// The pod network.
    pub network: Arc<Network>,
    /// The storage for PVCs.
    pub volumes: Arc<Volumes>,
    /// The image store.
    pub images: Arc<ImageStore>,
}

/// The user that provisions local volumes. Upstream leaves this to an external provisioner.
const PROVISIONER: &str = "system:serviceaccount:kube-system:stead-provisioner";
/// The user that writes the load balancer status of Services.
const SERVICE_CONTROLLER: &str = "system:serviceaccount:kube-system:service-controller";

/// Writes objects and events to the API as one user.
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

/// The maximum number of bytes read from a seccomp profile.
const MAX_SECCOMP_PROFILE_SIZE: u64 = 1 << 20;

/// The maximum number of containers that are created concurrently on this node.
const MAX_CONCURRENT_STARTS: usize = 8;

/// The node's configuration and dependencies, shared by all workers.
pub(crate) struct Host {
    pub(crate) config: Config,
    pub(crate) client: Client,
    pub(crate) informers: Arc<Informers>,
    pub(crate) executor: Executor,
    pub(crate) recorder: Recorder,
    /// The writer for creating and deleting volumes, which nodes are not authorized to do.
    pub(crate) provisioner: ApiWriter,
    /// The writer for the load balancer status of Services.
    pub(crate) service_controller: ApiWriter,
    pub(crate) runtime: Arc<dyn Runtime>,
    /// Metrics of runtime operations, pod syncs and probes.
    pub(crate) operations: Operations,
    pub(crate) network: Arc<Network>,
    pub(crate) volumes: Arc<Volumes>,
    /// The UIDs of volumes whose data was moved to the trash, while their objects are still in the cache.
    pub(crate) trashed: Mutex<HashSet<String>>,
    pub(crate) expired_snapshots: ExpiredSnapshots,
    /// The state of the storage services.
    pub(crate) storage: node_storage::Storage,
    /// The leader's requests for snapshots of groups.
    pub(crate) group_copies: GroupCopies,
    pub(crate) images: Arc<ImageStore>,
    /// Serializes copies of images from other nodes, so that pods with the same image share one.
    pub(crate) image_copy_lock: tokio::sync::Mutex<()>,
    /// Notified when the imported images of this node or another may have changed.
    pub(crate) shared_images_changed: Arc<Notify>,
    /// The state of imports through the API.
    pub(crate) uploads: Arc<crate::image_service::uploads::Uploads>,
    pub(crate) start_permits: Semaphore,
    /// Held from choosing a range of host IDs until the runtime lists the sandbox that has it.
    pub(crate) id_allocation: tokio::sync::Mutex<()>,
    pub(crate) admission: Admission,
    /// The progress of programming Services into the kernel.
    pub(crate) services: ProxySyncState,
    /// NetworkPolicy enforcement.
    pub(crate) policies: Policies,
    pub(crate) nfs_mounts: NfsMounts,
    pub(crate) volume_usage: crate::metrics::volume_cache::VolumeUsageCache,
    /// The overlay to pods on other nodes.
    pub(crate) overlay: OverlayHandle,
    /// The self-fencing state.
    pub(crate) fence: Fence,
    /// The node's resource pressure.
    pub(crate) pressure: PressureMonitor,
    /// The CSI drivers and their volumes.
    pub(crate) csi: Csi,
    pub(crate) log_history: LogHistory,
    pub(crate) var_log: VarLogQueue,
    /// The pods' service account tokens.
    pub(crate) tokens: Tokens,
    /// The pod workers and their background tasks.
    pub(crate) work: PodTasks,
    /// The reason and the message of the Node's shutdown condition.
    pub(crate) shutdown: Mutex<Option<(&'static str, String)>>,
    /// The message of [`node_plan::sandbox_trial::CONDITION`], if the last trial failed.
    pub(crate) sandbox_failure: Mutex<Option<String>>,
    /// Cancelled when the node agent ends, which in a shutdown is later than `work`.
    pub(crate) exiting: CancellationToken,
    /// Triggers a node status update.
    pub(crate) status_changed: Arc<Notify>,
    /// The host's current addresses, and what blocks pod traffic.
    pub(crate) host_network: HostNetwork,
    pub(crate) ipv6: Ipv6State,
    pub(crate) kubelet_port: KubeletPort,
    /// The host's memory in bytes.
    pub(crate) memory: i64,
    /// The host's CPU capacity in millicores.
    pub(crate) cpu_millis: i64,
}

impl Host {
    pub(crate) fn new(config: Config, dependencies: Dependencies, memory: i64) -> Self {
        let client = dependencies.clients.for_user(&format!("system:node:{}", config.name));
        let ApiWriter { executor, recorder } =
            ApiWriter::new(client.clone(), &dependencies.informers, "kubelet", &config);
        let writer_for = |user: &str, component| {
            ApiWriter::new(dependencies.clients.for_user(user), &dependencies.informers, component, &config)
        };
        Self {
            provisioner: writer_for(PROVISIONER, "volume-provisioner"),
            service_controller: writer_for(SERVICE_CONTROLLER, "service-controller"),
            host_network: HostNetwork::new(config.host_ip, dependencies.network.gateway().into()),
            ipv6: Ipv6State::default(),
            kubelet_port: KubeletPort::default(),
            memory,
            cpu_millis: cpu_count() * 1000,
            fence: Fence::new(
                config.fence_file.clone(),
                config.fence_after,
                dependencies.clients.witnesses(),
            ),
            admission: Admission::new(config.allowed_unsafe_sysctls.clone()),
            csi: Csi::new(config.pods_dir.parent().unwrap_or(&config.pods_dir)),
            log_history: LogHistory::new(config.pods_dir.parent().unwrap_or(&config.pods_dir)),
            var_log: VarLogQueue::default(),
            policies: Policies::new(&config.name),
            storage: node_storage::Storage::new(
                &config.name,
                Arc::clone(&dependencies.informers),
                Arc::clone(&dependencies.volumes),
            ),
            config,
            client,
            informers: dependencies.informers,
            executor,
            recorder,
            runtime: dependencies.runtime,
            operations: Operations::default(),
            network: dependencies.network,
            volumes: dependencies.volumes,
            group_copies: GroupCopies::default(),
            trashed: Mutex::default(),
            expired_snapshots: ExpiredSnapshots::default(),
            images: dependencies.images,
            image_copy_lock: tokio::sync::Mutex::default(),
            shared_images_changed: Arc::default(),
            uploads: Arc::default(),
            start_permits: Semaphore::new(MAX_CONCURRENT_STARTS),
            id_allocation: tokio::sync::Mutex::default(),
            services: ProxySyncState::default(),
            volume_usage: Default::default(),
            nfs_mounts: NfsMounts::default(),
            overlay: OverlayHandle::default(),
            pressure: PressureMonitor::default(),
            tokens: Tokens::default(),
            work: PodTasks::default(),
            shutdown: Mutex::default(),
            sandbox_failure: Mutex::default(),
            exiting: CancellationToken::new(),
            status_changed: Arc::default(),
        }
    }

    /// Returns the address at which other nodes reach this one, and then one of the pod network's other family. The
    /// bridge supplies it if the host lacks that family.
    pub(crate) fn internal_ips(&self) -> Vec<IpAddr> {
        let own = self.host_network.node_addresses();
        let bridge =
            self.network.gateways().into_iter().find(|gateway| gateway.is_ipv4() != own[0].is_ipv4());
        own.into_iter().chain(bridge).take(1 + usize::from(bridge.is_some())).collect()
    }

    /// Returns the `hostIPs` of pods, which are also the addresses of `hostNetwork` pods. IPv4 is first.
    pub(crate) fn host_ips(&self) -> Vec<IpAddr> {
        let mut addresses = self.internal_ips();
        addresses.sort_unstable();
        addresses
    }

    /// Returns stead's data directory.
    pub(crate) fn data_dir(&self) -> &Path {
        self.config.pods_dir.parent().unwrap_or(&self.config.pods_dir)
    }

    /// Returns the directory for one pod's files.
    pub(crate) fn pod_dir(&self, uid: &str) -> PathBuf {
        self.config.pods_dir.join(uid)
    }

    /// Reads a localhost seccomp profile by its path relative to the profile directory. Rejects paths that escape that
    /// directory.
    pub(crate) fn seccomp_profile(&self, file: &str) -> Result<String, String> {
        let dir = self.data_dir().join("seccomp");
        let path = Path::new(file);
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

    /// Returns the downward API values for a pod with these addresses.
    pub(crate) fn downward_context<'a>(&'a self, pod_ips: &'a [IpAddr]) -> DownwardContext<'a> {
        let node_memory = self.memory;
        let node_cpu_millis = self.cpu_millis;
        let node_disk = i64::try_from(disk_bytes(self)).unwrap_or(i64::MAX);
        // A host has few addresses over time, so they are interned.
        let host_ips = apimachinery::interner::intern(&crate::downward::join(&self.host_ips()));
        DownwardContext { pod_ips, host_ips, node_memory, node_cpu_millis, node_disk }
    }

    /// Records an event for a pod.
    pub(crate) fn event(&self, pod: &Pod, event_type: EventType, reason: &str, message: &str) {
        self.recorder.record(&object_ref(pod), event_type, reason, message);
    }

    /// Records an event for one of a pod's containers.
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

    /// Records an event for the node.
    pub(crate) fn node_event(&self, event_type: EventType, reason: &str, message: &str) {
        self.recorder.record(&event_ref(&self.config.name), event_type, reason, message);
    }

    /// Records a node status transition, such as `NodeReady`.
    pub(crate) fn node_status_event(&self, reason: &str) {
        self.node_event(EventType::Normal, reason, &status_change_message(&self.config.name, reason));
    }
}

/// Returns the host's hostname.
pub(crate) fn host_name() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the host's memory in bytes.
pub(crate) fn total_memory() -> std::io::Result<i64> {
    let bytes = meminfo_field(&std::fs::read_to_string("/proc/meminfo")?, "MemTotal");
    bytes.and_then(|bytes| i64::try_from(bytes).ok()).ok_or(std::io::ErrorKind::InvalidData.into())
}

/// Returns the number of CPUs available to this process.
pub(crate) fn cpu_count() -> i64 {
    let count = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    i64::try_from(count).unwrap_or(1)
}

pub(crate) fn disk_bytes(host: &Host) -> u64 {
    rustix::fs::statvfs(host.data_dir()).map_or(0, |stats| stats.f_blocks * stats.f_frsize)
}

/// Returns a field of /proc/meminfo in bytes.
pub(crate) fn meminfo_field(meminfo: &str, name: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    Some(line.trim().trim_end_matches(" kB").parse::<u64>().ok()? * 1024)
}

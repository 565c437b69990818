//! The container runtime: an interface modelled on Kubernetes' CRI, and its backends.
//!
//! [`native`] runs real containers, with one shim process per pod that outlives stead. [`fake`] is an in-memory backend
//! for testing callers. Both pass the same contract tests. The runtime makes no policy decisions. **Reported process
//! state always comes from the kernel: a container has exited only when all its processes have.**
//!
//! The native backend is hand-written because it starts containers faster than `libcontainer`, at the cost of not
//! receiving that project's security fixes. A pod can have its containers created by an [`OciRuntime`] instead.
//!
//! # Design choices
//!
//! - Containers inherit the shim's network, IPC and UTS namespaces. A pause process exists only for a shared PID
//!   namespace.
//! - Each exec has a subreaper in the container, because the shim cannot adopt orphans from another PID namespace.

mod binary_pages;
mod cgroup;
pub mod fake;
pub mod fence;
mod handler;
pub mod metrics;
mod mountpoints;
pub mod native;
mod record;
mod rlimits;
mod seccomp;
pub mod shim;
pub mod trial;

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use async_trait::async_trait;
use futures::future::BoxFuture;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub use binary_pages::release_binary_pages;
pub use cgroup::{HostCgroups, host_pid_limit, huge_page_pools};
pub use handler::OciRuntime;
pub use rlimits::set_soft_limits;

/// Limits for a cgroup, of a container or of a whole pod. `None` means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// Relative weight in v1's unit (2 to 262144); upstream's `MilliCPUToShares`.
    pub cpu_shares: Option<u64>,
    /// CPU time per period, in microseconds.
    pub cpu_quota: Option<i64>,
    /// The period, in microseconds.
    pub cpu_period: Option<u64>,
    /// The memory limit in bytes.
    pub memory_limit: Option<i64>,
    /// The maximum number of processes and threads.
    pub pids_limit: Option<i64>,
    /// The OOM score adjustment, -1000 to 1000; clamped if it may not be lowered that far.
    pub oom_score_adj: Option<i32>,
    /// Bytes of huge pages by page size in bytes; other sizes are limited to 0. Updates do not change them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub huge_page_limits: BTreeMap<u64, u64>,
}

/// The resource usage of a cgroup (CRI's `ContainerStats`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The CPU time since the cgroup was created, in nanoseconds.
    pub cpu_nanoseconds: u64,
    /// Bytes of memory.
    pub memory: u64,
    /// Memory usage minus inactive file cache (upstream's `workingSetBytes`).
    pub memory_working_set: u64,
    /// Memory usage minus all file cache. It includes shared memory, which the kernel cannot drop.
    pub memory_unreclaimable: u64,
    /// The number of processes and threads.
    pub pids: u64,
}

/// The resource usage of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodUsage {
    /// The total usage.
    pub pod: Usage,
    /// The usage of running containers, by ID.
    pub containers: BTreeMap<String, Usage>,
}

/// The configuration of a pod sandbox: the namespaces, hostname and network that its containers share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxConfig {
    /// The pod's uid: the sandbox's id.
    pub id: String,
    /// For messages and process titles only.
    pub namespace: String,
    /// For messages and process titles only.
    pub name: String,
    /// The hostname inside the sandbox.
    pub hostname: String,
    /// Share the host's network instead of a namespace of its own.
    pub host_network: bool,
    /// Share the host's System V objects and message queues instead of a namespace of its own.
    #[serde(default)]
    pub host_ipc: bool,
    /// The PID namespace mode.
    #[serde(default)]
    #[serde(rename = "processes")]
    pub pid_namespace: PidNamespaceMode,
    /// The host IDs of the pod's user namespace, or `None` to share the host's users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_namespace: Option<IdRange>,
    /// The runtime that creates the containers, or `None` for the built-in one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oci_runtime: Option<OciRuntime>,
    /// `net.core.somaxconn` and so on.
    pub sysctls: BTreeMap<String, String>,
    /// The cgroup of the pod, relative to the runtime's own: `burstable/pod<uid>`.
    pub cgroup_parent: String,
    /// Limits of the pod's cgroup.
    pub resources: Resources,
    /// Caller metadata, returned by [`Runtime::list_pod_sandboxes`] even after a restart.
    pub annotations: BTreeMap<String, String>,
}

/// The host's user and group IDs to which a pod's IDs from 0 to 65535 are mapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdRange {
    /// The host ID of the pod's root.
    pub first: u32,
}

impl IdRange {
    /// The number of IDs in a range.
    pub const LENGTH: u32 = 1 << 16;
}

/// The PID namespace of a container (CRI's `NamespaceMode`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PidNamespaceMode {
    /// Each container has its own PID namespace.
    #[default]
    Container,
    /// The pod's containers share one PID namespace.
    Pod,
    /// Containers use the host's PID namespace.
    Host,
}

/// The status of a running or stopped sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SandboxStatus {
    /// The requested configuration.
    pub config: SandboxConfig,
    /// The process that holds the namespaces (the shim); `None` when it is gone.
    pub pid: Option<u32>,
    /// The creation time.
    pub created_at: Timestamp,
}

/// The security settings of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Security {
    /// Numeric user.
    pub uid: u32,
    /// Numeric group.
    pub gid: u32,
    /// Supplementary groups.
    pub additional_gids: Vec<u32>,
    /// Grants all privileges and masks no paths.
    pub privileged: bool,
    /// `CAP_NET_BIND_SERVICE`, …: the whole set of the container, after add and drop.
    pub capabilities: Vec<String>,
    /// Sets no_new_privs.
    pub no_new_privileges: bool,
    /// The root file system cannot be written.
    pub read_only_root: bool,
    /// Whether to apply the default seccomp profile.
    pub seccomp_default: bool,
    /// A custom profile that replaces the default, as OCI `LinuxSeccomp` JSON.
    #[serde(default)]
    pub seccomp_profile: Option<String>,
    /// The name of a loaded AppArmor profile, for the main process and execs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_armor_profile: Option<String>,
    /// Masks no paths of `/proc` and `/sys` (`procMount: Unmasked`). Only for a pod with a user namespace.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unmasked_proc: bool,
}

/// A mount into a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// A host file or directory. With [`Mount::layers`], a relative path in the image, or empty for the whole image.
    pub source: PathBuf,
    /// The absolute path in the container.
    pub destination: PathBuf,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// Whether submounts are read-only too.
    #[serde(default)]
    pub recursive_read_only: bool,
    /// The mount propagation mode.
    #[serde(default)]
    pub propagation: Propagation,
    /// For an image volume, the image's layers, bottom first. They are mounted read-only and noexec.
    #[serde(default)]
    pub layers: Vec<PathBuf>,
}

/// The propagation of submounts (CRI's `MountPropagation`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Propagation {
    /// Mounts do not propagate.
    #[default]
    Private,
    /// Host mounts propagate into the container.
    HostToContainer,
    /// Mounts propagate in both directions.
    Bidirectional,
}

/// A block device of the host that a container may open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// The device on the host.
    pub source: PathBuf,
    /// The absolute path in the container.
    pub destination: PathBuf,
    /// Whether the device is read-only.
    pub read_only: bool,
}

/// The configuration of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerConfig {
    /// Unique within its sandbox, for instance `postgres.0` (name and attempt).
    pub id: String,
    /// The root file system: the layers of the image, bottom first. The runtime mounts an overlay over them.
    pub layers: Vec<PathBuf>,
    /// The command and its arguments, complete.
    pub argv: Vec<String>,
    /// Environment variables, as `KEY=value`.
    pub env: Vec<String>,
    /// The absolute working directory.
    pub cwd: PathBuf,
    /// Volumes and generated files (/etc/hosts, /etc/resolv.conf, …).
    pub mounts: Vec<Mount>,
    /// The image's `VOLUME` directories, writable even with a read-only root. A mount at or above one takes precedence.
    #[serde(default)]
    pub image_volumes: Vec<PathBuf>,
    /// Volumes that are block devices.
    #[serde(default)]
    pub devices: Vec<Device>,
    /// Users, capabilities and so on.
    pub security: Security,
    /// The resource limits.
    pub resources: Resources,
    /// The log file, in CRI's format (`2016-10-06T00:17:09.669794202Z stdout F text`).
    pub log_path: PathBuf,
    /// Whether to allocate a terminal for stdin, stdout and stderr.
    pub tty: bool,
    /// Whether to keep stdin open for [`Runtime::attach`]; otherwise it is /dev/null.
    #[serde(default)]
    pub stdin: bool,
    /// Whether to close stdin when the first attached client disconnects.
    #[serde(default)]
    pub stdin_once: bool,
    /// The ID of a container in the same sandbox whose PID namespace to join. If it exits, this container's processes
    /// are killed too.
    #[serde(default)]
    #[serde(rename = "joins_processes_of")]
    pub pid_namespace_target: Option<String>,
    /// Caller metadata, returned by [`Runtime::containers`] even after a restart.
    pub annotations: BTreeMap<String, String>,
}

impl Resources {
    /// Overwrites the limits that are set in `other`.
    pub(crate) fn update(&mut self, other: &Self) {
        self.cpu_shares = other.cpu_shares.or(self.cpu_shares);
        self.cpu_quota = other.cpu_quota.or(self.cpu_quota);
        self.cpu_period = other.cpu_period.or(self.cpu_period);
        self.memory_limit = other.memory_limit.or(self.memory_limit);
        self.pids_limit = other.pids_limit.or(self.pids_limit);
        self.oom_score_adj = other.oom_score_adj.or(self.oom_score_adj);
    }
}

impl ContainerConfig {
    /// Returns the layers of the container's image and of its image volumes.
    pub fn all_layers(&self) -> impl Iterator<Item = &PathBuf> {
        self.layers.iter().chain(self.mounts.iter().flat_map(|mount| &mount.layers))
    }

    /// Merges in new limits and annotations.
    pub(crate) fn update(&mut self, resources: &Resources, annotations: BTreeMap<String, String>) {
        self.resources.update(resources);
        self.annotations.extend(annotations);
    }
}

/// The lifecycle state of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerState {
    /// Created but not started.
    Created,
    /// The main process is running.
    Running {
        /// The start time.
        started_at: Timestamp,
        /// The host PID of the main process.
        pid: u32,
    },
    /// The main process has exited and all others were killed.
    Exited {
        /// The start time; equal to `finished_at` if the container never started.
        started_at: Timestamp,
        /// The exit time.
        finished_at: Timestamp,
        /// The exit code; 128 plus the signal's number when a signal ended it.
        exit_code: i32,
        /// The signal that killed the main process.
        signal: Option<i32>,
        /// Whether the container was OOM-killed.
        oom_killed: bool,
        /// The start error, if any.
        message: String,
    },
}

/// The status of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerStatus {
    /// The requested configuration.
    pub config: ContainerConfig,
    /// The creation time.
    pub created_at: Timestamp,
    /// The lifecycle state.
    pub state: ContainerState,
}

/// A command to run inside a running container.
#[derive(Debug)]
pub struct ExecConfig {
    /// The command and its arguments.
    pub argv: Vec<String>,
    /// Standard input; /dev/null if `None`. With `tty`, all three streams are the same terminal.
    pub stdin: Option<OwnedFd>,
    /// Standard output.
    pub stdout: Option<OwnedFd>,
    /// Standard error.
    pub stderr: Option<OwnedFd>,
    /// Whether the streams are a pty slave, which becomes the controlling terminal.
    pub tty: bool,
}

/// The streams of a running container to attach to.
#[derive(Debug)]
pub struct AttachConfig {
    /// Whether to attach to stdin, if the container has it open.
    pub stdin: bool,
    /// A pipe that receives further stdout, in addition to the log.
    pub stdout: Option<OwnedFd>,
    /// A pipe that receives further stderr.
    pub stderr: Option<OwnedFd>,
}

/// An attach session, which lasts until `exited` is dropped.
pub struct AttachSession {
    /// The non-blocking stdin pipe or pty master. With a terminal it is present even if stdin was not requested, for
    /// resizing.
    pub input: Option<OwnedFd>,
    /// Resolves when the container has ended.
    pub exited: BoxFuture<'static, ()>,
}

/// A guard for a frozen sandbox. The processes resume when it is dropped or its owning process dies or hangs.
pub struct FreezeGuard {
    /// Resolves if the sandbox is thawed early, because it is being stopped or the owning process hung.
    pub thawed: BoxFuture<'static, ()>,
}

/// A notification that a sandbox has changed and should be queried. Events may be duplicated but are never silently
/// lost; a lagged receiver must relist all sandboxes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuntimeEvent {
    /// The sandbox.
    pub sandbox: String,
}

/// An error from a runtime operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No such sandbox or container.
    #[error("{kind} {id} not found")]
    NotFound {
        /// `sandbox` or `container`.
        kind: &'static str,
        /// The sandbox or container ID.
        id: String,
    },
    /// The container is in the wrong state for the operation.
    #[error("container {id} is {state}")]
    WrongState {
        /// The container ID.
        id: String,
        /// A description of the current state.
        state: String,
    },
    /// The command is missing or not executable: an error in the manifest, not on the node.
    #[error("{0}")]
    BadCommand(String),
    /// A kernel, disk or shim operation failed.
    #[error("{operation}: {cause}")]
    System {
        /// The operation that failed.
        operation: String,
        /// The underlying error.
        cause: String,
    },
}

/// Selects sandboxes by their configuration (CRI's `PodSandboxFilter`).
pub type SandboxFilter<'a> = &'a (dyn Fn(&SandboxConfig) -> bool + Sync);

/// The runtime operations, named as in CRI. All are idempotent.
#[async_trait]
pub trait Runtime: Send + Sync + 'static {
    /// Creates the pod sandbox and starts its shim.
    async fn run_pod_sandbox(&self, config: SandboxConfig) -> Result<SandboxStatus, Error>;
    /// Kills all processes in the sandbox and stops its shim. Returns once they have exited.
    async fn stop_pod_sandbox(&self, sandbox: &str) -> Result<(), Error>;
    /// Removes a stopped sandbox with its files, mounts and cgroups. Writable layers may be deleted in the background.
    async fn remove_pod_sandbox(&self, sandbox: &str) -> Result<(), Error>;
    /// Waits until the writable layers of all removed sandboxes are deleted.
    async fn wait_for_deletions(&self) {}
    /// Runs a [`trial`], and returns the reason why no pod can start, if any. A no-op for backends without processes.
    async fn try_sandbox(&self) -> Option<trial::Failure> {
        None
    }
    /// Lists all sandboxes, including those recovered after a restart of stead or a reboot.
    async fn list_pod_sandboxes(&self) -> Result<Vec<SandboxStatus>, Error>;
    /// Lists the sandboxes whose configuration is selected. A backend need not copy the others.
    async fn select_pod_sandboxes(&self, filter: SandboxFilter<'_>) -> Result<Vec<SandboxStatus>, Error> {
        Ok(self.list_pod_sandboxes().await?.into_iter().filter(|status| filter(&status.config)).collect())
    }
    /// Returns the status of a sandbox, or `None` if it does not exist.
    async fn pod_sandbox_status(&self, sandbox: &str) -> Result<Option<SandboxStatus>, Error> {
        Ok(self.list_pod_sandboxes().await?.into_iter().find(|status| status.config.id == sandbox))
    }

    /// Creates a container.
    async fn create_container(&self, sandbox: &str, config: ContainerConfig) -> Result<(), Error>;
    /// Starts a created container.
    async fn start_container(&self, sandbox: &str, container: &str) -> Result<(), Error>;
    /// Signals the container's main process. SIGKILL goes to all its processes.
    async fn signal_container(&self, sandbox: &str, container: &str, signal: i32) -> Result<(), Error>;
    /// Removes the mounts, cgroup and state of an exited or unstarted container. The log is kept.
    async fn remove_container(&self, sandbox: &str, container: &str) -> Result<(), Error>;
    /// All containers of a sandbox.
    async fn containers(&self, sandbox: &str) -> Result<Vec<ContainerStatus>, Error>;

    /// Updates a container's limits and merges in the annotations (CRI's `UpdateContainerResources`). `None` limits are
    /// unchanged. A memory limit below current usage is rejected.
    async fn update_container_resources(
        &self,
        sandbox: &str,
        container: &str,
        resources: Resources,
        annotations: BTreeMap<String, String>,
    ) -> Result<(), Error>;
    /// Updates the pod cgroup's limits by the same rules as for containers (CRI's `UpdatePodSandboxResources`).
    async fn update_pod_sandbox_resources(&self, sandbox: &str, resources: Resources) -> Result<(), Error>;
    /// Makes existing sandboxes enforce the deadline already written to [`fence::FILE`]; new ones always do. Returns
    /// the pods whose shims are too old to do so. A no-op for backends without processes.
    async fn enforce_fence_deadline(&self) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }

    /// Sets the CPU shares (v1 units, 2 to 262144) of existing and future parent cgroups. Keys are prefixes of
    /// [`SandboxConfig::cgroup_parent`], such as `burstable`, or `""` for the runtime's root. A no-op for backends
    /// without cgroups.
    async fn set_cpu_shares(&self, groups: BTreeMap<String, u64>) -> Result<(), Error> {
        let _ = groups;
        Ok(())
    }
    /// Returns the current usage of a pod and its containers (CRI's `PodSandboxStats`).
    async fn pod_sandbox_stats(&self, sandbox: &str) -> Result<PodUsage, Error>;
    /// Returns the counters of all running sandboxes, by ID. Empty for backends without cgroups.
    async fn list_pod_sandbox_metrics(&self) -> Result<BTreeMap<String, metrics::SandboxMetrics>, Error> {
        Ok(BTreeMap::new())
    }

    /// Freezes all processes of a sandbox. Returns once they are frozen.
    async fn freeze_pod_sandbox(&self, sandbox: &str) -> Result<FreezeGuard, Error>;
    /// Returns whether a sandbox was frozen at any time since `since`.
    async fn was_frozen_since(&self, sandbox: &str, since: std::time::Instant) -> bool {
        let _ = (sandbox, since);
        false
    }

    /// Returns the writable layer directories by container ID (CRI's `writable_layer`). Empty for backends without disk
    /// state.
    async fn writable_layers(&self, sandbox: &str) -> Result<BTreeMap<String, PathBuf>, Error> {
        let _ = sandbox;
        Ok(BTreeMap::new())
    }

    /// Runs a command inside a running container and waits for its exit code.
    async fn exec(&self, sandbox: &str, container: &str, config: ExecConfig) -> Result<i32, Error>;

    /// Attaches to a running container's stdin and further output.
    async fn attach(
        &self,
        sandbox: &str,
        container: &str,
        config: AttachConfig,
    ) -> Result<AttachSession, Error> {
        let _ = (sandbox, config);
        let operation = format!("attaching to container {container}");
        Err(Error::System { operation, cause: "this backend does not support attach".to_owned() })
    }

    /// Connects to a port on the sandbox's own loopback (CRI's `PortForward`).
    async fn port_forward(&self, sandbox: &str, port: u16) -> Result<TcpStream, Error> {
        let operation = format!("connecting to port {port} of {sandbox}");
        Err(Error::System { operation, cause: "this backend has no network".to_owned() })
    }

    /// Subscribes to sandbox change events.
    fn events(&self) -> tokio::sync::broadcast::Receiver<RuntimeEvent>;
}

//! The observations that `gather` makes and `judge` evaluates.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use cluster::clock::Skew;
use network::{Obstacle, Transport};
use node_plan::node_pressure::{Observations, Thresholds};
use runtime::{HostCgroups, trial};
use serde::Serialize;
use volumes::UntrackedFile;

/// An observation, or the reason why it was not possible.
pub(crate) type Observed<T> = Result<T, String>;

/// The reason for most missing observations.
pub(crate) const NEEDS_ROOT: &str = "needs root";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Single,
    Server,
    Worker,
}

pub(crate) struct Facts {
    pub(crate) data_dir: PathBuf,
    pub(crate) role: Role,
    /// Whether the host runs pods.
    pub(crate) has_node: bool,
    /// The errors in the settings and the data directory.
    pub(crate) start_errors: Observed<Vec<String>>,
    /// The process of the running stead.
    pub(crate) pid: Option<i32>,
    pub(crate) kernel: Kernel,
    /// The reason why the trial of a sandbox failed, if it did.
    pub(crate) sandbox: Observed<Option<trial::Failure>>,
    /// Whether the settings accept pods that SELinux does not confine.
    pub(crate) accepts_unconfined: bool,
    pub(crate) thresholds: Thresholds,
    /// The data directory, followed by the other disks. `None` is a disk that did not respond.
    pub(crate) disks: Vec<(PathBuf, Option<Disk>)>,
    pub(crate) ports: Observed<Vec<Port>>,
    pub(crate) ranges: Observed<Ranges>,
    pub(crate) ipv6: Observed<Ipv6>,
    pub(crate) firewall: Observed<Vec<Obstacle>>,
    pub(crate) transport: Transport,
    /// Whether there are other nodes, or the settings imply that there will be.
    pub(crate) has_peers: bool,
    pub(crate) is_clock_synchronised: Observed<bool>,
    /// `None` if no API is expected to respond.
    pub(crate) api: Option<Observed<Api>>,
}

pub(crate) struct Kernel {
    pub(crate) release: String,
    /// Whether each module is built in, loaded or installed. A module is absent if that is unknown.
    pub(crate) modules: BTreeMap<&'static str, bool>,
    pub(crate) is_root: bool,
    /// The capabilities that this process lacks for running pods.
    pub(crate) missing_capabilities: Vec<&'static str>,
    pub(crate) cgroups: Observed<HostCgroups>,
    /// `None` without support for user namespaces.
    pub(crate) max_user_namespaces: Option<u64>,
    pub(crate) has_apparmor: bool,
    pub(crate) has_apparmor_parser: bool,
    /// `None` if SELinux is disabled.
    pub(crate) is_selinux_enforcing: Option<bool>,
}

pub(crate) struct Disk {
    pub(crate) exists: bool,
    /// An entry of `/etc/fstab` for the directory that is not mounted.
    pub(crate) missing_mount: Option<PathBuf>,
    pub(crate) fs_type: String,
    pub(crate) is_noexec: bool,
    pub(crate) space: Observations,
    pub(crate) writes: Writes,
    /// `None` without root.
    pub(crate) tracking: Option<volumes::TrackingMethod>,
    /// The most costly file that write tracking has recently refused, after the path of its volume's data.
    pub(crate) untracked: Option<(PathBuf, UntrackedFile)>,
}

/// The result of writing and syncing a temporary file.
pub(crate) enum Writes {
    Synced { median: Duration, slowest: Duration },
    NeedsRoot,
    Full,
    Failed(String),
}

pub(crate) struct Port {
    pub(crate) purpose: Purpose,
    pub(crate) address: SocketAddr,
    pub(crate) state: PortState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Api,
    ClusterDns,
    HostDns,
    Kubelet,
    Etcd,
}

#[derive(PartialEq, Eq)]
pub(crate) enum PortState {
    Free,
    /// In use by this instance or its etcd.
    Own,
    /// In use by the described process.
    Taken(String),
    /// The host does not have the address.
    NotLocal,
    Unknown(String),
}

pub(crate) struct Ranges {
    pub(crate) pods: String,
    /// The conflicts that prevent a start.
    pub(crate) conflicts: Vec<String>,
    pub(crate) routing: Vec<Obstacle>,
}

pub(crate) struct Ipv6 {
    pub(crate) is_enabled: bool,
    /// The stable source address of the default route.
    pub(crate) address: Option<IpAddr>,
    pub(crate) has_ipv4_route: bool,
    /// `None` until the node has joined a cluster.
    pub(crate) is_dual_stack: Option<bool>,
    pub(crate) listen: Option<SocketAddr>,
    /// The advice that makes the cluster dual stack.
    pub(crate) fix: String,
}

pub(crate) struct Api {
    pub(crate) url: String,
    /// The error of a request that needs the store.
    pub(crate) error: Option<String>,
    pub(crate) skew: Option<Skew>,
    pub(crate) nodes: usize,
    pub(crate) transport: Option<Transport>,
    /// Each Service that is open to every client, with its ports.
    pub(crate) open_services: Vec<(String, Vec<String>)>,
}

//! The node's fence deadline, and the pods that it has fenced.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use informers::Witnesses;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use plan_core::fencing::witnesses::FenceDeadline;
use runtime::fence;
use tokio::sync::{Notify, watch};

/// The node's fencing configuration and state.
#[derive(Default)]
pub(crate) struct Fence {
    /// The deadline file that the shims read.
    pub(super) file: PathBuf,
    /// The value of `--fence-after`.
    pub(super) configured: Option<Duration>,
    /// The timeout in effect, which changes only at the start of a renewal.
    pub(super) timeout: watch::Sender<Option<Duration>>,
    pub(super) deadline: Mutex<FenceDeadline>,
    pub(super) witnesses: Option<Witnesses>,
    /// Held during a lease renewal.
    pub(crate) renewal: tokio::sync::Mutex<()>,
    /// Whether all pods would stop by the deadline, so that the lease can advertise fencing.
    pub(super) is_armed: AtomicBool,
    /// Whether the control plane has declared the node fenced and released its pods.
    pub(super) is_fenced: AtomicBool,
    pub(super) fenced: Notify,
    pub(super) fenced_pods: Mutex<Option<FencedPods>>,
}

/// The pods that were released when the node was fenced.
pub(super) struct FencedPods {
    /// The pods still bound to the node when the fenced mark was cleared.
    pub(super) uids: HashSet<String>,
    /// The API revision at that time. Any pod not known to be newer may have been deleted.
    pub(super) revision: u64,
}

impl Fence {
    pub(crate) fn new(file: PathBuf, timeout: Option<Duration>, witnesses: Option<Witnesses>) -> Self {
        Self { file, configured: timeout, timeout: watch::Sender::new(timeout), witnesses, ..Self::default() }
    }

    /// Returns a lease renewal interval that tolerates one or two failed renewals.
    pub(crate) fn renewal_interval(&self, default_interval: Duration) -> Duration {
        self.timeout.borrow().map_or(default_interval, |timeout| default_interval.min(timeout / 4))
    }

    /// Writes the deadline for the shims. Returns whether that succeeded.
    pub(crate) fn write(&self, deadline: &FenceDeadline) -> bool {
        let written = fence::write(&self.file, deadline.at().unsigned_abs());
        if let Err(error) = &written {
            tracing::error!(
                "cannot write {}, so pods will be stopped at the fence deadline: {error}",
                self.file.display()
            );
        }
        written.is_ok()
    }

    /// Returns whether the node was declared fenced and some of its pods have not terminated yet.
    pub(crate) fn is_fenced(&self) -> bool {
        self.is_fenced.load(Ordering::Acquire)
    }

    /// Returns whether the pod was released by fencing, and so must never run on this node again.
    pub(crate) fn is_pod_fenced(&self, pod: &Pod) -> bool {
        let revision = pod.metadata.resource_version.as_deref().and_then(|version| version.parse().ok());
        self.fenced_pods.lock().as_ref().is_some_and(|fenced_pods| {
            revision.unwrap_or(0) <= fenced_pods.revision
                || pod.metadata.uid.as_ref().is_some_and(|uid| fenced_pods.uids.contains(uid))
        })
    }
}

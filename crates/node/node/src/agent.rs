//! The handle through which the rest of stead uses the node agent.

use std::sync::Arc;

use network::{ProbeRound, ProbeTarget};

use crate::error::Error;
use crate::host::Host;
use crate::manager::Manager;
use crate::metrics::{self, sizes};
use crate::{pod_handle, sessions};

/// A container of a pod on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerName {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The pod's uid; empty for any.
    pub uid: String,
    /// The container's name.
    pub container: String,
}

/// A node agent. Cheap to clone.
#[derive(Clone)]
pub struct Node {
    pub(crate) host: Arc<Host>,
    pub(crate) manager: Arc<Manager>,
    pub(crate) samples: Arc<metrics::Samples>,
    pub(crate) listeners: Arc<metrics::listeners::Listeners>,
    pub(crate) sizes: Arc<sizes::DiskUsageCache>,
    pub(crate) sessions: Arc<sessions::Sessions>,
}

impl Node {
    /// Waits until [`Node::run`] has first configured the overlay, and returns the error if that failed.
    pub async fn overlay_error(&self) -> Option<String> {
        self.host.overlay.first_error().await
    }

    /// Returns the error and the fix if the trial of a sandbox has failed.
    pub fn sandbox_failure(&self) -> Option<String> {
        self.host.sandbox_failure.lock().clone()
    }

    /// Takes part in a round of probes of the pod network, unless there are no `targets` or this node takes no pods.
    pub async fn probe(&self, targets: Option<Vec<ProbeTarget>>) -> Option<ProbeRound> {
        match targets {
            Some(targets) if self.host.config.max_pods > 0 => {
                let round = self.host.network.probe(targets).await;
                round.inspect_err(|error| tracing::debug!("cannot probe the pod network: {error}")).ok()?
            }
            _ => {
                self.host.network.stop_probing();
                None
            }
        }
    }

    /// Returns the node's name.
    pub fn name(&self) -> &str {
        &self.host.config.name
    }

    /// Returns the node's current `InternalIP`s.
    pub fn addresses(&self) -> Vec<std::net::IpAddr> {
        self.host.internal_ips()
    }

    /// Returns the API client with the node's identity.
    pub fn client(&self) -> &kube::Client {
        &self.host.client
    }

    /// Returns the address of the kubelet API of the cluster's node at `ip`, and whether that node votes in etcd.
    pub fn kubelet_at(&self, ip: std::net::IpAddr) -> Option<(std::net::SocketAddr, bool)> {
        let world = self.host.informers.world();
        let addresses = plan_core::nodes::kubelet_addresses(world.nodes.iter().map(|node| &**node));
        let (name, address) = addresses.into_iter().find(|(_, address)| address.ip() == ip)?;
        let vote =
            plan_core::objects::annotation(&world.nodes.get("", &name)?.metadata, plan_core::nodes::VOTER);
        Some((address, vote.is_some()))
    }

    /// Returns an annotation of the cached Node.
    pub fn annotation(&self, key: &str) -> Option<String> {
        let world = self.host.informers.world();
        plan_core::objects::annotation(&world.nodes.get("", self.name())?.metadata, key).map(str::to_owned)
    }

    pub(crate) fn find(&self, name: &ContainerName) -> Result<Arc<pod_handle::Handle>, Error> {
        self.manager
            .find(&name.namespace, &name.pod, &name.uid)
            .ok_or_else(|| Error::NoSuchPod { namespace: name.namespace.clone(), name: name.pod.clone() })
    }
}

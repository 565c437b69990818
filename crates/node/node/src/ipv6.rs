//! Enables IPv6 in the pod network once the cluster is dual stack and this node has an IPv6 pod CIDR.
//!
//! Running pods keep their addresses, as in Kubernetes, and get IPv6 when they are recreated.

pub(crate) mod follow;
pub(crate) mod state;

use std::sync::Arc;

use apimachinery::cidr::Ipv6Net;
use http::Method;
use informers::send_json;
use k8s_openapi::api::core::v1::Node;
use network::{Ipv6Ranges, NetworkError};
use plan_core::overlay::addresses::{POD_CIDR_V6, first_ipv6_range, pod_cidr_v6_of, service_cidr_v6};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::host::Host;
use crate::registration::POD_CIDR_TIMEOUT;

/// Makes the first attempt, before the node registers.
pub(crate) async fn start(host: &Host) {
    sync(host).await;
    if host.network.ipv6().is_none() && matches!(service_range(host).await, Ok(Some(_))) {
        if network::is_ipv6_enabled() {
            *host.ipv6.range_deadline.lock() = Some(Instant::now() + POD_CIDR_TIMEOUT);
        } else {
            tracing::warn!("IPv6 is disabled on this host, so its pods have only IPv4 addresses");
        }
    }
}

/// Enables IPv6 for a new sandbox if it is due. Fails while the node is about to get its range.
pub(crate) async fn prepare_sandbox(host: &Host) -> Result<(), String> {
    let deadline = *host.ipv6.range_deadline.lock();
    if pod_range(host).is_none() && deadline.is_some_and(|deadline| Instant::now() < deadline) {
        return Err("network: the node is waiting for its IPv6 pod CIDR".to_owned());
    }
    if host.network.ipv6().is_none() {
        sync(host).await;
    }
    Ok(())
}

/// Brings the Node and the pod network to the same range. Returns whether that succeeded or was unnecessary.
async fn sync(host: &Host) -> bool {
    let _syncing = host.ipv6.syncing.lock().await;
    let problem = match publish_ranges(host).await {
        Ok(Some(ranges)) if host.network.ipv6() != Some(ranges) => {
            let result = host.network.enable_ipv6(ranges).await;
            if host.network.ipv6() == Some(ranges) {
                tracing::info!("new pods get IPv6 addresses in {}", ranges.pods);
                host.host_network.update_addresses();
                host.services.addresses_changed();
                host.overlay.routes_changed();
                host.kubelet_port.scope_changed.notify_one();
                host.status_changed.notify_one();
            }
            result.err().map(|error| match error {
                // Removing the obstacle needs no restart, unlike a change of the range.
                NetworkError::Collision { cidr, what, interface, removal } => {
                    format!("pod range {cidr} overlaps {what} of interface {interface}: {removal}")
                }
                other => other.to_string(),
            })
        }
        Ok(_) => None,
        Err(kube::Error::Api(status)) if status.code == 403 => Some(status.message.clone()),
        Err(error) => {
            tracing::warn!("cannot enable IPv6: {error}");
            return false;
        }
    };
    let problem = problem.map(|problem| format!("IPv6 is not configured; {problem}"));
    if std::mem::replace(&mut *host.ipv6.problem.lock(), problem.clone()) != problem {
        problem.iter().for_each(|problem| tracing::warn!("{problem}"));
        host.status_changed.notify_one();
    }
    problem.is_none()
}

/// Returns the ranges that the pod network should have, after writing the pod CIDR to the Node.
async fn publish_ranges(host: &Host) -> Result<Option<Ipv6Ranges>, kube::Error> {
    let Some(pods) = pod_range(host).filter(|_| network::is_ipv6_enabled()) else { return Ok(None) };
    let Some(services) = service_range(host).await? else { return Ok(None) };
    let in_use = host.network.ipv6().map_or(pods, |ranges| ranges.pods);
    if let Some(node) = own_node(host).filter(|node| pod_cidr_v6_of(node) != Some(in_use)) {
        let spec = node.spec.clone().unwrap_or_default();
        // A range in the spec is immutable.
        let assigned = first_ipv6_range(spec.pod_cidrs.unwrap_or_default()).unwrap_or(in_use);
        let ipv4 = spec.pod_cidr.unwrap_or_else(|| host.network.pod_cidr().to_string());
        let patch = json!({
            "metadata": {"annotations": {POD_CIDR_V6: (assigned != in_use).then(|| in_use.to_string())}},
            "spec": {"podCIDR": ipv4, "podCIDRs": [ipv4, assigned.to_string()]},
        });
        send_json(&host.client, Method::PATCH, &format!("/api/v1/nodes/{}", host.config.name), &patch)
            .await?;
    }
    Ok(Some(Ipv6Ranges { pods, services }))
}

fn own_node(host: &Host) -> Option<Arc<Node>> {
    host.informers.world().nodes.get("", &host.config.name).cloned()
}

/// Returns the configured range, or else the one in use, or else the one that the leader assigned.
fn pod_range(host: &Host) -> Option<Ipv6Net> {
    let in_use = host.network.ipv6().map(|ranges| ranges.pods);
    host.config.pod_cidr_v6.or(in_use).or_else(|| own_node(host).as_deref().and_then(pod_cidr_v6_of))
}

/// Returns the IPv6 range of Services. Only a standalone server's node has ServiceCIDRs in its cache.
async fn service_range(host: &Host) -> Result<Option<Ipv6Net>, kube::Error> {
    let (cached, is_watched) = {
        let world = host.informers.world();
        (service_cidr_v6(&world), world.service_cidrs.iter().next().is_some())
    };
    let known = cached.or(host.network.ipv6().map(|ranges| ranges.services));
    if is_watched || known.is_some() {
        return Ok(known);
    }
    let path = "/apis/networking.k8s.io/v1/servicecidrs/kubernetes";
    let object = send_json(&host.client, Method::GET, path, &Value::Null).await?;
    Ok(first_ipv6_range(object["spec"]["cidrs"].as_array().into_iter().flatten().filter_map(Value::as_str)))
}

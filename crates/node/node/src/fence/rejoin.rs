//! Rejoins the cluster after the node has fenced itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::Method;
use informers::send_json;
use plan_core::fencing::{FENCE_AFTER, FENCED_ANNOTATION, LEASE_NAMESPACE};
use serde_json::{Value, json};

use super::eviction;
use super::state::FencedPods;
use crate::host::Host;
use crate::manager::Manager;
use crate::pod_handle::{Footprint, Handle};
use crate::registration;

/// The delay before retrying a failed API request.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Rejoins the cluster each time the node is declared fenced. Never returns.
pub(crate) async fn run(host: Arc<Host>, manager: Arc<Manager>) {
    loop {
        host.fence.fenced.notified().await;
        rejoin(&host, Some(&manager)).await;
    }
}

/// Terminates the remaining fenced pods, then accepts new ones. No pod can start before that, because the fence
/// deadline has passed.
pub(crate) async fn rejoin(host: &Host, manager: Option<&Manager>) {
    if !host.fence.is_fenced() {
        return;
    }
    tracing::warn!(
        "this node was out of contact for too long and its pods were evicted; rejoining the cluster"
    );
    let all_pods = || manager.map(Manager::all).unwrap_or_default();
    evict_and_wait(host, all_pods()).await;
    while let Err(error) = clear_fenced_mark(host).await {
        tracing::warn!("this node cannot rejoin the cluster yet: {error}");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    // Also evict fenced pods that were observed in the meantime. Later ones are checked on arrival.
    evict_and_wait(
        host,
        all_pods().into_iter().filter(|handle| host.fence.is_pod_fenced(&handle.pod())).collect(),
    )
    .await;
    host.fence.is_fenced.store(false, Ordering::Release);
    if let Err(error) = registration::register(host).await {
        tracing::warn!("node {}: {error}", host.config.name);
        host.status_changed.notify_one();
    }
}

/// Evicts pods and waits until all their processes have exited.
async fn evict_and_wait(host: &Host, pods: Vec<Arc<Handle>>) {
    for handle in &pods {
        handle.evict(eviction(host));
    }
    // By then, any worker that was about to start a container has seen the eviction.
    futures::future::join_all(pods.iter().map(|handle| handle.wait_for_cleanup(Footprint::Files))).await;
}

/// Clears the fenced mark on the lease, and records the pods bound to this node at that revision. Pods bound later
/// cannot be running elsewhere.
async fn clear_fenced_mark(host: &Host) -> Result<(), kube::Error> {
    // A renewal that saw the mark must not complete after its removal.
    let _exclusive = host.fence.renewal.lock().await;
    let name = &host.config.name;
    let lease = format!("/apis/coordination.k8s.io/v1/namespaces/{LEASE_NAMESPACE}/leases/{name}");
    let patch = json!({"metadata": {"annotations": {FENCED_ANNOTATION: null, FENCE_AFTER: null}}});
    let patched = send_json(&host.client, Method::PATCH, &lease, &patch).await?;
    let resource_version = patched["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let current_url = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{name}");
    let snapshot_url = format!("{current_url}&resourceVersion={resource_version}&resourceVersionMatch=Exact");
    let bound = match send_json(&host.client, Method::GET, &snapshot_url, &Value::Null).await {
        // The revision was compacted, because a much earlier attempt cleared the mark.
        Err(kube::Error::Api(status)) if status.code == 410 => {
            send_json(&host.client, Method::GET, &current_url, &Value::Null).await?
        }
        bound => bound?,
    };
    let pods = bound["items"].as_array().into_iter().flatten();
    let uids = pods.filter_map(|pod| pod["metadata"]["uid"].as_str()).map(str::to_owned).collect();
    let revision = bound["metadata"]["resourceVersion"].as_str().and_then(|v| v.parse().ok()).unwrap_or(0);
    *host.fence.fenced_pods.lock() = Some(FencedPods { uids, revision });
    Ok(())
}

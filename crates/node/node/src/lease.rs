//! Renews the node's Lease, independently of status updates so that they cannot delay it.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use informers::send_json;
use plan_core::fencing::witnesses::FencePolicy;
use plan_core::fencing::{FENCE_AFTER, LEASE_NAMESPACE};
use runtime::fence::uptime;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::clock::now;
use crate::error::is_not_found;
use crate::fence;
use crate::host::Host;

/// The API path of the node Leases.
const LEASES_PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// The lease duration in seconds.
const LEASE_SECONDS: u32 = 40;
/// The renewal interval (upstream: a quarter of the lease duration).
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// The delay before retrying a failed renewal.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Renews the Lease periodically. Never returns.
pub(crate) async fn run(host: Arc<Host>) {
    let mut last_error = None;
    loop {
        sleep(if last_error.is_some() {
            RETRY_INTERVAL
        } else {
            host.fence.renewal_interval(RENEW_INTERVAL)
        })
        .await;
        let error = renew(&host, None).await.err();
        // The Node or the namespace of its Lease was deleted.
        if error.as_ref().is_some_and(is_not_found) {
            host.status_changed.notify_one();
        }
        let error = error.map(|error| error.to_string());
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!("node {} cannot renew its lease: {error}", host.config.name);
        }
        last_error = error;
    }
}

/// Renews the Lease. `node_uid` is the uid of its owner, if the caller knows it better than the informer.
pub(crate) async fn renew(host: &Host, node_uid: Option<String>) -> Result<(), kube::Error> {
    let _exclusive = host.fence.renewal.lock().await;
    let sent = uptime().unwrap_or_default();
    let policy = fence::begin_renewal(host);
    let interval =
        if policy.is_some() { host.fence.renewal_interval(RENEW_INTERVAL) } else { RENEW_INTERVAL };
    // A broken connection can hang for minutes after the network has recovered.
    let renewed = timeout(2 * interval, write(host, node_uid, policy)).await;
    let renewed = renewed.map_err(|_| kube::Error::Service("the request timed out".into()))??;
    fence::on_lease_renewed(host, sent, &renewed).await;
    Ok(())
}

async fn write(
    host: &Host,
    node_uid: Option<String>,
    policy: Option<FencePolicy>,
) -> Result<Value, kube::Error> {
    let name = &host.config.name;
    let mut lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": name, "namespace": LEASE_NAMESPACE},
        "spec": {"holderIdentity": name, "leaseDurationSeconds": LEASE_SECONDS,
            "renewTime": apimachinery::time::format_micros(now())},
    });
    let node_uid = node_uid.or_else(|| host.informers.world().nodes.get("", name)?.metadata.uid.clone());
    if policy.is_some() {
        // The Lease proves that a self-fencing node has stopped its pods, so it must outlive a deleted Node.
        lease["metadata"]["ownerReferences"] = Value::Null;
    } else if let Some(uid) = node_uid {
        lease["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "v1", "kind": "Node", "name": name, "uid": uid}]);
    }
    let (path, mut patch) = (format!("{LEASES_PATH}/{name}"), lease.clone());
    patch["metadata"]["annotations"] = json!({FENCE_AFTER: policy.as_ref().map(ToString::to_string)});
    let patched = async {
        if policy.is_some() {
            // A delayed renewal must not restore an earlier policy.
            let current = send_json(&host.client, Method::GET, &path, &Value::Null).await?;
            patch["metadata"]["resourceVersion"] = current["metadata"]["resourceVersion"].clone();
        }
        send_json(&host.client, Method::PATCH, &path, &patch).await
    };
    match patched.await {
        // Fencing is advertised with the next renewal.
        Err(error) if is_not_found(&error) => {
            send_json(&host.client, Method::POST, LEASES_PATH, &lease).await
        }
        patched => patched,
    }
}

//! A node that cuts itself off when the API does not hear it (`--fence-after`), so that its pods can run elsewhere:
//! [`planner::fencing`] has what is promised, and [`runtime::fence`] what ends the pods.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::send_json;
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use planner::fencing::{FENCE_AFTER, FENCED_ANNOTATION, LEASE_NAMESPACE};
use planner::node_pressure::Eviction;
use runtime::fence;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::host::{Host, lock};
use crate::manager::Manager;
use crate::registration;
use crate::worker::{Footprint, Handle};

/// The pause before what the API refused is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What the node has promised, and what became of it.
#[derive(Default)]
pub(crate) struct Fence {
    /// What the shims look at.
    file: PathBuf,
    timeout: Option<Duration>,
    /// All pods would end in time: the lease may say so.
    is_armed: AtomicBool,
    /// Others have given up the node's pods.
    is_fenced: AtomicBool,
    fenced: Notify,
    fenced_pods: Mutex<Option<FencedPods>>,
}

/// The pods that were given up.
struct FencedPods {
    /// Those that the API still had when that was over.
    uids: HashSet<String>,
    /// Its revision then. What is not known to be newer may be gone.
    revision: u64,
}

impl Fence {
    pub(crate) fn new(file: PathBuf, timeout: Option<Duration>) -> Self {
        Self { file, timeout, ..Self::default() }
    }

    /// How often the lease must be renewed, so that a renewal or two may fail.
    pub(crate) fn renewal_interval(&self, default_interval: Duration) -> Duration {
        self.timeout.map_or(default_interval, |timeout| default_interval.min(timeout / 4))
    }

    /// What the lease says of the node: nothing, as long as a pod might run on.
    pub(crate) fn lease_annotation(&self) -> Value {
        let armed_timeout = self.timeout.filter(|_| self.is_armed.load(Ordering::Acquire));
        armed_timeout.map_or(Value::Null, |timeout| timeout.as_secs().to_string().into())
    }

    /// Whether others have given up the node's pods, and not all of them have ended.
    pub(crate) fn is_fenced(&self) -> bool {
        self.is_fenced.load(Ordering::Acquire)
    }

    /// Whether the pod was given up with the node: nothing of it may run here again.
    pub(crate) fn is_pod_fenced(&self, pod: &Pod) -> bool {
        let revision = pod.metadata.resource_version.as_deref().and_then(|version| version.parse().ok());
        lock(&self.fenced_pods).as_ref().is_some_and(|fenced_pods| {
            revision.unwrap_or(0) <= fenced_pods.revision
                || pod.metadata.uid.as_ref().is_some_and(|uid| fenced_pods.uids.contains(uid))
        })
    }
}

/// Why a pod is not run any longer.
pub(crate) fn eviction(host: &Host) -> Eviction {
    let message = format!("Node {} had cut itself off, and its pods were given up.", host.config.name);
    Eviction { message, is_disruption: true }
}

/// The lease was renewed, as `lease` has it, by a request that was sent so long after the machine's boot.
pub(crate) async fn on_lease_renewed(host: &Host, sent: Duration, lease: &Value) {
    let fence = &host.fence;
    if !lease["metadata"]["annotations"][FENCED_ANNOTATION].is_null() {
        fence.is_fenced.store(true, Ordering::Release);
        fence.fenced.notify_one();
    }
    // No time is won before all that was given up has ended, even when the mark has just been taken away.
    if fence.is_fenced() {
        return;
    }
    let Some(timeout) = fence.timeout else { return disarm(host).await };
    if let Err(error) = fence::write(&fence.file, sent + timeout) {
        return tracing::error!("{} cannot be written, and pods will end: {error}", fence.file.display());
    }
    if fence.is_armed.load(Ordering::Acquire) {
        return;
    }
    match host.runtime.enforce_fence_deadline().await {
        Ok(unfenced_pods) if unfenced_pods.is_empty() => {
            fence.is_armed.store(true, Ordering::Release);
            // The lease is to say so.
            host.status_changed.notify_one();
        }
        Ok(unfenced_pods) => tracing::warn!(
            "--fence-after does not hold yet: an older stead started {}; delete them, so that they are made anew",
            unfenced_pods.join(", ")
        ),
        Err(error) => tracing::warn!("--fence-after does not hold yet: {error}"),
    }
}

/// Lets pods run for ever, if an earlier start had promised otherwise. The lease does not say so any more.
async fn disarm(host: &Host) {
    if !host.fence.file.exists() {
        return;
    }
    let _ = std::fs::remove_file(&host.fence.file);
    if let Err(error) = host.runtime.enforce_fence_deadline().await {
        tracing::warn!("shims have not heard that their pods may run on: {error}");
    }
}

/// Begins anew whenever the node's pods were given up, for ever.
pub(crate) async fn run(host: Arc<Host>, manager: Arc<Manager>) {
    loop {
        host.fence.fenced.notified().await;
        rejoin(&host, Some(&manager)).await;
    }
}

/// Ends what is left of the pods that were given up, and takes others from then on. Before that nothing can begin here,
/// since the time of all pods is over.
pub(crate) async fn rejoin(host: &Host, manager: Option<&Manager>) {
    if !host.fence.is_fenced() {
        return;
    }
    tracing::warn!("this node was not heard for too long, and its pods were given up: it begins anew");
    let all_pods = || manager.map(Manager::all).unwrap_or_default();
    evict_and_wait(host, all_pods()).await;
    while let Err(error) = clear_fenced_mark(host).await {
        tracing::warn!("this node cannot begin anew yet: {error}");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    // Those that were heard of meanwhile. Later ones are judged when they are.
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

/// Ends pods, and waits until nothing of them runs.
async fn evict_and_wait(host: &Host, pods: Vec<Arc<Handle>>) {
    for handle in &pods {
        handle.evict(eviction(host));
    }
    // Whoever was about to begin something has seen that by then.
    futures::future::join_all(pods.iter().map(|handle| handle.wait_for_cleanup(Footprint::Files))).await;
}

/// Takes the mark off the lease, then looks which pods were bound here in that moment: those that are bound later are
/// nobody else's.
async fn clear_fenced_mark(host: &Host) -> Result<(), kube::Error> {
    let name = &host.config.name;
    let lease = format!("/apis/coordination.k8s.io/v1/namespaces/{LEASE_NAMESPACE}/leases/{name}");
    let patch = json!({"metadata": {"annotations": {FENCED_ANNOTATION: null, FENCE_AFTER: null}}});
    let patched = send_json(&host.client, Method::PATCH, &lease, &patch).await?;
    let resource_version = patched["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let current_url = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{name}");
    let snapshot_url = format!("{current_url}&resourceVersion={resource_version}&resourceVersionMatch=Exact");
    let bound = match send_json(&host.client, Method::GET, &snapshot_url, &Value::Null).await {
        // That is forgotten: a try before this one took the mark off, long ago.
        Err(kube::Error::Api(status)) if status.code == 410 => {
            send_json(&host.client, Method::GET, &current_url, &Value::Null).await?
        }
        bound => bound?,
    };
    let pods = bound["items"].as_array().into_iter().flatten();
    let uids = pods.filter_map(|pod| pod["metadata"]["uid"].as_str()).map(str::to_owned).collect();
    let revision = bound["metadata"]["resourceVersion"].as_str().and_then(|v| v.parse().ok()).unwrap_or(0);
    *lock(&host.fence.fenced_pods) = Some(FencedPods { uids, revision });
    Ok(())
}

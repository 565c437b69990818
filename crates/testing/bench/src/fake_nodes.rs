//! Fake nodes that act as kubelets on the API but run nothing, so that only the control plane is measured.
//!
//! Each node registers, renews its lease and watches its pods. New pods become Running and Ready immediately, and
//! terminating pods are deleted immediately. All nodes share one dedicated thread, so that they do not delay the
//! measuring task.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::TryStreamExt;
use jiff::Timestamp;
use kube::core::WatchEvent;
use kube::{Client, Config};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, oneshot};

use crate::daemon::Daemon;
use crate::partial_pod::{PartialPod, watch_pods};
use crate::request::send_request;

/// The maximum number of in-flight requests across all nodes.
const MAX_CONCURRENT_REQUESTS: usize = 32;
/// The lease renewal interval (upstream's kubelet: a quarter of 40 s).
const LEASE_RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// The label that StatefulSets use to select these nodes.
pub(crate) const LABEL: (&str, &str) = ("bench.stead.dev/node", "fake");

/// Fake nodes that run until this is dropped.
pub(crate) struct FakeNodes {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl FakeNodes {
    /// Registers `count` nodes; they watch their pods when this returns.
    pub(crate) async fn register(daemon: &Daemon, count: usize) -> Result<Self> {
        let config = daemon.config().await?;
        let (stop, stopped) = oneshot::channel();
        let (ready, is_ready) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name("fake-nodes".to_owned()).spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = stopped => {}
                    result = serve(config, count, ready) => {
                        if let Err(error) = result {
                            eprintln!("bench: the fake nodes ended: {error:#}");
                        }
                    }
                }
            });
        })?;
        let nodes = Self { stop: Some(stop), thread: Some(thread) };
        is_ready.await.context("the fake nodes did not come up")?;
        Ok(nodes)
    }

    /// The name of the node with this number.
    pub(crate) fn name(index: usize) -> String {
        format!("fake-{index}")
    }
}

impl Drop for FakeNodes {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // A panic has already printed its message.
            let _ = thread.join();
        }
    }
}

/// The state shared by all fake nodes.
struct Nodes {
    client: Client,
    permits: Arc<Semaphore>,
    /// The number of pod IPs allocated so far.
    addresses: AtomicU32,
}

async fn serve(config: Config, count: usize, ready: oneshot::Sender<()>) -> Result<()> {
    let nodes = Arc::new(Nodes {
        client: Client::try_from(config)?,
        permits: Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS)),
        addresses: AtomicU32::new(0),
    });
    let mut watches = Vec::new();
    for name in (0..count).map(FakeNodes::name) {
        nodes.register(&name).await?;
        let query = format!("fieldSelector=spec.nodeName%3D{name}");
        watches.push(watch_pods(&nodes.client, &query).await?);
    }
    // The caller may have been cancelled.
    let _ = ready.send(());
    let mut pods = futures::stream::select_all(watches);
    let mut tick = tokio::time::interval(LEASE_RENEW_INTERVAL);
    loop {
        tokio::select! {
            event = pods.try_next() => match event?.context("a watch ended")? {
                WatchEvent::Added(pod) | WatchEvent::Modified(pod) => Arc::clone(&nodes).on_pod_event(pod).await?,
                WatchEvent::Error(error) => anyhow::bail!("a watch ended: {error:?}"),
                WatchEvent::Deleted(_) | WatchEvent::Bookmark(_) => {}
            },
            _ = tick.tick() => {
                for name in (0..count).map(FakeNodes::name) {
                    let renewed = json!({"spec": {"renewTime": now_micros()}});
                    nodes.send("PATCH", &format!("{LEASES}/{name}"), &renewed).await?;
                }
            }
        }
    }
}

/// The API path of node leases.
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

impl Nodes {
    async fn register(&self, name: &str) -> Result<()> {
        let labels = json!({"kubernetes.io/hostname": name, LABEL.0: LABEL.1});
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}});
        self.send("POST", "/api/v1/nodes", &node).await?;
        let capacity = json!({"cpu": "1000", "memory": "1000Gi", "pods": "10000"});
        let now = now_seconds();
        let status = json!({"status": {
            "capacity": capacity, "allocatable": capacity,
            "conditions": [{"type": "Ready", "status": "True", "reason": "KubeletReady",
                "message": "fake node is ready", "lastHeartbeatTime": now, "lastTransitionTime": now}],
        }});
        self.send("PATCH", &format!("/api/v1/nodes/{name}/status"), &status).await?;
        let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": name, "namespace": "kube-node-lease"},
            "spec": {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": now_micros()}});
        self.send("POST", LEASES, &lease).await
    }

    /// Spawns a sync for the pod if it needs one, waiting while too many are in flight.
    async fn on_pod_event(self: Arc<Self>, pod: PartialPod) -> Result<()> {
        if pod.metadata.deletion_timestamp.is_none() && pod.is_running() {
            return Ok(());
        }
        let permit = Arc::clone(&self.permits).acquire_owned().await?;
        tokio::spawn(async move {
            let _permit = permit;
            let PartialPod { metadata, .. } = &pod;
            if let Err(error) = self.sync_pod(&pod).await {
                eprintln!(
                    "bench: a fake node cannot sync pod {}/{}: {error:#}",
                    metadata.namespace, metadata.name
                );
            }
        });
        Ok(())
    }

    async fn sync_pod(&self, pod: &PartialPod) -> Result<()> {
        let PartialPod { metadata, spec, .. } = pod;
        let path = format!("/api/v1/namespaces/{}/pods/{}", metadata.namespace, metadata.name);
        if metadata.deletion_timestamp.is_some() {
            let delete_options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": metadata.uid}});
            return self.send("DELETE", &path, &delete_options).await;
        }
        let now = now_seconds();
        let true_condition = |kind| json!({"type": kind, "status": "True", "lastTransitionTime": now});
        let conditions =
            ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"]
                .map(true_condition);
        let container = |c: &crate::partial_pod::Container| {
            json!({"name": c.name, "image": c.image, "imageID": c.image, "containerID": "fake://1",
                "ready": true, "started": true, "restartCount": 0, "state": {"running": {"startedAt": now}}})
        };
        let number = self.addresses.fetch_add(1, Ordering::Relaxed) % (1 << 22);
        let ip = Ipv4Addr::from_bits(Ipv4Addr::new(10, 64, 0, 1).to_bits() + number);
        let status = json!({"metadata": {"uid": metadata.uid}, "status": {
            "phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "hostIP": "10.63.0.1", "startTime": now,
            "conditions": conditions,
            "containerStatuses": spec.containers.iter().map(container).collect::<Vec<_>>(),
        }});
        self.send("PATCH", &format!("{path}/status"), &status).await
    }

    /// Sends a request, ignoring errors for objects that were deleted or replaced.
    async fn send(&self, verb: &str, path: &str, body: &Value) -> Result<()> {
        match send_request(&self.client, verb, path, body).await {
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
            other => other.with_context(|| format!("{verb} {path}")),
        }
    }
}

fn now_seconds() -> String {
    Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

fn now_micros() -> String {
    Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}

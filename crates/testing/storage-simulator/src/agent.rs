//! A node agent without containers. It takes the real agent's decisions, and runs its real storage services.

mod bugs;
mod disks;
mod pods;
mod services;
mod shutdown;
mod snapshots;

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use apimachinery::meta::ObjectExt;
use apimachinery::time::{format_micros, format_seconds};
use http::Method;
use informers::{Executor, Informers, Recorder, send_json};
use jiff::Timestamp;
use node_storage::Storage;
use plan_core::Action;
use plan_core::fencing::{FENCE_AFTER, FENCED_ANNOTATION};
use plan_core::objects::annotation;
use plan_core::state_restore::UNCONFIRMED;
use plan_core::storage::actions::{self, VolumeAction};
use plan_core::storage::provisioner::HOSTNAME_LABEL;
use plan_core::world::to_value;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use volumes::{VolumeSpec, Volumes};

use crate::network::Link;
use crate::script::{SERVER, Set};

pub(crate) const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// The `--fence-after` of the workers.
pub(crate) const FENCE_TIMEOUT: Duration = Duration::from_secs(30);
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct Agent {
    pub(crate) link: Link,
    pub(crate) name: &'static str,
    volumes: Volumes,
    storage: Storage,
    changed: Arc<Notify>,
    client: kube::Client,
    informers: Arc<Informers>,
    executor: Executor,
    recorder: Recorder,
    is_registered: AtomicBool,
    is_shutting_down: AtomicBool,
}

impl Agent {
    pub(crate) fn start(link: Link, name: &'static str, volumes: Volumes) -> Arc<Self> {
        let client = link.admin();
        let informers = Informers::for_node(client.clone(), link.site.clock(name), name, |_| Vec::new());
        let recorder = Recorder::new(client.clone(), "kubelet", name, link.site.clock(name));
        link.spawn(Arc::clone(&informers).run(pending()));
        let agent = Arc::new(Self {
            executor: Executor::new(client.clone(), Arc::clone(&informers), recorder.clone()),
            recorder,
            link,
            name,
            storage: Storage::new(name, Arc::clone(&informers), Arc::new(volumes.clone())),
            volumes,
            changed: Arc::default(),
            client,
            informers,
            is_registered: AtomicBool::default(),
            is_shutting_down: AtomicBool::default(),
        });
        agent.link.spawn(Arc::clone(&agent).run());
        agent.link.spawn(Arc::clone(&agent).monitor_disk());
        agent
    }

    pub(crate) fn is_registered(&self) -> bool {
        self.is_registered.load(Ordering::Relaxed)
    }

    fn now(&self) -> Timestamp {
        self.link.site.clock(self.name).now()
    }

    async fn run(self: Arc<Self>) {
        let mut renew_at = Instant::now();
        let notify = Arc::clone(&self.changed);
        self.informers.on_change(move |_, _| notify.notify_one());
        self.informers.synced().await;
        loop {
            if let Err(error) = self.reconcile(&mut renew_at).await {
                self.link.site.sim.report().detail(&format!("    node {}: {error:#}", self.name));
            }
            timeout(RETRY_INTERVAL, self.changed.notified()).await.ok();
        }
    }

    async fn reconcile(&self, renew_at: &mut Instant) -> Result<()> {
        if *renew_at <= Instant::now() {
            self.renew_lease().await?;
            self.register().await?;
            *renew_at = Instant::now() + RENEW_INTERVAL;
        }
        for set in Set::ALL {
            self.sync_pod(set).await?;
        }
        let node = self.informers.world().nodes.get("", self.name).cloned().context("no Node")?;
        if annotation(&node.metadata, UNCONFIRMED).is_some() {
            self.patch_node("", json!({"metadata": {"annotations": {UNCONFIRMED: null}}})).await?;
        }
        let actions = actions::plan(&self.informers.world(), self.name, "/volumes");
        for action in actions {
            if let Some(write) = self.provision(action)? {
                self.executor.execute_action(&write).await?;
            }
        }
        Ok(())
    }

    async fn patch_node(&self, subresource: &str, patch: Value) -> kube::Result<Value> {
        send_json(&self.client, Method::PATCH, &format!("/api/v1/nodes/{}{subresource}", self.name), &patch)
            .await
    }

    async fn register(&self) -> Result<()> {
        let (name, node) = (self.name, self.informers.world().nodes.get("", self.name).cloned());
        if node.is_none() {
            let annotations =
                if name == SERVER { json!({}) } else { json!({plan_core::nodes::JOINED: name}) };
            let metadata =
                json!({"name": name, "labels": {HOSTNAME_LABEL: name}, "annotations": annotations});
            let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata});
            send_json(&self.client, Method::POST, "/api/v1/nodes", &node).await?;
        }
        if !self.is_registered() || node.is_none_or(|node| !plan_core::nodes::is_ready(&node)) {
            let (now, resources) =
                (format_seconds(self.now()), json!({"cpu": "8", "memory": "8Gi", "pods": "9"}));
            let ready = json!({"type": "Ready", "status": "True", "lastHeartbeatTime": now, "lastTransitionTime": now});
            let status = json!({"capacity": resources, "allocatable": resources, "conditions": [ready],
                "nodeInfo": {"kubeletVersion": "simulated", "containerRuntimeVersion": "stead://simulated"}});
            self.patch_node("/status", json!({"status": status})).await?;
        }
        self.is_registered.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Renews the lease, and follows the node's part of [`plan_core::fencing`].
    async fn renew_lease(&self) -> Result<()> {
        let (path, is_worker) = (format!("{LEASES}/{}", self.name), self.name != self.link.site.leader());
        let policy =
            if is_worker { json!({FENCE_AFTER: FENCE_TIMEOUT.as_secs().to_string()}) } else { json!({}) };
        let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": self.name, "annotations": policy},
            "spec": {"holderIdentity": self.name, "renewTime": format_micros(self.now())}});
        let renewed = match send_json(&self.client, Method::PATCH, &path, &lease).await {
            Ok(renewed) => renewed,
            Err(_) => send_json(&self.client, Method::POST, LEASES, &lease).await?,
        };
        if renewed.annotation(FENCED_ANNOTATION).is_some() {
            self.link.site.machine(self.name).pods.clear();
            for pod in Set::ALL.map(|set| self.pod(set)).iter().flatten() {
                self.remove_pod(pod).await?;
            }
            let patch = json!({"metadata": {"annotations": {FENCED_ANNOTATION: null}}});
            send_json(&self.client, Method::PATCH, &path, &patch).await?;
        }
        if self.name == self.link.site.follower() {
            self.link.site.server().outdated = None;
        }
        self.link.site.machine(self.name).fence = is_worker.then(|| Instant::now() + FENCE_TIMEOUT);
        Ok(())
    }

    /// Executes an action on the disk, and returns the write that records it.
    fn provision(&self, action: VolumeAction) -> Result<Option<Action>> {
        self.link.site.sim.is_dirty.store(true, Ordering::Relaxed);
        match action {
            VolumeAction::ProvisionVolume { volume, .. } => {
                self.volumes.provision(&VolumeSpec::from_volume(&volume))?;
                Ok(Some(Action::Create(to_value(&*volume))))
            }
            VolumeAction::DeleteVolume { volume, .. } => {
                self.volumes.delete(&volume.name, self.now().into())?;
                Ok(Some(Action::Delete { target: volume, resource_version: None, grace_period: None }))
            }
            VolumeAction::Snapshot(work) => self.delete_snapshot(work),
            VolumeAction::Expand(_) => unreachable!("no script expands a PVC"),
        }
    }
}

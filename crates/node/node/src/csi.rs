//! The volume plugin for CSI drivers (`pkg/volume/csi`). It is inactive until a pod uses `/var/lib/kubelet` or a CSI
//! volume.

pub(crate) mod access;
mod attachment;
pub(crate) mod drivers;
mod expansion;
mod mount;
mod node_info;
pub(crate) mod readers;
mod registration;
mod source;
pub(crate) mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use backoff::Backoff;
use csi::proto::{Capability, NodeGetVolumeStatsRequest, Unit};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use plan_core::{Change, Object};
use tokio_util::sync::CancellationToken;
use volumes::FsStats;

use self::state::PodState;
use crate::host::Host;
use crate::volume_plugin::spec::{Mounted, Spec};
use crate::volume_plugin::{SetUpRequest, VolumePlugin};
pub(crate) use attachment::sync_volumes_in_use;
use source::Source;

/// The delays between attempts at a background operation.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

fn api_message(error: kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message,
        other => other.to_string(),
    }
}

/// Registers drivers, and keeps the Node and the CSINode up to date. Never returns.
pub(crate) async fn run(host: Arc<Host>) {
    if host.csi.publisher.dir().path().exists()
        && let Err(error) = host.csi.activate()
    {
        tracing::warn!("{error}");
    }
    // The sender lives as long as the host.
    let _ = host.csi.is_active.subscribe().wait_for(|is_active| *is_active).await;
    let listener = Arc::downgrade(&host);
    host.informers.on_change(move |_, change| {
        if let Some(host) = listener.upgrade() {
            on_change(&host, change);
        }
    });
    tokio::join!(registration::run(&host), sync_node(&host));
}

fn on_change(host: &Host, change: &Change) {
    match change.new.as_ref().or(change.old.as_ref()) {
        Some(Object::Node(node)) if node.metadata.name.as_ref() == Some(&host.config.name) => {
            host.csi.node_outdated.notify_one();
            let attached =
                |node: &Node| node.status.as_ref().and_then(|status| status.volumes_attached.clone());
            if !matches!(&change.old, Some(Object::Node(old)) if attached(old) == attached(node)) {
                host.csi.wake();
            }
        }
        Some(Object::CSIDriver(_)) => host.csi.wake(),
        Some(Object::PersistentVolume(_) | Object::PersistentVolumeClaim(_)) => {
            host.csi.changed.send_replace(());
        }
        _ => {}
    }
}

async fn sync_node(host: &Host) {
    loop {
        host.csi.node_outdated.notified().await;
        let mut backoff = BACKOFF;
        while let Err(error) = sync_volumes_in_use(host).await.and(node_info::sync(host).await) {
            tracing::warn!("{error}");
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}

/// Mounts `csi` PVs and inline volumes.
pub(crate) struct CsiPlugin;

#[async_trait]
impl VolumePlugin for CsiPlugin {
    fn supports(&self, spec: &Spec) -> bool {
        match spec {
            Spec::Persistent(volume) => plan_core::csi::source(volume).is_some(),
            Spec::Inline(volume) => volume.csi.is_some(),
        }
    }

    async fn set_up(&self, host: &Arc<Host>, request: &SetUpRequest<'_>) -> Result<Mounted, String> {
        let (csi, worker) = (&host.csi, request.worker);
        let source =
            Source::new(request.spec, &worker.uid, Some(worker.pod())).ok_or("it is not a CSI volume")?;
        let name = source.volume.name.clone();
        csi.activate()?;
        let new = || PodState { worker: Arc::clone(worker), volumes: BTreeMap::new() };
        let previous =
            csi.pods.lock().entry(worker.uid.clone()).or_insert_with(new).volumes.insert(name.clone(), None);
        let is_first_attempt = previous.map(drop).is_none();
        let (record, driver) = match csi.publisher.published(&source.volume) {
            Some(record) => (record, None),
            None => {
                if is_first_attempt && !source.is_inline() {
                    attachment::wait_briefly(host, &source.volume).await;
                }
                let record = mount::publish(host, &source).await?;
                // A pending expansion precedes the containers. A failure is reported, and retried in the background.
                expansion::expand_if_needed(host, &source, &mut None).await;
                (record, csi.drivers.get(&source.volume.driver).ok())
            }
        };
        let mounted = Mounted {
            path: csi.publisher.dir().to_host(source.volume.target_path()),
            read_only: source.read_only || request.read_only,
            supports_fs_group: !record.driver_applies_fs_group
                && source.supports_fs_group(&mount::driver_spec(host, &source)),
        };
        let cancel = CancellationToken::new();
        if let Some(pod) = csi.pods.lock().get_mut(&worker.uid) {
            pod.volumes.insert(name, Some(cancel.clone().drop_guard()));
        }
        let task_host = Arc::clone(host);
        host.work.spawn_until_stop(async move {
            tokio::join!(
                mount::republish(&task_host, &source, driver, &cancel),
                expansion::run(&task_host, &source, &cancel)
            );
        });
        Ok(mounted)
    }

    async fn tear_down(&self, host: &Arc<Host>, pod_uid: &str) -> Result<(), String> {
        if let Some(pod) = host.csi.pods.lock().get_mut(pod_uid) {
            pod.volumes.values_mut().for_each(|task| *task = None);
        }
        host.csi.publisher.check_pod(pod_uid).map_err(|error| error.to_string())?;
        let records = host.csi.publisher.records(|record| record.volume.pod_uid == pod_uid);
        let results = join_all(records.iter().map(|record| host.csi.release(record))).await;
        results.into_iter().collect::<Result<(), _>>()?;
        host.csi.pods.lock().remove(pod_uid);
        host.csi.tokens.remove_pod(pod_uid);
        Ok(())
    }

    async fn stats(&self, host: &Arc<Host>, pod_uid: &str, _name: &str, spec: &Spec) -> Option<FsStats> {
        let record = host.csi.publisher.published(&Source::new(spec, pod_uid, None)?.volume)?;
        let client = host.csi.client_for(&record);
        if !client.capabilities().await.ok()?.contains(&Capability::GetVolumeStats) {
            return None;
        }
        let request = NodeGetVolumeStatsRequest {
            volume_path: record.volume.target_path(),
            staging_target_path: record.staging_path(),
            volume_id: record.volume.handle,
        };
        let usage = client.stats(request).await.ok()?.usage;
        let find = |unit| {
            let usage = usage.iter().find(|usage| usage.unit() == unit)?;
            Some([usage.total, usage.available, usage.used].map(|value| u64::try_from(value).unwrap_or(0)))
        };
        let [capacity, available, used] = find(Unit::Bytes)?;
        let [inodes, inodes_free, _] = find(Unit::Inodes).unwrap_or_default();
        Some(FsStats { capacity, available, used, inodes, inodes_free })
    }
}

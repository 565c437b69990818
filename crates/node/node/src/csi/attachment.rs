//! The node's side of the protocol with the attach/detach controller.
//!
//! **Invariant: a volume is staged only after one version of the Node has listed it as both attached and in use.** The
//! controller does not detach such a volume.

use std::collections::BTreeSet;
use std::time::Duration;

use csi::proto::Map;
use csi::{LockedVolume, Record, Volume};
use http::Method;
use informers::send_json;
use plan_core::csi::{attachment_name, is_attached, requires_attachment, unique_volume_name};
use serde_json::{Value, json};

use super::api_message;
use super::state::driver_error;
use crate::host::Host;

/// The time for which a new pod waits for an attachment before a warning is recorded.
const QUIET_PERIOD: Duration = Duration::from_secs(3);

fn is_cached_as_attached(host: &Host, volume: &Volume) -> bool {
    let name = unique_volume_name(&volume.driver, &volume.handle);
    host.informers.world().nodes.get("", &host.config.name).is_some_and(|node| is_attached(node, &name))
}

/// Waits briefly for a registered driver to attach a PV.
pub(super) async fn wait_briefly(host: &Host, volume: &Volume) {
    if host.csi.drivers.get(&volume.driver).is_err()
        || !requires_attachment(&host.informers.world(), &volume.driver)
    {
        return;
    }
    let mut changed = host.csi.changed.subscribe();
    let attached = async { while !is_cached_as_attached(host, volume) && changed.changed().await.is_ok() {} };
    let _ = tokio::time::timeout(QUIET_PERIOD, attached).await;
}

fn not_attached(host: &Host, volume: &Volume) -> String {
    format!("waiting for CSI driver {} to attach the volume to node {}", volume.driver, host.config.name)
}

/// Adds an attached volume to `status.volumesInUse`. Fails if it is not attached.
pub(super) async fn mark_in_use(host: &Host, locked: &mut LockedVolume<'_>) -> Result<(), String> {
    let volume = locked.record().volume.clone();
    let name = unique_volume_name(&volume.driver, &volume.handle);
    if is_cached_as_attached(host, &volume) {
        locked.set_needs_attachment(true).await.map_err(driver_error(&volume.driver))?;
        let node = write_volumes_in_use(host).await?;
        if node["status"]["volumesAttached"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|entry| entry["name"] == name)
        {
            return Ok(());
        }
    }
    if let Record { needs_attachment: true, may_be_staged: false, may_be_published: false, .. } =
        locked.record()
    {
        locked.set_needs_attachment(false).await.map_err(driver_error(&volume.driver))?;
        host.csi.node_outdated.notify_one();
    }
    Err(not_attached(host, &volume))
}

/// Returns the result of the driver's `ControllerPublishVolume`, from the VolumeAttachment.
pub(super) async fn publish_context(host: &Host, record: &Record) -> Result<Map, String> {
    if !record.needs_attachment {
        return Ok(Map::new());
    }
    let name = attachment_name(&record.volume.driver, &record.volume.handle, &host.config.name);
    let path = format!("/apis/storage.k8s.io/v1/volumeattachments/{name}");
    let mut attachment = match send_json(&host.client, Method::GET, &path, &Value::Null).await {
        // The Node authorizer denies access to an attachment that does not exist.
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Value::Null,
        response => response
            .map_err(|error| format!("cannot read volumeattachment {name}: {}", api_message(error)))?,
    };
    if attachment["status"]["attached"] != true || !attachment["metadata"]["deletionTimestamp"].is_null() {
        return Err(not_attached(host, &record.volume));
    }
    Ok(serde_json::from_value(attachment["status"]["attachmentMetadata"].take()).unwrap_or_default())
}

/// While a record is unreadable, the reported volumes stay in use, so that the leader does not detach a mounted one.
fn volumes_in_use(host: &Host) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    if !host.csi.publisher.unreadable().is_empty() {
        let node = host.informers.world().nodes.get("", &host.config.name).cloned();
        names.extend(node.and_then(|node| node.status.as_ref()?.volumes_in_use.clone()).unwrap_or_default());
    }
    let records = host.csi.publisher.records(|record| record.needs_attachment);
    names.extend(
        records.iter().map(|record| unique_volume_name(&record.volume.driver, &record.volume.handle)),
    );
    names
}

/// Updates `status.volumesInUse` if it is outdated.
pub(crate) async fn sync_volumes_in_use(host: &Host) -> Result<(), String> {
    let Some(node) = host.informers.world().nodes.get("", &host.config.name).cloned() else { return Ok(()) };
    let reported =
        node.status.as_ref().and_then(|status| status.volumes_in_use.as_deref()).unwrap_or_default();
    if !reported.iter().eq(&volumes_in_use(host)) {
        write_volumes_in_use(host).await?;
    }
    Ok(())
}

/// Returns the updated Node.
async fn write_volumes_in_use(host: &Host) -> Result<Value, String> {
    let _guard = host.csi.node_lock.lock().await;
    let patch =
        json!({"status": {"volumesInUse": Some(volumes_in_use(host)).filter(|names| !names.is_empty())}});
    let path = format!("/api/v1/nodes/{}/status", host.config.name);
    let response = send_json(&host.client, Method::PATCH, &path, &patch).await;
    response.map_err(|error| format!("cannot update status.volumesInUse of the node: {}", api_message(error)))
}

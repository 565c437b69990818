//! Confirms a restore of the state once this node matches it ([`plan_core::state_restore`]).

use std::collections::HashSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use http::Method;
use informers::send_json;
use k8s_openapi::api::core::v1::Node;
use plan_core::objects::annotation;
use plan_core::phases::volume_phase;
use plan_core::state_restore::UNCONFIRMED;
use plan_core::{Key, Object, World};
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::host::Host;
use crate::manager::Manager;

/// The interval between checks while this node has not confirmed a restore.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The additional delay after a failed request.
const FAILURE_DELAY: Duration = Duration::from_secs(2);

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Confirms each restore. Never returns.
pub(crate) async fn run(host: Arc<Host>, manager: Arc<Manager>) {
    let is_marked = |node: &Node| annotation(&node.metadata, UNCONFIRMED).is_some();
    let marked = Arc::new(Notify::new());
    let notifier = Arc::clone(&marked);
    host.informers.on_change(move |_, change| {
        if matches!(&change.new, Some(Object::Node(node)) if is_marked(node)) {
            notifier.notify_one();
        }
    });
    loop {
        let node = host.informers.world().nodes.get("", &host.config.name).cloned();
        let Some(node) = node.filter(|node| is_marked(node)) else {
            marked.notified().await;
            continue;
        };
        if let Err(error) = confirm(&host, &manager, &node).await {
            tracing::info!("cannot confirm the restore of the state yet: {error}");
            tokio::time::sleep(FAILURE_DELAY).await;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Removes the node's mark, unless pods that the restored state lacks are still terminating.
async fn confirm(host: &Host, manager: &Manager, node: &Node) -> Result<()> {
    let (name, revision) = (&host.config.name, annotation(&node.metadata, UNCONFIRMED).unwrap_or_default());
    // The cache, or a server that has not noticed the restore, may still have the previous state.
    let restored = format!("resourceVersion={revision}&resourceVersionMatch=NotOlderThan");
    let path = format!("/api/v1/pods?{restored}&fieldSelector=spec.nodeName%3D{name}");
    let pods = send_json(&host.client, Method::GET, &path, &Value::Null).await?;
    let known: HashSet<&str> = pods["items"].as_array().into_iter().flatten().map(ObjectExt::uid).collect();
    if manager.all().iter().any(|handle| !known.contains(handle.uid.as_str())) {
        return Ok(());
    }
    let Some(bound) = bound_volumes(&host.informers.world(), revision.parse()?) else { return Ok(()) };
    let volumes = Arc::clone(&host.volumes);
    tokio::task::spawn_blocking(move || undelete(&volumes, &bound)).await?;
    let meta = json!({"resourceVersion": node.metadata.resource_version, "annotations": {UNCONFIRMED: null}});
    send_json(&host.client, Method::PATCH, &format!("/api/v1/nodes/{name}"), &json!({"metadata": meta}))
        .await?;
    manager.all().iter().for_each(|handle| handle.dependency_changed());
    Ok(())
}

/// Returns the names of the bound PVs, once the cache has reached `revision`.
fn bound_volumes(world: &World, revision: u64) -> Option<Vec<String>> {
    let bound = world.volumes.iter().filter(|volume| volume_phase(volume) == Some("Bound"));
    let is_current = world.has_observed(("v1", "PersistentVolume"), &Key::new("", ""), revision);
    is_current.then(|| bound.filter_map(|volume| volume.metadata.name.clone()).collect())
}

/// Takes the volumes that were deleted after the snapshot out of the trash.
fn undelete(volumes: &volumes::Volumes, names: &[String]) {
    for name in names {
        match volumes.undelete(name) {
            Ok(()) => tracing::info!("restored volume {name} from the trash"),
            Err(volumes::VolumeError::NotInTrash { .. }) => {}
            Err(error) => tracing::warn!("cannot restore volume {name} from the trash: {error}"),
        }
    }
}

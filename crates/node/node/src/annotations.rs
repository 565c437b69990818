//! Publishes the facts that other nodes and remote clients need about this node: its imported images and the path of
//! its data directory. A node without peers publishes neither.

use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use http::Method;
use informers::send_json;
use plan_core::Object;
use plan_core::image_sharing::IMPORTED_IMAGES;
use plan_core::nodes::{DATA_DIR, is_ready};
use plan_core::objects::annotation;
use serde_json::{Map, Value, json};

use crate::host::Host;
use crate::image_sharing;
use crate::manager::Manager;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_mins(5));

/// Keeps the annotations current, and wakes the pods when the images on offer change. Never returns.
pub(crate) async fn run(host: Arc<Host>, manager: Arc<Manager>) {
    let changed = Arc::clone(&host.shared_images_changed);
    let uploads = Arc::clone(&host.uploads);
    host.informers.on_change(move |_, change| {
        if matches!(change.new, Some(Object::Node(_) | Object::Namespace(_))) {
            uploads.world_changed.notify_waiters();
        }
        if offer(change.old.as_ref()) != offer(change.new.as_ref()) {
            changed.notify_one();
        }
    });
    let mut backoff = BACKOFF;
    loop {
        let result = publish(&host).await;
        match &result {
            Ok(()) => backoff.reset(),
            Err(error) => tracing::debug!("cannot publish the node's imported images: {error}"),
        }
        tokio::select! {
            () = host.shared_images_changed.notified() => manager.all().iter().for_each(|pod| pod.wake()),
            () = tokio::time::sleep(backoff.next_delay()), if result.is_err() => {}
        }
    }
}

/// Returns the fields of a Node that determine which images can be copied from it.
fn offer(object: Option<&Object>) -> Option<(bool, Option<&str>)> {
    let Object::Node(node) = object? else { return None };
    Some((is_ready(node), annotation(&node.metadata, IMPORTED_IMAGES)))
}

async fn publish(host: &Host) -> Result<(), kube::Error> {
    let name = &host.config.name;
    let Some(node) = host.informers.world().nodes.get("", name).cloned() else { return Ok(()) };
    let has_peers = host.informers.world().nodes.iter().nth(1).is_some();
    let images = has_peers.then(|| image_sharing::offered(&host.images)).filter(|images| !images.is_empty());
    let desired = [
        (IMPORTED_IMAGES, images.map(|images| json!(images).to_string())),
        (DATA_DIR, has_peers.then(|| host.data_dir().display().to_string())),
    ];
    let changes =
        desired.into_iter().filter(|(key, value)| annotation(&node.metadata, key) != value.as_deref());
    let changes: Map<String, Value> = changes.map(|(key, value)| (key.to_owned(), json!(value))).collect();
    if !changes.is_empty() {
        let patch = json!({"metadata": {"annotations": changes}});
        send_json(&host.client, Method::PATCH, &format!("/api/v1/nodes/{name}"), &patch).await?;
    }
    Ok(())
}

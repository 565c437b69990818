//! Saves the objects and images that belong to a snapshot.

use std::time::Duration;

use apimachinery::meta::ObjectExt;
use http::Method;
use jiff::Timestamp;
use node_rpc::images::Resolved;
use plan_core::identity::object_ref;
use plan_core::objects::{name, namespace, uid};
use plan_core::workload::Workload;
use plan_core::{Action, EventType, World};
use serde_json::Value;
use storage_plan::group::{GroupSnapshot, SnapshotRevision};
use storage_plan::restore::adapt::{api_version, kind};
use storage_plan::update::history;
use storage_plan::update::record::Record;
use storage_plan::update::saved::{SavedImage, SavedObjects};

use crate::{Context, Error, ErrorContext, Result};

/// The time for a node to look up an image.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads the revision at the instant of a snapshot.
pub(crate) fn capture(
    world: &World,
    group: &GroupSnapshot,
    now: Timestamp,
) -> Option<(SnapshotRevision, SavedObjects)> {
    let workload = Workload::find(world, namespace(&group.metadata), group.workload())?;
    let revision = history::describe(world, workload, String::new(), now)?;
    let capture =
        if group.spec.before_update { SavedObjects::capture } else { SavedObjects::capture_current };
    Some((revision, capture(world, workload)))
}

/// Writes the Secret unless the revision already has one, and names it in the snapshot's status.
pub(crate) async fn store(
    cx: &Context,
    group: &GroupSnapshot,
    attempt: u32,
    mut revision: SnapshotRevision,
    mut saved: SavedObjects,
) -> Result<()> {
    let meta = &group.metadata;
    if group.spec.before_update {
        revision.secret_name = format!("{}-{:.5}-{attempt}", name(meta), uid(meta));
        complete(cx, namespace(meta), &mut saved).await?;
        let secret = Action::Create(saved.to_secret(&revision.secret_name, &object_ref(group)));
        cx.executor.execute_action(&secret).await.context("cannot save the workload's objects")?;
    } else {
        let record = Record::new(group.workload(), saved);
        revision.secret_name.clone_from(&record.name);
        store_record(cx, group, record).await?;
    }
    cx.update_status(group, |status| status.revision = Some(revision)).await
}

async fn store_record(cx: &Context, group: &GroupSnapshot, mut record: Record) -> Result<()> {
    let ns = namespace(&group.metadata);
    if cx.informers.world().secrets.get(ns, &record.name).is_some() {
        return Ok(());
    }
    complete(cx, ns, &mut record.saved).await?;
    let path = format!("/api/v1/namespaces/{ns}/secrets");
    match informers::send_json(&cx.client, Method::POST, &path, &record.to_secret(group)).await {
        Ok(_) => {
            tracing::debug!("recorded the revision of {ns}/{} in secret/{}", group.workload(), record.name);
        }
        Err(kube::Error::Api(status)) if status.code == 409 => {}
        // A quota or an admission rule must not leave the data without snapshots. A restore that needs the record
        // refuses to continue without it.
        Err(kube::Error::Api(status)) if matches!(status.code, 400 | 403 | 413 | 422) => {
            let message = format!("A restore cannot revert the template: {}", status.message);
            cx.event(&object_ref(group), EventType::Warning, "RevisionNotSaved", &message);
        }
        Err(error) => return Err(error).context("cannot save the workload's revision"),
    }
    Ok(())
}

/// Adds what the cache lacks: the field managers of the objects, and the digests of the images.
async fn complete(cx: &Context, ns: &str, saved: &mut SavedObjects) -> Result<()> {
    for object in &mut saved.objects {
        let collection =
            informers::collection_path(api_version(object), kind(object), ns).context("unknown kind")?;
        let path = format!("{collection}/{}", object.name());
        // The update may have deleted the object.
        if let Ok(mut live) = informers::send_json(&cx.client, Method::GET, &path, &Value::Null).await {
            object["metadata"]["managedFields"] = live["metadata"]["managedFields"].take();
        }
    }
    for image in &mut saved.images {
        // Without a digest, an undo requires the tag to be unchanged.
        let found = resolve(cx, ns, image).await.ok().flatten();
        image.digest = found.filter(|found| found.id == image.id).and_then(|found| found.digest);
    }
    saved.truncate();
    Ok(())
}

/// Returns the image that a saved reference now names on its node.
pub(crate) async fn resolve(cx: &Context, namespace: &str, image: &SavedImage) -> Result<Option<Resolved>> {
    let request = async {
        let mut stream = cx.nodes.open(&image.node, node_rpc::services::IMAGE_RESOLVE).await?;
        node_rpc::send(&mut stream, &(namespace, &image.image)).await?;
        Ok(node_rpc::receive(&mut stream).await?)
    };
    tokio::time::timeout(RESOLVE_TIMEOUT, request)
        .await
        .unwrap_or_else(|late| Err(Error::Connection(late.into())))
}

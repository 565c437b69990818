//! Has CSI volumes attached to a node while no pod uses them, and backs them up from snapshots.

pub(crate) mod snapshots;

use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::Action;
use plan_core::csi::{MOUNT_ON, source};
use plan_core::identity::object_ref;
use plan_core::objects::annotation;
use serde_json::json;

use crate::{Context, Result};

/// Sets or removes an annotation of a PV, if `applies` selects it.
pub(crate) async fn annotate(
    cx: &Context,
    volume: &str,
    applies: fn(&PersistentVolume) -> bool,
    key: &str,
    value: Option<&str>,
) -> Result<()> {
    let volume = cx.informers.world().volumes.get("", volume).cloned();
    if let Some(volume) =
        volume.filter(|volume| applies(volume) && annotation(&volume.metadata, key) != value)
    {
        let patch = json!({"metadata": {"annotations": {key: value}}});
        cx.executor.execute_action(&Action::Patch { target: object_ref(&*volume), patch }).await?;
    }
    Ok(())
}

/// Lets `node` mount the volume, or ends that for `None`.
///
/// A failure is only logged. If the annotation is missing, the node reports that it cannot mount the volume; a stale
/// one yields to pods, and the next backup removes it.
pub(crate) async fn mount_on(cx: &Context, volume: &str, node: Option<&str>) {
    if let Err(error) = annotate(cx, volume, |volume| source(volume).is_some(), MOUNT_ON, node).await {
        tracing::warn!("{error}");
    }
}

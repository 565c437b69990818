//! Copies a volume that has no PV, and therefore no writers.

use storage_plan::placement::{DiskStep, kept};
use volumes::VolumeSpec;

use super::nanoseconds;
use super::placement::Session;
use crate::{Context, Result};

/// Copies the volume with the name of `spec` from the node `source` to a new name on `target`, and moves the original
/// to the trash. After a failure, an original that was set aside stays. Returns whether the original existed.
/// The copy records `time` as that of its data.
pub(crate) async fn copy_and_trash(
    cx: &Context,
    spec: &VolumeSpec,
    source: &str,
    (target, new_name): (&str, &str),
    time: jiff::Timestamp,
) -> Result<bool> {
    // The session also keeps a survey from removing the replica.
    let mut session = Session::open(cx, &spec.name, &[source.to_owned(), target.to_owned()].into()).await;
    session.require(source)?;
    session.require(target)?;
    if !session.copies[source].has_volume {
        return Ok(false);
    }
    let trash = vec![DiskStep::Trash(spec.name.clone())];
    // An earlier attempt may have ended between the activation and the rename.
    if source != target && session.copies[target].has_volume {
        session.execute(target, trash.clone()).await?;
    }
    let time = nanoseconds(time);
    let lineage = session.copies[source].history.volume.clone();
    let spec = &VolumeSpec { lineage, ..spec.clone() };
    let copied = async {
        let mut transfer = volume_sync::Session::open(&*cx.nodes, source, target, spec).await?;
        transfer.precopy().await?;
        transfer.capture().await?;
        transfer.prepare(time).await?;
        transfer.commit().await
    };
    if let Err(error) = copied.await {
        // A copy that was set aside may be the only one with its writes, and the trash expires.
        if !kept::is_set_aside(&spec.name) {
            session.execute(source, trash).await?;
        }
        session.refresh(target).await?;
        session.execute(target, vec![DiskStep::DiscardReplica]).await?;
        return Err(error.into());
    }
    session.refresh(target).await?;
    session.execute(source, trash).await?;
    let steps = vec![DiskStep::ActivateReplica(time), DiskStep::SetAside(new_name.to_owned())];
    session.execute(target, steps).await?;
    Ok(true)
}

/// Waits for the last command of an abandoned [`copy_and_trash`] on `node`, and removes its replica. A complete
/// one is left to a survey, which sees whether another node still has its data.
pub(crate) async fn discard_copy(cx: &Context, name: &str, node: &str) {
    let mut session = Session::open(cx, name, &[node.to_owned()].into()).await;
    if session.copies.get(node).is_some_and(|copy| copy.replica.is_some())
        && session.execute(node, vec![DiskStep::DiscardReplica]).await.is_err()
    {
        cx.moves.survey_needed.notify_one();
    }
}

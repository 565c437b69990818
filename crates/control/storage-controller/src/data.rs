//! Moves data between nodes and a repository.

mod group;
mod images;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use restic_repo::remote::{Connection, Patch, Session};
use restic_repo::{Contents, Error, Source, Transfer, Writer};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use volumes::VolumeSpec;

use crate::layout::VOLUMES_PATH;
use crate::{Context, blocking};
pub(crate) use group::{GroupResult, Member, capture_group};
pub(crate) use images::capture_images;

/// Opens a stream to the data service of a node.
pub(crate) async fn connect(
    cx: &Context,
    node: &str,
    cancel: &CancellationToken,
) -> Result<Connection, Error> {
    let stream = cx.nodes.open(node, node_rpc::services::BACKUP_DATA).await.map_err(Error::node)?;
    Ok(Connection::new(stream, &Handle::current(), cancel))
}

async fn start_session(
    cx: &Context,
    writer: &Arc<Writer>,
    node: &str,
    sources: Vec<(Source, PathBuf)>,
    excluded_paths: Vec<Vec<String>>,
) -> Result<Session, Error> {
    let connection = connect(cx, node, &writer.transfer().cancel).await?;
    let writer = Arc::clone(writer);
    let is_trusted = cx.nodes.is_local(node);
    blocking(move || Session::start_excluding(writer, connection, is_trusted, &sources, excluded_paths)).await
}

/// Returns the path in a backup from which the volume `spec` gets the data of `source`.
fn data_path(source: &str, spec: &VolumeSpec) -> PathBuf {
    Path::new(VOLUMES_PATH).join(source).join(data_name(spec.is_device()))
}

/// Returns the name of a volume's data within its directory in a backup.
fn data_name(is_device: bool) -> &'static str {
    if is_device { "image" } else { "data" }
}

/// Returns the names of the volumes and snapshots on a node's disk.
pub(crate) async fn list_volumes(cx: &Context, node: &str) -> Result<Vec<String>, Error> {
    let cancel = CancellationToken::new();
    let connection = connect(cx, node, &cancel).await?;
    let _cancel_on_drop = cancel.drop_guard();
    blocking(move || connection.list_volumes()).await
}

/// The volumes on a node that may have most of the data of a restore.
pub(crate) struct Bases {
    /// The volume whose data is replaced.
    pub(crate) volume: String,
    pub(crate) related: Option<String>,
}

/// Like [`restore_volume`], but stores only the difference to a snapshot of `bases` if that is better.
pub(crate) async fn stage_volume(
    cx: &Context,
    contents: Arc<Contents>,
    source: &str,
    node: &str,
    spec: &VolumeSpec,
    Bases { volume, related }: Bases,
    transfer: Transfer,
) -> Result<Staged, Error> {
    let from = data_path(source, spec);
    let patch = Patch { spec: serde_json::json!(spec), volume: volume.clone(), related };
    let cancel = transfer.cancel.child_token();
    let connection = connect(cx, node, &cancel).await?;
    let _cancel_on_drop = cancel.drop_guard();
    let reader = Arc::clone(&contents);
    let progress = Arc::clone(&transfer.progress);
    let Err(reason) = blocking(move || reader.patch_on_node(&connection, &from, patch, &progress)).await?
    else {
        return Ok(Staged::Difference);
    };
    tracing::info!("volume {volume} is replaced with a copy of the backup: {reason}");
    restore_volume(cx, contents, source, node, spec, Some(&volume), transfer).await.map(|_| Staged::Copy)
}

/// The form of a staged volume.
pub(crate) enum Staged {
    /// Its commit still has to be prepared.
    Difference,
    Copy,
}

/// Creates the volume `spec` on a node from the backup's volume `source`, and returns its data path. The volume exists
/// only once it is complete and durable, and an existing one is kept. The chunks that the node's volume `base` has are
/// not downloaded.
pub(crate) async fn restore_volume(
    cx: &Context,
    contents: Arc<Contents>,
    source: &str,
    node: &str,
    spec: &VolumeSpec,
    base: Option<&str>,
    transfer: Transfer,
) -> Result<PathBuf, Error> {
    let from = data_path(source, spec);
    let spec = serde_json::json!(spec);
    let base = base.map(|name| Source::Volume(name.to_owned()));
    let cancel = transfer.cancel.child_token();
    let connection = connect(cx, node, &cancel).await?;
    let _cancel_on_drop = cancel.drop_guard();
    blocking(move || contents.restore_on_node(&connection, &from, spec, base, &transfer.progress)).await
}

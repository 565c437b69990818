//! Moves data between nodes and a repository.

mod group;
mod images;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use restic_repo::remote::{Connection, Session};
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
) -> Result<Session, Error> {
    let connection = connect(cx, node, &writer.transfer().cancel).await?;
    let writer = Arc::clone(writer);
    let is_trusted = cx.nodes.is_local(node);
    blocking(move || Session::start(writer, connection, is_trusted, &sources)).await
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
    let from = Path::new(VOLUMES_PATH).join(source).join(data_name(spec.is_device()));
    let spec = serde_json::json!(spec);
    let base = base.map(|name| Source::Volume(name.to_owned()));
    let cancel = transfer.cancel.child_token();
    let connection = connect(cx, node, &cancel).await?;
    let _cancel_on_drop = cancel.drop_guard();
    blocking(move || contents.restore_on_node(&connection, &from, spec, base, &transfer.progress)).await
}

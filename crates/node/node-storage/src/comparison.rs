//! Tells the leader whether a volume still equals one of its snapshots.

use std::io;

use node_rpc::receive;
use tokio::io::AsyncReadExt;
use tokio_util::sync::CancellationToken;
use tunnel::service::ServiceStream;

use crate::error::respond;
use crate::{Error, Storage};

/// The number of comparisons that run at a time. All schedules may be due together, and each holds a listing.
pub(crate) const MAX_CONCURRENT: usize = 4;

/// Serves [`node_rpc::services::SNAPSHOT_COMPARISON`].
///
/// # Errors
///
/// Fails if the stream does.
pub async fn serve(storage: &Storage, mut stream: ServiceStream) -> io::Result<()> {
    let (volume, snapshot): (String, String) = receive(&mut stream).await?;
    let cancellation = CancellationToken::new();
    let _cancel_on_return = cancellation.clone().drop_guard();
    let comparing = async {
        let _permit = storage.comparisons.acquire().await;
        let is_wanted = move || !cancellation.is_cancelled();
        storage.on_disk(move |volumes| volumes.is_unchanged(&volume, &snapshot, &is_wanted)).await
    };
    let result = tokio::select! {
        biased;
        result = comparing => result,
        // The leader closes the stream once another volume of the group has changed.
        _ = stream.read_u8() => return Ok(()),
    };
    respond(&mut stream, result.map_err(Error::from)).await
}

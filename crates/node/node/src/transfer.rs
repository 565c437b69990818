//! The service that sends and receives volumes for moves and standby copies.

use std::io;

use tunnel::service::ServiceStream;
use volumes::Volumes;

use crate::Node;

impl Node {
    /// Serves a stream of [`node_rpc::services::VOLUME_TRANSFER`].
    ///
    /// # Errors
    ///
    /// Fails if the stream is closed. Other failures are reported over the stream.
    pub async fn serve_transfer(self, stream: ServiceStream) -> io::Result<()> {
        tokio::select! {
            biased;
            () = self.host.exiting.cancelled() => Ok(()),
            served = volume_sync::serve(Volumes::clone(&self.host.volumes), stream) => served,
        }
    }
}

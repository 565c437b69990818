//! Serves `volumefiles` from the storage controller.

use std::io;
use std::sync::Weak;

use apiserver::volume_files::FileServer;
use futures::future::BoxFuture;
use node_rpc::files::Request;
use tunnel::service::ServiceStream;

/// The reference is weak, because the controller's clients refer to the API server.
pub(super) struct VolumeFiles(pub(super) Weak<storage_controller::Context>);

impl FileServer for VolumeFiles {
    fn serve(
        &self,
        request: Request,
        is_admin: bool,
        client: ServiceStream,
    ) -> BoxFuture<'static, io::Result<()>> {
        let controller = self.0.upgrade();
        Box::pin(async move {
            let controller =
                controller.ok_or_else(|| io::Error::other("the server is no longer the leader"))?;
            controller.serve_files(&request, is_admin, client).await
        })
    }
}

//! The interface to the component that serves the files of volumes.

use std::io;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use node_rpc::files::Request;
use tunnel::service::ServiceStream;

use crate::connections::client_limit::ClientLimit;

/// The maximum number of concurrent requests, half of which one user may have. Each takes a thread on a node, or the
/// index of a repository.
const MAX_SESSIONS: usize = 32;

/// Serves the upgraded connections of `volumefiles`.
pub trait FileServer: Send + Sync {
    /// Serves an authorized request with a normal path. `is_admin` is whether the user may restore every namespace.
    fn serve(
        &self,
        request: Request,
        is_admin: bool,
        client: ServiceStream,
    ) -> BoxFuture<'static, io::Result<()>>;
}

pub(crate) struct VolumeFiles {
    pub(crate) server: OnceLock<Arc<dyn FileServer>>,
    pub(crate) sessions: ClientLimit,
}

impl Default for VolumeFiles {
    fn default() -> Self {
        Self { server: OnceLock::new(), sessions: ClientLimit::new(MAX_SESSIONS) }
    }
}

//! The service that stages and exchanges a volume's data for a restore.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use node_rpc::{receive, send};
use planner::volume_binder::volume_of;
use storage_plan::restore::held_by;
use tokio_util::sync::CancellationToken;
use tunnel::service::ServiceStream;
use volumes::{ReplaceRequest, ReplaceStep};

use crate::csi::Access;
use crate::host::{Host, lock};
use crate::volume_plan::static_volume_path;
use crate::volume_plugin::StaticVolumeData;
use crate::{Node, claims};

/// A lock for each volume with a running step. A new leader may repeat a step before it has ended.
static LOCKS: Mutex<BTreeMap<String, Arc<Mutex<()>>>> = Mutex::new(BTreeMap::new());

impl Node {
    /// Executes one [`ReplaceRequest`] and responds with a `Result<(), String>`.
    ///
    /// # Errors
    ///
    /// Fails if the stream is closed.
    pub async fn serve_replace(self, mut stream: ServiceStream) -> io::Result<()> {
        let request = receive(&mut stream).await?;
        let result = execute(&self.host, request).await;
        send(&mut stream, &result).await
    }
}

async fn execute(host: &Arc<Host>, request: ReplaceRequest) -> Result<(), String> {
    let (mut external, mut csi_volume) = (None, None);
    if matches!(request.step, ReplaceStep::Commit { .. }) {
        external = check_unused(host, &request).await?;
        let volume = host.informers.world().volumes.get("", &request.volume).cloned();
        if volume.is_some_and(|volume| planner::csi::source(&volume).is_some()) {
            let access = Access::mount(host, &request.volume, &CancellationToken::new()).await?;
            // The restore may have been deleted while the volume was being attached.
            check_unused(host, &request).await?;
            external = Some(csi_volume.insert(access).path().to_owned());
        }
    }
    let volume_lock = {
        let mut locks = lock(&LOCKS);
        locks.retain(|_, volume_lock| Arc::strong_count(volume_lock) > 1);
        Arc::clone(locks.entry(request.volume.clone()).or_default())
    };
    let host = Arc::clone(host);
    let task = tokio::task::spawn_blocking(move || {
        let _guard = lock(&volume_lock);
        (replace(&host, &request, external), csi_volume)
    });
    let (result, csi_volume) = task.await.map_err(|error| error.to_string())?;
    if let Some(access) = csi_volume {
        access.close().await;
    }
    result
}

/// Checks that no pod uses the volume or can start on it. Returns its path if stead did not provision it.
async fn check_unused(host: &Host, request: &ReplaceRequest) -> Result<Option<PathBuf>, String> {
    let (namespace, claim) = (&request.staged.namespace, &request.staged.claim);
    let path = {
        let world = host.informers.world();
        let held = world.claims.get(namespace, claim).filter(|claim| held_by(claim).is_some());
        let volume = held.and_then(|claim| volume_of(&world, claim));
        let volume = volume.filter(|volume| volume.metadata.name.as_ref() == Some(&request.volume));
        static_volume_path(volume.ok_or("the node has not observed the restore yet")?)
    };
    let users = claims::users(&*host.runtime, namespace, claim).await.map_err(|error| error.to_string())?;
    if users.is_empty() { Ok(path) } else { Err("a pod's processes still use the volume".to_owned()) }
}

fn replace(host: &Host, request: &ReplaceRequest, external: Option<PathBuf>) -> Result<(), String> {
    let data = external.map(|path| StaticVolumeData::open(host, &path, true)).transpose()?;
    host.volumes.replace(request, data.as_ref().map(|data| &*data.path)).map_err(|error| error.to_string())
}

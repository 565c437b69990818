//! Connects the services of `node-storage` to this node's runtime and workers.

pub(crate) mod upload_owners;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use node_storage::{Error, ExternalData, FrozenPod, Machine, Storage, Workers, static_volume_path};
use plan_core::objects::name;
use plan_core::storage::inventory::pod_uses_claim;
use plan_core::{Key, ObjectRef};
use tokio_util::sync::CancellationToken;
use tunnel::service::ServiceStream;
use volumes::Volumes;

use crate::agent::Node;
use crate::csi::access::Access;
use crate::host::Host;
use crate::manager::Manager;
use crate::pod_handle::{Footprint, Handle};
use crate::volume_plugin::StaticVolumeData;
use crate::work::blocking;
use crate::{claims, snapshot_hooks};

/// Each method serves one stream of the service in [`node_rpc::services`] with its name, and fails if that stream is
/// closed early. Other failures are reported over the stream.
impl Node {
    /// Serves `VOLUME_PLACEMENT`.
    pub async fn serve_placement(self, stream: ServiceStream) -> io::Result<()> {
        node_storage::placement::serve(&*self.host, &*self.manager, stream).await
    }

    /// Serves `VOLUME_COPIES`.
    pub async fn serve_copies(self, stream: ServiceStream) -> io::Result<()> {
        node_storage::placement::serve_copies(&self.host.storage, stream).await
    }

    /// Serves `VOLUME_EXPIRY`.
    pub async fn serve_expiry(self, stream: ServiceStream) -> io::Result<()> {
        node_storage::placement::serve_expiry(&self.host.storage, stream).await
    }

    /// Serves `REPLICA_CHECK`.
    pub async fn serve_replica_check(self, stream: ServiceStream) -> io::Result<()> {
        node_storage::placement::serve_check(&self.host.storage, stream).await
    }

    /// Serves `SNAPSHOT_COMPARISON`.
    pub async fn serve_snapshot_comparison(self, stream: ServiceStream) -> io::Result<()> {
        tokio::select! {
            biased;
            () = self.host.work.stopped() => Ok(()),
            served = node_storage::comparison::serve(&self.host.storage, stream) => served,
        }
    }

    /// Serves `VOLUME_FILES`.
    pub async fn serve_files(self, stream: ServiceStream) -> io::Result<()> {
        tokio::select! {
            biased;
            () = self.host.work.stopped() => Ok(()),
            served = node_storage::files::serve(Arc::clone(&self.host) as _, &*self.host, stream) => served,
        }
    }

    /// Serves `REPLACE_VOLUME`.
    pub async fn serve_replace(self, stream: ServiceStream) -> io::Result<()> {
        node_storage::replace::serve(self.host, &*self.manager, stream).await
    }

    /// Starts to serve `FREEZE`, in a task that a shutdown waits for, so that the pods are thawed.
    pub async fn serve_freeze(self, mut stream: ServiceStream) -> io::Result<()> {
        let request = node_rpc::receive(&mut stream).await?;
        let host = Arc::clone(&self.host);
        self.host.work.spawn(async move {
            node_storage::freeze::serve(Arc::clone(&host) as _, &request, stream, host.work.stopped()).await;
        });
        Ok(())
    }

    /// Serves `VOLUME_TRANSFER`.
    pub async fn serve_transfer(self, stream: ServiceStream) -> io::Result<()> {
        tokio::select! {
            biased;
            () = self.host.exiting.cancelled() => Ok(()),
            served = volume_sync::serve(Volumes::clone(&self.host.volumes), stream) => served,
        }
    }
}

impl Machine for Host {
    fn storage(&self) -> &Storage {
        &self.storage
    }

    fn users<'a>(&'a self, claim: &'a Key) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        claims::users(&*self.runtime, &claim.namespace, &claim.name)
            .map(|users| users.map_err(Error::machine))
            .boxed()
    }

    fn stop_users<'a>(&'a self, claim: &'a Key) -> BoxFuture<'a, Result<(), Error>> {
        claims::stop_users(&*self.runtime, &claim.namespace, &claim.name)
            .map(|stopped| stopped.map_err(Error::machine))
            .boxed()
    }

    fn has_containers<'a>(&'a self, pod: &'a str) -> BoxFuture<'a, bool> {
        async move { self.runtime.containers(pod).await.is_ok_and(|containers| !containers.is_empty()) }
            .boxed()
    }

    fn freeze<'a>(&'a self, pod: &'a str) -> BoxFuture<'a, Result<Option<FrozenPod>, Error>> {
        Box::pin(async move {
            match self.runtime.freeze_pod_sandbox(pod).await {
                Ok(guard) => Ok(Some(guard.thawed)),
                Err(runtime::Error::NotFound { .. }) => Ok(None),
                Err(error) => Err(Error::machine(error)),
            }
        })
    }

    fn run_before_hook<'a>(&'a self, pod: &'a Pod) -> BoxFuture<'a, Result<(), Error>> {
        snapshot_hooks::run_before_hook(self, pod).map(|result| result.map_err(Error::machine)).boxed()
    }

    fn run_after_hook<'a>(&'a self, pod: &'a Pod, event_target: &'a ObjectRef) -> BoxFuture<'a, ()> {
        snapshot_hooks::run_after_hook(self, pod, event_target).boxed()
    }

    fn published_path(&self, volume: &str) -> Option<PathBuf> {
        self.csi.published_path(volume)
    }

    fn open_external(
        self: Arc<Self>,
        volume: Arc<PersistentVolume>,
    ) -> BoxFuture<'static, Result<Option<Box<dyn ExternalData>>, Error>> {
        Box::pin(async move {
            let mut access = None;
            if plan_core::csi::source(&volume).is_some() {
                let mounted = Access::mount(&self, name(&volume.metadata), &CancellationToken::new()).await;
                access = Some(mounted.map_err(Error::machine)?);
            }
            let path = access.as_ref().map(|access| access.path().to_owned());
            let Some(path) = path.or_else(|| static_volume_path(&volume)) else { return Ok(None) };
            let data =
                blocking(move || StaticVolumeData::open(&self, &path, true)).await.map_err(Error::machine)?;
            Ok(Some(Box::new(OpenVolume { data, access }) as _))
        })
    }
}

/// A static volume, or a CSI volume that is mounted for a restore.
struct OpenVolume {
    data: StaticVolumeData,
    access: Option<Access>,
}

impl ExternalData for OpenVolume {
    fn path(&self) -> &Path {
        &self.data.path
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        let Self { data, access } = *self;
        Box::pin(async move {
            blocking(move || drop(data)).await;
            if let Some(access) = access {
                access.close().await;
            }
        })
    }
}

impl Manager {
    fn workers_of(&self, claim: &Key) -> Vec<Arc<Handle>> {
        let mut handles = self.all();
        handles.retain(|handle| {
            handle.key.namespace == claim.namespace && pod_uses_claim(&handle.pod(), &claim.name)
        });
        handles
    }
}

impl Workers for Manager {
    fn wait_for_release<'a>(&'a self, claim: &'a Key, timeout: Duration) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            for handle in self.workers_of(claim) {
                if tokio::time::timeout(timeout, handle.wait_for_cleanup(Footprint::Files)).await.is_err() {
                    return Some(handle.key.name.clone());
                }
            }
            None
        })
    }

    fn wake(&self, claim: &Key) {
        self.workers_of(claim).iter().for_each(|handle| handle.dependency_changed());
    }
}

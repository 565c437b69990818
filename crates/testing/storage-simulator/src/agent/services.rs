//! Connects the leader's streams to the real services, and those to the simulated pods.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use node_rpc::{receive, send, services};
use node_storage::{ExternalData, FrozenPod, Machine, Storage, Workers, placement};
use plan_core::{Key, ObjectRef};
use restic_repo::Error;
use restic_repo::remote::{
    self, CapturedRecord, Connection, Fill, ImportedImages, NodeStorage, Snapshot, Source,
};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tunnel::service::ServiceStream;
use volumes::VolumeSpec;

use super::Agent;
use crate::clock;

impl Agent {
    pub(crate) async fn serve(self: Arc<Self>, service: String, stream: ServiceStream) -> Result<()> {
        let mut stream = self.with_bug(&service, stream);
        match &*service {
            services::VOLUME_TRANSFER => volume_sync::serve(self.volumes.clone(), stream).await?,
            services::VOLUME_PLACEMENT => placement::serve(&*self, &*self, stream).await?,
            services::VOLUME_COPIES => placement::serve_copies(&self.storage, stream).await?,
            services::VOLUME_EXPIRY => placement::serve_expiry(&self.storage, stream).await?,
            services::REPLICA_CHECK => placement::serve_check(&self.storage, stream).await?,
            services::REPLACE_VOLUME => {
                self.link.site.sim.report().replace_steps += 1;
                node_storage::replace::serve(self.clone(), &*self, stream).await?;
            }
            services::FREEZE => {
                let request = receive(&mut stream).await?;
                node_storage::freeze::serve(self, &request, stream, std::future::pending()).await;
            }
            services::GROUP_COPY => self.take_snapshot(stream).await?,
            services::SNAPSHOT_COMPARISON => node_storage::comparison::serve(&self.storage, stream).await?,
            services::BACKUP_FOLDER => restic_repo::folder::serve(stream).await?,
            services::BACKUP_DATA => {
                let connection = Connection::new(stream, &Handle::current(), &self.link.process);
                spawn_blocking(move || remote::serve(&connection, &*self)).await?;
            }
            services::IMAGE_PREFETCH => {
                receive::<Value>(&mut stream).await?;
                send(&mut stream, &Ok::<(), String>(())).await?;
            }
            _ => panic!("the service {service} is not simulated"),
        }
        Ok(())
    }

    /// Returns the name and the UID of the pod that uses a PVC.
    fn user_of(&self, claim: &Key) -> Option<(String, String)> {
        let machine = self.link.site.machine(self.name);
        let sandboxes = machine.sandboxes.iter().filter(|(_, (_, until))| Instant::now() < *until);
        let running = machine.pods.iter().map(|(set, pod)| (set, &pod.uid));
        let mut users = running.chain(sandboxes.map(|(set, (uid, _))| (set, uid)));
        users.find(|(set, _)| set.claims().contains(&&*claim.name)).map(|(set, uid)| (set.pod(), uid.clone()))
    }

    fn record(&self, volume: &str) -> Option<Value> {
        self.volumes.describe(volume).ok().map(|spec| json!(spec))
    }
}

impl Machine for Agent {
    fn storage(&self) -> &Storage {
        &self.storage
    }

    fn users<'a>(&'a self, claim: &'a Key) -> BoxFuture<'a, Result<Vec<String>, node_storage::Error>> {
        ready(Ok(Vec::from_iter(self.user_of(claim).map(|(_, uid)| uid)))).boxed()
    }

    fn stop_users<'a>(&'a self, claim: &'a Key) -> BoxFuture<'a, Result<(), node_storage::Error>> {
        self.link.site.machine(self.name).pods.retain(|set, _| !set.claims().contains(&&*claim.name));
        ready(Ok(())).boxed()
    }

    fn has_containers<'a>(&'a self, pod: &'a str) -> BoxFuture<'a, bool> {
        ready(self.link.site.machine(self.name).pods.values().any(|running| running.uid == pod)).boxed()
    }

    fn freeze<'a>(&'a self, pod: &'a str) -> BoxFuture<'a, Result<Option<FrozenPod>, node_storage::Error>> {
        let machine = self.link.site.machine(self.name);
        let frozen = machine.pods.values().find(|running| running.uid == pod).map(|running| running.freeze());
        ready(Ok(frozen)).boxed()
    }

    fn run_before_hook<'a>(&'a self, _: &'a Pod) -> BoxFuture<'a, Result<(), node_storage::Error>> {
        ready(Ok(())).boxed()
    }

    fn run_after_hook<'a>(&'a self, _: &'a Pod, _: &'a ObjectRef) -> BoxFuture<'a, ()> {
        ready(()).boxed()
    }

    fn published_path(&self, _: &str) -> Option<PathBuf> {
        None
    }

    fn open_external(
        self: Arc<Self>,
        _: Arc<PersistentVolume>,
    ) -> BoxFuture<'static, Result<Option<Box<dyn ExternalData>>, node_storage::Error>> {
        ready(Ok(None)).boxed()
    }
}

impl Workers for Agent {
    fn wait_for_release<'a>(&'a self, claim: &'a Key, timeout: Duration) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let deadline = Instant::now() + timeout;
            while self.user_of(claim).is_some() && Instant::now() < deadline {
                sleep(clock::TICK).await;
            }
            self.user_of(claim).map(|(name, _)| name)
        })
    }

    fn wake(&self, _: &Key) {
        self.changed.notify_one();
    }
}

fn volume_name(source: &Source) -> &str {
    let Source::Volume(name) = source else { unreachable!("stead provisions all simulated volumes") };
    name
}

impl NodeStorage for Agent {
    fn list_volumes(&self) -> Result<Vec<String>, Error> {
        Ok(self.volumes.list().map_err(Error::node)?.into_iter().map(|volume| volume.name).collect())
    }

    fn list_images(&self) -> Result<ImportedImages, Error> {
        Ok(ImportedImages::default())
    }

    fn open_snapshot(&self, source: &Source) -> Result<Option<Snapshot>, Error> {
        let name = volume_name(source);
        Ok(self
            .volumes
            .open_snapshot(name)
            .map_err(Error::node)?
            .map(|snapshot| (snapshot, self.record(name))))
    }

    fn locate(&self, source: &Source) -> Result<(PathBuf, Option<Value>), Error> {
        let name = volume_name(source);
        Ok((self.volumes.data_path(name).map_err(Error::node)?, self.record(name)))
    }

    fn begin_capture(&self, source: &Source) -> Result<Option<CapturedRecord>, Error> {
        let name = volume_name(source);
        let spec = self.volumes.describe(name).map_err(Error::node)?;
        let capture = self.volumes.begin_capture(name).map_err(Error::node)?;
        Ok(Some(Box::new(move || {
            serde_json::to_value(VolumeSpec { position: capture.record(), ..spec }).map_err(Error::node)
        })))
    }

    fn flush(&self, _source: &Source) -> Result<(), Error> {
        Ok(())
    }

    fn staging_dir(&self) -> Result<(PathBuf, u64), Error> {
        Ok((self.volumes.dir().to_owned(), 0))
    }

    fn throttle(&self) {}

    fn create_volume(&self, spec: Value, fill: Fill<'_>) -> Result<PathBuf, Error> {
        let spec: VolumeSpec = serde_json::from_value(spec).map_err(Error::node)?;
        self.volumes.populate::<anyhow::Error>(&spec, |path| Ok(fill(path, 0)?)).map_err(Error::node)
    }

    fn build_volume(
        &self,
        patch: remote::Patch,
        bytes: u64,
        build: remote::Build<'_>,
    ) -> Result<bool, Error> {
        let spec: VolumeSpec = serde_json::from_value(patch.spec).map_err(Error::node)?;
        let related = patch.related.as_deref();
        let built =
            self.volumes.stage_packed(&spec, &patch.volume, related, bytes, |tree| anyhow::Ok(build(tree)?));
        built.map_err(Error::node)
    }
}

//! Connects the leader's streams to the code that serves them on a real node.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use node::placement_disk as disk;
use node_rpc::{receive, send, services};
use restic_repo::Error;
use restic_repo::remote::{self, Connection, Fill, ImportedImages, NodeStorage, Source};
use serde_json::{Value, json};
use storage_plan::placement::DiskStep;
use storage_plan::placement::protocol::{Command, Listed, Request};
use storage_plan::restore::held_by;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use tunnel::freeze;
use tunnel::service::ServiceStream;
use volumes::{ReplaceRequest, ReplaceStep, VolumeSpec, Volumes};

use super::Agent;
use crate::lock;
use crate::script::Bug;

/// A placement session.
#[derive(Default)]
pub(super) struct Session {
    superseded: CancellationToken,
    is_locked: AtomicBool,
}

type DiskResult<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

impl Agent {
    pub(crate) async fn serve(self: Arc<Self>, service: String, mut stream: ServiceStream) -> Result<()> {
        match &*service {
            services::VOLUME_TRANSFER => Ok(volume_sync::serve(self.volumes.clone(), stream).await?),
            services::VOLUME_PLACEMENT => match receive(&mut stream).await? {
                Request::List => self.list(stream).await,
                Request::Open(volume) => self.serve_session(&volume, stream).await,
            },
            services::REPLACE_VOLUME => {
                let result = self.replace(receive(&mut stream).await?).await;
                Ok(send(&mut stream, &result).await?)
            }
            services::BACKUP_DATA => {
                let connection = Connection::new(stream, &Handle::current(), &self.link.process);
                Ok(spawn_blocking(move || remote::serve(&connection, &*self)).await?)
            }
            node_rpc::services::IMAGE_PREFETCH => {
                receive::<Value>(&mut stream).await?;
                Ok(send(&mut stream, &Ok::<(), String>(())).await?)
            }
            services::FREEZE => self.freeze(stream).await,
            services::GROUP_COPY => self.take_snapshot(stream).await,
            _ => panic!("the service {service} is not simulated"),
        }
    }

    fn session(&self, volume: &str) -> Option<Arc<Session>> {
        lock(&self.sessions).get(volume)?.upgrade()
    }

    pub(super) fn is_locked(&self, volume: &str) -> bool {
        self.session(volume).is_some_and(|session| session.is_locked.load(Ordering::Relaxed))
    }

    fn check_unused(&self, volume: &str) -> Result<(), String> {
        let (machine, dir) = (self.link.site.machine(self.name), self.volumes.dir().join(volume));
        let is_used = machine.pods.values().flat_map(|pod| &pod.files).any(|file| file.starts_with(&dir));
        if is_used { Err(format!("a pod's processes still use volume {volume}")) } else { Ok(()) }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Volumes) -> DiskResult<T> + Send + 'static,
    ) -> Result<T, String> {
        let (volumes, _exclusive) = (self.volumes.clone(), self.disk_lock.lock().await);
        let result = spawn_blocking(move || work(&volumes)).await;
        result.unwrap_or_else(|panic| Err(panic.into())).map_err(|error| error.to_string())
    }

    async fn list(&self, mut stream: ServiceStream) -> Result<()> {
        for volume in disk::names(&self.volumes).map_err(anyhow::Error::msg)? {
            let read = disk::read(&self.volumes, &volume).ok();
            let has_session = read.is_none() || self.session(&volume).is_some();
            let listed = Listed { volume, copy: read.unwrap_or_default(), has_session };
            send(&mut stream, &Ok::<_, String>(Some(listed))).await?;
        }
        Ok(send(&mut stream, &Ok::<_, String>(None::<Listed>)).await?)
    }

    async fn serve_session(&self, volume: &str, mut stream: ServiceStream) -> Result<()> {
        if let Some(previous) = self.session(volume) {
            previous.superseded.cancel();
        }
        let (session, mut next) = (Arc::new(Session::default()), Some(Ok(Command::Execute(Vec::new()))));
        lock(&self.sessions).insert(volume.to_owned(), Arc::downgrade(&session));
        while let Some(Ok(command)) = next {
            send(&mut stream, &self.execute(volume.to_owned(), &session, command).await).await?;
            next = session.superseded.run_until_cancelled(receive(&mut stream)).await;
        }
        Ok(())
    }

    async fn execute(&self, volume: String, session: &Session, command: Command) -> Result<Value, String> {
        let mut steps = match command {
            Command::Describe { capacity_bytes } => {
                return self
                    .on_disk(move |volumes| Ok(json!(disk::describe(volumes, &volume, capacity_bytes)?)))
                    .await;
            }
            Command::Lock => {
                session.is_locked.store(true, Ordering::Relaxed);
                self.check_unused(&volume).map(|()| Vec::new())?
            }
            Command::Execute(steps) => steps,
        };
        if self.link.site.sim.bug == Some(Bug::SyncLeavesNoMark) {
            steps.retain(|step| !matches!(step, DiskStep::MarkVolume(..)));
        }
        for step in &mut steps {
            if let DiskStep::Trash(name) | DiskStep::SetAside(name) = step {
                self.check_unused(&volume)?;
                if self.link.site.sim.bug == Some(Bug::SupersededCopyIsDeleted) {
                    *step = DiskStep::Trash(name.clone());
                }
            }
        }
        self.on_disk(move |volumes| Ok(json!(disk::execute(volumes, &volume, &steps)?))).await
    }

    async fn replace(&self, request: ReplaceRequest) -> Result<(), String> {
        if matches!(request.step, ReplaceStep::Commit { .. }) {
            let VolumeSpec { namespace, claim, .. } = &request.staged;
            let holder = self.informers.world().claims.get(namespace, claim).and_then(|claim| held_by(claim));
            holder.ok_or("the node has not observed the restore yet")?;
            self.check_unused(&request.volume)?;
            let bug = self.link.site.sim.bug;
            if bug == Some(Bug::CommitIsSkipped)
                || bug == Some(Bug::CommitSkipsOneVolume) && claim.starts_with("wal")
            {
                return Ok(());
            }
        }
        self.on_disk(move |volumes| Ok(volumes.replace(&request, None)?)).await
    }

    async fn freeze(&self, mut stream: ServiceStream) -> Result<()> {
        let request: Arc<freeze::Request> = Arc::new(receive(&mut stream).await?);
        advance_to(&mut stream, freeze::Step::Prepare).await?;
        advance_to(&mut stream, freeze::Step::Freeze).await?;
        lock(&self.freezes).push(Arc::downgrade(&request));
        tokio::time::timeout(request.limit, advance_to(&mut stream, freeze::Step::Thaw)).await??;
        drop(request);
        advance_to(&mut stream, freeze::Step::Finish).await?;
        Ok(send(&mut stream, &freeze::Response::Ok(())).await?)
    }
}

async fn advance_to(stream: &mut ServiceStream, next: freeze::Step) -> Result<()> {
    send(stream, &freeze::Response::Ok(())).await?;
    let step: freeze::Step = receive(stream).await?;
    ensure!(step == next);
    Ok(())
}

impl NodeStorage for Agent {
    fn list_volumes(&self) -> Result<Vec<String>, Error> {
        Ok(self.volumes.list().map_err(Error::node)?.into_iter().map(|volume| volume.name).collect())
    }

    fn list_images(&self) -> Result<ImportedImages, Error> {
        Ok(ImportedImages::default())
    }

    fn locate(&self, source: &Source) -> Result<(PathBuf, Option<Value>), Error> {
        let Source::Volume(name) = source else { unreachable!("stead provisions all simulated volumes") };
        let spec = self.volumes.describe(name).ok().map(|spec| json!(spec));
        let export = self.volumes.export(name).map_err(Error::node)?;
        let path = export.path.clone();
        self.exports.lock().expect("no panic").push(export);
        Ok((path, spec))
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
}

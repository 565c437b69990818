//! Gives the leader's backups and restores access to this node's volumes and images.

mod throttle;

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use parking_lot::Mutex;
use restic_repo::Error;
use restic_repo::remote::{
    self, Build, CapturedRecord, Connection, Fill, FullScan, ImportedImages, NodeStorage, Patch, Resume,
    Snapshot, Source, Tracker,
};
use serde_json::Value;
use storage_plan::backup::stored::Root;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tunnel::service::ServiceStream;
use volumes::{Backing, VolumeSpec};

use crate::agent::Node;
use crate::csi::access::Access;
use crate::host::Host;
use crate::volume_plugin::StaticVolumeData;
use throttle::Throttle;

impl Node {
    /// Serves a stream of [`node_rpc::services::BACKUP_DATA`].
    ///
    /// # Errors
    ///
    /// Fails only after a panic. Other failures are reported over the stream.
    pub async fn serve_backup_data(self, stream: ServiceStream) -> io::Result<()> {
        let (handle, cancel) = (Handle::current(), CancellationToken::new());
        let connection = Connection::new(stream, &handle, &cancel);
        let _cancel_on_drop = cancel.clone().drop_guard();
        let storage = Storage {
            host: Arc::clone(&self.host),
            handle,
            cancel,
            csi_volumes: Mutex::default(),
            throttle: Mutex::new(Throttle::new()),
            static_volumes: Mutex::default(),
            roots: Mutex::default(),
        };
        tokio::select! {
            served = tokio::task::spawn_blocking(move || remote::serve(&connection, &storage)) => Ok(served?),
            () = self.host.work.stopped() => Ok(()),
        }
    }
}

struct Storage {
    host: Arc<Host>,
    handle: Handle,
    /// Ends the session.
    cancel: CancellationToken,
    csi_volumes: Mutex<Vec<Access>>,
    throttle: Mutex<Throttle>,
    static_volumes: Mutex<Vec<StaticVolumeData>>,
    /// The path and the identity of each open directory that stead did not provision.
    roots: Mutex<Vec<(Source, PathBuf, String)>>,
}

/// Identifies a directory across reboots, which can change its device number.
fn identity(path: &Path) -> Option<String> {
    let metadata = path.metadata().ok().filter(std::fs::Metadata::is_dir)?;
    let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Some(format!("{}-{}", metadata.ino(), created.unwrap_or_default().as_nanos()))
}

fn unbox(error: Box<dyn std::error::Error>) -> Error {
    error.downcast::<Error>().map_or_else(Error::node, |error| *error)
}

impl Storage {
    fn record(&self, volume: &str) -> Result<Option<Value>, Error> {
        let spec = self.host.volumes.describe(volume).map_err(Error::node)?;
        let position = self.host.volumes.position(volume).map_err(Error::node)?;
        serde_json::to_value(VolumeSpec { position, ..spec }).map(Some).map_err(Error::node)
    }

    /// Returns the [`Root`] of a directory, which takes the place of a record.
    fn open_root(&self, source: &Source, path: &Path) -> Option<Value> {
        let identity = identity(path)?;
        self.roots.lock().push((source.clone(), path.to_owned(), identity.clone()));
        let (path, mounts) = (path.canonicalize().ok()?, volumes::fstab::mount_points()?);
        let mount_depth = path.ancestors().take_while(|dir| !mounts.iter().any(|mount| mount == dir)).count();
        serde_json::to_value(Root { identity, mount_depth }).ok()
    }
}

impl NodeStorage for Storage {
    fn list_volumes(&self) -> Result<Vec<String>, Error> {
        Ok(self.host.volumes.list().map_err(Error::node)?.into_iter().map(|volume| volume.name).collect())
    }

    fn list_images(&self) -> Result<ImportedImages, Error> {
        let (refs, paths) = self.host.images.imported().map_err(Error::node)?;
        Ok(ImportedImages { refs: serde_json::from_slice(&refs).map_err(Error::node)?, paths })
    }

    fn exclusion(&self) -> restic_repo::remote::Exclude {
        volumes::exclude_paths
    }

    fn open_snapshot(&self, source: &Source) -> Result<Option<Snapshot>, Error> {
        let Source::Volume(name) = source else { return Ok(None) };
        let snapshot = self.host.volumes.open_snapshot(name).map_err(Error::node)?;
        snapshot.map(|snapshot| Ok((snapshot, self.record(name)?))).transpose()
    }

    fn locate(&self, source: &Source) -> Result<(PathBuf, Option<Value>), Error> {
        Ok(match source {
            Source::Volume(name) => {
                (self.host.volumes.data_path(name).map_err(Error::node)?, self.record(name)?)
            }
            Source::Path(path) => {
                let data = StaticVolumeData::open(&self.host, path, false).map_err(Error::node)?;
                let path = data.path.clone();
                self.static_volumes.lock().push(data);
                (path.clone(), self.open_root(source, &path))
            }
            Source::Csi(name) => {
                let access = self
                    .handle
                    .block_on(Access::read(&self.host, name, &self.cancel))
                    .map_err(Error::node)?;
                let path = access.path().to_owned();
                self.csi_volumes.lock().push(access);
                (path.clone(), self.open_root(source, &path))
            }
            Source::Image(path) => (self.host.images.dir().join(path), None),
        })
    }

    fn tracker(&self, source: &Source, path: &Path) -> Arc<dyn Tracker> {
        if matches!(source, Source::Image(_)) { Arc::new(FullScan) } else { self.host.volumes.tracker(path) }
    }

    fn begin_capture(&self, source: &Source) -> Result<Option<CapturedRecord>, Error> {
        let Source::Volume(name) = source else { return Ok(None) };
        let spec = self.host.volumes.describe(name).map_err(Error::node)?;
        let capture = self.host.volumes.begin_capture(name).map_err(Error::node)?;
        Ok(Some(Box::new(move || {
            serde_json::to_value(VolumeSpec { position: capture.record(), ..spec }).map_err(Error::node)
        })))
    }

    fn flush(&self, source: &Source) -> Result<(), Error> {
        if let Some((_, path, opened)) = self.roots.lock().iter().find(|root| root.0 == *source)
            && identity(path).as_ref() != Some(opened)
        {
            return Err(Error::node("its disk was unmounted during the backup"));
        }
        match source {
            Source::Volume(name) => self.host.volumes.flush_device(name).map_err(Error::node),
            Source::Path(_) | Source::Csi(_) | Source::Image(_) => Ok(()),
        }
    }

    fn staging_dir(&self) -> Result<(PathBuf, u64), Error> {
        Ok((self.host.config.volumes_dir.clone(), self.host.volumes.headroom().map_err(Error::node)?))
    }

    fn throttle(&self) {
        // The lock is held while sleeping, which pauses the other threads too.
        self.throttle.lock().wait(|| self.handle.block_on(throttle::pod_cpu_time(&*self.host.runtime)));
    }

    fn create_volume(&self, spec: Value, fill: Fill<'_>) -> Result<PathBuf, Error> {
        self.resume_volume(spec, "", &|path, headroom, _| fill(path, headroom))
    }

    fn resume_volume(&self, spec: Value, content: &str, fill: Resume<'_>) -> Result<PathBuf, Error> {
        let spec: VolumeSpec = serde_json::from_value(spec).map_err(Error::node)?;
        let created = self.host.volumes.populate_resumable::<Box<dyn std::error::Error>>(
            &spec,
            content,
            |path, file| {
                // An image is allocated beforehand, and may be filled completely.
                let headroom = if spec.backing == Backing::Image {
                    0
                } else {
                    self.host.volumes.on_disk(spec.disk.as_deref())?.headroom()?
                };
                Ok(fill(path, headroom, file)?)
            },
        );
        created.map_err(unbox)
    }

    fn check_room(&self, spec: &Value, bytes: u64, has_base: bool) -> Result<(), Error> {
        let spec = serde_json::from_value(spec.clone()).map_err(Error::node)?;
        self.host.volumes.check_room(&spec, bytes, has_base).map_err(Error::node)
    }

    fn build_volume(&self, patch: Patch, bytes: u64, build: Build<'_>) -> Result<bool, Error> {
        let spec = serde_json::from_value(patch.spec).map_err(Error::node)?;
        let related = patch.related.as_deref();
        let built =
            self.host.volumes.stage_packed(&spec, &patch.volume, related, bytes, |tree| Ok(build(tree)?));
        built.map_err(unbox)
    }
}

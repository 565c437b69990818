//! `stead backup create`: stores the objects, then a point-in-time copy of each volume in turn.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail};
use backup::{Backup, Content, Error, Part, Repository};
use datadir::Instance;
use images::ImageStore;
use nix::fcntl::{Flock, FlockArg};
use planner::World;
use planner::volume_binder::inventory;
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;
use volumes::{Volume, VolumeSpec, Volumes};

use super::gaps::{self, Gap};
use super::temporary_snapshot::{self, Snapshotter};
use super::{
    BackupMetadata, FORMAT_VERSION, IMAGES_PATH, METADATA_PATH, OBJECTS_PATH, PKI_PATH, SPEC_FILE,
    VOLUMES_PATH, format_volume_count, objects, print_progress,
};
use crate::volume::ClusterView;

/// A volume to back up.
struct SourceVolume {
    volume: Volume,
    /// The PVC that is bound to the volume. An unbound volume has no writers.
    claim: Option<(String, String)>,
}

impl SourceVolume {
    /// Returns whether the volume can be read: a PVC that is being deleted cannot be snapshotted.
    fn is_readable(&self, world: &World) -> bool {
        let claim = self.claim.as_ref().and_then(|(namespace, name)| world.claims.get(namespace, name));
        claim.is_none_or(|claim| claim.metadata.deletion_timestamp.is_none())
    }
}

/// Stores a backup, and returns it with the data that it lacks. A partial backup requires `allow_partial`.
pub(super) fn run(
    instance: &Instance,
    repository: &Repository,
    allow_partial: bool,
    runtime: &Runtime,
) -> Result<(Backup, Vec<Gap>)> {
    let volumes = Volumes::open(&instance.dir.join("volumes"))?;
    let cluster = runtime.block_on(ClusterView::load(instance))?.context("stead has stopped")?;
    let (client, cleanup_tasks) = (cluster.client, TaskTracker::new());
    let snapshotter = Snapshotter {
        client: client.clone(),
        volumes: volumes.clone(),
        runtime: runtime.handle().clone(),
        class: runtime.block_on(temporary_snapshot::class(&client))?,
        semaphore: Arc::new(Semaphore::new(1)),
        cleanup_tasks: cleanup_tasks.clone(),
    };
    runtime.block_on(snapshotter.remove_leftovers())?;
    // List the objects before the volumes on disk, so that every volume they refer to already exists.
    let (objects, revision) = runtime.block_on(objects::list_all(&client))?;
    // List the volumes before the PVCs, so that a volume created in between does not appear unbound.
    let local_volumes = volumes.list()?;
    let cluster = runtime.block_on(ClusterView::load(instance))?.context("stead has stopped")?;
    let sources: Vec<SourceVolume> = local_volumes
        .into_iter()
        .map(|volume| SourceVolume { claim: inventory::bound_claim(&cluster.world, &volume.name), volume })
        .filter(|source| source.is_readable(&cluster.world))
        .collect();
    let node = instance.node_name()?.unwrap_or_default();
    let gaps = gaps::find(&objects, &node, &sources.iter().map(|source| &*source.volume.name).collect());
    if gaps::is_partial(&gaps) && !allow_partial {
        bail!(
            "no backup was made, because it would lack data: add --allow-partial to back up the rest{}",
            gaps::lines(&gaps)
        );
    }
    let metadata = BackupMetadata {
        format: FORMAT_VERSION,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        node,
        revision,
        gaps,
    };
    let summary = format!("{}, {} objects", format_volume_count(sources.len()), objects.len());

    let mut parts = vec![bytes_part(METADATA_PATH, serde_json::to_vec_pretty(&metadata)?)];
    parts.extend(image_parts(instance)?);
    parts.push(bytes_part(OBJECTS_PATH, to_json_lines(&objects)?));
    parts.push(disk_part(Path::new(PKI_PATH).to_owned(), instance.dir.join("pki")));
    let read = move |source: SourceVolume| -> Vec<Result<Part, Error>> {
        match volume_parts(&snapshotter, &source) {
            Ok(parts) => parts.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(Error::Source(format!("{error:#}")))],
        }
    };
    let parts = parts.into_iter().map(Ok).chain(sources.into_iter().flat_map(read));
    let stored = repository.store_tagged(
        &metadata.node,
        &summary,
        metadata.gaps.iter().map(Gap::tag).collect(),
        parts,
    );
    cleanup_tasks.close();
    runtime.block_on(cleanup_tasks.wait());
    Ok((stored?, metadata.gaps))
}

/// Checks that stead is running and takes the backup lock. Backups cannot overlap, because each one deletes leftover
/// snapshots.
pub(super) fn acquire_lock(instance: &Instance) -> Result<Flock<File>> {
    if instance.has_joined() {
        bail!(
            "this node has no control plane, and its volumes cannot be backed up: run the backup on a server"
        );
    }
    if instance.lock_holder().is_none() {
        bail!(
            "stead is not running, but pods may still be writing: start it with `{}` first",
            instance.command("up")
        );
    }
    let path = instance.run_dir().join("backup");
    let file = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|_| {
        anyhow!("another backup of {} is in progress: wait for it to finish", instance.dir.display())
    })
}

fn bytes_part(path: &str, bytes: Vec<u8>) -> Part {
    Part { path: path.into(), content: Content::Bytes(bytes), hold: None }
}

fn disk_part(path: PathBuf, from: PathBuf) -> Part {
    Part { path, content: Content::Disk(from), hold: None }
}

fn to_json_lines(objects: &[Value]) -> Result<Vec<u8>> {
    let mut lines = Vec::new();
    for object in objects {
        serde_json::to_writer(&mut lines, object)?;
        lines.push(b'\n');
    }
    Ok(lines)
}

/// Returns the backup parts for imported images, which cannot be pulled from a registry.
fn image_parts(instance: &Instance) -> Result<Vec<Part>> {
    let store = ImageStore::open(&instance.dir.join("images"))?;
    let (names, files) = store.imported()?;
    if files.is_empty() {
        return Ok(Vec::new());
    }
    let base = Path::new(IMAGES_PATH);
    let mut parts: Vec<Part> =
        files.into_iter().map(|file| disk_part(base.join(&file), store.dir().join(&file))).collect();
    parts.push(Part { path: base.join("refs.json"), content: Content::Bytes(names), hold: None });
    Ok(parts)
}

/// Returns the backup parts for a volume's data and spec.
fn volume_parts(snapshotter: &Snapshotter, source: &SourceVolume) -> Result<Vec<Part>> {
    let (name, base) = (&source.volume.name, Path::new(VOLUMES_PATH).join(&source.volume.name));
    let spec = VolumeSpec { name: name.clone(), ..source.volume.spec.clone().unwrap_or_default() };
    print_progress("reading", &spec);
    let data_path = base.join(if spec.is_device() { "image" } else { "data" });
    let data = match &source.claim {
        Some((namespace, claim)) => {
            let result = snapshotter.runtime.block_on(snapshotter.take(namespace, claim));
            let snapshot = match result {
                Ok(snapshot) => snapshot,
                Err(_) if !snapshotter.runtime.block_on(snapshotter.has_claim(namespace, claim))? => {
                    eprintln!("stead: skipping PVC {namespace}/{claim}: it was deleted during the backup");
                    return Ok(Vec::new());
                }
                Err(error) => return Err(error),
            };
            Part { path: data_path, content: Content::Disk(snapshot.data_path()?), hold: Some(snapshot) }
        }
        None => disk_part(data_path, snapshotter.volumes.data_path(name)?),
    };
    let spec = Content::Bytes(serde_json::to_vec_pretty(&spec)?);
    Ok(vec![data, Part { path: base.join(SPEC_FILE), content: spec, hold: None }])
}

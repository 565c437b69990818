//! `stead backup create`: the objects, then one volume after the other, each as it is at one moment.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail};
use backup::{Backup, Content, Error, Part, Repository};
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
use super::moment::{self, Moments};
use super::{ABOUT, About, FORMAT, IMAGES, OBJECTS, PKI, SPEC, VOLUMES, counted, objects, tell};
use crate::instance::Instance;
use crate::volume::Objects;

/// A volume that is to be read.
struct Reading {
    volume: Volume,
    /// Whose it is now. Nobody writes to one that is nobody's.
    claim: Option<(String, String)>,
}

impl Reading {
    /// Returns whether the volume can be read: a PVC that is being deleted cannot be snapshotted.
    fn is_possible(&self, world: &World) -> bool {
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
    let held = runtime.block_on(Objects::of(instance))?.context("stead has ended")?;
    let (client, ending) = (held.client, TaskTracker::new());
    let moments = Moments {
        client: client.clone(),
        volumes: volumes.clone(),
        runtime: runtime.handle().clone(),
        class: runtime.block_on(moment::class(&client))?,
        turn: Arc::new(Semaphore::new(1)),
        ending: ending.clone(),
    };
    runtime.block_on(moments.remove_leftovers())?;
    // The stored objects before the disk: every volume that they refer to exists by then.
    let (objects, revision) = runtime.block_on(objects::all(&client))?;
    // The disk before the claims: a volume that is made meanwhile must not be taken for nobody's.
    let all = volumes.list()?;
    let held = runtime.block_on(Objects::of(instance))?.context("stead has ended")?;
    let readings: Vec<Reading> = all
        .into_iter()
        .map(|volume| Reading { claim: inventory::bound_claim(&held.world, &volume.name), volume })
        .filter(|reading| reading.is_possible(&held.world))
        .collect();
    let node = instance.node_name()?.unwrap_or_default();
    let gaps = gaps::find(&objects, &node, &readings.iter().map(|reading| &*reading.volume.name).collect());
    if gaps::is_partial(&gaps) && !allow_partial {
        bail!(
            "no backup was made, because it would lack data: add --allow-partial to back up the rest{}",
            gaps::lines(&gaps)
        );
    }
    let about = About { format: FORMAT, version: env!("CARGO_PKG_VERSION").to_owned(), node, revision, gaps };
    let said = format!("{}, {} objects", counted(readings.len()), objects.len());

    let mut parts = vec![bytes(ABOUT, serde_json::to_vec_pretty(&about)?)];
    parts.extend(images(instance)?);
    parts.push(bytes(OBJECTS, lines(&objects)?));
    parts.push(disk(Path::new(PKI).to_owned(), instance.dir.join("pki")));
    let read = move |reading: Reading| -> Vec<Result<Part, Error>> {
        match parts_of(&moments, &reading) {
            Ok(parts) => parts.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(Error::Source(format!("{error:#}")))],
        }
    };
    let parts = parts.into_iter().map(Ok).chain(readings.into_iter().flat_map(read));
    let stored =
        repository.store_tagged(&about.node, &said, about.gaps.iter().map(Gap::tag).collect(), parts);
    ending.close();
    runtime.block_on(ending.wait());
    Ok((stored?, about.gaps))
}

/// One backup at a time is made of a stead that runs: each removes what others have left.
pub(super) fn turn(instance: &Instance) -> Result<Flock<File>> {
    if instance.has_joined() {
        bail!(
            "this node has no control plane, and its volumes cannot be backed up: run the backup on a server"
        );
    }
    if instance.holder().is_none() {
        bail!(
            "stead does not run, and pods may write all the same: start it with `{}` first",
            instance.command("up")
        );
    }
    let path = instance.run_dir().join("backup");
    let file = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock)
        .map_err(|_| anyhow!("another backup of {} is being made: wait for its end", instance.dir.display()))
}

fn bytes(path: &str, bytes: Vec<u8>) -> Part {
    Part { path: path.into(), content: Content::Bytes(bytes), hold: None }
}

fn disk(path: PathBuf, from: PathBuf) -> Part {
    Part { path, content: Content::Disk(from), hold: None }
}

fn lines(objects: &[Value]) -> Result<Vec<u8>> {
    let mut lines = Vec::new();
    for object in objects {
        serde_json::to_writer(&mut lines, object)?;
        lines.push(b'\n');
    }
    Ok(lines)
}

/// The images that no registry has.
fn images(instance: &Instance) -> Result<Vec<Part>> {
    let store = ImageStore::open(&instance.dir.join("images"))?;
    let (names, files) = store.imported()?;
    if files.is_empty() {
        return Ok(Vec::new());
    }
    let below = Path::new(IMAGES);
    let mut parts: Vec<Part> =
        files.into_iter().map(|file| disk(below.join(&file), store.dir().join(&file))).collect();
    parts.push(Part { path: below.join("refs.json"), content: Content::Bytes(names), hold: None });
    Ok(parts)
}

/// What is in a volume, and what is written down about it.
fn parts_of(moments: &Moments, reading: &Reading) -> Result<Vec<Part>> {
    let (name, below) = (&reading.volume.name, Path::new(VOLUMES).join(&reading.volume.name));
    let spec = VolumeSpec { name: name.clone(), ..reading.volume.spec.clone().unwrap_or_default() };
    tell("reading", &spec);
    let inside = below.join(if spec.is_device() { "image" } else { "data" });
    let data = match &reading.claim {
        Some((namespace, claim)) => {
            let taken = moments.runtime.block_on(moments.take(namespace, claim));
            let moment = match taken {
                Ok(moment) => moment,
                Err(_) if !moments.runtime.block_on(moments.has_claim(namespace, claim))? => {
                    eprintln!("stead: claim {namespace}/{claim} was deleted meanwhile: it is left out");
                    return Ok(Vec::new());
                }
                Err(error) => return Err(error),
            };
            Part { path: inside, content: Content::Disk(moment.place()?), hold: Some(moment) }
        }
        None => disk(inside, moments.volumes.place(name)?),
    };
    let spec = Content::Bytes(serde_json::to_vec_pretty(&spec)?);
    Ok(vec![data, Part { path: below.join(SPEC), content: spec, hold: None }])
}

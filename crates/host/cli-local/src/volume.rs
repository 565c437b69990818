//! `stead volume`: manages this node's volumes, including deleted and orphaned ones.
//!
//! The command moves data on disk itself, which needs write access to the data directory, and creates objects through
//! the API. So a volume can be restored from the trash while stead is stopped, and get its objects later. Every
//! intermediate state shows in `ls`: a restored volume without objects is one to adopt.

mod objects;
mod output;
mod removal;
mod snapshots;

use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use cli::data::Env;
use cli::data::restore::warn_of_better;
use cli::data::volume::{Format, LocalCommand, Volume};
use datadir::Instance;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::objects::annotation;
use plan_core::storage::claim_record;
use stead_console::{format_error, outln};
use storage_plan::copies::volume_of_copy;
use volumes::{OnDamage, TrashedVolume, VolumeSpec, Volumes};

pub(crate) use objects::ClusterView;

/// Runs `stead volume …`.
pub fn run(volume: &Volume, connection: &cli::Connection) -> Result<()> {
    let runtime = stead_console::runtime()?;
    match volume.local() {
        None => runtime.block_on(volume.run(&Env::new(connection, None))),
        Some(command) => runtime.block_on(run_local(command, connection)),
    }
}

async fn run_local(command: &LocalCommand, connection: &cli::Connection) -> Result<()> {
    match command {
        LocalCommand::Extract { from, to, salvage } => extract(from, to, *salvage),
        LocalCommand::Ls { output } => {
            on_node(connection, async |instance, volumes, objects| {
                ls(instance, volumes, objects, *output).await
            })
            .await
        }
        LocalCommand::Rm { names, now, yes } => {
            let options = removal::RemoveOptions { now: *now, yes: *yes };
            on_node(connection, async |instance, volumes, objects| {
                removal::run(instance, volumes, objects, names, options).await
            })
            .await
        }
        LocalCommand::Undelete { name } => {
            on_node(connection, async |instance, volumes, objects| {
                let name = find_trashed(volumes, name, connection.namespace())?;
                let entry =
                    volumes.trash()?.iter().rfind(|entry| entry.name == name).map(TrashedVolume::to_copy);
                if let (Some(copy), Some(_)) = (entry, objects) {
                    let claim = (copy.namespace.as_str(), copy.claim.as_str());
                    warn_of_better(&Env::new(connection, None), claim, &name, copy.version.time).await;
                }
                undelete(instance, volumes, objects, &name).await
            })
            .await
        }
        LocalCommand::Adopt { name, claim, size } => {
            on_node(connection, async |instance, volumes, objects| {
                let objects = require_running(objects, instance)?;
                let spec = resolve_spec(volumes, name, claim.as_deref(), size.as_deref())?;
                adopt(instance, volumes, objects, &spec).await
            })
            .await
        }
    }
}

fn extract(from: &Path, to: &Path, salvage: bool) -> Result<()> {
    let bad_ranges = volumes::extract(from, to, if salvage { OnDamage::Salvage } else { OnDamage::Fail })?;
    for range in &bad_ranges {
        outln!("{range}");
    }
    if !bad_ranges.is_empty() {
        bail!("{} has the snapshot's data, but the ranges above are damaged", to.display());
    }
    Ok(())
}

/// Runs a command on the selected data directory, and points the advice in its error at that directory.
async fn on_node(
    connection: &cli::Connection,
    command: impl AsyncFnOnce(&Instance, &Volumes, Option<&ClusterView>) -> Result<()>,
) -> Result<()> {
    let data_dir = connection.local_target(apiserver::pki::has_same_key)?.data_dir;
    let result = async {
        let instance = Instance::find(&data_dir)?;
        let volumes = Volumes::open(&instance.dir.join("volumes"))?;
        for error in volumes.disk_errors() {
            eprintln!("warning: {error}");
        }
        let objects = ClusterView::load(&instance).await?;
        command(&instance, &volumes, objects.as_ref()).await
    };
    result.await.map_err(|error| {
        anyhow::anyhow!(stead_console::advice::with_data_dir(&format_error(&error), &data_dir))
    })
}

fn require_running<'a>(objects: Option<&'a ClusterView>, instance: &Instance) -> Result<&'a ClusterView> {
    objects.with_context(|| format!("stead is not running: start it with `{}` first", instance.command("up")))
}

async fn ls(
    instance: &Instance,
    volumes: &Volumes,
    objects: Option<&ClusterView>,
    format: Option<Format>,
) -> Result<()> {
    let local_node = instance.node_name()?.unwrap_or_default();
    let mut rows = output::rows(volumes, objects.map(|objects| &objects.world), &local_node)?;
    if rows.iter().any(output::Row::is_inconsistent) {
        // The objects were read before the disk, and something was created or deleted in between.
        let refreshed = ClusterView::load(instance).await?;
        rows = output::rows(volumes, refreshed.as_ref().map(|objects| &objects.world), &local_node)?;
    }
    print!(
        "{}",
        stead_console::advice::with_data_dir(
            &output::format_list(&rows, format, SystemTime::now()),
            &instance.dir
        )
    );
    if objects.is_none() {
        eprintln!("stead is not running: CLAIM comes from each volume's own record and may be out of date");
    }
    Ok(())
}

/// Returns the last deleted volume of the PVC `name`. Any other name is returned unchanged, as that of a volume.
fn find_trashed(volumes: &Volumes, name: &str, namespace: Option<&str>) -> Result<String> {
    let mut copies: Vec<_> = volumes.trash()?.iter().map(TrashedVolume::to_copy).collect();
    if copies.iter().any(|copy| copy.name == name) {
        return Ok(name.to_owned());
    }
    let claim = name.trim_start_matches("pvc/");
    copies.retain(|copy| {
        copy.claim == claim
            && copy.name == copy.volume
            && namespace.is_none_or(|wanted| wanted == copy.namespace)
    });
    if let Some(other) = copies.iter().find(|copy| copy.namespace != copies[0].namespace) {
        bail!(
            "the trash has pvc/{claim} of namespaces {} and {}: select one with -n",
            copies[0].namespace,
            other.namespace
        );
    }
    Ok(copies
        .into_iter()
        .max_by_key(|copy| copy.version.time)
        .map_or_else(|| name.to_owned(), |copy| copy.name))
}

async fn undelete(
    instance: &Instance,
    volumes: &Volumes,
    objects: Option<&ClusterView>,
    name: &str,
) -> Result<()> {
    let existing = objects.and_then(|objects| objects.world.volumes.get("", name));
    if let Some(volume) = existing {
        if volumes.trash()?.iter().any(|trashed| trashed.name == name) {
            bail!(
                "persistentvolume/{name} exists: delete it, which can delete its current data, before you \
                 restore the volume of that name from the trash"
            );
        }
        let advice = if is_released(volume) {
            format!("`stead volume adopt {name}` returns it to its PVC")
        } else {
            format!("`stead why pv/{name}` shows its state")
        };
        bail!("volume {name} was not deleted: {advice}");
    }
    volumes.undelete(name)?;
    outln!("volume {name} restored from the trash");
    let Some(objects) = objects else {
        outln!(
            "stead is not running: start it, then return the volume to its PVC with `{}`",
            instance.command(&format!("volume adopt {name}"))
        );
        return Ok(());
    };
    let spec = resolve_spec(volumes, name, None, None)?;
    adopt(instance, volumes, objects, &spec).await
}

/// Returns the recorded spec of a volume on disk, with the user's overrides applied.
fn resolve_spec(
    volumes: &Volumes,
    name: &str,
    claim: Option<&str>,
    size: Option<&str>,
) -> Result<VolumeSpec> {
    let on_disk = volumes.list()?.into_iter().find(|volume| volume.name == name);
    let on_disk = on_disk
        .with_context(|| format!("volume {name} is not on this disk: `stead volume ls` lists all volumes"))?;
    let mut spec = on_disk.spec.unwrap_or_default();
    name.clone_into(&mut spec.name);
    // The PVC continues from this copy, which is then its newest.
    if spec.snapshot.is_none() && spec.time.is_some() && volume_of_copy(name) != name {
        spec.lineage = spec.version().fork(jiff::Timestamp::now());
        spec.time = None;
    }
    if let Some(claim) = claim {
        let (namespace, claim) =
            claim.split_once('/').context("write --claim as NAMESPACE/NAME, like default/data-db-0")?;
        namespace.clone_into(&mut spec.namespace);
        claim.clone_into(&mut spec.claim);
    }
    if spec.claim.is_empty() {
        bail!("volume {name} has no record of its PVC: name one with --claim NAMESPACE/NAME");
    }
    if let Some(size) = size {
        let size = apimachinery::quantity::Quantity::parse(size)
            .map_err(|error| anyhow::anyhow!("--size {size:?}: {error}; write it like 10Gi"))?;
        spec.capacity_bytes = u64::try_from(size.value()).unwrap_or(0);
    }
    if spec.capacity_bytes == 0 {
        bail!("volume {name} has no record of its size: give one with --size, like 10Gi");
    }
    Ok(spec)
}

/// Returns whether the PV is reserved for the PVC but has never been bound to it.
fn is_prebound(volume: &PersistentVolume, spec: &VolumeSpec) -> bool {
    let claim = volume.spec.as_ref().and_then(|volume| volume.claim_ref.as_ref());
    claim.is_some_and(|claim| {
        claim.uid.is_none()
            && claim.namespace.as_deref() == Some(&spec.namespace)
            && claim.name.as_deref() == Some(&spec.claim)
    })
}

/// Returns whether the PV retains the data of a deleted PVC.
fn is_released(volume: &PersistentVolume) -> bool {
    volume.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Released")
}

/// Creates the volume's PV, and its PVC if that is missing.
async fn adopt(
    instance: &Instance,
    volumes: &Volumes,
    objects: &ClusterView,
    spec: &VolumeSpec,
) -> Result<()> {
    if spec.snapshot.is_some() {
        return snapshots::adopt(objects, spec).await;
    }
    let name = &spec.name;
    let claim = format!("{}/{}", spec.namespace, spec.claim);
    let existing = objects.world.volumes.get("", name);
    // A pre-bound PV is left over from an attempt that failed to create the PVC.
    if existing.is_some_and(|volume| !is_prebound(volume, spec) && !is_released(volume)) {
        bail!("volume {name} is in use: `stead why pv/{name}` shows by what");
    }
    let node = instance.node_name()?.unwrap_or_default();
    let node = objects.world.nodes.get("", &node).with_context(|| {
        format!("there is no node {node:?}: volumes belong to the node that runs in this data directory")
    })?;
    volumes.reassign(spec)?;
    let mut orphan = spec.to_orphan(&volumes.data_path(name)?);
    let retained = existing.and_then(|volume| annotation(&volume.metadata, claim_record::ANNOTATION));
    let record = retained.map(str::to_owned).or_else(|| volumes.claim_record(name));
    orphan.last_claim = record.and_then(|record| serde_json::from_str(&record).ok());
    match existing {
        None => {
            objects.create_volume(&orphan, node).await?;
            outln!("persistentvolume/{name} created for PVC {claim}");
        }
        Some(volume) if is_released(volume) => {
            objects.reserve_volume(&orphan, volume).await?;
            outln!("persistentvolume/{name} reserved for PVC {claim}");
        }
        Some(_) => {}
    }
    let existing_claim = objects.world.claims.get(&spec.namespace, &spec.claim);
    match existing_claim
        .map(|claim| claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default())
    {
        Some("") => outln!("PVC {claim} exists and will use it"),
        Some(bound) if bound == name => outln!("PVC {claim} uses it again"),
        Some(other) => {
            outln!(
                "PVC {claim} uses volume {other}: to use {name} instead, delete the PVC and create it again; that \
                 deletes the data in {other} unless its reclaim policy is Retain"
            );
        }
        None if objects.world.namespaces.get("", &spec.namespace).is_none() => outln!(
            "namespace {} does not exist: create it, then run `{}`",
            spec.namespace,
            instance.command(&format!("volume adopt {name}"))
        ),
        None => {
            objects.create_claim(&orphan).await?;
            outln!("PVC {claim} created; it will use the volume");
        }
    }
    Ok(())
}

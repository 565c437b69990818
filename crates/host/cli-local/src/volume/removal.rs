//! `stead volume rm`: deletes the data of unused volumes.
//!
//! The PV is deleted first, with preconditions, so a volume that was bound in the meantime is kept. An interruption
//! leaves an orphaned volume, which `ls` shows and `rm` deletes. Like every deleted volume, it moves to the trash
//! unless the user passes `--now`.

use std::sync::Arc;
use std::time::SystemTime;

use anyhow::{Result, bail};
use apimachinery::size::format_bytes;
use datadir::Instance;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::World;
use plan_core::storage::inventory;
use stead_api::change::ChangePlan;
use stead_console::{Consent, Out, gate, outln};
use volumes::{Backing, TrashedVolume, Volumes};

use super::objects::ClusterView;
use super::output::trash_time_left;
use super::require_running;

/// Options for deleting volumes.
#[derive(Clone, Copy, Debug)]
pub(super) struct RemoveOptions {
    /// Delete permanently, bypassing the trash.
    pub(super) now: bool,
    /// Skip the confirmation prompt.
    pub(super) yes: bool,
}

/// A volume that may be deleted.
#[derive(Debug)]
struct UnusedVolume {
    name: String,
    /// The PVC that the volume belonged to, if known.
    claim: Option<String>,
    /// The disk usage in bytes.
    bytes: u64,
    location: Location,
}

#[derive(Debug)]
enum Location {
    /// On disk, with its PV if there is one.
    Disk(Option<Arc<PersistentVolume>>),
    /// In the trash, with one entry per deletion.
    Trash(Vec<TrashedVolume>),
}

/// Deletes volumes, after all of them were found to be unused and the user has agreed.
pub(super) async fn run(
    instance: &Instance,
    volumes: &Volumes,
    objects: Option<&ClusterView>,
    names: &[String],
    options: RemoveOptions,
) -> Result<()> {
    let mut targets: Vec<UnusedVolume> = Vec::new();
    for name in names {
        if targets.iter().all(|unused| unused.name != *name) {
            targets.push(find(instance, volumes, objects, name, options.now)?);
        }
    }
    gate(&Out::stdout(), &plan(&targets, options.now), Consent::from_yes(options.yes))?;
    for unused in targets {
        delete(volumes, objects, &unused, options.now).await?;
        let UnusedVolume { name, bytes, .. } = &unused;
        if options.now {
            outln!("volume {name} deleted, {} freed", format_bytes(*bytes));
        } else {
            let undelete = instance.command(&format!("volume undelete {name}"));
            outln!("volume {name} deleted; `{undelete}` restores it from the trash");
        }
    }
    Ok(())
}

fn find(
    instance: &Instance,
    volumes: &Volumes,
    objects: Option<&ClusterView>,
    name: &str,
    now: bool,
) -> Result<UnusedVolume> {
    let claim = |spec: &volumes::VolumeSpec| format!("{}/{}", spec.namespace, spec.claim);
    if let Some(volume) = volumes.list()?.into_iter().find(|volume| volume.name == name) {
        let world = &require_running(objects, instance)?.world;
        if let Some(reason) = in_use_reason(world, name) {
            bail!("{reason}");
        }
        // An image takes its full size, whatever it holds.
        let image = volume.spec.as_ref().filter(|spec| spec.backing == Backing::Image);
        let bytes = image.map_or(volumes.used(name)?.unwrap_or_default(), |spec| spec.capacity_bytes);
        let location = Location::Disk(world.volumes.get("", name).cloned());
        return Ok(UnusedVolume {
            name: name.to_owned(),
            claim: volume.spec.as_ref().map(claim),
            bytes,
            location,
        });
    }
    let trashed: Vec<TrashedVolume> =
        volumes.trash()?.into_iter().filter(|trashed| trashed.name == name).collect();
    if let Some(last) = trashed.last() {
        let bytes = trashed.iter().map(|trashed| volumes.used_in_trash(trashed)).sum();
        if !now {
            let left = last.expires_at().map(|end| trash_time_left(end, SystemTime::now()));
            let expiry = left.map_or_else(|| "keeps it".to_owned(), |left| format!("deletes it in {left}"));
            bail!(
                "volume {name} is in the trash, which {expiry}; to free its {} now, add --now",
                format_bytes(bytes)
            );
        }
        let claim = last.spec.as_ref().map(claim);
        return Ok(UnusedVolume { name: name.to_owned(), claim, bytes, location: Location::Trash(trashed) });
    }
    let local_node = instance.node_name()?.unwrap_or_default();
    let owner_node = objects.and_then(|objects| inventory::volume_node(&objects.world, name));
    if let Some(owner_node) = owner_node.filter(|owner_node| *owner_node != local_node) {
        bail!("volume {name} is on the disk of node {owner_node}: run this there");
    }
    if let Some(volume) = objects.and_then(|objects| objects.world.volumes.get("", name)) {
        volumes.on_disk(volumes::VolumeSpec::from_volume(volume).disk.as_deref())?;
        bail!("volume {name} has no data on this disk; `stead delete pv {name}` deletes its object");
    }
    bail!("there is no volume {name}: `stead volume ls` lists all volumes")
}

/// Returns a message with advice if the volume is in use or about to be.
fn in_use_reason(world: &World, name: &str) -> Option<String> {
    if let Some(snapshot) = inventory::snapshot_for_handle(world, name) {
        let (ns, reference) = snapshot.split_once('/').unwrap_or_default();
        return Some(format!(
            "{name} is the data of volumesnapshot/{reference}: delete that with `stead delete vs {reference} -n {ns}`"
        ));
    }
    let pv = world.volumes.get("", name);
    let reserved = pv.and_then(|volume| volume.spec.as_ref()?.claim_ref.as_ref());
    let claim = world.claims.iter().find(|claim| {
        let meta = &claim.metadata;
        let is_reserved = reserved.is_some_and(|reference| {
            reference.namespace == meta.namespace
                && reference.name == meta.name
                && (reference.uid.is_none() || reference.uid == meta.uid)
        });
        let requests_volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()) == Some(name);
        // A volume that is being provisioned has no PV yet.
        let is_provisioning = name.strip_prefix("pvc-").is_some_and(|uid| meta.uid.as_deref() == Some(uid));
        is_reserved || (requests_volume && reserved.is_none()) || is_provisioning
    })?;
    let (ns, claim) = (claim.metadata.namespace.as_deref()?, claim.metadata.name.as_deref()?);
    let pods: Vec<&str> = inventory::pods_using_claim(world, ns, claim)
        .filter_map(|pod| pod.metadata.name.as_deref())
        .collect();
    let pods = if pods.is_empty() { String::new() } else { format!(", which {} mounts", pods.join(" and ")) };
    Some(format!(
        "volume {name} belongs to PVC {ns}/{claim}{pods}: delete the PVC first, with `stead delete pvc {claim} -n {ns}`"
    ))
}

fn plan(targets: &[UnusedVolume], now: bool) -> ChangePlan {
    let mut plan = ChangePlan::default();
    for UnusedVolume { name, claim, bytes, .. } in targets {
        let claim = claim.as_ref().map(|claim| format!(" of PVC {claim}")).unwrap_or_default();
        let change = if now { "are deleted permanently" } else { "move to the trash" };
        plan.add_effect(format!("{name}{claim}"), format!("its {} of data {change}", format_bytes(*bytes)));
    }
    plan
}

async fn delete(
    volumes: &Volumes,
    objects: Option<&ClusterView>,
    unused: &UnusedVolume,
    now: bool,
) -> Result<()> {
    let name = &unused.name;
    let trashed = match &unused.location {
        Location::Trash(trashed) => trashed.clone(),
        Location::Disk(object) => {
            if let (Some(objects), Some(object)) = (objects, object) {
                objects.delete_volume(object).await?;
            }
            volumes.delete(name, SystemTime::now())?;
            // The last entry with this name is the one just deleted.
            volumes.trash()?.into_iter().rfind(|trashed| trashed.name == *name).into_iter().collect()
        }
    };
    if now {
        for trashed in &trashed {
            volumes.remove_trashed(trashed)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn world(volume: Option<Value>, claims: Vec<Value>) -> World {
        let mut world = World::default();
        world.replace(("v1", "PersistentVolume"), volume.into_iter().collect(), 0);
        world.replace(("v1", "PersistentVolumeClaim"), claims, 0);
        world
    }

    #[test]
    fn volume_of_a_pvc_is_not_deleted() {
        let reserved = |uid: Value| {
            json!({"metadata": {"name": "pvc-1"},
                "spec": {"claimRef": {"namespace": "shop", "name": "data", "uid": uid}}})
        };
        let claim = |uid: &str, volume: Value| json!({"metadata": {"namespace": "shop", "name": "data", "uid": uid}, "spec": {"volumeName": volume}});
        for (volume, claim, is_used) in [
            (Some(reserved(json!("a"))), claim("a", json!("pvc-1")), true),
            // The PV is reserved for a PVC that is not bound yet.
            (Some(reserved(Value::Null)), claim("b", Value::Null), true),
            // A later PVC of the same name has another volume.
            (Some(reserved(json!("a"))), claim("b", json!("pvc-2")), false),
            // A PVC that refers to another PVC's volume does not protect it.
            (Some(reserved(json!("a"))), claim("b", json!("pvc-1")), false),
            // The PV was deleted while bound, or does not exist yet.
            (None, claim("b", json!("pvc-1")), true),
            (None, claim("1", Value::Null), true),
            (None, claim("b", json!("pvc-2")), false),
        ] {
            let reason = in_use_reason(&world(volume.clone(), vec![claim.clone()]), "pvc-1");
            assert_eq!(reason.is_some(), is_used, "{volume:?} {claim}");
        }
        let reason =
            in_use_reason(&world(Some(reserved(json!("a"))), vec![claim("a", json!("pvc-1"))]), "pvc-1");
        assert_eq!(
            reason.unwrap(),
            "volume pvc-1 belongs to PVC shop/data: delete the PVC first, with `stead delete pvc data -n shop`"
        );
    }

    #[test]
    fn plan_lists_volumes_and_sizes() {
        let unused = |name: &str, claim: Option<&str>| UnusedVolume {
            name: name.into(),
            claim: claim.map(str::to_owned),
            bytes: 17 << 20,
            location: Location::Disk(None),
        };
        let effect = |target, now| plan(&[target], now).effects[0].to_string();
        assert_eq!(
            effect(unused("pvc-1", Some("default/data")), false),
            "pvc-1 of PVC default/data: its 17Mi of data move to the trash"
        );
        assert_eq!(effect(unused("pvc-1", None), true), "pvc-1: its 17Mi of data are deleted permanently");
    }
}

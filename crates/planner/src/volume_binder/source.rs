//! What a claim's volume is filled with when it is made: a snapshot, or what another claim has (`spec.dataSource`;
//! `sigs.k8s.io/sig-storage-lib-external-provisioner` and `kubernetes-csi/external-provisioner`).

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};

use super::matching::{capacity, is_bound, requested, volume_of};
use super::provisioner::{self, PROVISIONER};
use crate::objects::{annotation, has_finalizer, is_terminating, name, namespace};
use crate::scheduler::SELECTED_NODE;
use crate::snapshot::{self, CLAIM_CLONED, MANAGED_BY};
use crate::world::World;
use apimachinery::quantity::Quantity;

/// What a claim is to be filled with, of its own namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source<'c> {
    /// This VolumeSnapshot.
    Snapshot(&'c str),
    /// What this claim has.
    Claim(&'c str),
    /// Something that nobody here fills volumes with: its kind.
    Other(&'c str),
}

/// Why there is nothing to fill the volume with.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Lack {
    /// Not yet; one sentence says what is not ready.
    Yet(String),
    /// Never, as the claim is.
    Ever(String),
}

/// Something to fill a volume with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Filling<'w> {
    /// The name of the volume or snapshot on the disk.
    pub(super) name: &'w str,
    /// The node that has it; any, when nobody says.
    pub(super) node: Option<&'w str>,
}

/// What the claim is to be filled with, if anything.
pub(crate) fn of(claim: &PersistentVolumeClaim) -> Option<Source<'_>> {
    let spec = claim.spec.as_ref()?;
    let (group, kind, name) = match (&spec.data_source_ref, &spec.data_source) {
        (Some(source), _) => (&source.api_group, &source.kind, &source.name),
        (None, Some(source)) => (&source.api_group, &source.kind, &source.name),
        (None, None) => return None,
    };
    Some(match (group.as_deref().unwrap_or_default(), kind.as_str()) {
        ("snapshot.storage.k8s.io", "VolumeSnapshot") => Source::Snapshot(name),
        ("", "PersistentVolumeClaim") => Source::Claim(name),
        _ => Source::Other(kind),
    })
}

/// The claims that are yet to be filled from this one.
pub(crate) fn copies<'w>(
    world: &'w World,
    claim: &'w PersistentVolumeClaim,
) -> impl Iterator<Item = &'w Arc<PersistentVolumeClaim>> {
    let (home, own) = (namespace(&claim.metadata), name(&claim.metadata));
    world.claims.in_namespace(home).filter(move |other| {
        let is_its = matches!(of(other), Some(Source::Claim(name)) if name == own);
        is_its && !is_filled(other) && !is_terminating(&other.metadata)
    })
}

/// Whether the claim has its volume: what that was filled with is not needed any more.
pub(crate) fn is_filled(claim: &PersistentVolumeClaim) -> bool {
    is_bound(claim)
}

/// What the claim's volume can be filled with now; `None` when it begins empty.
pub(super) fn filling<'w>(
    world: &'w World,
    claim: &PersistentVolumeClaim,
) -> Result<Option<Filling<'w>>, Lack> {
    let found = match of(claim) {
        None => return Ok(None),
        Some(Source::Snapshot(name)) => of_snapshot(world, claim, name)?,
        Some(Source::Claim(name)) => of_claim(world, claim, name)?,
        Some(Source::Other(kind)) => {
            let words = format!(
                "spec.dataSourceRef.kind: {kind:?}: {PROVISIONER} fills volumes from a VolumeSnapshot or a \
                 PersistentVolumeClaim"
            );
            return Err(Lack::Ever(words));
        }
    };
    match (found.node, annotation(&claim.metadata, SELECTED_NODE)) {
        (Some(has), Some(wants)) if has != wants => Err(Lack::Ever(format!(
            "what the PVC is to be filled with is on node {has}, and its pod is to run on {wants}"
        ))),
        _ => Ok(Some(found)),
    }
}

fn of_snapshot<'w>(
    world: &'w World,
    claim: &PersistentVolumeClaim,
    wanted: &str,
) -> Result<Filling<'w>, Lack> {
    let Some(snapshot) = world.snapshots.get(namespace(&claim.metadata), wanted) else {
        let message = format!("volumesnapshot/{wanted} does not exist");
        return Err(Lack::Yet(message));
    };
    let content = snapshot::ready_content(world, snapshot);
    let handle = content.and_then(|content| Some((content, content.status.as_ref()?)));
    let Some((content, status)) = handle.filter(|_| !is_terminating(&snapshot.metadata)) else {
        let message = format!("volumesnapshot/{wanted} is not ready to use");
        return Err(Lack::Yet(message));
    };
    if content.spec.driver != PROVISIONER {
        return Err(Lack::Ever(format!(
            "volumesnapshot/{wanted} is of {}, and the PVC's class is of {PROVISIONER}",
            content.spec.driver
        )));
    }
    let size = Quantity::from_bytes(status.restore_size.unwrap_or(0));
    check(claim, &format!("volumesnapshot/{wanted}"), size, content.spec.source_volume_mode.as_deref())?;
    let handle = status.snapshot_handle.as_deref().unwrap_or_default();
    let node = content.metadata.labels.as_ref().and_then(|labels| labels.get(MANAGED_BY));
    Ok(Filling { name: handle, node: node.map(String::as_str) })
}

fn of_claim<'w>(world: &'w World, claim: &PersistentVolumeClaim, wanted: &str) -> Result<Filling<'w>, Lack> {
    let Some(source) = world.claims.get(namespace(&claim.metadata), wanted) else {
        return Err(Lack::Yet(format!("pvc/{wanted} does not exist")));
    };
    // One that is going stays until those are filled that had asked for it before.
    let stays = !is_terminating(&source.metadata) || has_finalizer(&source.metadata, CLAIM_CLONED);
    let Some(volume) = volume_of(world, source).filter(|_| stays) else {
        let message = format!("pvc/{wanted} has no volume that could be copied");
        return Err(Lack::Yet(message));
    };
    if !provisioner::is_ours(volume) {
        let message = format!("the volume of pvc/{wanted} is not of {PROVISIONER}, as the PVC's class is");
        return Err(Lack::Ever(message));
    }
    let mode = volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref());
    check(claim, &format!("pvc/{wanted}"), capacity(volume), mode)?;
    Ok(Filling { name: name(&volume.metadata), node: provisioner::node_of(world, volume) })
}

/// Whether the claim asks for something that the source can fill.
fn check(
    claim: &PersistentVolumeClaim,
    source: &str,
    size: Quantity,
    mode: Option<&str>,
) -> Result<(), Lack> {
    let asked = requested(claim);
    if asked < size {
        return Err(Lack::Ever(format!(
            "spec.resources.requests.storage: {asked} is less than the {size} of {source}: ask for {size} or more"
        )));
    }
    let wants = claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()).unwrap_or("Filesystem");
    let has = mode.unwrap_or("Filesystem");
    if wants != has {
        return Err(Lack::Ever(format!("spec.volumeMode: {wants:?}: {source} is of {has:?}")));
    }
    Ok(())
}

impl Filling<'_> {
    /// Whether this node has it.
    pub(super) fn is_on(&self, node: &Node) -> bool {
        self.node.is_none_or(|has| has == name(&node.metadata))
    }
}

//! Selects the volumes of a backup.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use plan_core::objects::{annotation, is_terminating, label, name, namespace};
use plan_core::scheduling::filter_failures::node_of_volume;
use plan_core::snapshots::types::VolumeSnapshotContent;
use plan_core::snapshots::{MANAGED_BY, work};
use plan_core::storage::inventory::{bound_claim, pods_using_claim};
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::{PROVISIONER, is_provisioned_by_stead};
use plan_core::{Key, World, host_path};

use super::EXCLUDE_ANNOTATION;
use super::gaps::{Gap, GapKind};
use crate::placement::{Location, home};

/// A volume or a snapshot to back up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// The name for users, as in [`Gap::name`].
    pub label: String,
    /// The name of the PV or of the snapshot's data.
    pub volume: String,
    /// The node that has the data.
    pub node: String,
    /// The bound PVC. Without one, no pod writes to the data.
    pub claim: Option<Key>,
    /// The path of a `local` or `hostPath` PV that stead did not provision.
    pub local_path: Option<String>,
    /// Whether a CSI driver has the data, which `node` mounts.
    pub is_csi: bool,
}

impl From<Gap> for Source {
    fn from(Gap { name, volume, node, .. }: Gap) -> Self {
        let claim = if name.contains(':') {
            None
        } else {
            name.split_once('/').map(|(namespace, claim)| Key::new(namespace, claim))
        };
        Self { label: name, volume, node, claim, ..Self::default() }
    }
}

impl Source {
    /// Returns whether this is the data of a VolumeSnapshot.
    pub fn is_snapshot(&self) -> bool {
        self.label.starts_with("volumesnapshot:")
    }

    /// Returns whether this is a PV that stead did not provision, and that therefore has no record beside its data.
    pub fn is_external(&self, world: &World) -> bool {
        world.volumes.get("", &self.volume).is_some_and(|volume| !is_provisioned_by_stead(volume))
    }

    /// Returns the gap that the absence of this source leaves.
    pub fn gap(&self, kind: GapKind, reason: impl Into<String>) -> Gap {
        let Self { label, volume, node, .. } = self.clone();
        Gap { kind, name: label, volume, node, reason: reason.into() }
    }

    /// Combines the outcome of reading the data with the current state of its objects.
    ///
    /// # Errors
    ///
    /// Returns the gap if the data is unusable. Data that has been deleted since it was selected is only skipped.
    pub fn check(&self, world: &World, outcome: Result<(), String>) -> Result<(), Gap> {
        let claim = self.claim.as_ref().and_then(|key| world.claims.get(&key.namespace, &key.name));
        if claim.is_some_and(|claim| crate::restore::held_by(claim).is_some()) {
            return Err(self.gap(GapKind::Missing, "it is being restored"));
        }
        let volume = world.volumes.get("", &self.volume);
        // An outdated copy would become the newest backup.
        if volume.is_some_and(|volume| !Location::of(volume).is_confirmed()) {
            return Err(self.gap(GapKind::Missing, "it has no writable copy yet"));
        }
        let moved = volume.filter(|volume| Location::of(volume).generation > 0);
        if moved.is_some_and(|volume| home(world, volume) != self.node) {
            return Err(self.gap(GapKind::Missing, "it moved to another node during the backup"));
        }
        let Err(reason) = outcome else { return Ok(()) };
        // Otherwise the volumes that were retained on a lost machine would make every later backup partial.
        if self.claim.is_none() && world.nodes.get("", &self.node).is_none() {
            return Err(self.gap(GapKind::Skipped, format!("its node {} is not in the cluster", self.node)));
        }
        let exists =
            claim.is_some() || select(world, None).iter().flatten().any(|other| other.volume == self.volume);
        Err(if exists {
            self.gap(GapKind::Missing, reason)
        } else {
            self.gap(GapKind::Skipped, format!("it has been deleted: {reason}"))
        })
    }
}

/// Returns each volume in `scope` (a namespace, or the cluster for `None`), or the reason why it cannot be backed up.
pub fn select(world: &World, scope: Option<&str>) -> Vec<Result<Source, Gap>> {
    let claims = world.claims.iter();
    let claims = claims.filter(|claim| scope.is_none_or(|scope| scope == namespace(&claim.metadata)));
    let mut selected: Vec<_> = claims.filter_map(|claim| claim_source(world, claim)).collect();
    if scope.is_none() {
        selected.extend(world.volumes.iter().filter_map(|volume| retained_source(world, volume)));
        selected.extend(world.snapshot_contents.iter().filter_map(|content| snapshot_source(world, content)));
    }
    selected
}

/// Returns the gaps for the data that the workloads in `world` keep outside PVCs.
pub fn unprotected_paths(world: &World) -> Vec<Gap> {
    let gaps = plan_core::inventory::survey(world).into_iter().map(|(owner, paths)| Gap {
        kind: GapKind::Skipped,
        name: format!("{}:{}/{}", owner.kind.to_lowercase(), owner.namespace, owner.name),
        reason: format!("not in a PVC: {}", plan_core::inventory::list(&paths)),
        ..Gap::default()
    });
    gaps.collect()
}

/// Returns the volumes that no object in either world refers to. `on_disk` maps the names that nodes reported to nodes.
pub fn orphans(worlds: [&World; 2], mut on_disk: BTreeMap<&str, &str>) -> Vec<Source> {
    for world in worlds {
        let volumes = world.volumes.iter().map(|volume| name(&volume.metadata).to_owned());
        // A new volume exists on disk before its PV does.
        let new =
            world.claims.iter().map(|claim| format!("pvc-{}", plan_core::objects::uid(&claim.metadata)));
        for used in
            volumes.chain(new).chain(world.snapshot_contents.iter().map(|content| work::handle(content)))
        {
            on_disk.remove(used.as_str());
        }
    }
    on_disk
        .retain(|volume, _| volume.starts_with("pvc-") && apimachinery::names::dns1123_label(volume).is_ok());
    let source = |(volume, node): (&str, &str)| Source {
        label: format!("volume:{volume}"),
        volume: volume.to_owned(),
        node: node.to_owned(),
        ..Source::default()
    };
    on_disk.into_iter().map(source).collect()
}

/// Splits sources into the groups that are captured at one instant.
pub fn into_groups(world: &World, sources: Vec<Source>) -> Vec<Vec<Source>> {
    let namespaces: BTreeSet<String> =
        sources.iter().filter_map(|source| Some(source.claim.clone()?.namespace)).collect();
    let mut groups: Vec<Vec<Source>> = Vec::new();
    let mut positions = BTreeMap::new();
    for group in namespaces.iter().flat_map(|namespace| crate::group::groups(world, namespace)) {
        positions.extend(group.claims.iter().map(|claim| (Key::new(&group.namespace, claim), groups.len())));
        groups.push(Vec::new());
    }
    for source in sources {
        match source.claim.as_ref().and_then(|claim| positions.get(claim)) {
            Some(position) => groups[*position].push(source),
            None => groups.push(vec![source]),
        }
    }
    groups.retain(|group| !group.is_empty());
    groups
}

/// Returns the volume of a PVC, or the reason why it cannot be backed up. Returns `None` if the PVC has no data.
pub fn claim_source(world: &World, claim: &PersistentVolumeClaim) -> Option<Result<Source, Gap>> {
    let key = Key::from_meta(&claim.metadata);
    let mut source = Source { label: format!("{}/{}", key.namespace, key.name), ..Source::default() };
    let is_excluded = annotation(&claim.metadata, EXCLUDE_ANNOTATION) == Some("true");
    let Some(volume) = volume_of(world, claim) else {
        // A Pending PVC has no data yet.
        let had_data = matches!(plan_core::phases::claim_phase(claim), Some("Bound" | "Lost"));
        return (had_data && !is_excluded).then(|| Err(source.gap(GapKind::Missing, "it has lost its PV")));
    };
    let mounted_on = pods_using_claim(world, &key.namespace, &key.name)
        .find_map(|pod| pod.spec.as_ref()?.node_name.clone());
    source.node = node_name(world, volume).or(mounted_on).unwrap_or_default();
    source.volume = name(&volume.metadata).to_owned();
    source.claim = Some(key);
    source.is_csi = plan_core::csi::source(volume).is_some();
    if source.is_csi && !is_excluded && annotation(&volume.metadata, EXCLUDE_ANNOTATION) != Some("true") {
        return Some(match super::csi::backup_node(world, claim, volume) {
            Ok(node) => Ok(Source { node: node.to_owned(), ..source }),
            Err(reason) => Err(source.gap(GapKind::Missing, reason)),
        });
    }
    Some(if is_excluded { Err(excluded(&source)) } else { locate(world, source, volume) })
}

/// Returns the reason why every backup skips a PVC that the user has not excluded.
pub fn skip_reason(world: &World, claim: &PersistentVolumeClaim) -> Option<String> {
    let gap = claim_source(world, claim)?.err()?;
    (gap.kind == GapKind::Skipped && !is_excluded(world, claim)).then_some(gap.reason)
}

/// Returns whether the user has excluded a PVC or its PV from backups.
pub fn is_excluded(world: &World, claim: &PersistentVolumeClaim) -> bool {
    let mut both =
        volume_of(world, claim).map(|volume| &volume.metadata).into_iter().chain([&claim.metadata]);
    both.any(|meta| annotation(meta, EXCLUDE_ANNOTATION) == Some("true"))
}

/// Returns a PV that keeps its data without a PVC.
fn retained_source(world: &World, volume: &PersistentVolume) -> Option<Result<Source, Gap>> {
    let spec = volume.spec.as_ref()?;
    let name = name(&volume.metadata);
    let has_data = is_provisioned_by_stead(volume) || spec.local.is_some() && spec.claim_ref.is_some();
    let is_retained = spec.persistent_volume_reclaim_policy.as_deref() != Some("Delete");
    let claim = bound_claim(world, name).and_then(|(namespace, claim)| world.claims.get(&namespace, &claim));
    if !has_data || !is_retained || claim.is_some_and(|claim| volume_of(world, claim).is_some()) {
        return None;
    }
    let node = node_name(world, volume).unwrap_or_default();
    Some(locate(
        world,
        Source { label: format!("pv:{name}"), volume: name.to_owned(), node, ..Source::default() },
        volume,
    ))
}

fn snapshot_source(world: &World, content: &VolumeSnapshotContent) -> Option<Result<Source, Gap>> {
    let is_ready = content.status.as_ref()?.ready_to_use == Some(true) && !is_terminating(&content.metadata);
    if !is_ready || content.spec.driver != PROVISIONER {
        return None;
    }
    let reference = &content.spec.volume_snapshot_ref;
    let namespace = reference.namespace.as_deref()?;
    let name = reference.name.as_deref()?;
    let source = Source {
        label: format!("volumesnapshot:{namespace}/{name}"),
        volume: work::handle(content),
        node: label(&content.metadata, MANAGED_BY)?.to_owned(),
        ..Source::default()
    };
    let is_excluded = world.snapshots.get(namespace, name).is_some_and(|snapshot| {
        let claim = snapshot.spec.source.persistent_volume_claim_name.as_deref();
        let claim = claim.and_then(|claim| world.claims.get(namespace, claim));
        let mut both = claim.map(|claim| &claim.metadata).into_iter().chain([&snapshot.metadata]);
        both.any(|meta| annotation(meta, EXCLUDE_ANNOTATION) == Some("true"))
    });
    Some(if is_excluded { Err(excluded(&source)) } else { Ok(source) })
}

fn excluded(source: &Source) -> Gap {
    source.gap(GapKind::Skipped, format!("excluded by the annotation {EXCLUDE_ANNOTATION}"))
}

/// Completes a source with the location of its PV's data.
fn locate(world: &World, mut source: Source, volume: &PersistentVolume) -> Result<Source, Gap> {
    let spec = volume.spec.as_ref();
    if annotation(&volume.metadata, EXCLUDE_ANNOTATION) == Some("true") {
        return Err(excluded(&source));
    }
    if let Some(path) = host_path::path(volume) {
        let writer = host_path::data_node(world, volume).filter(|node| !node.is_empty());
        source.node = writer.map_or(source.node, str::to_owned);
        if let Some(refusal) = host_path::refusal(world, volume, &source.node) {
            return Err(source.gap(GapKind::Skipped, refusal.describe(path)));
        }
        if writer.is_none() {
            return Err(source.gap(GapKind::Skipped, format!("no pod has written to its hostPath {path}")));
        }
        source.local_path = Some(path.to_owned());
    } else if !is_provisioned_by_stead(volume) {
        source.local_path = spec.and_then(|spec| Some(spec.local.as_ref()?.path.clone()));
        if source.local_path.is_none() {
            let reason =
                format!("stead did not provision its volume {}; back it up separately", source.volume);
            return Err(source.gap(GapKind::Skipped, reason));
        }
    }
    if source.node.is_empty() {
        return Err(source.gap(GapKind::Missing, "the node affinity of its PV does not name one node"));
    }
    Ok(source)
}

/// Returns the node that a PV's affinity names by its hostname label, or else the only node.
fn node_name(world: &World, volume: &PersistentVolume) -> Option<String> {
    let mut nodes = world.nodes.iter().map(|node| &node.metadata);
    let found = match node_of_volume(volume) {
        Some(host) if world.nodes.get("", host).is_some() => host,
        Some(host) => {
            nodes.find(|node| label(node, "kubernetes.io/hostname") == Some(host)).map_or(host, name)
        }
        None if world.nodes.len() == 1 => name(nodes.next()?),
        None => return None,
    };
    Some(found.to_owned())
}

//! Maps a path in a workload's containers to the paths in its PVCs.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::{Container, VolumeMount};
use plan_core::World;
use plan_core::objects::name;
use plan_core::stateful_sets::identity::pod_name;
use plan_core::stateful_sets::ordinals::Ordinals;
use plan_core::stateful_sets::{claim_name, claim_templates, ordinal_of_claim};
use plan_core::workload::Workload;

use super::location::{Location, join, normalize};

/// A workload's replica. The pods of a Deployment count as one, which has no ordinal.
#[derive(Clone, Copy)]
struct Replica<'w> {
    workload: Workload<'w>,
    ordinal: Option<i64>,
}

/// A PVC that a container mounts within another one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NestedClaim {
    pub(super) claim: String,
    pub(super) point: Location,
}

/// Returns the PVCs that the workloads mount within others.
pub(super) fn nested_claims(world: &World) -> Vec<NestedClaim> {
    let mut found = BTreeSet::new();
    for replica in Workload::all(world).flat_map(|workload| replicas(world, workload)) {
        for container in replica.workload.pod_spec().into_iter().flat_map(|spec| &spec.containers) {
            let mounts = container.volume_mounts.as_deref().unwrap_or_default();
            for inner in mounts.iter().filter(|mount| mount.read_only != Some(true)) {
                found.extend(mounts.iter().filter_map(|outer| replica.nested(container, outer, inner)));
            }
        }
    }
    Vec::from_iter(found)
}

/// Returns where the replicas keep the files at the normalized `path`: in the PVC that has it, and in those that are
/// mounted below it.
pub(super) fn locate(
    world: &World,
    workload: Workload<'_>,
    container: Option<&str>,
    path: &str,
) -> Result<Vec<Location>> {
    let reference = workload.reference().argument();
    let spec = workload.pod_spec().with_context(|| format!("{reference} has no pod template"))?;
    let mut groups =
        [Vec::from_iter(&spec.containers), Vec::from_iter(spec.init_containers.iter().flatten())];
    if let Some(wanted) = container {
        for group in &mut groups {
            group.retain(|container| container.name == wanted);
        }
        ensure!(groups.iter().any(|group| !group.is_empty()), "-c: {reference} has no container {wanted:?}");
    }
    let replicas = replicas(world, workload);
    for group in &groups {
        let mut found = Vec::new();
        for container in group {
            let mut locations = BTreeSet::new();
            for replica in &replicas {
                locations.extend(replica.locate(container, path)?);
            }
            if !locations.is_empty() {
                found.push((&container.name, locations));
            }
        }
        let Some(((first, locations), others)) = found.split_first() else { continue };
        if let Some((other, _)) = others.iter().find(|(_, other)| other != locations) {
            bail!("containers {first} and {other} have different files at /{path}: select one with -c");
        }
        return Ok(Vec::from_iter(locations.iter().cloned()));
    }
    let mounts = groups.iter().flatten().flat_map(|container| container.volume_mounts.iter().flatten());
    let of_claims = mounts.filter(|mount| replicas.iter().any(|replica| replica.claim_of(mount).is_some()));
    let mount_paths = BTreeSet::from_iter(of_claims.map(|mount| mount.mount_path.as_str()));
    ensure!(!mount_paths.is_empty(), "{reference} mounts no PVC: `stead status` shows where its data is");
    bail!(
        "--path: /{path} is not in a PVC of {reference}, which has them at {}",
        Vec::from_iter(mount_paths).join(", ")
    )
}

/// Returns the desired replicas that have PVCs. A StatefulSet that is scaled to zero counts as stopped.
fn replicas<'w>(world: &'w World, workload: Workload<'w>) -> Vec<Replica<'w>> {
    let Workload::StatefulSet(set) = workload else { return vec![Replica { workload, ordinal: None }] };
    let desired = Ordinals::for_set(set);
    let all = workload.claims(world).filter_map(|claim| ordinal_of_claim(set, name(&claim.metadata)));
    let ordinals =
        BTreeSet::from_iter(all.filter(|ordinal| desired.count() == 0 || desired.contains(*ordinal)));
    if ordinals.is_empty() {
        return vec![Replica { workload, ordinal: None }];
    }
    ordinals.into_iter().map(|ordinal| Replica { workload, ordinal: Some(ordinal) }).collect()
}

impl Replica<'_> {
    fn locate(self, container: &Container, path: &str) -> Result<Vec<Location>> {
        let mounts = container.volume_mounts.iter().flatten();
        let mounts = mounts.filter_map(|mount| Some((normalize(&mount.mount_path).ok()?, mount)));
        let mounts = Vec::from_iter(mounts);
        // The deepest mount hides the others, whatever its kind of volume.
        let above = mounts.iter().filter_map(|(point, mount)| Some((*mount, below(point, path)?)));
        let own = above.min_by_key(|(_, rest)| rest.len());
        let nested =
            mounts.iter().filter(|(point, _)| below(path, point).is_some_and(|rest| !rest.is_empty()));
        let mut locations = Vec::new();
        for (mount, rest) in own.into_iter().chain(nested.map(|(_, mount)| (*mount, ""))) {
            let Some(claim) = self.claim_of(mount) else { continue };
            let sub_path = self.sub_path(container, mount).with_context(|| {
                format!(
                    "the subPathExpr of {} depends on the running pod: write pvc/{claim}, with the path in that volume",
                    mount.mount_path
                )
            })?;
            let sub_path = normalize(&sub_path).map_err(anyhow::Error::msg)?;
            locations.push(Location { claim, path: join(&sub_path, rest) });
        }
        Ok(locations)
    }

    fn nested(self, container: &Container, outer: &VolumeMount, inner: &VolumeMount) -> Option<NestedClaim> {
        let inner_path = normalize(&inner.mount_path).ok()?;
        let rest = below(&normalize(&outer.mount_path).ok()?, &inner_path).filter(|rest| !rest.is_empty())?;
        let sub_path = normalize(&self.sub_path(container, outer)?).ok()?;
        let point = Location { claim: self.claim_of(outer)?, path: join(&sub_path, rest) };
        Some(NestedClaim { claim: self.claim_of(inner)?, point })
    }

    fn claim_of(self, mount: &VolumeMount) -> Option<String> {
        if let Workload::StatefulSet(set) = self.workload
            && let Some(template) =
                claim_templates(set).iter().find(|each| name(&each.metadata) == mount.name)
        {
            return Some(claim_name(set, template, self.ordinal?));
        }
        let mut volumes = self.workload.pod_spec()?.volumes.iter().flatten();
        let volume = volumes.find(|volume| volume.name == mount.name)?;
        Some(volume.persistent_volume_claim.as_ref()?.claim_name.clone())
    }

    /// Returns a mount's `subPath`, or its `subPathExpr` if the template determines that.
    fn sub_path(self, container: &Container, mount: &VolumeMount) -> Option<String> {
        let Some(mut text) = mount.sub_path_expr.clone() else {
            return Some(mount.sub_path.clone().unwrap_or_default());
        };
        // A variable may refer to earlier ones, and the last definition applies.
        for variable in container.env.iter().flatten().rev() {
            let reference = format!("$({})", variable.name);
            if !text.contains(&reference) {
                continue;
            }
            let value = match &variable.value_from {
                Some(source) => self.field(&source.field_ref.as_ref()?.field_path)?,
                None => variable.value.clone().unwrap_or_default(),
            };
            text = text.replace(&reference, &value);
        }
        (!text.contains('$')).then_some(text)
    }

    fn field(self, path: &str) -> Option<String> {
        match (path, self.workload) {
            ("metadata.namespace", workload) => Some(workload.namespace().to_owned()),
            ("metadata.name", Workload::StatefulSet(set)) => Some(pod_name(set, self.ordinal?)),
            _ => None,
        }
    }
}

/// Returns the rest of a normalized path below `dir`, which is empty for `dir` itself.
fn below<'p>(dir: &str, path: &'p str) -> Option<&'p str> {
    let rest = node_rpc::files::below(dir.as_bytes(), path.as_bytes())?;
    path.get(path.len() - rest.len()..)
}

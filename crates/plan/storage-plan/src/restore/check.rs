//! Checks that a restore can succeed before it changes anything.

use std::collections::BTreeSet;
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::World;
use plan_core::objects::{is_terminating, name};
use plan_core::storage::matching::{class_name, volume_name};
use plan_core::storage::provisioner::{PROVISIONER, is_provisioned_by_stead};
use serde_json::Value;

use super::adapt::{self, CLAIM, id, kind};
use super::hazards::{Hazard, of_volumes};
use super::{
    ISOLATION_POLICY, Rejection, Restore, RestoredVolume, custom, held_by, is_ephemeral_claim,
    parse_selection, placement, selection, unmanaged_pod,
};
use crate::manifests::{accounts, addresses, list};

/// Everything that a restore writes.
pub struct Selected<'a> {
    /// The objects, adapted to the target namespace.
    pub objects: &'a [Value],
    /// The PVCs that receive data.
    pub claims: BTreeSet<&'a str>,
}

/// Returns the volumes to restore and the warnings, and adds the hazards.
///
/// # Errors
///
/// Fails if the restore is impossible.
pub fn plan(
    world: &World,
    restore: &Restore,
    source: &Selected<'_>,
    hazards: &mut Vec<Hazard>,
) -> Result<(Vec<RestoredVolume>, Vec<String>), Rejection> {
    let namespace = restore.target_namespace();
    if plan_core::namespaces::is_namespace_terminating(world, &namespace) {
        return Err(Rejection::NamespaceTerminating(namespace));
    }
    check_concurrency(world, restore, source)?;
    super::replaced::check(world, restore)?;
    if restore.is_copy() && !restore.spec.no_isolation {
        check_isolation(world, &namespace, source)?;
    }
    if restore.spec.rehearsal.is_some() {
        for entry in &restore.spec.only {
            let named = source.objects.iter().find(|o| parse_selection(entry) == Some((kind(o), o.name())));
            if let Some(stopped) = named.filter(|workload| workload["spec"]["replicas"] == 0) {
                return Err(Rejection::NoReplicas(id(stopped)));
            }
        }
    }
    let volumes = source.claims.iter().map(|claim| plan_volume(world, restore, claim, source));
    let warnings = Vec::from_iter(custom::check(world, &namespace, source, &restore.spec.only, hazards)?);
    hazards.extend(of_volumes(world, restore, source));
    Ok((volumes.collect::<Result<_, _>>()?, warnings))
}

/// Returns the Restore that `undo` names.
///
/// # Errors
///
/// Fails if it cannot be undone.
pub fn find_undone<'w>(world: &'w World, undo: &Restore, named: &str) -> Result<&'w Arc<Restore>, Rejection> {
    let own = plan_core::objects::namespace(&undo.metadata);
    let target = undo.target_namespace();
    let Some(undone) = world.restores.get(own, named) else {
        return Err(Rejection::RestoreMissing(named.to_owned(), own.to_owned()));
    };
    let mut others = world.restores.in_namespace(own).filter(|other| other.metadata.uid != undo.metadata.uid);
    // The first undo has consumed the replaced data, and the workload may have written to it since.
    if let Some(earlier) = others.find(|other| other.spec.undo == undo.spec.undo && other.status.replaced) {
        return Err(Rejection::AlreadyUndone(named.to_owned(), name(&earlier.metadata).to_owned()));
    }
    let status = &undone.status;
    let has_changes = status.volumes.iter().any(|volume| volume.had_data) || !status.reverted.is_empty();
    if !status.replaced || !has_changes || undone.target_namespace() != target {
        return Err(Rejection::NothingReplaced(named.to_owned(), target));
    }
    Ok(undone)
}

fn check_concurrency(world: &World, restore: &Restore, source: &Selected<'_>) -> Result<(), Rejection> {
    let conflict = world.restores.iter().find(|other| {
        let shares_claim = other.target_namespace() == restore.target_namespace()
            && other.status.volumes.iter().any(|volume| source.claims.contains(&*volume.claim));
        other.is_running()
            && !other.spec.dry_run
            && other.metadata.uid != restore.metadata.uid
            && shares_claim
    });
    conflict.map_or(Ok(()), |other| {
        if ![other.metadata.namespace.as_deref(), Some(crate::backup::SYSTEM_NAMESPACE)]
            .contains(&restore.metadata.namespace.as_deref())
        {
            return Err(Rejection::ConcurrentElsewhere);
        }
        Err(Rejection::Concurrent(other.hold_value()))
    })
}

/// Returns whether the isolation policy would disconnect pods that are not part of a copy.
pub fn is_in_use(world: &World, namespace: &str) -> bool {
    world.network_policies.get(namespace, ISOLATION_POLICY).is_none()
        && world.pods.in_namespace(namespace).next().is_some()
}

fn check_isolation(world: &World, namespace: &str, source: &Selected<'_>) -> Result<(), Rejection> {
    for workload in source.objects.iter().filter(|object| adapt::pod_spec_pointer(kind(object)).is_some()) {
        // Through the host, the copy could overwrite the data of the original.
        if kind(workload) != "CronJob"
            && let Some(feature) = adapt::host_access(workload)
        {
            return Err(Rejection::HostAccess { workload: id(workload), feature });
        }
        if is_in_use(world, namespace) {
            return Err(Rejection::NamespaceInUse(namespace.to_owned()));
        }
    }
    Ok(())
}

/// Returns whether stead or a registered CSI driver provisions the volumes of the PVC's StorageClass.
pub fn is_provisioned(world: &World, claim: &PersistentVolumeClaim) -> bool {
    let class = class_name(claim).and_then(|class| world.storage_classes.get("", class));
    class.is_some_and(|class| class.provisioner == PROVISIONER)
        || crate::backup::csi::provisioning_driver(world, claim).is_some()
}

fn plan_volume(
    world: &World,
    restore: &Restore,
    claim_name: &str,
    source: &Selected<'_>,
) -> Result<RestoredVolume, Rejection> {
    let namespace = restore.target_namespace();
    let empty =
        RestoredVolume { claim: claim_name.to_owned(), incomplete: true, ..RestoredVolume::default() };
    let Some(claim) = world.claims.get(&namespace, claim_name) else {
        if source.objects.iter().any(|object| kind(object) == CLAIM && object.name() == claim_name) {
            return Ok(RestoredVolume { created: true, ..empty });
        }
        return Err(Rejection::ClaimMissing(empty.claim));
    };
    if is_terminating(&claim.metadata) || is_ephemeral_claim(claim) {
        return Err(Rejection::ClaimTerminating(empty.claim));
    }
    if volume_name(claim).is_none() && is_provisioned(world, claim) {
        return Ok(empty);
    }
    let is_held = held_by(claim).is_some();
    // A copy must not overwrite data that the target namespace already has. A held PVC is the incomplete result of an
    // earlier attempt.
    if restore.is_copy() && !is_held && restore.spec.branch.is_none() {
        return Err(Rejection::ClaimExists { namespace, claim: empty.claim });
    }
    let (volume, node) = placement::locate(world, &namespace, claim_name)?;
    let is_directory = volume.spec.as_ref().is_some_and(|spec| {
        (spec.local.is_some() || spec.host_path.is_some()) && spec.volume_mode.as_deref() != Some("Block")
    });
    let is_writable_csi = plan_core::csi::source(volume).is_some_and(|source| source.read_only != Some(true));
    if !is_provisioned_by_stead(volume) && !is_directory && !is_writable_csi {
        return Err(Rejection::NotReplaceable(empty.claim));
    }
    // That node could neither stage the data nor confirm that its pods have stopped writing.
    if world.nodes.get("", node).is_some_and(|node| !plan_core::nodes::is_ready(node)) {
        let advice = placement::recreation_advice(world, &namespace, claim_name);
        return Err(Rejection::NodeNotReady { claim: empty.claim, node: node.to_owned(), advice });
    }
    if let Some([node, ..]) = placement::trash_left_behind(world, restore, claim_name).as_deref() {
        placement::check_trash_node(world, claim_name, node)?;
    }
    // The data that a takeover holds is valid, but too old to be served if this restore fails.
    let had_data = !is_held || crate::backup::missed::is_held(claim);
    unmanaged_pod(world, &namespace, claim_name)
        .map_or(Ok(RestoredVolume { incomplete: is_held, had_data, ..empty }), |message| {
            Err(Rejection::UnmanagedPod(message))
        })
}

/// Returns a warning for each difference between `original` and the object that a restore creates from it.
pub fn creation_warnings(world: &World, original: &Value, object: &Value) -> Vec<String> {
    let mut warnings = Vec::from_iter(accounts::token_warning(object));
    let subject = id(object);
    if kind(object) == "Service" {
        warnings.extend(addresses::warning(original, &addresses::without_unavailable(world, object)));
    }
    // A PVC from a template has had no PV, and gets the default class if it names none.
    let has_no_class =
        original["spec"]["volumeName"].is_null() && original["spec"]["storageClassName"].is_null();
    let created = selection::world_of([object]);
    if let Some(claim) = created.claims.iter().find(|claim| !has_no_class && !is_provisioned(world, claim)) {
        warnings.push(format!(
            "pvc/{} is not bound to its old PV, and nothing provisions its StorageClass {:?}: restored data gets \
             the default class",
            object.name(),
            class_name(claim).unwrap_or_default()
        ));
    }
    // Controllers add the finalizers of Kubernetes and of custom resources again.
    let finalizers = list(&original["metadata"]["finalizers"]).filter_map(Value::as_str);
    let finalizers = finalizers.filter(|name| adapt::is_built_in(object) && !name.contains("kubernetes.io/"));
    warnings.extend(finalizers.map(|name| format!("{subject} is restored without the finalizer {name}")));
    let is_copy = original.namespace() != object.namespace();
    if is_copy && !adapt::is_built_in(object) && adapt::allows_preemption(world, object.namespace()) {
        warnings.push(format!("the pods of {subject} can preempt other pods: choose a new namespace"));
    }
    warnings
}

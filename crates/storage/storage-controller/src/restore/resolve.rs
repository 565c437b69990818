//! Checks that a restore can succeed before it changes anything, and records its plan in the status.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use planner::World;
use planner::objects::{is_terminating, name};
use planner::stateful_set::{ordinal_of_claim, replicas};
use planner::volume_binder::matching::{class_name, volume_name};
use planner::volume_binder::provisioner::{PROVISIONER, is_provisioned_by_stead};
use serde_json::json;
use storage_plan::restore::{
    ISOLATION_POLICY, Restore, RestorePhase, RestoredVolume, held_by, is_ephemeral_claim, placement,
    unmanaged_pod,
};

use super::adapt::{self, id, kind};
use super::source::{Data, Source};
use super::{Fatal, Job, custom};

impl Job {
    pub(super) async fn resolve(&self, source: &Source) -> Result<()> {
        self.check_is_newest(source).await?;
        let (volumes, mut warnings) =
            plan(&self.cx.informers.world(), &self.restore, source).map_err(Fatal)?;
        let (mut reverted, mut permissions) = (Vec::new(), BTreeSet::new());
        for object in source.objects.iter().filter(|_| self.restore.spec.rehearsal.is_none()) {
            let Some(live) = self.get(object).await? else {
                permissions.insert(("create", self.resource(object)?));
                continue;
            };
            if self.restore.spec.keep_objects || adapt::revert(&live, object).is_none() {
                continue;
            }
            if self.restore.is_copy() {
                bail!(Fatal(format!(
                    "namespace {} already has a different {}: choose another namespace, or add --keep-objects",
                    self.namespace,
                    id(object)
                )));
            }
            permissions.insert(("update", self.resource(object)?));
            reverted.push(id(object));
        }
        for (verb, resource) in permissions {
            self.requester.require(verb, &resource, &self.namespace).await?;
        }
        warnings.extend(self.check_gitops(source).await?);
        let isolated = self.restore.is_copy()
            && !self.restore.spec.no_isolation
            && !is_in_use(&self.cx.informers.world(), &self.namespace);
        let backup = source.backup.as_ref().map(|(backup, _)| backup);
        self.patch_status(json!({"volumes": volumes, "reverted": reverted, "warnings": warnings, "isolated": isolated,
            "backup": backup.map(|backup| &backup.id), "backupTime": backup.map(|backup| Time(backup.started_at))}))
            .await?;
        if self.restore.spec.dry_run {
            return self.finish(None).await;
        }
        self.set_finalizer(true).await?;
        self.prepare_namespace(source).await?;
        self.enter(RestorePhase::Provisioning).await
    }
}

/// Returns the volumes to restore and the warnings, or the reason why the restore is impossible.
fn plan(
    world: &World,
    restore: &Restore,
    source: &Source,
) -> Result<(Vec<RestoredVolume>, Vec<String>), String> {
    let namespace = restore.target_namespace();
    check_concurrency(world, restore, source)?;
    if restore.is_copy() && !restore.spec.no_isolation {
        check_isolation(world, &namespace, source)?;
    }
    let volumes = source.data.iter().map(|(claim, data)| plan_volume(world, restore, claim, data));
    let mut warnings = source.warnings.clone();
    warnings.extend(custom::check(world, &namespace, source, &restore.spec.only)?);
    for set in world.stateful_sets.in_namespace(restore.source_namespace()).filter(|set| replicas(set) > 1) {
        let set_name = name(&set.metadata);
        let claims = world.claims.in_namespace(restore.source_namespace()).map(|claim| name(&claim.metadata));
        let is_member = |claim: &str| ordinal_of_claim(set, claim).is_some();
        let is_whole = source.objects.iter().any(|object| id(object) == format!("statefulset/{set_name}"))
            || claims.filter(|claim| is_member(claim)).all(|claim| source.data.contains_key(claim));
        if let Some(claim) = source.data.keys().find(|claim| !is_whole && is_member(claim)) {
            warnings.push(format!(
                "pvc/{claim} belongs to one of {} replicas and will not be consistent with the others, which can \
                 break replication: select sts/{set_name} to restore all of them",
                replicas(set)
            ));
        }
    }
    Ok((volumes.collect::<Result<_, _>>()?, warnings))
}

fn check_concurrency(world: &World, restore: &Restore, source: &Source) -> Result<(), String> {
    let conflict = world.restores.iter().find(|other| {
        let shares_claim = other.target_namespace() == restore.target_namespace()
            && other.status.volumes.iter().any(|volume| source.data.contains_key(&volume.claim));
        other.is_running()
            && !other.spec.dry_run
            && other.metadata.uid != restore.metadata.uid
            && shares_claim
    });
    conflict.map_or(Ok(()), |other| {
        if ![other.metadata.namespace.as_deref(), Some(storage_plan::backup::SYSTEM_NAMESPACE)]
            .contains(&restore.metadata.namespace.as_deref())
        {
            return Err("a Restore of another namespace is using the same PVCs: wait for it".to_owned());
        }
        Err(format!("restore {} is using the same PVCs: wait for it, or delete it", other.hold_value()))
    })
}

/// Returns whether the isolation policy would disconnect pods that are not part of a copy.
pub(super) fn is_in_use(world: &World, namespace: &str) -> bool {
    world.network_policies.get(namespace, ISOLATION_POLICY).is_none()
        && world.pods.in_namespace(namespace).next().is_some()
}

fn check_isolation(world: &World, namespace: &str, source: &Source) -> Result<(), String> {
    for workload in source.objects.iter().filter(|object| adapt::pod_spec_pointer(kind(object)).is_some()) {
        if let Some(feature) = adapt::host_access(workload).filter(|_| kind(workload) != "CronJob") {
            return Err(format!(
                "{} uses {feature}, so its copy could overwrite the original's data: restore only its PVCs, or add \
                 --no-isolation",
                id(workload)
            ));
        }
        if is_in_use(world, namespace) {
            return Err(format!(
                "namespace {namespace} has pods, which isolating the copy would disconnect: choose a new namespace, \
                 or add --no-isolation"
            ));
        }
    }
    Ok(())
}

/// Returns whether stead or a registered CSI driver provisions the volumes of the PVC's StorageClass.
pub(super) fn is_provisioned(world: &World, claim: &PersistentVolumeClaim) -> bool {
    let class = class_name(claim).and_then(|class| world.storage_classes.get("", class));
    class.is_some_and(|class| class.provisioner == PROVISIONER)
        || storage_plan::backup::csi::provisioning_driver(world, claim).is_some()
}

fn plan_volume(
    world: &World,
    restore: &Restore,
    claim_name: &str,
    data: &Data,
) -> Result<RestoredVolume, String> {
    let namespace = restore.target_namespace();
    let empty =
        RestoredVolume { claim: claim_name.to_owned(), incomplete: true, ..RestoredVolume::default() };
    let claim = match (world.claims.get(&namespace, claim_name), data) {
        (Some(claim), _) => claim,
        (None, Data::Backup { .. }) => return Ok(RestoredVolume { created: true, ..empty }),
        (None, _) => return Err(format!("pvc/{claim_name} no longer exists")),
    };
    if is_terminating(&claim.metadata) || is_ephemeral_claim(claim) {
        return Err(format!(
            "pvc/{claim_name} is being deleted or belongs to a pod: restore it once it is gone"
        ));
    }
    if volume_name(claim).is_none() && is_provisioned(world, claim) {
        return Ok(empty);
    }
    let is_held = held_by(claim).is_some();
    if restore.is_copy() && !is_held {
        return Err(format!(
            "namespace {namespace} already has pvc/{claim_name}: delete it, or choose another namespace"
        ));
    }
    let (volume, node) = placement::locate(world, &namespace, claim_name)?;
    let is_directory = volume.spec.as_ref().is_some_and(|spec| {
        (spec.local.is_some() || spec.host_path.is_some()) && spec.volume_mode.as_deref() != Some("Block")
    });
    let is_writable_csi = planner::csi::source(volume).is_some_and(|source| source.read_only != Some(true));
    if !is_provisioned_by_stead(volume) && !is_directory && !is_writable_csi {
        return Err(format!(
            "stead cannot replace the data in the PV of pvc/{claim_name}: use --to-namespace"
        ));
    }
    if world.nodes.get("", node).is_some_and(|node| !planner::nodes::is_ready(node)) {
        return Err(format!(
            "pvc/{claim_name} is on node {node}, which is not Ready: start the node, or scale the workload to 0, \
             delete the PVC and restore again"
        ));
    }
    unmanaged_pod(world, &namespace, claim_name)
        .map_or(Ok(RestoredVolume { incomplete: is_held, had_data: !is_held, ..empty }), Err)
}

//! Plans a disaster recovery: turns the objects of a backup into those of a new cluster.
//!
//! The volumes of the first machine are restored before it starts. Every other node gets a BackupMaintenance that fills
//! its volumes once it has joined, and that holds their PVCs until then.

pub mod assembly;
pub mod choice;
mod csi;
mod host_data;
mod nodes;
mod outside;
#[cfg(test)]
mod tests;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt;
use apimachinery::value::text;
use jiff::Timestamp;
pub use plan_core::nodes::is_awaited;
use plan_core::recovery::{self, Purpose};
use plan_core::relocation::Relocation;
use plan_core::snapshots::MANAGED_BY;
use plan_core::storage::provisioner::{BACKING, HOSTNAME_LABEL, PROVISIONED_BY, PROVISIONER};
use plan_core::storage::{BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE};
use serde_json::{Value, json};
use stead_api::change::{ChangePlan, Hazard};

use super::gaps::{Gap, GapKind};
use super::maintenance::RecoverSpec;
use super::{API_VERSION, SYSTEM_NAMESPACE};
use crate::copies::Version;
use crate::placement;
use crate::restore::HOLD;
pub use host_data::HostVolume;
pub use nodes::NodeChoice;
pub use outside::resumption;

/// The annotation of a BackupRepository that exists only until all nodes are restored. One is needed if the backup was
/// read from a location that the cluster does not know.
pub const TEMPORARY_ANNOTATION: &str = "stead.dev/only-for-recovery";

/// A backup and the new cluster's parameters.
#[derive(Clone, Debug, Default)]
pub struct Recovery {
    /// The ID of the backup.
    pub backup: String,
    /// The IDs of the other backups from which volumes come, by the names of the volumes.
    pub sources: BTreeMap<String, String>,
    /// The node that wrote the backup.
    pub leader: String,
    /// Whether the backup is from a release that read only the leader's volumes.
    pub is_single_node: bool,
    /// The volumes in the backup, with their new data paths.
    pub volumes: BTreeMap<String, String>,
    /// The versions of those volumes.
    pub versions: BTreeMap<String, Version>,
    /// The time of the recovery.
    pub now: Timestamp,
    /// The data that the backup lacks.
    pub gaps: Vec<Gap>,
    /// The name of the BackupRepository from which other nodes are restored.
    pub repository: String,
    /// The ID of the new cluster.
    pub cluster: String,
    /// The nodes of the new cluster.
    pub nodes: NodeChoice,
    /// The purpose of the new cluster.
    pub purpose: Purpose,
}

/// The new cluster, and the changes to report.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// All objects.
    pub objects: Vec<Value>,
    /// The volumes to restore on the first machine.
    pub local_volumes: Vec<String>,
    /// The nodes that have yet to join, with their volumes.
    pub awaited_nodes: BTreeMap<String, Vec<String>>,
    /// The new names of the nodes that were servers.
    pub servers: BTreeSet<String>,
    /// The old nodes that were merged into another.
    pub merged_nodes: Vec<String>,
    /// The `local`, `hostPath` and CSI PVs that stead now manages.
    pub adopted_volumes: Vec<String>,
    /// The workloads whose scheduling constraints were adapted.
    pub adapted_workloads: Vec<String>,
    /// The flags of the floating addresses that were removed.
    pub floating_addresses: Vec<String>,
}

impl Recovery {
    /// Returns the new cluster.
    ///
    /// # Errors
    ///
    /// Returns a message if the choice of nodes does not fit the backup.
    pub fn plan(&self, mut objects: Vec<Value>) -> Result<Recovered, String> {
        host_data::record_paths(&mut objects, &self.volumes);
        csi::localize(&mut objects, &self.volumes);
        host_data::mark_unrestored(&mut objects);
        // A witness has nothing to restore, and belongs to the old control plane.
        objects.retain(|object| {
            !is_core(object, "Node") || object.annotation(plan_core::nodes::WITNESS).is_none()
        });
        let homes = volume_nodes(&objects);
        let (own, names) = nodes::new_names(self, &objects, &homes)?;
        let mut result = Recovered::default();
        nodes::rebuild(&mut objects, &own, &names, &mut result);
        let local = &self.nodes.local;
        let target = |volume: &str| homes.get(volume).and_then(|node| names.get(node)).unwrap_or(local);
        for volume in self.volumes.keys() {
            result
                .awaited_nodes
                .get_mut(target(volume))
                .unwrap_or(&mut result.local_volumes)
                .push(volume.clone());
        }
        self.release_excluded(&mut objects);
        objects.retain(|object| !is_obsolete_operation(object));

        // PVCs without data stay bound, so that their pods wait. A StatefulSet would replace them with empty ones.
        let missing = self.gaps.iter().map(|gap| gap.volume.clone()).collect();
        let mut objects =
            Relocation { nodes: &names, volumes: &self.volumes, missing: &missing }.apply(objects);
        for object in &mut objects {
            let name = object.name().to_owned();
            placement::clear_unsettled(object);
            let volume = text(&object["spec"]["volumeName"]).to_owned();
            match (text(&object["apiVersion"]), text(&object["kind"])) {
                ("v1", "Namespace") if name == SYSTEM_NAMESPACE => {
                    object["metadata"]["uid"] = json!(self.cluster);
                    remove(object, "/metadata/annotations", &[recovery::ANNOTATION]);
                    if let Some(value) = self.purpose.value() {
                        object["metadata"]["annotations"][recovery::ANNOTATION] = value.into();
                    }
                    result.floating_addresses = take_floating_addresses(object);
                }
                ("v1", "PersistentVolume") if self.volumes.contains_key(&name) && !is_managed(object) => {
                    adopt(object, target(&name));
                    result.adopted_volumes.push(name);
                }
                ("v1", "PersistentVolumeClaim")
                    if self.volumes.contains_key(&volume) && target(&volume) != local =>
                {
                    let holder = format!("{SYSTEM_NAMESPACE}/{}", run_name(target(&volume)));
                    object["metadata"]["annotations"][HOLD] = holder.into();
                }
                (API_VERSION, "BackupRepository") => {
                    if let Some(node) = names.get(text(&object["spec"]["node"])) {
                        object["spec"]["node"] = json!(node);
                    }
                }
                _ => result.adapted_workloads.extend(workloads::adapt(
                    object,
                    &names,
                    !result.merged_nodes.is_empty(),
                )),
            }
            self.update_system_owner(object);
            outside::prepare(object, self.purpose, &self.backup);
        }
        self.mark_volumes(&mut objects, &result);
        objects.extend(result.awaited_nodes.iter().map(|(node, volumes)| self.run(node, volumes)));
        Ok(Recovered { objects, ..result })
    }

    /// Points the owner references to the system namespace at its new uid.
    fn update_system_owner(&self, object: &mut Value) {
        let owners = object.pointer_mut("/metadata/ownerReferences").and_then(Value::as_array_mut);
        let system = owners
            .into_iter()
            .flatten()
            .filter(|owner| is_core(owner, "Namespace") && owner["name"] == SYSTEM_NAMESPACE);
        system.for_each(|owner| owner["uid"] = json!(self.cluster));
    }

    /// Records each volume's backup on its PV. If other nodes may return, no pod starts before they have reported their
    /// copies.
    fn mark_volumes(&self, objects: &mut [Value], result: &Recovered) {
        let has_others = objects.iter().filter(|object| is_core(object, "Node")).count() > 1;
        let compares = !result.awaited_nodes.is_empty() || (has_others && self.nodes.keep);
        objects.iter_mut().filter(|object| compares && is_core(object, "Pod")).for_each(workloads::gate);
        for volume in
            objects.iter_mut().filter(|object| is_core(object, "PersistentVolume") && is_managed(object))
        {
            let is_local = result.local_volumes.iter().any(|name| name == volume.name());
            let recovered = placement::Recovered {
                backup: self.versions.get(volume.name()).cloned().unwrap_or_default(),
                at: self.now,
                restored_on: is_local.then(|| self.nodes.local.clone()),
                ..placement::Recovered::default()
            };
            let claim = &volume["spec"]["claimRef"];
            let claim = format!("{}/{}", text(&claim["namespace"]), text(&claim["name"]));
            if self.gaps.iter().any(|gap| gap.is_path_of(&claim)) {
                let backup = json!(recovered.backup).to_string();
                volume["metadata"]["annotations"][placement::RESTORED_WITHOUT_PATHS] = backup.into();
            }
            placement::mark_recovered(volume, recovered, compares);
        }
    }

    fn run(&self, node: &str, volumes: &[String]) -> Value {
        let mut sources = self.sources.clone();
        sources.retain(|volume, _| volumes.contains(volume));
        let recover = RecoverSpec {
            backup: self.backup.clone(),
            sources,
            node: node.to_owned(),
            volumes: volumes.to_vec(),
        };
        json!({
            "apiVersion": API_VERSION, "kind": "BackupMaintenance",
            "metadata": {"name": run_name(node), "namespace": SYSTEM_NAMESPACE},
            "spec": {"repository": self.repository, "recover": recover},
        })
    }

    /// Drops the provisioned volumes that were excluded from the backup, so that their PVCs get empty ones.
    fn release_excluded(&self, objects: &mut Vec<Value>) {
        let is_excluded = |object: &mut Value| {
            let is_skipped = |gap: &Gap| gap.kind == GapKind::Skipped && gap.volume == object.name();
            is_core(object, "PersistentVolume") && is_managed(object) && self.gaps.iter().any(is_skipped)
        };
        let dropped: BTreeSet<String> =
            objects.extract_if(.., is_excluded).map(|volume| volume.name().to_owned()).collect();
        for claim in objects.iter_mut().filter(|object| is_core(object, "PersistentVolumeClaim")) {
            if dropped.contains(text(&claim["spec"]["volumeName"])) {
                remove(claim, "/spec", &["volumeName", "dataSource", "dataSourceRef"]);
                remove(claim, "/metadata/annotations", &[BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE]);
                claim["status"] = json!({"phase": "Pending"});
            }
        }
    }
}

/// Returns the hazards of a recovery: the `surviving` directories and the `damaged` backups may have newer data than it
/// restores. It replaces nothing, so it has no effects to confirm.
pub fn change_plan(surviving: &[HostVolume], damaged: &[String]) -> ChangePlan {
    let mut hazards = Vec::from_iter(HostVolume::hazard(surviving));
    if !damaged.is_empty() {
        let message = format!("the newest data of some volumes is damaged in {}", damaged.join(", "));
        let hazard = Hazard::new("DamagedBackup", message);
        hazards.push(hazard.with_choice(&["--skip-damaged"], "takes those volumes from older backups"));
    }
    ChangePlan { hazards, ..ChangePlan::default() }
}

/// Removes the addresses that the original cluster may still announce, and returns them as flags.
fn take_floating_addresses(namespace: &mut Value) -> Vec<String> {
    let take = |flag: &str| {
        let annotations = namespace.pointer_mut("/metadata/annotations")?.as_object_mut()?;
        let values = ["", "-v6"].map(|family| annotations.remove(&format!("stead.dev/{flag}{family}")));
        let values: Vec<&str> = values.iter().flatten().filter_map(Value::as_str).collect();
        (!values.is_empty()).then(|| format!("--{flag}={}", values.join(",")))
    };
    ["api-address", "load-balancer-range"].into_iter().filter_map(take).collect()
}

fn run_name(node: &str) -> String {
    format!("recover-{node}")
}

/// Returns the old node of each volume and snapshot.
fn volume_nodes(objects: &[Value]) -> BTreeMap<String, String> {
    let entry = |object: &Value| {
        let (volume, node) = match text(&object["kind"]) {
            "VolumeSnapshotContent" => {
                (text(&object["status"]["snapshotHandle"]), &object["metadata"]["labels"][MANAGED_BY])
            }
            "PersistentVolume" => {
                let mut requirements = plan_core::relocation::affinity_requirements(object);
                let host =
                    requirements.find(|each| each["key"] == HOSTNAME_LABEL && each["operator"] == "In")?;
                (object.name(), &host["values"][0])
            }
            _ => return None,
        };
        Some((volume.to_owned(), node.as_str()?.to_owned()))
    };
    objects.iter().filter_map(entry).collect()
}

/// Turns a `local` PV into a provisioned one. Its old path may be missing here, hold the original's data, or be the
/// same on several merged nodes.
fn adopt(volume: &mut Value, node: &str) {
    volume["metadata"]["annotations"][PROVISIONED_BY] = PROVISIONER.into();
    if volume["spec"]["volumeMode"] == "Block" {
        volume["metadata"]["annotations"][BACKING] = "image".into();
    }
    remove(volume, "/spec/local", &["fsType"]);
    // stead never deleted this volume's data, whatever its policy was.
    volume["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into();
    let host = json!({"key": HOSTNAME_LABEL, "operator": "In", "values": [node]});
    volume["spec"]["nodeAffinity"] =
        json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}});
}

/// Returns whether an operation belongs to the old cluster. Finished ones stay, or a GitOps tool would repeat them.
fn is_obsolete_operation(object: &Value) -> bool {
    let is_finished = matches!(text(&object["status"]["phase"]), "Completed" | "Partial" | "Failed");
    object["apiVersion"] == API_VERSION
        && matches!(
            text(&object["kind"]),
            "Backup" | "BackupMaintenance" | "Restore" | "StandbyCopy" | "VolumeMove"
        )
        && (!is_finished
            || object["spec"]["recover"].is_object()
            || object["metadata"]["finalizers"][0].is_string())
}

fn is_managed(volume: &Value) -> bool {
    volume.annotation(PROVISIONED_BY) == Some(PROVISIONER)
}

fn is_core(object: &Value, kind: &str) -> bool {
    object["apiVersion"] == "v1" && object["kind"] == kind
}

fn remove(object: &mut Value, pointer: &str, keys: &[&str]) {
    if let Some(map) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        map.retain(|key, _| !keys.contains(&key.as_str()));
    }
}

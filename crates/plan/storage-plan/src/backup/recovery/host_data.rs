//! The data in directories of the hosts, which may have survived the disaster, or be in no backup.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::annotations::FORMER_PATH;
use apimachinery::meta::ObjectExt;
use apimachinery::value::text;
use plan_core::host_path::{DATA_NODE, UNRESTORED};
use plan_core::inventory::{self, Storage};
use serde_json::Value;
use stead_api::change::Hazard;

use super::{csi, is_core, is_managed, volume_nodes};
use crate::backup::EXCLUDE_ANNOTATION;
use crate::restore::selection::world_of;

/// A bound `local` or `hostPath` PV that stead did not provision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostVolume {
    /// The name of the PV.
    pub name: String,
    /// Its path.
    pub path: String,
    /// Its node in the original cluster; empty if unknown.
    pub node: String,
}

impl HostVolume {
    /// Returns those among the objects of a backup.
    pub fn all(objects: &[Value]) -> Vec<Self> {
        let (homes, consumers) = (volume_nodes(objects), csi::consumer_nodes(objects));
        let describe = |volume: &Value| {
            let spec = &volume["spec"];
            let path = spec["local"]["path"].as_str().or(spec["hostPath"]["path"].as_str())?;
            let node = homes.get(volume.name()).cloned().or_else(|| csi::data_node(volume, &consumers));
            Some(Self {
                name: volume.name().to_owned(),
                path: path.to_owned(),
                node: node.unwrap_or_default(),
            })
        };
        let volumes =
            objects.iter().filter(|object| is_core(object, "PersistentVolume") && !is_managed(object));
        volumes.filter(|volume| volume["spec"]["claimRef"].is_object()).filter_map(describe).collect()
    }

    /// Returns the hazard of restoring volumes whose directories may have later writes than the backup.
    pub(super) fn hazard(surviving: &[Self]) -> Option<Hazard> {
        let describe =
            |volume: &Self| format!("pv/{} ({} on node {})", volume.name, volume.path, volume.node);
        let names = Vec::from_iter(surviving.iter().map(describe)).join(", ");
        let message =
            format!("the data of these PVs may have survived, and be newer than the backup: {names}");
        let hazard = Hazard::new("SurvivingHostData", message)
            .with_choice(&["--host-volumes=keep"], "pods use those directories")
            .with_choice(
                &["--host-volumes=restore"],
                "pods use the backup's data, and the directories stay as they are",
            );
        (!surviving.is_empty()).then_some(hazard)
    }
}

/// Records the paths of the PVs whose data moves into the data directory, so that their manifests still apply.
pub(super) fn record_paths(objects: &mut [Value], restored: &BTreeMap<String, String>) {
    let volumes = HostVolume::all(objects);
    for object in objects.iter_mut().filter(|object| is_core(object, "PersistentVolume")) {
        let found = volumes.iter().find(|volume| volume.name == object.name());
        if let Some(volume) = found.filter(|volume| restored.contains_key(&volume.name)) {
            object["metadata"]["annotations"][FORMER_PATH] = volume.path.as_str().into();
        }
    }
}

/// Marks the `hostPath` data that is not restored, so that its pods wait for it. The restored PVs have no `hostPath`.
pub(super) fn mark_unrestored(objects: &mut [Value]) {
    let mut inline = BTreeMap::<String, BTreeSet<String>>::new();
    for (owner, paths) in inventory::survey(&world_of(&*objects)) {
        for path in paths {
            if let Storage::HostPath(source) = path.storage {
                inline.entry(owner.namespace.clone()).or_default().insert(source);
            }
        }
    }
    let is_excluded = |object: &Value| object.annotation(EXCLUDE_ANNOTATION) == Some("true");
    let claims =
        objects.iter().filter(|object| is_core(object, "PersistentVolumeClaim") && !is_excluded(object));
    let needed: BTreeSet<String> =
        claims.map(|claim| text(&claim["spec"]["volumeName"]).to_owned()).collect();
    for object in objects {
        if is_core(object, "Namespace")
            && let Some(paths) = inline.remove(object.name())
        {
            object["metadata"]["annotations"][UNRESTORED] = Vec::from_iter(paths).join("\n").into();
        } else if is_core(object, "PersistentVolume") && object["spec"]["hostPath"].is_object() {
            if needed.contains(object.name()) && !is_excluded(object) {
                object["metadata"]["annotations"][DATA_NODE] = "".into();
            } else {
                super::remove(object, "/metadata/annotations", &[DATA_NODE]);
            }
        }
    }
}

//! The snapshot controller: creates a VolumeSnapshotContent for each VolumeSnapshot and copies its status back
//! (`kubernetes-csi/external-snapshotter`, `pkg/common-controller`). The node ([`plan_core::snapshots::work`]) or a CSI
//! driver's sidecar creates and deletes the data.
//!
//! A namespaced key is a VolumeSnapshot and the PVC of the same name, which is protected while it is a data source.
//! Other keys are VolumeSnapshotContents.

mod content;
mod creation;
mod csi;
mod deletion;
mod protection;

use std::sync::Arc;

use jiff::Timestamp;
use plan_core::objects::{name, namespace};
use plan_core::snapshots::{content_name, is_ready};
use plan_core::storage::{self, Source};
use plan_core::{Key, KindName, Object, Plan, Planner, World};

pub use protection::FINALIZERS;

/// The annotation that marks the default VolumeSnapshotClass.
const DEFAULT_CLASS: &str = "snapshot.storage.kubernetes.io/is-default-class";

/// The snapshot controller.
pub struct SnapshotController;

impl Planner for SnapshotController {
    fn name(&self) -> &'static str {
        "snapshot-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:snapshot-controller"
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[
            ("snapshot.storage.k8s.io/v1", "VolumeSnapshot"),
            ("snapshot.storage.k8s.io/v1", "VolumeSnapshotContent"),
            ("snapshot.storage.k8s.io/v1", "VolumeSnapshotClass"),
        ]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::VolumeSnapshot(snapshot) => {
                let ns = namespace(&snapshot.metadata);
                let claim = snapshot.spec.source.persistent_volume_claim_name.as_deref();
                let mut keys =
                    vec![Key::from_meta(&snapshot.metadata), Key::new("", &content_name(snapshot))];
                keys.extend(claim.map(|claim| Key::new(ns, claim)));
                keys
            }
            Object::VolumeSnapshotContent(content) => {
                let snapshot = &content.spec.volume_snapshot_ref;
                let or_empty = |field: &Option<String>| field.clone().unwrap_or_default();
                vec![
                    Key::from_meta(&content.metadata),
                    Key::new(&or_empty(&snapshot.namespace), &or_empty(&snapshot.name)),
                ]
            }
            Object::VolumeSnapshotClass(_) | Object::PersistentVolume(_) | Object::VolumeMove(_) => {
                let unready = world.snapshots.unsettled().filter(|snapshot| !is_ready(snapshot));
                unready.map(|snapshot| Key::from_meta(&snapshot.metadata)).collect()
            }
            Object::PersistentVolumeClaim(claim) => {
                let ns = namespace(&claim.metadata);
                let claim_name = name(&claim.metadata);
                let waiting = world.snapshots.of_claim(ns, claim_name).filter(|snapshot| !is_ready(snapshot));
                let mut keys = vec![Key::from_meta(&claim.metadata)];
                keys.extend(waiting.map(|snapshot| Key::from_meta(&snapshot.metadata)));
                if let Some(Source::Snapshot(name) | Source::Claim(name)) = storage::data_source(claim) {
                    keys.push(Key::new(ns, name));
                }
                keys
            }
            Object::Node(node) if world.nodes.get("", name(&node.metadata)).is_none() => {
                let stranded = world
                    .snapshot_contents
                    .iter()
                    .filter(|each| content::removed_node(world, each).is_some());
                stranded
                    .flat_map(|content| self.keys(world, &Object::VolumeSnapshotContent(Arc::clone(content))))
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, _now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        if key.namespace.is_empty() {
            if let Some(object) = world.snapshot_contents.get("", &key.name) {
                content::do_plan_content(world, object, &mut plan);
            }
            return plan;
        }
        if let Some(object) = world.snapshots.get(&key.namespace, &key.name) {
            if plan_core::objects::is_terminating(&object.metadata) {
                deletion::do_plan_deletion(world, object, &mut plan);
            } else {
                creation::do_plan_snapshot(world, object, &mut plan);
            }
        }
        if let Some(object) = world.claims.get(&key.namespace, &key.name) {
            protection::do_plan_source(world, object, &mut plan);
        }
        plan
    }
}

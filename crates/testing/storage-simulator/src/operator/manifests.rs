//! The objects that the user applies.

use std::path::Path;

use apimachinery::annotations::{PROMOTE, WHEN_NODE_LOST};
use plan_core::storage::SELECTED_NODE;
use plan_core::storage::provisioner::PROVISIONER;
use serde_json::{Value, json};
use storage_plan::backup::{API_VERSION, SYSTEM_NAMESPACE};
use storage_plan::group;

use crate::repository::PASSWORD;
use crate::script::{SERVER, Set};

/// Returns the repository, and the StorageClasses with and without standby copies.
pub(super) fn cluster(repository: &Path) -> [Value; 4] {
    let class = |set: Set, parameters: Value| {
        json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": set.name()},
            "provisioner": PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer", "parameters": parameters})
    };
    [
        class(Set::Db, json!({"standbyCopies": "1", "standbyInterval": "30s"})),
        class(Set::Queue, json!({})),
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "backups", "namespace": SYSTEM_NAMESPACE},
            "stringData": {"password": PASSWORD}}),
        json!({"apiVersion": API_VERSION, "kind": "BackupRepository", "metadata": {"name": "backups"},
            "spec": {"url": repository, "node": SERVER, "secretName": "backups"}}),
    ]
}

/// Returns a StatefulSet, preceded by its PVCs on `node`.
pub(super) fn workload(set: Set, node: &str) -> Vec<Value> {
    let (name, mut objects, mut templates, mut mounts) = (set.name(), Vec::new(), Vec::new(), Vec::new());
    let class = if set.has_standby() { Set::Db } else { Set::Queue };
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": class.name(),
        "resources": {"requests": {"storage": "1Mi"}}});
    for claim in set.claims() {
        let template = claim.split('-').next().unwrap_or_default();
        templates.push(json!({"metadata": {"name": template}, "spec": spec}));
        mounts.push(json!({"name": template, "mountPath": format!("/{template}")}));
        objects.push(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": spec,
            "metadata": {"name": claim, "namespace": "default", "annotations": {SELECTED_NODE: node}}}));
    }
    let annotations = if set.has_standby() { json!({WHEN_NODE_LOST: PROMOTE}) } else { json!({}) };
    let labels = if Set::GROUP.contains(&set) { json!({group::LABEL: "shop"}) } else { json!({}) };
    let pod = json!({"automountServiceAccountToken": false,
        "containers": [{"name": name, "image": name, "volumeMounts": mounts}]});
    objects.push(json!({"apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": {"name": name, "namespace": "default", "annotations": annotations, "labels": labels},
        "spec": {"selector": {"matchLabels": {"app": name}}, "volumeClaimTemplates": templates,
            "template": {"metadata": {"labels": {"app": name}}, "spec": pod}}}));
    objects
}

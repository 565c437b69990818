//! Turns the CSI and `hostPath` volumes of a backup into local ones. Their storage may be lost, newer than the backup,
//! or still in use by the original cluster.

use std::collections::BTreeMap;

use apimachinery::meta::ObjectExt;
use apimachinery::value::text;
use plan_core::host_path::DATA_NODE;
use serde_json::{Value, json};

use super::{HOSTNAME_LABEL, is_core, remove};

/// Converts such PVs among `volumes` (names and new paths) to `local` PVs on the nodes of their pods.
pub(super) fn localize(objects: &mut Vec<Value>, volumes: &BTreeMap<String, String>) {
    // A driver would detach the original cluster's volumes.
    objects.retain(|object| {
        object["apiVersion"] != "storage.k8s.io/v1"
            || !matches!(text(&object["kind"]), "VolumeAttachment" | "CSINode" | "CSIStorageCapacity")
    });
    let nodes = consumer_nodes(objects);
    let is_unplaced =
        |volume: &Value| volume["spec"]["csi"].is_object() || volume["spec"]["hostPath"].is_object();
    for volume in
        objects.iter_mut().filter(|object| is_core(object, "PersistentVolume") && is_unplaced(object))
    {
        let Some(path) = volumes.get(volume.name()) else { continue };
        let node = data_node(volume, &nodes);
        remove(volume, "/metadata/annotations", &[DATA_NODE]);
        remove(
            volume,
            "/spec",
            &["csi", "hostPath", "mountOptions", "nodeAffinity", "volumeAttributesClassName"],
        );
        volume["spec"]["local"] = json!({"path": path});
        // The driver's sidecars would never remove their finalizers.
        volume["metadata"]["finalizers"] = json!(["kubernetes.io/pv-protection"]);
        if let Some(node) = node {
            let host = json!({"key": HOSTNAME_LABEL, "operator": "In", "values": [node]});
            volume["spec"]["nodeAffinity"] =
                json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}});
        }
    }
}

/// Returns the node on which pods have used a PV.
pub(super) fn data_node(volume: &Value, consumers: &BTreeMap<[String; 2], String>) -> Option<String> {
    let claim = ["namespace", "name"].map(|field| text(&volume["spec"]["claimRef"][field]).to_owned());
    let recorded = volume.annotation(DATA_NODE).filter(|node| !node.is_empty());
    recorded.map(str::to_owned).or_else(|| consumers.get(&claim).cloned())
}

/// Returns the node of a pod for each PVC in use, by namespace and name.
pub(super) fn consumer_nodes(objects: &[Value]) -> BTreeMap<[String; 2], String> {
    let mut nodes = BTreeMap::new();
    for pod in objects.iter().filter(|object| is_core(object, "Pod")) {
        let Some(node) = pod["spec"]["nodeName"].as_str() else { continue };
        for volume in pod["spec"]["volumes"].as_array().into_iter().flatten() {
            let claim = match volume["persistentVolumeClaim"]["claimName"].as_str() {
                Some(claim) => claim.to_owned(),
                None if volume["ephemeral"].is_object() => {
                    format!("{}-{}", pod.name(), text(&volume["name"]))
                }
                None => continue,
            };
            nodes.insert([pod.namespace().to_owned(), claim], node.to_owned());
        }
    }
    nodes
}

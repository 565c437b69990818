//! Objects without what was true of their old place alone.

use std::collections::BTreeSet;

use apimachinery::annotations::{LAST_APPLIED, PREFIX, STATEFUL_SET_ANNOTATIONS};
use apimachinery::meta::ObjectExt;
use serde_json::{Map, Value};

/// Annotations that parts of a cluster have made for themselves.
const OF_A_CLUSTER: [&str; 8] = [
    PREFIX,
    LAST_APPLIED,
    "deployment.kubernetes.io/",
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/",
    "autoscaling.alpha.kubernetes.io/",
    "control-plane.alpha.kubernetes.io/",
];

fn is_kept(annotation: &str) -> bool {
    STATEFUL_SET_ANNOTATIONS.contains(&annotation)
        || !OF_A_CLUSTER.iter().any(|of| annotation.starts_with(of))
}

/// The object for the namespace of a new place, in which services have `taken` these ports of nodes.
pub fn cleaned(object: &Value, namespace: &str, taken: &BTreeSet<i64>) -> Value {
    let mut clean = object.clone();
    let old = object.namespace();
    let annotations = object.meta_map("annotations").cloned().unwrap_or_default();
    let kept = annotations.into_iter().filter(|(key, _)| is_kept(key));
    let mut meta = Map::new();
    meta.insert("name".to_owned(), object.name().into());
    meta.insert("namespace".to_owned(), namespace.into());
    if let Some(labels) = object.meta_map("labels").filter(|labels| !labels.is_empty()) {
        meta.insert("labels".to_owned(), labels.clone().into());
    }
    let annotations: Map<String, Value> = kept.collect();
    if !annotations.is_empty() {
        meta.insert("annotations".to_owned(), annotations.into());
    }
    *clean.meta_mut() = meta;
    if let Some(fields) = clean.as_object_mut() {
        fields.remove("status");
    }
    match object["kind"].as_str().unwrap_or_default() {
        "Service" => service(&mut clean["spec"], taken),
        "ServiceAccount" => _ = clean.as_object_mut().and_then(|fields| fields.remove("secrets")),
        "RoleBinding" => {
            for subject in clean["subjects"].as_array_mut().into_iter().flatten() {
                if subject["namespace"] == old {
                    subject["namespace"] = namespace.into();
                }
            }
        }
        _ => {}
    }
    clean
}

/// Addresses are given by each cluster itself.
fn service(spec: &mut Value, taken: &BTreeSet<i64>) {
    let is_headless = spec["clusterIP"] == "None";
    let Some(fields) = spec.as_object_mut() else { return };
    for field in ["clusterIPs", "ipFamilies", "ipFamilyPolicy", "healthCheckNodePort"] {
        fields.remove(field);
    }
    if !is_headless {
        fields.remove("clusterIP");
    }
    for port in fields.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten() {
        if port["nodePort"].as_i64().is_none_or(|port| taken.contains(&port)) {
            port.as_object_mut().and_then(|port| port.remove("nodePort"));
        }
    }
}

/// Whether all that `wanted` says is true of `there`, which may say more: clusters fill in what is left out.
pub fn is_within(wanted: &Value, there: &Value) -> bool {
    match (wanted, there) {
        (Value::Object(wanted), Value::Object(there)) => {
            wanted.iter().all(|(key, value)| there.get(key).is_some_and(|there| is_within(value, there)))
        }
        (Value::Array(wanted), Value::Array(there)) => {
            wanted.len() == there.len()
                && wanted.iter().zip(there).all(|(wanted, there)| is_within(wanted, there))
        }
        _ => wanted == there,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_belongs_to_the_old_place_stays_there() {
        let service = json!({"apiVersion": "v1", "kind": "Service",
            "metadata": {"name": "db", "namespace": "old", "uid": "u", "resourceVersion": "7",
                "creationTimestamp": "x", "managedFields": [], "ownerReferences": [{}], "finalizers": ["f"],
                "labels": {"app": "db"},
                "annotations": {LAST_APPLIED: "{}", "stead.dev/move": "{}", "own": "kept"}},
            "spec": {"clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"], "ipFamilies": ["IPv4"], "type": "NodePort",
                "ports": [{"port": 1, "nodePort": 30001}, {"port": 2, "nodePort": 30002}]},
            "status": {"loadBalancer": {}}});
        assert_eq!(
            cleaned(&service, "new", &BTreeSet::from([30002])),
            json!({"apiVersion": "v1", "kind": "Service",
                "metadata": {"name": "db", "namespace": "new", "labels": {"app": "db"}, "annotations": {"own": "kept"}},
                "spec": {"type": "NodePort", "ports": [{"port": 1, "nodePort": 30001}, {"port": 2}]}})
        );
        let headless = json!({"kind": "Service", "metadata": {"name": "db"}, "spec": {"clusterIP": "None"}});
        assert_eq!(cleaned(&headless, "new", &BTreeSet::new())["spec"], json!({"clusterIP": "None"}));
        let binding = json!({"kind": "RoleBinding", "metadata": {"name": "b", "namespace": "old"},
            "subjects": [{"namespace": "old"}, {"namespace": "third"}]});
        assert_eq!(
            cleaned(&binding, "new", &BTreeSet::new())["subjects"],
            json!([{"namespace": "new"}, {"namespace": "third"}])
        );
    }

    #[test]
    fn what_a_cluster_has_filled_in_is_no_difference() {
        let (wanted, there) = (json!({"a": [{"b": 1}]}), json!({"a": [{"b": 1, "c": 2}], "d": 3}));
        assert!(is_within(&wanted, &there) && !is_within(&there, &wanted));
        assert!(!is_within(&wanted, &json!({"a": [{"b": 2}]})));
    }
}

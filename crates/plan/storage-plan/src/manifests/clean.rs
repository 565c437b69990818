//! Strips fields that are specific to the source cluster from objects.

use std::collections::BTreeSet;

use apimachinery::annotations::{
    LAST_APPLIED, PREFIX, STATEFUL_SET_ANNOTATIONS, STATEFUL_SET_GENERATED, STATEFUL_SET_STATE,
};
use apimachinery::meta::ObjectExt;
use registry::ingress::{ACME_ANNOTATION, ISSUED_ANNOTATION};
use registry::serving_cert::{NAMES_ANNOTATION, SECRET_ANNOTATION};
use serde_json::{Map, Value};

use super::{accounts, addresses, list, remove};
use crate::volume_move::returns::RETURN_TO;

/// The options in the Secret of a generated database, which `stead new` needs at the destination.
const TEMPLATE_ANNOTATION: &str = apimachinery::annotations::TEMPLATE;
/// Helm adopts an existing object only if this annotation names the namespace of the release.
const HELM_NAMESPACE: &str = "meta.helm.sh/release-namespace";
/// Prefixes of annotations that cluster components set for their own use.
const CLUSTER_ANNOTATION_PREFIXES: [&str; 9] = [
    PREFIX,
    LAST_APPLIED,
    "deployment.kubernetes.io/",
    "kubernetes.io/service-account.uid",
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/",
    "autoscaling.alpha.kubernetes.io/",
    "control-plane.alpha.kubernetes.io/",
];

fn is_kept(annotation: &str) -> bool {
    STATEFUL_SET_ANNOTATIONS.contains(&annotation)
        || STATEFUL_SET_GENERATED.contains(&annotation)
        || annotation == crate::volume_stop::WHEN_EMPTIED
        || [SECRET_ANNOTATION, NAMES_ANNOTATION, TEMPLATE_ANNOTATION].contains(&annotation)
        || [ACME_ANNOTATION, ISSUED_ANNOTATION].contains(&annotation)
        || !CLUSTER_ANNOTATION_PREFIXES.iter().any(|prefix| annotation.starts_with(prefix))
}

/// Returns the annotations with stead's settings that [`sanitize`] removes.
pub fn removed_settings(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.meta_map("annotations").into_iter().flatten().filter(|(key, _)| {
        let mut state = STATEFUL_SET_STATE.into_iter().chain([
            crate::restore::HOLD,
            crate::placement::kept::ANNOTATION,
            crate::volume_stop::EMPTIED_AT,
            RETURN_TO,
        ]);
        key.starts_with(PREFIX) && !is_kept(key) && !state.any(|state| key.starts_with(state))
    })
}

/// Returns a copy of `object` for `namespace` in the destination. `used_node_ports` lists the node ports already
/// allocated there.
pub fn sanitize(object: &Value, namespace: &str, used_node_ports: &BTreeSet<i64>) -> Value {
    let mut clean = object.clone();
    let source_namespace = object.namespace();
    let annotations = object.meta_map("annotations").cloned().unwrap_or_default();
    let kept = annotations.into_iter().filter(|(key, _)| is_kept(key));
    let mut meta = Map::new();
    meta.insert("name".to_owned(), object.name().into());
    meta.insert("namespace".to_owned(), namespace.into());
    if let Some(labels) = object.meta_map("labels").filter(|labels| !labels.is_empty()) {
        meta.insert("labels".to_owned(), labels.clone().into());
    }
    let mut annotations: Map<String, Value> = kept.collect();
    if object.annotation(HELM_NAMESPACE) == Some(source_namespace) {
        annotations.insert(HELM_NAMESPACE.to_owned(), namespace.into());
    }
    if !annotations.is_empty() {
        meta.insert("annotations".to_owned(), annotations.into());
    }
    *clean.meta_mut() = meta;
    if let Some(fields) = clean.as_object_mut() {
        fields.remove("status");
    }
    match object["kind"].as_str().unwrap_or_default() {
        "Service" => sanitize_service(&mut clean["spec"], used_node_ports),
        "ServiceAccount" => {
            let is_own = |secret: &&Value| {
                !accounts::is_generated(object, secret["name"].as_str().unwrap_or_default())
            };
            clean["secrets"] = list(&object["secrets"]).filter(is_own).cloned().collect();
            if clean["secrets"][0].is_null() {
                remove(&mut clean, &["secrets"]);
            }
        }
        // A token is bound to uids, so the destination issues a new one.
        "Secret" if accounts::of_token(object).is_some() && object["data"].is_object() => {
            remove(&mut clean["data"], &["token", "ca.crt", "namespace"]);
        }
        "RoleBinding" => {
            for subject in clean["subjects"].as_array_mut().into_iter().flatten() {
                if subject["namespace"] == source_namespace {
                    subject["namespace"] = namespace.into();
                }
            }
        }
        _ => {}
    }
    clean
}

/// Removes a Service's IP addresses and conflicting node ports, which each cluster allocates itself.
fn sanitize_service(spec: &mut Value, used_node_ports: &BTreeSet<i64>) {
    remove(spec, &["clusterIPs"]);
    // IPv4 alone is usually a default, which must not override the default of the other cluster.
    if !addresses::has_ipv6(spec) {
        remove(spec, &["ipFamilies"]);
        if spec["ipFamilyPolicy"] != "PreferDualStack" {
            remove(spec, &["ipFamilyPolicy"]);
        }
    }
    if spec["clusterIP"] != "None" {
        remove(spec, &["clusterIP"]);
    }
    addresses::remove_node_ports(spec, used_node_ports);
}

/// Returns whether every field of `desired` matches `actual`. Extra fields are ignored, because clusters apply
/// defaults.
pub fn is_subset(desired: &Value, actual: &Value) -> bool {
    match (desired, actual) {
        (Value::Object(desired), Value::Object(actual)) => {
            desired.iter().all(|(key, value)| actual.get(key).is_some_and(|actual| is_subset(value, actual)))
        }
        (Value::Array(desired), Value::Array(actual)) => {
            desired.len() == actual.len()
                && desired.iter().zip(actual).all(|(desired, actual)| is_subset(desired, actual))
        }
        _ => desired == actual,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn source_specific_fields_are_removed() {
        let service = json!({"apiVersion": "v1", "kind": "Service",
            "metadata": {"name": "db", "namespace": "old", "uid": "u", "resourceVersion": "7",
                "creationTimestamp": "x", "managedFields": [], "ownerReferences": [{}], "finalizers": ["f"],
                "labels": {"app": "db"},
                "annotations": {LAST_APPLIED: "{}", "stead.dev/move": "{}", "own": "kept"}},
            "spec": {"clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"], "ipFamilies": ["IPv4"], "type": "NodePort",
                "ports": [{"port": 1, "nodePort": 30001}, {"port": 2, "nodePort": 30002}]},
            "status": {"loadBalancer": {}}});
        assert_eq!(
            sanitize(&service, "new", &BTreeSet::from([30002])),
            json!({"apiVersion": "v1", "kind": "Service",
                "metadata": {"name": "db", "namespace": "new", "labels": {"app": "db"}, "annotations": {"own": "kept"}},
                "spec": {"type": "NodePort", "ports": [{"port": 1, "nodePort": 30001}, {"port": 2}]}})
        );
        let headless = json!({"kind": "Service", "metadata": {"name": "db"}, "spec": {"clusterIP": "None"}});
        assert_eq!(sanitize(&headless, "new", &BTreeSet::new())["spec"], json!({"clusterIP": "None"}));
        let binding = json!({"kind": "RoleBinding", "metadata": {"name": "b", "namespace": "old"},
            "subjects": [{"namespace": "old"}, {"namespace": "third"}]});
        assert_eq!(
            sanitize(&binding, "new", &BTreeSet::new())["subjects"],
            json!([{"namespace": "new"}, {"namespace": "third"}])
        );
    }

    #[test]
    fn defaulted_fields_are_ignored() {
        let desired = json!({"a": [{"b": 1}]});
        let actual = json!({"a": [{"b": 1, "c": 2}], "d": 3});
        assert!(is_subset(&desired, &actual) && !is_subset(&actual, &desired));
        assert!(!is_subset(&desired, &json!({"a": [{"b": 2}]})));
    }
}

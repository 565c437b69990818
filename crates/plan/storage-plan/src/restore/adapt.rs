//! Adapts the objects of a backup to the namespace that receives them.

use std::collections::BTreeSet;

use apimachinery::annotations::{HIDE_SOCKETS, LAST_APPLIED, LOWEST, NON_PREEMPTING, POD_PRIORITY};
use apimachinery::meta::ObjectExt;
use plan_core::World;
use plan_core::objects::label;
use serde_json::{Value, json};

use super::{EXCLUSIVE_POLICY, ISOLATION_POLICY, REHEARSAL_LABEL, Restore};
use crate::manifests::{clean, items, remove};
pub use crate::manifests::{id, kind};

/// The kind of a PVC.
pub const CLAIM: &str = "PersistentVolumeClaim";
/// The type of the Secrets that hold earlier contents of objects, for an undo.
pub const UNDO_TYPE: &str = "stead.dev/restore-undo";

/// Returns the object's API version.
pub fn api_version(object: &Value) -> &str {
    object["apiVersion"].as_str().unwrap_or_default()
}

/// Returns whether the object is not a custom resource.
pub fn is_built_in(object: &Value) -> bool {
    registry::by_gvk(api_version(object), kind(object)).is_some()
}

/// Returns the pod spec of a pod or workload.
pub fn pod_spec(object: &Value) -> Option<&Value> {
    object.pointer(pod_spec_pointer(kind(object))?)
}

/// Returns the JSON pointer to the pod spec in objects of a kind.
pub fn pod_spec_pointer(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "Pod" => "/spec",
        "CronJob" => "/spec/jobTemplate/spec/template/spec",
        "StatefulSet" | "Deployment" | "DaemonSet" | "ReplicaSet" | "ReplicationController" => {
            "/spec/template/spec"
        }
        _ => return None,
    })
}

/// Returns whether the object is Helm's record of one revision of a release.
pub fn is_helm_revision(object: &Value) -> bool {
    kind(object) == "Secret" && object["type"] == "helm.sh/release.v1"
}

/// Returns the object as it is created in `namespace`, with the original's field managers.
pub fn adapt(original: &Value, namespace: &str) -> Value {
    let mut object = clean::sanitize(original, namespace, &BTreeSet::new());
    let is_copy = original.namespace() != namespace;
    object["metadata"]["managedFields"] = original["metadata"]["managedFields"].clone();
    let applied = original.meta_map("annotations").and_then(|all| all.get_key_value(LAST_APPLIED));
    for (key, value) in clean::removed_settings(original).chain(applied) {
        object["metadata"]["annotations"][key] = value.clone();
    }
    match kind(original) {
        CLAIM => remove(&mut object["spec"], &["volumeName", "selector", "dataSource", "dataSourceRef"]),
        "Pod" => remove(&mut object["spec"], &["nodeName", "ephemeralContainers"]),
        "Service" if !is_copy && original["spec"]["clusterIP"].is_string() => {
            object["spec"]["clusterIP"] = original["spec"]["clusterIP"].clone();
            if original["spec"]["clusterIPs"][1].is_string() {
                object["spec"]["clusterIPs"] = original["spec"]["clusterIPs"].clone();
            }
        }
        _ => {}
    }
    if is_copy {
        detach(&mut object);
    }
    object
}

/// Keeps an object of a copy from doing the original's work, and from receiving its external traffic.
pub fn detach(object: &mut Value) {
    match kind(object) {
        "CronJob" => object["spec"]["suspend"] = true.into(),
        "Service" => unpublish(&mut object["spec"]),
        _ => {}
    }
    if let Some(pod) = pod_spec_pointer(kind(object)).and_then(|spec| object.pointer_mut(spec)) {
        for containers in ["initContainers", "containers"] {
            let ports = items(pod, containers).flat_map(|container| items(container, "ports"));
            ports.for_each(|port| remove(port, &["hostPort", "hostIP"]));
        }
    }
}

/// Returns whether a namespace exists without the label that a new one gets for a copy.
pub(super) fn allows_preemption(world: &World, namespace: &str) -> bool {
    let found = world.namespaces.get("", namespace);
    found.is_some_and(|found| !matches!(label(&found.metadata, POD_PRIORITY), Some(LOWEST | NON_PREEMPTING)))
}

/// Keeps the pods of a copy from preempting others. A label on an existing namespace would also affect its other pods.
pub fn without_preemption(world: &World, mut object: Value) -> Value {
    if !allows_preemption(world, object.namespace()) {
        return object;
    }
    let pointer = pod_spec_pointer(kind(&object));
    if let Some(pod) = pointer.and_then(|spec| object.pointer_mut(spec.strip_suffix("/spec")?)) {
        pod["metadata"]["annotations"][POD_PRIORITY] = NON_PREEMPTING.into();
    }
    object
}

/// Has the nodes hide the sockets in the `hostPath` volumes of a copy, and returns a warning if it has any such volume.
/// A read-only mount does not keep a process from connecting, for example to the original's database.
pub fn hide_sockets(object: &mut Value) -> Option<String> {
    let subject = id(object);
    let pod = object.pointer_mut(pod_spec_pointer(kind(object))?.strip_suffix("/spec")?)?;
    let volumes = pod["spec"]["volumes"].as_array()?;
    let paths =
        Vec::from_iter(volumes.iter().filter_map(|volume| volume["hostPath"]["path"].as_str())).join(", ");
    if paths.is_empty() {
        return None;
    }
    pod["metadata"]["annotations"][HIDE_SOCKETS] = "true".into();
    Some(format!("the copy of {subject} cannot connect to the host's sockets in {paths}"))
}

/// Keeps a Service from receiving the original's external traffic.
fn unpublish(spec: &mut Value) {
    if spec["type"] == "LoadBalancer" {
        spec["type"] = "NodePort".into();
    }
    remove(
        spec,
        &[
            "externalIPs",
            "healthCheckNodePort",
            "loadBalancerIP",
            "loadBalancerClass",
            "loadBalancerSourceRanges",
            "allocateLoadBalancerNodePorts",
        ],
    );
    items(spec, "ports").for_each(|port| remove(port, &["nodePort"]));
}

/// Sets the image of a workload's container. Returns whether it has a container with that name.
pub fn set_image(workload: &mut Value, container: &str, image: &str) -> bool {
    let Some(pod) = workload.pointer_mut("/spec/template/spec") else { return false };
    ["initContainers", "containers"].into_iter().any(|list| {
        let found = items(pod, list).find(|found| found["name"] == container);
        found.map(|found| found["image"] = image.into()).is_some()
    })
}

/// Returns a pod like those of a StatefulSet or Deployment.
pub fn pod_of(workload: &Value) -> Option<Value> {
    let mut pod = workload.pointer("/spec/template")?.clone();
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    remove(&mut pod["metadata"], &["name", "namespace"]);
    pod["metadata"]["generateName"] = format!("{}-", workload.name()).into();
    let mut volumes = pod["spec"]["volumes"].as_array().cloned().unwrap_or_default();
    for claim in workload["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten() {
        volumes.retain(|volume| volume["name"] != claim.name());
        volumes.push(json!({"name": claim.name(), "persistentVolumeClaim": {"claimName": claim.name()}}));
    }
    pod["spec"]["volumes"] = volumes.into();
    Some(pod)
}

/// Returns the feature with which the object's pods could write outside their namespace.
pub fn host_access(object: &Value) -> Option<&'static str> {
    let pod = pod_spec(object)?;
    let list = |field: &str| pod[field].as_array().into_iter().flatten();
    let mounts = list("containers").chain(list("initContainers"));
    let mounts = mounts.flat_map(|container| container["volumeMounts"].as_array().into_iter().flatten());
    let shared_storage = |mount: &Value| {
        let volume = list("volumes").find(|volume| volume["name"] == mount["name"])?;
        if volume["nfs"].is_object() && volume["nfs"]["readOnly"] != true {
            return Some("a writable nfs volume");
        }
        if volume["csi"].is_object() && volume["csi"]["readOnly"] != true {
            return Some("a writable inline csi volume");
        }
        volume["hostPath"].is_object().then_some("a writable hostPath volume")
    };
    if pod["hostNetwork"] == true {
        return Some("hostNetwork");
    }
    mounts.filter(|mount| mount["readOnly"] != true).find_map(shared_storage)
}

/// Returns the policy that limits a copy to its namespace, DNS and the API.
pub fn isolation_policy(world: &World, namespace: &str) -> Value {
    let mut egress = vec![json!({"to": [{"podSelector": {}}]})];
    egress.extend(plan_core::recovery::api_egress(world));
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": ISOLATION_POLICY, "namespace": namespace, "annotations": {EXCLUSIVE_POLICY: "true"}},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"],
            "ingress": [{"from": [{"podSelector": {}}]}], "egress": egress}})
}

/// Returns the Namespace that receives a restore. `saved` is the original in the backup.
pub fn namespace(world: &World, restore: &Restore, saved: &Value) -> Value {
    let current = world.namespaces.get("", restore.source_namespace());
    let current = current.map(|current| plan_core::world::to_value(&**current));
    let mut labels = current.as_ref().unwrap_or(saved).meta_map("labels").cloned().unwrap_or_default();
    labels.remove("kubernetes.io/metadata.name");
    if restore.spec.rehearsal.is_some() {
        // The controller creates the objects, so the original's admission rules must apply.
        labels.insert(REHEARSAL_LABEL.to_owned(), restore.metadata.uid.clone().into());
        labels.insert(POD_PRIORITY.to_owned(), LOWEST.into());
    } else if restore.is_copy() {
        labels.retain(|key, _| key.starts_with("pod-security.kubernetes.io/"));
        labels.insert(POD_PRIORITY.to_owned(), NON_PREEMPTING.into());
    }
    let is_branch =
        labels.remove(stead_api::branch::LABEL).is_some() || saved.label(stead_api::branch::LABEL).is_some();
    let annotations = if restore.spec.rehearsal.is_some() {
        let scope = plan_core::image_sharing::scopes(world, restore.source_namespace()).into_iter().next();
        json!(scope.map(|scope| json!({stead_api::branch::IMAGE_SCOPE: scope})))
    } else {
        json!(saved.meta_map("annotations").filter(|_| !restore.is_copy() && !is_branch))
    };
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": restore.target_namespace(), "labels": labels,
        "annotations": annotations,
        "managedFields": saved["metadata"]["managedFields"]}})
}

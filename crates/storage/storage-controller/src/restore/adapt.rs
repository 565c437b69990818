//! Adapts the objects of a backup to the namespace that receives them. Performs no I/O.

use std::collections::BTreeSet;

use apimachinery::annotations::{LAST_APPLIED, PREFIX};
use apimachinery::meta::ObjectExt;
use planner::World;
use serde_json::{Value, json};
use storage_plan::restore::{EXCLUSIVE_POLICY, HOLD, ISOLATION_POLICY};

pub(super) const CLAIM: &str = "PersistentVolumeClaim";
/// The type of the Secrets that hold the previous contents of reverted objects.
pub(super) const UNDO_TYPE: &str = "stead.dev/restore-undo";
/// The prefixes of stead's annotations that record the state of an operation.
const STATE_ANNOTATIONS: [&str; 3] =
    [HOLD, apimachinery::annotations::MOVE, apimachinery::annotations::LAST_BACKUP];

pub(super) fn kind(object: &Value) -> &str {
    object["kind"].as_str().unwrap_or_default()
}

pub(super) fn api_version(object: &Value) -> &str {
    object["apiVersion"].as_str().unwrap_or_default()
}

pub(super) fn is_built_in(object: &Value) -> bool {
    registry::by_gvk(api_version(object), kind(object)).is_some()
}

/// Returns a name such as `secret/db`.
pub(super) fn id(object: &Value) -> String {
    format!("{}/{}", kind(object).to_lowercase(), object.name())
}

pub(super) fn pod_spec_pointer(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "Pod" => "/spec",
        "CronJob" => "/spec/jobTemplate/spec/template/spec",
        "StatefulSet" | "Deployment" | "DaemonSet" | "ReplicaSet" | "ReplicationController" => {
            "/spec/template/spec"
        }
        _ => return None,
    })
}

fn remove(object: &mut Value, fields: &[&str]) {
    if let Some(object) = object.as_object_mut() {
        object.retain(|field, _| !fields.contains(&field.as_str()));
    }
}

pub(super) fn items<'v>(object: &'v mut Value, field: &str) -> impl Iterator<Item = &'v mut Value> + use<'v> {
    object.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Returns whether the object is Helm's record of one revision of a release.
pub(super) fn is_helm_revision(object: &Value) -> bool {
    kind(object) == "Secret" && object["type"] == "helm.sh/release.v1"
}

/// Returns the object as it is created in `namespace`, with the original's field managers.
pub(super) fn adapt(original: &Value, namespace: &str, used_node_ports: &BTreeSet<i64>) -> Value {
    let mut object = cluster_move::clean::sanitize(original, namespace, used_node_ports);
    let is_copy = original.namespace() != namespace;
    object["metadata"]["managedFields"] = original["metadata"]["managedFields"].clone();
    for (key, value) in original.meta_map("annotations").into_iter().flatten() {
        let is_setting =
            key.starts_with(PREFIX) && !STATE_ANNOTATIONS.iter().any(|state| key.starts_with(state));
        if is_setting || key == LAST_APPLIED {
            object["metadata"]["annotations"][key] = value.clone();
        }
    }
    match kind(original) {
        CLAIM => remove(&mut object["spec"], &["volumeName", "selector", "dataSource", "dataSourceRef"]),
        "Pod" => remove(&mut object["spec"], &["nodeName", "ephemeralContainers"]),
        "CronJob" if is_copy => object["spec"]["suspend"] = true.into(),
        "Service" if is_copy => unpublish(&mut object["spec"]),
        _ => {}
    }
    if is_copy && let Some(pod) = pod_spec_pointer(kind(original)).and_then(|spec| object.pointer_mut(spec)) {
        for containers in ["initContainers", "containers"] {
            let ports = items(pod, containers).flat_map(|container| items(container, "ports"));
            ports.for_each(|port| remove(port, &["hostPort", "hostIP"]));
        }
    }
    object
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
            "loadBalancerIP",
            "loadBalancerClass",
            "loadBalancerSourceRanges",
            "allocateLoadBalancerNodePorts",
        ],
    );
    items(spec, "ports").for_each(|port| remove(port, &["nodePort"]));
}

/// Returns a pod like those of a StatefulSet or Deployment.
pub(super) fn pod_of(workload: &Value) -> Option<Value> {
    let mut pod = workload.pointer("/spec/template")?.clone();
    (pod["apiVersion"], pod["kind"]) = ("v1".into(), "Pod".into());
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
pub(super) fn host_access(object: &Value) -> Option<&'static str> {
    let pod = object.pointer(pod_spec_pointer(kind(object))?)?;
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
pub(super) fn isolation_policy(world: &World, namespace: &str) -> Value {
    let mut egress = vec![json!({"to": [{"podSelector": {}}]})];
    if let Some(api) = world.endpoint_slices.get("default", "kubernetes") {
        let api = planner::world::to_value(&**api);
        let endpoints = api["endpoints"].as_array().into_iter().flatten();
        egress.extend(endpoints.filter_map(|endpoint| {
            let address: std::net::Ipv4Addr = endpoint["addresses"][0].as_str()?.parse().ok()?;
            let port = api["ports"][0]["port"].as_i64()?;
            Some(json!({"to": [{"ipBlock": {"cidr": format!("{address}/32")}}], "ports": [{"port": port}]}))
        }));
    }
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": ISOLATION_POLICY, "namespace": namespace, "annotations": {EXCLUSIVE_POLICY: "true"}},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"],
            "ingress": [{"from": [{"podSelector": {}}]}], "egress": egress}})
}

/// Returns `live` with the contents that must match the restored data, or `None` if it already has them.
pub(super) fn revert(live: &Value, saved: &Value) -> Option<Value> {
    let mut reverted = live.clone();
    match kind(saved) {
        _ if !is_built_in(saved) => {}
        // Later revisions remain, so an earlier one must not become the deployed one again.
        _ if is_helm_revision(live) => {}
        // The CA in the backup may have been replaced because its key leaked.
        "Secret" | "ConfigMap" if registry::serving_cert::is_managed(live) => {}
        "Secret" | "ConfigMap" if live["immutable"] != true => {
            remove(&mut reverted, &["data", "binaryData"]);
            for field in ["data", "binaryData"].into_iter().filter(|field| saved.get(field).is_some()) {
                reverted[field] = saved[field].clone();
            }
        }
        "StatefulSet" | "Deployment" if live["spec"]["selector"] == saved["spec"]["selector"] => {
            reverted["spec"]["template"] = saved["spec"]["template"].clone();
            let deletes_claims = live["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"]
                == "Delete"
                && saved["spec"]["replicas"].as_i64() < live["spec"]["replicas"].as_i64();
            if !deletes_claims {
                reverted["spec"]["replicas"] = saved["spec"]["replicas"].clone();
            }
        }
        _ => {}
    }
    (reverted != *live).then_some(reverted)
}

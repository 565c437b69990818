//! Builds the destination StatefulSet and the pods that copy its data.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::labels::Selector;
use apimachinery::meta::ObjectExt;
use serde_json::{Map, Value, json};

use crate::binaries;
use crate::clean::sanitize;
use crate::dependencies::is_namespace_wide;
use crate::state::{ANNOTATION, State};

/// The directory under which copier pods mount volumes.
pub const VOLUMES_DIR: &str = "/move/volumes";
/// The directory that receives the copier binary.
pub const TOOLS_DIR: &str = "/move/tools";
/// The command of a copier pod, which sleeps until SIGTERM.
const IDLE_SCRIPT: &str = "trap 'exit 0' TERM; while :; do sleep 3600 & wait $!; done";
const ARCH_LABEL: &str = "kubernetes.io/arch";

/// Returns a retention policy that keeps the PVCs of a StatefulSet that is scaled to zero.
pub fn retain_pvcs_policy() -> Value {
    json!({"whenDeleted": "Retain", "whenScaled": "Retain"})
}

/// Builds the destination StatefulSet. `classes` maps each volume claim template to its StorageClass.
pub fn new_set(set: &Value, namespace: &str, classes: &BTreeMap<String, String>) -> Value {
    let mut new = sanitize(set, namespace, &BTreeSet::new());
    for template in new["spec"]["volumeClaimTemplates"].as_array_mut().into_iter().flatten() {
        template.as_object_mut().and_then(|fields| fields.remove("status"));
        template.meta_mut().remove("creationTimestamp");
        let class = classes.get(template.name()).cloned();
        if let Some(class) = class {
            template["spec"]["storageClassName"] = class.into();
        }
    }
    new
}

/// Scales the destination StatefulSet to zero and annotates it with the move state.
pub fn scaled_to_zero(mut new: Value, state: &State) -> Value {
    new["spec"]["replicas"] = 0.into();
    new["spec"]["persistentVolumeClaimRetentionPolicy"] = retain_pvcs_policy();
    new["metadata"]["annotations"][ANNOTATION] = state.to_string().into();
    new
}

/// Returns a JSON patch that updates the mutable fields of a scaled-down StatefulSet left by an earlier move.
pub fn mutable_fields_patch(new: &Value) -> Value {
    let fields = ["template", "updateStrategy", "minReadySeconds", "ordinals"];
    let present = fields.iter().filter_map(|field| Some((field, new["spec"].get(field)?)));
    present
        .map(|(field, value)| json!({"op": "add", "path": format!("/spec/{field}"), "value": value}))
        .collect()
}

/// Returns a copy of each NetworkPolicy for all pods of the namespace, limited to the StatefulSet's pods. The originals
/// cannot move, because they would affect the destination's other pods.
pub fn scoped_policies(set: &Value, at_source: &[Value], at_destination: &[Value]) -> Vec<Value> {
    let has_policy = |all: &[Value], name: &str| {
        all.iter().any(|object| object["kind"] == "NetworkPolicy" && object.name() == name)
    };
    let mut policies = Vec::new();
    for policy in at_source.iter().filter(|object| object["kind"] == "NetworkPolicy") {
        let name = format!("{}-{}", policy.name(), set.name());
        let is_covered = has_policy(at_destination, policy.name()) || has_policy(at_source, &name);
        if is_namespace_wide(set, policy) && !is_covered {
            let mut scoped = policy.clone();
            scoped["metadata"] = json!({"name": name, "namespace": policy.namespace()});
            scoped["spec"]["podSelector"] = set["spec"]["selector"].clone();
            policies.push(scoped);
        }
    }
    policies
}

/// The scheduling constraint of a copier pod.
#[derive(Clone, Copy, Debug)]
pub enum Placement<'a> {
    /// On the node of the pod that mounts the volumes.
    OnNode(&'a str),
    /// On a node that can run the StatefulSet's pods, because the volumes are provisioned there.
    LikeStatefulSet,
    /// On any node that can access the volumes.
    Anywhere,
}

/// Builds an idle pod that mounts the PVCs of one replica. `claims` holds pairs of directory name and PVC name.
pub fn copier_pod(
    set: &Value,
    namespace: &str,
    ordinal: i64,
    claims: &[(String, String)],
    image: &str,
    placement: Placement<'_>,
    run_id: &str,
) -> Value {
    let template = &set["spec"]["template"];
    let mut spec = json!({
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": 5,
        "containers": [{
            "name": "copier",
            "image": image,
            "command": ["sh", "-c", IDLE_SCRIPT],
            "workingDir": "/",
            // Setting file owners and modes requires root.
            "securityContext": {"runAsUser": 0, "runAsGroup": 0, "runAsNonRoot": false, "allowPrivilegeEscalation": false},
            "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
            "volumeMounts": [{"name": "tools", "mountPath": TOOLS_DIR}],
        }],
        "volumes": [{"name": "tools", "emptyDir": {}}],
    });
    for (index, (dir, claim)) in claims.iter().enumerate() {
        let name = format!("volume-{index}");
        let path = format!("{VOLUMES_DIR}/{dir}");
        push(&mut spec["containers"][0]["volumeMounts"], json!({"name": name, "mountPath": path}));
        push(&mut spec["volumes"], json!({"name": name, "persistentVolumeClaim": {"claimName": claim}}));
    }
    if let Some(secrets) = template["spec"].get("imagePullSecrets") {
        spec["imagePullSecrets"] = secrets.clone();
    }
    if has_sys_admin(set) {
        let context = &mut spec["containers"][0]["securityContext"];
        context["capabilities"] = json!({"add": ["SYS_ADMIN"]});
        context["allowPrivilegeEscalation"] = true.into();
    }
    if let Some(policy) = pull_policy(set, image) {
        spec["containers"][0]["imagePullPolicy"] = policy.clone();
    }
    match placement {
        Placement::OnNode(node) => {
            let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
            spec["affinity"] = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
                {"nodeSelectorTerms": [term]}}});
            spec["tolerations"] = json!([{"operator": "Exists"}]);
        }
        Placement::LikeStatefulSet => copy_scheduling_constraints(&mut spec, template, set.name()),
        Placement::Anywhere => spec["tolerations"] = json!([{"operator": "Exists"}]),
    }
    prefer_supported_nodes(&mut spec);
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": format!("move-{}-{ordinal}-{run_id}", set.name()),
            "namespace": namespace,
            "labels": {ANNOTATION: set.name()},
            "annotations": {"sidecar.istio.io/inject": "false", "linkerd.io/inject": "disabled"},
        },
        "spec": spec,
    })
}

/// Returns the distinct images of a StatefulSet's pods.
pub fn images(set: &Value) -> BTreeSet<&str> {
    containers(set).filter_map(|container| container["image"].as_str()).collect()
}

fn containers(set: &Value) -> impl Iterator<Item = &Value> {
    let spec = &set["spec"]["template"]["spec"];
    ["initContainers", "containers"].into_iter().flat_map(|list| spec[list].as_array().into_iter().flatten())
}

/// Returns whether the application can write `security.*` and `trusted.*` attributes, which the copier then needs too.
fn has_sys_admin(set: &Value) -> bool {
    let spec = &set["spec"]["template"]["spec"];
    let mut contexts =
        spec["containers"].as_array().into_iter().flatten().map(|container| &container["securityContext"]);
    spec["hostUsers"] != false
        && contexts.any(|context| {
            let mut added = context["capabilities"]["add"].as_array().into_iter().flatten();
            context["privileged"] == true
                || added.any(|name| matches!(name.as_str(), Some("SYS_ADMIN" | "CAP_SYS_ADMIN" | "ALL")))
        })
}

/// Returns the StatefulSet's pull policy for `image`, which may have been loaded onto the nodes manually.
fn pull_policy<'s>(set: &'s Value, image: &str) -> Option<&'s Value> {
    containers(set).find(|container| container["image"] == image)?.get("imagePullPolicy")
}

/// Builds a pod that checks whether the cluster can pull `images`. It exits without running anything from them.
pub fn image_check_pod(set: &Value, namespace: &str, images: &BTreeSet<&str>, run_id: &str) -> Value {
    let containers: Vec<Value> = images
        .iter()
        .enumerate()
        .map(|(index, image)| {
            let name = format!("image-{index}");
            let missing_command = [format!("{TOOLS_DIR}/nothing")];
            let resources = json!({"requests": {"cpu": "1m", "memory": "8Mi"}});
            let mut container = json!({"name": name, "image": image, "command": missing_command, "resources": resources,
                "securityContext": {"allowPrivilegeEscalation": false}});
            if let Some(policy) = pull_policy(set, image) {
                container["imagePullPolicy"] = policy.clone();
            }
            container
        })
        .collect();
    let mut spec = json!({
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 0,
        "containers": containers,
    });
    if let Some(secrets) = set["spec"]["template"]["spec"].get("imagePullSecrets") {
        spec["imagePullSecrets"] = secrets.clone();
    }
    copy_scheduling_constraints(&mut spec, &set["spec"]["template"], set.name());
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": format!("move-{}-images-{run_id}", set.name()), "namespace": namespace,
            "labels": {ANNOTATION: set.name()}},
        "spec": spec,
    })
}

/// Prefers the nodes for which there is a copier. A requirement would leave the pod Pending without an explanation.
fn prefer_supported_nodes(spec: &mut Value) {
    let supported = json!({"key": ARCH_LABEL, "operator": "In", "values": binaries::architectures()});
    let terms = &mut spec["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"];
    if terms.is_null() {
        *terms = json!([]);
    }
    push(terms, json!({"weight": 100, "preference": {"matchExpressions": [supported]}}));
}

fn push(list: &mut Value, item: Value) {
    if let Value::Array(list) = list {
        list.push(item);
    }
}

/// Copies the template's scheduling constraints. Volumes are provisioned where the copier runs, so replicas that must
/// be in different zones need copiers in different zones. Selectors that match the StatefulSet's pods are rewritten to
/// match the copier pods.
fn copy_scheduling_constraints(spec: &mut Value, template: &Value, set: &str) {
    for field in ["affinity", "tolerations", "nodeSelector", "topologySpreadConstraints", "schedulerName"] {
        if let Some(value) = template["spec"].get(field) {
            spec[field] = value.clone();
        }
    }
    let labels = template.meta_map("labels");
    rename_selectors(spec, labels, set);
}

fn rename_selectors(value: &mut Value, labels: Option<&Map<String, Value>>, set: &str) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| rename_selectors(item, labels, set)),
        Value::Object(fields) => {
            if let Some(selector) = fields.get_mut("labelSelector")
                && Selector::from_label_selector(selector).is_ok_and(|selector| selector.matches(&labels))
            {
                *selector = json!({"matchLabels": {ANNOTATION: set}});
                fields.remove("matchLabelKeys");
                fields.remove("mismatchLabelKeys");
            }
            fields.values_mut().for_each(|value| rename_selectors(value, labels, set));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTNAME: &str = "kubernetes.io/hostname";

    fn set() -> Value {
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "old", "uid": "u"},
            "spec": {"replicas": 3, "selector": {"matchLabels": {"app": "db"}},
                "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete", "whenScaled": "Delete"},
                "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {"storageClassName": "local"},
                    "status": {"phase": "Pending"}}],
                "template": {"metadata": {"labels": {"app": "db"}}, "spec": {
                    "nodeSelector": {"disk": "fast"},
                    "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
                        {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "db"}}},
                        {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}]}},
                    "containers": [{"image": "busybox", "imagePullPolicy": "IfNotPresent"}]}}}})
    }

    #[test]
    fn destination_starts_scaled_to_zero_and_retains_pvcs() {
        let classes = BTreeMap::from([("data".to_owned(), "gp3".to_owned())]);
        let new = scaled_to_zero(new_set(&set(), "new", &classes), &State::default());
        assert_eq!(new["spec"]["replicas"], 0);
        assert_eq!(new["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"], "Retain");
        let template = json!([{"metadata": {"name": "data"}, "spec": {"storageClassName": "gp3"}}]);
        assert_eq!(new["spec"]["volumeClaimTemplates"], template);
        assert_eq!(new.namespace(), "new");
        assert!(new.annotation(ANNOTATION).is_some() && new.uid().is_empty());
    }

    #[test]
    fn namespace_wide_policy_follows_the_pods_and_affects_no_others() {
        let deny =
            [json!({"kind": "NetworkPolicy", "metadata": {"name": "deny", "labels": {"chart": "base"}},
            "spec": {"podSelector": {}, "policyTypes": ["Ingress"]}})];
        let scoped = scoped_policies(&set(), &deny, &[]);
        let expected = json!({"kind": "NetworkPolicy", "metadata": {"name": "deny-db", "namespace": ""},
            "spec": {"podSelector": {"matchLabels": {"app": "db"}}, "policyTypes": ["Ingress"]}});
        assert_eq!(scoped, [expected]);
        assert!(scoped_policies(&set(), &deny, &deny).is_empty(), "the destination has its own");
        assert!(scoped_policies(&set(), &[&deny[..], &scoped].concat(), &[]).is_empty());
    }

    #[test]
    fn copier_pods_are_scheduled_like_replicas() {
        let claim = ("data".to_owned(), "data-db-1".to_owned());
        let pod = copier_pod(
            &set(),
            "new",
            1,
            std::slice::from_ref(&claim),
            "busybox",
            Placement::LikeStatefulSet,
            "x",
        );
        assert_eq!(pod.name(), "move-db-1-x");
        assert_eq!(pod["spec"]["containers"][0]["imagePullPolicy"], "IfNotPresent", "as the set has it");
        assert_eq!(pod["spec"]["nodeSelector"], json!({"disk": "fast"}));
        let preferred =
            &pod["spec"]["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"];
        assert_eq!(
            preferred[0]["preference"]["matchExpressions"][0]["values"],
            json!(binaries::architectures())
        );
        let terms =
            &pod["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        assert_eq!(
            terms[0]["labelSelector"],
            json!({"matchLabels": {ANNOTATION: "db"}}),
            "they keep apart as well"
        );
        assert_eq!(terms[1]["labelSelector"], json!({"matchLabels": {"app": "web"}}));
        assert_eq!(pod["spec"]["volumes"][1]["persistentVolumeClaim"]["claimName"], "data-db-1");
        assert_eq!(pod["metadata"]["labels"], json!({ANNOTATION: "db"}), "no service leads there");
        let pinned = copier_pod(
            &set(),
            "old",
            1,
            std::slice::from_ref(&claim),
            "busybox",
            Placement::OnNode("n1"),
            "x",
        );
        assert!(
            pinned["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
                .is_object()
        );
    }

    #[test]
    fn copier_has_sys_admin_only_if_the_application_has_it() {
        for (added, host_users, expected) in
            [("SYS_ADMIN", true, true), ("SYS_ADMIN", false, false), ("KILL", true, false)]
        {
            let mut set = set();
            let context = json!({"capabilities": {"add": [added]}});
            set["spec"]["template"]["spec"] =
                json!({"hostUsers": host_users, "containers": [{"securityContext": context}]});
            let pod = copier_pod(&set, "new", 0, &[], "busybox", Placement::Anywhere, "1");
            assert_eq!(pod.to_string().contains("SYS_ADMIN"), expected, "{added} {host_users}");
        }
    }
}

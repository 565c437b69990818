//! What upstream's API takes and stead's node and scheduler do not act on: said when the object is
//! written, not found out when it does not do what it says.

use std::collections::BTreeSet;

use apimachinery::field::Path;
use apimachinery::meta::ObjectExt;
use apimachinery::names;
use apimachinery::quantity::Quantity;
use serde_json::Value;

use super::scheduling::{PREFERRED, REQUIRED};
use super::volumes::sources;
use crate::value::{entries, is_empty, items, number, text};

/// The sources of volumes that stead's node makes.
const VOLUMES: &[&str] = &[
    "configMap",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "hostPath",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

/// The parts of projected volumes that stead's node makes.
const PROJECTIONS: &[&str] = &["configMap", "downwardAPI", "secret", "serviceAccountToken"];

/// What the profile of a pod was set by once.
const POD_SECCOMP: &str = "seccomp.security.alpha.kubernetes.io/pod";
/// What the profile of one container was set by once; its name comes after this.
const CONTAINER_SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/";

/// What keeps a container from files by AppArmor was set by once; its name comes after this.
const CONTAINER_APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// What is to be said of an annotation that was a field's forerunner, where the object has it.
pub(crate) fn outdated_annotation(
    object: &Value,
    annotation: &str,
    since: &str,
    field: &str,
) -> Option<String> {
    object.annotation(annotation)?;
    let at = Path::new("metadata").child("annotations").key(annotation);
    Some(format!("{at}: deprecated since {since}; use {field:?} attribute instead"))
}

/// What is to be said of a new object whose name becomes a host's, when other hosts could not find it.
pub(crate) fn name_warning(object: &Value, used_in: &str) -> Vec<String> {
    let fault = names::dns1123_label(object.name()).err();
    let tell = |fault| {
        format!(
            "metadata.name: this is used in {used_in}, which can result in surprising behavior; a DNS label is recommended: \
             [{fault}]"
        )
    };
    fault.map(tell).into_iter().collect()
}

/// What to say of a pod or a template of pods at `path`: one sentence for each field that stead does not act on, and
/// for what is allowed and hardly ever meant.
pub(crate) fn pod_warnings(path: &Path, pod: &Value) -> Vec<String> {
    let (mut told, spec) = (Vec::new(), &pod["spec"]);
    former_annotations(&mut told, path, pod);
    let path = &path.child("spec");
    ignored_fields(&mut told, path, spec);
    unenforceable_fields(&mut told, path, spec);
    slips(&mut told, path, spec);
    told
}

/// Annotations that were fields' forerunners. As upstream has it, those of seccomp are told of only where the field is
/// not set.
fn former_annotations(told: &mut Vec<String>, path: &Path, pod: &Value) {
    let annotations = path.child("metadata").child("annotations");
    for (annotation, _) in entries(&pod["metadata"]["annotations"]) {
        let at = annotations.key(annotation);
        if annotation.starts_with(CONTAINER_APP_ARMOR) {
            let words = "deprecated since v1.30; use the \"appArmorProfile\" field instead";
            told.push(format!("{at}: {words}"));
        }
        let (since, field) = match annotation.as_str() {
            "scheduler.alpha.kubernetes.io/critical-pod" => ("v1.16+", "priorityClassName"),
            "security.alpha.kubernetes.io/sysctls" | "security.alpha.kubernetes.io/unsafe-sysctls" => {
                ("v1.11+", "sysctls")
            }
            name if (name == POD_SECCOMP || name.starts_with(CONTAINER_SECCOMP))
                && !has_seccomp_profile(&pod["spec"], name) =>
            {
                ("v1.27+", "seccompProfile")
            }
            _ => continue,
        };
        told.push(format!("{at}: non-functional in {since}; use the {field:?} field instead"));
    }
}

/// Whether what the annotation is about, a container or the pod, has its profile by the field.
fn has_seccomp_profile(spec: &Value, annotation: &str) -> bool {
    let Some(name) = annotation.strip_prefix(CONTAINER_SECCOMP) else {
        return !is_empty(&spec["securityContext"]["seccompProfile"]);
    };
    let containers = ["initContainers", "containers"].into_iter().flat_map(|list| items(&spec[list]));
    let mut named = containers.filter(|container| container["name"] == name);
    named.all(|container| !is_empty(&container["securityContext"]["seccompProfile"]))
}

fn ignored_fields(told: &mut Vec<String>, path: &Path, spec: &Value) {
    let mut found = Vec::new();
    pod_fields(&mut found, path, spec);
    for (i, volume) in items(&spec["volumes"]).iter().enumerate() {
        let at = path.child("volumes").index(i);
        for (kind, source) in sources(volume) {
            if !VOLUMES.contains(&kind) {
                found.push(at.child(kind));
            }
            for (j, part) in items(&source["sources"]).iter().enumerate() {
                let parts = part.as_object().into_iter().flatten();
                found.extend(
                    parts
                        .filter(|(part, _)| !PROJECTIONS.contains(&part.as_str()))
                        .map(|(part, _)| at.child(kind).child("sources").index(j).child(part)),
                );
            }
        }
    }
    for list in ["initContainers", "containers"] {
        for (i, container) in items(&spec[list]).iter().enumerate() {
            let at = path.child(list).index(i);
            container_fields(&mut found, &at, container);
        }
    }
    told.extend(found.iter().map(|at| format!("{at}: stead does not act on this field yet")));
}

/// What is allowed and hardly ever meant (upstream: `warningsForPodSpecAndMeta`).
fn slips(told: &mut Vec<String>, path: &Path, spec: &Value) {
    old_node_labels(told, path, spec);
    selectors_of_nothing(told, path, spec);
    for (i, volume) in items(&spec["volumes"]).iter().enumerate() {
        let at = path.child("volumes").index(i).child("ephemeral").child("volumeClaimTemplate").child("spec");
        told.extend(claim_spec_warnings(&at, &volume["ephemeral"]["volumeClaimTemplate"]["spec"]));
    }
    for (list, field) in [("hostAliases", "ip"), ("imagePullSecrets", "name")] {
        let mut seen = BTreeSet::new();
        for (i, item) in items(&spec[list]).iter().enumerate() {
            let (at, value) = (path.child(list).index(i).child(field), text(&item[field]));
            if !seen.insert(value) {
                told.push(format!("{at}: duplicate {field} {value:?}"));
            }
            if value.is_empty() && field == "name" {
                told.push(format!("{at}: invalid empty name {value:?}"));
            }
        }
    }
    if number(&spec["terminationGracePeriodSeconds"]) < 0 {
        let at = path.child("terminationGracePeriodSeconds");
        told.push(format!("{at}: must be >= 0; negative values are invalid and will be treated as 1"));
    }
    let mut ports: Vec<(Path, &Value)> = Vec::new();
    for list in ["initContainers", "containers"] {
        for (i, container) in items(&spec[list]).iter().enumerate() {
            let at = path.child(list).index(i);
            hidden_variables(told, &at.child("env"), items(&container["env"]));
            for (j, port) in items(&container["ports"]).iter().enumerate() {
                let at = at.child("ports").index(j);
                told.extend(ports.iter().filter_map(|(other, held)| same_port(&at, port, other, held)));
                ports.push((at, port));
            }
            parts_of_bytes(told, &at, container, &["memory", "ephemeral-storage"]);
        }
    }
}

/// Amounts of bytes that are none, such as `100m`, in the `resources` of a container or a claim.
fn parts_of_bytes(told: &mut Vec<String>, path: &Path, holder: &Value, resources: &[&str]) {
    for list in ["limits", "requests"] {
        for resource in resources {
            let amount = &holder["resources"][list][resource];
            if Quantity::from_value(amount).is_ok_and(|amount| !amount.is_whole()) {
                let at = path.child("resources").child(list).key(resource);
                told.push(format!("{at}: fractional byte value {amount} is invalid, must be an integer"));
            }
        }
    }
}

/// What to say of the spec of a claim, or of a template of claims (upstream:
/// `GetWarningsForPersistentVolumeClaimSpec`).
pub(crate) fn claim_spec_warnings(path: &Path, spec: &Value) -> Vec<String> {
    let mut told = Vec::new();
    if !is_empty(&spec["volumeAttributesClassName"]) {
        told.push(format!(
            "{}: stead does not act on this field yet",
            path.child("volumeAttributesClassName")
        ));
    }
    parts_of_bytes(&mut told, path, spec, &["storage"]);
    told
}

/// Labels of nodes that have had other names for long (upstream: `pkg/api/node`).
fn old_node_labels(told: &mut Vec<String>, path: &Path, spec: &Value) {
    for label in spec["nodeSelector"].as_object().into_iter().flat_map(|selector| selector.keys()) {
        if let Some(words) = successor(label) {
            told.push(format!("{}: {words}", path.child("nodeSelector").key(label)));
        }
    }
    let (at, affinity) = (path.child("affinity").child("nodeAffinity"), &spec["affinity"]["nodeAffinity"]);
    let terms = items(&affinity[REQUIRED]["nodeSelectorTerms"]).iter().enumerate();
    let terms = terms.map(|(i, term)| (at.child(REQUIRED).child("nodeSelectorTerms").index(i), term));
    let wishes = items(&affinity[PREFERRED]).iter().enumerate();
    let wishes =
        wishes.map(|(i, wish)| (at.child(PREFERRED).index(i).child("preference"), &wish["preference"]));
    for (at, term) in terms.chain(wishes) {
        for (i, asked) in items(&term["matchExpressions"]).iter().enumerate() {
            let (at, label) = (at.child("matchExpressions").index(i).child("key"), text(&asked["key"]));
            told.extend(successor(label).map(|words| format!("{at}: {label} is {words}")));
        }
    }
}

/// Other pods that are to be near, to be far or to be counted, and are none, as the selector is not there.
fn selectors_of_nothing(told: &mut Vec<String>, path: &Path, spec: &Value) {
    let at = path.child("topologySpreadConstraints");
    let constraints = items(&spec["topologySpreadConstraints"]).iter().enumerate();
    let mut terms: Vec<(Path, &Value)> = constraints.map(|(i, term)| (at.index(i), term)).collect();
    for (at, term) in &terms {
        let label = text(&term["topologyKey"]);
        let at = at.child("topologyKey");
        told.extend(successor(label).map(|words| format!("{at}: {label} is {words}")));
    }
    for which in ["podAffinity", "podAntiAffinity"] {
        let (at, pods) = (path.child("affinity").child(which), &spec["affinity"][which]);
        let required = items(&pods[REQUIRED]).iter().enumerate();
        terms.extend(required.map(|(i, term)| (at.child(REQUIRED).index(i), term)));
        let preferred = items(&pods[PREFERRED]).iter().enumerate();
        terms.extend(preferred.map(|(i, wish)| {
            (at.child(PREFERRED).index(i).child("podAffinityTerm"), &wish["podAffinityTerm"])
        }));
    }
    for (at, _) in terms.iter().filter(|(_, term)| term["labelSelector"].is_null()) {
        told.push(format!("{}: a null labelSelector results in matching no pod", at.child("labelSelector")));
    }
}

/// What to say of a node's label that has another name now.
fn successor(label: &str) -> Option<String> {
    let (since, now) = match label {
        "beta.kubernetes.io/arch" => ("v1.14", "kubernetes.io/arch"),
        "beta.kubernetes.io/os" => ("v1.14", "kubernetes.io/os"),
        "beta.kubernetes.io/instance-type" => ("v1.17", "node.kubernetes.io/instance-type"),
        "failure-domain.beta.kubernetes.io/region" => ("v1.17", "topology.kubernetes.io/region"),
        "failure-domain.beta.kubernetes.io/zone" => ("v1.17", "topology.kubernetes.io/zone"),
        _ => return None,
    };
    Some(format!("deprecated since {since}; use {now:?} instead"))
}

/// Variables that take the place of an earlier one without naming it.
fn hidden_variables(told: &mut Vec<String>, path: &Path, variables: &[Value]) {
    let mut seen = BTreeSet::new();
    for (i, variable) in variables.iter().enumerate() {
        let (name, value) = (text(&variable["name"]), text(&variable["value"]));
        let earlier = format!("$({name})");
        let is_longer = value.contains(&earlier) && value != earlier && is_empty(&variable["valueFrom"]);
        if !seen.insert(name) && !is_longer {
            let at = path.index(i);
            told.push(format!(
                "{at}: hides previous definition of {name:?}, which may be dropped when using apply"
            ));
        }
    }
}

/// Ports of the pod's one address that are given twice.
fn same_port(at: &Path, port: &Value, other: &Path, held: &Value) -> Option<String> {
    if port["containerPort"] != held["containerPort"] || port["protocol"] != held["protocol"] {
        return None;
    }
    let (ip, held_ip) = (text(&port["hostIP"]), text(&held["hostIP"]));
    let are_same = ip == held_ip && port["hostPort"] == held["hostPort"];
    let overlap = (ip.is_empty() || held_ip.is_empty()) && port["hostPort"] == held["hostPort"];
    let how = if are_same { "duplicate" } else { "overlapping" };
    (are_same || overlap).then(|| format!("{at}: {how} port definition with {other}"))
}

/// Warns about isolation that nodes cannot provide, and for which they refuse to start the pod.
fn unenforceable_fields(warnings: &mut Vec<String>, path: &Path, spec: &Value) {
    if spec["hostUsers"] == false {
        let at = path.child("hostUsers");
        warnings.push(format!("{at}: stead does not create user namespaces, so the pod will not start"));
    }
    let containers = ["initContainers", "containers", "ephemeralContainers"].into_iter().flat_map(|list| {
        items(&spec[list])
            .iter()
            .enumerate()
            .map(move |(i, container)| (path.child(list).index(i), container))
    });
    for (at, owner) in std::iter::once((path.clone(), spec)).chain(containers) {
        let context = &owner["securityContext"];
        if matches!(text(&context["appArmorProfile"]["type"]), "Localhost" | "RuntimeDefault") {
            warnings.push(format!(
                "{at}.securityContext.appArmorProfile: stead does not apply AppArmor profiles, so the pod will not start"
            ));
        }
        if !is_empty(&context["seLinuxOptions"]) {
            warnings.push(format!(
                "{at}.securityContext.seLinuxOptions: stead does not apply SELinux labels; a node that enforces SELinux \
                 will not start a pod that requests confinement"
            ));
        }
    }
}

fn pod_fields(found: &mut Vec<Path>, path: &Path, spec: &Value) {
    if !is_empty(&spec["resourceClaims"]) {
        found.push(path.child("resourceClaims"));
    }
    security_fields(found, &path.child("securityContext"), &spec["securityContext"]);
}

fn container_fields(found: &mut Vec<Path>, path: &Path, container: &Value) {
    security_fields(found, &path.child("securityContext"), &container["securityContext"]);
}

fn security_fields(found: &mut Vec<Path>, path: &Path, context: &Value) {
    if !is_empty(&context["windowsOptions"]) {
        found.push(path.child("windowsOptions"));
    }
    if context["procMount"] == "Unmasked" {
        found.push(path.child("procMount"));
    }
}

//! `describe` for PVCs, PersistentVolumes and StorageClasses.

use apimachinery::meta::ObjectExt;
use serde_json::Value;

use super::common::{Lines, access_modes, items, joined, map, non_empty_or, text_at, timestamp_at};
use super::containers;

/// The annotation that marks the default StorageClass.
const DEFAULT_CLASS_ANNOTATION: &str = "storageclass.kubernetes.io/is-default-class";

fn status(lines: &Lines, object: &Value) -> String {
    if object.is_terminating() {
        return format!("Terminating (lasts {})", lines.age(&object["metadata"]["deletionTimestamp"]));
    }
    text_at(object, "/status/phase")
}

fn finalizers(object: &Value) -> String {
    format!("[{}]", joined(items(object, "/metadata/finalizers"), " "))
}

pub(super) fn claim(lines: &mut Lines, claim: &Value, pods: &[Value]) {
    lines.field(0, "Name", claim.name());
    lines.field(0, "Namespace", claim.namespace());
    lines.field(0, "StorageClass", text_at(claim, "/spec/storageClassName"));
    lines.field(0, "Status", status(lines, claim));
    let volume = text_at(claim, "/spec/volumeName");
    let is_bound = !volume.is_empty();
    lines.field(0, "Volume", volume);
    lines.labels(0, "Labels", claim.meta_map("labels"));
    lines.annotations(0, claim);
    lines.field(0, "Finalizers", finalizers(claim));
    let if_bound = |text: String| if is_bound { text } else { String::new() };
    lines.field(0, "Capacity", if_bound(text_at(claim, "/status/capacity/storage")));
    lines.field(0, "Access Modes", if_bound(access_modes(items(claim, "/status/accessModes"))));
    lines.optional(0, "VolumeMode", text_at(claim, "/spec/volumeMode"));
    let users: Vec<String> = pods.iter().map(|pod| pod.name().to_owned()).collect();
    lines.multi(0, "Used By", &users);
    let conditions = items(claim, "/status/conditions");
    if !conditions.is_empty() {
        lines.line(0, "Conditions:");
        lines.line(1, "Type\tStatus\tLastProbeTime\tLastTransitionTime\tReason\tMessage");
        lines.line(1, "----\t------\t-----------------\t------------------\t------\t-------");
        for condition in conditions {
            let cells = [
                text_at(condition, "/type"),
                text_at(condition, "/status"),
                timestamp_at(condition, "/lastProbeTime"),
                timestamp_at(condition, "/lastTransitionTime"),
                text_at(condition, "/reason"),
                text_at(condition, "/message"),
            ];
            lines.line(1, cells.join(" \t"));
        }
    }
}

/// Writes the PVC template of an ephemeral volume. A template has no bound volume.
pub(super) fn claim_template(lines: &mut Lines, level: usize, template: &Value) {
    lines.field(level, "StorageClass", text_at(template, "/spec/storageClassName"));
    lines.field(level, "Volume", "");
    lines.labels(level, "Labels", template.meta_map("labels"));
    lines.annotations(level, template);
    lines.field(level, "Capacity", "");
    lines.field(level, "Access Modes", "");
    lines.optional(level, "VolumeMode", text_at(template, "/spec/volumeMode"));
}

pub(super) fn volume(lines: &mut Lines, volume: &Value) {
    lines.field(0, "Name", volume.name());
    lines.labels(0, "Labels", volume.meta_map("labels"));
    lines.annotations(0, volume);
    lines.field(0, "Finalizers", finalizers(volume));
    lines.field(0, "StorageClass", text_at(volume, "/spec/storageClassName"));
    lines.field(0, "Status", status(lines, volume));
    let claim = &volume["spec"]["claimRef"];
    let claim_name = format!("{}/{}", text_at(claim, "/namespace"), text_at(claim, "/name"));
    lines.field(0, "Claim", if claim.is_object() { &claim_name } else { "" });
    lines.field(0, "Reclaim Policy", text_at(volume, "/spec/persistentVolumeReclaimPolicy"));
    lines.field(0, "Access Modes", access_modes(items(volume, "/spec/accessModes")));
    lines.optional(0, "VolumeMode", text_at(volume, "/spec/volumeMode"));
    lines.field(0, "Capacity", text_at(volume, "/spec/capacity/storage"));
    node_affinity(lines, volume);
    lines.field(0, "Message", text_at(volume, "/status/message"));
    lines.line(0, "Source:");
    containers::volume_source(lines, 2, &volume["spec"]);
}

fn node_affinity(lines: &mut Lines, volume: &Value) {
    let terms = items(volume, "/spec/nodeAffinity/required/nodeSelectorTerms");
    if terms.is_empty() {
        return lines.field(0, "Node Affinity", "<none>");
    }
    lines.field(0, "Node Affinity", "");
    lines.field(1, "Required Terms", "");
    for (index, term) in terms.iter().enumerate() {
        let mut requirements = items(term, "/matchExpressions").iter().map(|e| {
            let (key, operator) = (text_at(e, "/key"), text_at(e, "/operator").to_lowercase());
            format!("{key} {operator} [{}]", joined(items(e, "/values"), ", "))
        });
        let title = format!("Term {index}");
        lines.field(2, &title, requirements.next().unwrap_or_default());
        requirements.for_each(|requirement| lines.line(2, format!("\t{requirement}")));
    }
}

pub(super) fn class(lines: &mut Lines, class: &Value) {
    lines.field(0, "Name", class.name());
    let is_default = class.annotation(DEFAULT_CLASS_ANNOTATION) == Some("true");
    lines.field(0, "IsDefaultClass", if is_default { "Yes" } else { "No" });
    lines.labels(0, "Annotations", class.meta_map("annotations"));
    lines.field(0, "Provisioner", text_at(class, "/provisioner"));
    let parameters: Vec<String> = map(class, "/parameters")
        .into_iter()
        .flatten()
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect();
    lines.field(0, "Parameters", non_empty_or(parameters.join(","), "<none>"));
    let expandable = match class["allowVolumeExpansion"].as_bool() {
        None => "<unset>",
        Some(true) => "True",
        Some(false) => "False",
    };
    lines.field(0, "AllowVolumeExpansion", expandable);
    let options: Vec<String> =
        items(class, "/mountOptions").iter().filter_map(|o| o.as_str().map(str::to_owned)).collect();
    lines.multi(0, "MountOptions", &options);
    lines.field(0, "ReclaimPolicy", text_at(class, "/reclaimPolicy"));
    lines.field(0, "VolumeBindingMode", text_at(class, "/volumeBindingMode"));
}

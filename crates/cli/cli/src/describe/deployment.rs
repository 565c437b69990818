//! `describe` of a Deployment.

use apimachinery::meta::ObjectExt;
use serde_json::Value;

use super::common::{Lines, items, non_empty_or, text_at, timestamp_at};
use super::{containers, set};
use crate::rollout::template_of;

pub(super) fn write(lines: &mut Lines, deployment: &Value, replica_sets: &[Value]) {
    lines.field(0, "Name", deployment.name());
    lines.field(0, "Namespace", deployment.namespace());
    lines.field(0, "CreationTimestamp", timestamp_at(deployment, "/metadata/creationTimestamp"));
    lines.labels(0, "Labels", deployment.meta_map("labels"));
    lines.annotations(0, deployment);
    lines.field(0, "Selector", set::selector(&deployment["spec"]["selector"]));
    let counts = [
        ("/spec/replicas", "desired"),
        ("/status/updatedReplicas", "updated"),
        ("/status/replicas", "total"),
        ("/status/availableReplicas", "available"),
        ("/status/unavailableReplicas", "unavailable"),
    ];
    let counts =
        counts.map(|(path, label)| format!("{} {label}", non_empty_or(text_at(deployment, path), "0")));
    lines.field(0, "Replicas", counts.join(" | "));
    lines.field(0, "StrategyType", text_at(deployment, "/spec/strategy/type"));
    lines.field(0, "MinReadySeconds", non_empty_or(text_at(deployment, "/spec/minReadySeconds"), "0"));
    if let Some(rolling) = deployment.pointer("/spec/strategy/rollingUpdate") {
        let (unavailable, surge) = (text_at(rolling, "/maxUnavailable"), text_at(rolling, "/maxSurge"));
        lines.field(0, "RollingUpdateStrategy", format!("{unavailable} max unavailable, {surge} max surge"));
    }
    let template = &deployment["spec"]["template"];
    containers::pod_template(lines, template);
    set::conditions(lines, items(deployment, "/status/conditions"));
    if !replica_sets.is_empty() {
        for (label, is_new) in [("OldReplicaSets", false), ("NewReplicaSet", true)] {
            let sets = replica_sets.iter().filter(|set| (template_of(set) == *template) == is_new);
            lines.field(0, label, non_empty_or(sets.map(summary).collect::<Vec<_>>().join(", "), "<none>"));
        }
    }
}

fn summary(replica_set: &Value) -> String {
    let [current, desired] =
        ["/status/replicas", "/spec/replicas"].map(|path| non_empty_or(text_at(replica_set, path), "0"));
    format!("{} ({current}/{desired} replicas created)", replica_set.name())
}

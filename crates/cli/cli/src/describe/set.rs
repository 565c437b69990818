//! `describe` for StatefulSets, DaemonSets, ReplicaSets and ReplicationControllers.

use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};

use super::common::{Lines, controller, items, joined, map, non_empty_or, text_at, timestamp_at};
use super::containers;
use crate::output::table;

pub(super) fn write(lines: &mut Lines, set: &Value, pods: &[Value]) {
    lines.field(0, "Name", set.name());
    lines.field(0, "Namespace", set.namespace());
    lines.field(0, "CreationTimestamp", timestamp_at(set, "/metadata/creationTimestamp"));
    lines.field(0, "Selector", selector(&set["spec"]["selector"]));
    lines.labels(0, "Labels", set.meta_map("labels"));
    lines.annotations(0, set);
    let (desired, total) = (
        non_empty_or(text_at(set, "/spec/replicas"), "1"),
        non_empty_or(text_at(set, "/status/replicas"), "0"),
    );
    lines.field(0, "Replicas", format!("{desired} desired | {total} total"));
    lines.field(0, "Update Strategy", text_at(set, "/spec/updateStrategy/type"));
    lines.optional(1, "Partition", text_at(set, "/spec/updateStrategy/rollingUpdate/partition"));
    lines.optional(1, "MaxUnavailable", text_at(set, "/spec/updateStrategy/rollingUpdate/maxUnavailable"));
    lines.field(0, "Pods Status", pods_status(pods));
    containers::pod_template(lines, &set["spec"]["template"]);
    claim_templates(lines, items(set, "/spec/volumeClaimTemplates"));
    conditions(lines, items(set, "/status/conditions"));
}

pub(super) fn daemon_set(lines: &mut Lines, set: &Value, pods: &[Value]) {
    lines.field(0, "Name", set.name());
    lines.field(0, "Namespace", set.namespace());
    lines.field(0, "Selector", selector(&set["spec"]["selector"]));
    let nodes = map(set, "/spec/template/spec/nodeSelector").into_iter().flatten();
    let nodes: Vec<String> =
        nodes.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default())).collect();
    lines.field(0, "Node-Selector", non_empty_or(nodes.join(","), "<none>"));
    lines.labels(0, "Labels", set.meta_map("labels"));
    lines.annotations(0, set);
    for (title, field) in [
        ("Desired Number of Nodes Scheduled", "desiredNumberScheduled"),
        ("Current Number of Nodes Scheduled", "currentNumberScheduled"),
        ("Number of Nodes Scheduled with Up-to-date Pods", "updatedNumberScheduled"),
        ("Number of Nodes Scheduled with Available Pods", "numberAvailable"),
        ("Number of Nodes Misscheduled", "numberMisscheduled"),
    ] {
        // Use a space instead of a tab, as kubectl does: these long titles would widen the column for all other fields.
        lines.line(0, format!("{title}: {}", non_empty_or(text_at(set, &format!("/status/{field}")), "0")));
    }
    lines.field(0, "Pods Status", pods_status(pods));
    containers::pod_template(lines, &set["spec"]["template"]);
    conditions(lines, items(set, "/status/conditions"));
}

/// Describes a ReplicaSet or a ReplicationController.
pub(super) fn replicas(lines: &mut Lines, set: &Value, pods: &[Value]) {
    let labels = &set["spec"]["selector"];
    let is_replication_controller = set["kind"] == "ReplicationController";
    lines.field(0, "Name", set.name());
    lines.field(0, "Namespace", set.namespace());
    lines.field(
        0,
        "Selector",
        selector(&if is_replication_controller { json!({"matchLabels": labels}) } else { labels.clone() }),
    );
    lines.labels(0, "Labels", set.meta_map("labels"));
    lines.annotations(0, set);
    lines.optional(0, "Controlled By", controller(set));
    let (current, desired) = (
        non_empty_or(text_at(set, "/status/replicas"), "0"),
        non_empty_or(text_at(set, "/spec/replicas"), "1"),
    );
    lines.field(0, "Replicas", format!("{current} current / {desired} desired"));
    lines.field(0, "Pods Status", pods_status(pods));
    containers::pod_template(lines, &set["spec"]["template"]);
    conditions(lines, items(set, "/status/conditions"));
}

/// Writes conditions as kubectl does for Deployments, plus the message, which explains what the workload is waiting
/// for.
pub(super) fn conditions(lines: &mut Lines, conditions: &[Value]) {
    if conditions.is_empty() {
        return;
    }
    lines.line(0, "Conditions:");
    lines.line(1, "Type\tStatus\tReason\tMessage");
    lines.line(1, "----\t------\t------\t-------");
    for condition in conditions {
        let cells = ["/type", "/status", "/reason", "/message"].map(|field| text_at(condition, field));
        lines.line(1, cells.join("\t").trim_end());
    }
}

/// Formats a label selector, as `app=web,tier in (a,b)`.
pub(super) fn selector(selector: &Value) -> String {
    let mut parts: Vec<String> = Vec::new();
    for (key, value) in map(selector, "/matchLabels").into_iter().flatten() {
        parts.push(format!("{key}={}", value.as_str().unwrap_or_default()));
    }
    for expression in items(selector, "/matchExpressions") {
        let (key, values) = (text_at(expression, "/key"), joined(items(expression, "/values"), ","));
        parts.push(match expression["operator"].as_str() {
            Some("In") => format!("{key} in ({values})"),
            Some("NotIn") => format!("{key} notin ({values})"),
            Some("DoesNotExist") => format!("!{key}"),
            _ => key,
        });
    }
    parts.join(",")
}

fn pods_status(pods: &[Value]) -> String {
    let count = |phases: &[&str]| {
        pods.iter()
            .filter(|pod| phases.contains(&pod["status"]["phase"].as_str().unwrap_or_default()))
            .count()
    };
    format!(
        "{} Running / {} Waiting / {} Succeeded / {} Failed",
        count(&["Running"]),
        count(&["Pending"]),
        count(&["Succeeded"]),
        count(&["Failed"])
    )
}

fn claim_templates(lines: &mut Lines, templates: &[Value]) {
    if templates.is_empty() {
        return lines.field(0, "Volume Claims", "<none>");
    }
    lines.line(0, "Volume Claims:");
    for template in templates {
        lines.field(1, "Name", template.name());
        lines.field(1, "StorageClass", text_at(template, "/spec/storageClassName"));
        lines.field(1, "Labels", table::labels(template));
        lines.annotations(1, template);
        lines.field(
            1,
            "Capacity",
            non_empty_or(text_at(template, "/spec/resources/requests/storage"), "<default>"),
        );
        lines.field(1, "Access Modes", format!("[{}]", joined(items(template, "/spec/accessModes"), " ")));
    }
}

//! `describe hpa`.

use apimachinery::meta::ObjectExt;
use serde_json::Value;

use super::common::{Lines, items, non_empty_or, text_at, timestamp_at};
use super::set::conditions;

const UNKNOWN: &str = "<unknown>";

pub(super) fn write(lines: &mut Lines, hpa: &Value) {
    let (spec, status) = (&hpa["spec"], &hpa["status"]);
    lines.field(0, "Name", hpa.name());
    lines.field(0, "Namespace", hpa.namespace());
    lines.labels(0, "Labels", hpa.meta_map("labels"));
    lines.annotations(0, hpa);
    lines.field(0, "CreationTimestamp", timestamp_at(hpa, "/metadata/creationTimestamp"));
    let kind = text_at(spec, "/scaleTargetRef/kind");
    lines.field(0, "Reference", format!("{kind}/{}", text_at(spec, "/scaleTargetRef/name")));
    lines.field(0, "Metrics", "( current / target )");
    for (index, metric) in items(spec, "/metrics").iter().enumerate() {
        let (title, current, target) = metric_row(metric, &status["currentMetrics"][index]);
        lines.field(1, &title, format!("{current} / {target}"));
    }
    lines.field(0, "Min replicas", non_empty_or(text_at(spec, "/minReplicas"), "<unset>"));
    lines.field(0, "Max replicas", text_at(spec, "/maxReplicas"));
    if !spec["behavior"].is_null() {
        lines.line(0, "Behavior:");
        rules(lines, "Scale Up", &spec["behavior"]["scaleUp"]);
        rules(lines, "Scale Down", &spec["behavior"]["scaleDown"]);
    }
    let count = |field: &str| non_empty_or(text_at(status, field), "0");
    let pods = format!("{} current / {} desired", count("/currentReplicas"), count("/desiredReplicas"));
    lines.field(0, &format!("{kind} pods"), pods);
    conditions(lines, items(status, "/conditions"));
}

/// Returns a metric's title, current value and target.
fn metric_row(metric: &Value, current: &Value) -> (String, String, String) {
    let kind = metric["type"].as_str().unwrap_or_default();
    // The source's field is named after the metric type, with a lowercase first letter.
    let source_field =
        kind.char_indices().map(|(index, c)| if index == 0 { c.to_ascii_lowercase() } else { c });
    let source_field: String = source_field.collect();
    let (source, current_value) = (&metric[&source_field], &current[&source_field]["current"]);
    let target = &source["target"];
    let name = text_at(source, "/metric/name");
    let is_average = !target["averageValue"].is_null();
    let target_label = if is_average { "(target average value)" } else { "(target value)" };
    let label = match kind {
        "External" => format!("{name:?} {target_label}"),
        "Object" => {
            let described_object = &source["describedObject"];
            format!(
                "{name:?} on {}/{} {target_label}",
                text_at(described_object, "/kind"),
                text_at(described_object, "/name")
            )
        }
        "Pods" => format!("{name:?} on pods"),
        "ContainerResource" => {
            format!(
                "resource {} of container {:?} on pods",
                text_at(source, "/name"),
                text_at(source, "/container")
            )
        }
        _ => format!("resource {} on pods", text_at(source, "/name")),
    };
    if target["averageUtilization"].is_null() {
        let field = if is_average { "/averageValue" } else { "/value" };
        return (label, non_empty_or(text_at(current_value, field), UNKNOWN), text_at(target, field));
    }
    let used = text_at(current_value, "/averageUtilization");
    let used = if used.is_empty() {
        UNKNOWN.to_owned()
    } else {
        format!("{used}% ({})", text_at(current_value, "/averageValue"))
    };
    let title = format!("{label}  (as a percentage of request)");
    (title, used, format!("{}%", text_at(target, "/averageUtilization")))
}

fn rules(lines: &mut Lines, title: &str, rules: &Value) {
    if rules.is_null() {
        return;
    }
    lines.line(1, format!("{title}:"));
    let window = text_at(rules, "/stabilizationWindowSeconds");
    if !window.is_empty() {
        lines.line(2, format!("Stabilization Window: {window} seconds"));
    }
    let tolerance = text_at(rules, "/tolerance");
    if !tolerance.is_empty() {
        lines.line(2, format!("Tolerance: {tolerance}"));
    }
    let policies = items(rules, "/policies");
    if policies.is_empty() {
        return;
    }
    lines.line(2, format!("Select Policy: {}", non_empty_or(text_at(rules, "/selectPolicy"), "Max")));
    lines.line(2, "Policies:");
    for policy in policies {
        let [kind, value, period] = ["/type", "/value", "/periodSeconds"].map(|field| text_at(policy, field));
        lines.line(3, format!("- Type: {kind}\tValue: {value}\tPeriod: {period} seconds"));
    }
}

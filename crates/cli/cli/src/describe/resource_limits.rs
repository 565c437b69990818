//! `describe` for ResourceQuotas, LimitRanges and the namespaces that contain them.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt;
use apimachinery::quantity::Quantity;
use serde_json::Value;

use super::common::{Lines, items, joined, map, text_at, timestamp_at, value_text};

/// The LimitRange columns and the fields that they show.
const LIMIT_COLUMNS: [(&str, &str); 7] = [
    ("Type", ""),
    ("Resource", ""),
    ("Min", "min"),
    ("Max", "max"),
    ("Default Request", "defaultRequest"),
    ("Default Limit", "default"),
    ("Max Limit/Request Ratio", "maxLimitRequestRatio"),
];

pub(super) fn quota(lines: &mut Lines, quota: &Value) {
    lines.field(0, "Name", quota.name());
    lines.field(0, "Namespace", quota.namespace());
    scopes(lines, 0, " * ", quota);
    lines.line(0, "Resource\tUsed\tHard");
    lines.line(0, "--------\t----\t----");
    usage_rows(lines, 0, quota);
}

pub(super) fn limit_range(lines: &mut Lines, range: &Value) {
    lines.field(0, "Name", range.name());
    lines.field(0, "Namespace", range.namespace());
    limits_head(lines, "");
    limits(lines, "", range);
}

/// Writes a namespace's conditions and all of its ResourceQuotas and LimitRanges.
pub(super) fn namespace_details(lines: &mut Lines, namespace: &Value, quotas: &[Value], ranges: &[Value]) {
    let conditions = items(namespace, "/status/conditions");
    if !conditions.is_empty() {
        lines.line(0, "Conditions:");
        lines.line(1, "Type\tStatus\tLastTransitionTime\tReason\tMessage");
        lines.line(1, "----\t------\t------------------\t------\t-------");
        for condition in conditions {
            let field_text = |field: &str| text_at(condition, &format!("/{field}"));
            let when = timestamp_at(condition, "/lastTransitionTime");
            let cells =
                [field_text("type"), field_text("status"), when, field_text("reason"), field_text("message")];
            lines.line(1, cells.join("\t"));
        }
    }
    lines.line(0, "");
    if quotas.is_empty() {
        lines.line(0, "No resource quota.");
    } else {
        lines.line(0, "Resource Quotas");
    }
    for quota in quotas {
        lines.field(1, "Name", quota.name());
        scopes(lines, 1, "* ", quota);
        lines.line(1, "Resource\tUsed\tHard");
        lines.line(1, "--------\t---\t---");
        usage_rows(lines, 1, quota);
    }
    lines.line(0, "");
    if ranges.is_empty() {
        return lines.line(0, "No LimitRange resource.");
    }
    lines.line(0, "Resource Limits");
    limits_head(lines, " ");
    ranges.iter().for_each(|range| limits(lines, " ", range));
}

fn scopes(lines: &mut Lines, level: usize, bullet: &str, quota: &Value) {
    let mut scopes = items(quota, "/spec/scopes").to_vec();
    if scopes.is_empty() {
        return;
    }
    scopes.sort_by_key(value_text);
    lines.field(level, "Scopes", joined(&scopes, ", "));
    for scope in &scopes {
        let help = match scope.as_str() {
            Some("Terminating") => {
                "Matches all pods that have an active deadline. These pods have a limited lifespan on a node \
                before being actively terminated by the system."
            }
            Some("NotTerminating") => {
                "Matches all pods that do not have an active deadline. These pods usually include long running \
                pods whose container command is not expected to terminate."
            }
            Some("BestEffort") => {
                "Matches all pods that do not have resource requirements set. These pods have a best effort \
                quality of service."
            }
            Some("NotBestEffort") => {
                "Matches all pods that have at least one resource requirement set. These pods have a burstable \
                or guaranteed quality of service."
            }
            _ => continue,
        };
        lines.line(level, format!("{bullet}{help}"));
    }
}

fn usage_rows(lines: &mut Lines, level: usize, quota: &Value) {
    for (name, hard) in map(quota, "/status/hard").into_iter().flatten() {
        let used = &quota["status"]["used"][name];
        let used = if used.is_null() { "0".to_owned() } else { canonical_quantity(used) };
        lines.line(level, format!("{name}\t{used}\t{}", canonical_quantity(hard)));
    }
}

fn limits_head(lines: &mut Lines, prefix: &str) {
    let titles = LIMIT_COLUMNS.map(|(title, _)| title);
    lines.line(0, format!("{prefix}{}", titles.join("\t")));
    lines.line(0, format!("{prefix}{}", titles.map(|title| "-".repeat(title.len())).join("\t")));
}

fn limits(lines: &mut Lines, prefix: &str, range: &Value) {
    for limit in items(range, "/spec/limits") {
        let lists = LIMIT_COLUMNS.iter().map(|(_, list)| *list).filter(|list| !list.is_empty());
        let lists: Vec<&Value> = lists.map(|list| &limit[list]).collect();
        let names = lists.iter().filter_map(|list| list.as_object()).flatten().map(|(name, _)| name);
        for name in names.collect::<BTreeSet<_>>() {
            let cells = lists.iter().map(|list| match &list[name.as_str()] {
                Value::Null => "-".to_owned(),
                value => canonical_quantity(value),
            });
            let cells = cells.collect::<Vec<_>>().join("\t");
            lines.line(0, format!("{prefix}{}\t{name}\t{cells}", text_at(limit, "/type")));
        }
    }
}

/// Formats a quantity in canonical form.
fn canonical_quantity(value: &Value) -> String {
    Quantity::from_value(value).map_or_else(|_| value_text(value), |quantity| quantity.to_string())
}

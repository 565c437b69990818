//! `autoscaling/v2` HorizontalPodAutoscaler.

mod checks;

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::{Declared, kind};
use crate::kind::Kind;
use crate::kind::Scope::Namespaced;
use crate::print::{self, AGE, NAME, UNSET, column};
use crate::value::{default_to, entries, is_empty, items, number, object, object_in, text};

pub(crate) static HORIZONTAL_POD_AUTOSCALER: Kind = kind(
    "autoscaling",
    "v2",
    ["HorizontalPodAutoscaler", "horizontalpodautoscalers", "horizontalpodautoscaler"],
    Namespaced,
    &Declared {
        defaults: default_autoscaler,
        checks: checks::check_autoscaler,
        status_checks: |errors, autoscaler, _| checks::check_status(errors, autoscaler),
        columns: &[
            NAME,
            column("Reference", "string", "What is scaled."),
            column("Targets", "string", "Each metric as it is, and as it should be."),
            column("MinPods", "string", "How many pods there are at the least."),
            column("MaxPods", "string", "How many pods there are at the most."),
            column("Replicas", "string", "How many pods there are."),
            AGE,
        ],
        row: autoscaler_row,
        ..Declared::PLAIN
    },
)
.short(&["hpa"])
.with_status()
// What is measured is measured again.
.with_late_status()
.in_categories(&["all"]);

/// Upstream: `SetDefaults_HorizontalPodAutoscaler`.
fn default_autoscaler(autoscaler: &mut Value) {
    let Some(spec) = object(autoscaler, "spec") else { return };
    default_to(spec, "minReplicas", 1);
    if spec.get("metrics").is_none_or(is_empty) {
        let target = json!({"type": "Utilization", "averageUtilization": 80});
        spec.insert(
            "metrics".into(),
            json!([{"type": "Resource", "resource": {"name": "cpu", "target": target}}]),
        );
    }
    if spec.get("behavior").is_some_and(|behavior| !behavior.is_null())
        && let Some(behavior) = object_in(spec, "behavior")
    {
        default_behavior(behavior);
    }
}

/// Who says how fast one way is scaled gets the rest said, too (upstream:
/// `SetDefaults_HorizontalPodAutoscalerBehavior`).
fn default_behavior(behavior: &mut Map<String, Value>) {
    let all = json!({"type": "Percent", "value": 100, "periodSeconds": 15});
    let four = json!({"type": "Pods", "value": 4, "periodSeconds": 15});
    for (way, policies) in [("scaleUp", json!([four, all])), ("scaleDown", json!([all]))] {
        let Some(rules) = object_in(behavior, way) else { continue };
        default_to(rules, "selectPolicy", "Max");
        if rules.get("policies").is_none_or(Value::is_null) {
            rules.insert("policies".into(), policies);
        }
        if way == "scaleUp" {
            default_to(rules, "stabilizationWindowSeconds", 0);
        }
    }
}

fn autoscaler_row(autoscaler: &Value, now: Timestamp) -> Vec<Value> {
    let (spec, status) = (&autoscaler["spec"], &autoscaler["status"]);
    let target = &spec["scaleTargetRef"];
    let least = &spec["minReplicas"];
    vec![
        print::name(autoscaler),
        format!("{}/{}", text(&target["kind"]), text(&target["name"])).into(),
        targets(&spec["metrics"], &status["currentMetrics"]),
        if least.is_null() { UNSET.into() } else { least.to_string().into() },
        number(&spec["maxReplicas"]).to_string().into(),
        number(&status["currentReplicas"]).to_string().into(),
        print::age(autoscaler, now),
    ]
}

/// Each metric as it is and as it should be, the first two in full (`formatHPAMetrics`).
fn targets(metrics: &Value, current: &Value) -> Value {
    const SHOWN: usize = 2;
    let mut told: Vec<String> =
        items(metrics).iter().enumerate().map(|(i, metric)| target(metric, &current[i])).collect();
    if told.is_empty() {
        return print::NONE.into();
    }
    let more = told.len().saturating_sub(SHOWN);
    told.truncate(SHOWN);
    let told = told.join(", ");
    if more > 0 { format!("{told} + {more} more...").into() } else { told.into() }
}

fn target(metric: &Value, current: &Value) -> String {
    // The source's own part stands under its type, in small letters: `resource`, `containerResource`.
    let part = entries(metric).find(|(name, _)| *name != "type").map_or("", |(name, _)| name);
    let (wanted, now) = (&metric[part]["target"], &current[part]["current"]);
    let shown = |value: &Value| match value {
        Value::Null => "<unknown>".to_owned(),
        Value::String(quantity) => quantity.clone(),
        other => other.to_string(),
    };
    let told = if !wanted["averageUtilization"].is_null() {
        let now = &now["averageUtilization"];
        let now = if now.is_null() { shown(now) } else { format!("{now}%") };
        format!("{now}/{}%", wanted["averageUtilization"])
    } else if !wanted["averageValue"].is_null() {
        format!("{}/{}{}", shown(&now["averageValue"]), shown(&wanted["averageValue"]), average(part))
    } else {
        format!("{}/{}", shown(&now["value"]), shown(&wanted["value"]))
    };
    match part {
        "resource" | "containerResource" => format!("{}: {told}", text(&metric[part]["name"])),
        _ => told,
    }
}

/// What is said of an average over something that is not the pods themselves.
fn average(part: &str) -> &'static str {
    if matches!(part, "object" | "external") { " (avg)" } else { "" }
}

//! `autoscaling/v1` HorizontalPodAutoscaler: a single CPU target, with the other v2 fields in annotations (upstream:
//! `pkg/apis/autoscaling/v1/conversion.go`).

use apimachinery::schema::{Schema, check, strict_json};
use serde_json::{Map, Value, json};

use super::Version;
use crate::kind::Kind;
use crate::kinds::declared::autoscaler::HORIZONTAL_POD_AUTOSCALER as STORED;
use crate::value::{is_empty, object_in};

/// The registry entry for this version.
pub(super) static VERSION: Version = Version {
    served: Kind { version: "v1", ..STORED },
    stored: &STORED,
    field_labels: &[],
    to_stored,
    from_stored,
    null_fields: &[],
    check_new: |_| Vec::new(),
};

/// The v2 fields that v1 lacks, and the annotations that preserve them.
const ROUND_TRIP_ANNOTATIONS: [(&str, &str, &str); 4] = [
    ("spec", "metrics", "autoscaling.alpha.kubernetes.io/metrics"),
    ("spec", "behavior", "autoscaling.alpha.kubernetes.io/behavior"),
    ("status", "currentMetrics", "autoscaling.alpha.kubernetes.io/current-metrics"),
    ("status", "conditions", "autoscaling.alpha.kubernetes.io/conditions"),
];

/// The location of CPU utilization in v2, and the corresponding v1 field.
const CPU_FIELDS: [(&str, &str, &str, &str); 2] = [
    ("spec", "metrics", "target", "targetCPUUtilizationPercentage"),
    ("status", "currentMetrics", "current", "currentCPUUtilizationPercentage"),
];

fn from_stored(autoscaler: &mut Map<String, Value>) {
    for (part, list, value_key, field) in CPU_FIELDS {
        let Some(part) = autoscaler.get_mut(part).and_then(Value::as_object_mut) else { continue };
        let Some(metrics) = part.get_mut(list).and_then(Value::as_array_mut) else { continue };
        let Some(index) = metrics.iter().position(|metric| is_cpu(metric, value_key)) else { continue };
        let percent = metrics.remove(index)["resource"][value_key]["averageUtilization"].take();
        part.insert(field.to_owned(), percent);
    }
    for (part, field, annotation) in ROUND_TRIP_ANNOTATIONS {
        let part = autoscaler.get_mut(part).and_then(Value::as_object_mut);
        let Some(value) = part.and_then(|part| part.remove(field)).filter(|value| !is_empty(value)) else {
            continue;
        };
        let metadata = object_in(autoscaler, "metadata");
        if let Some(annotations) = metadata.and_then(|metadata| object_in(metadata, "annotations")) {
            annotations.insert(annotation.to_owned(), value.to_string().into());
        }
    }
}

fn to_stored(autoscaler: &mut Map<String, Value>) {
    for (part, field, annotation) in ROUND_TRIP_ANNOTATIONS {
        let annotations = autoscaler.get_mut("metadata").and_then(|m| m.get_mut("annotations"));
        let Some(annotations) = annotations.and_then(Value::as_object_mut) else { continue };
        let Some(text) = annotations.remove(annotation) else { continue };
        // Invalid annotations are dropped, as upstream.
        let Some(value) = decode_annotation(part, field, text.as_str().unwrap_or_default()) else { continue };
        if let Some(part) = object_in(autoscaler, part) {
            part.insert(field.to_owned(), value);
        }
    }
    for (part, list, value_key, field) in CPU_FIELDS {
        let Some(part) = autoscaler.get_mut(part).and_then(Value::as_object_mut) else { continue };
        let Some(percent) = part.remove(field).filter(|percent| !percent.is_null()) else { continue };
        let mut utilization = json!({"averageUtilization": percent});
        if value_key == "target" {
            utilization["type"] = "Utilization".into();
        }
        let metric = json!({"type": "Resource", "resource": {"name": "cpu", value_key: utilization}});
        if let Some(metrics) = crate::value::list_in(part, list) {
            metrics.push(metric);
        }
    }
    let metadata = autoscaler.get_mut("metadata").and_then(Value::as_object_mut);
    if let Some(metadata) = metadata.filter(|metadata| metadata.get("annotations").is_some_and(is_empty)) {
        metadata.remove("annotations");
    }
}

/// Decodes the JSON in an annotation as the field `part.field` of the stored version.
fn decode_annotation(part: &str, field: &str, text: &str) -> Option<Value> {
    let mut object = Value::Null;
    object[part][field] = strict_json::parse(text.as_bytes()).ok()?.value;
    check::decode(&mut object, Schema::builtin().gvk(&STORED.api_version(), STORED.kind)?).ok()?;
    object[part].get_mut(field).map(Value::take)
}

fn is_cpu(metric: &Value, value_key: &str) -> bool {
    let resource = &metric["resource"];
    metric["type"] == "Resource"
        && resource["name"] == "cpu"
        && !resource[value_key]["averageUtilization"].is_null()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn non_cpu_fields_round_trip_through_annotations() {
        let target = json!({"kind": "Deployment", "name": "a"});
        let memory = json!({"type": "Resource", "resource": {"name": "memory",
            "target": {"type": "AverageValue", "averageValue": "1Gi"}}});
        let cpu = json!({"type": "Resource", "resource": {"name": "cpu",
            "target": {"type": "Utilization", "averageUtilization": 70}}});
        let policy = json!({"type": "Pods", "value": 1, "periodSeconds": 60});
        let v2 = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "a"},
            "spec": {"maxReplicas": 3, "metrics": [memory, cpu], "behavior": {"scaleDown": {"policies": [policy]}},
                "scaleTargetRef": target}, "status": {"currentReplicas": 1, "desiredReplicas": 2}});
        let mut v1 = v2.clone();
        VERSION.from_stored(&mut v1);
        assert_eq!(
            (&v1["apiVersion"], &v1["spec"]),
            (
                &json!("autoscaling/v1"),
                &json!({"maxReplicas": 3, "targetCPUUtilizationPercentage": 70, "scaleTargetRef": target})
            )
        );
        let annotation = v1["metadata"]["annotations"]["autoscaling.alpha.kubernetes.io/metrics"].as_str();
        assert_eq!(annotation, Some(&*json!([memory]).to_string()));
        VERSION.to_stored(&mut v1);
        assert_eq!(v1, v2);
    }
}

//! Builds OpenAPI schemas for custom resources from their CRDs (upstream:
//! `apiextensions-apiserver/pkg/controller/openapi`).

use std::sync::Arc;

use apimachinery::schema::descriptions::Descriptions;
use registry::Kind;
use serde_json::{Map, Value, json};

use super::gvk;

/// A type whose descriptions of `apiVersion`, `kind` and `metadata` apply to all objects.
const GENERIC_DESCRIPTION_TYPE: &str = "core.v1.ConfigMap";

/// The name of a custom kind's schema: `com.example.stable.v1.CronTab`.
pub(super) fn name(api_version: &str, kind: &str) -> String {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let group: Vec<&str> = group.rsplit('.').collect();
    format!("{}.{version}.{kind}", group.join("."))
}

/// The schemas of the kind and of its list.
pub(super) fn schemas(
    kind: &Kind,
    definitions: &[Arc<Value>],
    descriptions: &Descriptions,
    for_v2: bool,
) -> Vec<(String, Value)> {
    let api_version = kind.api_version();
    let defines = |definition: &&Arc<Value>| {
        let spec = &definition["spec"];
        spec["group"] == kind.group && spec["names"]["plural"] == kind.plural
    };
    let versions = definitions.iter().find(defines).map(|definition| &definition["spec"]["versions"]);
    let mut versions = versions.and_then(Value::as_array).into_iter().flatten();
    let version = versions.find(|version| version["name"] == kind.version);
    let mut schema = version.map(|version| version["schema"]["openAPIV3Schema"].clone()).unwrap_or_default();
    // OpenAPI v2 clients treat the listed properties as exhaustive and would reject preserved unknown fields.
    let is_open = for_v2 && schema["x-kubernetes-preserve-unknown-fields"] == true;
    if is_open || !schema.is_object() {
        schema = json!({});
    } else if for_v2 {
        simplify(&mut schema);
    }
    if !is_open {
        if !schema["properties"].is_object() {
            schema["properties"] = json!({});
        }
        add_meta(&mut schema["properties"], "ObjectMeta", descriptions);
    }
    schema["type"] = "object".into();
    schema["x-kubernetes-group-version-kind"] = json!([gvk(kind.group, kind.version, kind.kind)]);
    let reference = format!("#/components/schemas/{}", name(&api_version, kind.kind));
    let mut list = json!({
        "description": format!("{} is a list of {}", kind.list_kind(), kind.kind),
        "type": "object",
        "required": ["items"],
        "properties": {"items": {
            "description": format!("List of {}.", kind.plural),
            "type": "array",
            "items": {"$ref": reference},
        }},
        "x-kubernetes-group-version-kind": [gvk(kind.group, kind.version, &kind.list_kind())],
    });
    add_meta(&mut list["properties"], "ListMeta", descriptions);
    vec![(name(&api_version, kind.kind), schema), (name(&api_version, &kind.list_kind()), list)]
}

/// Adds the `apiVersion`, `kind` and `metadata` properties.
fn add_meta(properties: &mut Value, meta: &str, descriptions: &Descriptions) {
    for field in ["apiVersion", "kind"] {
        properties[field] =
            json!({"type": "string", "description": descriptions.for_field(GENERIC_DESCRIPTION_TYPE, field)});
    }
    properties["metadata"] = json!({
        "description": descriptions.for_field(GENERIC_DESCRIPTION_TYPE, "metadata"),
        "allOf": [{"$ref": format!("#/components/schemas/io.k8s.apimachinery.pkg.apis.meta.v1.{meta}")}],
    });
}

/// Removes the constructs that OpenAPI v2 clients do not support (upstream: `ToStructuralOpenAPIV2`).
fn simplify(schema: &mut Value) {
    let Value::Object(fields) = schema else { return };
    for keyword in ["allOf", "oneOf", "anyOf", "not", "default"] {
        fields.remove(keyword);
    }
    let is_nullable = fields.remove("nullable").is_some_and(|nullable| nullable == true);
    let preserves = fields.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(true));
    if is_nullable || preserves {
        fields.remove("items");
        fields.remove("properties");
    }
    let type_name = fields.get("type").and_then(Value::as_str).unwrap_or_default();
    let is_unknown =
        type_name == "array" && !fields.contains_key("items") || type_name == "object" && preserves;
    if is_nullable || is_unknown {
        fields.remove("type");
    }
    let nullable = |properties: &Map<String, Value>| -> Vec<String> {
        let nullable = properties.iter().filter(|(_, property)| property["nullable"] == true);
        nullable.map(|(name, _)| name.clone()).collect()
    };
    let optional = fields.get("properties").and_then(Value::as_object).map(nullable).unwrap_or_default();
    if let Some(Value::Array(required)) = fields.get_mut("required") {
        required.retain(|name| !optional.iter().any(|optional| name == optional));
        if required.is_empty() {
            fields.remove("required");
        }
    }
    if let Some(Value::Object(properties)) = fields.get_mut("properties") {
        properties.values_mut().for_each(simplify);
    }
    for inner in ["items", "additionalProperties"] {
        fields.get_mut(inner).into_iter().for_each(simplify);
    }
}

//! Builds `/openapi/v2` by merging the documents of [`super::build`] and converting them to Swagger 2.0. It is written
//! incrementally, so only one group version is held as JSON values at a time.

use std::collections::BTreeSet;

use apimachinery::schema::Schema;
use apimachinery::schema::descriptions::Descriptions;
use serde_json::{Map, Value, json};

use super::{Kinds, gnostic};
use crate::aggregation::AggregatedDocument;
use crate::discovery;

const V3_REFERENCE: &str = "#/components/schemas/";
const REFERENCE: &str = "#/definitions/";

/// The document as JSON.
pub(super) fn json(kinds: &Kinds, aggregated: &[AggregatedDocument]) -> Vec<u8> {
    let (mut paths, mut definitions) = (Vec::new(), Vec::new());
    let put = |out: &mut Vec<u8>, name: &str, value: &Value| {
        out.extend_from_slice(if out.is_empty() { b"" } else { b"," });
        serde_json::to_writer(&mut *out, name).expect("writing to memory");
        out.push(b':');
        serde_json::to_writer(out, value).expect("writing to memory");
    };
    let documents = (kinds, aggregated);
    visit_entries(
        documents,
        |name, item| put(&mut paths, name, item),
        |name, schema| put(&mut definitions, name, schema),
    );
    let head = format!(r#"{{"swagger":"2.0","info":{},"paths":{{"#, info());
    [head.as_bytes(), &paths, br#"},"definitions":{"#, &definitions, b"}}"].concat()
}

/// The document as gnostic's protobuf.
pub(super) fn protobuf(kinds: &Kinds, aggregated: &[AggregatedDocument]) -> Vec<u8> {
    let (mut paths, mut definitions) = (Vec::new(), Vec::new());
    visit_entries(
        (kinds, aggregated),
        |name, item| gnostic::add_path(&mut paths, name, item),
        |name, schema| gnostic::add_definition(&mut definitions, name, schema),
    );
    gnostic::document(&info(), &paths, &definitions)
}

fn info() -> Value {
    json!({"title": "Kubernetes", "version": format!("v{}.0", Schema::builtin().release())})
}

/// Visits every path and definition. Definitions are deduplicated by name, since those shared between servers are
/// Kubernetes' own types.
fn visit_entries(
    (kinds, aggregated): (&Kinds, &[AggregatedDocument]),
    mut path: impl FnMut(&str, &Value),
    mut definition: impl FnMut(&str, &Value),
) {
    let descriptions = Descriptions::load();
    let mut seen = BTreeSet::new();
    for (_, group, version) in discovery::group_version_paths(&kinds.catalogue) {
        let mut document = super::build(kinds, group, version, &descriptions, true);
        for (name, item) in take(&mut document, "/paths") {
            path(&name, &path_item(item));
        }
        for (name, schema) in take(&mut document, "/components/schemas") {
            if seen.insert(name.clone()) {
                definition(&name, &self::schema(schema));
            }
        }
    }
    for (path_prefix, document) in aggregated {
        let entries = |field: &str| document[field].as_object().into_iter().flatten();
        for (name, item) in entries("paths").filter(|(name, _)| name.starts_with(path_prefix)) {
            path(name, item);
        }
        for (name, schema) in entries("definitions") {
            if seen.insert(name.clone()) {
                definition(name, schema);
            }
        }
    }
}

fn take(document: &mut Value, pointer: &str) -> Map<String, Value> {
    match document.pointer_mut(pointer).map(Value::take) {
        Some(Value::Object(map)) => map,
        _ => Map::new(),
    }
}

fn path_item(mut item: Value) -> Value {
    for (method, operation) in item.as_object_mut().into_iter().flatten() {
        if method == "parameters" {
            flatten(operation);
        } else {
            self::operation(operation);
        }
    }
    item
}

/// Moves the fields of each parameter's schema into the parameter itself.
fn flatten(parameters: &mut Value) {
    for parameter in parameters.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        if let Some(Value::Object(schema)) = parameter.remove("schema") {
            parameter.extend(schema);
        }
    }
}

/// Converts an operation to v2: the body becomes a parameter, and media types move to the operation.
fn operation(operation: &mut Value) {
    flatten(&mut operation["parameters"]);
    let Some(operation) = operation.as_object_mut() else { return };
    let mut consumes = json!(["*/*"]);
    if let Some(mut body) = operation.remove("requestBody") {
        let content = take(&mut body, "/content");
        consumes = content.keys().cloned().collect();
        let schema = content.into_iter().next().map(|(_, mut media)| self::schema(media["schema"].take()));
        let mut parameter = json!({"name": "body", "in": "body", "schema": schema});
        if !body["required"].is_null() {
            parameter["required"] = body["required"].take();
        }
        if let Some(parameters) = operation.get_mut("parameters").and_then(Value::as_array_mut) {
            parameters.insert(0, parameter);
        }
    }
    let mut produces = BTreeSet::new();
    for (_, response) in operation.get_mut("responses").and_then(Value::as_object_mut).into_iter().flatten() {
        let content = take(response, "/content");
        produces.extend(content.keys().cloned());
        if let Some((_, mut media)) = content.into_iter().next() {
            response["schema"] = self::schema(media["schema"].take());
        }
        if let Some(response) = response.as_object_mut() {
            response.remove("content");
        }
    }
    operation.insert("consumes".to_owned(), consumes);
    operation.insert("produces".to_owned(), produces.into_iter().collect());
    operation.insert("schemes".to_owned(), json!(["https"]));
}

/// Converts a schema to v2: unwraps references from `allOf` and removes `oneOf`.
fn schema(mut schema: Value) -> Value {
    let Some(fields) = schema.as_object_mut() else { return schema };
    if let Some(Value::Array(all)) = fields.remove("allOf") {
        for subschema in all {
            if let Value::Object(subschema) = subschema {
                fields.extend(subschema);
            }
        }
    }
    if fields.remove("oneOf").is_some() {
        fields.insert("type".to_owned(), "string".into());
    }
    if let Some(Value::String(reference)) = fields.get_mut("$ref") {
        *reference = reference.replacen(V3_REFERENCE, REFERENCE, 1);
    }
    fields.remove("default");
    for inner in ["items", "additionalProperties"] {
        if let Some(value) = fields.get_mut(inner) {
            *value = self::schema(value.take());
        }
    }
    if let Some(Value::Object(properties)) = fields.get_mut("properties") {
        properties.values_mut().for_each(|property| *property = self::schema(property.take()));
    }
    schema
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_unwrapped_and_quantities_are_strings() {
        let converted = schema(json!({"properties": {
            "a": {"allOf": [{"$ref": "#/components/schemas/x.Y"}], "default": {}, "description": "said"},
            "b": {"type": "array", "items": {"allOf": [{"$ref": "#/components/schemas/x.Z"}], "default": {}}},
            "c": {"oneOf": [{"type": "string"}, {"type": "number"}]},
        }}));
        let expected = json!({"properties": {
            "a": {"$ref": "#/definitions/x.Y", "description": "said"},
            "b": {"type": "array", "items": {"$ref": "#/definitions/x.Z"}},
            "c": {"type": "string"},
        }});
        assert_eq!(converted, expected);
    }

    #[test]
    fn a_body_is_a_parameter() {
        let mut converted = json!({"parameters": [{"name": "pretty", "in": "query", "schema": {"type": "string"}}],
            "requestBody": {"required": true, "content": {"*/*": {"schema": {"$ref": "#/components/schemas/x"}}}},
            "responses": {"200": {"description": "OK", "content": {"application/json":
                {"schema": {"$ref": "#/components/schemas/x"}}}}}});
        operation(&mut converted);
        let expected = json!({"parameters": [
                {"name": "body", "in": "body", "required": true, "schema": {"$ref": "#/definitions/x"}},
                {"name": "pretty", "in": "query", "type": "string"}],
            "responses": {"200": {"description": "OK", "schema": {"$ref": "#/definitions/x"}}},
            "consumes": ["*/*"], "produces": ["application/json"], "schemes": ["https"]});
        assert_eq!(converted, expected);
    }
}

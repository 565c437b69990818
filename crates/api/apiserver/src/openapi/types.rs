//! Builds the schemas of all types that a document's kinds reference.

use std::collections::BTreeSet;

use apimachinery::schema::descriptions::Descriptions;
use apimachinery::schema::{ElementType, Field, FieldShape, JsonForm, Schema, TypeId};
use serde_json::{Map, Value, json};

use super::gvk;

/// The schemas of a document, each type once.
pub(super) struct Schemas<'a> {
    schema: &'static Schema,
    descriptions: &'a Descriptions,
    definitions: Map<String, Value>,
    seen: BTreeSet<TypeId>,
}

/// A reference to the schema of a type.
pub(super) fn reference(schema: &Schema, id: TypeId) -> Value {
    json!({"$ref": format!("#/components/schemas/{}", schema.openapi_name(id))})
}

impl<'a> Schemas<'a> {
    pub(super) fn new(schema: &'static Schema, descriptions: &'a Descriptions) -> Self {
        Self { schema, descriptions, definitions: Map::new(), seen: BTreeSet::new() }
    }

    pub(super) fn into_json(self) -> Map<String, Value> {
        self.definitions
    }

    /// Adds a kind and all types that it references.
    pub(super) fn add(&mut self, api_version: &str, kind: &str) {
        let Some(id) = self.schema.gvk(api_version, kind) else { return };
        self.add_type(id);
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let name = self.schema.openapi_name(id);
        let entry = self.definitions.entry(name).or_insert_with(|| json!({}));
        let gvks = &mut entry["x-kubernetes-group-version-kind"];
        let this = gvk(group, version, kind);
        match gvks.as_array_mut() {
            Some(list) if list.contains(&this) => {}
            Some(list) => list.push(this),
            None => *gvks = json!([this]),
        }
    }

    /// Adds a non-kind type by name, and all types that it references.
    pub(super) fn add_named(&mut self, name: &str) {
        self.schema.type_named(name).into_iter().for_each(|id| self.add_type(id));
    }

    fn add_type(&mut self, first: TypeId) {
        let mut pending = vec![first];
        while let Some(id) = pending.pop() {
            if !self.seen.insert(id) {
                continue;
            }
            let mut definition = self.describe(id, &mut pending);
            set_description(&mut definition, self.descriptions.for_type(self.schema.type_name(id)));
            self.definitions.insert(self.schema.openapi_name(id), definition);
        }
    }

    fn describe(&self, id: TypeId, pending: &mut Vec<TypeId>) -> Value {
        match self.schema.json_form(id) {
            JsonForm::Struct => {}
            JsonForm::WrappedList(item) => return json!({"type": "array", "items": self.item(item, pending)}),
            JsonForm::Quantity => return json!({"oneOf": [{"type": "string"}, {"type": "number"}]}),
            JsonForm::Time | JsonForm::MicroTime => return json!({"type": "string", "format": "date-time"}),
            JsonForm::IntOrString => {
                return json!({"oneOf": [{"type": "integer"}, {"type": "string"}], "format": "int-or-string"});
            }
            JsonForm::AnyObject => return json!({"type": "object"}),
            JsonForm::Any | JsonForm::SchemaOrList | JsonForm::SchemaOrBool | JsonForm::SchemaOrStrings => {
                return json!({});
            }
        }
        let type_name = self.schema.type_name(id);
        let mut properties = Map::new();
        let mut add = |name: &str, mut property: Value| {
            set_description(&mut property, self.descriptions.for_field(type_name, name));
            properties.insert(name.to_owned(), property);
        };
        if self.schema.has_type_meta(id) {
            add("apiVersion", json!({"type": "string"}));
            add("kind", json!({"type": "string"}));
        }
        let mut required = Vec::new();
        for field in self.schema.fields(id) {
            add(field.name, self.property(field, pending));
            if field.is_required() {
                required.push(field.name);
            }
        }
        let mut definition = json!({"type": "object", "properties": properties});
        if !required.is_empty() {
            definition["required"] = json!(required);
        }
        definition
    }

    fn property(&self, field: &Field, pending: &mut Vec<TypeId>) -> Value {
        let mut property = match field.shape {
            FieldShape::One(item) => self.item(item, pending),
            FieldShape::List(item) => json!({"type": "array", "items": self.defaulted(item, pending)}),
            FieldShape::Map(item) => {
                json!({"type": "object", "additionalProperties": self.defaulted(item, pending)})
            }
        };
        if let FieldShape::One(item) = field.shape
            && !field.is_pointer()
            && (!field.omit_empty() || matches!(item, ElementType::Type(_)))
        {
            self.set_zero_default(&mut property, item);
        }
        if let Some(list_type) = field.list_type() {
            property["x-kubernetes-list-type"] = list_type.name().into();
        }
        if let Some(map_type) = field.map_type() {
            property["x-kubernetes-map-type"] = map_type.name().into();
        }
        let keys: Vec<&str> = field.list_map_keys().collect();
        if !keys.is_empty() {
            property["x-kubernetes-list-map-keys"] = json!(keys);
        }
        if !field.patch_strategy().is_empty() {
            property["x-kubernetes-patch-strategy"] = field.patch_strategy().into();
        }
        if let Some(key) = field.patch_merge_key() {
            property["x-kubernetes-patch-merge-key"] = key.into();
        }
        property
    }

    /// Returns the schema of a list or map item, with its zero value as the default.
    fn defaulted(&self, item: ElementType, pending: &mut Vec<TypeId>) -> Value {
        let mut schema = self.item(item, pending);
        self.set_zero_default(&mut schema, item);
        schema
    }

    /// Sets the default to Go's zero value, except for types with a custom encoding.
    fn set_zero_default(&self, schema: &mut Value, item: ElementType) {
        schema["default"] = match item {
            ElementType::String => json!(""),
            ElementType::Bool => json!(false),
            ElementType::Int32 | ElementType::Int64 | ElementType::Double => json!(0),
            ElementType::Type(id) if self.schema.json_form(id) == JsonForm::Struct => json!({}),
            ElementType::Bytes | ElementType::Type(_) => return,
        };
    }

    fn item(&self, item: ElementType, pending: &mut Vec<TypeId>) -> Value {
        match item {
            ElementType::String => json!({"type": "string"}),
            ElementType::Bool => json!({"type": "boolean"}),
            ElementType::Int32 => json!({"type": "integer", "format": "int32"}),
            ElementType::Int64 => json!({"type": "integer", "format": "int64"}),
            ElementType::Double => json!({"type": "number", "format": "double"}),
            ElementType::Bytes => json!({"type": "string", "format": "byte"}),
            ElementType::Type(id) => {
                pending.push(id);
                // OpenAPI 3.0 allows no siblings next to `$ref`, so wrap it in `allOf`.
                json!({"allOf": [reference(self.schema, id)]})
            }
        }
    }
}

/// Sets the description, unless it is empty.
fn set_description(schema: &mut Value, description: String) {
    if !description.is_empty() {
        schema["description"] = description.into();
    }
}

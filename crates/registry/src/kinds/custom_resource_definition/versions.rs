//! The versions of a kind (upstream: `validateCustomResourceDefinitionSpec` and what it calls).

use std::collections::BTreeSet;

use apimachinery::field::{FieldError, Path};
use apimachinery::names::dns1035_label;
use apimachinery::structural;
use serde_json::Value;

use crate::check::{self, ErrorList, Errors};
use crate::value::{is_empty, items, text, truth};

const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 9] =
    ["binary", "byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
/// Upstream: `MaxSelectableFields`.
const MAX_SELECTABLE: usize = 8;
/// What the top of a schema may not say of a kind with a status of its own.
const NOT_AT_THE_TOP: [&str; 9] = [
    "enum",
    "default",
    "maxProperties",
    "minProperties",
    "allOf",
    "oneOf",
    "anyOf",
    "not",
    "additionalProperties",
];

pub(super) fn check(errors: &mut Errors, spec: &Value) {
    let (path, all) = (Path::new("spec").child("versions"), items(&spec["versions"]));
    let mut seen = BTreeSet::new();
    for (at, version) in all.iter().enumerate() {
        let path = path.index(at);
        check::name(errors, &path.child("name"), text(&version["name"]), dns1035_label);
        check_version(errors, &path, version);
        seen.insert(text(&version["name"]));
    }
    // Upstream repeats all versions here.
    if seen.len() < all.len() {
        errors.add(FieldError::invalid(&path, "array", "must contain unique version names"));
    }
    if all.iter().filter(|version| truth(&version["storage"])).count() != 1 {
        let words = "must have exactly one version marked as storage version";
        errors.add(FieldError::invalid(&path, "array", words));
    }
}

/// Whether rules in CEL could cost too much, of the versions whose schemas are not as they were: what is in use stays.
pub(super) fn check_costs(errors: &mut Errors, spec: &Value, old: &Value) {
    let path = Path::new("spec").child("versions");
    for (at, version) in items(&spec["versions"]).iter().enumerate() {
        let schema = &version["schema"]["openAPIV3Schema"];
        let known = items(&old["versions"]).iter().find(|known| known["name"] == version["name"]);
        if known.is_none_or(|known| known["schema"]["openAPIV3Schema"] != *schema) {
            let at = path.index(at).child("schema").child("openAPIV3Schema");
            errors.extend(structural::check_costs(schema, &at));
        }
    }
}

fn check_version(errors: &mut Errors, path: &Path, version: &Value) {
    let warning = &version["deprecationWarning"];
    if !warning.is_null() {
        let words = match text(warning) {
            _ if !truth(&version["deprecated"]) => Some("can only be set for deprecated versions"),
            "" => Some("must not be an empty string"),
            said if said.len() > 256 => Some("must be <= 256 characters long"),
            said if said.chars().any(char::is_control) => {
                Some("must only contain printable UTF-8 characters")
            }
            _ => None,
        };
        let at = path.child("deprecationWarning");
        errors.extend(words.map(|words| FieldError::invalid(&at, warning.clone(), words)));
    }
    let (at, schema) = (path.child("schema").child("openAPIV3Schema"), &version["schema"]["openAPIV3Schema"]);
    if schema.is_null() {
        errors.add(FieldError::required(&at, ""));
    } else {
        let has_status = version["subresources"]["status"].is_object();
        if has_status && NOT_AT_THE_TOP.iter().any(|word| !is_empty(&schema[*word])) {
            let words = "only [Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum MaxLength \
                MinLength Pattern MaxItems MinItems UniqueItems MultipleOf Required Items Properties ExternalDocs Example \
                XPreserveUnknownFields XValidations] fields are allowed at the root of the schema if the status subresource \
                is enabled";
            errors.add(FieldError::invalid(&at, "object", words));
        }
        errors.extend(structural::check_schema(schema, &at));
    }
    check_scale(errors, &path.child("subresources"), &version["subresources"]["scale"]);
    for (at, column) in items(&version["additionalPrinterColumns"]).iter().enumerate() {
        check_column(errors, &path.child("additionalPrinterColumns").index(at), column);
    }
    check_selectable(errors, &path.child("selectableFields"), version);
}

fn check_column(errors: &mut Errors, path: &Path, column: &Value) {
    check::required(errors, &path.child("name"), &column["name"]);
    let (at, words) = (path.child("type"), format!("must be one of {}", COLUMN_TYPES.join(",")));
    match text(&column["type"]) {
        "" => errors.add(FieldError::required(&at, words)),
        known if COLUMN_TYPES.contains(&known) => {}
        other => errors.add(FieldError::invalid(&at, other, words)),
    }
    let format = text(&column["format"]);
    if !format.is_empty() && !COLUMN_FORMATS.contains(&format) {
        let words = format!("must be one of {}", COLUMN_FORMATS.join(","));
        errors.add(FieldError::invalid(&path.child("format"), format, words));
    }
    let (at, json_path) = (path.child("JSONPath"), text(&column["jsonPath"]));
    if json_path.is_empty() {
        errors.add(FieldError::required(&at, ""));
    } else {
        // As upstream, the rest of the path is not parsed here. A malformed one gives empty cells.
        check_path(errors, &at, json_path);
    }
}

/// Whether the path is a simple one (upstream: `validateSimpleJSONPath`).
fn check_path(errors: &mut Errors, at: &Path, path: &str) -> bool {
    let is_simple = path.starts_with('.');
    if !is_simple {
        errors.add(FieldError::invalid(at, path, "must be a simple json path starting with ."));
    }
    is_simple
}

fn check_scale(errors: &mut Errors, path: &Path, scale: &Value) {
    if scale.is_null() {
        return;
    }
    for (field, below, words) in [
        ("specReplicasPath", &[".spec."][..], "should be a json path under .spec"),
        ("statusReplicasPath", &[".status."], "should be a json path under .status"),
        ("labelSelectorPath", &[".spec.", ".status."], "should be a json path under either .spec or .status"),
    ] {
        let (at, said) = (path.child(&format!("scale.{field}")), text(&scale[field]));
        if said.is_empty() {
            errors.extend((field != "labelSelectorPath").then(|| FieldError::required(&at, "")));
        } else if check_path(errors, &at, said) && !below.iter().any(|prefix| said.starts_with(prefix)) {
            errors.add(FieldError::invalid(&at, said, words));
        }
    }
}

fn check_selectable(errors: &mut Errors, path: &Path, version: &Value) {
    let (fields, mut seen) = (items(&version["selectableFields"]), BTreeSet::new());
    for (at, field) in fields.iter().enumerate() {
        let (at, said) = (path.index(at).child("jsonPath"), text(&field["jsonPath"]));
        let schema = &version["schema"]["openAPIV3Schema"];
        let found = said.split('.').skip(1).try_fold(schema, |schema, step| {
            schema["properties"].get(step).or_else(|| schema.get("additionalProperties"))
        });
        let mut refuse = |words: &str| errors.add(FieldError::invalid(&at, said, words));
        match found {
            _ if said.is_empty() => errors.add(FieldError::required(&at, "")),
            None => refuse("is an invalid path: does not refer to a valid field"),
            Some(_) if said.split('.').nth(1) == Some("metadata") => {
                refuse("must not point to fields in metadata");
            }
            Some(found) if !matches!(text(&found["type"]), "string" | "boolean" | "integer") => refuse(
                "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are \
                 allowed.",
            ),
            Some(_) if !seen.insert(said) => errors.add(FieldError::duplicate(&at, said)),
            Some(_) => {}
        }
    }
    if seen.len() > MAX_SELECTABLE {
        errors.add(FieldError::too_many(path, seen.len(), MAX_SELECTABLE));
    }
}

/// Upstream: `ValidateCustomResourceDefinitionStoredVersions`.
pub(super) fn check_stored(errors: &mut Errors, definition: &Value) {
    let path = Path::new("status").child("storedVersions");
    let known =
        |name: &Value| items(&definition["spec"]["versions"]).iter().any(|version| version["name"] == *name);
    for (at, name) in
        items(&definition["status"]["storedVersions"]).iter().enumerate().filter(|(_, name)| !known(name))
    {
        let version = text(name);
        let words = format!(
            "missing from spec.versions; {version} was previously a storage version, and must remain in spec.versions until \
             a storage migration ensures no data remains persisted in {version} and removes {version} from \
             status.storedVersions"
        );
        errors.add(FieldError::invalid(&path.index(at), name.clone(), words));
    }
}

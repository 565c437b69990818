//! Shared test helpers that load YAML files and run objects through a strategy.

use std::fs;
use std::path::PathBuf;

use apimachinery::field::FieldError;
use apimachinery::schema::{Schema, normalize};
use registry::{KINDS, Kind, Subresource};
use serde::Deserialize;
use serde_json::Value;

/// The documents of one of this crate's YAML files.
pub(crate) fn documents<T: for<'de> Deserialize<'de>>(path: &str) -> Vec<T> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests").join(path);
    let text = fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    apimachinery::yaml::parse(&text)
        .unwrap_or_else(|e| panic!("{}: {e}", path.display()))
        .into_iter()
        .map(|document| T::deserialize(document).unwrap_or_else(|e| panic!("{}: {e}", path.display())))
        .collect()
}

/// Lists the YAML files in a directory recursively, without their extension.
pub(crate) fn files(dir: &str) -> Vec<String> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests").join(dir);
    let mut names = Vec::new();
    for entry in fs::read_dir(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display())) {
        let entry = entry.expect("a readable folder");
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.path().is_dir() {
            names.extend(files(&format!("{dir}/{name}")).iter().map(|child| format!("{name}/{child}")));
        }
        names.extend(name.strip_suffix(".yaml").map(str::to_owned));
    }
    names.sort();
    names
}

/// The kind with this plural.
pub(crate) fn kind(plural: &str) -> &'static Kind {
    KINDS.iter().find(|kind| kind.plural == plural).unwrap_or_else(|| panic!("no kind {plural}"))
}

/// Returns a sample manifest of the kind.
pub(crate) fn sample(plural: &str) -> Value {
    documents(&format!("samples/{plural}.yaml")).remove(0)
}

/// Returns the object as it would be stored, after defaulting and `prepare_for_create`.
pub(crate) fn created(kind: &Kind, mut object: Value) -> Value {
    let type_id = Schema::builtin().gvk(&kind.api_version(), kind.kind).expect("a known kind");
    let is_fresh = kind.has_subresource(Subresource::Status) && !kind.semantics.keeps_status_on_create;
    if is_fresh && let Some(status) = normalize::initial_status(type_id) {
        object["status"] = status;
    }
    kind.strategy.set_defaults(&mut object);
    kind.strategy.prepare_for_create(&mut object);
    object
}

/// Returns the object's validation errors on create, including metadata errors.
pub(crate) fn validation_errors(kind: &Kind, object: &Value) -> Vec<String> {
    let mut errors = registry::validate_object_meta(kind, object);
    errors.extend(kind.strategy.validate(object));
    errors.extend(kind.strategy.validate_create(object));
    errors.iter().map(FieldError::to_string).collect()
}

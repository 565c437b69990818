//! The annotations with which a CRD tells backups and restores about its operator.

use apimachinery::annotations::{IDENTITY_FIELDS, LINK_LABEL, PAUSE_ANNOTATION, PRIMARY_FIELDS};
use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::names::qualified_name;
use serde_json::Value;

use crate::check::{ErrorList, Errors};

pub(super) fn check(errors: &mut Errors, definition: &Value) {
    let mut require = |key: &str, is_valid: fn(&str) -> bool, format: &str| {
        if let Some(value) = definition.annotation(key).filter(|value| !is_valid(value)) {
            errors.add(FieldError::invalid(
                &Path::new("metadata").child("annotations").key(key),
                value,
                format,
            ));
        }
    };
    require(LINK_LABEL, is_key, "must be the key of a label, such as example.com/cluster");
    require(PAUSE_ANNOTATION, is_assignment, "must be KEY=VALUE, such as example.com/paused=true");
    for key in [IDENTITY_FIELDS, PRIMARY_FIELDS] {
        require(key, is_field_list, "must name fields directly in status, such as clusterId,nodeIds");
    }
}

fn is_key(text: &str) -> bool {
    qualified_name(text).is_ok()
}

fn is_assignment(text: &str) -> bool {
    text.split_once('=').is_some_and(|(key, _)| is_key(key))
}

fn is_field_list(text: &str) -> bool {
    text.chars().all(|character| character.is_ascii_alphanumeric() || "_-, ".contains(character))
}

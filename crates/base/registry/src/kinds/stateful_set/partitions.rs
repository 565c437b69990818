//! Protects the data of a StatefulSet whose members each have a part of it.

use apimachinery::annotations::{MEMBERS, PARTITIONS};
use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::partitions::{Partitions, is_declared_emptied, removes_members};
use serde_json::Value;

pub(super) fn validate_annotation(set: &Value) -> Option<FieldError> {
    let text = set.annotation(PARTITIONS).filter(|text| Partitions::parse(text).is_none())?;
    Some(FieldError::invalid(&annotation_path(PARTITIONS), text, Partitions::SYNTAX))
}

/// Rejects a manifest of `stead new` from before the database grew.
pub(super) fn validate_removal(new: &Value, old: &Value) -> Option<FieldError> {
    if !removes_members(new, old) || is_declared_emptied(new, old) {
        return None;
    }
    let members = new.annotation(MEMBERS)?;
    let detail = format!(
        "this would remove members that have data: keep {}, or run `{}`, which moves their data first",
        old.annotation(MEMBERS)?,
        super::members::scaling_command(old, members.parse().ok()?)?
    );
    Some(FieldError::invalid(&annotation_path(MEMBERS), members, detail))
}

fn annotation_path(key: &str) -> Path {
    Path::new("metadata").child("annotations").key(key)
}

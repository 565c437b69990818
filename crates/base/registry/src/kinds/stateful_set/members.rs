//! Rejects scaling that an application would not notice, such as removing pods that still count as voters.

use apimachinery::annotations::{MEMBERS, MOVE, TEMPLATE_REVISION};
use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use serde_json::Value;

use crate::value::number;

/// The replica counts besides 0 that the annotation [`MEMBERS`] allows.
#[derive(Clone, Copy)]
enum Members {
    Exactly(i64),
    AtLeast(i64),
}

impl Members {
    fn parse(text: &str) -> Option<Self> {
        let count = |digits: &str| digits.parse::<u32>().ok().filter(|count| *count > 0).map(i64::from);
        match text.strip_suffix('+') {
            Some(digits) => count(digits).map(Self::AtLeast),
            None => count(text).map(Self::Exactly),
        }
    }

    fn allows(self, replicas: i64) -> bool {
        match self {
            Self::Exactly(count) => replicas == count,
            Self::AtLeast(count) => replicas >= count,
        }
    }
}

pub(super) fn validate_annotation(set: &Value) -> Option<FieldError> {
    let text = set.annotation(MEMBERS).filter(|text| Members::parse(text).is_none())?;
    let path = Path::new("metadata").child("annotations").key(MEMBERS);
    Some(FieldError::invalid(
        &path,
        text,
        "must be a replica count, such as \"3\", or a minimum, such as \"3+\"",
    ))
}

pub(super) fn validate_scaling(new: &Value, old: &Value) -> Option<FieldError> {
    let members = Members::parse(new.annotation(MEMBERS)?)?;
    let replicas = number(&new["spec"]["replicas"]);
    // A move divides the members between two clusters.
    let is_moving = [new, old].iter().any(|set| set.annotation(MOVE).is_some());
    if is_moving || members.allows(replicas) || [0, number(&old["spec"]["replicas"])].contains(&replicas) {
        return None;
    }
    let detail = match (members, scaling_command(new, replicas)) {
        (Members::Exactly(count), Some(command)) => format!(
            "the database is configured for a replica count of {count}: to change its members, run `{command}`"
        ),
        (Members::Exactly(count), None) => format!(
            "the application is configured for a replica count of {count}: scale to {count} or 0, or change its \
             configuration and then the annotation {MEMBERS}"
        ),
        (Members::AtLeast(count), _) => format!(
            "the application is configured for a replica count of at least {count}: scale to {count}, more or 0, or \
             remove members from it and then lower the annotation {MEMBERS}"
        ),
    };
    Some(FieldError::invalid(&Path::new("spec").child("replicas"), replicas, detail))
}

/// Returns the command that scales a database of `stead new`. Other sets, such as those of charts, have its labels too.
pub(super) fn scaling_command(set: &Value, replicas: i64) -> Option<String> {
    set.annotation(TEMPLATE_REVISION)?;
    let label = |key: &str| set["metadata"]["labels"][key].as_str();
    let app = label("app.kubernetes.io/name")?;
    let name = label("app.kubernetes.io/instance")?;
    Some(format!("stead new {app} {name} -n {} --replicas {replicas} --apply", set.namespace()))
}

//! Converts between an object and its `autoscaling/v1.Scale`.

use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use serde_json::{Value, json};

use crate::endpoints::route::Target;

pub(crate) const API_VERSION: &str = "autoscaling/v1";

/// Returns the Scale of an object.
pub(crate) fn scale_from_object(target: &Target, object: &Value) -> Result<Value, Status> {
    let scale = target.kind.strategy.scale(object).ok_or_else(Status::no_such_path)?;
    let mut status = json!({"replicas": scale.status_replicas});
    if !scale.selector.is_empty() {
        status["selector"] = scale.selector.into();
    }
    let mut metadata = json!({"name": object.name(), "namespace": object.namespace()});
    for field in ["uid", "resourceVersion", "creationTimestamp"] {
        metadata[field] = object["metadata"][field].clone();
    }
    Ok(json!({"kind": "Scale", "apiVersion": API_VERSION, "metadata": metadata,
        "spec": {"replicas": scale.spec_replicas}, "status": status}))
}

/// Returns the object with the replica count from `scale`.
pub(crate) fn write_back(target: &Target, old: &Value, scale: &Value) -> Result<Value, Status> {
    // An absent count means zero, as in Go.
    let replicas = scale["spec"]["replicas"].as_i64().unwrap_or_default();
    if replicas < 0 {
        let path = Path::new("spec").child("replicas");
        let error = FieldError::invalid(&path, replicas, "must be greater than or equal to 0");
        return Err(Status::invalid("Scale.autoscaling", &target.name, &[error]));
    }
    let mut new = old.clone();
    // The Scale's resourceVersion and UID, if set, act as preconditions on the object.
    for field in ["resourceVersion", "uid"] {
        new["metadata"][field] = scale["metadata"][field].clone();
    }
    target.kind.strategy.set_replicas(&mut new, replicas);
    Ok(new)
}

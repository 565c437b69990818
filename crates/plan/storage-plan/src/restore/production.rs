//! Finds the settings with which a copy without isolation would reach the original.

use apimachinery::meta::ObjectExt;
use k8s_openapi::ByteString;
use serde::Deserialize;
use serde_json::Value;

use super::adapt::{id, kind};

/// Returns a warning for each key of a copied Secret or ConfigMap that names a Service in the original's namespace.
/// `saved` has that whole namespace. The warnings reveal no value.
pub fn references(saved: &[Value], copied: &[Value]) -> Vec<String> {
    let services: Vec<&Value> = saved.iter().filter(|object| kind(object) == "Service").collect();
    let mut warnings = Vec::new();
    for object in copied.iter().filter(|object| matches!(kind(object), "Secret" | "ConfigMap")) {
        for (key, value) in object["data"].as_object().into_iter().flatten() {
            let text = match kind(object) {
                "Secret" => String::from_utf8_lossy(&ByteString::deserialize(value).unwrap_or_default().0)
                    .into_owned(),
                _ => value.as_str().unwrap_or_default().to_owned(),
            };
            let is_named =
                |service: &&&Value| text.contains(&format!("{}.{}", service.name(), service.namespace()));
            warnings.extend(services.iter().find(is_named).map(|service| {
                format!(
                    "key {key} of {} names the original's {} in namespace {}, to which the copy can write",
                    id(object),
                    id(service),
                    service.namespace()
                )
            }));
        }
    }
    warnings
}

//! Keeps a recovered cluster from acting as the original towards outside services. It may be only a rehearsal.

use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};

use crate::backup::{API_VERSION, SUSPENDED_BY_RESTORE};
use crate::manifests::kind;

/// The key of a ConfigMap that a recovery fills with the backup's ID, so that pods can stop writing to an archive.
pub const RECOVERED_KEY: &str = "stead-recovered-from";

/// Suspends a heartbeat or an archive, and returns the verb and the arguments of the command that resumes it.
pub(super) fn suspend(object: &mut Value, backup: &str) -> Option<(&'static str, String)> {
    let target = format!("{} -n {}", object.name(), object.namespace());
    match (object["apiVersion"].as_str()?, kind(object)) {
        (API_VERSION, "AlertReceiver") if object["spec"]["format"] == "heartbeat" => {
            object["metadata"]["annotations"][SUSPENDED_BY_RESTORE] = backup.into();
            Some(("annotate", format!("alertreceiver {target} {SUSPENDED_BY_RESTORE}-")))
        }
        ("v1", "ConfigMap") if object["data"][RECOVERED_KEY].is_string() => {
            object["data"][RECOVERED_KEY] = backup.into();
            Some(("patch", format!("configmap {target} -p '{}'", json!({"data": {RECOVERED_KEY: ""}}))))
        }
        _ => None,
    }
}

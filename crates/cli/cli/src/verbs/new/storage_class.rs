//! Checks the StorageClass of a new database, which cannot be changed afterwards.

use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::json;
use stead_console::Out;

use crate::error::Error;
use crate::session::Session;
use crate::verbs::why::items;

/// Returns the reason why claims of this class would get no volume.
pub(super) async fn problem(session: &Session, class: &str) -> Result<Option<String>, Error> {
    let classes = session.resource("storageclasses").await?.collection(None);
    let choices = match session.api.get(&classes).await {
        Ok(list) => {
            let names = Vec::from_iter(
                items(list).iter().filter_map(|one| Some(one["metadata"]["name"].as_str()?.to_owned())),
            );
            if names.iter().any(|name| name == class) || has_static_volume(session, class).await? {
                return Ok(None);
            }
            format!("use one of {}", names.join(", "))
        }
        Err(error) if error.is_forbidden() && is_reported_missing(session, class).await? => {
            "ask an administrator for its name".to_owned()
        }
        Err(error) if error.is_forbidden() => return Ok(None),
        Err(error) => return Err(error),
    };
    Ok(Some(format!(
        "invalid --storage-class {class:?}: there is no such class; {choices}, or omit the flag"
    )))
}

/// PersistentVolumes can have a class that is only a name.
async fn has_static_volume(session: &Session, class: &str) -> Result<bool, Error> {
    let volumes = session.api.get(&session.resource("persistentvolumes").await?.collection(None)).await;
    Ok(volumes.is_ok_and(|list| items(list).iter().any(|volume| volume["spec"]["storageClassName"] == class)))
}

/// Creates a claim in a dry run, and reads the server's warning.
async fn is_reported_missing(session: &Session, class: &str) -> Result<bool, Error> {
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"generateName": "check-"},
        "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    let url = session.resource("pvc").await?.collection(Some(&session.namespace)).with("dryRun", "All");
    let warnings = Warnings::default();
    let result = session.api.with_warnings_to(Out::new(warnings.clone())).create(&url, &claim).await;
    let text = warnings.0.lock();
    Ok(result.is_ok() && String::from_utf8_lossy(&text).contains(&registry::missing_class_phrase(class)))
}

#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<Vec<u8>>>);

impl Write for Warnings {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

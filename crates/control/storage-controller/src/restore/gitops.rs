//! Refuses a restore in place that a GitOps tool would undo.

use http::Method;
use serde_json::Value;
use storage_plan::manifests::ownership::list_managers;
use storage_plan::restore::adapt::{CLAIM, id, kind};

use super::Job;
use super::objects::has_code;
use super::source::Source;
use crate::{Error, Result};

impl Job {
    /// Fails if a tool in this cluster corrects changes to the restored objects. Returns a warning if one outside the
    /// cluster manages them.
    pub(super) async fn check_gitops(&self, source: &Source) -> Result<Option<String>> {
        if self.restore.is_copy() || self.restore.spec.keep_objects {
            return Ok(None);
        }
        let mut objects = Vec::new();
        for saved in source.objects.iter().filter(|object| kind(object) != CLAIM) {
            objects.push(self.get(saved).await?.unwrap_or_else(|| saved.clone()));
        }
        // Messages name the first match, and the workloads are last.
        objects.reverse();
        let managers = list_managers(|path| self.get_if_served(path)).await?;
        if let Some(healing) = managers.self_healing(&objects) {
            return Err(Error::Rejected(format!(
                "{} would reapply its version of {} to the restored data; add --keep-objects if that version is \
                 the right one, or pause it and restore again: {}",
                healing.manager,
                id(healing.object),
                healing.pause_command
            )));
        }
        if let Some(message) = managers.unfinished_sync(&objects) {
            // The step is retried.
            return Err(Error::Other(message));
        }
        Ok(objects.iter().find_map(|object| {
            let tool = managers.external_tool(object)?;
            Some(format!(
                "{tool} may manage {} from another cluster: pause it there, or it undoes the restore",
                id(object)
            ))
        }))
    }

    /// Returns `null` for a path that does not exist.
    pub(super) async fn get_if_served(&self, path: String) -> kube::Result<Value> {
        match informers::send_json(&self.cx.client, Method::GET, &path, &Value::Null).await {
            Err(error) if has_code(&error, 404) => Ok(Value::Null),
            response => response,
        }
    }
}

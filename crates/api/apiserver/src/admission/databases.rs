//! Loads the Secret for the checks of `registry::admission::databases`.

use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use apimachinery::names::kept_name;
use apimachinery::status::Status;
use registry::admission::databases;
use registry::nodes::Write;
use serde_json::Value;

use super::AdmissionChain;
use crate::objects::ownership::Author;

/// The field managers that write whole manifests without server-side apply.
const APPLIERS: [&str; 5] =
    ["argocd-controller", "helm", "kubectl-client-side-apply", "kubectl-create", "kubectl-replace"];
/// A restore may bring back the objects of an earlier database with the same name. It keeps the current passwords.
const RESTORE_MANAGER: &str = "stead-restore";

impl AdmissionChain {
    /// Rejects an object whose manifest would replace the passwords or options of a generated database.
    pub(super) async fn protect_database(&self, author: &Author, write: &Write<'_>) -> Result<(), Status> {
        let is_manifest = match author {
            Author::Server => return Ok(()),
            Author::Client { manager, .. } if manager == RESTORE_MANAGER => return Ok(()),
            Author::Client { manager, .. } => APPLIERS.contains(&manager.as_str()),
            Author::Applied { .. } => true,
        };
        let Some(name) = databases::secret_to_check(write.new, write.old) else { return Ok(()) };
        let Some(secret) = self.find_credentials(write.namespace, &name).await? else { return Ok(()) };
        databases::validate(write.new, write.old, &secret, is_manifest)
            .map_err(|reason| Status::forbidden(&write.kind.resource(), write.name, &reason))
    }

    /// Returns a database's Secret, or else its copy while one of the PVCs that own that exists.
    async fn find_credentials(&self, namespace: &str, name: &str) -> Result<Option<Arc<Value>>, Status> {
        if let Some(secret) = self.find_core("Secret", namespace, name).await? {
            return Ok(Some(secret));
        }
        let Some(kept) = self.find_core("Secret", namespace, &kept_name(name)).await? else {
            return Ok(None);
        };
        for owner in kept.owner_references() {
            let name = owner["name"].as_str().unwrap_or_default();
            let claim = self.find_core("PersistentVolumeClaim", namespace, name).await?;
            if claim.is_some_and(|claim| owner["uid"] == claim.uid() && !claim.is_terminating()) {
                return Ok(Some(Arc::clone(&kept)));
            }
        }
        Ok(None)
    }

    async fn find_core(&self, kind: &str, namespace: &str, name: &str) -> Result<Option<Arc<Value>>, Status> {
        let Some(kind) = registry::by_gvk("v1", kind) else { return Ok(None) };
        self.reader.find(&registry::key(kind, namespace, name)).await
    }
}

//! Gives the restored cluster access to the repository that it was restored from.

use std::collections::BTreeMap;

use anyhow::Result;
use apimachinery::meta::ObjectExt;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use restic_repo::RepositoryLocation;
use restic_repo::settings::{self, CA_BUNDLE, Settings};
use serde::Deserialize;
use serde_json::{Value, json};
use storage_plan::backup::recovery::TEMPORARY_ANNOTATION;
use storage_plan::backup::{API_VERSION, PASSWORD_KEY, SYSTEM_NAMESPACE};

use super::new_uid;

const TEMPORARY_REPOSITORY: &str = "stead-recovery-source";

/// The location and the credentials with which the backup was read.
pub(super) struct Source {
    pub(super) url: String,
    pub(super) password: String,
    pub(super) settings: Settings,
}

impl Source {
    fn is_described_by(&self, object: &Value) -> bool {
        let url = object["spec"]["url"].as_str().unwrap_or_default();
        is_repository(object) && url.trim_end_matches('/') == self.url.trim_end_matches('/')
    }

    /// Returns the name of its BackupRepository in the new cluster.
    pub(super) fn name(&self, objects: &[Value]) -> String {
        objects
            .iter()
            .find(|object| self.is_described_by(object))
            .map_or(TEMPORARY_REPOSITORY, ObjectExt::name)
            .to_owned()
    }

    /// Returns whether the backup has another password for the repository, which has been replaced since.
    fn has_former_password(&self, objects: &[Value]) -> bool {
        let Some(repository) = objects.iter().find(|object| self.is_described_by(object)) else {
            return false;
        };
        let secret = objects.iter().find(|object| {
            object["kind"] == "Secret"
                && object.namespace() == SYSTEM_NAMESPACE
                && repository["spec"]["secretName"] == object.name()
        });
        let secret = secret.and_then(|secret| Secret::deserialize(secret).ok());
        let saved = secret.and_then(|secret| settings::from_secret(&secret, None).remove(PASSWORD_KEY));
        saved.is_some_and(|saved| settings::trim(&saved) != settings::trim(&self.password))
    }

    /// Points the BackupRepository at this machine's folder. If other nodes are restored from it, also creates it and
    /// saves the credentials, because those in the backup may have been revoked. So it does after a change of password.
    pub(super) fn configure(&self, objects: &mut Vec<Value>, node: &str, is_needed: bool) -> Result<()> {
        let is_folder = RepositoryLocation::is_folder(&self.url)?;
        if is_needed && !objects.iter().any(|object| self.is_described_by(object)) {
            objects.retain(|object| !is_repository(object) || object.name() != TEMPORARY_REPOSITORY);
            objects.push(json!({"apiVersion": API_VERSION, "kind": "BackupRepository",
                "metadata": {"name": TEMPORARY_REPOSITORY, "uid": new_uid(), "annotations": {TEMPORARY_ANNOTATION: ""}},
                "spec": {"url": self.url, "namespaces": [SYSTEM_NAMESPACE]}}));
        }
        let is_outdated = self.has_former_password(objects);
        let Some(repository) = objects.iter_mut().find(|object| self.is_described_by(object)) else {
            return Ok(());
        };
        if is_folder {
            repository["spec"]["node"] = node.into();
        }
        if !is_needed && !is_outdated {
            return Ok(());
        }
        let mut settings = self.settings.clone();
        if let Some(spec) = repository["spec"].as_object_mut() {
            spec.remove("caBundle");
            spec.extend(settings.remove(CA_BUNDLE).map(|pem| ("caBundle".to_owned(), pem.into())));
        }
        settings.insert(PASSWORD_KEY.to_owned(), self.password.clone());
        let data: BTreeMap<_, _> =
            settings.into_iter().map(|(key, value)| (key, ByteString(value.into()))).collect();
        // The old Secret stays, because other repositories may share it.
        let name = format!("backup-recovery-{}", new_uid());
        repository["spec"]["secretName"] = json!(name);
        let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "type": "Opaque",
            "metadata": {"name": name, "namespace": SYSTEM_NAMESPACE}, "data": data});
        if repository.name() == TEMPORARY_REPOSITORY {
            secret["metadata"]["ownerReferences"] = json!([{"apiVersion": API_VERSION, "kind": "BackupRepository",
                "name": TEMPORARY_REPOSITORY, "uid": repository.uid()}]);
        }
        objects.push(secret);
        Ok(())
    }
}

fn is_repository(object: &Value) -> bool {
    object["apiVersion"] == API_VERSION && object["kind"] == "BackupRepository"
}

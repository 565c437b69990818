//! Registers an APIService for each group version that CRDs add, for clients that discover APIs through APIServices
//! (upstream: `pkg/controlplane/controller/crdregistration`).

use std::collections::BTreeMap;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use registry::aggregation::{GROUP, PLURAL, is_built_in};
use registry::{Kind, storage_prefix};
use serde_json::{Value, json};

use super::Aggregator;
use crate::endpoints::route::Target;
use crate::objects::ownership::Author;
use crate::objects::storage::error_status;

/// The label on APIServices that the server manages automatically, and its value for CRD groups.
const AUTOMANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";
const AUTOMANAGED_FOR_CRD: &str = "true";
/// The priorities of CRD groups and versions.
const GROUP_PRIORITY: u64 = 1000;
const VERSION_PRIORITY: u64 = 100;

impl Aggregator {
    /// Creates missing APIServices and deletes those whose CRDs no longer exist.
    pub(crate) async fn sync_crd_api_services(&self) -> Result<(), Status> {
        let Some(kind) = registry::by_resource(GROUP, "v1", PLURAL) else { return Ok(()) };
        let catalogue = self.reader.catalogue().await?;
        let custom = catalogue.custom().filter(|kind| !is_built_in(kind.group, kind.version));
        let mut desired: BTreeMap<String, &Kind> =
            custom.map(|kind| (format!("{}.{}", kind.version, kind.group), kind)).collect();
        for service in self.reader.list_objects(&storage_prefix(kind)).await? {
            let is_obsolete = desired.remove(service.name()).is_none();
            if is_obsolete && service.label(AUTOMANAGED) == Some(AUTOMANAGED_FOR_CRD) {
                self.delete_api_service(kind, &service).await?;
            }
        }
        for (name, custom) in desired {
            let object = build_api_service(&name, custom);
            let target = api_service_target(kind, &name);
            match self.writer.create_object(&target, object, false, &Author::Server, &mut Vec::new()).await {
                Err(status) if status.reason != "AlreadyExists" => return Err(status),
                _ => {}
            }
        }
        Ok(())
    }

    async fn delete_api_service(&self, kind: &'static Kind, service: &Value) -> Result<(), Status> {
        let target = api_service_target(kind, service.name());
        let revision = service.resource_version().parse().unwrap_or_default();
        match self.storage.remove(&target, revision).await.map_err(|error| error_status(&target, error)) {
            Err(status) if !matches!(status.reason, "Conflict" | "NotFound") => Err(status),
            _ => Ok(()),
        }
    }
}

fn api_service_target(kind: &'static Kind, name: &str) -> Target {
    Target { kind, namespace: String::new(), name: name.to_owned(), subresource: None }
}

fn build_api_service(name: &str, kind: &Kind) -> Value {
    json!({"apiVersion": format!("{GROUP}/v1"), "kind": "APIService",
        "metadata": {"name": name, "labels": {AUTOMANAGED: AUTOMANAGED_FOR_CRD}},
        "spec": {"group": kind.group, "version": kind.version, "groupPriorityMinimum": GROUP_PRIORITY,
            "versionPriority": VERSION_PRIORITY}})
}

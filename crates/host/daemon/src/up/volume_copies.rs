//! Serves `volumecopies` from the storage controller: of a PVC, of a workload, or of all deleted workloads.

use std::sync::Weak;

use apimachinery::status::Status;
use apiserver::history::{HistoryQuery, HistorySource};

/// The reference is weak, because the controller's clients refer to the API server.
pub(super) struct VolumeCopies(pub(super) Weak<storage_controller::Context>);

impl HistorySource for VolumeCopies {
    fn read(&self, query: &HistoryQuery) -> Result<Vec<u8>, Status> {
        let controller =
            self.0.upgrade().ok_or_else(|| Status::internal("the server is no longer the leader"))?;
        let runtime = tokio::runtime::Handle::current();
        let namespace = Some(&*query.namespace).filter(|namespace| !namespace.is_empty());
        let is_admin = query.namespace_uid.is_none();
        let body = match (namespace, query.options.get("workload")) {
            _ if query.options.contains_key("deleted") => {
                serde_json::to_vec(&runtime.block_on(controller.deleted_workloads(namespace, is_admin)))
            }
            (Some(namespace), Some(workload)) => {
                let points = runtime.block_on(controller.restore_points(namespace, workload, is_admin));
                serde_json::to_vec(&points.ok_or_else(|| Status::not_found("workloads", workload))?)
            }
            (Some(namespace), None) if !query.name.is_empty() => {
                serde_json::to_vec(&runtime.block_on(controller.list_copies(namespace, &query.name)))
            }
            _ => {
                let message = "name: Required value: specify a namespace and the name of a PVC";
                return Err(Status::bad_request(message));
            }
        };
        body.map_err(Status::internal)
    }
}

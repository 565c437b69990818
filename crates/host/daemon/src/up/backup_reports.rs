//! Serves `backupreports` from the storage controller.

use std::sync::Weak;

use apimachinery::status::Status;
use apiserver::history::{HistoryQuery, HistorySource};

/// The reference is weak, because the controller's clients refer to the API server.
pub(super) struct BackupReports(pub(super) Weak<storage_controller::Context>);

impl HistorySource for BackupReports {
    fn read(&self, query: &HistoryQuery) -> Result<Vec<u8>, Status> {
        let controller =
            self.0.upgrade().ok_or_else(|| Status::internal("the server is no longer the leader"))?;
        let namespace = Some(&*query.namespace).filter(|namespace| !namespace.is_empty());
        let report = controller.backup_report(
            namespace,
            query.since.unwrap_or_default(),
            query.namespace_uid.is_none(),
        );
        serde_json::to_vec(&tokio::runtime::Handle::current().block_on(report)).map_err(Status::internal)
    }
}

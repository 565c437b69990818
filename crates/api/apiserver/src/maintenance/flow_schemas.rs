//! Reports in each FlowSchema's status whether its priority level exists (`registry::flow_schemas`).

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use futures::future::try_join_all;
use registry::flow_schemas::{GROUP, LEVELS, SCHEMAS, with_dangling_condition};
use registry::{Subresource, storage_prefix};
use serde_json::Value;

use crate::api::ApiServer;
use crate::endpoints::route::Target;
use crate::objects::ownership::Author;
use crate::objects::rest::UpdateScope;
use crate::writer::Update;

impl ApiServer {
    /// Brings the condition of all FlowSchemas up to date.
    pub(crate) async fn mark_flow_schemas(&self) -> Result<(), Status> {
        let kinds = [SCHEMAS, LEVELS].map(|plural| registry::by_resource(GROUP, "v1", plural));
        let [Some(schemas), Some(levels)] = kinds else { return Ok(()) };
        let (all, levels) = (
            self.reader().list_objects(&storage_prefix(schemas)).await?,
            self.reader().list_objects(&storage_prefix(levels)).await?,
        );
        let levels: Vec<&str> = levels.iter().map(|level| level.name()).collect();
        let now = self.clock().now();
        let stale = all.iter().filter(|schema| with_dangling_condition(schema, &levels, now).is_some());
        // Write concurrently, so that the updates share one disk sync.
        let writes = stale.map(|schema| async {
            let name = schema.name().to_owned();
            let part = Some(Subresource::Status);
            let target = Target { kind: schemas, namespace: String::new(), name, subresource: part };
            let change = |old: &Value, _: &mut Vec<String>| {
                Ok(with_dangling_condition(old, &levels, now).unwrap_or_else(|| old.clone()))
            };
            let (author, warnings) = (&Author::Server, &mut Vec::new());
            let update =
                Update { target: &target, scope: UpdateScope::Status, dry_run: false, author, warnings };
            match self.writer().update(update, change).await {
                Err(status) if status.reason != "NotFound" => Err(status),
                _ => Ok(()),
            }
        });
        try_join_all(writes).await.map(drop)
    }
}

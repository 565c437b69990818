//! Records the roles and the identity that operators keep beside the data of a snapshot or an undo.

use std::collections::BTreeSet;

use http::Method;
use plan_core::ObjectRef;
use plan_core::operator::Kinds;
use serde_json::Value;
use storage_plan::restore::operators::record::Record;

use crate::{Context, ErrorContext, Result};

/// Reads the current state for the groups with these PVCs.
pub(crate) async fn read(cx: &Context, namespace: &str, claims: &BTreeSet<&str>) -> Record {
    let world = cx.informers.snapshot();
    let mut record = Record::of_claims(&world, namespace, claims);
    let kinds = Kinds::of(&world);
    for (version, kind) in record.kinds.clone() {
        let Some(path) = informers::collection_in(&world, &version, &kind, namespace) else { continue };
        match informers::send_json(&cx.client, Method::GET, &path, &Value::Null).await {
            Ok(list) => {
                list["items"].as_array().into_iter().flatten().for_each(|one| record.add(&kinds, one));
            }
            // A copy with only the role labels is better than none.
            Err(error) => tracing::warn!(%error, namespace, "cannot record the status of the kind {kind}"),
        }
    }
    record
}

/// Stores a record in a GroupSnapshot or a Restore.
pub(crate) async fn store(cx: &Context, record: &Record, target: ObjectRef) -> Result<()> {
    let Some(action) = record.store(target) else { return Ok(()) };
    cx.executor.execute_action(&action).await.map(drop).context("cannot record the state of the operator")
}

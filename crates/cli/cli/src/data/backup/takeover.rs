//! The operations with which `stead takeover` continues from a backup.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use anyhow::{Result, ensure};
use serde_json::json;
use storage_plan::backup::maintenance::BackupMaintenance;
use storage_plan::backup::{API_VERSION, Phase};
use storage_plan::restore::{RestorePhase, RestoreSpec};

use super::selective;
use crate::session::Session;

/// Has the leader compare the PVCs that a takeover holds with their backups.
///
/// # Errors
///
/// Fails if a repository or a node does not respond.
pub async fn compare_held_claims(session: &Session) -> Result<()> {
    let metadata = json!({"generateName": "takeover-", "namespace": session.namespace});
    let object = json!({"apiVersion": API_VERSION, "kind": "BackupMaintenance", "metadata": metadata, "spec": {"compare": {}}});
    let created = session.create(object).await?;
    let finished = session.follow(&created, |object| {
        match serde_json::from_value::<BackupMaintenance>(object.clone()) {
            Ok(run) if !run.status.phase.is_finished() => ControlFlow::Continue(String::new()),
            finished => ControlFlow::Break(finished),
        }
    });
    let status = finished.await??.status;
    ensure!(status.phase == Phase::Completed, "{}", status.message);
    Ok(())
}

/// Creates a Restore with these annotations, and follows it to its end.
///
/// # Errors
///
/// Fails unless it completes.
pub async fn restore_in_place(
    session: &Session,
    spec: &RestoreSpec,
    annotations: &BTreeMap<&str, &str>,
) -> Result<()> {
    let metadata =
        json!({"generateName": "takeover-", "namespace": session.namespace, "annotations": annotations});
    let object = json!({"apiVersion": API_VERSION, "kind": "Restore", "metadata": metadata, "spec": spec});
    let restore = session.follow(&session.create(object).await?, selective::progress).await??;
    ensure!(restore.status.phase == RestorePhase::Completed, "{}", restore.status.message);
    selective::print_plan(session, &restore);
    Ok(())
}

//! Executes an attempt at a Backup, and records the result.
//!
//! An attempt starts from the beginning, but uploads nothing that an earlier one stored. The restic snapshot is tagged
//! with the object's uid, so a leader that dies before it records the result causes no second snapshot.

mod attempt;
mod checkpoints;
mod manifest;
pub(crate) mod objects;
mod volumes;

use std::sync::Arc;

use apimachinery::quantity::Quantity;
use plan_core::{Action, Plan};
use restic_repo::Transfer;
use serde_json::json;
use storage_plan::backup::stored::{is_complete_for, volumes_of};
use storage_plan::backup::{Backup, LAST_BACKUP_ANNOTATION, LastBackup, Phase, Progress, gaps};
use storage_plan::operation::backup::{Attempt, finish};
use storage_plan::operation::milliseconds;
use tokio_util::sync::CancellationToken;

use crate::driver::Execute;
use crate::{Context, Result};
use attempt::Stored;

/// A running backup.
struct Job {
    cx: Arc<Context>,
    backup: Arc<Backup>,
    /// The name of the BackupRepository.
    repository: String,
}

impl Execute for Backup {
    type Cache = ();

    async fn execute(
        self: &Arc<Self>,
        cx: &Arc<Context>,
        step: &Attempt,
        (): &mut (),
        _: &CancellationToken,
    ) -> Result<Plan> {
        cx.executor.execute(&step.start).await?;
        let job = Job { cx: Arc::clone(cx), backup: Arc::clone(self), repository: step.repository.clone() };
        let limit = self.spec.bandwidth_limit.as_ref().and_then(|limit| Quantity::parse(&limit.0).ok());
        let transfer = Transfer {
            bytes_per_second: limit.map(|limit| limit.value().unsigned_abs()),
            ..Transfer::default()
        };
        let counters = Arc::clone(&transfer.progress);
        let _cancel_on_drop = transfer.cancel.clone().drop_guard();
        let stored = cx.with_progress(&**self, job.attempt(step.may_repeat, transfer), |status, elapsed| {
            let progress = Progress::new(counters.done(), counters.total(), elapsed);
            status.progress = (progress.bytes_total > 0).then_some(progress);
        });
        Ok(job.record_success(stored.await?).await)
    }
}

impl Job {
    /// Records the current obstacle. That is only informational, so a failed write is ignored.
    async fn report(&self, reason: &str, message: &str) {
        let obstacle = (reason.to_owned(), message.to_owned());
        self.cx.update_status(&*self.backup, |status| (status.reason, status.message) = obstacle).await.ok();
    }

    /// Records a backup on the objects for which it is complete.
    async fn record_last_backup(&self, stored: &Stored) {
        for target in &stored.annotated {
            if !is_complete_for(&self.cx.informers.world(), target, &stored.gaps) {
                continue;
            }
            let uid = target.uid.clone();
            let id = stored.backup.id.clone();
            let repository = self.repository.clone();
            let time = stored.backup.started_at;
            let volumes = volumes_of(&self.cx.informers.world(), target, &stored.catalog);
            let last = json!(LastBackup { uid, id, time, repository, volumes }).to_string();
            let patch =
                json!({"metadata": {"uid": target.uid, "annotations": {LAST_BACKUP_ANNOTATION: last}}});
            let action = Action::Patch { target: target.clone(), patch };
            // A webhook that rejects the annotation does not make the backup less complete.
            if let Err(error) = self.cx.executor.execute_action(&action).await {
                tracing::warn!("cannot record the last backup: {error}");
            }
        }
    }

    async fn record_success(&self, stored: Stored) -> Plan {
        self.record_last_backup(&stored).await;
        let Stored { backup, catalog, gaps, frozen, .. } = stored;
        let claims = catalog.iter().filter(|volume| !volume.claim.is_empty());
        let finish = |phase, reason, message: &str| {
            finish(&self.cx.latest(&self.backup), phase, reason, message, self.cx.now(), |status| {
                status.id = backup.id.clone();
                status.message = backup.description.clone();
                status.size = backup.size;
                status.volume_sizes = claims.clone().map(|volume| (volume.label(), volume.size)).collect();
                status.added = backup.added_bytes;
                status.gaps = gaps.clone();
                status.frozen_milliseconds = milliseconds(frozen);
            })
        };
        if gaps::is_partial(&gaps) {
            let message = format!("backup {} lacks {}", backup.id, backup.missing().join(", "));
            return finish(Phase::Partial, "VolumesMissing", &message);
        }
        let message = format!("backup {} is stored: {}", backup.id, backup.description);
        finish(Phase::Completed, "Stored", &message)
    }
}

//! Runs a Backup: retries its attempts, and records the result.
//!
//! An attempt starts from the beginning, but uploads nothing that an earlier one stored. The restic snapshot is tagged
//! with the object's uid, so a leader that dies before it records the result causes no second snapshot.

mod attempt;
mod objects;
mod volumes;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use apimachinery::quantity::Quantity;
use backoff::Backoff;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use planner::objects::{name, namespace};
use planner::world::object_ref;
use planner::{Action, EventType};
use restic_repo::Transfer;
use serde_json::{Value, json};
use storage_plan::backup::{Backup, BackupExt, LAST_BACKUP_ANNOTATION, LastBackup, Phase, Progress, gaps};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{Context, Failure};
use attempt::Stored;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
/// The time for which an unavailable repository is retried.
const RETRY_PERIOD: Duration = Duration::from_secs(20);
/// An attempt that ran this long has made progress, and starts a new retry period.
const LONG_ATTEMPT: Duration = Duration::from_secs(600);
/// The time for which a backup waits for a prune.
const LOCK_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// The limit that ends a backup which keeps crashing the leader.
const MAX_ATTEMPTS: u32 = 30;
/// The number of interruptions after which a backup is stored as partial.
const MAX_INTERRUPTIONS: u32 = 3;
/// The time for which a backup waits for running restores to release their PVCs.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(600);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// A running backup.
struct Job {
    cx: Arc<Context>,
    backup: Arc<Backup>,
    /// The name of the BackupRepository.
    repository: String,
}

/// Runs a backup until it has finished or is cancelled.
pub(crate) async fn run(cx: Arc<Context>, backup: Arc<Backup>, cancel: CancellationToken) -> Result<()> {
    let mut job = Job { repository: backup.status.repository.clone(), cx, backup };
    match cancel.run_until_cancelled(job.store()).await {
        None => Ok(()),
        Some(Ok(stored)) => job.record_success(stored).await,
        Some(Err(Failure { reason, message })) => {
            job.finish(Phase::Failed, reason, &message, json!({"message": message})).await
        }
    }
}

impl Job {
    async fn patch_status(&self, status: Value) -> Result<()> {
        self.cx.patch_status(&object_ref(&*self.backup), status).await
    }

    async fn store(&mut self) -> Result<Stored, Failure> {
        if self.repository.is_empty() {
            let found =
                self.cx.find_repository(namespace(&self.backup.metadata), &self.backup.spec.repository)?;
            name(&found.metadata).clone_into(&mut self.repository);
        }
        self.wait_in_queue().await;
        self.wait_for_restores().await;
        let started = self.backup.status.start_time.clone().unwrap_or_else(|| Time(self.cx.now()));
        let (mut attempt, mut backoff, mut failing_since) = (self.backup.status.attempts + 1, BACKOFF, None);
        let mut interruptions = 0;
        while attempt <= MAX_ATTEMPTS {
            let status = json!({"phase": Phase::Running, "repository": self.repository, "startTime": started,
                "attempts": attempt});
            let attempt_start = Instant::now();
            let failure = match self.attempt_with_progress(interruptions < MAX_INTERRUPTIONS, status).await {
                Ok(stored) => return Ok(stored),
                Err(failure) => failure,
            };
            let is_locked = failure.reason == Failure::LOCKED;
            failing_since
                .take_if(|(reason, _)| *reason != failure.reason || attempt_start.elapsed() > LONG_ATTEMPT);
            let (_, since) = *failing_since.get_or_insert((failure.reason, Instant::now()));
            let may_retry = failure.is_transient()
                && since.elapsed() < if is_locked { LOCK_TIMEOUT } else { RETRY_PERIOD };
            if failure.reason == volumes::INTERRUPTED {
                interruptions += 1;
                self.wait_for_restores().await;
            } else if !may_retry {
                return Err(failure);
            }
            attempt += u32::from(!is_locked);
            self.report(failure.reason, &format!("retrying: {failure}")).await;
            tokio::time::sleep(backoff.next_delay()).await;
        }
        Err(anyhow::anyhow!("the backup was interrupted {MAX_ATTEMPTS} times: check the log of the leader")
            .into())
    }

    /// Records the current obstacle. That is only informational, so a failed write is ignored.
    async fn report(&self, reason: &str, message: &str) {
        self.patch_status(json!({"reason": reason, "message": message})).await.ok();
    }

    async fn wait_in_queue(&self) {
        let mut current = None;
        loop {
            let changed = |world: &_| {
                Some(self.backup.queued_behind(world)).filter(|next| next.is_none() || *next != current)
            };
            current = self.cx.wait_for(changed).await;
            let Some(other) = &current else { return };
            self.report("Queued", &format!("waiting for backup/{other} to finish")).await;
        }
    }

    async fn wait_for_restores(&self) {
        let Some(message) = self.backup.restore_wait_message(&self.cx.informers.world()) else { return };
        self.report("Queued", &message).await;
        let released = self.cx.wait_for(|world| self.backup.blocking_restore(world).is_none().then_some(()));
        // The PVCs that are still held afterwards make the backup partial.
        tokio::time::timeout(RESTORE_TIMEOUT, released).await.ok();
    }

    async fn attempt_with_progress(&self, may_repeat: bool, status: Value) -> Result<Stored, Failure> {
        self.patch_status(status).await?;
        let limit =
            self.backup.spec.bandwidth_limit.as_ref().and_then(|limit| Quantity::parse(&limit.0).ok());
        let transfer = Transfer {
            bytes_per_second: limit.map(|limit| limit.value().unsigned_abs()),
            ..Transfer::default()
        };
        let _cancel_on_drop = transfer.cancel.clone().drop_guard();
        let (counters, start) = (Arc::clone(&transfer.progress), Instant::now());
        let report_progress = async {
            loop {
                tokio::time::sleep(PROGRESS_INTERVAL).await;
                let progress = Progress::new(counters.done(), counters.total(), start.elapsed());
                self.patch_status(json!({"progress": (progress.bytes_total > 0).then_some(progress)}))
                    .await
                    .ok();
            }
        };
        tokio::select! {
            biased;
            outcome = self.attempt(may_repeat, transfer) => outcome,
            never = report_progress => never,
        }
    }

    async fn record_success(&self, stored: Stored) -> Result<()> {
        let Stored { backup, gaps, annotated, frozen } = stored;
        let status = json!({"id": backup.id, "size": backup.size, "added": backup.added_bytes, "gaps": gaps,
            "frozenMilliseconds": frozen.as_millis(), "message": backup.description});
        if gaps::is_partial(&gaps) {
            let message = format!("backup {} lacks {}", backup.id, backup.missing().join(", "));
            return self.finish(Phase::Partial, "VolumesMissing", &message, status).await;
        }
        for target in annotated {
            let claims = match &*target.kind {
                "StatefulSet" => storage_plan::group::of_stateful_set(
                    &self.cx.informers.world(),
                    &target.namespace,
                    &target.name,
                )
                .map(|group| group.claims),
                _ => Some([target.name.clone()].into()),
            };
            let is_skipped =
                |claim: &String| gaps.iter().any(|gap| gap.name == format!("{}/{claim}", target.namespace));
            if claims.is_none_or(|claims| !claims.is_empty() && claims.iter().all(is_skipped)) {
                continue;
            }
            let (uid, id, repository) = (target.uid.clone(), backup.id.clone(), self.repository.clone());
            let last = json!(LastBackup { uid, id, time: backup.started_at, repository }).to_string();
            let patch =
                json!({"metadata": {"uid": target.uid, "annotations": {LAST_BACKUP_ANNOTATION: last}}});
            // A webhook that rejects the annotation does not make the backup less complete.
            if let Err(error) = self.cx.executor.execute_action(&Action::Patch { target, patch }).await {
                tracing::warn!("cannot record the last backup: {error}");
            }
        }
        let message = format!("backup {} is stored: {}", backup.id, backup.description);
        self.finish(Phase::Completed, "Stored", &message, status).await
    }

    /// Adds the final phase to `status`, and writes it with an event.
    async fn finish(&self, phase: Phase, reason: &str, message: &str, mut status: Value) -> Result<()> {
        let event_type = match phase {
            Phase::Completed => EventType::Normal,
            _ => EventType::Warning,
        };
        status["phase"] = json!(phase);
        status["reason"] = reason.into();
        status["progress"] = Value::Null;
        status["completionTime"] = json!(MicroTime(self.cx.now()));
        self.patch_status(status).await?;
        self.cx.event(&object_ref(&*self.backup), event_type, reason, message);
        Ok(())
    }
}

//! Stores the finished groups of a slow first backup as a partial backup, so that they can be restored meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use futures::FutureExt;
use http::Method;
use plan_core::identity::object_ref;
use plan_core::{EventType, Key, World};
use restic_repo::{Backup, Checkpoint, Writer};
use serde::Deserialize;
use serde_json::Value;
use storage_plan::backup::API_VERSION;
use storage_plan::backup::checkpoints::{self, Checkpoints};
use storage_plan::backup::selection::Source;
use storage_plan::backup::stored::StoredVolume;
use tokio::time::{Duration, Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::Job;
use super::manifest::Manifest;
use super::volumes::Captured;
use crate::{Context, blocking};

/// Orders the groups of one attempt, and stores its checkpoints.
pub(super) struct Checkpointer {
    state: Checkpoints,
    epoch: Instant,
}

/// A checkpoint that is stored if the next group takes longer than `delay`.
pub(super) struct Planned {
    delay: Duration,
    trees: Checkpoint,
    captured: Captured,
}

impl Checkpointer {
    pub(super) fn new(parents: &[Backup]) -> Self {
        let catalogs =
            parents.iter().filter_map(|parent| Vec::<StoredVolume>::deserialize(&parent.catalog).ok());
        let known = catalogs.flatten().map(|stored| stored.volume).collect();
        Self { state: Checkpoints::new(known), epoch: Instant::now() }
    }

    /// Orders the groups so that the quick ones finish first.
    pub(super) async fn sort(&self, cx: &Context, listed: &World, groups: &mut [Vec<Source>]) {
        if groups.len() > 1 && groups.iter().any(|group| self.state.is_new(group)) {
            self.state.sort(groups, listed, &measured_sizes(cx).await);
        }
    }

    /// Plans a checkpoint before the first of the `unfinished` groups starts, so that it has no part of that group.
    pub(super) fn plan(
        &self,
        writer: &Arc<Writer>,
        captured: &Captured,
        unfinished: &[Vec<Source>],
    ) -> Option<Planned> {
        let delay = self.state.delay(unfinished.first()?, captured.catalog.len(), self.epoch.elapsed())?;
        let mut captured = captured.clone();
        captured.gaps.extend(checkpoints::gaps(unfinished));
        Some(Planned { delay, trees: writer.checkpoint(), captured })
    }

    /// Awaits the capture of a group, and meanwhile stores the checkpoint if it becomes due.
    pub(super) async fn store_during<T>(
        &mut self,
        job: &Job,
        manifest: &Arc<Manifest>,
        planned: Planned,
        capture: impl Future<Output = T>,
    ) -> T {
        let done = CancellationToken::new();
        let store = async {
            let Planned { delay, trees, mut captured } = planned;
            if timeout(delay, done.cancelled()).await.is_ok() {
                return;
            }
            captured.complete(&job.cx, &manifest.objects.world);
            let manifest = Arc::clone(manifest);
            let stored = match blocking(move || manifest.commit_checkpoint(trees, captured)).await {
                Ok(stored) => stored,
                // If the repository has failed, the capture reports that.
                Err(error) => return tracing::warn!("cannot store a checkpoint of the backup: {error}"),
            };
            self.state.record(stored.catalog.len(), self.epoch.elapsed());
            job.record_last_backup(&stored).await;
            let Backup { id, description, .. } = &stored.backup;
            let message = format!("partial backup {id} is stored while the upload continues: {description}");
            tracing::info!("{message}");
            job.cx.event(&object_ref(&*job.backup), EventType::Normal, "CheckpointStored", &message);
        };
        // A checkpoint in progress is awaited, so that it cannot follow the finished backup.
        futures::future::join(capture.inspect(|_| done.cancel()), store).await.0
    }
}

/// Returns the bytes in each PVC that the leader has measured. They only affect the order, so an error yields none.
async fn measured_sizes(cx: &Context) -> BTreeMap<Key, u64> {
    let path = format!("/apis/{API_VERSION}/usagehistories?kind=PersistentVolumeClaim&limit=0");
    let list = informers::send_json(&cx.client, Method::GET, &path, &Value::Null).await.unwrap_or_default();
    let items = list["items"].as_array().into_iter().flatten();
    items
        .filter_map(|item| Some((Key::new(item.namespace(), item.name()), item["current"]["used"].as_u64()?)))
        .collect()
}

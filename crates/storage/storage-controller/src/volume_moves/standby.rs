//! Syncs standby copies at their interval.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use backoff::Backoff;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use planner::world::object_ref;
use planner::{ObjectRef, World};
use serde_json::{Value, json};
use storage_plan::group::freeze_limit;
use storage_plan::placement::generation;
use storage_plan::standby::{StandbyCopy, sync_group};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tunnel::freeze::{Request, freeze};
use volumes::VolumeSpec;

use super::transfers::{Source, Transfers};
use super::{milliseconds, nanoseconds};
use crate::Context;

/// The delays after a sync that failed or could not start.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// Between two syncs, the pods run for at least this many times the duration of the freeze.
const MIN_RUN_PER_FREEZE: u32 = 10;

/// One sync of a group.
#[derive(PartialEq)]
struct Job {
    copies: Vec<ObjectRef>,
    sources: Vec<Source>,
    target: String,
    interval: Duration,
    freeze_limit: Result<Duration, String>,
}

impl Job {
    fn plan(world: &World, copy: &ObjectRef) -> Option<Self> {
        let copy = world.standby_copies.get(&copy.namespace, &copy.name)?;
        let group = sync_group(world, copy)?;
        let source = |volume: &PersistentVolume| Source {
            node: group.source.to_owned(),
            generation: generation(volume),
            replica: VolumeSpec::from_volume(volume),
        };
        Some(Self {
            copies: group.members.iter().map(|(member, _)| object_ref(*member)).collect(),
            sources: group.members.iter().map(|(_, volume)| source(volume)).collect(),
            target: copy.spec.node_name.clone(),
            interval: group.interval,
            freeze_limit: freeze_limit(&group.unit.pods),
        })
    }

    /// Returns the time before which the copies now have all writes, or `None` if a move or a restore has intervened.
    /// Sets `frozen` to the duration of the freeze, even on an error.
    async fn run(
        &self,
        cx: &Context,
        is_new_group: bool,
        frozen: &mut Duration,
    ) -> Result<Option<Timestamp>> {
        let is_current = || Self::plan(&cx.informers.world(), &self.copies[0]).as_ref() == Some(self);
        let mut transfers = Transfers::open(cx, &self.sources, &self.target).await?;
        let mut time = cx.now();
        // The replicas of a new group need a common capture time even if they are idle.
        let has_changed = !transfers.precopy(cx, &self.copies[0]).await? || is_new_group;
        if has_changed && is_current() {
            let pods = freeze(&*cx.nodes, self.freeze_request()?).await?;
            time = cx.now();
            let (start, captured) = (Instant::now(), transfers.capture().await);
            *frozen = start.elapsed();
            captured?;
            *frozen = pods.thaw().await?;
        } else if has_changed {
            transfers.keep();
            return Ok(None);
        }
        let is_valid = is_current();
        if has_changed && is_valid {
            transfers.commit(nanoseconds(time)).await?;
        }
        transfers.keep();
        Ok(is_valid.then_some(time))
    }

    fn freeze_request(&self) -> Result<BTreeMap<String, Request>> {
        let request = Request {
            namespace: self.copies[0].namespace.clone(),
            claims: self.copies.iter().map(|copy| copy.name.clone()).collect(),
            peers: BTreeSet::new(),
            limit: self.freeze_limit.clone().map_err(anyhow::Error::msg)?,
        };
        Ok(BTreeMap::from([(self.sources[0].node.clone(), request)]))
    }

    async fn report(&self, cx: &Context, status: Value) -> Result<()> {
        for copy in &self.copies {
            cx.patch_status(copy, status.clone()).await?;
        }
        Ok(())
    }
}

/// Syncs the copy's group, whenever this copy stands for it, until the task is cancelled.
pub(crate) async fn run(cx: Arc<Context>, copy: Arc<StandbyCopy>, cancel: CancellationToken) -> Result<()> {
    cancel.run_until_cancelled(sync_forever(&cx, &copy)).await.unwrap_or(Ok(()))
}

async fn sync_forever(cx: &Context, copy: &StandbyCopy) -> Result<()> {
    let (reference, mut backoff, mut synced) = (object_ref(copy), BACKOFF, Vec::new());
    loop {
        let (job, start) = (Job::plan(&cx.informers.world(), &reference), Instant::now());
        let (mut next, mut frozen) = (None, Duration::ZERO);
        if let Some(job) = job {
            match job.run(cx, job.copies != synced, &mut frozen).await {
                Ok(Some(time)) => {
                    let status = json!({"syncTime": MicroTime(time), "frozenMilliseconds": milliseconds(frozen),
                        "message": null, "progress": null});
                    job.report(cx, status).await?;
                    next = Some(start + job.interval);
                    synced = job.copies;
                    backoff.reset();
                }
                Ok(None) => {}
                Err(error) => {
                    // A disk may have come back with the volume that a promotion replaced.
                    if matches!(error.downcast_ref(), Some(volume_sync::Error::LiveVolume { .. })) {
                        cx.moves.survey_needed.notify_one();
                    }
                    job.report(cx, json!({"message": format!("{error:#}"), "progress": null})).await?;
                }
            }
        }
        let next = next.unwrap_or_else(|| Instant::now() + backoff.next_delay().min(copy.interval()));
        sleep_until(next.max(Instant::now() + frozen * MIN_RUN_PER_FREEZE)).await;
    }
}

//! Syncs standby copies at their interval, and at a shutdown.

mod relocation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use planner::world::object_ref;
use planner::{ObjectRef, World};
use serde_json::{Value, json};
use storage_plan::group::freeze_limit;
use storage_plan::placement::generation;
use storage_plan::standby::schedule::{Attempt, Trigger};
use storage_plan::standby::{StandbyCopy, sync_group};
use storage_plan::volume_move::RejectedNode;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tunnel::freeze::{Request, freeze};
use volumes::VolumeSpec;

use super::transfers::{Source, Transfers};
use super::{images, milliseconds, nanoseconds};
use crate::{Context, Error, ErrorContext, Result};

/// The delays after a sync that failed or could not start.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));

/// A failed capture does not match, because it has a context. Another target would not resolve it.
fn is_target_full(error: &Error) -> bool {
    matches!(error, Error::Transfer(volume_sync::Error::NoSpace(_)))
}

fn find<'w>(world: &'w World, copy: &ObjectRef) -> Option<&'w StandbyCopy> {
    world.standby_copies.get(&copy.namespace, &copy.name).map(|copy| &**copy)
}

/// One sync of a group.
#[derive(PartialEq)]
struct Job {
    copies: Vec<ObjectRef>,
    sources: Vec<Source>,
    target: String,
    interval: Duration,
    freeze_limit: Result<Duration, String>,
    shutdown: Option<String>,
}

impl Job {
    fn plan(world: &World, copy: &ObjectRef) -> Option<Self> {
        let copy = find(world, copy)?;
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
            shutdown: group.shutdown.map(str::to_owned),
        })
    }

    /// Returns the time before which the copies on `node` have all writes, or `None` if the job is outdated.
    /// Sets `frozen` to the duration of the freeze, even on an error.
    async fn run(
        &self,
        cx: &Context,
        node: &str,
        is_new_group: bool,
        frozen: &mut Duration,
    ) -> Result<Option<Timestamp>> {
        let is_current = || Self::plan(&cx.informers.world(), &self.copies[0]).as_ref() == Some(self);
        let mut transfers = Transfers::open(cx, &self.sources, node).await?;
        let mut time = cx.now();
        // The replicas of a new group need a common capture time even if they are idle.
        let has_changed = !transfers.precopy(cx, &self.copies[0]).await? || is_new_group;
        if has_changed && is_current() {
            let pods = match self.shutdown {
                Some(_) => None,
                None => Some(freeze(&*cx.nodes, self.freeze_request()?).await?),
            };
            time = cx.now();
            let (start, captured) = (Instant::now(), transfers.capture().await);
            *frozen = pods.as_ref().map_or(Duration::ZERO, |_| start.elapsed());
            captured.context("cannot capture the changes")?;
            if let Some(pods) = pods {
                *frozen = pods.thaw().await?;
            }
        } else if has_changed {
            transfers.keep();
            return Ok(None);
        }
        if has_changed {
            super::reverts::mark(cx, &self.sources, node, time).await?;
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
            limit: self.freeze_limit.clone().map_err(Error::Other)?,
        };
        Ok(BTreeMap::from([(self.sources[0].node.clone(), request)]))
    }

    /// Returns `status.rejectedNodes` with the entry of `node` replaced or removed.
    fn rejected_nodes(&self, cx: &Context, node: &str, error: Option<&Error>) -> Vec<RejectedNode> {
        let world = cx.informers.world();
        let known = find(&world, &self.copies[0]).into_iter().flat_map(|copy| &copy.status.rejected_nodes);
        let time = Some(MicroTime(cx.now()));
        let new =
            error.map(|error| RejectedNode { name: node.to_owned(), message: format!("{error}"), time });
        known.filter(|known| known.name != node).cloned().chain(new).collect()
    }

    /// Syncs the copies and reports the result. Returns whether they are current. `last` is the last successful job.
    async fn sync(&self, cx: &Context, last: Option<&Self>, frozen: &mut Duration) -> Result<bool> {
        if self.shutdown.is_some() {
            // The node does not wait long for a sync that has an error.
            self.report(cx, json!({"message": null})).await?;
        }
        let is_new = last.is_none_or(|last| last.copies != self.copies || last.shutdown != self.shutdown);
        let result = self.run(cx, &self.target, is_new, frozen).await;
        let full = result.as_ref().err().filter(|error| is_target_full(error));
        let mut status = match &result {
            Ok(None) => return Ok(false),
            Ok(Some(time)) => {
                json!({"syncTime": MicroTime(*time), "frozenMilliseconds": milliseconds(*frozen),
                "finalSync": self.shutdown, "message": null, "progress": null})
            }
            Err(error) => {
                // A disk may have come back with the volume that a promotion replaced.
                if matches!(error, Error::Transfer(volume_sync::Error::LiveVolume { .. })) {
                    cx.moves.survey_needed.notify_one();
                }
                json!({"message": format!("{error}"), "progress": null})
            }
        };
        status["rejectedNodes"] =
            json!(Some(self.rejected_nodes(cx, &self.target, full)).filter(|all| !all.is_empty()));
        self.report(cx, status).await?;
        // A copy that has never accepted this source's data may be the newer one.
        if result.is_ok() || full.is_some() || last.is_some_and(|last| last.sources == self.sources) {
            relocation::sync(cx, self, frozen).await?;
        }
        Ok(result.is_ok())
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
    let reference = object_ref(&*copy);
    tokio::select! {
        biased;
        () = cancel.cancelled() => Ok(()),
        result = sync_forever(&cx, &reference) => result,
        never = relocation::copy_forever(&cx, &reference) => never,
        never = images::fetch_for_standby(&cx, &copy) => never,
    }
}

async fn sync_forever(cx: &Context, copy: &ObjectRef) -> Result<()> {
    let (mut backoff, mut last) = (BACKOFF, None);
    let current_trigger = |world: &World| Some(Trigger::of(world, find(world, copy)?));
    loop {
        let Some(trigger) = current_trigger(&cx.informers.world()) else { return Ok(()) };
        let (job, start, mut frozen) =
            (Job::plan(&cx.informers.world(), copy), Instant::now(), Duration::ZERO);
        let mut attempt = Attempt::Failed(backoff.next_delay());
        if let Some(job) = job
            && job.sync(cx, last.as_ref(), &mut frozen).await?
        {
            attempt = Attempt::Synced { interval: job.interval, took: start.elapsed() };
            last = Some(job);
            backoff.reset();
        }
        let changed = cx.wait_for(|world| (current_trigger(world).as_ref() != Some(&trigger)).then_some(()));
        if timeout(trigger.delay(attempt, frozen), changed).await.is_ok() {
            backoff.reset();
        }
    }
}

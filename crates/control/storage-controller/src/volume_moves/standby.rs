//! Syncs standby copies at their interval, and at a shutdown.

pub(super) mod commit;
mod relocation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::identity::object_ref;
use plan_core::objects::uid;
use plan_core::{ObjectRef, Plan, World};
use storage_plan::operation::HasStatus;
use storage_plan::placement::Location;
use storage_plan::standby::schedule::{BLOCKED_DELAY, Trigger, next_sync, record_space, record_sync};
use storage_plan::standby::{StandbyCopy, StandbyCopyStatus, sync_group};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tunnel::freeze::{Request, freeze};
use volumes::VolumeSpec;

use super::transfers::{Source, Transfers};
use super::{images, nanoseconds};
use crate::driver::{Execute, drive};
use crate::{Context, Error, ErrorContext, Result};

/// After this many freezes in which change tracking was in doubt, the next one reads the files.
const MAX_POSTPONED_CAPTURES: u32 = 2;

/// Returns the message if the target lacks space. A failed capture does not match, because it has a context.
fn lack_of_space(error: &Error) -> Option<String> {
    matches!(error, Error::Transfer(volume_sync::Error::NoSpace(_))).then(|| error.to_string())
}

fn find<'w>(world: &'w World, copy: &ObjectRef) -> Option<&'w StandbyCopy> {
    let found = world.standby_copies.get(&copy.namespace, &copy.name)?;
    (uid(&found.metadata) == copy.uid).then_some(&**found)
}

/// One sync of a group.
#[derive(PartialEq)]
pub(crate) struct Job {
    copies: Vec<ObjectRef>,
    sources: Vec<Source>,
    target: String,
    /// Whether the volumes belong to several pods, each of which can be moved alone.
    has_several_units: bool,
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
            generation: Location::of(volume).generation,
            replica: VolumeSpec::from_volume(volume),
        };
        Some(Self {
            copies: group.members.iter().map(|(member, _)| object_ref(*member)).collect(),
            sources: group.members.iter().map(|(_, volume)| source(volume)).collect(),
            target: copy.spec.node_name.clone(),
            has_several_units: group.unit.parts().len() > 1,
            interval: group.interval,
            freeze_limit: group.freeze_limit(),
            shutdown: group.shutdown.map(str::to_owned),
        })
    }

    /// Returns the time before which the copies on `node` have all writes, or `None` if the job is outdated.
    /// Sets `frozen` to the duration of the freeze, even on an error.
    async fn run(
        &self,
        cx: &Context,
        copy: &StandbyCopy,
        node: &str,
        is_new_group: bool,
        frozen: &mut Duration,
    ) -> Result<Option<Timestamp>> {
        let is_current = || Self::plan(&cx.informers.world(), &object_ref(copy)).as_ref() == Some(self);
        let mut transfers = Transfers::open(cx, copy, &self.sources, node).await?;
        let mut time = cx.now();
        // The replicas of a new group need a common capture time even if they are idle.
        let has_changed = !transfers.catch_up(cx, copy).await?
            || is_new_group
            || (self.has_several_units && !commit::is_common(cx, &self.sources, node).await);
        for attempt in (0..=MAX_POSTPONED_CAPTURES).filter(|_| has_changed) {
            if !is_current() {
                transfers.keep();
                return Ok(None);
            }
            let pods = match self.shutdown {
                Some(_) => None,
                None => Some(freeze(&*cx.nodes, self.freeze_request()?).await?),
            };
            time = cx.now();
            let start = Instant::now();
            let captured = if pods.is_some() && attempt < MAX_POSTPONED_CAPTURES {
                transfers.try_capture().await
            } else {
                transfers.capture().await.map(|()| true)
            };
            *frozen = pods.as_ref().map_or(Duration::ZERO, |_| start.elapsed());
            let is_captured = captured.context("cannot capture the changes")?;
            if let Some(pods) = pods {
                *frozen = pods.thaw().await?;
            }
            if is_captured {
                break;
            }
            transfers.catch_up(cx, copy).await?;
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
            is_for_driver: false,
            limit: self.freeze_limit.clone().map_err(Error::Other)?,
        };
        Ok(BTreeMap::from([(self.sources[0].node.clone(), request)]))
    }

    /// Syncs the copies and reports the result. Returns whether they are current. `last` is the last successful job.
    async fn sync(
        &self,
        cx: &Context,
        copy: &StandbyCopy,
        last: Option<&Self>,
        frozen: &mut Duration,
    ) -> Result<bool> {
        if self.shutdown.is_some() {
            // The node does not wait long for a sync that has an error.
            self.report(cx, |status| status.message.clear()).await?;
        }
        let is_new = last.is_none_or(|last| last.copies != self.copies || last.shutdown != self.shutdown);
        let Some(result) = self.run(cx, copy, &self.target, is_new, frozen).await.transpose() else {
            return Ok(false);
        };
        // A disk may have come back with the volume that a promotion replaced.
        if matches!(result, Err(Error::Transfer(volume_sync::Error::LiveVolume { .. }))) {
            cx.moves.survey_needed.notify_one();
        }
        let full = result.as_ref().err().and_then(lack_of_space);
        let now = cx.now();
        let summary = result.as_ref().map(|time| (*time, self.shutdown.clone())).map_err(Error::to_string);
        self.report(cx, |status| {
            record_sync(status, summary.clone(), *frozen);
            record_space(status, &self.target, full.clone(), now);
        })
        .await?;
        // A copy that has never accepted this source's data may be the newer one.
        if result.is_ok() || full.is_some() || last.is_some_and(|last| last.sources == self.sources) {
            relocation::sync(cx, copy, self, frozen).await?;
        }
        result.map(|_| true)
    }

    async fn report(&self, cx: &Context, change: impl Fn(&mut StandbyCopyStatus)) -> Result<()> {
        for copy in &self.copies {
            let plan =
                find(&cx.informers.world(), copy).context("a copy of the group was deleted")?.update(&change);
            cx.executor.execute(&plan).await?;
        }
        Ok(())
    }
}

impl Execute for StandbyCopy {
    /// The last successful job.
    type Cache = Option<Job>;

    async fn execute(
        self: &Arc<Self>,
        cx: &Arc<Context>,
        _: &Trigger,
        last: &mut Option<Job>,
        _: &CancellationToken,
    ) -> Result<Plan> {
        let job = Job::plan(&cx.informers.world(), &object_ref(&**self));
        let start = Instant::now();
        let mut frozen = Duration::ZERO;
        let mut delay = BLOCKED_DELAY;
        if let Some(job) = job
            && job.sync(cx, self, last.as_ref(), &mut frozen).await?
        {
            // A copy that has just become complete is not yet from the same instant as the rest of its group.
            let next = Job::plan(&cx.informers.world(), &object_ref(&**self));
            if next.is_none_or(|next| next.copies == job.copies) {
                delay = job.interval.saturating_sub(start.elapsed());
            }
            *last = Some(job);
        }
        Ok(next_sync(delay, frozen))
    }
}

/// Drives the syncs of the copy's group, together with the slow work that must not delay them.
pub(crate) async fn run(cx: Arc<Context>, copy: Arc<StandbyCopy>, cancel: CancellationToken) {
    tokio::select! {
        biased;
        () = drive(Arc::clone(&cx), Arc::clone(&copy), cancel) => {}
        never = relocation::copy_forever(&cx, &copy) => never,
        never = images::fetch_for_standby(&cx, &copy) => never,
    }
}

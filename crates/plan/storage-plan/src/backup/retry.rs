//! Decides when a schedule repeats a backup that failed or is partial.

use std::cmp::Reverse;
use std::time::Duration;

use backoff::Backoff;
use jiff::Timestamp;
use plan_core::World;
use plan_core::nodes::is_ready;
use plan_core::objects::annotation;

use super::gaps::{Gap, GapKind};
use super::schedule::is_dated_ahead;
use super::selection::{Source, claim_source};
use super::{Backup, BackupSchedule, Phase};
use crate::operation::backup::MAX_ATTEMPTS;

/// The annotation of a Backup that repeats an incomplete one.
pub(super) const ANNOTATION: &str = "stead.dev/retry";
/// The delays after failed backups.
const FAILED_BACKOFF: Backoff = Backoff::new(Duration::from_mins(1), Duration::from_hours(1));
/// The delays after partial backups, which cost more: each is stored, verified and pruned.
const PARTIAL_BACKOFF: Backoff = Backoff::new(Duration::from_mins(5), Duration::from_hours(1));
/// The number of partial backups that are retried until one is complete. If the cause lasts, further ones would
/// displace the older backups of the other volumes under `keepLast`.
const MAX_PARTIAL_RETRIES: usize = 3;

/// The next attempt at an incomplete backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    /// It is due at this time, in whole seconds.
    At(Timestamp),
    /// It would lack the same volumes.
    AwaitsVolume,
}

/// Returns the retry of the schedule's latest backup, if it gets one. `last_success` is the start of the last complete
/// backup with the same scope, which may be a manual one.
pub(super) fn next(
    world: &World,
    schedule: &BackupSchedule,
    last_success: Option<Timestamp>,
    now: Timestamp,
) -> Option<Retry> {
    let mut own: Vec<&Backup> = world.backups.owned_by(&schedule.metadata).map(|backup| &**backup).collect();
    if own.iter().any(|backup| !backup.status.phase.is_finished()) {
        return None;
    }
    own.retain(|backup| !is_dated_ahead(world, backup, now));
    own.sort_by_key(|backup| Reverse(backup.finished_at()));
    let incomplete: Vec<_> =
        own.into_iter().take_while(|backup| backup.status.phase != Phase::Completed).collect();
    let latest = incomplete.first()?;
    let finished = latest.finished_at()?.as_second();
    if last_success.is_some_and(|start| start.as_second() >= finished) {
        return None;
    }
    let retries = incomplete.iter().take_while(|backup| annotation(&backup.metadata, ANNOTATION).is_some());
    let retries = u32::try_from(retries.count()).unwrap_or(u32::MAX);
    let is_partial = latest.status.phase == Phase::Partial;
    let backoff = if is_partial { PARTIAL_BACKOFF } else { FAILED_BACKOFF };
    let time = Timestamp::from_second(finished + backoff.signed_delay(retries).as_secs()).ok()?;
    // This retry, or a later backup, was created and then cancelled by its deletion.
    if schedule.status.last_schedule_time.as_ref().is_some_and(|last| last.0 >= time) {
        return None;
    }
    // The backup may be what keeps crashing the leader.
    if latest.status.attempts >= MAX_ATTEMPTS {
        return None;
    }
    if is_partial {
        if incomplete.iter().filter(|backup| backup.status.phase == Phase::Partial).count()
            > MAX_PARTIAL_RETRIES
        {
            return None;
        }
        let mut missing = latest.status.gaps.iter().filter(|gap| gap.kind == GapKind::Missing);
        if !missing.any(|gap| may_close(world, gap)) {
            return Some(Retry::AwaitsVolume);
        }
    }
    Some(Retry::At(time))
}

/// Returns whether a new backup may no longer have this gap, as far as the objects show.
fn may_close(world: &World, gap: &Gap) -> bool {
    let is_up = |node: &str| world.nodes.get("", node).is_some_and(|node| is_ready(node));
    let Some(key) = Source::from(gap.clone()).claim else { return is_up(&gap.node) };
    let claim = world.claims.get(&key.namespace, &key.name);
    // The volume may be on another node by now.
    match claim.and_then(|claim| claim_source(world, claim)) {
        Some(Ok(source)) => is_up(&source.node) && source.check(world, Ok(())).is_ok(),
        Some(Err(current)) => current.kind == GapKind::Skipped,
        None => true,
    }
}

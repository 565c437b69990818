//! Keeps the two repositories of a schedule in step: decides when a copy runs, and which backups it transfers.
//!
//! **Invariant: a copy brings back no backup that has been removed.** Each copy records the backups that both
//! repositories have had. Without that record, it still transfers none that the schedule would remove.

use std::collections::BTreeSet;
use std::time::Duration;

use apimachinery::hash::fnv1a_32;
use backoff::Backoff;
use jiff::Timestamp;
use plan_core::objects::{controller_ref, name, namespace, uid};
use plan_core::{Action, Plan, World};
use serde_json::json;

use super::{BackupMaintenance, SharedBackups};
use crate::backup::pair::{Pair, is_up};
use crate::backup::schedule::is_dated_ahead;
use crate::backup::{API_VERSION, BackupSchedule, Phase, SCHEDULE_LABEL};
use crate::clock::is_future;

/// The delays after failed copies, while both repositories can be opened.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_hours(1));
/// The number of backups of each repository, from the newest, that a copy considers. It limits the record's size.
const MAX_CONSIDERED: usize = 10_000;

/// The state of the copy that follows the latest backup.
#[derive(Clone, Copy, Debug)]
pub enum State<'w> {
    /// No backup is stored yet.
    Idle,
    /// The copy is about to be created.
    Due,
    /// It must wait for the copy that followed an earlier backup.
    Behind(&'w BackupMaintenance),
    /// This is its latest attempt.
    Started(&'w BackupMaintenance),
}

/// Returns the copies of a schedule.
fn runs<'w>(world: &'w World, schedule: &'w BackupSchedule) -> impl Iterator<Item = &'w BackupMaintenance> {
    let owned = world.backup_maintenances.owned_by(&schedule.metadata).map(|run| &**run);
    owned.filter(|run| run.spec.copy.is_some())
}

/// Returns the start of the names of the copies that follow the latest backup. The number of the attempt ends them.
fn name_prefix(world: &World, pair: Pair<'_>, now: Timestamp) -> Option<String> {
    let BackupSchedule { metadata: meta, spec, .. } = pair.schedule;
    let stored = world.backups.in_namespace(namespace(meta)).filter(|backup| {
        matches!(backup.status.phase, Phase::Completed | Phase::Partial)
            && pair.includes(world, backup)
            && !is_dated_ahead(world, backup, now)
    });
    let latest = &stored.max_by_key(|backup| backup.finished_at())?.metadata;
    let subject = [name(latest), uid(latest), &spec.repository, spec.also_to.as_deref()?].join(" ");
    Some(format!("{}-copy-{:08x}-", name(meta), fnv1a_32(subject.bytes())))
}

fn last_attempt<'w>(world: &'w World, pair: Pair<'w>, prefix: &str) -> Option<(u32, &'w BackupMaintenance)> {
    let numbered =
        |run: &'w BackupMaintenance| Some((name(&run.metadata).strip_prefix(prefix)?.parse().ok()?, run));
    runs(world, pair.schedule).filter_map(numbered).max_by_key(|(number, _)| *number)
}

/// Returns the state of the copy that follows the latest backup.
pub fn state<'w>(world: &'w World, pair: Pair<'w>, now: Timestamp) -> State<'w> {
    let Some(prefix) = name_prefix(world, pair, now) else { return State::Idle };
    match last_attempt(world, pair, &prefix) {
        Some((_, run)) => State::Started(run),
        None => runs(world, pair.schedule)
            .find(|run| !run.status.phase.is_finished())
            .map_or(State::Due, State::Behind),
    }
}

/// Plans a copy after each backup, and repeats one that has failed as soon as both repositories can be opened.
pub(super) fn do_plan(world: &World, pair: Pair<'_>, now: Timestamp, plan: &mut Plan) {
    let Some(prefix) = name_prefix(world, pair, now) else { return };
    if runs(world, pair.schedule).any(|run| !run.status.phase.is_finished()) {
        return;
    }
    let mut number = 1;
    if let Some((last, run)) = last_attempt(world, pair, &prefix) {
        if run.status.phase == Phase::Completed || !is_up(world, pair.first) || !is_up(world, pair.second) {
            return;
        }
        let ended =
            run.status.completion_time.as_ref().map(|time| time.0).filter(|time| !is_future(*time, now));
        let left = ended.map(|time| BACKOFF.signed_delay(last.saturating_sub(1)) - now.duration_since(time));
        if let Some(left) = left.filter(|left| left.is_positive()) {
            plan.requeue(left);
            return;
        }
        number = last.saturating_add(1);
    }
    let BackupSchedule { metadata: meta, spec, .. } = pair.schedule;
    plan.actions.push(Action::Create(json!({
        "apiVersion": API_VERSION, "kind": "BackupMaintenance",
        "metadata": {"name": format!("{prefix}{number}"), "namespace": namespace(meta),
            "labels": {SCHEDULE_LABEL: name(meta)}, "ownerReferences": [controller_ref(pair.schedule)]},
        "spec": {"repository": spec.repository, "copy": {"to": spec.also_to, "schedule": name(meta)}},
    })));
}

/// Returns whether the copy that follows the latest backup has ended, with any result.
pub(super) fn has_ended(world: &World, pair: Pair<'_>, now: Timestamp) -> bool {
    matches!(state(world, pair, now), State::Started(run) if run.status.phase.is_finished())
}

/// Returns the IDs that a schedule's copies have recorded for the repositories with these restic IDs.
pub fn shared_before(world: &World, schedule: &BackupSchedule, repositories: &[String]) -> BTreeSet<String> {
    let records = runs(world, schedule).filter_map(|run| run.status.shared.as_ref());
    let own = records.filter(|shared| shared.repositories == repositories);
    own.flat_map(|shared| shared.backups.iter().cloned()).collect()
}

/// A backup in one of the two repositories. Its copies have the same `fingerprint`.
#[derive(Clone, Debug)]
pub struct BackupEntry<F> {
    /// Its ID.
    pub id: String,
    /// The value that identifies its contents.
    pub fingerprint: F,
}

/// The work of one copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transfers {
    /// For each of the two repositories, the IDs of the backups to copy from it.
    pub from: [BTreeSet<String>; 2],
    /// The IDs of the backups that both have, or have had.
    pub shared: BTreeSet<String>,
}

/// Compares the backups of two repositories, each oldest first. `expired` has those that the schedule would remove.
pub fn compare<F: Ord>(
    repositories: [&[BackupEntry<F>]; 2],
    shared_before: &BTreeSet<String>,
    expired: &BTreeSet<F>,
) -> Transfers {
    let mut transfers = Transfers::default();
    for (side, own) in repositories.into_iter().enumerate() {
        let other: BTreeSet<&F> = repositories[1 - side].iter().map(|backup| &backup.fingerprint).collect();
        for BackupEntry { id, fingerprint } in own.iter().rev().take(MAX_CONSIDERED) {
            if other.contains(fingerprint) || shared_before.contains(id) {
                transfers.shared.insert(id.clone());
            } else if !expired.contains(fingerprint) {
                transfers.from[side].insert(id.clone());
            }
        }
    }
    transfers
}

impl Transfers {
    /// Returns the record for the next copy, once the backups with these IDs have been copied.
    pub fn record(mut self, repositories: Vec<String>, copied: &[String]) -> SharedBackups {
        self.shared.extend(copied.iter().cloned());
        SharedBackups { repositories, backups: Vec::from_iter(self.shared) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_transfers_only_what_is_new_and_kept() {
        let ids = |letters: &str| BTreeSet::from_iter(letters.chars().map(String::from));
        // A capital letter is a copy with another ID, as `restic copy` writes it.
        let held = |letters: &str| {
            let backup = |id: char| BackupEntry { id: id.to_string(), fingerprint: id.to_ascii_lowercase() };
            Vec::from_iter(letters.chars().map(backup))
        };
        for (first, second, before, expired, forward, back, shared) in [
            ("abc", "", "", "", "abc", "", ""),
            ("abd", "ac", "a", "", "bd", "c", "a"),
            // Each has removed one, also the newest.
            ("ac", "ab", "abc", "", "", "", "abc"),
            ("cd", "c", "abc", "", "d", "", "c"),
            // The record is lost.
            ("cd", "abc", "", "ab", "d", "", "c"),
            ("ab", "A", "", "", "b", "", "aA"),
        ] {
            let transfers = compare([&held(first), &held(second)], &ids(before), &expired.chars().collect());
            let expected = Transfers { from: [ids(forward), ids(back)], shared: ids(shared) };
            assert_eq!(transfers, expected, "{first} {second} {before}");
        }
    }
}

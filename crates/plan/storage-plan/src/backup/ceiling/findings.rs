//! Finds the copies that are older than a ceiling, in the results of its last operations.

use apimachinery::time::{format_seconds, human_age};
use jiff::Timestamp;
use plan_core::objects::{name, namespace};
use plan_core::{Key, World};

use super::clock::{self, CONFIRMED_ANNOTATION};
use super::{Ceiling, CeilingResult, is_enforced, runs};
use crate::backup::BackupSchedule;

/// The number of copies that are named for each repository, and for the nodes.
const MAX_NAMED: usize = 10;

/// A copy that is older than a ceiling.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exceeded {
    /// The copy, and the reason why it remains.
    pub message: String,
    /// The arguments of the next `stead` command.
    pub command: String,
}

/// Returns the last result for each repository by its name, and for the nodes by an empty one.
fn results<'w>(world: &'w World, schedule: &BackupSchedule) -> Vec<(&'w str, &'w CeilingResult)> {
    let all = runs(world, &Key::from_meta(&schedule.metadata));
    let latest = all.filter_map(|run| Some((&*run.spec.repository, run.status.ceiling.as_ref()?)));
    Vec::from_iter(std::collections::BTreeMap::from_iter(latest))
}

/// Returns the repositories whose buckets keep the files that the ceiling of a schedule deletes.
pub fn versioned_repositories<'w>(world: &'w World, schedule: &BackupSchedule) -> Vec<&'w str> {
    results(world, schedule)
        .into_iter()
        .filter(|(_, result)| result.versioning)
        .map(|(name, _)| name)
        .collect()
}

/// Returns the copies that are older than the ceiling of a schedule, by the time that the clock shows.
pub fn exceeded(world: &World, schedule: &BackupSchedule, now: Timestamp) -> Vec<Exceeded> {
    let Some(ceiling) = Ceiling::of(schedule, now) else { return Vec::new() };
    let limit = schedule.spec.keep_at_most.as_deref().unwrap_or_default();
    let is_too_old = |time: Timestamp| now.duration_since(time) > ceiling.limit;
    let mut found = Vec::new();
    for (target, result) in results(world, schedule) {
        let place =
            if target.is_empty() { "on the nodes".to_owned() } else { format!("in repository {target}") };
        let kept = result.kept.iter().filter(|copy| copy.time.as_ref().is_none_or(|time| is_too_old(time.0)));
        for copy in kept.take(MAX_NAMED) {
            let age = copy
                .time
                .as_ref()
                .map(|time| format!("has data that is {} old, and ", human_age(time.0, now)));
            let age = age.unwrap_or_else(|| "possibly ".to_owned());
            let message = format!("{} {age}exceeds the ceiling of {limit}: {}", copy.name, copy.message);
            found.push(Exceeded { message, command: copy.command.clone() });
        }
        if let Some(oldest) = result.oldest.as_ref().filter(|time| is_too_old(time.0)) {
            let (reason, command) = delay(world, schedule, &ceiling, now);
            let age = human_age(oldest.0, now);
            let message =
                format!("data {place} may be {age} old, and exceeds the ceiling of {limit}: {reason}");
            found.push(Exceeded { message, command });
        }
    }
    found
}

/// Explains why copies remain that the ceiling may remove.
fn delay(world: &World, schedule: &BackupSchedule, ceiling: &Ceiling, now: Timestamp) -> (String, String) {
    let ns = namespace(&schedule.metadata);
    let object = format!("backupschedule/{} -n {ns}", name(&schedule.metadata));
    if !is_enforced(world, schedule) {
        return ("nothing is removed while the schedule is suspended".to_owned(), format!("why {object}"));
    }
    match &clock::gaps(schedule, ceiling.limit, now)[..] {
        [] => ("its removal has not finished".to_owned(), format!("get backupmaintenances -n {ns}")),
        [.., last] => {
            let [from, to] = [*last.start(), *last.end()].map(format_seconds);
            (
                format!(
                    "the time from {from} to {to} does not count, because stead was stopped or the clock has \
                     stepped; if the clock is right, confirm it"
                ),
                format!("annotate {object} --overwrite {CONFIRMED_ANNOTATION}={}", format_seconds(now)),
            )
        }
    }
}

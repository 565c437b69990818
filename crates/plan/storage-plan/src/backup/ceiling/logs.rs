//! The logs of generated databases, which have data from before the time of the copy that contains them.
//!
//! A database shortens its own log. It reads the ceiling from the key [`KEY`] of the ConfigMap with its scripts.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ConfigMap, Container};
use plan_core::objects::{guarded_patch, is_terminating, name, namespace};
use plan_core::{Action, World};
use serde_json::{Value, json};

use super::{Ceiling, Tally, clock, interval, is_enforced, parse};
use crate::copies::StoredCopy;

/// The key with the longest time that the log may span, and the time before which it must have nothing, both in
/// seconds. The database's own clock therefore expires nothing. Manifests do not set the key, so applying one changes
/// nothing.
pub const KEY: &str = "stead-keep-at-most";
const NAME_LABEL: &str = "app.kubernetes.io/name";
const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
const COMPONENT_LABEL: &str = "app.kubernetes.io/component";
const DAY: SignedDuration = SignedDuration::from_hours(24);
const WEEK: SignedDuration = SignedDuration::from_hours(7 * 24);
/// The part of a ceiling that is left for the snapshots and backups of a log.
const TIME_FOR_COPIES: SignedDuration = SignedDuration::from_hours(3 * 24);

/// A kind of log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Log {
    /// The base backups and the WAL of PostgreSQL, which have their own volume or a bucket.
    Archive,
    /// The binary log of MySQL, which shares the volume of the data.
    Binary,
}

impl Log {
    /// Returns the log in the volume of a PVC with these labels.
    pub fn of_claim(labels: &BTreeMap<String, String>) -> Option<Self> {
        match (labels.get(NAME_LABEL)?.as_str(), labels.get(COMPONENT_LABEL)?.as_str()) {
            ("postgres", "archive") => Some(Self::Archive),
            ("mysql", "database") => Some(Self::Binary),
            _ => None,
        }
    }

    /// Returns the log that the scripts in a ConfigMap shorten.
    pub(super) fn of_config_map(map: &ConfigMap) -> Option<Self> {
        let log = match map.metadata.labels.as_ref()?.get(NAME_LABEL)?.as_str() {
            "postgres" => Self::Archive,
            "mysql" => Self::Binary,
            _ => return None,
        };
        log.script(map).map(|_| log)
    }

    fn script(self, map: &ConfigMap) -> Option<&String> {
        map.data.as_ref()?.get(if self == Self::Archive { "repository.py" } else { "logs.sh" })
    }

    /// Returns its name for users.
    pub fn description(self) -> &'static str {
        if self == Self::Archive { "WAL archive" } else { "binary log" }
    }

    /// Returns the longest time that the log of a database spans without a ceiling. A deleted one had the defaults.
    fn span(self, world: &World, namespace: &str, database: &str) -> SignedDuration {
        let pod = world
            .stateful_sets
            .get(namespace, database)
            .and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
        let containers = || -> Vec<&Container> {
            pod.into_iter()
                .flat_map(|pod| pod.containers.iter().chain(pod.init_containers.iter().flatten()))
                .collect()
        };
        let variable = |wanted: &str| {
            let mut variables = containers().into_iter().flat_map(|container| container.env.iter().flatten());
            apimachinery::duration::parse_with_days(
                variables.find(|one| one.name == wanted)?.value.as_deref()?,
            )
        };
        match self {
            // The last full backup before the retention period stays, until a later base backup follows.
            Self::Archive => {
                let retention = variable("RETENTION").unwrap_or(WEEK);
                retention + retention.min(WEEK) + variable("BACKUP_INTERVAL").unwrap_or(DAY)
            }
            Self::Binary => {
                let mut arguments =
                    containers().into_iter().flat_map(|container| container.args.iter().flatten());
                let seconds = arguments
                    .find_map(|one| one.strip_prefix("--binlog-expire-logs-seconds=")?.parse::<u32>().ok());
                seconds.map_or(WEEK, |seconds| SignedDuration::from_secs(seconds.into())) + DAY
            }
        }
    }
}

/// Returns the longest time that a log may span under a ceiling.
pub fn allowance(limit: SignedDuration) -> SignedDuration {
    limit - TIME_FOR_COPIES.min(limit / 2)
}

/// Returns the time of the oldest data in a copy of a PVC with these labels, which a node has made at `time`.
pub(crate) fn oldest_data(
    world: &World,
    ceiling: &Ceiling,
    (namespace, labels): (&str, &BTreeMap<String, String>),
    time: Timestamp,
) -> Timestamp {
    let Some((log, database)) = Log::of_claim(labels).zip(labels.get(INSTANCE_LABEL)) else { return time };
    let oldest = time.checked_sub(log.span(world, namespace, database).min(allowance(ceiling.limit)));
    oldest.unwrap_or(time)
}

/// Returns the database whose log is in a copy of a PVC, and the earliest time that this log can have.
pub fn earliest<'a>(world: &'a World, copy: &'a StoredCopy) -> Option<(&'a str, Timestamp)> {
    let (ns, time) = (&*copy.namespace, copy.version.time);
    let claim = world.claims.get(ns, &copy.claim).map(|claim| &claim.metadata);
    let (log, database) = match claim.and_then(|claim| claim.labels.as_ref()) {
        Some(labels) => (Log::of_claim(labels)?, labels.get(INSTANCE_LABEL)?.as_str()),
        None => (Log::Archive, copy.claim.strip_prefix("archive-")?.strip_suffix("-archive-0")?),
    };
    let schedules = world.backup_schedules.iter().filter(|one| one.covers(ns) && is_enforced(world, one));
    let allowances = schedules.filter_map(|one| parse(one.spec.keep_at_most.as_deref()?)).map(allowance);
    let span = allowances.fold(log.span(world, ns, database), SignedDuration::min);
    // A restore creates the PVC again, so the age of the namespace is the only limit.
    let created = world.namespaces.get("", ns).and_then(|found| found.metadata.creation_timestamp.as_ref());
    let floor = created.map(|created| created.0).filter(|created| *created < time);
    Some((database, time.checked_sub(span).ok().max(floor)?))
}

/// Returns a saved object with the [`KEY`] of the live one, because the ceiling does not go back in time.
pub fn with_key_of(live: &Value, saved: &Value) -> Value {
    let mut saved = saved.clone();
    if let Some(data) = saved.get_mut("data").and_then(Value::as_object_mut) {
        data.remove(KEY);
        data.extend(live["data"].get(KEY).map(|value| (KEY.to_owned(), value.clone())));
    }
    saved
}

/// Returns the write that makes the key of a database's ConfigMap current.
pub(super) fn publish(world: &World, map: &ConfigMap) -> Option<Action> {
    Log::of_config_map(map).filter(|_| !is_terminating(&map.metadata))?;
    let schedules = world.backup_schedules.iter();
    let enforced = schedules.filter(|one| one.covers(namespace(&map.metadata)) && is_enforced(world, one));
    let values = enforced.filter_map(|schedule| {
        let limit = parse(schedule.spec.keep_at_most.as_deref()?)?;
        let now = schedule.status.clock.as_ref()?.time.as_ref()?.0;
        let before = clock::count_back(&clock::gaps(schedule, limit, now), allowance(limit), now).as_second();
        let step = interval(limit).as_secs().max(1);
        // Rounding up keeps the log within its allowance until the next change.
        Some((allowance(limit).as_secs(), before - before.rem_euclid(step) + step))
    });
    let wanted = values.min().map(|(span, before)| format!("{span} {before}"));
    let current = map.data.as_ref().and_then(|data| data.get(KEY));
    (wanted.as_ref() != current).then(|| guarded_patch(map, json!({"data": {KEY: wanted}})))
}

/// Counts the databases whose scripts do not know the ceiling. A preview also names the logs that it shortens.
pub fn tally(world: &World, ceiling: &Ceiling, is_preview: bool, now: Timestamp, tally: &mut Tally) {
    for map in world.config_maps.iter().filter(|map| ceiling.covers(namespace(&map.metadata))) {
        let Some(log) = Log::of_config_map(map) else { continue };
        let ns = namespace(&map.metadata);
        let database =
            plan_core::objects::label(&map.metadata, INSTANCE_LABEL).unwrap_or(name(&map.metadata));
        // MySQL expires its log only when a file is full, which can take months.
        if log == Log::Archive && log.span(world, ns, database) <= allowance(ceiling.limit) {
            continue;
        }
        let copy = format!("the {} of {ns}/{database}", log.description());
        if !log.script(map).is_some_and(|script| script.contains(KEY)) {
            let app = if log == Log::Archive { "postgres" } else { "mysql" };
            let command = format!("new {app} {database} -n {ns} --apply");
            tally.keep(copy, None, "an earlier release has generated the database", command);
        } else if is_preview {
            let before = clock::count_back(&[], allowance(ceiling.limit), now);
            tally.remove(copy, before, "loses the times before that, and they cannot be recovered");
        }
    }
}

//! The lifecycle of alerts, without I/O. Periods are measured in uptime, so that clock steps do not affect them.

mod routing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(crate) use explain::warnings::COVERED_BY;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::Key;
use plan_core::objects::{annotation, namespace};
use planner::alert::{Alert, AlertSpec, AlertState, Severity};

pub(crate) use routing::{MAX_RECEIVERS, is_within_limit};

/// The maximum number of alerts in one namespace.
const MAX_PER_NAMESPACE: usize = 200;
/// The maximum number of alerts outside kube-system.
const MAX_ALERTS: usize = 1000;
/// Each recent occurrence of a problem doubles the time that it takes to resolve, up to this many times.
const MAX_DOUBLINGS: usize = 5;
/// The number of delays after which an explanation is refreshed even if only its numbers have changed.
const REFRESH_DELAYS: u32 = 10;
/// The change of a measured percentage at which an explanation is refreshed at once.
const REFRESH_PERCENT: u64 = 5;
/// The time without an evaluation after which heartbeats stop.
const STALE_AFTER: Duration = Duration::from_mins(5);

/// The current time.
#[derive(Clone, Copy)]
pub(crate) struct Now {
    pub(crate) wall: Timestamp,
    /// The monotonic time since the tracker was created.
    pub(crate) uptime: Duration,
}

/// A problem that an evaluation found.
#[derive(Clone, Default)]
pub(crate) struct Problem {
    pub(crate) namespace: String,
    pub(crate) spec: AlertSpec,
    /// Whether it fires without the delay.
    pub(crate) is_immediate: bool,
    /// Whether `stead why` can learn of it only from its Alert.
    pub(crate) is_measured: bool,
    /// The measured percentage that its summary states.
    pub(crate) percent: Option<u64>,
    /// The key of the problem that causes it.
    pub(crate) covered_by: Option<String>,
    /// Whether its namespace has receivers that are not notified of that cause.
    pub(crate) has_own_receivers: bool,
}

impl Problem {
    fn key(&self) -> Key {
        Key::new(&self.namespace, &self.spec.key)
    }

    /// Returns a text that changes with the cause, but not with counters.
    fn signature(&self) -> String {
        let AlertSpec { alert_name, summary, command, advisory, .. } = &self.spec;
        format!("{alert_name} {summary} {command} {advisory}").replace(|c: char| c.is_ascii_digit(), "")
    }
}

/// One occurrence of a problem.
#[derive(Default)]
struct Entry {
    alert: Alert,
    /// Whether it has an Alert object. Brief problems cause no writes.
    is_published: bool,
    /// The start of the state Pending or Resolved.
    entered: Duration,
    absent_since: Option<Duration>,
    last_covered: Duration,
    last_critical: Option<Duration>,
    /// The time since which every evaluation has found the problem critical.
    critical_since: Option<Duration>,
    last_described: Duration,
    signature: String,
    /// The [`Problem::percent`] of the current explanation.
    percent: Option<u64>,
}

impl Entry {
    fn key(&self) -> Key {
        Key::new(namespace(&self.alert.metadata), &self.alert.spec.key)
    }

    fn is(&self, state: AlertState) -> bool {
        self.alert.status.state == state
    }

    fn is_covered(&self) -> bool {
        annotation(&self.alert.metadata, COVERED_BY).is_some()
    }

    fn cover(&mut self, cause: &str, now: Duration) {
        self.last_covered = now;
        self.alert.metadata.annotations = Some([(COVERED_BY.to_owned(), cause.to_owned())].into());
    }

    /// Records that the problem is present. Returns whether it is time for [`Tracker::fire`].
    fn observe(&mut self, problem: &Problem, delay: Duration, now: Duration) -> bool {
        self.absent_since = None;
        self.alert.status.recovering = false;
        let is_pending = self.is(AlertState::Pending);
        match &problem.covered_by {
            Some(cause) if is_pending || self.is_covered() => self.cover(cause, now),
            // Effects outlast their cause for a while.
            _ if now < self.last_covered + delay => {}
            _ => self.alert.metadata.annotations = None,
        }
        if problem.spec.severity == Severity::Critical {
            self.last_critical = Some(now);
            self.critical_since.get_or_insert(now);
        } else {
            self.critical_since = None;
        }
        let has_changed = problem.signature() != self.signature || problem.percent != self.percent;
        let is_old = |delays: u32| now >= self.last_described + delay * delays;
        let has_moved = problem
            .percent
            .is_some_and(|now| self.percent.is_none_or(|then| now.abs_diff(then) >= REFRESH_PERCENT));
        let is_outdated =
            has_moved || has_changed && is_old(1) || !problem.is_immediate && is_old(REFRESH_DELAYS);
        if !is_pending {
            return is_outdated || self.needs_escalation(problem, delay, now);
        }
        if !self.is_published || is_outdated || has_changed && problem.is_measured {
            self.alert.spec = problem.spec.clone();
            self.record_description(problem, now);
        }
        self.is_published |= problem.is_measured || now >= self.entered + delay / 4;
        (problem.is_immediate || now >= self.entered + delay)
            && (!self.is_covered() || problem.has_own_receivers)
    }

    fn record_description(&mut self, problem: &Problem, now: Duration) {
        self.signature = problem.signature();
        self.percent = problem.percent;
        self.last_described = now;
    }

    /// Returns whether a firing warning has become critical for a reason that no other alert reports.
    fn needs_escalation(&self, problem: &Problem, delay: Duration, now: Duration) -> bool {
        self.alert.spec.severity == Severity::Warning
            && self.critical_since.is_some_and(|since| now >= since + delay)
            && self.alert.status.silenced_until.is_none()
            && (problem.covered_by.is_none() || self.is_covered())
    }

    fn resolve(&mut self, now: Now) {
        let status = &mut self.alert.status;
        // Alertmanager rejects an alert that ends before it starts, as it would after a clock step.
        let end = status.since.as_ref().map_or(now.wall, |since| since.0.max(now.wall));
        status.state = AlertState::Resolved;
        status.resolved_at = Some(Time(end));
        status.recovering = false;
        self.entered = now.uptime;
    }
}

/// All alerts, oldest first.
pub(crate) struct Tracker {
    delay: Duration,
    entries: Vec<Entry>,
    last_observed: Duration,
    /// The Alert objects to delete.
    pub(crate) expired: BTreeSet<Key>,
}

impl Tracker {
    /// Continues from the alerts of the previous leader. Their periods start again.
    pub(crate) fn new(delay: Duration, mut stored: Vec<Alert>) -> Self {
        stored.sort_by_key(|alert| (alert.status.state != AlertState::Resolved, alert.status.since.clone()));
        let entries = stored.into_iter().map(|alert| Entry { alert, is_published: true, ..Entry::default() });
        Self { delay, entries: entries.collect(), last_observed: Duration::ZERO, expired: BTreeSet::new() }
    }

    /// Returns the alerts that should exist as objects.
    pub(crate) fn published(&self) -> impl Iterator<Item = &Alert> {
        self.entries.iter().filter(|entry| entry.is_published).map(|entry| &entry.alert)
    }

    /// Returns whether evaluations have stopped, so that problems would go unnoticed.
    pub(crate) fn is_stale(&self, now: Now) -> bool {
        now.uptime > self.last_observed + STALE_AFTER
    }

    /// Returns whether an alert is about to fire or to resolve.
    pub(crate) fn is_in_transition(&self) -> bool {
        let is_starting = |entry: &Entry| entry.is(AlertState::Pending) && !entry.is_covered();
        let is_ending = |entry: &Entry| entry.alert.status.recovering && entry.absent_since.is_some();
        self.entries.iter().any(|entry| is_starting(entry) || is_ending(entry))
    }

    /// Applies an evaluation, in which the state of the `unknown` problems could not be determined. Returns the
    /// problems to pass to [`Self::fire`] with a full explanation.
    pub(crate) fn observe(
        &mut self,
        problems: &[Problem],
        unknown: &BTreeSet<Key>,
        now: Now,
    ) -> BTreeSet<Key> {
        self.last_observed = now.uptime;
        let present: BTreeMap<Key, &Problem> =
            problems.iter().map(|problem| (problem.key(), problem)).collect();
        let mut active = BTreeSet::new();
        let mut earlier = BTreeMap::<Key, usize>::new();
        for entry in &self.entries {
            if entry.is(AlertState::Resolved) {
                *earlier.entry(entry.key()).or_default() += 1;
            } else {
                active.insert(entry.key());
            }
        }
        let mut new: Vec<_> = problems.iter().filter(|problem| active.insert(problem.key())).collect();
        // At a limit, causes take precedence over their effects.
        new.sort_by_key(|problem| problem.covered_by.is_some());
        for problem in new {
            self.add(problem, now);
        }
        let delay = self.delay;
        let mut due = BTreeSet::new();
        self.retain(|entry| {
            let key = entry.key();
            if entry.is(AlertState::Resolved) {
                return !entry.has_expired(now);
            } else if let Some(problem) = present.get(&key) {
                due.extend(entry.observe(problem, delay, now.uptime).then_some(key));
                return true;
            }
            entry.critical_since = None;
            if unknown.contains(&key) {
                // A recovering alert stays recovering, but the delay before it resolves starts again.
                entry.absent_since = None;
                return true;
            }
            entry.alert.status.recovering = true;
            let absence = now.uptime - *entry.absent_since.get_or_insert(now.uptime);
            if entry.is(AlertState::Pending) {
                return absence < delay / 2;
            }
            let doublings = earlier.get(&key).map_or(0, |count| MAX_DOUBLINGS.min(*count));
            // After a reboot, pods need time to fail again.
            if absence >= delay / 2 * (1 << doublings) && now.uptime >= delay {
                entry.resolve(now);
            }
            true
        });
        due
    }

    /// Fires, escalates or refreshes an alert. `explained` is the same problem, given events and logs.
    pub(crate) fn fire(&mut self, problem: &Problem, explained: Problem, now: Now) {
        let key = problem.key();
        let is_current = |entry: &&mut Entry| !entry.is(AlertState::Resolved) && entry.key() == key;
        let Some(entry) = self.entries.iter_mut().find(is_current) else { return };
        let Problem { spec, covered_by, has_own_receivers, .. } = explained;
        if entry.is(AlertState::Pending)
            && let Some(cause) = covered_by
        {
            entry.cover(&cause, now.uptime);
            if !has_own_receivers {
                return;
            }
        }
        entry.alert.spec = if entry.is(AlertState::Pending) {
            // A crashing pod may be Ready at this instant, which would cause an escalation soon.
            let was_critical = entry.last_critical.is_some_and(|last| now.uptime <= last + self.delay / 2);
            AlertSpec { severity: if was_critical { Severity::Critical } else { spec.severity }, ..spec }
        } else {
            if entry.needs_escalation(problem, self.delay, now.uptime) {
                entry.alert.spec.severity = Severity::Critical;
                entry
                    .alert
                    .status
                    .deliveries
                    .iter_mut()
                    .for_each(|delivery| delivery.sent = AlertState::Pending);
            }
            // Receivers identify an alert by the other fields.
            let AlertSpec { summary, description, command, advisory, .. } = spec;
            AlertSpec { summary, description, command, advisory, ..entry.alert.spec.clone() }
        };
        entry.alert.status.state = AlertState::Firing;
        entry.is_published = true;
        entry.record_description(problem, now.uptime);
    }

    /// Adds a Pending alert. At a limit it replaces a resolved one, or waits until there is one.
    fn add(&mut self, problem: &Problem, now: Now) {
        let is_neighbor = |entry: &&Entry| namespace(&entry.alert.metadata) == problem.namespace;
        let is_namespace_full = self.entries.iter().filter(is_neighbor).count() >= MAX_PER_NAMESPACE;
        let is_full =
            self.entries.len() >= MAX_ALERTS && problem.namespace != storage_plan::backup::SYSTEM_NAMESPACE;
        if is_namespace_full || is_full {
            let is_replaceable =
                |entry: &Entry| entry.is(AlertState::Resolved) && (!is_namespace_full || is_neighbor(&entry));
            let Some(oldest) = self.entries.iter().position(is_replaceable) else { return };
            self.expired.insert(Key::from_meta(&self.entries.remove(oldest).alert.metadata));
        }
        let mut alert = Alert { spec: problem.spec.clone(), ..Alert::default() };
        let is_free = |name: &String| {
            self.entries
                .iter()
                .filter(is_neighbor)
                .all(|entry| entry.alert.metadata.name.as_ref() != Some(name))
        };
        alert.metadata.name =
            (now.wall.as_second()..).map(|time| format!("{}-{time:x}", problem.spec.key)).find(is_free);
        alert.metadata.namespace = Some(problem.namespace.clone());
        alert.status.since = Some(Time(now.wall));
        self.expired.remove(&Key::from_meta(&alert.metadata));
        self.entries.push(Entry { alert, entered: now.uptime, ..Entry::default() });
    }

    fn retain(&mut self, mut keep: impl FnMut(&mut Entry) -> bool) {
        let removed = self.entries.extract_if(.., |entry| !keep(entry)).filter(|entry| entry.is_published);
        self.expired.extend(removed.map(|entry| Key::from_meta(&entry.alert.metadata)));
    }
}

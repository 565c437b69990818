//! What happened to an object and to what belongs to it, in order: pure, from objects and events as they are now.
//!
//! Most of the API's times are whole seconds, and much happens within one. A few are exact: events that say so, and
//! those whose names end in the moment they were made (client-go's recorder names them so, and stead's). **Nothing is
//! guessed**: a step that is known to the second is shown so, and stands behind what must have come before it.

mod events;
mod lines;
mod live;
mod objects;
mod observed;
mod predecessors;
mod scope;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use apimachinery::time;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

pub(crate) use lines::Lines;
pub(crate) use live::Live;
pub(crate) use scope::TimelineScope;

/// What the API's times leave out: such a moment can be any within its second.
const SECOND: SignedDuration = SignedDuration::from_secs(1);
/// Two tellings of one step are less than this apart: who tells of it may have been busy.
const DEDUP_WINDOW: SignedDuration = SignedDuration::from_secs(1);

/// A moment, as exactly as it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StepTime {
    /// The moment; of one known to the second the earliest that it can be.
    pub(crate) at: Timestamp,
    /// Whether it is known to more than the second.
    pub(crate) is_exact: bool,
}

impl StepTime {
    /// A moment that is known exactly.
    pub(crate) fn exact(at: Timestamp) -> Self {
        Self { at, is_exact: true }
    }

    /// A time as the API writes it; digits behind the second make it exact.
    fn read(value: &Value) -> Option<Self> {
        let text = value.as_str()?;
        Some(Self { at: time::parse(text)?, is_exact: text.contains('.') })
    }

    fn second(self) -> i64 {
        self.at.as_second()
    }

    /// The latest that it can be.
    fn latest(self) -> Timestamp {
        if self.is_exact { self.at } else { self.at + SECOND }
    }

    /// The least time that can be between both.
    fn min_distance(self, other: Self) -> SignedDuration {
        let (first, second) = if self.at <= other.at { (self, other) } else { (other, self) };
        second.at.duration_since(first.latest()).max(SignedDuration::ZERO)
    }

    /// Whether both may be tellings of the same moment.
    fn may_coincide(self, other: Self) -> bool {
        self.min_distance(other) < DEDUP_WINDOW
    }
}

/// The order in which things happen to one object within a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Created,
    Scheduled,
    Prepared,
    Started,
    Reported,
    Condition,
    Stopping,
    Terminated,
    After,
}

/// One thing that happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    /// When.
    pub(crate) time: StepTime,
    /// To whom: `pod/web-0`.
    pub(crate) subject: String,
    /// What.
    pub(crate) description: String,
    /// How often it has happened by then.
    count: i64,
    rank: Rank,
}

impl Step {
    /// Something that was watched happening.
    pub(crate) fn observed(at: Timestamp, subject: String, description: &str) -> Self {
        Self {
            time: StepTime::exact(at),
            subject,
            description: description.to_owned(),
            count: 1,
            rank: Rank::After,
        }
    }

    /// What happened, and how often where that is more than once.
    pub(crate) fn sentence(&self) -> String {
        match self.count {
            ..=1 => self.description.clone(),
            count => format!("{} ({count} times by now)", self.description),
        }
    }

    /// The step as data.
    pub(crate) fn to_json(&self) -> Value {
        let at = if self.time.is_exact {
            time::format_micros(self.time.at)
        } else {
            time::format_seconds(self.time.at)
        };
        let mut step = json!({"time": at, "object": self.subject, "what": self.description});
        if self.count > 1 {
            step["count"] = self.count.into();
        }
        step
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// How people call an object: by its kind's short name where the kind's own is long (`pvc/data-db-0`).
pub(crate) fn display_name(kind: &str, name: &str) -> String {
    const LONG_KIND_LENGTH: usize = 12;
    let word = kind.to_lowercase();
    let known = registry::KINDS.iter().find(|known| known.kind == kind);
    let short = known.and_then(|known| known.short_names.first()).filter(|_| word.len() > LONG_KIND_LENGTH);
    format!("{}/{name}", short.copied().unwrap_or(&word))
}

/// All that these objects and events tell, the oldest first; what is told twice stands once. Events from before `root`
/// (`pod/db-0`) was created are about another object of that name.
pub(crate) fn steps(objects: &[&Value], events: &[&Value], root: &str) -> Vec<Step> {
    let mut of_objects: BTreeMap<String, Vec<Step>> = BTreeMap::new();
    let mut order: Vec<String> = Vec::new();
    for object in objects {
        let from_object = objects::steps(object);
        if let Some(first) = from_object.first() {
            order.push(first.subject.clone());
            of_objects.entry(first.subject.clone()).or_default().extend(from_object);
        }
    }
    let mut of_events: BTreeMap<String, Vec<Step>> = BTreeMap::new();
    for step in events.iter().flat_map(|event| events::steps(event)) {
        if !order.contains(&step.subject) {
            order.push(step.subject.clone());
        }
        of_events.entry(step.subject.clone()).or_default().push(step);
    }
    let mut all = Vec::new();
    for subject in &order {
        let from_object = of_objects.remove(subject).unwrap_or_default();
        let mut by_events = of_events.remove(subject).unwrap_or_default();
        if let Some(born) = from_object.iter().find(|step| step.rank == Rank::Created && subject == root) {
            by_events.retain(|step| step.time.second() >= born.time.second());
        }
        all.extend(merge_steps(from_object, by_events));
    }
    order_summary_conditions(&mut all);
    // Equal moments keep the order in which the objects were given.
    all.sort_by_key(|(placed, _)| *placed);
    all.into_iter().map(|(_, step)| step).collect()
}

/// Puts the conditions of sets and deployments behind what their pods did in the same second: they sum that up. That
/// something progresses comes before.
fn order_summary_conditions(all: &mut [(Timestamp, Step)]) {
    const SUMMARY_CONDITIONS: &[&str] = &["statefulset/", "deployment/", "replicaset/"];
    let sums_up = |step: &Step| SUMMARY_CONDITIONS.iter().any(|kind| step.subject.starts_with(kind));
    let mut last: BTreeMap<i64, Timestamp> = BTreeMap::new();
    for (at, _) in all.iter().filter(|(_, step)| !sums_up(step)) {
        let latest = last.entry(at.as_second()).or_insert(*at);
        *latest = (*latest).max(*at);
    }
    let sums = all.iter_mut().filter(|(_, step)| {
        sums_up(step)
            && step.rank == Rank::Condition
            && !step.time.is_exact
            && step.description != "Progressing"
    });
    for (at, step) in sums {
        if let Some(last) = last.get(&step.time.second()) {
            // Behind what stands at the very same place, too.
            *at = (*at).max(*last + SignedDuration::from_nanos(1));
        }
    }
}

/// One object's steps, each with the moment that it is placed at: `from_object` by the object in the order that they
/// must have happened, and by its events.
fn merge_steps(mut from_object: Vec<Step>, events: Vec<Step>) -> Vec<(Timestamp, Step)> {
    from_object.sort_by_key(|step| step.time.second());
    let mut others: Vec<Step> = Vec::new();
    for event in events {
        let same = |step: &&mut Step| {
            step.description == event.description
                && step.count == event.count
                && step.time.may_coincide(event.time)
        };
        let alike = from_object.iter_mut().chain(&mut others).filter(same);
        match alike.min_by_key(|step| step.time.min_distance(event.time)) {
            Some(step) if event.time.is_exact && !step.time.is_exact => step.time = event.time,
            Some(_) => {}
            None => others.push(event),
        }
    }
    others.sort_by_key(|step| (step.time.second(), step.rank));
    let mut placed: Vec<(Timestamp, Step)> = Vec::new();
    let mut before = Timestamp::MIN;
    for (index, step) in from_object.iter().enumerate() {
        let at = sort_time(step, &from_object[index + 1..], &others).max(before);
        before = at;
        placed.push((at, step.clone()));
    }
    let exact: Vec<Step> = from_object.iter().filter(|step| step.time.is_exact).cloned().collect();
    for (index, step) in others.iter().enumerate() {
        let earlier: Vec<Step> = exact.iter().chain(&others[..index]).cloned().collect();
        placed.push((sort_time(step, &[], &earlier), step.clone()));
    }
    // Where an exact step stands at the same place: what was put behind it comes after it.
    placed.sort_by_key(|(at, step)| (*at, !step.time.is_exact && *at > step.time.at));
    placed
}

/// Where a step stands: one that is known to the second behind all of that second that must come before it, but not
/// behind the next one `after` it.
fn sort_time(step: &Step, after: &[Step], others: &[Step]) -> Timestamp {
    let step_time = step.time;
    if step_time.is_exact {
        return step_time.at;
    }
    let same_second = |other: &&Step| other.time.is_exact && other.time.second() == step_time.second();
    let earlier = others.iter().filter(same_second).filter(|other| other.rank <= step.rank);
    let latest = earlier.map(|other| other.time.at).max().unwrap_or(step_time.at);
    let next = after.iter().find(same_second).map(|next| next.time.at - SignedDuration::from_nanos(1));
    latest.min(next.unwrap_or(latest)).max(step_time.at)
}

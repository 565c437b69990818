//! A live timeline, which reports each step once as objects and events change.

use std::collections::{BTreeMap, HashMap};

use apimachinery::meta::ObjectExt;
use jiff::Timestamp;
use serde_json::Value;

use super::{Step, StepTime, TimelineScope, display_name, observed_changes, predecessors, steps};

/// The cached objects and events, and the steps reported so far.
#[derive(Debug)]
pub(crate) struct Live {
    scope: TimelineScope,
    /// The objects by kind and name, which is also the order of simultaneous steps.
    objects: BTreeMap<(String, String), Value>,
    /// The events by name.
    events: BTreeMap<String, Value>,
    /// The times of reported steps, by subject and description. Entries are dropped with their objects and events.
    reported: HashMap<(String, String), Vec<StepTime>>,
    /// The count of each step when it was last reported.
    reported_counts: HashMap<(String, String), i64>,
}

impl Live {
    /// Creates an empty timeline.
    pub(crate) fn new(scope: TimelineScope) -> Self {
        Self {
            scope,
            objects: BTreeMap::new(),
            events: BTreeMap::new(),
            reported: HashMap::new(),
            reported_counts: HashMap::new(),
        }
    }

    /// Applies a full list of one kind. Cached objects that it lacks are treated as deleted.
    pub(crate) fn list(
        &mut self,
        kind: &str,
        items: Vec<Value>,
        received_at: Option<Timestamp>,
    ) -> Vec<Step> {
        if kind == "Event" {
            self.events.clear();
        }
        let names: Vec<String> = items.iter().map(|item| item.name().to_owned()).collect();
        let known: Vec<String> =
            self.objects.keys().filter(|(held, _)| held == kind).map(|(_, name)| name.clone()).collect();
        let mut steps: Vec<Step> =
            items.into_iter().flat_map(|item| self.put(kind, item, received_at)).collect();
        let removed = known.into_iter().filter(|name| !names.contains(name));
        steps.extend(removed.filter_map(|name| self.remove(kind, &name, received_at)));
        steps
    }

    /// Applies an added or modified object. Returns the steps that are visible only to a watch.
    pub(crate) fn put(&mut self, kind: &str, mut object: Value, received_at: Option<Timestamp>) -> Vec<Step> {
        object["kind"] = kind.into();
        if kind == "Event" {
            self.events.insert(object.name().to_owned(), object);
            return Vec::new();
        }
        self.scope.extend_from(&object);
        let in_scope = self.scope.includes(&object);
        let (key, who) = ((kind.to_owned(), object.name().to_owned()), display_name(kind, object.name()));
        let before = self.objects.insert(key.clone(), object);
        let changes = before.map(|before| observed_changes(&before, &self.objects[&key])).unwrap_or_default();
        let observed = received_at.filter(|_| in_scope).map(|received_at| {
            changes
                .iter()
                .map(move |description| Step::observed(received_at, who.clone(), description))
                .collect()
        });
        observed.unwrap_or_default()
    }

    /// Applies a deletion, and drops the object's steps.
    pub(crate) fn remove(&mut self, kind: &str, name: &str, received_at: Option<Timestamp>) -> Option<Step> {
        if kind == "Event" {
            self.events.remove(name);
            return None;
        }
        let object = self.objects.remove(&(kind.to_owned(), name.to_owned()))?;
        let in_scope = self.scope.includes(&object);
        received_at
            .filter(|_| in_scope)
            .map(|received_at| Step::observed(received_at, display_name(kind, name), "gone"))
    }

    /// Returns the unreported steps in order. A step that is received within a second of its timestamp gets the more
    /// precise time `received_at`.
    pub(crate) fn new_steps(&mut self, received_at: Option<Timestamp>) -> Vec<Step> {
        let mut objects: Vec<&Value> =
            self.objects.values().filter(|object| self.scope.includes(object)).collect();
        // Sort the root first, then its prerequisites.
        objects.sort_by_key(|object| (!self.scope.is_root(object), object["kind"] == "Pod", ordinal(object)));
        let events = self.events.values().filter(|event| self.scope.includes_event(event)).collect();
        let events = predecessors::filter_out(events, self.objects.values(), &self.scope);
        let mut current: HashMap<(String, String), Vec<StepTime>> = HashMap::new();
        let mut unreported = Vec::new();
        for mut step in steps(&objects, &events, &self.scope.root()) {
            let key = (step.subject.clone(), step.description.clone());
            let before = self.reported.entry(key.clone()).or_default();
            // Each earlier report matches only one step, because a container can start twice in a second.
            let same = before.iter().position(|reported| reported.may_coincide(step.time));
            let is_new = same.map(|index| before.remove(index)).is_none();
            // Report a repeating step only when its count doubles.
            let counted = self.reported_counts.entry(key.clone()).or_default();
            let is_often = step.count > 1 && received_at.is_some() && step.count < *counted * 2;
            if is_new && !is_often {
                *counted = step.count;
                let received_at = received_at
                    .map(StepTime::exact)
                    .filter(|received_at| received_at.may_coincide(step.time));
                if !step.time.is_exact
                    && let Some(received_at) = received_at
                {
                    step.time = received_at;
                }
                unreported.push(step.clone());
            }
            current.entry(key).or_default().push(step.time);
        }
        self.reported_counts.retain(|key, _| current.contains_key(key));
        self.reported = current;
        unreported
    }

    /// Returns whether the root object or an event about it exists.
    pub(crate) fn is_known(&self) -> bool {
        self.objects.values().any(|object| self.scope.is_root(object))
            || self.events.values().any(|event| self.scope.includes_event(event))
    }
}

/// Returns a sort key that orders names by their numeric suffix.
fn ordinal(object: &Value) -> (String, u64) {
    let name = object.name();
    match name.rsplit_once('-').and_then(|(stem, digits)| Some((stem, digits.parse().ok()?))) {
        Some((stem, ordinal)) => (stem.to_owned(), ordinal),
        None => (name.to_owned(), 0),
    }
}

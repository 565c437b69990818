//! A story that goes on: tells each step once, as objects and events change.

use std::collections::{BTreeMap, HashMap};

use apimachinery::meta::ObjectExt;
use jiff::Timestamp;
use serde_json::Value;

use super::{Step, StepTime, TimelineScope, display_name, observed, predecessors, steps};

/// What is known, and what was told.
#[derive(Debug)]
pub(crate) struct Live {
    scope: TimelineScope,
    /// By kind and name: in this order equal moments are told.
    objects: BTreeMap<(String, String), Value>,
    /// By name.
    events: BTreeMap<String, Value>,
    /// Who, what, and when; only of what objects and events still tell.
    reported: HashMap<(String, String), Vec<StepTime>>,
    /// How often each thing had happened when that was told last.
    reported_counts: HashMap<(String, String), i64>,
}

impl Live {
    /// Nothing is known yet.
    pub(crate) fn new(scope: TimelineScope) -> Self {
        Self {
            scope,
            objects: BTreeMap::new(),
            events: BTreeMap::new(),
            reported: HashMap::new(),
            reported_counts: HashMap::new(),
        }
    }

    /// Takes in a list of all objects of a kind; those of the family that are in it no more are gone.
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

    /// Takes in one object, new or changed. Tells what only those see who watch.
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
        let changes =
            before.map(|before| observed::changes(&before, &self.objects[&key])).unwrap_or_default();
        let observed = received_at.filter(|_| in_scope).map(|received_at| {
            changes
                .iter()
                .map(move |description| Step::observed(received_at, who.clone(), description))
                .collect()
        });
        observed.unwrap_or_default()
    }

    /// Takes in that an object is gone. What it told is forgotten with it.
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

    /// What was not told yet, in order. A step that was heard of within a second of the moment it gives is known to
    /// have been no later than `received_at`, and is told as of then.
    pub(crate) fn new_steps(&mut self, received_at: Option<Timestamp>) -> Vec<Step> {
        let mut objects: Vec<&Value> =
            self.objects.values().filter(|object| self.scope.includes(object)).collect();
        // The head comes first, then what it needs to begin.
        objects.sort_by_key(|object| (!self.scope.is_root(object), object["kind"] == "Pod", ordinal(object)));
        let events = self.events.values().filter(|event| self.scope.includes_event(event)).collect();
        let events = predecessors::filter_out(events, self.objects.values(), &self.scope);
        let mut current: HashMap<(String, String), Vec<StepTime>> = HashMap::new();
        let mut unreported = Vec::new();
        for mut step in steps(&objects, &events, &self.scope.root()) {
            let key = (step.subject.clone(), step.description.clone());
            let before = self.reported.entry(key.clone()).or_default();
            // Each telling accounts for one step: a container may start twice within a second.
            let same = before.iter().position(|reported| reported.may_coincide(step.time));
            let is_new = same.map(|index| before.remove(index)).is_none();
            // What goes on and on is told at the second time, the fourth, the eighth.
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

    /// Whether there is anything to tell: the object, or an event about it.
    pub(crate) fn is_known(&self) -> bool {
        self.objects.values().any(|object| self.scope.is_root(object))
            || self.events.values().any(|event| self.scope.includes_event(event))
    }
}

/// Names with numbers in the order of their numbers.
fn ordinal(object: &Value) -> (String, u64) {
    let name = object.name();
    match name.rsplit_once('-').and_then(|(stem, digits)| Some((stem, digits.parse().ok()?))) {
        Some((stem, ordinal)) => (stem.to_owned(), ordinal),
        None => (name.to_owned(), 0),
    }
}

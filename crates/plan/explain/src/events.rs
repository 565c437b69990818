//! Finds the events of an object.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Event;
use plan_core::objects::uid;
use plan_core::world::strip_group;

use crate::{Explainer, last_observed};

/// Events by the name of their object, in their original order.
pub(crate) type EventsByName<'w> = BTreeMap<&'w str, Vec<&'w Event>>;

impl<'w> Explainer<'w> {
    /// Indexes the events, so that explaining every object does not compare each with every event.
    pub(crate) fn index_events(&mut self) {
        let index = self.events_by_name.insert(EventsByName::new());
        for event in self.events {
            index.entry(event.involved_object.name.as_deref().unwrap_or_default()).or_default().push(event);
        }
    }

    fn events_that_may_name(&self, name: &str) -> Vec<&'w Event> {
        match &self.events_by_name {
            Some(index) => index.get(name).cloned().unwrap_or_default(),
            None => self.events.iter().collect(),
        }
    }

    /// Returns the object's latest event with one of `reasons`, or its latest Warning if `reasons` is empty.
    pub(crate) fn latest_event(
        &self,
        kind: &str,
        namespace: &str,
        name: &str,
        reasons: &[&str],
    ) -> Option<&'w Event> {
        self.latest_event_matching(kind, namespace, name, reasons, |_| true)
    }

    /// Returns the object's latest event that matches both `reasons` and `predicate`.
    pub(crate) fn latest_event_matching(
        &self,
        kind: &str,
        namespace: &str,
        name: &str,
        reasons: &[&str],
        predicate: impl Fn(&Event) -> bool,
    ) -> Option<&'w Event> {
        let current = self.world.find(kind, namespace, name);
        let is_about = |event: &&Event| {
            let object = &event.involved_object;
            // Ignore events of an earlier object with the same name.
            let uid_matches = match (object.uid.as_deref(), &current) {
                (Some(event_uid), Some(current)) if !event_uid.is_empty() => {
                    event_uid == uid(current.metadata())
                }
                _ => true,
            };
            object.kind.as_deref() == Some(strip_group(kind))
                && object.name.as_deref() == Some(name)
                && object.namespace.as_deref().unwrap_or_default() == namespace
                && uid_matches
        };
        let has_reason = |event: &&Event| match reasons {
            [] => event.type_.as_deref() == Some("Warning"),
            reasons => event.reason.as_deref().is_some_and(|reason| reasons.contains(&reason)),
        };
        let events = self.events_that_may_name(name).into_iter().filter(is_about).filter(has_reason);
        events.filter(|event| predicate(event)).max_by_key(|event| last_observed(event))
    }
}

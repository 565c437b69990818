//! Filters out events of earlier objects with the same name, by uid.

use std::collections::HashMap;

use apimachinery::meta::ObjectExt;
use serde_json::Value;

use super::{StepTime, TimelineScope, text};

/// Drops the events of earlier objects with the same names. A deleted pod counts as earlier if its events began before
/// the root was created.
pub(super) fn filter_out<'e, 'o>(
    mut events: Vec<&'e Value>,
    objects: impl Iterator<Item = &'o Value>,
    scope: &TimelineScope,
) -> Vec<&'e Value> {
    let by_uid: HashMap<&str, &Value> = objects.map(|object| (object.uid(), object)).collect();
    let mut first_seen: HashMap<&str, i64> = HashMap::new();
    for event in &events {
        if let Some(first) = explain::timeline::first_seen(event) {
            let begin = first_seen.entry(involved_uid(event)).or_insert(first.second());
            *begin = (*begin).min(first.second());
        }
    }
    let root = by_uid.values().find(|object| scope.is_root(object));
    let (root, born) = match root {
        Some(root) => {
            (root.uid(), StepTime::read(&root["metadata"]["creationTimestamp"]).map(StepTime::second))
        }
        // The root was deleted, so use its most recent incarnation.
        None => {
            let heads =
                events.iter().filter(|event| scope.is_about_root(event)).map(|event| involved_uid(event));
            let last = heads.max_by_key(|uid| first_seen.get(uid)).unwrap_or_default();
            (last, first_seen.get(last).copied())
        }
    };
    events.retain(|event| match (involved_uid(event), by_uid.get(involved_uid(event))) {
        ("", _) => true,
        (_, Some(object)) => scope.includes(object),
        (uid, None) if scope.is_about_root(event) => root.is_empty() || uid == root,
        (uid, None) => first_seen.get(uid).copied() >= born,
    });
    events
}

/// Returns the uid of the event's involved object, or an empty string.
fn involved_uid(event: &Value) -> &str {
    text(&event["involvedObject"]["uid"])
}

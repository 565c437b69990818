//! What keeps a namespace that is being deleted, in its conditions
//! (`pkg/controller/namespace/deletion/status_condition_utils.go`).

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, NamespaceCondition};

use super::reasons;
use crate::numbers::time;
use crate::plan::{Action, Plan};
use crate::world::{Object, World, plain, to_value};

const CONTENT_FAILURE: &str = "NamespaceDeletionContentFailure";
/// Starts the message of a deletion that the API rejected. The API server uses the same condition for other servers.
const REJECTED: &str = "Failed to delete all resource types: ";

/// What the API server says when other servers hold the namespace: type, and reason and message when all is well.
const PASSED: [(&str, &str, &str); 3] = [
    ("NamespaceDeletionDiscoveryFailure", "ResourcesDiscovered", "All resources successfully discovered"),
    (
        "NamespaceDeletionGroupVersionParsingFailure",
        "ParsedGroupVersions",
        "All legacy kube types successfully parsed",
    ),
    (CONTENT_FAILURE, "ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
];

/// What the API server has said of other servers that hold the namespace.
pub(super) fn held_by_servers(namespace: &Namespace) -> Option<&str> {
    let mut conditions = namespace.status.as_ref()?.conditions.as_ref()?.iter();
    let is_theirs = |condition: &&NamespaceCondition| {
        condition.status == "True" && PASSED.iter().any(|(kind, ..)| *kind == condition.type_)
    };
    conditions.find(is_theirs)?.message.as_deref().filter(|message| !message.starts_with(REJECTED))
}

/// Returns the error with which the API last rejected the deletion of an object in the namespace.
pub(crate) fn deletion_failure(namespace: &Namespace) -> Option<&str> {
    let mut conditions = namespace.status.as_ref()?.conditions.as_ref()?.iter();
    conditions
        .find(|condition| condition.type_ == CONTENT_FAILURE)?
        .message
        .as_deref()?
        .strip_prefix(REJECTED)
}

/// Records a rejected deletion in the conditions.
pub(super) fn do_plan_failure(world: &World, held: &Namespace, error: &str, now: Timestamp, plan: &mut Plan) {
    // Each write triggers a new attempt, so details that vary must not cause one. The webhook's name is quoted first.
    let is_same = |known: &&str| known.split('"').take(2).eq(error.split('"').take(2));
    let message = format!("{REJECTED}{}", deletion_failure(held).filter(is_same).unwrap_or(error));
    let failure = condition(CONTENT_FAILURE, true, reasons::CONTENT_DELETION_FAILED, message, now);
    let content = world.objects_in(crate::objects::name(&held.metadata));
    let mut namespace = held.clone();
    let conditions = namespace.status.get_or_insert_default().conditions.get_or_insert_default();
    for condition in [failure, remaining_content(world, &content, now), remaining_finalizers(&content, now)] {
        set(conditions, condition);
    }
    if namespace != *held {
        plan.actions.push(Action::ReplaceStatus(to_value(&namespace)));
    }
}

/// Writes the conditions when they say something else than before.
pub(super) fn do_plan_conditions(
    world: &World,
    held: &Namespace,
    content: &[Object],
    now: Timestamp,
    plan: &mut Plan,
) {
    let mut namespace = held.clone();
    let conditions = namespace.status.get_or_insert_default().conditions.get_or_insert_default();
    let passed = PASSED.map(|(kind, reason, words)| condition(kind, false, reason, words.to_owned(), now));
    for condition in
        passed.into_iter().chain([remaining_content(world, content, now), remaining_finalizers(content, now)])
    {
        set(conditions, condition);
    }
    if namespace != *held {
        plan.actions.push(Action::ReplaceStatus(to_value(&namespace)));
    }
}

fn remaining_content(world: &World, content: &[Object], now: Timestamp) -> NamespaceCondition {
    let told = listed(content.iter().map(|object| resource(world, object)), "has");
    let (reason, message) = match told.is_empty() {
        true => (reasons::CONTENT_REMOVED, "All content successfully removed".to_owned()),
        false => (reasons::SOME_RESOURCES_REMAIN, format!("Some resources are remaining: {told}")),
    };
    condition("NamespaceContentRemaining", !told.is_empty(), reason, message, now)
}

fn remaining_finalizers(content: &[Object], now: Timestamp) -> NamespaceCondition {
    let finalizers = content.iter().flat_map(|object| object.metadata().finalizers.iter().flatten());
    let told = listed(finalizers.cloned(), "in");
    let (reason, message) = match told.is_empty() {
        true => (reasons::CONTENT_HAS_NO_FINALIZERS, "All content-preserving finalizers finished".to_owned()),
        false => (
            reasons::SOME_FINALIZERS_REMAIN,
            format!("Some content in the namespace has finalizers remaining: {told}"),
        ),
    };
    condition("NamespaceFinalizersRemaining", !told.is_empty(), reason, message, now)
}

/// How often each comes: `pods. has 2 resource instances, secrets. has 1 resource instances`.
fn listed(names: impl Iterator<Item = String>, verb: &str) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    let told = counts.iter().map(|(name, count)| format!("{name} {verb} {count} resource instances"));
    told.collect::<Vec<_>>().join(", ")
}

/// `statefulsets.apps`, `pods.`; the plural as upstream guesses it where nobody says (`UnsafeGuessKindToResource`).
pub(crate) fn resource(world: &World, object: &Object) -> String {
    let (api_version, kind) = object.kind();
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    if let Some(plural) = world.plural(kind) {
        return format!("{plural}.{group}");
    }
    let singular = plain(kind).to_lowercase();
    let plural = match singular.strip_suffix('y') {
        _ if singular == "endpoints" => singular,
        Some(stem) => format!("{stem}ies"),
        None if singular.ends_with('s') => format!("{singular}es"),
        None => format!("{singular}s"),
    };
    format!("{plural}.{group}")
}

fn condition(kind: &str, holds: bool, reason: &str, message: String, now: Timestamp) -> NamespaceCondition {
    NamespaceCondition {
        last_transition_time: Some(time(now)),
        message: Some(message),
        reason: Some(reason.to_owned()),
        status: if holds { "True" } else { "False" }.to_owned(),
        type_: kind.to_owned(),
    }
}

/// Puts a condition in place of the one of its type.
fn set(conditions: &mut Vec<NamespaceCondition>, mut condition: NamespaceCondition) {
    match conditions.iter_mut().find(|held| held.type_ == condition.type_) {
        Some(held) => {
            if held.status == condition.status {
                condition.last_transition_time.clone_from(&held.last_transition_time);
            }
            *held = condition;
        }
        None => conditions.push(condition),
    }
}

//! The names of a kind: how they must look, and whether they are free (upstream:
//! `controller/status/naming_controller.go`).

use std::collections::BTreeSet;

use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::names::dns1035_label;
use apimachinery::time;
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::check::{ErrorList, Errors};
use crate::custom::{Catalogue, ESTABLISHED, NAMES_ACCEPTED, condition};
use crate::value::{is_empty, items, list_in, object, text};

/// Upstream: `ValidateCustomResourceDefinitionNames`.
pub(super) fn check(errors: &mut Errors, path: &Path, names: &Value) {
    for (field, may_be_mixed) in [("plural", false), ("singular", false), ("kind", true), ("listKind", true)]
    {
        let (at, name) = (path.child(field), text(&names[field]));
        if name.is_empty() {
            errors.add(FieldError::required(&at, ""));
        } else if may_be_mixed {
            if let Err(why) = dns1035_label(&name.to_lowercase()) {
                let words = format!("may have mixed case, but should otherwise match: {why}");
                errors.add(FieldError::invalid(&at, name, words));
            }
        } else if let Err(why) = dns1035_label(name) {
            errors.add(FieldError::invalid(&at, name, why));
        }
    }
    if !is_empty(&names["kind"]) && names["kind"] == names["listKind"] {
        let words = "kind and listKind may not be the same";
        errors.add(FieldError::invalid(&path.child("listKind"), names["listKind"].clone(), words));
    }
    for field in ["shortNames", "categories"] {
        for (at, name) in items(&names[field]).iter().enumerate() {
            if let Err(why) = dns1035_label(text(name)) {
                errors.add(FieldError::invalid(&path.child(field).index(at), name.clone(), why));
            }
        }
    }
}

/// Gives a definition the names that it asks for and nobody else of its group has, and says so in its status. A kind
/// whose names are all accepted is served from now on.
pub(super) fn judge(definition: &mut Value, catalogue: &Catalogue, now: Timestamp) {
    let group = text(&definition["spec"]["group"]).to_owned();
    let others =
        catalogue.definitions().filter(|other| other.group == group && other.name != definition.name());
    let (mut resources, mut kinds) = (BTreeSet::new(), BTreeSet::new());
    for other in others.map(|other| &other.accepted) {
        resources.extend(items(&other["shortNames"]).iter().map(text));
        resources.extend([text(&other["plural"]), text(&other["singular"])]);
        kinds.extend([text(&other["kind"]), text(&other["listKind"])]);
    }
    let (asked, had) = (definition["spec"]["names"].clone(), definition["status"]["acceptedNames"].clone());
    let mut accepted: Map<String, Value> = had.as_object().cloned().unwrap_or_default();
    let mut conflict = None;
    let in_use = |name: &str| format!("{name:?} is already in use");
    for (field, taken, reason) in [
        ("plural", &resources, "PluralConflict"),
        ("singular", &resources, "SingularConflict"),
        ("shortNames", &resources, "ShortNamesConflict"),
        ("kind", &kinds, "KindConflict"),
        ("listKind", &kinds, "ListKindConflict"),
    ] {
        let wanted = &asked[field];
        let words: Vec<&str> =
            if wanted.is_array() { items(wanted).iter().map(text).collect() } else { vec![text(wanted)] };
        let is_own = |word: &str| had[field] == word || items(&had[field]).iter().any(|own| own == word);
        let lost: Vec<String> = words
            .into_iter()
            .filter(|word| !word.is_empty() && taken.contains(word) && !is_own(word))
            .map(in_use)
            .collect();
        if !lost.is_empty() {
            conflict = Some((reason, lost.join(", ")));
        } else if is_empty(wanted) {
            accepted.remove(field);
        } else {
            accepted.insert(field.to_owned(), wanted.clone());
        }
    }
    match is_empty(&asked["categories"]) {
        true => drop(accepted.remove("categories")),
        false => drop(accepted.insert("categories".to_owned(), asked["categories"].clone())),
    }
    if let Some(status) = object(definition, "status") {
        status.insert("acceptedNames".to_owned(), accepted.into());
    }
    let since = time::format_seconds(now);
    let was_established = condition(definition, ESTABLISHED).is_some_and(|found| found["status"] == "True");
    match conflict {
        None => {
            set_condition(definition, NAMES_ACCEPTED, true, "NoConflicts", "no conflicts found", &since);
            let words = "the initial names have been accepted";
            set_condition(definition, ESTABLISHED, true, "InitialNamesAccepted", words, &since);
        }
        Some((reason, why)) => {
            set_condition(definition, NAMES_ACCEPTED, false, reason, &why, &since);
            if !was_established {
                let words = "not all names are accepted";
                set_condition(definition, ESTABLISHED, false, "NotAccepted", words, &since);
            }
        }
    }
}

/// Sets a condition; one that is so already keeps its time.
pub(super) fn set_condition(
    definition: &mut Value,
    kind: &str,
    holds: bool,
    reason: &str,
    message: &str,
    since: &str,
) {
    let status = if holds { "True" } else { "False" };
    let known = condition(definition, kind).filter(|found| found["status"] == status);
    let since = known.map_or(since, |found| text(&found["lastTransitionTime"])).to_owned();
    let new = json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since});
    let Some(all) = object(definition, "status").and_then(|status| list_in(status, "conditions")) else {
        return;
    };
    match all.iter_mut().find(|condition| condition["type"] == kind) {
        Some(known) => *known = new,
        None => all.push(new),
    }
}

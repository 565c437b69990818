//! What is wrong with a job's policies: which failures count, when it has succeeded, when pods are replaced.

use apimachinery::field::{FieldError, Path};
use apimachinery::names;
use serde_json::Value;

use super::spec::count_indexes;
use crate::check::{self, ErrorList, Errors};
use crate::value::{is_empty, items, number, text};

const MOST_RULES: usize = 20;
const MOST_EXIT_CODES: usize = 255;
const LONGEST_INDEXES: usize = 64 * 1024;

const ACTIONS: &[&str] = &["Count", "FailIndex", "FailJob", "Ignore"];
const OPERATORS: &[&str] = &["In", "NotIn"];
const STATUSES: &[&str] = &["False", "True", "Unknown"];

pub(super) fn check(errors: &mut Errors, path: &Path, spec: &Value) {
    let failures = &spec["podFailurePolicy"];
    if !failures.is_null() {
        let rules = path.child("podFailurePolicy").child("rules");
        at_most(errors, &rules, items(&failures["rules"]).len(), MOST_RULES);
        for (i, rule) in items(&failures["rules"]).iter().enumerate() {
            check_failure_rule(errors, &rules.index(i), spec, rule);
        }
    }
    if !spec["successPolicy"].is_null() && text(&spec["completionMode"]) == "Indexed" {
        check_success(errors, &path.child("successPolicy").child("rules"), spec);
    }
    let supported: &[&str] =
        if failures.is_null() { &["Failed", "TerminatingOrFailed"] } else { &["Failed"] };
    check::one_of_if_set(
        errors,
        &path.child("podReplacementPolicy"),
        &spec["podReplacementPolicy"],
        supported,
    );
}

fn at_most(errors: &mut Errors, path: &Path, count: usize, most: usize) {
    if count > most {
        errors.add(FieldError::too_many(path, count, most));
    }
}

/// A word of an enumeration that must be there; upstream lists what it may be.
fn chosen(errors: &mut Errors, path: &Path, value: &Value, supported: &[&str]) {
    if is_empty(value) {
        let all: Vec<String> = supported.iter().map(|word| format!("{word:?}")).collect();
        errors.add(FieldError::required(path, format!("valid values: [{}]", all.join(" "))));
    } else {
        check::one_of_if_set(errors, path, value, supported);
    }
}

fn check_failure_rule(errors: &mut Errors, path: &Path, spec: &Value, rule: &Value) {
    let (action, codes, conditions) =
        (&rule["action"], &rule["onExitCodes"], items(&rule["onPodConditions"]));
    let at = path.child("action");
    chosen(errors, &at, action, ACTIONS);
    if text(action) == "FailIndex" && spec["backoffLimitPerIndex"].is_null() {
        let words = "requires the backoffLimitPerIndex to be set";
        errors.add(FieldError::invalid(&at, action.clone(), words));
    }
    if !codes.is_null() {
        check_exit_codes(errors, &path.child("onExitCodes"), &spec["template"]["spec"], codes);
    }
    let at = path.child("onPodConditions");
    at_most(errors, &at, conditions.len(), MOST_RULES);
    for (i, pattern) in conditions.iter().enumerate() {
        check::name(errors, &at.index(i).child("type"), text(&pattern["type"]), names::qualified_name);
        chosen(errors, &at.index(i).child("status"), &pattern["status"], STATUSES);
    }
    let words = match (codes.is_null(), conditions.is_empty()) {
        (false, false) => "specifying both OnExitCodes and OnPodConditions is not supported",
        (true, true) => "specifying one of OnExitCodes and OnPodConditions is required",
        _ => return,
    };
    errors.add(FieldError::forbidden(path, words));
}

fn check_exit_codes(errors: &mut Errors, path: &Path, pod: &Value, codes: &Value) {
    chosen(errors, &path.child("operator"), &codes["operator"], OPERATORS);
    let name = &codes["containerName"];
    let mut containers = items(&pod["containers"]).iter().chain(items(&pod["initContainers"]));
    if !name.is_null() && !containers.any(|container| container["name"] == *name) {
        let words = "must be one of the container or initContainer names in the pod template";
        errors.add(FieldError::invalid(&path.child("containerName"), name.clone(), words));
    }
    let (at, values) = (path.child("values"), items(&codes["values"]));
    if values.is_empty() {
        errors.add(FieldError::invalid(&at, codes["values"].clone(), "at least one value is required"));
    }
    at_most(errors, &at, values.len(), MOST_EXIT_CODES);
    for (i, value) in values.iter().enumerate() {
        if number(value) == 0 && text(&codes["operator"]) == "In" {
            let words = "must not be 0 for the In operator";
            errors.add(FieldError::invalid(&at.index(i), value.clone(), words));
        }
        if values[..i].contains(value) {
            errors.add(FieldError::duplicate(&at.index(i), value.clone()));
        }
    }
    if !values.is_sorted_by_key(number) {
        errors.add(FieldError::invalid(&at, codes["values"].clone(), "must be ordered"));
    }
}

fn check_success(errors: &mut Errors, path: &Path, spec: &Value) {
    let (rules, completions) = (items(&spec["successPolicy"]["rules"]), number(&spec["completions"]));
    if rules.is_empty() {
        let words = "at least one rules must be specified when the successPolicy is specified";
        errors.add(FieldError::required(path, words));
    }
    at_most(errors, path, rules.len(), MOST_RULES);
    for (i, rule) in rules.iter().enumerate() {
        let (at, count, indexes) = (path.index(i), &rule["succeededCount"], &rule["succeededIndexes"]);
        if count.is_null() && indexes.is_null() {
            let words = "at least one of succeededCount or succeededIndexes must be specified";
            errors.add(FieldError::required(&at, words));
        }
        let mut named = None;
        if let Some(list) = indexes.as_str() {
            let at = at.child("succeededIndexes");
            if list.len() > LONGEST_INDEXES {
                errors.add(FieldError::too_long(&at, LONGEST_INDEXES));
            }
            match count_indexes(list, completions) {
                Ok(count) => named = Some(count),
                Err(why) => {
                    errors.add(FieldError::invalid(
                        &at,
                        list,
                        format!("error parsing succeededIndexes: {why}"),
                    ));
                }
            }
        }
        let at = at.child("succeededCount");
        check::nonnegative(errors, &at, count);
        let mut too_high = |most: i64, of: &str| {
            if number(count) > most {
                let words = format!("must be less than or equal to {most} (the number of {of})");
                errors.add(FieldError::invalid(&at, count.clone(), words));
            }
        };
        too_high(completions, "specified completions");
        if let Some(named) = named {
            too_high(named, "indexes in the specified succeededIndexes field");
        }
    }
}

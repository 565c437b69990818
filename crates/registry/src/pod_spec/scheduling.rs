//! Where a pod may run: tolerations, affinity, spreading.

use apimachinery::field::{FieldError, Path};
use apimachinery::names;
use serde_json::Value;

use crate::check::{self, ErrorList, Errors};
use crate::value::{is_empty, items, number, text};

/// The effects of taints.
pub(crate) const TAINT_EFFECTS: &[&str] = &["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// The affinities that a node must meet.
pub(super) const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
/// Those that it should rather meet.
pub(super) const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// `tolerations` (`ValidateTolerations`).
pub(crate) fn validate_tolerations(errors: &mut Errors, path: &Path, list: &Value) {
    for (i, toleration) in items(list).iter().enumerate() {
        let at = path.index(i);
        let (key, value) = (text(&toleration["key"]), text(&toleration["value"]));
        let operator = text(&toleration["operator"]);
        if !key.is_empty() {
            check::name(errors, &at.child("key"), key, names::qualified_name);
        } else if operator != "Exists" {
            errors.add(FieldError::invalid(
                &at.child("operator"),
                operator,
                "operator must be Exists when `key` is empty, which means \"match all values and all keys\"",
            ));
        }
        if !toleration["tolerationSeconds"].is_null() && toleration["effect"] != "NoExecute" {
            errors.add(FieldError::invalid(
                &at.child("effect"),
                text(&toleration["effect"]),
                "effect must be 'NoExecute' when `tolerationSeconds` is set",
            ));
        }
        match operator {
            "" | "Equal" => check::name(errors, &at.child("operator"), value, names::label_value),
            "Exists" if !value.is_empty() => errors.add(FieldError::invalid(
                &at.child("operator"),
                value,
                "value must be empty when `operator` is 'Exists'",
            )),
            "Exists" => {}
            other => {
                errors.add(FieldError::not_supported(&at.child("operator"), other, &["Equal", "Exists"]));
            }
        }
        check::one_of_if_set(errors, &at.child("effect"), &toleration["effect"], TAINT_EFFECTS);
    }
}

/// `affinity` (`validateAffinity`).
pub(super) fn validate_affinity(errors: &mut Errors, path: &Path, affinity: &Value) {
    let node = &affinity["nodeAffinity"];
    let at = path.child("nodeAffinity");
    if !node[REQUIRED].is_null() {
        validate_node_selector(errors, &at.child(REQUIRED), &node[REQUIRED]);
    }
    for (i, term) in items(&node[PREFERRED]).iter().enumerate() {
        let at = at.child(PREFERRED).index(i);
        validate_weight(errors, &at, term);
        validate_node_selector_term(errors, &at.child("preference"), &term["preference"]);
    }
    for which in ["podAffinity", "podAntiAffinity"] {
        let (at, pods) = (path.child(which), &affinity[which]);
        for (i, term) in items(&pods[REQUIRED]).iter().enumerate() {
            validate_pod_affinity_term(errors, &at.child(REQUIRED).index(i), term);
        }
        for (i, term) in items(&pods[PREFERRED]).iter().enumerate() {
            let at = at.child(PREFERRED).index(i);
            validate_weight(errors, &at, term);
            validate_pod_affinity_term(errors, &at.child("podAffinityTerm"), &term["podAffinityTerm"]);
        }
    }
}

fn validate_weight(errors: &mut Errors, at: &Path, term: &Value) {
    let weight = number(&term["weight"]);
    if !(1..=100).contains(&weight) {
        errors.add(FieldError::invalid(&at.child("weight"), weight, "must be in the range 1-100"));
    }
}

fn validate_pod_affinity_term(errors: &mut Errors, path: &Path, term: &Value) {
    check::label_selector(errors, &path.child("labelSelector"), &term["labelSelector"]);
    check::label_selector(errors, &path.child("namespaceSelector"), &term["namespaceSelector"]);
    for (i, namespace) in items(&term["namespaces"]).iter().enumerate() {
        let at = path.child("namespaces").index(i);
        check::name(errors, &at, text(namespace), names::dns1123_label);
    }
    validate_label_keys(errors, path, "matchLabelKeys", term);
    validate_label_keys(errors, path, "mismatchLabelKeys", term);
    for (i, key) in items(&term["matchLabelKeys"]).iter().enumerate() {
        if items(&term["mismatchLabelKeys"]).contains(key) {
            let words = "exists in both matchLabelKeys and mismatchLabelKeys";
            errors.add(FieldError::invalid(&path.child("matchLabelKeys").index(i), key.clone(), words));
        }
    }
    let at = path.child("topologyKey");
    if is_empty(&term["topologyKey"]) {
        errors.add(FieldError::required(&at, "can not be empty"));
    } else {
        check::name(errors, &at, text(&term["topologyKey"]), names::qualified_name);
    }
}

/// Labels whose values the selector gets from the pod itself (`validateLabelKeys`).
fn validate_label_keys(errors: &mut Errors, path: &Path, list: &str, term: &Value) {
    let (at, keys, selector) = (path.child(list), items(&term[list]), &term["labelSelector"]);
    if keys.is_empty() {
        return;
    }
    if selector.is_null() {
        errors.add(FieldError::forbidden(&at, "must not be specified when labelSelector is not set"));
        return;
    }
    for (i, key) in keys.iter().enumerate() {
        check::name(errors, &at.index(i), text(key), names::qualified_name);
        let is_asked = !selector["matchLabels"][text(key)].is_null()
            || items(&selector["matchExpressions"]).iter().any(|term| term["key"] == *key);
        if list == "matchLabelKeys" && is_asked {
            let words = "exists in both matchLabelKeys and labelSelector";
            errors.add(FieldError::invalid(&at.index(i), key.clone(), words));
        }
    }
}

/// A `core/v1.NodeSelector`, of a pod's affinity or of a volume's (`ValidateNodeSelector`).
pub(crate) fn validate_node_selector(errors: &mut Errors, path: &Path, selector: &Value) {
    let path = path.child("nodeSelectorTerms");
    let terms = items(&selector["nodeSelectorTerms"]);
    if terms.is_empty() {
        errors.add(FieldError::required(&path, "must have at least one node selector term"));
    }
    for (i, term) in terms.iter().enumerate() {
        validate_node_selector_term(errors, &path.index(i), term);
    }
}

fn validate_node_selector_term(errors: &mut Errors, path: &Path, term: &Value) {
    for (i, requirement) in items(&term["matchExpressions"]).iter().enumerate() {
        let at = path.child("matchExpressions").index(i);
        validate_node_requirement(errors, &at, requirement);
    }
    for (i, requirement) in items(&term["matchFields"]).iter().enumerate() {
        let at = path.child("matchFields").index(i);
        match text(&requirement["operator"]) {
            "In" | "NotIn" if items(&requirement["values"]).len() != 1 => {
                errors.add(FieldError::required(
                    &at.child("values"),
                    "must be only one value when `operator` is 'In' or 'NotIn' for node field selector",
                ));
            }
            "In" | "NotIn" => {}
            other => errors.add(not_an_operator(&at, other)),
        }
        if requirement["key"] != "metadata.name" {
            let key = text(&requirement["key"]);
            errors.add(FieldError::invalid(&at.child("key"), key, "not a valid field selector key"));
        }
    }
}

fn validate_node_requirement(errors: &mut Errors, path: &Path, requirement: &Value) {
    let values = items(&requirement["values"]);
    let at = path.child("values");
    match text(&requirement["operator"]) {
        "In" | "NotIn" => {
            if values.is_empty() {
                let words = "must be specified when `operator` is 'In' or 'NotIn'";
                errors.add(FieldError::required(&at, words));
            }
        }
        "Exists" | "DoesNotExist" => {
            if !values.is_empty() {
                let words = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                errors.add(FieldError::forbidden(&at, words));
            }
        }
        "Gt" | "Lt" => {
            if values.len() != 1 {
                let words = "must be specified single value when `operator` is 'Lt' or 'Gt'";
                errors.add(FieldError::required(&at, words));
            }
        }
        other => errors.add(not_an_operator(path, other)),
    }
    check::name(errors, &path.child("key"), text(&requirement["key"]), names::qualified_name);
    for (i, value) in values.iter().enumerate() {
        check::name(errors, &at.index(i), text(value), names::label_value);
    }
}

fn not_an_operator(at: &Path, operator: &str) -> FieldError {
    FieldError::invalid(&at.child("operator"), operator, "not a valid selector operator")
}

/// `topologySpreadConstraints`.
pub(super) fn validate_topology_spread(errors: &mut Errors, path: &Path, list: &Value) {
    for (i, constraint) in items(list).iter().enumerate() {
        let at = path.index(i);
        let skew = number(&constraint["maxSkew"]);
        if skew <= 0 {
            errors.add(FieldError::invalid(&at.child("maxSkew"), skew, "must be greater than zero"));
        }
        let key = &constraint["topologyKey"];
        if is_empty(key) {
            errors.add(FieldError::required(&at.child("topologyKey"), "can not be empty"));
        } else {
            check::name(errors, &at.child("topologyKey"), text(key), names::qualified_name);
        }
        let action = &constraint["whenUnsatisfiable"];
        if !matches!(text(action), "DoNotSchedule" | "ScheduleAnyway") {
            errors.add(FieldError::not_supported(
                &at.child("whenUnsatisfiable"),
                text(action),
                &["DoNotSchedule", "ScheduleAnyway"],
            ));
        }
        let is_same = |other: &&Value| other["topologyKey"] == *key && other["whenUnsatisfiable"] == *action;
        if items(list)[..i].iter().any(|other| is_same(&other)) {
            let pair = format!("{{{}, {}}}", text(key), text(action));
            errors.add(FieldError::duplicate(&at.child("{topologyKey, whenUnsatisfiable}"), pair));
        }
        validate_domains(errors, &at, constraint);
        for policy in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            check::one_of_if_set(errors, &at.child(policy), &constraint[policy], &["Honor", "Ignore"]);
        }
        validate_label_keys(errors, &at, "matchLabelKeys", constraint);
        check::label_selector(errors, &at.child("labelSelector"), &constraint["labelSelector"]);
    }
}

/// `minDomains` (`validateMinDomains`).
fn validate_domains(errors: &mut Errors, path: &Path, constraint: &Value) {
    let (at, least) = (path.child("minDomains"), &constraint["minDomains"]);
    if least.is_null() {
        return;
    }
    if number(least) <= 0 {
        errors.add(FieldError::invalid(&at, least.clone(), "must be greater than zero"));
    }
    let action = text(&constraint["whenUnsatisfiable"]);
    if action != "DoNotSchedule" {
        let words = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
        errors.add(FieldError::invalid(&at, least.clone(), words));
    }
}

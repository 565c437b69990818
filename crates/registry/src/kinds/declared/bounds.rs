//! What ResourceQuotas and LimitRanges may say (`ValidateResourceQuota`, `ValidateLimitRange`).

use std::cmp::Ordering;
use std::collections::BTreeSet;

use apimachinery::field::{FieldError, Path};
use apimachinery::names;
use apimachinery::quantity::Quantity;
use serde_json::Value;

use crate::check::{ErrorList, Errors};
use crate::pod_spec::{overcommits, validate_quantity, validate_resource_name};
use crate::value::{entries, is_empty, items, text};

/// What quotas bound by a plain name.
const OF_QUOTAS: [&str; 19] = [
    "configmaps",
    "cpu",
    "ephemeral-storage",
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "memory",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
    "requests.storage",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];
/// Of those, what there are whole ones of alone.
const WHOLE: [&str; 9] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];
/// Of those, what pods ask for.
const COMPUTE: [&str; 6] =
    ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];
/// Which pods and claims a quota can be about.
const SCOPES: [&str; 7] = [
    "BestEffort",
    "CrossNamespacePodAffinity",
    "NotBestEffort",
    "NotTerminating",
    "PriorityClass",
    "Terminating",
    "VolumeAttributesClass",
];
/// Scopes that say nothing together.
const CONFLICTS: [[&str; 2]; 2] = [["BestEffort", "NotBestEffort"], ["NotTerminating", "Terminating"]];

pub(super) fn check_quota(errors: &mut Errors, quota: &Value) {
    let (path, spec) = (Path::new("spec"), &quota["spec"]);
    check_amounts(errors, &path.child("hard"), &spec["hard"]);
    let bounds = |scope: &str| {
        entries(&spec["hard"])
            .map(|(name, _)| name.as_str())
            .any(|name| is_standard(name) && !fits(scope, name))
    };
    let (at, scopes) = (path.child("scopes"), &spec["scopes"]);
    let refuse = |errors: &mut Errors, at: &Path, value: &Value, words: &str| {
        errors.add(FieldError::invalid(at, value.clone(), words));
    };
    for scope in items(scopes).iter().map(text) {
        if !SCOPES.contains(&scope) {
            refuse(errors, &at, scopes, "unsupported scope");
        }
        if bounds(scope) {
            refuse(errors, &at, scopes, "unsupported scope applied to resource");
        }
    }
    if conflict(&items(scopes).iter().map(text).collect::<Vec<_>>()) {
        refuse(errors, &at, scopes, "conflicting scopes");
    }
    let (at, selector) = (path.child("scopeSelector").child("matchExpressions"), &spec["scopeSelector"]);
    let terms = items(&selector["matchExpressions"]);
    for term in terms {
        let scope = text(&term["scopeName"]);
        if !SCOPES.contains(&scope) {
            refuse(errors, &at.child("scopeName"), &term["scopeName"], "unsupported scope");
        }
        if bounds(scope) {
            refuse(errors, &at, selector, "unsupported scope applied to resource");
        }
        check_operator(errors, &at, term);
    }
    if conflict(&terms.iter().map(|term| text(&term["scopeName"])).collect::<Vec<_>>()) {
        refuse(errors, &at, scopes, "conflicting scopes");
    }
}

/// What a status says, likewise.
pub(super) fn check_quota_status(errors: &mut Errors, quota: &Value, _old: &Value) {
    for list in ["hard", "used"] {
        check_amounts(errors, &Path::new("status").child(list), &quota["status"][list]);
    }
}

fn check_amounts(errors: &mut Errors, path: &Path, amounts: &Value) {
    for (name, amount) in entries(amounts) {
        let at = path.key(name);
        if let Err(why) = names::qualified_name(name) {
            errors.add(FieldError::invalid(&at, name.as_str(), why));
        } else if !name.contains('/') && !is_standard(name) {
            if name != "storage" {
                let words = "must be a standard resource type or fully qualified";
                errors.add(FieldError::invalid(&at, name.as_str(), words));
            }
            errors.add(FieldError::invalid(&at, name.as_str(), "must be a standard resource for quota"));
        }
        validate_quantity(errors, &at, amount);
        let is_whole = Quantity::from_value(amount).is_ok_and(Quantity::is_whole);
        let is_extended =
            name.contains('/') && !name.contains("kubernetes.io/") && !name.starts_with("requests.");
        if !is_whole && (WHOLE.contains(&name.as_str()) || is_extended) {
            errors.add(FieldError::invalid(&at, amount.clone(), "must be an integer"));
        }
    }
}

fn check_operator(errors: &mut Errors, at: &Path, term: &Value) {
    let (scope, operator) = (text(&term["scopeName"]), text(&term["operator"]));
    if operator != "Exists"
        && !matches!(scope, "PriorityClass" | "VolumeAttributesClass")
        && SCOPES.contains(&scope)
    {
        let words = "must be 'Exist' when scope is any of ResourceQuotaScopeTerminating, \
            ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or \
            ResourceQuotaScopeCrossNamespacePodAffinity";
        errors.add(FieldError::invalid(&at.child("operator"), operator, words));
    }
    let values = &term["values"];
    match operator {
        "In" | "NotIn" if is_empty(values) => errors.add(FieldError::required(
            &at.child("values"),
            "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector",
        )),
        "Exists" | "DoesNotExist" if !is_empty(values) => errors.add(FieldError::invalid(
            &at.child("values"),
            values.clone(),
            "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector",
        )),
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        other => {
            errors.add(FieldError::invalid(&at.child("operator"), other, "not a valid selector operator"));
        }
    }
}

fn conflict(scopes: &[&str]) -> bool {
    CONFLICTS.iter().any(|pair| pair.iter().all(|scope| scopes.contains(scope)))
}

fn is_standard(name: &str) -> bool {
    OF_QUOTAS.contains(&name) || name.starts_with("hugepages-") || name.starts_with("requests.hugepages-")
}

/// Whether objects in the scope have any of the resource (`IsResourceQuotaScopeValidForResource`).
fn fits(scope: &str, name: &str) -> bool {
    match scope {
        "BestEffort" => name == "pods",
        "VolumeAttributesClass" => matches!(name, "persistentvolumeclaims" | "requests.storage"),
        scope if SCOPES.contains(&scope) => name == "pods" || COMPUTE.contains(&name),
        _ => true,
    }
}

pub(super) fn check_limits(errors: &mut Errors, range: &Value) {
    let mut seen = BTreeSet::new();
    for (i, limit) in items(&range["spec"]["limits"]).iter().enumerate() {
        let path = Path::new("spec").child("limits").index(i);
        let kind = text(&limit["type"]);
        if let Err(why) = names::qualified_name(kind) {
            errors.add(FieldError::invalid(&path.child("type"), kind, why));
        } else if !kind.contains('/') && !matches!(kind, "Container" | "PersistentVolumeClaim" | "Pod") {
            let words = "must be a standard limit type or fully qualified";
            errors.add(FieldError::invalid(&path.child("type"), kind, words));
        }
        if !seen.insert(kind) {
            errors.add(FieldError::duplicate(&path.child("type"), kind));
        }
        check_limit(errors, &path, limit, kind);
    }
}

fn check_limit(errors: &mut Errors, path: &Path, limit: &Value, kind: &str) {
    let mut names = BTreeSet::new();
    for list in ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"] {
        if kind == "Pod" && matches!(list, "default" | "defaultRequest") {
            if !is_empty(&limit[list]) {
                let words = "may not be specified when `type` is 'Pod'";
                errors.add(FieldError::forbidden(&path.child(list), words));
            }
            continue;
        }
        for (name, amount) in entries(&limit[list]) {
            let at = path.child(list).key(name);
            if matches!(kind, "Container" | "Pod") {
                validate_resource_name(errors, &at, name);
            } else if let Err(why) = names::qualified_name(name) {
                errors.add(FieldError::invalid(&at, name.as_str(), why));
            }
            validate_quantity(errors, &at, amount);
            names.insert(name.as_str());
        }
    }
    if kind == "PersistentVolumeClaim" && ["min", "max"].iter().all(|list| limit[*list]["storage"].is_null())
    {
        let words = "either minimum or maximum storage value is required, but neither was provided";
        errors.add(FieldError::required(&path.child("limits"), words));
    }
    names.into_iter().for_each(|name| check_order(errors, path, limit, name));
}

/// What an entry says of one resource must fit together.
fn check_order(errors: &mut Errors, path: &Path, limit: &Value, name: &str) {
    let amount = |list: &str| Quantity::from_value(&limit[list][name]).ok();
    // Where it stands, whose value is shown, and which two are compared.
    let order = [
        ("min", "min", ("min", "min value"), ("max", "max value")),
        (
            "defaultRequest",
            "defaultRequest",
            ("min", "min value"),
            ("defaultRequest", "default request value"),
        ),
        (
            "defaultRequest",
            "defaultRequest",
            ("defaultRequest", "default request value"),
            ("max", "max value"),
        ),
        (
            "defaultRequest",
            "defaultRequest",
            ("defaultRequest", "default request value"),
            ("default", "default limit value"),
        ),
        ("default", "min", ("min", "min value"), ("default", "default value")),
        ("default", "max", ("default", "default value"), ("max", "max value")),
    ];
    for (at, shown, (low, low_words), (high, high_words)) in order {
        if let (Some(low), Some(high)) = (amount(low), amount(high))
            && low > high
        {
            let words = format!("{low_words} {low} is greater than {high_words} {high}");
            errors.add(FieldError::invalid(&path.child(at).key(name), limit[shown][name].clone(), words));
        }
    }
    check_ratio(errors, &path.child("maxLimitRequestRatio").key(name), limit, name);
    let (default, request) = (amount("default"), amount("defaultRequest"));
    if !overcommits(name)
        && let (Some(default), Some(request)) = (default, request)
        && default.cmp(&request) != Ordering::Equal
    {
        let words = format!("default value {default} must equal to defaultRequest value {request} in {name}");
        let at = path.child("defaultRequest").key(name);
        errors.add(FieldError::invalid(&at, limit["defaultRequest"][name].clone(), words));
    }
}

#[expect(clippy::cast_precision_loss, reason = "a ratio of amounts is shown with six digits")]
fn check_ratio(errors: &mut Errors, at: &Path, limit: &Value, name: &str) {
    let amount = |list: &str| Quantity::from_value(&limit[list][name]).ok();
    let shown = &limit["maxLimitRequestRatio"][name];
    let Some(ratio) = amount("maxLimitRequestRatio") else { return };
    if ratio < Quantity::from_units(1) {
        errors.add(FieldError::invalid(at, shown.clone(), format!("ratio {ratio} is less than 1")));
    }
    if let (Some(min), Some(max)) = (amount("min"), amount("max")) {
        let most = max.milli_value() as f64 / min.milli_value() as f64;
        if ratio.milli_value() as f64 / 1000.0 > most {
            let words = format!("ratio {ratio} is greater than max/min = {most:.6}");
            errors.add(FieldError::invalid(at, shown.clone(), words));
        }
    }
}

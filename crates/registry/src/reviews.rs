//! What reviews ask and what they may not say (upstream: `pkg/registry/authorization`,
//! `pkg/registry/authentication`, `pkg/apis/authorization/validation`).

use apimachinery::field::{FieldError, Path};
use apimachinery::fields::Selector;
use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use serde_json::{Value, json};

use crate::check::ErrorList;
use crate::kind::{Kind, Scope};
use crate::kinds::ANSWERED;
use crate::rbac::{Attributes, Decision, Resolved, Rule};
use crate::value::{is_empty, items, text};

/// A kind that is answered and not stored.
pub struct Answered {
    /// Its names.
    pub kind: Kind,
    /// What it asks.
    pub question: Question,
}

/// What a review asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Whose token it is.
    Token,
    /// Who asks.
    WhoAmI,
    /// Whether somebody may do something.
    MayThey,
    /// Whether the asker may do something.
    MayI,
    /// All that the asker may do in a namespace.
    WhatMayI,
    /// That a pod runs on a node: the same as its `/binding`, which says the pod in the path.
    Binding,
}

/// What a kind asks; `None` for the kinds that are stored.
pub fn question(kind: &Kind) -> Option<Question> {
    let same = |a: &&Answered| a.kind.plural == kind.plural && a.kind.group == kind.group;
    ANSWERED.iter().find(same).map(|answered| answered.question)
}

/// Refuses a review that says too much, too little or both.
///
/// # Errors
/// 400 or 422, in upstream's words.
pub fn check(kind: &Kind, question: Question, review: &Value, namespace: &str) -> Result<(), Status> {
    let spec = &review["spec"];
    let mut errors = Vec::new();
    match question {
        Question::WhoAmI | Question::Binding => return Ok(()),
        Question::Token => {
            return match text(&spec["token"]) {
                "" => Err(Status::bad_request("token is required for TokenReview in authentication")),
                _ => Ok(()),
            };
        }
        Question::WhatMayI => {
            return match text(&spec["namespace"]) {
                "" => Err(Status::bad_request("no namespace on request")),
                _ => Ok(()),
            };
        }
        Question::MayThey => {
            check_attributes(&mut errors, spec);
            if is_empty(&spec["user"]) && is_empty(&spec["groups"]) {
                let words = "at least one of user or group must be specified";
                let path = Path::new("spec").child("user");
                errors.add(FieldError::invalid(&path, text(&spec["user"]), words));
            }
        }
        Question::MayI => check_attributes(&mut errors, spec),
    }
    if kind.scope == Scope::Namespaced {
        let path = Path::new("spec").child("resourceAttributes").child("namespace");
        let said = text(&spec["resourceAttributes"]["namespace"]);
        if spec["resourceAttributes"].is_object() && said != namespace {
            errors.add(FieldError::invalid(&path, said, "must match metadata.namespace"));
        }
        if spec["nonResourceAttributes"].is_object() {
            let path = Path::new("spec").child("nonResourceAttributes");
            let words = "disallowed on this kind of request";
            errors.add(FieldError::invalid(&path, spec["nonResourceAttributes"].clone(), words));
        }
    }
    if !review.name().is_empty() {
        let words = "must be empty except for namespace";
        errors.add(FieldError::invalid(&Path::new("metadata"), review["metadata"].clone(), words));
    }
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid(&kind.group_kind(), "", &errors)) }
}

fn check_attributes(errors: &mut Vec<FieldError>, spec: &Value) {
    let (path, resource, other) =
        (Path::new("spec"), &spec["resourceAttributes"], &spec["nonResourceAttributes"]);
    if resource.is_object() && other.is_object() {
        let words = "cannot be specified in combination with resourceAttributes";
        errors.add(FieldError::invalid(&path.child("nonResourceAttributes"), other.clone(), words));
    }
    if !resource.is_object() && !other.is_object() {
        let words = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
        errors.add(FieldError::invalid(&path.child("resourceAttributes"), Value::Null, words));
    }
    for name in ["fieldSelector", "labelSelector"] {
        check_selector(errors, &path.child("resourceAttributes").child(name), &resource[name]);
    }
}

/// `validateFieldSelectorAttributes` and its like for labels.
fn check_selector(errors: &mut Vec<FieldError>, path: &Path, selector: &Value) {
    if !selector.is_object() {
        return;
    }
    let (raw, requirements) = (text(&selector["rawSelector"]), items(&selector["requirements"]));
    if !raw.is_empty() && !requirements.is_empty() {
        let words = "may not specified at the same time as requirements";
        errors.add(FieldError::invalid(&path.child("rawSelector"), raw, words));
    }
    if raw.is_empty() && requirements.is_empty() {
        let words = format!("when {path} is specified, requirements or rawSelector is required");
        errors.add(FieldError::required(&path.child("requirements"), words));
    }
    for (i, requirement) in requirements.iter().enumerate() {
        let at = path.child("requirements").index(i);
        if is_empty(&requirement["key"]) {
            errors.add(FieldError::required(&at.child("key"), "must be specified"));
        }
        // Operators that nobody knows yet are let through.
        let (has_values, at) = (!is_empty(&requirement["values"]), at.child("values"));
        match text(&requirement["operator"]) {
            "In" | "NotIn" if !has_values => {
                let words = "must be specified when `operator` is 'In' or 'NotIn'";
                errors.add(FieldError::required(&at, words));
            }
            "Exists" | "DoesNotExist" if has_values => {
                let words = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                errors.add(FieldError::forbidden(&at, words));
            }
            _ => {}
        }
    }
}

/// The fields of which a review's field selector demands a value, with that value.
pub fn demanded_fields(spec: &Value) -> Vec<(String, String)> {
    let selector = &spec["resourceAttributes"]["fieldSelector"];
    // What cannot be read demands nothing.
    let raw = Selector::parse(text(&selector["rawSelector"])).unwrap_or_default();
    let requirements = items(&selector["requirements"]).iter();
    let single = requirements.filter_map(|one| match items(&one["values"]) {
        [value] if one["operator"] == "In" => Some((text(&one["key"]).to_owned(), text(value).to_owned())),
        _ => None,
    });
    raw.exact_matches().into_iter().chain(single).collect()
}

/// What a review of access asks for, with its [`demanded_fields`].
pub fn attributes<'a>(spec: &'a Value, fields: &'a [(String, String)]) -> Attributes<'a> {
    let (resource, other) = (&spec["resourceAttributes"], &spec["nonResourceAttributes"]);
    if other.is_object() {
        return Attributes {
            verb: text(&other["verb"]),
            path: Some(text(&other["path"])),
            ..Attributes::default()
        };
    }
    let said = |field: &str| text(&resource[field]);
    Attributes {
        verb: said("verb"),
        group: said("group"),
        resource: said("resource"),
        subresource: said("subresource"),
        namespace: said("namespace"),
        name: said("name"),
        fields,
        ..Attributes::default()
    }
}

/// The status that tells a decision.
pub fn decided(decision: &Decision) -> Value {
    let mut status = json!({"allowed": decision.allowed});
    if !decision.reason.is_empty() {
        status["reason"] = decision.reason.as_str().into();
    }
    if let (false, Some(why)) = (decision.allowed, decision.reason.strip_prefix("RBAC: ")) {
        status["evaluationError"] = why.into();
    }
    status
}

/// The status that tells all rules.
pub fn resolved(resolved: &Resolved) -> Value {
    let told = |paths: bool| -> Vec<Value> {
        let rules = resolved.rules.iter().filter(|rule| rule.non_resource_urls.is_empty() != paths);
        rules.map(Rule::to_value).collect()
    };
    let mut status = json!({"resourceRules": told(false), "nonResourceRules": told(true), "incomplete": resolved.incomplete});
    if !resolved.errors.is_empty() {
        status["evaluationError"] = resolved.errors.join(", ").into();
    }
    status
}

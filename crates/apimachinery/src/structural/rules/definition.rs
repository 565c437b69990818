//! What is wrong with the rules of a definition, before anybody relies on them (upstream:
//! `ValidateCustomResourceDefinitionOpenAPISchema`).

use serde_json::Value as Json;

use super::super::Node;
use super::super::limits::is_full;
use super::super::typed::type_of;
use super::{Mistake, Rule, SELF, WORD, written};
use crate::cel::Type;
use crate::field::{FieldError, Path};

const REASONS: [&str; 4] =
    ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

/// Checks the rules of a whole schema that stands at `path`.
pub(in super::super) fn check(node: Node<'_>, path: &Path) -> Vec<FieldError> {
    let mut errors = Vec::new();
    walk(node, true, path, None, &mut errors);
    errors
}

/// `unmatched`: the list whose items cannot be found again in an older version of it.
fn walk(
    node: Node<'_>,
    is_resource: bool,
    path: &Path,
    unmatched: Option<&Path>,
    errors: &mut Vec<FieldError>,
) {
    let of = written(node).next().and_then(|_| type_of(node, is_resource, SELF));
    own(node, of.as_ref(), path, unmatched, errors);
    for (at, inner) in node.list("allOf").iter().enumerate() {
        // Its rules are about the same value.
        let place = path.child("allOf").index(at);
        for (nth, rule) in Node(inner).list(WORD).iter().enumerate() {
            compile(rule, node, of.as_ref(), &place.child(WORD).index(nth), unmatched, errors);
        }
    }
    if let Some(items) = node.items() {
        let unmatched = unmatched.or((node.list_type() != "map").then_some(path));
        walk(items, items.is_embedded(), &path.child("items"), unmatched, errors);
    }
    for (name, property) in node.properties().into_iter().flatten() {
        let property = Node(property);
        walk(property, property.is_embedded(), &path.child("properties").key(name), unmatched, errors);
    }
    if let Some(Some(inside)) = node.additional() {
        walk(inside, inside.is_embedded(), &path.child("additionalProperties"), unmatched, errors);
    }
}

fn own(
    node: Node<'_>,
    of: Option<&Type>,
    path: &Path,
    unmatched: Option<&Path>,
    errors: &mut Vec<FieldError>,
) {
    for (at, rule) in node.list(WORD).iter().enumerate() {
        let (place, before) = (path.child(WORD).index(at), errors.len());
        words(rule, &place, errors);
        if errors.len() == before {
            compile(rule, node, of, &place, unmatched, errors);
        }
    }
}

/// What a rule says besides its expressions.
fn words(rule: &Json, path: &Path, errors: &mut Vec<FieldError>) {
    let said = |word: &str| rule[word].as_str().unwrap_or_default();
    let has_breaks = |text: &str| text.trim().contains(['\n', '\r']);
    let (text, message) = (said("rule"), said("message"));
    let at = path.child("message");
    if text.trim().is_empty() {
        errors.push(FieldError::required(&path.child("rule"), "rule is not specified"));
    } else if !message.is_empty() && message.trim().is_empty() {
        errors.push(FieldError::invalid(&at, message, "message must be non-empty if specified"));
    } else if has_breaks(message) {
        errors.push(FieldError::invalid(&at, message, "message must not contain line breaks"));
    } else if has_breaks(text) && message.is_empty() {
        errors.push(FieldError::required(&at, "message must be specified if rule contains line breaks"));
    }
    let expression = said("messageExpression");
    if !expression.is_empty() && expression.trim().is_empty() {
        let words = "messageExpression must be non-empty if specified";
        errors.push(FieldError::required(&path.child("messageExpression"), words));
    }
    let reason = said("reason");
    if !reason.is_empty() && !REASONS.contains(&reason) {
        errors.push(FieldError::not_supported(&path.child("reason"), reason, &REASONS));
    }
    let field = said("fieldPath");
    if !field.is_empty() && field.trim().is_empty() {
        let words = "fieldPath must be non-empty if specified";
        errors.push(FieldError::invalid(&path.child("fieldPath"), field, words));
    }
}

fn compile(
    rule: &Json,
    node: Node<'_>,
    of: Option<&Type>,
    path: &Path,
    unmatched: Option<&Path>,
    errors: &mut Vec<FieldError>,
) {
    if is_full(errors) {
        return;
    }
    let Some(of) = of else {
        let words = format!(
            "rule declared on schema that does not support validation rules type: '{}' \
             x-kubernetes-preserve-unknown-fields: '{}'",
            node.type_name(),
            node.preserves()
        );
        errors.push(FieldError::invalid(&path.child("rule"), rule.clone(), words));
        return;
    };
    match Rule::read(rule, node, of).and_then(require_re2) {
        Err(mistake) => {
            let value = if mistake.word == "fieldPath" { rule["fieldPath"].clone() } else { rule.clone() };
            errors.push(FieldError::invalid(&path.child(mistake.word), value, mistake.detail));
        }
        Ok(read) if read.uses_old => {
            if let Some(list) = unmatched {
                let words = format!(
                    "oldSelf cannot be used on the uncorrelatable portion of the schema within {list}"
                );
                errors.push(FieldError::invalid(&path.child("rule"), rule["rule"].clone(), words));
            }
        }
        Ok(_) if !rule["optionalOldSelf"].is_null() => {
            let words = "may not be set if oldSelf is not used in rule";
            let value = rule["optionalOldSelf"].clone();
            errors.push(FieldError::invalid(&path.child("optionalOldSelf"), value, words));
        }
        Ok(_) => {}
    }
}

/// Rejects the patterns that compile only for the sake of stored rules.
fn require_re2(rule: Rule) -> Result<Rule, Mistake> {
    match rule.program.check_patterns() {
        Ok(()) => Ok(rule),
        Err(why) => Err(Mistake { word: "rule", detail: format!("compilation failed: {why}") }),
    }
}

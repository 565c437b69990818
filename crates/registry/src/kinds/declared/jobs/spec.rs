//! What is wrong with the spec of a Job (`validateJobSpec`), and with changing it (`ValidateJobSpecUpdate`).

use apimachinery::field::{FieldError, Path};
use apimachinery::labels::Selector;
use apimachinery::meta::ObjectExt;
use apimachinery::names;
use serde_json::{Map, Value};

use super::{indexes, policies};
use crate::check::{self, ErrorList, Errors};
use crate::pod_spec;
use crate::value::{entries, is_empty, number, object, same, text, truth};

const MOST_PARALLEL: i64 = 100_000;
const MANY_COMPLETIONS: i64 = 100_000;
const MOST_OF_MANY: i64 = 10_000;
const LONGEST_MANAGER: usize = 63;

/// The numbers that may not be negative.
const COUNTS: [&str; 7] = [
    "parallelism",
    "completions",
    "activeDeadlineSeconds",
    "backoffLimit",
    "ttlSecondsAfterFinished",
    "backoffLimitPerIndex",
    "maxFailedIndexes",
];

/// A whole job.
pub(super) fn check_job(errors: &mut Errors, job: &Value) {
    let (path, spec) = (Path::new("spec"), &job["spec"]);
    check_spec(errors, &path, spec);
    let (labels, selector) = (&spec["template"]["metadata"]["labels"], &spec["selector"]);
    if is_empty(selector) {
        errors.add(FieldError::required(&path.child("selector"), ""));
        return;
    }
    check::label_selector(errors, &path.child("selector"), selector);
    let selects = |labels: &Map<String, Value>| {
        Selector::from_label_selector(selector).is_ok_and(|selector| selector.matches(labels))
    };
    if !selects(labels.as_object().unwrap_or(&Map::new())) {
        let at = path.child("template").child("metadata").child("labels");
        errors.add(FieldError::invalid(&at, labels.clone(), "`selector` does not match template `labels`"));
    }
    let last = number(&spec["completions"]) - 1;
    let host = format!("{}-{last}", job.name());
    if text(&spec["completionMode"]) == "Indexed" && last >= 0 && names::dns1123_label(&host).is_err() {
        let words = format!("will not able to create pod with invalid DNS label: {host}");
        errors.add(FieldError::invalid(&Path::new("metadata").child("name"), job.name(), words));
    }
}

/// A spec at `path`, of a job or of a CronJob's template.
pub(super) fn check_spec(errors: &mut Errors, path: &Path, spec: &Value) {
    for field in COUNTS {
        check::nonnegative(errors, &path.child(field), &spec[field]);
    }
    if !spec["maxFailedIndexes"].is_null() && spec["backoffLimitPerIndex"].is_null() {
        let words = "when maxFailedIndexes is specified";
        errors.add(FieldError::required(&path.child("backoffLimitPerIndex"), words));
    }
    check_manager(errors, &path.child("managedBy"), &spec["managedBy"]);
    check_mode(errors, path, spec);
    policies::check(errors, path, spec);
    let path = path.child("template");
    pod_spec::validate_pod_template(errors, &path, &spec["template"], &[]);
    let (at, policy) =
        (path.child("spec").child("restartPolicy"), &spec["template"]["spec"]["restartPolicy"]);
    match text(policy) {
        "" | "Always" => errors.add(FieldError::required(&at, "valid values: \"OnFailure\", \"Never\"")),
        "OnFailure" if !spec["podFailurePolicy"].is_null() => {
            let words = "only \"Never\" is supported when podFailurePolicy is specified";
            errors.add(FieldError::invalid(&at, policy.clone(), words));
        }
        _ => {}
    }
}

fn check_manager(errors: &mut Errors, path: &Path, manager: &Value) {
    let Some(manager) = manager.as_str() else { return };
    let parts = manager.split_once('/').filter(|(domain, rest)| !domain.is_empty() && !rest.is_empty());
    if manager.is_empty() {
        errors.add(FieldError::required(path, ""));
    } else if let Some((domain, _)) = parts {
        check::name(errors, path, domain, names::dns1123_subdomain);
    } else {
        let words = "must be a domain-prefixed path (such as \"acme.io/foo\")";
        errors.add(FieldError::invalid(path, manager, words));
    }
    if manager.len() > LONGEST_MANAGER {
        errors.add(FieldError::too_long(path, LONGEST_MANAGER));
    }
}

fn check_mode(errors: &mut Errors, path: &Path, spec: &Value) {
    let mode = &spec["completionMode"];
    check::one_of_if_set(errors, &path.child("completionMode"), mode, &["Indexed", "NonIndexed"]);
    let mut refuse = |field: &str, words: String| {
        errors.add(FieldError::invalid(&path.child(field), spec[field].clone(), words));
    };
    if text(mode) != "Indexed" {
        for field in ["backoffLimitPerIndex", "maxFailedIndexes", "successPolicy"] {
            if !spec[field].is_null() {
                refuse(field, "requires indexed completion mode".to_owned());
            }
        }
        return;
    }
    let (completions, parallelism) = (number(&spec["completions"]), number(&spec["parallelism"]));
    let most_failed = number(&spec["maxFailedIndexes"]);
    let at_most = |most: i64| format!("must be less than or equal to {most}");
    if parallelism > MOST_PARALLEL {
        refuse("parallelism", format!("{} when completion mode is Indexed", at_most(MOST_PARALLEL)));
    }
    if !spec["completions"].is_null() && most_failed > completions {
        refuse("maxFailedIndexes", "must be less than or equal to completions".to_owned());
    }
    if most_failed > MOST_PARALLEL {
        refuse("maxFailedIndexes", at_most(MOST_PARALLEL));
    }
    let has_many = completions > MANY_COMPLETIONS && !spec["backoffLimitPerIndex"].is_null();
    for field in ["parallelism", "maxFailedIndexes"] {
        if has_many && number(&spec[field]) > MOST_OF_MANY {
            let when = format!(
                "when completions are above {MANY_COMPLETIONS} and used with backoff limit per index"
            );
            refuse(field, format!("{} {when}", at_most(MOST_OF_MANY)));
        }
    }
    if has_many && spec["maxFailedIndexes"].is_null() {
        let words = format!("must be specified when completions is above {MANY_COMPLETIONS}");
        errors.add(FieldError::required(&path.child("maxFailedIndexes"), words));
    }
    if spec["completions"].is_null() {
        let words = "when completion mode is Indexed";
        errors.add(FieldError::required(&path.child("completions"), words));
    }
}

/// What a change may not touch.
pub(super) fn check_update(errors: &mut Errors, new: &Value, old: &Value) {
    let (path, now, then) = (Path::new("spec"), &new["spec"], &old["spec"]);
    let completions = &now["completions"];
    if text(&now["completionMode"]) != "Indexed" {
        check::immutable(errors, &path.child("completions"), completions, &then["completions"]);
    } else if !completions.is_null()
        && *completions != then["completions"]
        && *completions != now["parallelism"]
    {
        let words = "can only be modified in tandem with spec.parallelism";
        errors.add(FieldError::invalid(&path.child("completions"), completions.clone(), words));
    }
    for field in [
        "selector",
        "completionMode",
        "podFailurePolicy",
        "backoffLimitPerIndex",
        "managedBy",
        "successPolicy",
    ] {
        check::immutable(errors, &path.child(field), &now[field], &then[field]);
    }
    let (template, mut before) = (&now["template"], then["template"].clone());
    let is_at_rest = truth(&then["suspend"]) && number(&old["status"]["active"]) == 0;
    if is_at_rest {
        take_over(&mut before, template);
    }
    if !same(template, &before) {
        errors.add(FieldError::invalid(&path.child("template"), template.clone(), "field is immutable"));
    }
}

/// Of a suspended job whose pods are gone it may still change where its pods go, and what they ask for
/// (KEP-2926, KEP-5440).
fn take_over(before: &mut Value, template: &Value) {
    let put = |parent: Option<&mut Map<String, Value>>, from: &Value, field: &str| {
        if let Some(parent) = parent {
            parent.insert(field.to_owned(), from[field].clone());
        }
    };
    for field in ["labels", "annotations"] {
        put(object(before, "metadata"), &template["metadata"], field);
    }
    for field in ["nodeSelector", "tolerations", "schedulingGates"] {
        put(object(before, "spec"), &template["spec"], field);
    }
    if let Some(affinity) = object(before, "spec").and_then(|spec| crate::value::object_in(spec, "affinity"))
    {
        affinity.insert("nodeAffinity".to_owned(), template["spec"]["affinity"]["nodeAffinity"].clone());
    }
    for list in ["initContainers", "containers"] {
        let containers = before.pointer_mut(&format!("/spec/{list}")).and_then(Value::as_array_mut);
        for (place, container) in containers.into_iter().flatten().enumerate() {
            let new = &template["spec"][list][place];
            if container["name"] == new["name"]
                && let Some(container) = container.as_object_mut()
            {
                container.insert("resources".to_owned(), new["resources"].clone());
            }
        }
    }
}

/// The pods of a generated selector are this job's alone.
pub(super) fn check_generated(errors: &mut Errors, job: &Value) {
    let spec = &job["spec"];
    if truth(&spec["manualSelector"]) {
        return;
    }
    let labels = &spec["template"]["metadata"]["labels"];
    let own: Map<String, Value> = entries(labels)
        .filter(|(key, _)| super::is_own_label(key))
        .map(|(k, v)| (k.clone(), v.clone()))
        .collect();
    if Selector::from_label_selector(&spec["selector"]).is_ok_and(|selector| !selector.matches(&own)) {
        let at = Path::new("spec").child("selector");
        errors.add(FieldError::invalid(&at, spec["selector"].clone(), "`selector` not auto-generated"));
    }
}

/// How many indexes a list of them has, as statuses and policies write it.
pub(super) fn count_indexes(text: &str, completions: i64) -> Result<i64, String> {
    Ok(indexes::ranges(text, completions)?.iter().map(|(first, last)| last - first + 1).sum())
}

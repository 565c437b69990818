//! What a job's controller, ours or somebody else's, may write into its status (`ValidateJobStatusUpdate`): clients
//! rely on what it says, and a job that has ended stays so.

use apimachinery::field::{FieldError, Path};
use apimachinery::time;
use serde_json::Value;

use super::indexes::ranges;
use crate::check::{self, ErrorList, Errors};
use crate::value::{is_empty, items, number, text, truth};

const COUNTS: [&str; 5] = ["active", "succeeded", "failed", "ready", "terminating"];

fn holds(job: &Value, condition: &str) -> bool {
    let conditions = items(&job["status"]["conditions"]);
    conditions.iter().any(|held| held["type"] == condition && held["status"] == "True")
}

fn has_ended(job: &Value) -> bool {
    holds(job, "Complete") || holds(job, "Failed")
}

pub(super) fn check_status(errors: &mut Errors, new: &Value, old: &Value) {
    let (path, status, before) = (Path::new("status"), &new["status"], &old["status"]);
    for field in COUNTS {
        check::nonnegative(errors, &path.child(field), &status[field]);
    }
    check_conditions(errors, &path.child("conditions"), new, old);
    check_times(errors, &path, new, old);
    let changed = |field: &str| status[field] != before[field];
    let mut refuse = |field: &str, words: String| {
        errors.add(FieldError::invalid(&path.child(field), status[field].clone(), words));
    };
    let ends_now = has_ended(new) != has_ended(old);
    if has_ended(new) {
        for field in ["active", "terminating"] {
            if (ends_now || changed(field)) && number(&status[field]) > 0 {
                refuse(field, format!("{field}>0 is invalid for finished job"));
            }
        }
        let uncounted = &status["uncountedTerminatedPods"];
        let is_counted = ["succeeded", "failed"].iter().all(|list| is_empty(&uncounted[*list]));
        if (ends_now || changed("uncountedTerminatedPods")) && !is_counted {
            refuse("uncountedTerminatedPods", "must be empty for finished job".to_owned());
        }
    }
    if number(&status["ready"]) > number(&status["active"]) && (changed("ready") || changed("active")) {
        refuse("ready", "cannot set more ready pods than active".to_owned());
    }
    let spec = &new["spec"];
    let is_indexed = text(&spec["completionMode"]) == "Indexed";
    // An indexed job can become smaller with its number of completions.
    let may_shrink = is_indexed && spec["completions"] == spec["parallelism"];
    if number(&status["failed"]) < number(&before["failed"]) {
        refuse("failed", "cannot decrease the failed counter".to_owned());
    }
    if number(&status["succeeded"]) < number(&before["succeeded"]) && !may_shrink {
        refuse("succeeded", "cannot decrease the succeeded counter".to_owned());
    }
    check_indexes(errors, &path, new, &changed);
}

fn check_conditions(errors: &mut Errors, path: &Path, new: &Value, old: &Value) {
    let mut refuse = |is_wrong: bool, words: &str| {
        if is_wrong {
            errors.add(FieldError::forbidden(path, words));
        }
    };
    let now = |condition: &str| holds(new, condition);
    let both = |one: &str, other: &str| now(one) && now(other) && !(holds(old, one) && holds(old, other));
    refuse(both("Complete", "Failed"), "cannot set Complete=True and Failed=true conditions");
    refuse(both("Complete", "FailureTarget"), "cannot set Complete=True and FailureTarget=true conditions");
    refuse(
        both("SuccessCriteriaMet", "Failed"),
        "cannot set SuccessCriteriaMet=True and Failed=true conditions",
    );
    refuse(
        both("SuccessCriteriaMet", "FailureTarget"),
        "cannot set SuccessCriteriaMet=True and FailureTarget=true conditions",
    );
    let without = |last: &str, first: &str| now(last) && !holds(old, last) && !now(first);
    refuse(
        without("Failed", "FailureTarget"),
        "cannot set Failed=True condition without the FailureTarget=true condition",
    );
    refuse(
        without("Complete", "SuccessCriteriaMet"),
        "cannot set Complete=True condition without the SuccessCriteriaMet=true condition",
    );
    for kind in ["Failed", "Complete", "FailureTarget", "SuccessCriteriaMet"] {
        let is_lost = holds(old, kind) && !now(kind);
        refuse(is_lost, &format!("cannot disable the terminal {kind}=True condition"));
    }
}

fn check_times(errors: &mut Errors, path: &Path, new: &Value, old: &Value) {
    let (status, before) = (&new["status"], &old["status"]);
    let (start, end) = (&status["startTime"], &status["completionTime"]);
    let mut refuse = |field: &str, words: &str| {
        errors.add(FieldError::invalid(&path.child(field), status[field].clone(), words));
    };
    if !end.is_null() && !before["completionTime"].is_null() && *end != before["completionTime"] {
        refuse("completionTime", "field is immutable");
    }
    let is_changed = *end != before["completionTime"] || holds(new, "Complete") != holds(old, "Complete");
    if is_changed && !end.is_null() && !holds(new, "Complete") {
        refuse("completionTime", "cannot set completionTime when there is no Complete=True condition");
    }
    if let (Some(begun), Some(ended)) = (time::parse(text(start)), time::parse(text(end)))
        && ended < begun
        && (is_changed || *start != before["startTime"])
    {
        refuse("completionTime", "must be equal to or after `startTime`");
    }
    // A job that goes on after a pause begins anew.
    let goes_on = holds(old, "Suspended") && !holds(new, "Suspended");
    let is_moved = !before["startTime"].is_null() && *start != before["startTime"];
    if is_moved && !truth(&new["spec"]["suspend"]) && !goes_on {
        refuse("startTime", "field is immutable for unsuspended job once set");
    }
    if is_changed && end.is_null() && holds(new, "Complete") {
        let words = "completionTime is required for Complete jobs";
        errors.add(FieldError::required(&path.child("completionTime"), words));
    }
    if start.is_null() && has_ended(new) && !has_ended(old) {
        errors.add(FieldError::required(&path.child("startTime"), "startTime is required for finished job"));
    }
}

fn check_indexes(errors: &mut Errors, path: &Path, new: &Value, changed: &dyn Fn(&str) -> bool) {
    let (spec, status) = (&new["spec"], &new["status"]);
    let completions = number(&spec["completions"]);
    let mut refuse = |field: &str, words: String| {
        errors.add(FieldError::invalid(&path.child(field), status[field].clone(), words));
    };
    let read = |field: &str| ranges(text(&status[field]), completions);
    for field in ["completedIndexes", "failedIndexes"] {
        if let Err(why) = read(field)
            && changed(field)
        {
            refuse(field, format!("error parsing {field}: {why}"));
        }
    }
    if changed("completedIndexes")
        && !is_empty(&status["completedIndexes"])
        && text(&spec["completionMode"]) != "Indexed"
    {
        let words = "cannot set non-empty completedIndexes when non-indexed completion mode";
        refuse("completedIndexes", words.to_owned());
    }
    if changed("failedIndexes")
        && !status["failedIndexes"].is_null()
        && spec["backoffLimitPerIndex"].is_null()
    {
        let words = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
        refuse("failedIndexes", words.to_owned());
    }
    let (Ok(done), Ok(failed)) = (read("completedIndexes"), read("failedIndexes")) else { return };
    let common = done.iter().find_map(|(first, last)| {
        let other = failed.iter().find(|(begin, end)| begin <= last && first <= end)?;
        Some(*first.max(&other.0))
    });
    if let Some(index) = common.filter(|_| changed("completedIndexes") || changed("failedIndexes")) {
        refuse("failedIndexes", format!("failedIndexes and completedIndexes overlap at index: {index}"));
    }
}

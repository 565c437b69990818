//! Rollout status and revision history of StatefulSets, Deployments and DaemonSets
//! (`k8s.io/kubectl/pkg/polymorphichelpers`).

use std::collections::BTreeMap;

use apimachinery::annotations::{LAST_APPLIED, PAUSED};
use apimachinery::meta::ObjectExt;
use apimachinery::patch::strategic;
use apimachinery::schema::Schema;
use plan_core::workload::{POD_TEMPLATE_HASH, REVISION};
use plan_core::{pods, update_hold};
use planner::conditions;
use planner::replica_set::REPLICA_FAILURE;
use serde_json::{Value, json};

use crate::error::Error;

/// The annotation in which users record why the template changed.
const CHANGE_CAUSE: &str = "kubernetes.io/change-cause";

/// The progress of a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The status message.
    pub(crate) text: String,
    /// Whether the rollout is complete.
    pub(crate) done: bool,
}

impl Progress {
    fn waiting(text: String) -> Self {
        Self { text, done: false }
    }

    fn done(text: String) -> Self {
        Self { text, done: true }
    }
}

/// Returns the progress of a workload's rollout.
///
/// # Errors
///
/// Fails if the update strategy is OnDelete or a Deployment has exceeded its progress deadline.
pub(crate) fn progress(kind: &str, object: &Value) -> Result<Progress, Error> {
    match kind {
        "Deployment" => progress_of_deployment(object),
        "DaemonSet" => progress_of_daemon_set(object),
        _ => progress_of_stateful_set(object),
    }
}

/// Upstream: `DaemonSetStatusViewer`.
fn progress_of_daemon_set(set: &Value) -> Result<Progress, Error> {
    require_rolling_update(set)?;
    let (name, status) = (set.name(), &set["status"]);
    if !is_observed(set) {
        return Ok(Progress::waiting("Waiting for daemon set spec update to be observed...".to_owned()));
    }
    let count = |field: &str| status[field].as_i64().unwrap_or_default();
    let (desired, updated) = (count("desiredNumberScheduled"), count("updatedNumberScheduled"));
    let available = count("numberAvailable");
    let rest = if updated < desired {
        format!("{updated} out of {desired} new pods have been updated...")
    } else if available < desired {
        format!("{available} of {desired} updated pods are available...")
    } else {
        return Ok(Progress::done(format!("daemon set {name:?} successfully rolled out")));
    };
    Ok(Progress::waiting(format!("Waiting for daemon set {name:?} rollout to finish: {rest}")))
}

/// Rejects the OnDelete strategy, which has no automatic rollout.
fn require_rolling_update(set: &Value) -> Result<(), Error> {
    let strategy = set["spec"]["updateStrategy"]["type"].as_str();
    if strategy.is_some_and(|strategy| strategy != "RollingUpdate") {
        return Err(Error::plain("rollout status is only available for RollingUpdate strategy type"));
    }
    Ok(())
}

/// Upstream: `DeploymentStatusViewer`.
fn progress_of_deployment(deployment: &Value) -> Result<Progress, Error> {
    let (name, status) = (deployment.name(), &deployment["status"]);
    if !is_observed(deployment) {
        return Ok(Progress::waiting("Waiting for deployment spec update to be observed...".to_owned()));
    }
    let progressing = condition(deployment, conditions::PROGRESSING);
    if progressing.is_some_and(|condition| condition["reason"] == "ProgressDeadlineExceeded") {
        return Err(Error::plain(format!("deployment {name:?} exceeded its progress deadline")));
    }
    let count = |field: &str| status[field].as_i64().unwrap_or_default();
    let (desired, all) = (deployment["spec"]["replicas"].as_i64().unwrap_or(1), count("replicas"));
    let (updated, available) = (count("updatedReplicas"), count("availableReplicas"));
    let rest = if updated < desired {
        format!("{updated} out of {desired} new replicas have been updated...")
    } else if all > updated {
        format!("{} old replicas are pending termination...", all - updated)
    } else if available < updated {
        format!("{available} of {updated} updated replicas are available...")
    } else {
        return Ok(Progress::done(format!("deployment {name:?} successfully rolled out")));
    };
    Ok(Progress::waiting(format!("Waiting for deployment {name:?} rollout to finish: {rest}")))
}

fn progress_of_stateful_set(set: &Value) -> Result<Progress, Error> {
    let (spec, status) = (&set["spec"], &set["status"]);
    let count = |value: &Value| value.as_i64().unwrap_or_default();
    require_rolling_update(set)?;
    if !is_observed(set) {
        return Ok(Progress::waiting("Waiting for statefulset spec update to be observed...".to_owned()));
    }
    let replicas = spec["replicas"].as_i64().unwrap_or(1);
    let missing = replicas - count(&status["readyReplicas"]);
    if missing > 0 {
        return Ok(Progress::waiting(format!("Waiting for {missing} pods to be ready...")));
    }
    let updated = count(&status["updatedReplicas"]);
    let rolling = &spec["updateStrategy"]["rollingUpdate"];
    if rolling.is_object() {
        let desired = replicas - count(&rolling["partition"]);
        if updated < desired {
            return Ok(Progress::waiting(format!(
                "Waiting for partitioned roll out to finish: {updated} out of {desired} new pods have been updated..."
            )));
        }
        return Ok(Progress::done(format!(
            "partitioned roll out complete: {updated} new pods have been updated..."
        )));
    }
    let text = |field: &str| status[field].as_str().unwrap_or_default();
    if text("updateRevision") != text("currentRevision") {
        return Ok(Progress::waiting(format!(
            "waiting for statefulset rolling update to complete {updated} pods at revision {}...",
            text("updateRevision")
        )));
    }
    Ok(Progress::done(format!(
        "statefulset rolling update complete {} pods at revision {}...",
        count(&status["currentReplicas"]),
        text("currentRevision")
    )))
}

/// Whether the controller has observed the current generation.
pub(crate) fn is_observed(set: &Value) -> bool {
    let observed = set["status"]["observedGeneration"].as_i64().unwrap_or_default();
    observed > 0 && observed >= set["metadata"]["generation"].as_i64().unwrap_or_default()
}

/// Whether the rollout is paused. StatefulSets are paused with an annotation.
pub(crate) fn is_paused(object: &Value) -> bool {
    object.annotation(PAUSED) == Some("true") || object["spec"]["paused"] == true
}

/// Whether the rollout is stalled or stuck, so that its cause should be reported immediately.
pub(crate) fn needs_attention(set: &Value) -> bool {
    let reason = condition(set, conditions::PROGRESSING).and_then(|progress| progress["reason"].as_str());
    let hold = condition(set, update_hold::HELD).and_then(|hold| hold["reason"].as_str());
    is_stalled(set)
        || reason.is_some_and(pods::is_stuck_reason)
        || hold.is_some_and(update_hold::is_blocked)
        || rejection(set).is_some()
}

/// Returns the error with which the API rejects the pods or PVCs of the current generation.
pub(crate) fn rejection(set: &Value) -> Option<&str> {
    let types = [REPLICA_FAILURE, conditions::PROGRESSING, conditions::STALLED];
    let mut reported = types.into_iter().filter_map(|kind| condition(set, kind));
    let rejection = reported
        .find(|one| one["status"] == "True" && one["reason"] == conditions::reasons::FAILED_CREATE)?;
    rejection["message"].as_str().filter(|_| is_observed(set))
}

/// Whether the `Stalled` condition is true.
fn is_stalled(set: &Value) -> bool {
    condition(set, conditions::STALLED).is_some_and(|stalled| stalled["status"] == "True")
}

/// Returns the condition message that explains what the rollout is waiting for, followed by a `stead why` hint.
pub(crate) fn cause(kind: &str, set: &Value) -> Option<String> {
    let is_held = condition(set, update_hold::HELD).is_some();
    if !is_held && !is_observed(set) {
        return None;
    }
    let (condition_type, prefix) = match is_stalled(set) {
        _ if is_held => (update_hold::HELD, ""),
        true => (conditions::STALLED, "stalled: "),
        false if condition(set, REPLICA_FAILURE).is_some() => (REPLICA_FAILURE, ""),
        false => (conditions::PROGRESSING, ""),
    };
    let relevant_condition = condition(set, condition_type)?;
    let message = relevant_condition["message"].as_str().filter(|message| !message.is_empty())?;
    Some(format!("{prefix}{}", with_hint(kind, set, message)))
}

/// Appends the command that explains the workload to a cause.
pub(crate) fn with_hint(kind: &str, set: &Value, message: &str) -> String {
    let (resource_name, short) = match kind {
        "Deployment" => ("deployment", "deploy"),
        "DaemonSet" => ("daemonset", "ds"),
        _ => ("statefulset", "sts"),
    };
    let name = set.name();
    let message = match message.strip_prefix("it ") {
        Some(rest) => format!("{resource_name}/{name} {rest}"),
        None => message.to_owned(),
    };
    let flag = explain::namespace_flag(set.namespace());
    let message = message.trim_end_matches('.');
    format!("{message}; see: stead why {short}/{name}{flag}")
}

/// Returns the condition of this type.
pub(crate) fn condition<'s>(set: &'s Value, kind: &str) -> Option<&'s Value> {
    let mut conditions = set["status"]["conditions"].as_array()?.iter();
    conditions.find(|condition| condition["type"] == kind)
}

/// Returns the pod template of a ReplicaSet as its Deployment had it.
pub(crate) fn template_of(replica_set: &Value) -> Value {
    let mut template = replica_set["spec"]["template"].clone();
    if let Some(labels) = template["metadata"]["labels"].as_object_mut() {
        labels.remove(POD_TEMPLATE_HASH);
    }
    template
}

/// Converts a Deployment's ReplicaSet to the shape of a ControllerRevision.
pub(crate) fn revision_of(replica_set: &Value) -> Value {
    let mut template = template_of(replica_set);
    template["$patch"] = "replace".into();
    let number = replica_set.annotation(REVISION).and_then(|number| number.parse::<i64>().ok());
    json!({"metadata": replica_set["metadata"], "revision": number, "data": {"spec": {"template": template}}})
}

/// Returns the patch that rolls back to a revision. A Deployment also gets that revision's annotations back, such as
/// its change cause, except those that kubectl and the controller maintain.
pub(crate) fn undo_patch(kind: &str, object: &Value, revision: &Value) -> Value {
    let mut patch = revision["data"].clone();
    if kind == "Deployment" {
        let keys = [object, revision]
            .into_iter()
            .filter_map(|source| source.meta_map("annotations"))
            .flat_map(|all| all.keys());
        for key in keys.filter(|key| !key.starts_with("deployment.kubernetes.io/") && *key != LAST_APPLIED) {
            patch["metadata"]["annotations"][key] = revision.annotation(key).into();
        }
    }
    patch
}

/// Returns the revisions that the object owns, oldest first.
pub(crate) fn history(set: &Value, revisions: Vec<Value>) -> Vec<Value> {
    let owned = |revision: &Value| revision.controller_uid() == set.uid();
    let mut own: Vec<Value> = revisions.into_iter().filter(owned).collect();
    own.sort_by_key(number);
    own
}

/// A revision's number.
pub(crate) fn number(revision: &Value) -> i64 {
    revision["revision"].as_i64().unwrap_or_default()
}

/// Formats the tab-separated `REVISION  CHANGE-CAUSE` table, or a message if the history is empty.
/// `snapshots` adds a column. A snapshot keeps the number that its revision had before a rollback.
pub(crate) fn format_history(history: &[Value], snapshots: &BTreeMap<i64, String>) -> String {
    if history.is_empty() {
        return "No rollout history found.".to_owned();
    }
    let mut causes: BTreeMap<_, _> = snapshots.keys().map(|number| (*number, None)).collect();
    causes.extend(history.iter().map(|revision| (number(revision), revision.annotation(CHANGE_CAUSE))));
    let last_cell = |text: &str| if snapshots.is_empty() { String::new() } else { format!("\t{text}") };
    let mut text = format!("REVISION\tCHANGE-CAUSE{}\n", last_cell("DATA"));
    for (number, cause) in causes {
        let data = last_cell(snapshots.get(&number).map_or("<none>", String::as_str));
        text += &format!("{number}\t{}{data}\n", cause.unwrap_or("<none>"));
    }
    text
}

/// Returns the revision with the given number. 0 means the previous revision.
///
/// # Errors
///
/// Fails if there is no such revision.
pub(crate) fn find(history: &[Value], desired: i64) -> Result<&Value, Error> {
    if desired == 0 {
        let previous = history.len().checked_sub(2).and_then(|index| history.get(index));
        return previous.ok_or_else(|| Error::plain("no last revision to roll back to"));
    }
    history.iter().find(|revision| number(revision) == desired).ok_or_else(|| {
        let known: Vec<String> = history.iter().map(|r| number(r).to_string()).collect();
        Error::plain(format!(
            "unable to find specified revision {desired} in history: there are {}",
            if known.is_empty() { "none".to_owned() } else { known.join(", ") }
        ))
    })
}

/// Returns the object with a revision applied.
///
/// # Errors
///
/// Fails if the revision's data is not a valid patch for this kind.
pub(crate) fn restored(kind: &str, object: &Value, revision: &Value) -> Result<Value, Error> {
    patched(kind, object, &revision["data"])
        .map_err(|e| Error::plain(format!("revision {} cannot be read: {e}", number(revision))))
}

/// Applies a strategic merge patch to a copy of the object.
///
/// # Errors
/// When the patch does not fit the kind.
pub(crate) fn patched(kind: &str, object: &Value, patch: &Value) -> Result<Value, String> {
    let type_id =
        Schema::builtin().gvk("apps/v1", kind).ok_or_else(|| format!("no schema for {kind} in apps/v1"))?;
    let mut patched = object.clone();
    strategic::apply(&mut patched, patch, type_id).map_err(|e| e.to_string())?;
    Ok(patched)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set() -> Value {
        json!({"metadata": {"name": "web", "generation": 2, "uid": "u"},
            "spec": {"replicas": 3, "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}},
            "status": {"observedGeneration": 2, "readyReplicas": 3, "updatedReplicas": 3, "currentReplicas": 3,
                "currentRevision": "web-1", "updateRevision": "web-1"}})
    }

    #[track_caller]
    fn check(change: impl FnOnce(&mut Value), done: bool, text: &str) {
        let mut set = set();
        change(&mut set);
        assert_eq!(
            progress("StatefulSet", &set).expect("progress"),
            Progress { text: text.to_owned(), done }
        );
    }

    #[test]
    fn rollout_status_matches_kubectl() {
        check(|_| {}, true, "partitioned roll out complete: 3 new pods have been updated...");
        check(
            |set| set["metadata"]["generation"] = 3.into(),
            false,
            "Waiting for statefulset spec update to be observed...",
        );
        check(|set| set["status"]["readyReplicas"] = 2.into(), false, "Waiting for 1 pods to be ready...");
        check(
            |set| set["status"]["updatedReplicas"] = 1.into(),
            false,
            "Waiting for partitioned roll out to finish: 1 out of 3 new pods have been updated...",
        );
        check(
            |set| {
                set["spec"]["updateStrategy"]["rollingUpdate"]["partition"] = 2.into();
                set["status"]["updatedReplicas"] = 1.into();
            },
            true,
            "partitioned roll out complete: 1 new pods have been updated...",
        );
        let bare = |set: &mut Value| set["spec"]["updateStrategy"] = json!({"type": "RollingUpdate"});
        check(bare, true, "statefulset rolling update complete 3 pods at revision web-1...");
        check(
            |set| {
                bare(set);
                set["status"]["updateRevision"] = "web-2".into();
                set["status"]["updatedReplicas"] = 1.into();
            },
            false,
            "waiting for statefulset rolling update to complete 1 pods at revision web-2...",
        );
    }

    #[test]
    fn a_daemon_set_counts_nodes() {
        let set = |updated: i64, available: i64| {
            json!({"metadata": {"name": "agent", "generation": 2}, "spec": {"updateStrategy": {"type": "RollingUpdate"}},
                "status": {"observedGeneration": 2, "desiredNumberScheduled": 3, "updatedNumberScheduled": updated,
                    "numberAvailable": available}})
        };
        let check = |set: Value, done: bool, text: &str| {
            let progress = progress("DaemonSet", &set).expect("progress");
            assert_eq!(progress, Progress { text: text.to_owned(), done });
        };
        let waiting = "Waiting for daemon set \"agent\" rollout to finish: ";
        check(set(1, 3), false, &format!("{waiting}1 out of 3 new pods have been updated..."));
        check(set(3, 2), false, &format!("{waiting}2 of 3 updated pods are available..."));
        check(set(3, 3), true, "daemon set \"agent\" successfully rolled out");
        let mut unobserved = set(3, 3);
        unobserved["metadata"]["generation"] = 3.into();
        check(unobserved, false, "Waiting for daemon set spec update to be observed...");
    }

    #[test]
    fn on_delete_strategy_has_no_rollout_status() {
        let mut set = set();
        set["spec"]["updateStrategy"]["type"] = "OnDelete".into();
        assert!(progress("StatefulSet", &set).is_err());
        assert!(progress("DaemonSet", &set).is_err());
    }

    #[test]
    fn cause_is_taken_from_conditions() {
        let mut set = set();
        set["metadata"]["namespace"] = "shop".into();
        assert_eq!(cause("StatefulSet", &set), None);
        let condition = |kind: &str, status: &str, message: &str| json!({"type": kind, "status": status, "message": message});
        let progress = condition("Progressing", "True", "web-1 is waiting for web-0 to be Ready");
        set["status"]["conditions"] = json!([progress, condition("Stalled", "False", "")]);
        assert!(!is_stalled(&set));
        insta::assert_snapshot!(cause("StatefulSet", &set).expect("a cause"), @r#"
        web-1 is waiting for web-0 to be Ready; see: stead why sts/web -n shop
        "#);
        set["status"]["conditions"] = json!([condition(
            "Progressing",
            "False",
            "it is paused: 1 of 3 pods are of \
            another revision"
        )]);
        insta::assert_snapshot!(cause("StatefulSet", &set).expect("a cause"), @r#"
        statefulset/web is paused: 1 of 3 pods are of another revision; see: stead why sts/web -n shop
        "#);
        let stalled =
            condition("Stalled", "True", "web-2 is not Ready: Unschedulable: 1 Insufficient memory.");
        set["status"]["conditions"] = json!([progress, stalled]);
        assert!(is_stalled(&set));
        let mut fixed = set.clone();
        fixed["metadata"]["generation"] = 3.into();
        assert_eq!(cause("StatefulSet", &fixed), None, "the conditions are about what was mended");
        insta::assert_snapshot!(cause("StatefulSet", &set).expect("a cause"), @r#"
        stalled: web-2 is not Ready: Unschedulable: 1 Insufficient memory; see: stead why sts/web -n shop
        "#);
    }

    fn revision(number: i64, owner: &str) -> Value {
        json!({"metadata": {"name": format!("web-{number}"), "ownerReferences": [{"controller": true, "uid": owner}]}, "revision": number})
    }

    #[test]
    fn history_lists_owned_revisions_in_order() {
        let own = history(&set(), vec![revision(3, "u"), revision(1, "u"), revision(2, "other")]);
        assert_eq!(format_history(&own, &BTreeMap::new()), "REVISION\tCHANGE-CAUSE\n1\t<none>\n3\t<none>\n");
        assert_eq!(find(&own, 0).map(number).ok(), Some(1));
        assert_eq!(find(&own, 3).map(number).ok(), Some(3));
        assert_eq!(
            find(&own, 7).expect_err("none").to_string(),
            "error: unable to find specified revision 7 in history: there are 1, 3"
        );
        assert!(find(&own[..1], 0).is_err());
        assert_eq!(format_history(&[], &BTreeMap::new()), "No rollout history found.");
    }

    #[test]
    fn revision_restores_its_template() {
        let mut set = set();
        set["spec"]["template"] =
            json!({"spec": {"containers": [{"name": "c", "image": "new", "tty": true}]}});
        let old = json!({"spec": {"template": {"$patch": "replace", "spec": {"containers": [{"name": "c", "image": "old"}]}}}});
        let restored = restored("StatefulSet", &set, &json!({"revision": 1, "data": old})).expect("a set");
        assert_eq!(
            restored["spec"]["template"]["spec"]["containers"],
            json!([{"name": "c", "image": "old"}])
        );
        assert_eq!(restored["spec"]["replicas"], 3);
    }
}

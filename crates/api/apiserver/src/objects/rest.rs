//! Kind-independent metadata handling before create, update and delete (upstream:
//! apiserver/pkg/registry/rest/{create,update,delete}.go).

use std::collections::HashSet;

use apimachinery::field::FieldError;
use apimachinery::meta::ObjectExt;
use apimachinery::resource_list::bounded_grace_seconds;
use apimachinery::schema::{Schema, normalize};
use apimachinery::status::Status;
use apimachinery::time;
use jiff::Timestamp;
use registry::{Kind, Subresource};
use serde_json::{Map, Value, json};

use crate::endpoints::options::DeleteOptions;
use crate::endpoints::route::Target;

/// The part of an object that an update may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpdateScope {
    /// Everything but the status.
    Main,
    /// The status, and labels, annotations and finalizers (upstream's status strategies let those through).
    Status,
    /// `spec.ephemeralContainers` alone.
    EphemeralContainers,
    /// The containers' `resources` alone.
    Resize,
    /// `status.conditions`, and the metadata (upstream: `csrApprovalStrategy`).
    Approval,
    /// Any field that the strategy itself wrote, for a binding or a finalize.
    Unrestricted,
}

impl UpdateScope {
    /// Returns whether the update writes the spec, so that defaulting, validation and the generation apply.
    pub(crate) fn affects_spec(self) -> bool {
        matches!(self, Self::Main | Self::EphemeralContainers | Self::Resize)
    }
}

/// Initializes the status and system metadata of a new object before the strategy runs.
pub(crate) fn before_create(kind: &Kind, object: &mut Value, namespace: &str, now: Timestamp, uid: String) {
    if kind.has_subresource(Subresource::Status) && !kind.semantics.keeps_status_on_create {
        let type_id = Schema::builtin().gvk(&kind.api_version(), kind.kind);
        remove(object, "status");
        if let Some(status) = type_id.and_then(normalize::initial_status) {
            object["status"] = status;
        }
    }
    let meta = object.meta_mut();
    for field in ["deletionTimestamp", "deletionGracePeriodSeconds", "generation", "selfLink"] {
        meta.remove(field);
    }
    if namespace.is_empty() {
        meta.remove("namespace");
    } else {
        meta.insert("namespace".to_owned(), namespace.into());
    }
    meta.insert("uid".to_owned(), uid.into());
    meta.insert("creationTimestamp".to_owned(), time::format_seconds(now).into());
    if kind.has_generation {
        meta.insert("generation".to_owned(), 1.into());
    }
}

/// Restores from `old` the fields that this update may not change.
pub(crate) fn before_update(
    kind: &Kind,
    scope: UpdateScope,
    new: &mut Value,
    old: &Value,
) -> Result<(), Status> {
    let name = old.name();
    check_precondition("UID", new.uid(), old.uid())
        .map_err(|reason| Status::conflict(&kind.resource(), name, &reason))?;
    match scope {
        UpdateScope::Main => {
            let status = kind.has_subresource(Subresource::Status).then_some("status");
            kind.semantics.reset_fields.iter().copied().chain(status).for_each(|field| copy(new, old, field));
        }
        UpdateScope::Unrestricted => {}
        UpdateScope::Status => keep_only_status(new, old),
        UpdateScope::EphemeralContainers => keep_only_ephemeral_containers(new, old),
        UpdateScope::Resize => keep_only_resize(kind, new, old),
        UpdateScope::Approval => keep_only_conditions(new, old),
    }
    let meta = new.meta_mut();
    meta.remove("selfLink");
    let mut kept = vec!["name", "namespace", "uid", "creationTimestamp", "deletionTimestamp"];
    kept.extend(["deletionGracePeriodSeconds", "generateName", "generation", "resourceVersion"]);
    if scope == UpdateScope::Status {
        kept.extend(kind.semantics.status_reset_metadata);
    }
    for field in kept {
        match old.get("metadata").and_then(|m| m.get(field)) {
            Some(value) => meta.insert(field.to_owned(), value.clone()),
            None => meta.remove(field),
        };
    }
    new["apiVersion"] = old["apiVersion"].clone();
    new["kind"] = old["kind"].clone();
    Ok(())
}

/// Checks a precondition against the stored object's value. An empty precondition always passes (upstream:
/// `Preconditions.Check`).
pub(crate) fn check_precondition(field: &str, expected: &str, actual: &str) -> Result<(), String> {
    if expected.is_empty() || expected == actual {
        return Ok(());
    }
    Err(format!("Precondition failed: {field} in precondition: {expected}, {field} in object meta: {actual}"))
}

/// Removes the fields that [`before_update`] would reset from an apply configuration, so that no manager owns them
/// (upstream: `GetResetFields`).
pub(crate) fn drop_reset_fields(kind: &Kind, scope: UpdateScope, config: &mut Value) {
    match scope {
        // Leave the strategy's `reset_fields` in place, because the object may not exist yet.
        UpdateScope::Main if kind.has_subresource(Subresource::Status) => remove(config, "status"),
        UpdateScope::Main | UpdateScope::Unrestricted => {}
        UpdateScope::Status => {
            if let Some(fields) = config.as_object_mut() {
                fields
                    .retain(|name, _| matches!(name.as_str(), "apiVersion" | "kind" | "metadata" | "status"));
            }
            let meta = config.meta_mut();
            kind.semantics.status_reset_metadata.iter().for_each(|field| drop(meta.remove(*field)));
        }
        UpdateScope::EphemeralContainers => keep_only_ephemeral_containers(config, &identity_only(config)),
        UpdateScope::Resize => {
            let spec = kind.strategy.pod_subresources().resize_fields(config);
            *config = identity_only(config);
            config["spec"] = spec;
        }
        UpdateScope::Approval => keep_only_conditions(config, &identity_only(config)),
    }
}

/// Returns a copy of the configuration with only the fields that identify the object.
fn identity_only(config: &Value) -> Value {
    let fields = ["name", "namespace", "uid", "resourceVersion"];
    let meta = fields
        .into_iter()
        .filter_map(|field| Some((field.to_owned(), config["metadata"].get(field)?.clone())));
    let meta: Map<String, Value> = meta.collect();
    json!({"apiVersion": config["apiVersion"], "kind": config["kind"], "metadata": meta, "spec": {}})
}

/// Removes duplicate owner references and returns a warning (upstream: `dedupOwnerReferencesAndAddWarning`).
pub(crate) fn dedup_owner_references(object: &mut Value) -> Option<String> {
    let owners = object.get_mut("metadata")?.get_mut("ownerReferences")?.as_array_mut()?;
    let (mut seen, mut duplicates) = (HashSet::new(), Vec::new());
    owners.retain(|owner| {
        let is_new = seen.insert(owner.clone());
        if !is_new {
            duplicates.push(owner["uid"].as_str().unwrap_or_default().to_owned());
        }
        is_new
    });
    (!duplicates.is_empty()).then(|| {
        format!(
            ".metadata.ownerReferences contains duplicate entries; API server dedups owner references in 1.20+, and may \
             reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
            duplicates.join(", ")
        )
    })
}

/// Increments the generation if anything outside metadata and status changed, or if annotations changed on a kind that
/// propagates them.
pub(crate) fn bump_generation(kind: &Kind, new: &mut Value, old: &Value) {
    let annotations_changed = kind.semantics.propagates_annotations
        && new["metadata"]["annotations"] != old["metadata"]["annotations"];
    if kind.has_generation && (annotations_changed || !same_desired_state(kind, new, old)) {
        let generation = generation(old) + 1;
        new.meta_mut().insert("generation".to_owned(), generation.into());
    }
}

fn generation(object: &Value) -> i64 {
    object["metadata"]["generation"].as_i64().unwrap_or_default()
}

fn same_desired_state(kind: &Kind, new: &Value, old: &Value) -> bool {
    // Without a status subresource, a custom resource's status is an ordinary field.
    let has_status = kind.has_subresource(Subresource::Status) || kind.strategy.custom().is_none();
    let is_desired_state = |field: &str| field != "metadata" && !(has_status && field == "status");
    let fields = |object: &'_ Value| {
        let fields = object.as_object().into_iter().flatten();
        fields.filter(|(k, _)| is_desired_state(k)).count()
    };
    let (Some(new_fields), count) = (new.as_object(), fields(old)) else { return false };
    fields(new) == count
        && new_fields.iter().filter(|(k, _)| is_desired_state(k)).all(|(k, v)| old.get(k) == Some(v))
}

fn keep_only_status(new: &mut Value, old: &Value) {
    let (Some(new), Some(old)) = (new.as_object_mut(), old.as_object()) else { return };
    new.retain(|name, _| name == "status" || old.contains_key(name));
    for (name, value) in old.iter().filter(|(name, _)| *name != "status") {
        let is_kept = new.get(name).is_some_and(|submitted| name == "metadata" || submitted == value);
        if !is_kept {
            new.insert(name.clone(), value.clone());
        }
    }
}

/// Discards all changes except to `spec.ephemeralContainers`, including metadata changes.
fn keep_only_ephemeral_containers(new: &mut Value, old: &Value) {
    const LIST: &str = "ephemeralContainers";
    let list = new.get_mut("spec").and_then(|spec| spec.get_mut(LIST)).map(Value::take);
    *new = old.clone();
    match (list, new.get_mut("spec").and_then(Value::as_object_mut)) {
        (Some(list), Some(spec)) => drop(spec.insert(LIST.to_owned(), list)),
        (None, Some(spec)) => drop(spec.remove(LIST)),
        (_, None) => {}
    }
}

/// Discards all changes except the resize, including metadata changes.
fn keep_only_resize(kind: &Kind, new: &mut Value, old: &Value) {
    let submitted = std::mem::replace(new, old.clone());
    kind.strategy.pod_subresources().resize(new, &submitted);
}

fn keep_only_conditions(new: &mut Value, old: &Value) {
    let (metadata, conditions) =
        (new["metadata"].take(), new.pointer_mut("/status/conditions").map(Value::take));
    *new = old.clone();
    new["metadata"] = metadata;
    new["status"]["conditions"] = conditions.unwrap_or_else(|| json!([]));
}

/// Defaults `lastUpdateTime` and `lastTransitionTime` of conditions (upstream: `populateConditionTimestamps`).
pub(crate) fn populate_condition_timestamps(new: &mut Value, old: &Value, now: Timestamp) {
    let now = Value::from(time::format_seconds(now));
    let before = old["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
    let conditions = new.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    for condition in conditions.into_iter().flatten().filter(|condition| condition.is_object()) {
        if condition["lastUpdateTime"].is_null() {
            condition["lastUpdateTime"] = now.clone();
        }
        if condition["lastTransitionTime"].is_null() {
            let same =
                |old: &&Value| old["type"] == condition["type"] && old["status"] == condition["status"];
            let since = before.iter().find(same).map(|old| old["lastTransitionTime"].clone());
            condition["lastTransitionTime"] =
                since.filter(|since| !since.is_null()).unwrap_or_else(|| now.clone());
        }
    }
}

/// Marks an object as being deleted: `grace` seconds from now.
pub(crate) fn mark_terminating(kind: &Kind, object: &mut Value, now: Timestamp, grace: i64) {
    let deadline =
        now.checked_add(jiff::SignedDuration::from_secs(bounded_grace_seconds(grace))).unwrap_or(now);
    set_deletion(object, deadline, grace);
    // Like upstream, treat deletion as a change of the desired state.
    if kind.has_generation {
        let generation = generation(object) + 1;
        object.meta_mut().insert("generation".to_owned(), generation.into());
    }
    kind.strategy.finalize_strategy().mark_terminating(object);
}

/// Shortens a terminating object's grace period to `grace` seconds from the original delete request. Returns whether it
/// changed.
pub(crate) fn shorten_grace(object: &mut Value, grace: i64) -> bool {
    let Some(before) = grace_period(object) else { return false };
    if grace >= before {
        return false;
    }
    let new_deadline = time::parse(object.meta_str("deletionTimestamp")).map(|deadline| {
        let earlier = bounded_grace_seconds(before) - bounded_grace_seconds(grace);
        deadline.checked_sub(jiff::SignedDuration::from_secs(earlier)).unwrap_or(deadline)
    });
    if let Some(deadline) = new_deadline {
        set_deletion(object, deadline, grace);
    }
    true
}

fn set_deletion(object: &mut Value, deadline: Timestamp, grace: i64) {
    let meta = object.meta_mut();
    meta.insert("deletionTimestamp".to_owned(), time::format_seconds(deadline).into());
    meta.insert("deletionGracePeriodSeconds".to_owned(), grace.into());
}

/// `metadata.deletionGracePeriodSeconds`.
pub(crate) fn grace_period(object: &Value) -> Option<i64> {
    object["metadata"]["deletionGracePeriodSeconds"].as_i64()
}

/// Returns whether nothing blocks the removal of a terminating object (upstream: `ShouldDeleteDuringUpdate`).
pub(crate) fn should_delete(kind: &Kind, object: &Value) -> bool {
    object.is_terminating()
        && grace_period(object).unwrap_or_default() == 0
        && finalizers(object).is_empty()
        && !kind.strategy.finalize_strategy().has_spec_finalizers(object)
}

/// `metadata.finalizers`.
pub(crate) fn finalizers(object: &Value) -> Vec<&str> {
    object["metadata"]["finalizers"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

/// Replaces `metadata.finalizers`.
pub(crate) fn set_finalizers(object: &mut Value, finalizers: &[String]) {
    if finalizers.is_empty() {
        object.meta_mut().remove("finalizers");
    } else {
        object.meta_mut().insert("finalizers".to_owned(), json!(finalizers));
    }
}

/// Drops validation errors that `old` already had, so that objects accepted by an older release stay writable,
/// especially for removing finalizers (like KEP-4008 for custom resources).
pub(crate) fn ratchet_errors(kind: &Kind, mut errors: Vec<FieldError>, old: &Value) -> Vec<FieldError> {
    // A truncated list could hide a new error behind known ones.
    if (1..registry::MAX_ERRORS).contains(&errors.len()) {
        let mut known = registry::validate_object_meta(kind, old);
        known.extend(kind.strategy.validate(old));
        known.extend(kind.strategy.validate_status(old, old));
        errors.retain(|error| !known.contains(error));
    }
    errors
}

/// 422 when there are errors.
pub(crate) fn reject_invalid(kind: &Kind, object: &Value, errors: &[FieldError]) -> Result<(), Status> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(&kind.group_kind(), object.name(), errors))
}

fn copy(new: &mut Value, old: &Value, field: &str) {
    match old.get(field) {
        Some(value) => new[field] = value.clone(),
        None => remove(new, field),
    }
}

fn remove(object: &mut Value, field: &str) {
    if let Some(map) = object.as_object_mut() {
        map.remove(field);
    }
}

/// Fails with 409 if the UID or resourceVersion precondition does not match.
pub(crate) fn check_delete_preconditions(
    target: &Target,
    object: &Value,
    options: &DeleteOptions,
) -> Result<(), Status> {
    let conflict = |field: &str, expected: &str, actual: &str| {
        let cause = if field == "UID" { "deleted and then recreated" } else { "modified" };
        let reason = format!(
            "the {field} in the precondition ({expected}) does not match the {field} in record ({actual}). \
             The object might have been {cause}"
        );
        Err(Status::conflict(&target.kind.resource(), &target.name, &reason))
    };
    match (&options.uid, &options.resource_version) {
        (Some(uid), _) if uid != object.uid() => conflict("UID", uid, object.uid()),
        (_, Some(version)) if version != object.resource_version() => {
            conflict("ResourceVersion", version, object.resource_version())
        }
        _ => Ok(()),
    }
}

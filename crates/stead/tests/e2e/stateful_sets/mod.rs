//! Tests StatefulSets with real containers, observed through watches and driven by kubectl if installed, or else by
//! typed clients. No test sleeps: to check that something does *not* happen, it reads from the status what the
//! controller has observed.

#![expect(clippy::needless_pass_by_value, reason = "json! literals read best as they are")]

mod api;
mod cli_commands;
mod order;
mod ordinals;
mod ownership;
mod storage;
mod stuck_rollouts;
mod updates;
mod writes;

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetStatus};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::harness::{IDLE_SCRIPT, Objects, TestNamespace, condition, is_ready};

/// A container that is Ready as soon as it runs.
fn plain_container() -> Value {
    json!({"name": "main", "image": "busybox", "command": ["sh", "-c", IDLE_SCRIPT]})
}

/// Returns a container that is Ready only while a file exists, which the test creates ([`mark_ready`]) and removes
/// ([`mark_unready`]).
fn gated_container() -> Value {
    json!({"name": "main", "image": "busybox", "command": ["sh", "-c", IDLE_SCRIPT],
        "readinessProbe": {"exec": {"command": ["test", "-f", "/ok"]}, "periodSeconds": 1, "failureThreshold": 1}})
}

/// Like [`gated_container`], but the container creates the file itself at startup.
fn probed_container() -> Value {
    let mut container = gated_container();
    container["command"][2] = format!("touch /ok; {IDLE_SCRIPT}").into();
    container
}

fn mark_ready(fixture: &TestNamespace, pod: &str) {
    fixture.run(&format!("exec {pod} -- touch /ok"));
}

fn mark_unready(fixture: &TestNamespace, pod: &str) {
    fixture.run(&format!("exec {pod} -- rm /ok"));
}

/// Returns a StatefulSet that runs `replicas` replicas of `container`.
fn stateful_set(name: &str, replicas: u32, container: Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name},
        "spec": {"serviceName": name, "replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}},
                "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}}}})
}

/// Adds a volume claim template, mounted at `/data`.
fn with_claims(mut set: Value) -> Value {
    set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}]);
    set["spec"]["template"]["spec"]["containers"][0]["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/data"}]);
    set
}

/// Sets the fields of `extra_spec` in the StatefulSet's spec.
fn with_spec(mut set: Value, extra_spec: Value) -> Value {
    let Value::Object(fields) = extra_spec else { panic!("fields of the spec") };
    for (field, value) in fields {
        set["spec"][field] = value;
    }
    set
}

/// Returns a patch of the StatefulSet's spec.
fn spec_patch(fields: Value) -> Value {
    json!({"spec": fields})
}

/// Returns a patch that creates a new revision.
fn version_patch(version: &str) -> Value {
    spec_patch(json!({"template": {"metadata": {"annotations": {"version": version}}}}))
}

/// The version of a pod's template; empty when it has none.
fn version_of(pod: &Pod) -> &str {
    let annotations = pod.metadata.annotations.as_ref();
    annotations.and_then(|all| all.get("version")).map_or("", String::as_str)
}

fn versions(pods: &Objects<Pod>) -> BTreeMap<&str, &str> {
    pods.iter().map(|(name, pod)| (name.as_str(), version_of(pod))).collect()
}

fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

fn is_running(pod: &Pod) -> bool {
    phase(pod) == "Running" && pod.metadata.deletion_timestamp.is_none()
}

fn names(pods: &Objects<Pod>) -> Vec<&str> {
    pods.keys().map(String::as_str).collect()
}

fn status(set: &StatefulSet) -> StatefulSetStatus {
    set.status.clone().unwrap_or_default()
}

/// Returns whether the controller has observed the current generation.
fn is_observed(set: &StatefulSet) -> bool {
    status(set).observed_generation == set.metadata.generation
}

/// Returns whether all desired replicas exist and are updated and available.
fn is_complete(set: &StatefulSet) -> bool {
    let desired = set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
    let status = status(set);
    is_observed(set)
        && status.replicas == desired
        && status.available_replicas.unwrap_or(0) == desired
        && status.updated_replicas.unwrap_or(0) == desired
        && status.current_revision == status.update_revision
}

/// Waits until the StatefulSet's rollout is complete.
fn wait_complete(fixture: &TestNamespace, name: &str) -> StatefulSet {
    fixture.watch_object_until(name, "the set is complete", is_complete)
}

/// Waits until the controller has observed the current generation.
fn wait_observed(fixture: &TestNamespace, name: &str) -> StatefulSet {
    fixture.watch_object_until(name, "the set has seen its spec", is_observed)
}

/// Waits until a pod is Ready.
fn wait_ready(fixture: &TestNamespace, pod: &str) -> Pod {
    fixture.watch_object_until(pod, "the pod is Ready", is_ready)
}

/// Waits until a pod runs, Ready or not.
fn wait_running(fixture: &TestNamespace, pod: &str) -> Pod {
    fixture.watch_object_until(pod, "the pod runs", is_running)
}

/// Waits until exactly these pods exist and all are Ready.
fn wait_exactly_ready(fixture: &TestNamespace, pods: &[&str]) -> Objects<Pod> {
    fixture.watch_until(&format!("{pods:?} are there and Ready"), |all: &Objects<Pod>| {
        names(all) == pods && all.values().all(is_ready)
    })
}

/// Returns the current pods.
fn pods(fixture: &TestNamespace) -> Objects<Pod> {
    fixture.watch_until("a look at the pods", |_| true)
}

/// Returns the status and reason of a StatefulSet condition.
fn condition_status(set: &StatefulSet, kind: &str) -> Option<(String, String)> {
    let entry = status(set).conditions?.into_iter().find(|c| c.type_ == kind)?;
    Some((entry.status, entry.reason.unwrap_or_default()))
}

/// Returns whether a StatefulSet condition is `True` with the given reason.
fn has_true_condition(set: &StatefulSet, kind: &str, reason: &str) -> bool {
    condition_status(set, kind) == Some(("True".to_owned(), reason.to_owned()))
}

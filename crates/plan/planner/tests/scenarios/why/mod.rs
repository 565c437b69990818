//! Tests that `stead why` reports the cause of every waiting state and, if known, the fix.

pub(crate) mod alerts;
mod budgets;
mod claims;
mod containers;
mod daemon_sets;
mod deployments;
mod docs;
mod exits;
mod images;
mod nodes;
mod policies;
mod probes;
mod references;
mod services;
mod sets;
mod status;
mod stored;
mod survey;
mod termination;

use explain::explain;
use k8s_openapi::api::core::v1::Event;
use serde_json::{Value, json};

use crate::script;
use crate::sim::Sim;

/// Creates a cluster with the headless Service `web` and runs a script for the StatefulSet `web`.
fn sim_after(script: &str) -> Sim {
    let mut sim = with_service();
    run_steps(&mut sim, script);
    sim
}

pub(crate) fn with_service() -> Sim {
    let mut sim = Sim::new();
    sim.create_object(
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "default"},
        "spec": {"clusterIP": "None", "selector": {"app": "web"}, "ports": [{"port": 80}]}}),
    );
    sim.settle();
    sim
}

fn run_steps(sim: &mut Sim, script: &str) {
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        script::run_line(sim, line);
        sim.settle();
    }
}

pub(crate) fn why(sim: &Sim, target: &str) -> String {
    why_with(sim, target, json!([]))
}

fn why_with(sim: &Sim, target: &str, events: Value) -> String {
    let (kind, name) = target.split_once('/').expect("KIND/NAME");
    // The world caches only metadata for these kinds.
    let kind_in_full = match kind {
        "ingress" => "Ingress",
        "podtemplate" => "PodTemplate",
        other => other,
    };
    let object = sim.get(kind_in_full, "default", name).cloned().unwrap_or_default();
    alerts::assert_stuck_objects_alert(sim);
    explain(&sim.world, &parse_events(events), &object, kind, "default", name, sim.now).to_string()
}

fn parse_events(events: Value) -> Vec<Event> {
    serde_json::from_value(events).expect("events")
}

/// Builds a Warning event for `KIND/NAME` at this second of the scenario.
fn warning(target: &str, second: i64, reason: &str, message: &str) -> Value {
    let (kind, name) = target.split_once('/').expect("KIND/NAME, or KIND/NAME of CONTAINER");
    let (name, container) =
        name.split_once(" of ").map_or((name, None), |(name, container_name)| (name, Some(container_name)));
    let field = container.map(|container| format!("spec.containers{{{container}}}"));
    json!({"metadata": {},
        "involvedObject": {"kind": kind, "namespace": "default", "name": name, "fieldPath": field},
        "type": "Warning", "reason": reason, "message": message, "lastTimestamp": timestamp_at(second)})
}

/// Returns the API timestamp for this second of the scenario.
fn timestamp_at(second: i64) -> String {
    let begin: jiff::Timestamp = "2026-01-01T00:00:00Z".parse().expect("a time");
    (begin + jiff::SignedDuration::from_secs(second)).to_string()
}

/// Sets the status of the pod's container.
fn set_container_status(sim: &mut Sim, pod: &str, status: &Value) {
    let mut container_status =
        json!({"name": "web", "image": "web:1", "imageID": "", "ready": false, "restartCount": 0});
    for (field, value) in status.as_object().into_iter().flatten() {
        container_status[field] = value.clone();
    }
    sim.pod_status(
        pod,
        &json!({"phase": "Running", "podIP": "10.42.0.7", "containerStatuses": [container_status],
        "conditions": [{"type": "Ready", "status": "False"}]}),
    );
    sim.settle();
}

/// Returns the status of a container that has been running since second 0.
fn running() -> Value {
    json!({"started": true, "state": {"running": {"startedAt": timestamp_at(0)}}})
}

/// Creates the StatefulSet `web` and changes its pod spec before any pod is created.
fn set_with(options: &str, change: impl FnOnce(&mut Value)) -> Sim {
    let mut sim = with_service();
    script::run_line(&mut sim, options);
    sim.edit("StatefulSet", "web", |set| change(&mut set["spec"]["template"]["spec"]));
    sim.settle();
    sim
}

//! Random manifests and patches for the simulated user.

use serde_json::{Value, json};

use crate::rng::SimRng;

/// Images that run.
const WORKING_IMAGES: &[&str] = &["app:1", "app:2", "app:3"];
/// Images that cannot be pulled or that crash immediately.
const BROKEN_IMAGES: &[&str] = &["missing:1", "crashing:1"];

/// The user's behaviour in one run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UserBehavior {
    /// Whether the user deletes PVCs and uses Delete retention policies.
    pub(crate) deletes_claims: bool,
    /// Uses images that do not run.
    pub(crate) uses_broken_images: bool,
    /// Whether the user force-deletes pods and sets zero grace periods.
    pub(crate) force_deletes: bool,
}

impl UserBehavior {
    /// Picks a random behaviour. Force deletion is safe only with a single node, which sees all processes.
    pub(crate) fn random(rng: &SimRng, nodes: u64) -> Self {
        Self {
            deletes_claims: rng.with_probability(500),
            uses_broken_images: rng.with_probability(500),
            force_deletes: nodes == 1 && rng.with_probability(300),
        }
    }
}

/// Returns a random StatefulSet.
pub(crate) fn stateful_set(rng: &SimRng, behavior: UserBehavior, name: &str) -> Value {
    let policy = if rng.with_probability(600) { "OrderedReady" } else { "Parallel" };
    let mut set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {
            "replicas": rng.between(0, 4),
            "serviceName": name,
            "podManagementPolicy": policy,
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {
                    "terminationGracePeriodSeconds": rng.between(u64::from(!behavior.force_deletes), 20),
                    "containers": containers(rng, good_image(rng)),
                },
            },
            "updateStrategy": strategy(rng),
            "minReadySeconds": if rng.with_probability(300) { rng.between(1, 15) } else { 0 },
        },
    });
    if rng.with_probability(600) {
        set["spec"]["volumeClaimTemplates"] = json!([{
            "metadata": {"name": "data"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        }]);
        set["spec"]["persistentVolumeClaimRetentionPolicy"] = retention(rng, behavior);
    }
    set
}

/// Returns the StatefulSet's headless Service.
pub(crate) fn service(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "default"},
        "spec": {"clusterIP": "None", "selector": {"app": name}, "ports": [{"port": 80}]},
    })
}

/// Returns a PodDisruptionBudget for the StatefulSet's pods.
pub(crate) fn budget(rng: &SimRng, name: &str) -> Value {
    json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"selector": {"matchLabels": {"app": name}}, "maxUnavailable": rng.between(0, 2)},
    })
}

fn good_image(rng: &SimRng) -> &'static str {
    rng.pick(WORKING_IMAGES).copied().unwrap_or("app:1")
}

fn containers(rng: &SimRng, image: &str) -> Value {
    let mut container = json!({"name": "app", "image": image});
    if rng.with_probability(500) {
        container["readinessProbe"] = json!({"tcpSocket": {"port": 80}});
    }
    json!([container])
}

fn strategy(rng: &SimRng) -> Value {
    if rng.with_probability(150) {
        // In a merge patch, null removes the field.
        return json!({"type": "OnDelete", "rollingUpdate": null});
    }
    let partition = if rng.with_probability(300) { rng.between(0, 4) } else { 0 };
    let max_unavailable = if rng.with_probability(300) { rng.between(1, 3) } else { 1 };
    json!({"type": "RollingUpdate",
        "rollingUpdate": {"partition": partition, "maxUnavailable": max_unavailable}})
}

fn retention(rng: &SimRng, behavior: UserBehavior) -> Value {
    let policy = || if behavior.deletes_claims && rng.with_probability(500) { "Delete" } else { "Retain" };
    json!({"whenDeleted": policy(), "whenScaled": policy()})
}

/// Returns a random merge patch for a StatefulSet, and whether it sets a broken image.
pub(crate) fn random_patch(rng: &SimRng, behavior: UserBehavior) -> (Value, bool) {
    let patch = match rng.between(0, 8) {
        0..=1 => json!({"spec": {"replicas": rng.between(0, 5)}}),
        2..=3 => {
            let is_broken = behavior.uses_broken_images && rng.with_probability(400);
            let image = if is_broken {
                rng.pick(BROKEN_IMAGES).copied().unwrap_or("missing:1")
            } else {
                good_image(rng)
            };
            return (template(rng, image), is_broken);
        }
        4 => json!({"spec": {"updateStrategy": strategy(rng)}}),
        5 => json!({"spec": {"persistentVolumeClaimRetentionPolicy": retention(rng, behavior)}}),
        6 => json!({"spec": {"ordinals": {"start": rng.between(0, 2)}}}),
        7 => {
            let reserved =
                if rng.with_probability(500) { json!(rng.between(0, 3).to_string()) } else { Value::Null };
            json!({"metadata": {"annotations": {"stead.dev/reserve-ordinals": reserved}}})
        }
        _ => {
            let paused = if rng.with_probability(500) { json!("true") } else { Value::Null };
            json!({"metadata": {"annotations": {"stead.dev/paused": paused}}})
        }
    };
    (patch, false)
}

fn template(rng: &SimRng, image: &str) -> Value {
    json!({"spec": {"template": {"spec": {"containers": containers(rng, image)}}}})
}

/// Returns a merge patch that lets a StatefulSet converge from any state.
pub(crate) fn repair(rng: &SimRng) -> Value {
    let mut patch = template(rng, good_image(rng));
    patch["spec"]["updateStrategy"] =
        json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 0, "maxUnavailable": 1}});
    patch["metadata"] = json!({"annotations": {"stead.dev/paused": null}});
    patch
}

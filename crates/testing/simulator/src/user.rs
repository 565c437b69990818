//! A simulated user that creates, updates, deletes and recreates StatefulSets, and deletes and evicts pods.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use http::Method;
use informers::{collection_path, send_json};
use kube::Client;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::manifests::{self, UserBehavior};
use crate::process::Process;
use crate::run::RunLength;
use crate::sim::Sim;

/// The names of the StatefulSets.
const NAMES: &[&str] = &["web", "db"];

/// The simulated user.
pub(crate) struct User {
    sim: Arc<Sim>,
    client: Client,
    behavior: UserBehavior,
    steps: u64,
    /// The StatefulSets that may have a broken image.
    broken_sets: BTreeSet<&'static str>,
}

impl User {
    pub(crate) fn new(sim: &Arc<Sim>, extent: RunLength, nodes: u64) -> Self {
        let process = Arc::new(Process::reliable("user"));
        let behavior = UserBehavior::random(&sim.rng, nodes);
        let (min, max) = extent.steps();
        let steps = sim.rng.between(min, max);
        Self {
            sim: Arc::clone(sim),
            client: sim.admin(&process),
            behavior,
            steps,
            broken_sets: BTreeSet::new(),
        }
    }

    /// Performs random operations until all steps are done or the run fails.
    pub(crate) async fn run(&mut self) {
        for name in NAMES {
            self.post("v1", "Service", &manifests::service(name)).await;
        }
        for _ in 0..self.steps {
            if self.sim.has_failed() {
                return;
            }
            self.step().await;
            sleep(self.think_time()).await;
        }
    }

    /// Repairs broken StatefulSets so that the cluster can converge.
    pub(crate) async fn repair(&mut self) {
        for name in std::mem::take(&mut self.broken_sets) {
            self.patch(name, &manifests::repair(&self.sim.rng)).await;
        }
        // Orphaned pods may also have a broken image, and no controller replaces them.
        for pod in self.list("Pod").await.iter().filter(|pod| pod.owner_references().is_empty()) {
            self.send(Method::DELETE, &pod_path(pod.name()), &delete_options(pod)).await;
        }
    }

    fn think_time(&self) -> Duration {
        match self.sim.rng.between(0, 3) {
            0 => self.sim.rng.millis(0, 50),
            1 => self.sim.rng.millis(0, 2_000),
            2 => self.sim.rng.millis(0, 20_000),
            _ => self.sim.rng.millis(0, 180_000),
        }
    }

    async fn step(&mut self) {
        let rng = self.sim.rng.clone();
        let name = rng.pick(NAMES).copied().unwrap_or("web");
        if !self.exists(name).await {
            self.post("apps/v1", "StatefulSet", &manifests::stateful_set(&rng, self.behavior, name)).await;
            return;
        }
        match rng.between(0, 19) {
            0 => self.delete_set(name).await,
            1..=3 => self.delete_pod().await,
            4 => self.evict().await,
            5 => self.delete_claim().await,
            6 => self.scale(name).await,
            7 => {
                self.post("policy/v1", "PodDisruptionBudget", &manifests::budget(&rng, name)).await;
            }
            _ => {
                let (change, breaks) = manifests::random_patch(&rng, self.behavior);
                if breaks {
                    self.broken_sets.insert(name);
                }
                self.patch(name, &change).await;
            }
        }
    }

    async fn delete_set(&self, name: &str) {
        let policy =
            self.sim.rng.pick(&["Background", "Foreground", "Orphan"]).copied().unwrap_or("Background");
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": policy});
        self.send(Method::DELETE, &set_path(name), &options).await;
    }

    async fn delete_pod(&self) {
        let Some(pod) = self.pick_random("Pod").await else { return };
        let mut options = delete_options(&pod);
        if self.behavior.force_deletes && self.sim.rng.with_probability(300) {
            self.sim.checker().force_deleted.insert(pod.uid().to_owned());
            options["gracePeriodSeconds"] = 0.into();
        } else if self.sim.rng.with_probability(300) {
            options["gracePeriodSeconds"] = self.sim.rng.between(1, 30).into();
        }
        self.send(Method::DELETE, &pod_path(pod.name()), &options).await;
    }

    async fn evict(&self) {
        let Some(pod) = self.pick_random("Pod").await else { return };
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": {"name": pod.name(), "namespace": "default"}});
        let path = format!("{}/eviction", pod_path(pod.name()));
        self.send(Method::POST, &path, &eviction).await;
    }

    async fn delete_claim(&self) {
        if !self.behavior.deletes_claims {
            return;
        }
        let Some(claim) = self.pick_random("PersistentVolumeClaim").await else { return };
        self.sim.checker().user_deleted_claims.insert(claim.uid().to_owned());
        let path = format!("/api/v1/namespaces/default/persistentvolumeclaims/{}", claim.name());
        self.send(Method::DELETE, &path, &delete_options(&claim)).await;
    }

    async fn scale(&self, name: &str) {
        let replicas = self.sim.rng.between(0, 5);
        let path = format!("{}/scale", set_path(name));
        self.send(Method::PATCH, &path, &json!({"spec": {"replicas": replicas}})).await;
    }

    async fn patch(&self, name: &str, change: &Value) {
        self.send(Method::PATCH, &set_path(name), change).await;
    }

    async fn post(&self, api_version: &str, kind: &str, object: &Value) {
        let path = collection_path(api_version, kind, "default").unwrap_or_default();
        self.send(Method::POST, &path, object).await;
    }

    async fn exists(&self, name: &str) -> bool {
        send_json(&self.client, Method::GET, &set_path(name), &Value::Null).await.is_ok()
    }

    /// Returns a random object of the kind.
    async fn pick_random(&self, kind: &str) -> Option<Value> {
        let items = self.list(kind).await;
        self.sim.rng.pick(&items).cloned()
    }

    async fn list(&self, kind: &str) -> Vec<Value> {
        let path = collection_path("v1", kind, "default").unwrap_or_default();
        let list = send_json(&self.client, Method::GET, &path, &Value::Null).await.unwrap_or_default();
        list["items"].as_array().cloned().unwrap_or_default()
    }

    /// Sends a request. Any error other than 404, 409 or 429 fails the run.
    async fn send(&self, method: Method, path: &str, body: &Value) {
        self.sim.trace(&format!("the user: {method} {path} {body}"));
        match send_json(&self.client, method, path, body).await {
            Ok(response) => {
                if let Ok(revision) = response.resource_version().parse() {
                    self.sim.checker().record_user_write(revision);
                }
            }
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409 | 429) => {}
            Err(error) => self.sim.fail(format!("the user's request to {path} failed: {error}")),
        }
    }
}

fn pod_path(name: &str) -> String {
    format!("/api/v1/namespaces/default/pods/{name}")
}

/// Returns delete options with a UID precondition, so that the deletion that the checker exempts cannot hit a
/// replacement of the same name.
fn delete_options(object: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": object.uid()}})
}

fn set_path(name: &str) -> String {
    format!("/apis/apps/v1/namespaces/default/statefulsets/{name}")
}

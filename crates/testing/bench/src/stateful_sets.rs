//! Benchmark operations on one StatefulSet in its own namespace: create, rolling update, pod replacement and delete.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, Pod, Service, ServiceAccount};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use kube::{Api, Client, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::workloads::Workload;

/// The timeout for each wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// The time allowed for the kernel to tear down the namespaces and cgroups of deleted pods, so that this does not
/// affect the next measurement. No event signals completion.
const CLEANUP_DELAY: Duration = Duration::from_millis(500);

/// A StatefulSet whose replicas have become ready.
pub(crate) struct StatefulSetRun {
    namespace: String,
    namespaces: Api<Namespace>,
    sets: Api<StatefulSet>,
    pods: Api<Pod>,
    name: String,
    replicas: i32,
    grace: u32,
    /// The time from the create request until the status reported all replicas ready.
    pub(crate) ready_after: Duration,
}

impl StatefulSetRun {
    /// Creates the StatefulSet (in a new namespace, unless it is `default`) and waits until all replicas are Ready.
    pub(crate) async fn create(client: &Client, namespace: &str, workload: &Workload) -> Result<Self> {
        let namespaces: Api<Namespace> = Api::all(client.clone());
        if namespace != "default" {
            let object = serde_json::from_value(json!({"metadata": {"name": namespace}}))?;
            namespaces.create(&PostParams::default(), &object).await?;
            // Kubernetes rejects pods until a controller has created their ServiceAccount.
            let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), namespace);
            let list = accounts.list(&ListParams::default()).await?;
            if list.items.is_empty() {
                let version = list.metadata.resource_version.unwrap_or_default();
                watch_until(&accounts, version, "a ServiceAccount", |event| {
                    matches!(event, WatchEvent::Added(_))
                })
                .await?;
            }
        }
        if let Some(service) = &workload.service {
            let services: Api<Service> = Api::namespaced(client.clone(), namespace);
            services.create(&PostParams::default(), service).await?;
        }
        let mut run = Self {
            namespace: namespace.to_owned(),
            namespaces,
            sets: Api::namespaced(client.clone(), namespace),
            pods: Api::namespaced(client.clone(), namespace),
            name: workload.set.name_any(),
            replicas: workload.replicas(),
            grace: workload.grace(),
            ready_after: Duration::ZERO,
        };
        let start = Instant::now();
        run.sets.create(&PostParams::default(), &workload.set).await?;
        run.wait("all Ready", |set| {
            set.status.as_ref().is_some_and(|status| status.ready_replicas == Some(run.replicas))
        })
        .await?;
        run.ready_after = start.elapsed();
        Ok(run)
    }

    /// Changes the pod template and returns the time until all replicas are updated and ready.
    pub(crate) async fn rolling_update(&self) -> Result<Duration> {
        let start = Instant::now();
        self.patch(&json!({"spec": {"template": {"metadata": {"annotations": {"roll": "1"}}}}})).await?;
        self.wait("rolled", |set| {
            set.status.as_ref().is_some_and(|status| {
                status.observed_generation == set.metadata.generation
                    && status.updated_replicas == Some(self.replicas)
                    && status.ready_replicas == Some(self.replicas)
                    && status.current_revision == status.update_revision
            })
        })
        .await?;
        Ok(start.elapsed())
    }

    /// Returns the time until the status reports no replicas.
    pub(crate) async fn scale_to_zero(&self) -> Result<Duration> {
        let start = Instant::now();
        self.patch(&json!({"spec": {"replicas": 0}})).await?;
        self.wait("no replicas", |set| {
            set.status.as_ref().is_some_and(|status| {
                status.observed_generation == set.metadata.generation && status.replicas == 0
            })
        })
        .await?;
        Ok(start.elapsed())
    }

    /// Deletes the second pod and returns the time until its replacement is Ready.
    pub(crate) async fn replace_pod(&self) -> Result<Duration> {
        let victim = format!("{}-1", self.name);
        let uid = self.pods.get(&victim).await?.uid();
        let list = self.pods.list(&ListParams::default()).await?;
        let resource_version = list.metadata.resource_version.unwrap_or_default();
        let start = Instant::now();
        self.pods.delete(&victim, &DeleteParams::default()).await?;
        let is_replacement = |pod: &Pod| pod.name_any() == victim && pod.uid() != uid && is_ready(pod);
        watch_until(&self.pods, resource_version, "a replacement pod", |event| match event {
            WatchEvent::Added(pod) | WatchEvent::Modified(pod) => is_replacement(pod),
            _ => false,
        })
        .await?;
        let elapsed = start.elapsed();
        self.wait("all Ready again", |set| {
            set.status.as_ref().is_some_and(|status| status.ready_replicas == Some(self.replicas))
        })
        .await?;
        Ok(elapsed)
    }

    /// Deletes the StatefulSet, its pods (with a minimal grace period) and its namespace. Waits until the pods are
    /// gone, so that they do not affect the next measurement.
    pub(crate) async fn remove(self) -> Result<()> {
        self.sets.delete(&self.name, &DeleteParams::default()).await?;
        // Avoid 0 for pods that have a grace period: a force delete only removes them from the API.
        let delete_params =
            DeleteParams { grace_period_seconds: Some(self.grace.min(1)), ..DeleteParams::default() };
        let list = self.pods.list(&ListParams::default()).await?;
        for pod in &list.items {
            match self.pods.delete(&pod.name_any(), &delete_params).await {
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                other => drop(other?),
            }
        }
        let mut remaining: Vec<String> = list.items.iter().map(ResourceExt::name_any).collect();
        if !remaining.is_empty() {
            let resource_version = list.metadata.resource_version.unwrap_or_default();
            watch_until(&self.pods, resource_version, "all pods to be deleted", |event| {
                if let WatchEvent::Deleted(pod) = event {
                    remaining.retain(|name| *name != pod.name_any());
                }
                remaining.is_empty()
            })
            .await?;
        }
        if self.namespace != "default" {
            self.namespaces.delete(&self.namespace, &DeleteParams::default()).await?;
        }
        tokio::time::sleep(CLEANUP_DELAY).await;
        Ok(())
    }

    async fn patch(&self, patch: &serde_json::Value) -> Result<()> {
        self.sets.patch(&self.name, &PatchParams::default(), &Patch::Merge(patch)).await?;
        Ok(())
    }

    async fn wait(&self, description: &str, done: impl Fn(&StatefulSet) -> bool) -> Result<()> {
        let list = self.sets.list(&ListParams::default()).await?;
        if list.items.iter().any(&done) {
            return Ok(());
        }
        let resource_version = list.metadata.resource_version.unwrap_or_default();
        watch_until(&self.sets, resource_version, description, |event| match event {
            WatchEvent::Added(set) | WatchEvent::Modified(set) => done(set),
            _ => false,
        })
        .await
        .with_context(|| format!("StatefulSet {}/{}", self.namespace, self.name))
    }
}

/// Whether the pod's condition Ready is true.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

async fn watch_until<K>(
    api: &Api<K>,
    resource_version: String,
    description: &str,
    mut done: impl FnMut(&WatchEvent<K>) -> bool,
) -> Result<()>
where
    K: Clone + std::fmt::Debug + DeserializeOwned,
{
    let watching = async {
        let mut events = api.watch(&WatchParams::default().timeout(290), &resource_version).await?.boxed();
        while let Some(event) = events.try_next().await? {
            if let WatchEvent::Error(error) = &event {
                bail!("the watch ended: {error:?}");
            }
            if done(&event) {
                return Ok(());
            }
        }
        bail!("the watch ended")
    };
    tokio::time::timeout(WAIT_TIMEOUT, watching)
        .await
        .with_context(|| format!("waited {} s for {description}", WAIT_TIMEOUT.as_secs()))?
        .with_context(|| format!("waiting for {description}"))
}

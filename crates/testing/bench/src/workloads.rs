//! The StatefulSets used in the benchmarks.

use anyhow::{Context, Result};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};

/// The introductory example manifest.
const WEB: &str = include_str!("../../../../examples/web/web.yaml");

/// A StatefulSet and its optional Service.
pub(crate) struct Workload {
    /// Its governing service, if it comes with one.
    pub(crate) service: Option<Service>,
    /// The StatefulSet.
    pub(crate) set: StatefulSet,
}

impl Workload {
    /// Returns a minimal workload: one HTTP container without probes, volumes or a grace period (as PID 1, the server
    /// ignores SIGTERM and would use all of it).
    pub(crate) fn minimal(replicas: i32, parallel: bool) -> Self {
        let set = json!({
            "metadata": {"name": "b"},
            "spec": {
                "serviceName": "b",
                "replicas": replicas,
                "podManagementPolicy": if parallel { "Parallel" } else { "OrderedReady" },
                "selector": {"matchLabels": {"app": "b"}},
                "template": {"metadata": {"labels": {"app": "b"}}, "spec": {
                    "terminationGracePeriodSeconds": 0,
                    "containers": [{
                        "name": "c",
                        "image": "docker.io/library/busybox:latest",
                        "imagePullPolicy": "IfNotPresent",
                        "command": ["sh", "-c", "exec httpd -f -p 80 -h /"],
                    }],
                }},
            },
        });
        Self { service: None, set: typed(set) }
    }

    /// Restricts the pods to nodes with this label.
    pub(crate) fn on_nodes(self, (label, value): (&str, &str)) -> Self {
        let mut set = serde_json::to_value(self.set).unwrap_or_default();
        set["spec"]["template"]["spec"]["nodeSelector"] = json!({label: value});
        Self { set: typed(set), ..self }
    }

    /// Replaces the server with a shell script.
    pub(crate) fn with_script(self, script: &str) -> Self {
        let mut set = serde_json::to_value(self.set).unwrap_or_default();
        set["spec"]["template"]["spec"]["containers"][0]["command"] = json!(["sh", "-c", script]);
        Self { set: typed(set), ..self }
    }

    /// Adds a TCP readiness probe with the default period.
    pub(crate) fn with_probe(self) -> Self {
        let mut set = serde_json::to_value(self.set).unwrap_or_default();
        set["spec"]["template"]["spec"]["containers"][0]["readinessProbe"] =
            json!({"tcpSocket": {"port": 80}});
        Self { set: typed(set), ..self }
    }

    /// Adds a small PVC per replica.
    pub(crate) fn with_volumes(self) -> Self {
        self.with_volumes_of("64Mi", None)
    }

    /// Adds a PVC of the given size and StorageClass per replica.
    pub(crate) fn with_volumes_of(self, size: &str, class: Option<&str>) -> Self {
        let mut set = serde_json::to_value(self.set).unwrap_or_default();
        set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": size}}, "storageClassName": class,
        }}]);
        set["spec"]["template"]["spec"]["containers"][0]["volumeMounts"] =
            json!([{"name": "data", "mountPath": "/data"}]);
        Self { set: typed(set), ..self }
    }

    /// Returns the unmodified workload of examples/web/web.yaml.
    pub(crate) fn web() -> Result<Self> {
        let documents = apimachinery::yaml::parse(WEB).context("examples/web/web.yaml")?;
        let find = |kind: &str| {
            let found = documents.iter().find(|d| d["kind"] == kind).cloned();
            found.with_context(|| format!("examples/web/web.yaml has no {kind}"))
        };
        Ok(Self {
            service: Some(serde_json::from_value(find("Service")?)?),
            set: serde_json::from_value(find("StatefulSet")?)?,
        })
    }

    /// Returns the desired number of replicas.
    pub(crate) fn replicas(&self) -> i32 {
        self.set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1)
    }

    /// The grace period of its pods, in seconds.
    pub(crate) fn grace(&self) -> u32 {
        let pod = self.set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
        let grace = pod.and_then(|pod| pod.termination_grace_period_seconds).unwrap_or(30);
        u32::try_from(grace).unwrap_or_default()
    }
}

/// Parses a StatefulSet literal. Panics if it is invalid, which the first run reveals.
fn typed(set: Value) -> StatefulSet {
    serde_json::from_value(set).unwrap_or_else(|error| panic!("not a StatefulSet: {error}"))
}

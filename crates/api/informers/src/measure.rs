//! Reads and writes an autoscaler target's scale, and fetches its pods' metrics.

use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use plan_core::autoscaling::SCALE_VERB;
use plan_core::autoscaling::responses::MetricsResponse;
use plan_core::definitions::DefinitionSpec;
use plan_core::{Key, ObjectRef};
use registry::Kind;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::execute::{ExecuteError, Executor};
use crate::paths::{Part, collection_path};

/// The pod metrics kind of metrics.k8s.io.
const POD_METRICS: (&str, &str) = ("metrics.k8s.io/v1beta1", "PodMetrics");

impl Executor {
    /// Fetches a target's scale and its pods' metrics, and stores them in the informers.
    pub(crate) async fn measure(&self, hpa_key: &Key, target: &ObjectRef) {
        let mut scale = self.scale_of(target).await;
        let (mut usage, mut custom_metrics) = (Ok(Value::Null), Vec::new());
        if let Ok(found) = &scale {
            let pods = found["status"]["selector"].as_str().unwrap_or_default();
            usage = self.usage(target, pods).await;
            custom_metrics = self.custom_metrics(hpa_key, target, pods).await;
            // Measuring can take a second, during which the scale may have changed.
            scale = self.scale_of(target).await;
        }
        self.informers.record_measurement(
            hpa_key,
            MetricsResponse { target: target.clone(), scale, usage, custom_metrics },
        );
    }

    async fn scale_of(&self, target: &ObjectRef) -> Result<Value, String> {
        let Some(target) = self.served(target) else {
            let group = target.api_version.split_once('/').map_or("", |(group, _)| group);
            return Err(format!("no matches for kind {:?} in group {group:?}", target.kind));
        };
        let path = self.path(&target, Part::Scale);
        read(self.request("get the scale of", &target, Method::GET, path, &Value::Null).await)
    }

    async fn usage(&self, target: &ObjectRef, selector: &str) -> Result<Value, String> {
        let (version, kind) = POD_METRICS;
        let selector = utf8_percent_encode(selector, NON_ALPHANUMERIC);
        let path = collection_path(version, kind, &target.namespace);
        let path = path.map(|path| format!("{path}?labelSelector={selector}"));
        read(self.request("measure the pods of", target, Method::GET, path, &Value::Null).await)
    }

    /// Sets an object's replica count.
    pub(crate) async fn scale(&self, target: &ObjectRef, replicas: i32) -> Result<(), ExecuteError> {
        let target = self.served(target).unwrap_or_else(|| target.clone());
        let scale = json!({"apiVersion": "autoscaling/v1", "kind": "Scale",
            "metadata": {"name": target.name, "namespace": target.namespace, "uid": target.uid},
            "spec": {"replicas": replicas}});
        // The response is a Scale, so the target's informer picks up the change.
        let path = self.path(&target, Part::Scale);
        self.request(SCALE_VERB, &target, Method::PUT, path, &scale).await.map(drop)
    }

    /// Resolves a reference to a served version, because references can outlive versions. Custom resources are
    /// supported.
    fn served(&self, target: &ObjectRef) -> Option<ObjectRef> {
        let group = target.api_version.split_once('/').map_or("", |(group, _)| group);
        let built_in = registry::served().find(|kind| kind.kind == target.kind && kind.group == group);
        let api_version = built_in.map(Kind::api_version).or_else(|| {
            let world = self.informers.world();
            let mut definitions = world.definitions.iter();
            let names = |spec: &DefinitionSpec| spec.group == group && spec.names.kind == target.kind;
            definitions.find(|known| names(&known.spec))?.served_version()
        })?;
        Some(ObjectRef { api_version, ..target.clone() })
    }
}

pub(crate) fn read(response: Result<Box<RawValue>, ExecuteError>) -> Result<Value, String> {
    let response = response.map_err(|error| error.reason())?;
    serde_json::from_str(response.get()).map_err(|error| error.to_string())
}

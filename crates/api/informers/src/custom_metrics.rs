//! Fetches autoscaler metrics from custom.metrics.k8s.io and external.metrics.k8s.io (upstream:
//! `k8s.io/metrics/pkg/client`).

use http::Method;
use k8s_openapi::api::autoscaling::v2::{MetricIdentifier, MetricSpec, ObjectMetricSource};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use plan_core::autoscaling::responses::is_custom_or_external;
use plan_core::{Key, ObjectRef};
use registry::Kind;
use serde_json::Value;

use crate::execute::Executor;
use crate::measure::read;

const CUSTOM: &str = "/apis/custom.metrics.k8s.io";
const EXTERNAL: &str = "/apis/external.metrics.k8s.io/v1beta1";

impl Executor {
    /// Fetches each custom and external metric of an autoscaler.
    pub(crate) async fn custom_metrics(
        &self,
        hpa_key: &Key,
        target: &ObjectRef,
        pods: &str,
    ) -> Vec<(MetricSpec, Result<Value, String>)> {
        let hpa =
            self.informers.world().horizontal_pod_autoscalers.get(&hpa_key.namespace, &hpa_key.name).cloned();
        let metrics = hpa.iter().flat_map(|hpa| hpa.spec.metrics.iter().flatten());
        let mut results = Vec::new();
        for metric in metrics.filter(|metric| is_custom_or_external(metric)) {
            results.push((metric.clone(), self.fetch_metric(target, pods, metric).await));
        }
        results
    }

    async fn fetch_metric(
        &self,
        target: &ObjectRef,
        pods: &str,
        metric: &MetricSpec,
    ) -> Result<Value, String> {
        let namespace_path = format!("namespaces/{}", target.namespace);
        if let Some(external) = &metric.external {
            let MetricIdentifier { name, selector } = &external.metric;
            let path =
                format!("{EXTERNAL}/{namespace_path}/{name}?labelSelector={}", query(selector.as_ref())?);
            return self.get_metrics(target, path).await.map_err(|cause| match cause.as_str() {
                // Append the request to the message, as upstream's client does.
                "the server could not find the requested resource" => {
                    format!("{cause} (get {name}.external.metrics.k8s.io)")
                }
                _ => cause,
            });
        }
        let group = self.get_metrics(target, CUSTOM.to_owned()).await.unwrap_or_default();
        let version = group["preferredVersion"]["version"].as_str();
        let version = version.ok_or("no custom metrics API (custom.metrics.k8s.io) registered")?;
        let (place, MetricIdentifier { name, selector }) = match (&metric.pods, &metric.object) {
            (Some(source), _) => ("pods/*".to_owned(), &source.metric),
            (_, Some(source)) => (self.object_metric_path(source)?, &source.metric),
            (None, None) => return Err("the metric is not described".to_owned()),
        };
        let selector = query(selector.as_ref())?;
        let mut path =
            format!("{CUSTOM}/{version}/{namespace_path}/{place}/{name}?metricLabelSelector={selector}");
        if metric.pods.is_some() {
            path += &format!("&labelSelector={}", utf8_percent_encode(pods, NON_ALPHANUMERIC));
        }
        self.get_metrics(target, path).await
    }

    async fn get_metrics(&self, target: &ObjectRef, path: String) -> Result<Value, String> {
        read(self.request("get the metrics of", target, Method::GET, Some(path), &Value::Null).await)
    }

    /// Returns the path of an object's metrics, such as `ingresses.networking.k8s.io/front`. Namespaces have a special
    /// path.
    fn object_metric_path(&self, source: &ObjectMetricSource) -> Result<String, String> {
        let described = &source.described_object;
        let api_version = described.api_version.as_deref().unwrap_or_default();
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        if described.kind == "Namespace" && group.is_empty() {
            return Ok("metrics".to_owned());
        }
        let built_in = registry::served().find(|kind| kind.kind == described.kind && kind.group == group);
        let resource = built_in.map(Kind::resource).or_else(|| {
            let world = self.informers.world();
            let mut specs = world.definitions.iter().map(|definition| &definition.spec);
            let spec = specs.find(|spec| spec.group == group && spec.names.kind == described.kind)?;
            Some(format!("{}.{group}", spec.names.plural))
        });
        let resource = resource.ok_or_else(|| {
            let kind =
                if group.is_empty() { described.kind.clone() } else { format!("{}.{group}", described.kind) };
            format!(
                "unable to map kind {kind} to resource: no matches for kind {:?} in group {group:?}",
                described.kind
            )
        })?;
        Ok(format!("{resource}/{}", described.name))
    }
}

/// Formats a label selector for a query string.
fn query(selector: Option<&LabelSelector>) -> Result<String, String> {
    let Some(selector) = selector else { return Ok(String::new()) };
    let selector = serde_json::to_value(selector).map_err(|error| error.to_string())?;
    let selector =
        apimachinery::labels::Selector::from_label_selector(&selector).map_err(|error| error.to_string())?;
    Ok(utf8_percent_encode(&selector.to_string(), NON_ALPHANUMERIC).to_string())
}

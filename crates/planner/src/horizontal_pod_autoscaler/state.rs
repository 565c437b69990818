//! What is known of autoscalers besides their objects: what was measured for each last, and what it recommended and did
//! lately. As upstream's, it lasts until the controller ends: then the present number of pods counts as recommended, so
//! that a restart never scales down too soon.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use apimachinery::quantity::Quantity;
use apimachinery::{duration, time};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec, MetricSpec};
use serde_json::Value;

use super::custom_metrics::{MetricResponse, NOT_FETCHED};
use crate::objects::uid;
use crate::plan::ObjectRef;
use crate::world::{Change, Key, Object, World};

/// No window of a behaviour is longer (`MaxStabilizationWindowSeconds`): what is older says nothing any more.
const MAX_STABILIZATION_WINDOW: SignedDuration = SignedDuration::from_hours(1);

/// The memories of all autoscalers.
#[derive(Clone, Debug, Default)]
pub struct AutoscalerStates(BTreeMap<Key, Arc<AutoscalerState>>);

/// What one autoscaler remembers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AutoscalerState {
    /// The uid of the autoscaler: one that is made anew under its name begins anew.
    pub(super) uid: String,
    pub(super) reading: Option<Arc<MetricsReading>>,
    /// When the reading was judged, by which spec, and whether it was enough to go by.
    pub(super) evaluation: Option<Evaluation>,
    /// What it would have liked, before windows and limits.
    pub(super) recommendations: Vec<(Timestamp, i32)>,
    /// By how many pods it has changed its target.
    pub(super) changes: Vec<(Timestamp, i32)>,
}

/// When an autoscaler has made up its mind.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Evaluation {
    pub(super) at: Timestamp,
    pub(super) spec: HorizontalPodAutoscalerSpec,
    pub(super) lacks_metrics: bool,
}

/// What the API said when it was asked as [`Action::FetchMetrics`](crate::Action::FetchMetrics) says: objects, or why
/// there are none.
#[derive(Clone, Debug)]
pub struct MetricsResponse {
    /// Whose scale it is.
    pub target: ObjectRef,
    /// The target's scale.
    pub scale: Result<Value, String>,
    /// The metrics of its pods.
    pub usage: Result<Value, String>,
    /// What other API servers said of the metrics that only they have.
    pub custom_metrics: Vec<(MetricSpec, Result<Value, String>)>,
}

/// What was measured for an autoscaler.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct MetricsReading {
    pub(super) at: Timestamp,
    pub(super) target: ObjectRef,
    /// Its target's scale, or why there is none.
    pub(super) scale: Result<Scale, String>,
    /// What the target's pods use, or why that is not known.
    pub(super) usage: Result<Vec<PodUsage>, String>,
    /// What other API servers say of the metrics that only they have: one amount for each object.
    pub(super) custom_metrics: Vec<(MetricSpec, Result<Vec<PodUsage>, String>)>,
}

impl MetricsReading {
    /// What was said of a metric of another API server.
    pub(super) fn custom_metric(&self, metric: &MetricSpec) -> MetricResponse<'_> {
        let found = self.custom_metrics.iter().find(|(requested, _)| requested == metric);
        found.map_or(Err(NOT_FETCHED), |(_, response)| response.as_ref().map_err(String::as_str))
    }
}

/// What `/scale` says of a target.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Scale {
    pub(super) uid: String,
    pub(super) replicas: i32,
    /// How many pods there are.
    pub(super) running: i32,
    pub(super) selector: String,
}

/// What metrics.k8s.io says of a pod.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PodUsage {
    pub(super) pod: String,
    /// When the window ended in which it was measured, and how long that was.
    pub(super) at: Timestamp,
    pub(super) window: SignedDuration,
    /// By container and resource, in thousandths.
    pub(super) containers: BTreeMap<String, BTreeMap<String, i64>>,
}

impl AutoscalerStates {
    /// Whether something is remembered under this name.
    pub(super) fn contains(&self, key: &Key) -> bool {
        self.0.contains_key(key)
    }

    /// What this very autoscaler remembers.
    pub(super) fn get(&self, hpa: &HorizontalPodAutoscaler) -> Option<&Arc<AutoscalerState>> {
        let state = self.0.get(&Key::from_meta(&hpa.metadata));
        state.filter(|state| state.uid == uid(&hpa.metadata))
    }

    /// What the others of a namespace remember.
    pub(super) fn in_namespace<'a>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a Key, &'a AutoscalerState)> {
        let all = self.0.range(Key::new(namespace, "")..);
        all.take_while(move |(key, _)| key.namespace == namespace).map(|(key, state)| (key, &**state))
    }

    /// Takes what [`Action::SaveAutoscalerState`](crate::Action::SaveAutoscalerState) says; with nothing, the
    /// autoscaler is forgotten.
    pub fn set(&mut self, key: &Key, state: Option<&Arc<AutoscalerState>>) {
        match state {
            Some(state) => drop(self.0.insert(key.clone(), Arc::clone(state))),
            None => drop(self.0.remove(key)),
        }
    }
}

impl AutoscalerState {
    /// The same, without what nobody asks for any more.
    pub(super) fn pruned(mut self, now: Timestamp) -> Self {
        let is_recent = |(at, _): &(Timestamp, i32)| now.duration_since(*at) <= MAX_STABILIZATION_WINDOW;
        self.recommendations.retain(is_recent);
        self.changes.retain(is_recent);
        self
    }
}

/// Whether the metric is one that only other API servers have.
pub fn is_custom_or_external(metric: &MetricSpec) -> bool {
    matches!(metric.type_.as_str(), "Pods" | "Object" | "External")
}

/// Takes into the world what was measured for an autoscaler, which is news of it.
pub fn record_metrics(
    world: &mut World,
    key: &Key,
    response: MetricsResponse,
    now: Timestamp,
) -> Option<Change> {
    let hpa = world.horizontal_pod_autoscalers.get(&key.namespace, &key.name)?;
    let hpa = Arc::clone(hpa);
    let MetricsResponse { target, scale, usage, custom_metrics } = response;
    let scale = scale.map(|scale| parse_scale(&scale));
    let custom_metrics = custom_metrics
        .into_iter()
        .map(|(metric, result)| (metric, result.map(|list| parse_metric_values(&list))));
    let usage = usage.map(|list| parse_pod_metrics(&list));
    let reading = MetricsReading { at: now, target, scale, usage, custom_metrics: custom_metrics.collect() };
    let previous = world.autoscaling.get(&hpa).map(|state| AutoscalerState::clone(state)).unwrap_or_default();
    let hpa_uid = uid(&hpa.metadata).to_owned();
    let state =
        AutoscalerState { uid: hpa_uid, reading: Some(Arc::new(reading)), evaluation: None, ..previous };
    world.autoscaling.set(&Key::from_meta(&hpa.metadata), Some(&Arc::new(state)));
    let object = Object::HorizontalPodAutoscaler(hpa);
    Some(Change { old: Some(object.clone()), new: Some(object) })
}

fn parse_scale(scale: &Value) -> Scale {
    let count = |section: &str| {
        let replicas = scale[section]["replicas"].as_i64().unwrap_or_default();
        i32::try_from(replicas).unwrap_or(i32::MAX)
    };
    Scale {
        uid: scale.uid().to_owned(),
        replicas: count("spec"),
        running: count("status"),
        selector: scale["status"]["selector"].as_str().unwrap_or_default().to_owned(),
    }
}

fn parse_pod_metrics(list: &Value) -> Vec<PodUsage> {
    let amount = |usage: &Value| Quantity::from_value(usage).ok().map(Quantity::milli_value);
    let container = |container: &Value| {
        let used = container["usage"].as_object().into_iter().flatten();
        let used = used.filter_map(|(resource, usage)| Some((resource.clone(), amount(usage)?)));
        (container["name"].as_str().unwrap_or_default().to_owned(), used.collect())
    };
    let pod = |pod: &Value| {
        Some(PodUsage {
            pod: pod.name().to_owned(),
            at: time::parse(pod["timestamp"].as_str()?)?,
            window: duration::parse(pod["window"].as_str()?)?,
            containers: pod["containers"].as_array()?.iter().map(container).collect(),
        })
    };
    list["items"].as_array().into_iter().flatten().filter_map(pod).collect()
}

/// `MetricValueList` and `ExternalMetricValueList`: an amount of each object, or of whatever was measured.
fn parse_metric_values(list: &Value) -> Vec<PodUsage> {
    /// Where the answer does not say of how long a time it speaks (`metricServerDefaultMetricWindow`).
    const DEFAULT_WINDOW_SECS: i64 = 60;
    let parse_item = |item: &Value| {
        let amount = Quantity::from_value(&item["value"]).ok()?.milli_value();
        let window =
            item["windowSeconds"].as_i64().or_else(|| item["window"].as_i64()).unwrap_or(DEFAULT_WINDOW_SECS);
        Some(PodUsage {
            pod: item["describedObject"]["name"].as_str().unwrap_or_default().to_owned(),
            at: item["timestamp"].as_str().and_then(time::parse).unwrap_or_default(),
            window: SignedDuration::from_secs(window),
            containers: BTreeMap::from([(String::new(), BTreeMap::from([(String::new(), amount)]))]),
        })
    };
    list["items"].as_array().into_iter().flatten().filter_map(parse_item).collect()
}

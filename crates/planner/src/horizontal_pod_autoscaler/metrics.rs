//! What each metric of an autoscaler says (`computeReplicasForMetric`): how it is, and how many pods it asks for.

use apimachinery::quantity::{Format, Quantity};
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus,
    ResourceMetricStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource;

use super::memory::Reading;
use super::usage::{Proposal, Use};
use super::{foreign, reasons};

/// A metric that can be gone by.
pub(super) struct Found {
    pub(super) replicas: i32,
    /// What upstream calls it in conditions and events.
    pub(super) name: String,
    pub(super) status: MetricStatus,
}

/// A metric that cannot.
pub(super) struct Failed {
    /// Of the condition and the event.
    pub(super) reason: &'static str,
    pub(super) message: String,
    /// The same, as part of what is said of all metrics.
    pub(super) among_all: String,
}

/// Says what the metric asks for. `usage` has everything but the resource and the container.
pub(super) fn judge(
    metric: &MetricSpec,
    namespace: &str,
    usage: &Use<'_>,
    reading: &Reading,
) -> Result<Found, Failed> {
    let answer = || reading.answer(metric);
    match metric.type_.as_str() {
        "Resource" => resource(metric, usage),
        "ContainerResource" => container_resource(metric, usage),
        "Pods" => foreign::pods(metric, usage, answer()),
        "Object" => foreign::object(metric, namespace, usage, answer()),
        "External" => foreign::external(metric, namespace, usage, answer()),
        other => {
            let message = format!("unknown metric source type {other:?}");
            let among_all = message.clone();
            Err(Failed { reason: reasons::INVALID_METRIC_SOURCE_TYPE, message, among_all })
        }
    }
}

impl Failed {
    pub(super) fn new(reason: &'static str, message: String, all: &str) -> Self {
        let among_all = format!("{all}: {message}");
        Self { reason, message, among_all }
    }
}

fn resource(metric: &MetricSpec, usage: &Use<'_>) -> Result<Found, Failed> {
    let source = metric.resource.clone().unwrap_or_default();
    let usage = Use { resource: &source.name, container: None, ..*usage };
    let (proposal, name) = propose(&usage, &source.target).map_err(|why| {
        let all = format!("failed to get {} resource metric value", source.name);
        Failed::new(reasons::FAILED_GET_RESOURCE_METRIC, why, &all)
    })?;
    let status = MetricStatus {
        type_: metric.type_.clone(),
        resource: Some(ResourceMetricStatus {
            current: shown(&source.name, proposal),
            name: source.name.clone(),
        }),
        ..MetricStatus::default()
    };
    Ok(Found { replicas: proposal.replicas, name, status })
}

fn container_resource(metric: &MetricSpec, usage: &Use<'_>) -> Result<Found, Failed> {
    let source = metric.container_resource.clone().unwrap_or_default();
    let usage = Use { resource: &source.name, container: Some(&source.container), ..*usage };
    let (proposal, name) = propose(&usage, &source.target).map_err(|why| {
        let all = format!("failed to get {} container metric value", source.container);
        Failed::new(reasons::FAILED_GET_CONTAINER_RESOURCE_METRIC, why, &all)
    })?;
    let status = MetricStatus {
        type_: metric.type_.clone(),
        container_resource: Some(ContainerResourceMetricStatus {
            current: shown(&source.name, proposal),
            container: source.container.clone(),
            name: source.name.clone(),
        }),
        ..MetricStatus::default()
    };
    Ok(Found { replicas: proposal.replicas, name, status })
}

fn propose(usage: &Use<'_>, target: &MetricTarget) -> Result<(Proposal, String), String> {
    let resource = usage.resource;
    if let Some(value) = &target.average_value {
        let value = Quantity::parse(&value.0).map_or(0, Quantity::milli_value);
        let proposal =
            usage.by_value(value).map_err(|why| format!("failed to get {resource} usage: {why}"))?;
        return Ok((proposal, format!("{resource} resource")));
    }
    let Some(percent) = target.average_utilization else {
        return Err(
            "invalid resource metric source: neither an average utilization target nor an average value \
                    (usage) target was set"
                .to_owned(),
        );
    };
    let proposal = usage
        .by_utilization(percent)
        .map_err(|why| format!("failed to get {resource} utilization: {why}"))?;
    let of = if usage.container.is_some() { "container resource" } else { "resource" };
    Ok((proposal, format!("{resource} {of} utilization (percentage of request)")))
}

/// Memory reads as it does elsewhere, in powers of 1024 (`buildQuantity`).
fn shown(resource: &str, proposal: Proposal) -> MetricValueStatus {
    let average = Quantity::from_millis(proposal.average);
    let average = if resource == "memory" { average.with_format(Format::BinarySi) } else { average };
    MetricValueStatus {
        average_utilization: proposal.utilization,
        average_value: Some(resource::Quantity(average.to_string())),
        value: None,
    }
}

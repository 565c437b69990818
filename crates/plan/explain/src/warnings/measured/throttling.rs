//! Warns about containers that are held at their CPU limit.

use k8s_openapi::api::core::v1::Pod;
use plan_core::objects::{controller_of, name, namespace};
use plan_core::pod_owners::owner_of;
use plan_core::pods;
use planner::alert::Severity;

use crate::warnings::{AlertName, Evaluation, Inputs, Subject, Warning};
use crate::{Cause, edit_fix};

/// The share of the time at the limit above which the alert fires. It resolves at half of that.
const THRESHOLD_PERCENT: u64 = 50;

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    for pod in inputs.world.pods.iter() {
        let Some(measured) = inputs.measurements.of_pod(pod) else { continue };
        let worst = measured.throttled_percent.iter().max_by_key(|(_, percent)| **percent);
        found.warnings.extend(worst.and_then(|(container, percent)| check(inputs, pod, container, *percent)));
    }
}

fn check(inputs: &Inputs<'_>, pod: &Pod, container_name: &str, percent: u64) -> Option<Warning> {
    let ns = namespace(&pod.metadata);
    let subject = Subject::new("Pod", ns, name(&pod.metadata));
    let is_firing = inputs.is_firing(&subject.key(AlertName::CpuThrottled, ""));
    let threshold = if is_firing { THRESHOLD_PERCENT / 2 } else { THRESHOLD_PERCENT };
    // A limit is how a user slows down a batch job.
    if percent <= threshold || controller_of(&pod.metadata).is_some_and(|owner| owner.kind == "Job") {
        return None;
    }
    let spec = pods::spec(pod)?;
    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let container = containers.find(|container| container.name == container_name)?;
    let limit = &container.resources.as_ref()?.limits.as_ref()?.get("cpu")?.0;
    let owner = owner_of(inputs.world, pod).unwrap_or_else(|| subject.to_string());
    let text = format!(
        "container {} of {subject} is slow: it reaches its CPU limit of {limit} {percent}% of the time",
        container.name
    );
    let cause = Cause::new(text).fix(edit_fix("raise or remove resources.limits.cpu", &owner, ns));
    Some(Warning {
        is_advisory: true,
        ..Warning::new(AlertName::CpuThrottled, Severity::Warning, subject, cause)
    })
}

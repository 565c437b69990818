//! HorizontalPodAutoscalers: as many pods as their processors and memory ask for, or metrics that other API servers
//! have (`pkg/controller/podautoscaler`).
//!
//! Plans go in two steps. The first asks what the target's pods use ([`Action::FetchMetrics`]): it is measured only
//! then, so that nothing is while there is no autoscaler. The answer comes into the world as news of the autoscaler,
//! and the second step judges it: each reading once, and a new one every [`SYNC_PERIOD`]. What an autoscaler must
//! remember lies in the world, too ([`AutoscalerStates`]).

mod behavior;
mod custom_metrics;
mod metrics;
mod reconcile;
mod replica_calculator;
mod state;
#[cfg(test)]
mod tests;
mod waits;

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::Planner;
use crate::objects::{is_self_or_namespace_terminating, namespace};
use crate::plan::{Action, EventType, ObjectRef, Plan, RejectedWrite};
use crate::world::{Key, KindName, Object, World, object_ref, to_value};
use reconcile::Reconciler;
pub use state::{AutoscalerState, AutoscalerStates, MetricsResponse, is_custom_or_external, record_metrics};
use state::{Evaluation, MetricsReading};
pub(crate) use waits::scaled_by;

/// How often an autoscaler looks (`--horizontal-pod-autoscaler-sync-period`).
pub const SYNC_PERIOD: SignedDuration = SignedDuration::from_secs(15);
/// How often while there is nothing to go by and something is [new](NEW): its figures come soon.
const STARTUP_SYNC_PERIOD: SignedDuration = SignedDuration::from_secs(5);
/// How long autoscalers and pods count as new.
const STARTUP_PERIOD: SignedDuration = SignedDuration::from_mins(2);

/// A condition: whether the target's scale can be read and set.
pub const ABLE_TO_SCALE: &str = "AbleToScale";
/// A condition: whether the metrics say how many pods are needed.
pub const SCALING_ACTIVE: &str = "ScalingActive";
/// A condition: whether a limit keeps the target from being as large, or as small, as the metrics ask for.
pub const SCALING_LIMITED: &str = "ScalingLimited";

/// What conditions and events of an autoscaler say; the first of them are also why it waits.
pub mod reasons {
    /// There is no such target, or it has no scale.
    pub const FAILED_GET_SCALE: &str = "FailedGetScale";
    /// The API refuses the new scale.
    pub const FAILED_UPDATE_SCALE: &str = "FailedUpdateScale";
    /// Its target has no pods on purpose.
    pub const SCALING_DISABLED: &str = "ScalingDisabled";
    /// The target's scale names no pods.
    pub const INVALID_SELECTOR: &str = "InvalidSelector";
    /// Another autoscaler scales the same pods.
    pub const AMBIGUOUS_SELECTOR: &str = "AmbiguousSelector";
    /// It is not known what the pods use, or what they request.
    pub const FAILED_GET_RESOURCE_METRIC: &str = "FailedGetResourceMetric";
    /// The same of one container in each.
    pub const FAILED_GET_CONTAINER_RESOURCE_METRIC: &str = "FailedGetContainerResourceMetric";
    /// A metric that pods have besides is not known.
    pub const FAILED_GET_PODS_METRIC: &str = "FailedGetPodsMetric";
    /// A metric of another object is not known.
    pub const FAILED_GET_OBJECT_METRIC: &str = "FailedGetObjectMetric";
    /// A metric of something outside is not known.
    pub const FAILED_GET_EXTERNAL_METRIC: &str = "FailedGetExternalMetric";
    /// A metric of no known type.
    pub const INVALID_METRIC_SOURCE_TYPE: &str = "InvalidMetricSourceType";
    /// The target's scale is known.
    pub const SUCCEEDED_GET_SCALE: &str = "SucceededGetScale";
    /// The target was scaled.
    pub const SUCCEEDED_RESCALE: &str = "SucceededRescale";
    /// The target can be scaled at any time.
    pub const READY_FOR_NEW_SCALE: &str = "ReadyForNewScale";
    /// It was to be larger a moment ago.
    pub const SCALE_DOWN_STABILIZED: &str = "ScaleDownStabilized";
    /// It was to be smaller a moment ago.
    pub const SCALE_UP_STABILIZED: &str = "ScaleUpStabilized";
    /// At least one metric says how many pods are needed.
    pub const VALID_METRIC_FOUND: &str = "ValidMetricFound";
    /// No limit is in the way.
    pub const DESIRED_WITHIN_RANGE: &str = "DesiredWithinRange";
    /// Fewer would do than `minReplicas`.
    pub const TOO_FEW_REPLICAS: &str = "TooFewReplicas";
    /// More are asked for than `maxReplicas`.
    pub const TOO_MANY_REPLICAS: &str = "TooManyReplicas";
    /// It grows as fast as it may.
    pub const SCALE_UP_LIMIT: &str = "ScaleUpLimit";
    /// It shrinks as fast as it may.
    pub const SCALE_DOWN_LIMIT: &str = "ScaleDownLimit";
    /// An event: the target's scale names no pods.
    pub const SELECTOR_REQUIRED: &str = "SelectorRequired";
    /// An event: the metrics do not say how many pods are needed.
    pub const FAILED_COMPUTE_METRICS_REPLICAS: &str = "FailedComputeMetricsReplicas";
}

/// The controller of autoscalers.
pub struct HorizontalPodAutoscalerPlanner;

impl Planner for HorizontalPodAutoscalerPlanner {
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:horizontal-pod-autoscaler"
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[("autoscaling/v2", "HorizontalPodAutoscaler")]
    }

    fn keys(&self, _world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::HorizontalPodAutoscaler(hpa) => vec![Key::from_meta(&hpa.metadata)],
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(hpa) = world.horizontal_pod_autoscalers.get(&key.namespace, &key.name) else {
            if world.autoscaling.contains(key) {
                plan.actions.push(Action::SaveAutoscalerState { subject: key.clone(), state: None });
            }
            return plan;
        };
        if is_self_or_namespace_terminating(world, &hpa.metadata) {
            return plan;
        }
        waits::explain(world, hpa, &mut plan);
        let state = world.autoscaling.get(hpa);
        match next_step(world, hpa, state.map(|state| &**state), now) {
            NextStep::Wait(remaining) => plan.requeue(remaining),
            NextStep::Reconcile(state, reading) => {
                do_plan_reconcile(world, hpa, (state, reading), now, &mut plan);
            }
            NextStep::Measure => {
                plan.actions.push(Action::FetchMetrics { subject: key.clone(), target: target(hpa) });
                // Where the answer is lost.
                plan.requeue(SYNC_PERIOD);
            }
        }
        plan
    }

    fn status_summary(&self, _world: &World, object: &Object, _now: Timestamp) -> Option<String> {
        let Object::HorizontalPodAutoscaler(hpa) = object else { return None };
        Some(waits::status_summary(hpa))
    }

    fn plan_after_rejection(
        &self,
        rejection: &RejectedWrite,
        world: &World,
        key: &Key,
        now: Timestamp,
    ) -> Plan {
        let mut plan = Plan::default();
        let hpa = world.horizontal_pod_autoscalers.get(&key.namespace, &key.name);
        let Some(hpa) = hpa.filter(|_| rejection.verb == SCALE_VERB) else { return plan };
        let Some(state) = world.autoscaling.get(hpa) else { return plan };
        let Some(reading) = &state.reading else { return plan };
        let mut status = Reconciler { world, hpa, state, reading, now }.reconcile().status;
        // The last time and the number are those of the last success.
        let old_status = hpa.status.clone().unwrap_or_default();
        (status.last_scale_time, status.desired_replicas) =
            (old_status.last_scale_time, old_status.desired_replicas);
        let message =
            format!("the HPA controller was unable to update the target scale: {}", rejection.message);
        reconcile::set_condition(
            &mut status,
            (ABLE_TO_SCALE, false),
            reasons::FAILED_UPDATE_SCALE,
            message,
            now,
        );
        do_plan_status(hpa, status, &mut plan);
        plan
    }
}

/// What a refusal calls the write of a scale.
pub const SCALE_VERB: &str = "scale";

/// What an autoscaler does next.
enum NextStep<'w> {
    /// Nothing, for so long.
    Wait(SignedDuration),
    /// Ask what the pods use.
    Measure,
    /// Decide by what was measured.
    Reconcile(&'w AutoscalerState, &'w MetricsReading),
}

fn next_step<'w>(
    world: &World,
    hpa: &HorizontalPodAutoscaler,
    state: Option<&'w AutoscalerState>,
    now: Timestamp,
) -> NextStep<'w> {
    let stored = state.and_then(|state| Some((state, state.reading.as_deref()?)));
    // Somebody may have named another target meanwhile.
    let Some((state, reading)) = stored.filter(|(_, reading)| reading.target == target(hpa)) else {
        return NextStep::Measure;
    };
    let Some(evaluation) = &state.evaluation else {
        // What is older than its successor would be says nothing of now.
        return if now.duration_since(reading.at) < SYNC_PERIOD {
            NextStep::Reconcile(state, reading)
        } else {
            NextStep::Measure
        };
    };
    if evaluation.spec != hpa.spec {
        return NextStep::Measure;
    }
    let is_starting = evaluation.lacks_metrics && is_new(world, hpa, reading, now);
    let remaining =
        (if is_starting { STARTUP_SYNC_PERIOD } else { SYNC_PERIOD }) - now.duration_since(evaluation.at);
    if remaining.is_positive() { NextStep::Wait(remaining) } else { NextStep::Measure }
}

/// Whether the autoscaler, or a pod that it looks at, has not been there for long.
fn is_new(world: &World, hpa: &HorizontalPodAutoscaler, reading: &MetricsReading, now: Timestamp) -> bool {
    let is_new = |meta: &ObjectMeta| {
        let created = meta.creation_timestamp.as_ref();
        created.is_some_and(|created| now.duration_since(created.0) < STARTUP_PERIOD)
    };
    is_new(&hpa.metadata) || reconcile::selected_pods(world, hpa, reading).any(|pod| is_new(&pod.metadata))
}

/// What is scaled, as the API names it.
fn target(hpa: &HorizontalPodAutoscaler) -> ObjectRef {
    let target = &hpa.spec.scale_target_ref;
    ObjectRef {
        api_version: target.api_version.clone().unwrap_or_default(),
        kind: target.kind.clone(),
        namespace: namespace(&hpa.metadata).to_owned(),
        name: target.name.clone(),
        uid: String::new(),
    }
}

/// Decides by a reading, and does it. What is remembered comes first: whatever becomes of the rest, a reading is judged
/// once.
fn do_plan_reconcile(
    world: &World,
    hpa: &HorizontalPodAutoscaler,
    (state, reading): (&AutoscalerState, &MetricsReading),
    now: Timestamp,
    plan: &mut Plan,
) {
    let mut state = state.clone().pruned(now);
    if let Some(scale) = reading.scale.as_ref().ok().filter(|_| state.recommendations.is_empty()) {
        state.recommendations.push((now, scale.replicas));
    }
    let decision = Reconciler { world, hpa, state: &state, reading, now }.reconcile();
    let (involved_object, key) = (object_ref(hpa), Key::from_meta(&hpa.metadata));
    state.recommendations.extend(decision.recommendation.map(|replicas| (now, replicas)));
    let lacks_metrics = decision.lacks_metrics;
    state.evaluation = Some(Evaluation { at: now, spec: hpa.spec.clone(), lacks_metrics });
    let save_state = |state: &AutoscalerState| {
        let state = Some(Arc::new(state.clone()));
        Action::SaveAutoscalerState { subject: key.clone(), state }
    };
    plan.actions.push(save_state(&state));
    for (reason, message) in decision.warnings {
        plan.record(&involved_object, EventType::Warning, reason, message);
    }
    if let (Some((replicas, reason)), Ok(scale)) = (decision.rescale, &reading.scale) {
        let target = ObjectRef { uid: scale.uid.clone(), ..target(hpa) };
        plan.actions.push(Action::Scale { target, replicas });
        let done = format!("New size: {replicas}; reason: {reason}");
        let failed = format!("{done}; error");
        plan.record_write(&involved_object, "Rescale", done, failed);
        state.changes.push((now, replicas - scale.replicas));
        plan.actions.push(save_state(&state));
    }
    do_plan_status(hpa, decision.status, plan);
    plan.requeue(if lacks_metrics { STARTUP_SYNC_PERIOD } else { SYNC_PERIOD });
}

/// Writes the status when it says something else than before.
fn do_plan_status(hpa: &HorizontalPodAutoscaler, status: HorizontalPodAutoscalerStatus, plan: &mut Plan) {
    if hpa.status.as_ref() != Some(&status) {
        let hpa = HorizontalPodAutoscaler { status: Some(status), ..hpa.clone() };
        plan.actions.push(Action::ReplaceStatus(to_value(&hpa)));
    }
}

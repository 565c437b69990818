//! How an autoscaler is, in plain words: for `stead why`, of itself and of what it scales. All of it stands in its
//! status, which any client can read.

use apimachinery::quantity::Quantity;
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, MetricTarget, MetricValueStatus,
};

use super::judge::least;
use super::{ABLE_TO_SCALE, SCALING_ACTIVE, reasons, target};
use crate::explain::{Fix, Remedy, edit, flag};
use crate::objects::{name, namespace, spoken};
use crate::plan::{ObjectRef, Plan};
use crate::world::World;

/// Why it cannot do its work.
const TROUBLES: &[&str] = &[
    reasons::FAILED_GET_SCALE,
    reasons::FAILED_UPDATE_SCALE,
    reasons::SCALING_DISABLED,
    reasons::INVALID_SELECTOR,
    reasons::AMBIGUOUS_SELECTOR,
    reasons::FAILED_GET_RESOURCE_METRIC,
    reasons::FAILED_GET_CONTAINER_RESOURCE_METRIC,
    reasons::FAILED_GET_PODS_METRIC,
    reasons::FAILED_GET_OBJECT_METRIC,
    reasons::FAILED_GET_EXTERNAL_METRIC,
    reasons::INVALID_METRIC_SOURCE_TYPE,
];

/// What its messages begin with, which the reader knows by then.
const KNOWN: [&str; 3] = [
    "the HPA was unable to compute the replica count: ",
    "the HPA controller was unable to get the target's current scale: ",
    "the HPA controller was unable to update the target scale: ",
];

/// Says what keeps it from scaling its target, as its conditions have it.
pub(super) fn explain(world: &World, scaler: &HorizontalPodAutoscaler, plan: &mut Plan) {
    let conditions = scaler.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let fails = |held: &&HorizontalPodAutoscalerCondition| {
        held.status == "False" && [ABLE_TO_SCALE, SCALING_ACTIVE].contains(&held.type_.as_str())
    };
    for held in conditions.filter(fails) {
        let reason = TROUBLES.iter().find(|reason| Some(**reason) == held.reason.as_deref());
        let Some(reason) = reason else { continue };
        let target = target(scaler);
        let said = held.message.as_deref().unwrap_or_default();
        let said = KNOWN.iter().find_map(|known| said.strip_prefix(known)).unwrap_or(said);
        let scaled = spoken(&target);
        let message = match *reason {
            reasons::SCALING_DISABLED => format!("it leaves {scaled} alone, which has 0 replicas"),
            reasons::FAILED_GET_SCALE | reasons::FAILED_UPDATE_SCALE => {
                format!("it cannot scale {scaled}: {said}")
            }
            _ => format!("it cannot tell how many pods {scaled} needs: {said}"),
        };
        let since = held.last_transition_time.as_ref().map(|time| time.0);
        plan.wait_since(since, scaler, scaler, reason, message);
        let is_known = || world.find(&target.kind, &target.namespace, &target.name).is_some();
        if let Some(waiting) = plan.waiting_on.last_mut()
            && said.contains("pods might be unready")
            && is_known()
        {
            // What keeps the pods from being Ready is the target's to say.
            waiting.on = target.clone();
        }
        if let Some(fix) = way_out(scaler, &target, reason, said) {
            plan.advise(fix);
        }
    }
}

/// What somebody can do about it.
fn way_out(scaler: &HorizontalPodAutoscaler, target: &ObjectRef, reason: &str, said: &str) -> Option<Fix> {
    let (own, flag) = (name(&scaler.metadata), flag(namespace(&scaler.metadata)));
    let edit = |text: &str| edit(text, &format!("hpa {own}"), namespace(&scaler.metadata));
    Some(match reason {
        reasons::SCALING_DISABLED => {
            let (kind, name) = (target.kind.to_lowercase(), &target.name);
            Fix::run(
                Remedy::Scale,
                "to have it scaled again, start it",
                format!("stead scale {kind}/{name}{flag} --replicas=1"),
            )
        }
        reasons::FAILED_GET_SCALE => edit("create it, or name another in spec.scaleTargetRef"),
        reasons::AMBIGUOUS_SELECTOR => Fix::run(
            Remedy::DeleteAutoscaler,
            "delete one of the two",
            format!("stead delete hpa {own}{flag}"),
        ),
        reasons::FAILED_GET_PODS_METRIC
        | reasons::FAILED_GET_OBJECT_METRIC
        | reasons::FAILED_GET_EXTERNAL_METRIC => edit(
            "stead itself measures cpu and memory: install a server for this metric, such as prometheus-adapter or KEDA, \
             or use one of type Resource",
        ),
        _ => {
            let (resource, _) = said.split_once("missing request for ")?.1.split_once(' ')?;
            format!(
                "set resources.requests.{resource} for each container in the pod template, or give the metric a \
                 target of type AverageValue"
            ).into()
        }
    })
}

/// How it is when nothing keeps it from its work.
pub(super) fn standing(scaler: &HorizontalPodAutoscaler) -> String {
    let target = spoken(&target(scaler));
    let Some(status) = &scaler.status else { return format!("is about to look at {target}") };
    let metrics = scaler.spec.metrics.iter().flatten();
    let current = status.current_metrics.iter().flatten();
    let told = metrics.zip(current).filter_map(|(wanted, current)| {
        let (resource, target, current) = match (&wanted.resource, &wanted.container_resource) {
            (Some(wanted), _) => (&wanted.name, &wanted.target, &current.resource.as_ref()?.current),
            (_, Some(wanted)) => {
                (&wanted.name, &wanted.target, &current.container_resource.as_ref()?.current)
            }
            _ => return None,
        };
        Some(format!("; {resource} is at {}", compared(resource, target, current)?))
    });
    let (replicas, range) = (status.desired_replicas, range(scaler));
    let pods = if replicas == 1 { "pod" } else { "pods" };
    format!("keeps {target} at {replicas} {pods} ({range}){}", told.collect::<String>())
}

fn compared(resource: &str, target: &MetricTarget, current: &MetricValueStatus) -> Option<String> {
    if let (Some(wanted), Some(current)) = (target.average_utilization, current.average_utilization) {
        return Some(format!("{current}% of what the pods request, with {wanted}% as the target"));
    }
    let wanted = Quantity::parse(&target.average_value.as_ref()?.0).ok()?;
    let current = &current.average_value.as_ref()?.0;
    let current = match Quantity::parse(current).ok()?.value() {
        // An average has more digits than anybody wants to read.
        bytes if resource == "memory" => format!("{}Mi", bytes / (1 << 20)),
        _ => current.clone(),
    };
    Some(format!("{current} for each pod, with {wanted} as the target"))
}

fn range(scaler: &HorizontalPodAutoscaler) -> String {
    format!("{} to {} allowed", least(&scaler.spec), scaler.spec.max_replicas)
}

/// The autoscaler that has set the replicas of this object, in a sentence.
pub(crate) fn scaled_by(world: &World, kind: &str, home: &str, scaled: &str) -> Option<String> {
    let mut scalers = world.horizontal_pod_autoscalers.in_namespace(home).filter(|scaler| {
        let target = &scaler.spec.scale_target_ref;
        target.kind == kind && target.name == scaled
    });
    let scaler = scalers.next()?;
    let status = scaler.status.as_ref().filter(|status| status.last_scale_time.is_some())?;
    let (own, replicas) = (name(&scaler.metadata), status.desired_replicas);
    Some(format!("horizontalpodautoscaler/{own} has set its replicas to {replicas} ({})", range(scaler)))
}

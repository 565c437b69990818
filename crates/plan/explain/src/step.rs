//! Explains a planner's next action and why the API server last rejected it.

use apimachinery::labels::POD_SECURITY_PREFIX;
use codec::Codec;
use k8s_openapi::api::core::v1::{Event, Pod};
use plan_core::identity::display_name;
use plan_core::world::to_value;
use plan_core::{Action, Plan, World};
use registry::admission::meets_baseline;
use serde_json::Value;

use super::api_text::write::{self, Rejection};
use super::{Cause, Explainer, Fix, Remedy, edit_fix, message, namespace_flag, references};

/// The event reasons for the outcome of a create.
const CREATE_REASONS: &[&str] = &["FailedCreate", "SuccessfulCreate"];
/// The event reasons for the outcome of a delete.
const DELETE_REASONS: &[&str] = &["FailedDelete", "SuccessfulDelete"];

impl Explainer<'_> {
    /// Explains the first action of an object's plan. If the action stays pending because it was rejected, the event
    /// has the reason.
    pub(crate) fn next_step(&self, kind: &str, namespace: &str, name: &str, plan: &Plan) -> Option<Cause> {
        let (step, object, outcomes) = plan.actions.iter().find_map(describe_action)?;
        let is_relevant = |event: &Event| write::applies_to(message(event), object);
        let last = self.latest_event_matching(kind, namespace, name, outcomes, is_relevant);
        let rejected = last.filter(|event| event.reason.as_deref().is_some_and(|r| r.starts_with("Failed")));
        let cause = Cause::new(format!("{}/{name} is about to {step}", kind.to_lowercase()));
        let Some(message) = rejected.and_then(|event| event.message.as_deref()) else {
            return Some(
                self.planned_pod_missing_references(&format!("{}/{name}", kind.to_lowercase()), plan)
                    .unwrap_or_else(|| cause.in_progress_if(true)),
            );
        };
        let rejection = Cause::new("the API server rejected the last attempt").output(message);
        Some(cause.because([
            match self.webhook_fix(message).or_else(|| rejection_fix(self.world, plan, message, namespace)) {
                Some(fix) => rejection.fix(fix),
                None => rejection,
            },
        ]))
    }
}

impl Explainer<'_> {
    /// Returns a cause if the first pod that the plan creates for `owner` refers to a missing Secret or ConfigMap.
    fn planned_pod_missing_references(&self, owner: &str, plan: &Plan) -> Option<Cause> {
        let pod = Pod::read(planned_pod(plan)?.into()).ok()?;
        let missing = references::missing(self.world, &pod);
        let pod_name = pod.metadata.name.map_or_else(|| "a pod".to_owned(), |name| format!("pod/{name}"));
        (!missing.is_empty()).then(|| {
            let text = format!(
                "{owner} is about to create {pod_name}, which cannot start: a Secret or ConfigMap it \
                     needs is missing or incomplete"
            );
            Cause::new(text).because(missing)
        })
    }
}

/// Returns the first pod that the plan creates.
pub(crate) fn planned_pod(plan: &Plan) -> Option<&Value> {
    plan.actions.iter().find_map(|action| match action {
        Action::Create(object) if object["kind"] == "Pod" => Some(object),
        _ => None,
    })
}

/// Returns advice for common API rejections.
fn rejection_fix(world: &World, plan: &Plan, message: &str, namespace: &str) -> Option<Fix> {
    Some(match write::classify(message)? {
        Rejection::MissingServiceAccount(account) => {
            let command = format!("stead create serviceaccount {account}{}", namespace_flag(namespace));
            Fix::run(Remedy::CreateServiceAccount, "create it", command)
                .then("or name another in the template's spec.serviceAccountName")
        }
        Rejection::QuotaExceeded(quota) => {
            edit_fix("delete unused objects, or raise the quota", &format!("quota {quota}"), namespace)
        }
        Rejection::QuotaNeedsResources(quota) => Fix::from(format!(
            "set the resources of its containers in the template, or defaults for all in a LimitRange; \
             quota {quota} needs them"
        )),
        Rejection::PodSecurity { is_restricted } => {
            let ns = if namespace.is_empty() { "default" } else { namespace };
            let labelled = world.namespaces.get("", ns).map(|ns| to_value(&**ns)).unwrap_or_default();
            let (remedy, level) = match planned_pod(plan) {
                Some(pod) if is_restricted && meets_baseline(pod, &labelled) => {
                    (Remedy::AllowBaseline, "baseline")
                }
                _ => (Remedy::AllowPrivileged, "privileged"),
            };
            let command = format!("stead label ns {ns} --overwrite {POD_SECURITY_PREFIX}enforce={level}");
            Fix::run(remedy, "change the template; or allow such pods", command)
        }
        Rejection::LimitRange => {
            edit_fix("change the template's resources, or the LimitRange", "limits", namespace)
        }
        Rejection::NameTooLong => {
            "its pods' names are too long for labels: recreate it with a shorter name".into()
        }
    })
}

/// Returns an action's description, the object's name and the event reasons for its outcome.
fn describe_action(action: &Action) -> Option<(String, &str, &'static [&'static str])> {
    match action {
        Action::Create(object) => {
            let kind = object["kind"].as_str().unwrap_or_default().to_lowercase();
            Some(match object["metadata"]["name"].as_str() {
                Some(name) => (format!("create {kind}/{name}"), name, CREATE_REASONS),
                None => (format!("create a {kind}"), "", CREATE_REASONS),
            })
        }
        Action::Delete { target, .. } => {
            Some((format!("delete {}", display_name(target)), target.name.as_str(), DELETE_REASONS))
        }
        _ => None,
    }
}

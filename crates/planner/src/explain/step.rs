//! Explains a planner's next action and why the API server last rejected it.

use apimachinery::labels::POD_SECURITY_PREFIX;
use codec::Codec;
use k8s_openapi::api::core::v1::{Event, Pod};

use super::{Cause, Explainer, Fix, Remedy, edit_fix, message, namespace_flag, references};
use crate::objects::display_name;
use crate::plan::{Action, Plan};

/// The event reasons for the outcome of a create.
const CREATE_REASONS: &[&str] = &["FailedCreate", "SuccessfulCreate"];
/// Message prefixes of controllers whose failure events do not name the object (upstream: `controller_utils.go`). The
/// latest such event applies to any object.
const UNNAMED_PREFIXES: [&str; 2] = ["Error creating", "Created "];
/// The event reasons for the outcome of a delete.
const DELETE_REASONS: &[&str] = &["FailedDelete", "SuccessfulDelete"];

impl Explainer<'_> {
    /// Explains the first action of an object's plan. If the action stays pending because it was rejected, the event
    /// has the reason.
    pub(super) fn next_step(&self, kind: &str, namespace: &str, name: &str, plan: &Plan) -> Option<Cause> {
        let (step, object, outcomes) = plan.actions.iter().find_map(describe_action)?;
        let is_relevant = |event: &Event| {
            let text = message(event);
            UNNAMED_PREFIXES.iter().any(|start| text.starts_with(start))
                || object.is_empty()
                || text.split([' ', ':']).any(|word| word == object)
        };
        let last = self.latest_event_matching(kind, namespace, name, outcomes, is_relevant);
        let rejected = last.filter(|event| event.reason.as_deref().is_some_and(|r| r.starts_with("Failed")));
        let cause = Cause::new(format!("{}/{name} is about to {step}", kind.to_lowercase()));
        let Some(message) = rejected.and_then(|event| event.message.as_deref()) else {
            return Some(
                self.planned_pod_missing_references(&format!("{}/{name}", kind.to_lowercase()), plan)
                    .unwrap_or(cause),
            );
        };
        let rejection = Cause::new("the API server rejected the last attempt").output(message);
        Some(cause.because([match self.webhook_fix(message).or_else(|| rejection_fix(message, namespace)) {
            Some(fix) => rejection.fix(fix),
            None => rejection,
        }]))
    }
}

impl Explainer<'_> {
    /// Returns a cause if the first pod that the plan creates for `owner` refers to a missing Secret or ConfigMap.
    fn planned_pod_missing_references(&self, owner: &str, plan: &Plan) -> Option<Cause> {
        let pod = plan.actions.iter().find_map(|action| match action {
            Action::Create(object) if object["kind"] == "Pod" => Pod::read(object.clone().into()).ok(),
            _ => None,
        });
        let pod = pod?;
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

/// Returns advice for common API rejections, recognised by their message.
fn rejection_fix(message: &str, namespace: &str) -> Option<Fix> {
    if let Some((_, rest)) = message.split_once("serviceaccount \"")
        && let Some((account, _)) = rest.split_once("\" not found")
    {
        let flag = namespace_flag(namespace);
        let command = format!("stead create serviceaccount {account}{flag}");
        return Some(
            Fix::run(Remedy::CreateServiceAccount, "create it", command)
                .then("or name another in the template's spec.serviceAccountName"),
        );
    }
    if let Some(fix) = namespace_policy_fix(message, namespace) {
        return Some(fix);
    }
    let is_too_long =
        message.contains("must be no more than 63") || message.contains("may not be more than 63");
    is_too_long.then(|| "its pods' names are too long for labels: recreate it with a shorter name".into())
}

/// Returns advice for rejections by a ResourceQuota, a LimitRange or Pod Security admission.
fn namespace_policy_fix(message: &str, namespace: &str) -> Option<Fix> {
    let quota =
        |marker: &str| Some(message.split_once(marker)?.1.split([',', ':']).next().unwrap_or_default());
    if let Some(quota) = quota("exceeded quota: ") {
        return Some(edit_fix(
            "delete unused objects, or raise the quota",
            &format!("quota {quota}"),
            namespace,
        ));
    }
    if let Some(quota) = quota("failed quota: ") {
        return Some(format!(
            "set the resources of its containers in the template, or defaults for all in a LimitRange; quota {quota} \
             needs them"
        ).into());
    }
    if message.contains("violates PodSecurity") {
        let ns = if namespace.is_empty() { "default" } else { namespace };
        let command = format!("stead label ns {ns} --overwrite {POD_SECURITY_PREFIX}enforce=privileged");
        return Some(Fix::run(Remedy::AllowPrivileged, "change the template; or allow such pods", command));
    }
    let violates_limit_range = ["Container", "Pod", "PersistentVolumeClaim"].iter().any(|kind| {
        message.contains(&format!(" usage per {kind} is "))
            || message.contains(&format!(" ratio per {kind} is "))
    });
    violates_limit_range
        .then(|| edit_fix("change the template's resources, or the LimitRange", "limits", namespace))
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

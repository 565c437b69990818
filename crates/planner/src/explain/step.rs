//! What a planner is about to do, and was refused the last time.

use apimachinery::labels::POD_SECURITY_PREFIX;
use codec::Codec;
use k8s_openapi::api::core::v1::{Event, Pod};

use super::{Cause, Fix, Remedy, Walk, edit, flag, message, references};
use crate::objects::spoken;
use crate::plan::{Action, Plan};

/// Events about what became of making an object.
const CREATED: &[&str] = &["FailedCreate", "SuccessfulCreate"];
/// How they begin where a refusal does not say which object it was (upstream: `controller_utils.go`): the last of them
/// counts, whichever it was about.
const NAMELESS: [&str; 2] = ["Error creating", "Created "];
/// Events about what became of deleting one.
const DELETED: &[&str] = &["FailedDelete", "SuccessfulDelete"];

impl Walk<'_> {
    /// The first step of an object's plan. One that is due all the time was tried, and refused: the event says by whom.
    pub(super) fn next_step(&self, kind: &str, namespace: &str, name: &str, plan: &Plan) -> Option<Cause> {
        let (step, object, outcomes) = plan.actions.iter().find_map(step)?;
        let is_about_it = |event: &Event| {
            let said = message(event);
            NAMELESS.iter().any(|start| said.starts_with(start))
                || object.is_empty()
                || said.split([' ', ':']).any(|word| word == object)
        };
        let last = self.event_that(kind, namespace, name, outcomes, is_about_it);
        let refused = last.filter(|event| event.reason.as_deref().is_some_and(|r| r.starts_with("Failed")));
        let cause = Cause::new(format!("{}/{name} is about to {step}", kind.to_lowercase()));
        let Some(message) = refused.and_then(|event| event.message.as_deref()) else {
            return Some(
                self.missing_already(&format!("{}/{name}", kind.to_lowercase()), plan).unwrap_or(cause),
            );
        };
        let refusal = Cause::new("the API refused the last attempt").words(message);
        Some(cause.because([match self.past_webhook(message).or_else(|| way_out(message, namespace)) {
            Some(fix) => refusal.fix(fix),
            None => refusal,
        }]))
    }
}

impl Walk<'_> {
    /// That the first pod which a plan makes for `who` will not start, as it refers to what is missing now.
    fn missing_already(&self, who: &str, plan: &Plan) -> Option<Cause> {
        let pod = plan.actions.iter().find_map(|action| match action {
            Action::Create(object) if object["kind"] == "Pod" => Pod::read(object.clone().into()).ok(),
            _ => None,
        });
        let pod = pod?;
        let missing = references::missing(self.world, &pod);
        let what = pod.metadata.name.map_or_else(|| "a pod".to_owned(), |name| format!("pod/{name}"));
        (!missing.is_empty()).then(|| {
            let text =
                format!("{who} is about to create {what}, which cannot start: what it refers to is missing");
            Cause::new(text).because(missing)
        })
    }
}

/// What to do about a refusal that people meet, by the words of the API.
fn way_out(message: &str, namespace: &str) -> Option<Fix> {
    if let Some((_, rest)) = message.split_once("serviceaccount \"")
        && let Some((account, _)) = rest.split_once("\" not found")
    {
        let flag = flag(namespace);
        let command = format!("stead create serviceaccount {account}{flag}");
        return Some(
            Fix::run(Remedy::CreateServiceAccount, "create it", command)
                .then("or name another in the template's spec.serviceAccountName"),
        );
    }
    if let Some(fix) = out_of_bounds(message, namespace) {
        return Some(fix);
    }
    let is_too_long =
        message.contains("must be no more than 63") || message.contains("may not be more than 63");
    is_too_long
        .then(|| "its pods' names are too long for labels: make the set anew, with a shorter name".into())
}

/// The same of what a namespace does not allow: by its quotas, its LimitRanges, or the standard for its pods.
fn out_of_bounds(message: &str, namespace: &str) -> Option<Fix> {
    let quota = |mark: &str| Some(message.split_once(mark)?.1.split([',', ':']).next().unwrap_or_default());
    if let Some(quota) = quota("exceeded quota: ") {
        return Some(edit("delete what is not needed, or allow more", &format!("quota {quota}"), namespace));
    }
    if let Some(quota) = quota("failed quota: ") {
        return Some(format!(
            "set the resources of its containers in the template, or defaults for all in a LimitRange; quota {quota} \
             needs them"
        ).into());
    }
    if message.contains("violates PodSecurity") {
        let home = if namespace.is_empty() { "default" } else { namespace };
        let command = format!("stead label ns {home} --overwrite {POD_SECURITY_PREFIX}enforce=privileged");
        return Some(Fix::run(Remedy::AllowPrivileged, "change the template; or allow such pods", command));
    }
    let is_bounded = ["Container", "Pod", "PersistentVolumeClaim"].iter().any(|of| {
        message.contains(&format!(" usage per {of} is ")) || message.contains(&format!(" ratio per {of} is "))
    });
    is_bounded.then(|| edit("change the template's resources, or what is allowed", "limits", namespace))
}

/// What an action does in words, the name of the object, and the events that tell of it.
fn step(action: &Action) -> Option<(String, &str, &'static [&'static str])> {
    match action {
        Action::Create(object) => {
            let kind = object["kind"].as_str().unwrap_or_default().to_lowercase();
            Some(match object["metadata"]["name"].as_str() {
                Some(name) => (format!("create {kind}/{name}"), name, CREATED),
                None => (format!("create a {kind}"), "", CREATED),
            })
        }
        Action::Delete { target, .. } => {
            Some((format!("delete {}", spoken(target)), target.name.as_str(), DELETED))
        }
        _ => None,
    }
}

//! Explains writes that are blocked by unreachable admission webhooks.

use std::collections::BTreeMap;

use jiff::SignedDuration;
use serde_json::Value;

use super::{Cause, Explainer, Fix, Remedy, last_observed, message};
use crate::World;
use crate::namespace::{deletion_failure, reasons};
use crate::objects::{display_name, is_terminating};
use crate::plan::{Action, EventType, Waiting};
use crate::world::object_ref;

/// The text that precedes a failed webhook's name in an API error.
const CALL_FAILED_PREFIX: &str = "failed calling webhook \"";

/// The reason of a [`blocked_deletion_event`].
const DELETION_BLOCKED: &str = "DeletionBlocked";
/// The time for which a `DeletionBlocked` event is current. A controller retries within 10 s, and a call takes up to 30
/// s.
const BLOCKED_EVENT_TTL: SignedDuration = SignedDuration::from_secs(45);

/// Maps a webhook's name to the kind and name of its configuration and its index there.
pub(crate) type Webhooks = BTreeMap<String, (&'static str, String, usize)>;

/// Returns whether an API error is a failed webhook call. To explain it, first [register](World::register_webhooks) the
/// configurations.
pub fn is_webhook_failure(message: &str) -> bool {
    message.contains(CALL_FAILED_PREFIX)
}

/// Returns the event to record when a failing webhook keeps a controller from deleting an object or from removing its
/// finalizer. A terminating namespace accepts no events, so the event is then about the namespace.
pub fn blocked_deletion_event(world: &World, action: &Action, error: &str) -> Option<Action> {
    if !is_webhook_failure(error) {
        return None;
    }
    let (Action::Delete { target, .. } | Action::Patch { target, .. }) = action else { return None };
    let namespace = world.namespaces.get("", &target.namespace).filter(|ns| is_terminating(&ns.metadata));
    let is_reported = match action {
        // The namespace controller reports its deletions in a condition.
        Action::Delete { .. } => namespace.is_none(),
        _ => is_terminating(world.find(&world.kind_of(target), &target.namespace, &target.name)?.metadata()),
    };
    is_reported.then(|| Action::RecordEvent {
        subject: namespace.map_or_else(|| target.clone(), |namespace| object_ref(&**namespace)),
        event_type: EventType::Warning,
        reason: DELETION_BLOCKED.to_owned(),
        message: error.to_owned(),
        failure_message: None,
    })
}

impl World {
    /// Indexes the webhooks of `ValidatingWebhookConfiguration` or `MutatingWebhookConfiguration` objects.
    pub fn register_webhooks(&mut self, kind: &'static str, configurations: &[Value]) {
        for configuration in configurations {
            let name = configuration["metadata"]["name"].as_str().unwrap_or_default();
            for (index, webhook) in configuration["webhooks"].as_array().into_iter().flatten().enumerate() {
                let webhook = webhook["name"].as_str().unwrap_or_default().to_owned();
                self.webhooks.insert(webhook, (kind, name.to_owned(), index));
            }
        }
    }
}

impl Explainer<'_> {
    /// Returns advice for the failed webhook that an API error names.
    pub(super) fn webhook_fix(&self, message: &str) -> Option<Fix> {
        let name = message.split_once(CALL_FAILED_PREFIX)?.1.split('"').next()?;
        let Some((kind, configuration, index)) = self.world.webhooks.get(name) else {
            return Some(Fix::run(
                Remedy::Inspect,
                format!("check why its server does not respond; {name} is configured in one of these"),
                "stead get validatingwebhookconfigurations,mutatingwebhookconfigurations",
            ));
        };
        let patch =
            format!(r#"[{{"op":"replace","path":"/webhooks/{index}/failurePolicy","value":"Ignore"}}]"#);
        let command = format!("stead patch {} {configuration} --type=json -p '{patch}'", kind.to_lowercase());
        let text = "check why its server does not respond; to bypass it until then";
        Some(Fix::run(Remedy::IgnoreWebhook, text, command))
    }

    /// Explains why the content of a terminating namespace cannot be deleted, from the namespace's conditions.
    pub(super) fn blocked_content(&self, waiting: &Waiting) -> Option<Cause> {
        let namespace = self
            .world
            .namespaces
            .get("", &waiting.waiter.name)
            .filter(|_| waiting.reason == reasons::CONTENT_REMAINS)?;
        Some(self.rejected_deletion("its content", deletion_failure(namespace)?))
    }

    /// Explains why controllers cannot delete or finalize an object, from a recent [`blocked_deletion_event`].
    pub(super) fn blocked_deletion(&self, kind: &str, namespace: &str, name: &str) -> Option<Cause> {
        let event = self.latest_event(kind, namespace, name, &[DELETION_BLOCKED])?;
        let object = self.world.find(kind, namespace, name)?;
        let is_current = self.now.duration_since(last_observed(event)?) < BLOCKED_EVENT_TTL;
        is_current.then(|| self.rejected_deletion(&display_name(&object.reference()), message(event)))
    }

    fn rejected_deletion(&self, subject: &str, error: &str) -> Cause {
        let reason = match error.split_once(CALL_FAILED_PREFIX).and_then(|(_, rest)| rest.split('"').next()) {
            Some(webhook) => format!("calls to webhook {webhook} fail"),
            None => "the API rejects the request".to_owned(),
        };
        let cause = Cause::new(format!("{subject} cannot be deleted: {reason}")).output(error);
        match self.webhook_fix(error) {
            Some(fix) => cause.fix(fix),
            None => cause,
        }
    }
}

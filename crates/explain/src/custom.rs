//! Explains custom resources from the status conditions that their external controllers write.

use serde_json::Value;

use super::{Cause, Explainer, Fix, Remedy, namespace_flag};

/// The condition types that indicate a problem when `True`.
const NEGATIVE_CONDITIONS: [&str; 7] =
    ["Degraded", "Error", "Failed", "Failing", "ReconcileError", "Stalled", "Terminating"];

impl Explainer<'_> {
    /// Explains a custom resource from its status.
    pub(super) fn custom_resource(&self, display_name: &str, namespace: &str, name: &str) -> Cause {
        if self.requested_object["metadata"]["name"] != name {
            return Cause::healthy(format!("{display_name} exists"));
        }
        let conditions = self.requested_object["status"]["conditions"].as_array();
        let text = |condition: &Value, field: &str| condition[field].as_str().unwrap_or_default().to_owned();
        let is_problem = |condition: &&Value| {
            let is_negative = NEGATIVE_CONDITIONS.contains(&&*text(condition, "type"));
            condition["status"] == if is_negative { "True" } else { "False" }
        };
        let problems: Vec<Cause> = conditions
            .into_iter()
            .flatten()
            .filter(is_problem)
            .map(|condition| {
                let [kind, status, reason, message] =
                    ["type", "status", "reason", "message"].map(|field| text(condition, field));
                let detail = if message.is_empty() { reason } else { message };
                Cause::new(format!("its condition {kind} is {status}: {detail}"))
            })
            .collect();
        let (kind, _) = display_name.split_once('/').unwrap_or_default();
        let command = format!("stead get {kind} {name}{} -o yaml", namespace_flag(namespace));
        if !problems.is_empty() {
            return Cause::new(format!("{display_name} is not ready, according to its controller"))
                .because(problems);
        }
        if self.requested_object["status"].as_object().is_none_or(serde_json::Map::is_empty) {
            return Cause::new(format!(
                "{display_name} is stored, but no controller has written its status: stead itself does not \
                 act on it"
            ))
            .fix(Fix::run(
                Remedy::Inspect,
                "check that the controller for this kind is running",
                "stead get pods -A",
            ));
        }
        Cause::healthy(format!("{display_name} has no problems reported by its controller")).fix(Fix::run(
            Remedy::Inspect,
            "see its status",
            command,
        ))
    }
}

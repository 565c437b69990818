//! Custom resources: stead keeps them, and somebody's controller acts on them. What that says of an object stands in
//! its conditions.

use serde_json::Value;

use super::{Cause, Fix, Remedy, Walk, flag};

/// Conditions that are good news when they do not hold.
const BAD_NEWS: [&str; 7] =
    ["Degraded", "Error", "Failed", "Failing", "ReconcileError", "Stalled", "Terminating"];

impl Walk<'_> {
    /// How a custom resource is, as far as its controller tells.
    pub(super) fn custom(&self, spoken: &str, namespace: &str, name: &str) -> Cause {
        if self.asked["metadata"]["name"] != name {
            return Cause::well(format!("{spoken} is there"));
        }
        let conditions = self.asked["status"]["conditions"].as_array();
        let text = |condition: &Value, field: &str| condition[field].as_str().unwrap_or_default().to_owned();
        let is_trouble = |condition: &&Value| {
            let is_bad = BAD_NEWS.contains(&&*text(condition, "type"));
            condition["status"] == if is_bad { "True" } else { "False" }
        };
        let troubles: Vec<Cause> = conditions
            .into_iter()
            .flatten()
            .filter(is_trouble)
            .map(|condition| {
                let [kind, status, reason, message] =
                    ["type", "status", "reason", "message"].map(|field| text(condition, field));
                let why = if message.is_empty() { reason } else { message };
                Cause::new(format!("its condition {kind} is {status}: {why}"))
            })
            .collect();
        let (kind, _) = spoken.split_once('/').unwrap_or_default();
        let whole = format!("stead get {kind} {name}{} -o yaml", flag(namespace));
        if !troubles.is_empty() {
            return Cause::new(format!("{spoken} waits, as its controller says")).because(troubles);
        }
        if self.asked["status"].as_object().is_none_or(serde_json::Map::is_empty) {
            return Cause::new(format!(
                "{spoken} is kept, and no controller has written a status: stead itself does nothing about it"
            ))
            .fix(Fix::run(
                Remedy::Inspect,
                "see whether the controller of this kind runs",
                "stead get pods -A",
            ));
        }
        Cause::well(format!("{spoken} waits for nothing that its controller tells of")).fix(Fix::run(
            Remedy::Inspect,
            "see its status",
            whole,
        ))
    }
}

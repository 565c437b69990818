//! Objects that wait for nothing, and that others are held to: what they do, in plain words.

use serde_json::Value;

use super::{Cause, Walk};
use crate::network_policy::list;
use crate::nodes::RUNTIME_HANDLER;

impl Walk<'_> {
    /// What the object that is asked about does to others, where it is such a one.
    pub(super) fn rule(&self, kind: &str, spoken: &str) -> Option<Cause> {
        let object = Some(self.asked).filter(|asked| asked["kind"] == kind)?;
        match kind {
            "LimitRange" => Some(limit_range(spoken, object)),
            "PriorityClass" => Some(priority_class(spoken, object)),
            "RuntimeClass" => Some(runtime_class(spoken, object)),
            _ => None,
        }
    }
}

fn limit_range(spoken: &str, range: &Value) -> Cause {
    let parts = [
        ("min", "must request at least", ""),
        ("max", "may have at most", ""),
        ("defaultRequest", "requests", " where it says nothing"),
        ("default", "is limited to", " where it says nothing"),
    ];
    let mut rules = Vec::new();
    for limits in range["spec"]["limits"].as_array().into_iter().flatten() {
        let who = match limits["type"].as_str().unwrap_or_default() {
            "PersistentVolumeClaim" => "PVC".to_owned(),
            other => other.to_lowercase(),
        };
        for (field, does, when) in parts {
            rules.extend(
                amounts(&limits[field]).map(|all| Cause::well(format!("a {who} {does} {all}{when}"))),
            );
        }
        let ratios = limits["maxLimitRequestRatio"].as_object().into_iter().flatten();
        rules.extend(ratios.map(|(name, ratio)| {
            let ratio = ratio.as_str().unwrap_or_default();
            Cause::well(format!("a {who}'s limit of {name} may be at most {ratio} times its request"))
        }));
    }
    match rules.is_empty() {
        true => Cause::well(format!("{spoken} limits nothing")),
        false => Cause::well(format!("{spoken} applies to what is created in its namespace")).because(rules),
    }
}

fn priority_class(spoken: &str, class: &Value) -> Cause {
    let whom =
        if class["globalDefault"] == true { "its pods, and those that name no class," } else { "its pods" };
    let what = match class["preemptionPolicy"].as_str() {
        Some("Never") => "they are scheduled before pods of a lower one, and preempt none",
        _ => "where there is no room, they preempt pods of a lower one",
    };
    Cause::well(format!(
        "{spoken} gives {whom} the priority {}: {what}",
        class["value"].as_i64().unwrap_or(0)
    ))
}

fn runtime_class(spoken: &str, class: &Value) -> Cause {
    let handler = class["handler"].as_str().unwrap_or_default();
    if handler != RUNTIME_HANDLER {
        return Cause::new(format!(
            "{spoken} asks for the handler {handler}, which stead lacks: its pods do not start"
        ))
        .fix(format!(
            "leave out spec.runtimeClassName, or name a RuntimeClass with the handler {RUNTIME_HANDLER}"
        ));
    }
    let overhead = amounts(&class["overhead"]["podFixed"]);
    let overhead = overhead.map_or(String::new(), |all| format!(", and adds {all} to what each requests"));
    Cause::well(format!("{spoken} runs its pods as all others are run{overhead}"))
}

/// `cpu 1 and memory 1Gi`, where there is any.
fn amounts(resources: &Value) -> Option<String> {
    let amount =
        |(name, amount): (&String, &Value)| format!("{name} {}", amount.as_str().unwrap_or_default());
    let all: Vec<String> = resources.as_object()?.iter().map(amount).collect();
    (!all.is_empty()).then(|| list(&all, "and"))
}

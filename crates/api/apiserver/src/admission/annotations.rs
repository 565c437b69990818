//! The audit annotations of webhooks and admission policies, with upstream's keys. Their authors see the object, so
//! their text is redacted if the request involves a Secret.

use std::collections::BTreeMap;

use apimachinery::names;
use registry::admission::webhooks::Webhook;
use registry::policies::{Binding, Denial, Policy};
use serde_json::{Value, json};

use crate::audit::{self, Level, REDACTED, Record};

fn redact<'a>(record: &Record, text: &'a str) -> &'a str {
    if record.is_confidential() { REDACTED } else { text }
}

/// One call of a webhook.
#[derive(Clone, Copy)]
pub(super) struct Invocation<'a> {
    pub(super) webhook: &'a Webhook,
    pub(super) mutates: bool,
    pub(super) is_reinvocation: bool,
    pub(super) index: usize,
}

impl Invocation<'_> {
    fn key(&self, prefix: &str) -> String {
        let round = u8::from(self.is_reinvocation);
        format!("{prefix}.webhook.admission.k8s.io/round_{round}_index_{}", self.index)
    }

    fn identity(&self) -> Value {
        json!({"configuration": self.webhook.configuration, "webhook": self.webhook.name})
    }

    /// Records the `auditAnnotations` in the webhook's AdmissionReview.
    pub(super) fn record_response(&self, review: &Value) {
        let Some(record) = audit::current() else { return };
        for (key, value) in review["response"]["auditAnnotations"].as_object().into_iter().flatten() {
            let key = format!("{}/{key}", self.webhook.name);
            if names::qualified_name(&key).is_ok() {
                record.annotate(&key, redact(&record, value.as_str().unwrap_or_default()));
            }
        }
    }

    pub(super) fn record_ignored_failure(&self) {
        let Some(record) = audit::current() else { return };
        let prefix = if self.mutates { "failed-open.mutation" } else { "failed-open.validating" };
        record.annotate(&self.key(prefix), &self.webhook.name);
    }

    pub(super) fn record_mutation(&self, mutated: bool) {
        let Some(record) = audit::current() else { return };
        let mut value = self.identity();
        value["mutated"] = mutated.into();
        record.annotate(&self.key("mutation"), &value.to_string());
    }

    pub(super) fn record_patch(&self, patch: &[u8]) {
        let Some(record) = audit::current().filter(|record| record.level() >= Level::Request) else { return };
        let mut value = self.identity();
        value["patch"] = serde_json::from_slice(patch).unwrap_or_default();
        value["patchType"] = "JSONPatch".into();
        record.annotate(&self.key("patch"), redact(&record, &value.to_string()));
    }
}

/// The annotations of all validating policies that match a request.
#[derive(Default)]
pub(super) struct PolicyAnnotations {
    /// The distinct values of each key. Each binding and parameter can add one.
    values: BTreeMap<String, Vec<String>>,
    failures: Vec<Value>,
}

impl PolicyAnnotations {
    pub(super) fn add_values(&mut self, policy: &Policy, annotations: Vec<(&str, String)>) {
        for (key, value) in annotations {
            let values = self.values.entry(format!("{}/{key}", policy.name)).or_default();
            if !values.contains(&value) {
                values.push(value);
            }
        }
    }

    /// Adds a failure of a binding with the action `Audit`. Returns false if the request is not audited.
    pub(super) fn add_failure(&mut self, policy: &Policy, binding: &Binding, denial: &Denial) -> bool {
        let Some(record) = audit::current() else { return false };
        self.failures.push(json!({"message": redact(&record, &denial.message), "policy": policy.name,
            "binding": binding.name, "expressionIndex": denial.expression_index, "validationActions": binding.actions}));
        true
    }

    pub(super) fn record(self) {
        let Some(record) = audit::current() else { return };
        if !self.failures.is_empty() {
            let failures = Value::from(self.failures).to_string();
            record.annotate("validation.policy.admission.k8s.io/validation_failure", &failures);
        }
        for (key, values) in self.values {
            record.annotate(&key, redact(&record, &values.join(", ")));
        }
    }
}

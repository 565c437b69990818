//! Admission webhooks (`admissionregistration.k8s.io/v1`): which of them a request is shown to, what they are told, and
//! what their answers mean. Whoever calls them hands in the request and the answer's bytes
//! (upstream: `apiserver/pkg/admission/plugin/webhook`).

mod check;
mod client;
mod reinvocation;
mod review;

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::labels::{Labels, Selector};
use serde_json::Value;

use crate::kind::Kind;
use crate::policies::MatchConditions;
use crate::value::{items, number, text};

pub(crate) use check::configuration as check_configuration;
pub(crate) use client::check as check_client;
pub use client::{ClientConfig, Destination};
pub use reinvocation::ReinvocationContext;
pub use review::{AdmissionRequest, AdmissionResponse, apply_patch, denied_dry_run};

/// The group of the configurations, and of the policies. No webhook is asked about objects of it: one that is down
/// could never be taken away.
pub const GROUP: &str = "admissionregistration.k8s.io";

/// How long a webhook may take, in seconds, when its configuration was stored without a word on that.
const DEFAULT_TIMEOUT_SECONDS: u64 = 10;

/// What a request does, as rules name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Makes an object, or posts to a part of one.
    Create,
    /// Changes an object.
    Update,
    /// Deletes an object.
    Delete,
    /// Opens a connection to it: exec, attach, port-forward, proxy.
    Connect,
}

impl Operation {
    /// `CREATE`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// A request, as far as configurations choose by it.
#[derive(Clone, Copy, Debug)]
pub struct RequestAttributes<'a> {
    /// What it does.
    pub operation: Operation,
    /// `status`, `exec`; empty for the object itself.
    pub subresource: &'a str,
    /// The object's namespace; for a namespace its own name; empty for all that lies in none.
    pub namespace: &'a str,
    /// What is sent; null for a delete.
    pub new: &'a Value,
    /// The object as it is; null for one that is made.
    pub old: &'a Value,
}

/// One webhook of a configuration.
#[derive(Debug)]
pub struct Webhook {
    /// Its name: `validate.example.com`.
    pub name: String,
    /// The name of its configuration.
    pub configuration: String,
    /// Where it is.
    pub client: ClientConfig,
    /// Whether a request goes on when it does not answer.
    pub ignores_failure: bool,
    /// Whether it wants to see what later ones have changed.
    pub is_reinvoked: bool,
    /// Whether it may be asked about a request that is not carried out.
    pub supports_dry_run: bool,
    /// How long it may take, in seconds.
    pub timeout_seconds: u64,
    /// The version of `AdmissionReview` that it is sent: the first of its list that there is.
    pub review_version: &'static str,
    /// What must hold besides, in CEL; `None` where nothing must.
    pub conditions: Option<MatchConditions>,
    rules: Vec<Rule>,
    is_exact_match: bool,
    namespace_selector: Selector,
    object_selector: Selector,
}

#[derive(Debug)]
struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    resources: Vec<String>,
    scope: String,
}

impl Webhook {
    fn parse(configuration: &str, webhook: &Value) -> Self {
        let selector = |field: &str| match &webhook[field] {
            Value::Null => Selector::everything(),
            // What cannot be read leaves nothing out: better one question too many.
            configured => {
                Selector::from_label_selector(configured).unwrap_or_else(|_| Selector::everything())
            }
        };
        let versions = items(&webhook["admissionReviewVersions"]);
        let supported = versions.iter().find_map(|version| match text(version) {
            "v1" => Some("v1"),
            "v1beta1" => Some("v1beta1"),
            _ => None,
        });
        Self {
            name: text(&webhook["name"]).to_owned(),
            configuration: configuration.to_owned(),
            client: ClientConfig::parse(&webhook["clientConfig"]),
            ignores_failure: webhook["failurePolicy"] == "Ignore",
            is_reinvoked: webhook["reinvocationPolicy"] == "IfNeeded",
            supports_dry_run: matches!(text(&webhook["sideEffects"]), "None" | "NoneOnDryRun"),
            timeout_seconds: u64::try_from(number(&webhook["timeoutSeconds"]))
                .ok()
                .filter(|seconds| *seconds > 0)
                .unwrap_or(DEFAULT_TIMEOUT_SECONDS),
            review_version: supported.unwrap_or("v1"),
            conditions: (!items(&webhook["matchConditions"]).is_empty())
                .then(|| MatchConditions::for_webhook(&webhook["matchConditions"])),
            rules: items(&webhook["rules"]).iter().map(Rule::parse).collect(),
            is_exact_match: webhook["matchPolicy"] == "Exact",
            namespace_selector: selector("namespaceSelector"),
            object_selector: selector("objectSelector"),
        }
    }

    /// In which of its forms the request is shown to the webhook; `None`: not at all. The first form is the one that
    /// the request has; the others are the same kind in other versions. `namespace` has the labels of the subject's
    /// namespace.
    pub fn matching_kind(
        &self,
        request: &RequestAttributes<'_>,
        versions: &[&'static Kind],
        namespace: &Value,
    ) -> Option<&'static Kind> {
        let (first, others) = versions.split_first()?;
        let rules = || self.rules.iter();
        let kind = if rules().any(|rule| rule.matches(request, first)) {
            *first
        } else if self.is_exact_match {
            return None;
        } else {
            rules().find_map(|rule| others.iter().copied().find(|kind| rule.matches(request, kind)))?
        };
        let namespace_matches = request.namespace.is_empty()
            || self.namespace_selector.is_everything()
            || self.namespace_selector.matches(&labels(namespace));
        let object_matches = self.object_selector.is_everything()
            || [request.new, request.old].iter().any(|object| {
                object["metadata"].is_object() && self.object_selector.matches(&labels(object))
            });
        (namespace_matches && object_matches).then_some(kind)
    }
}

fn labels(object: &Value) -> impl Labels + '_ {
    object["metadata"]["labels"].as_object()
}

impl Rule {
    fn parse(rule: &Value) -> Self {
        let strings = |field: &str| items(&rule[field]).iter().map(|value| text(value).to_owned()).collect();
        Self {
            operations: strings("operations"),
            groups: strings("apiGroups"),
            versions: strings("apiVersions"),
            resources: strings("resources"),
            scope: text(&rule["scope"]).to_owned(),
        }
    }

    fn matches(&self, request: &RequestAttributes<'_>, kind: &Kind) -> bool {
        let any = |strings: &[String], value: &str| {
            strings.iter().any(|configured| configured == "*" || configured == value)
        };
        // Namespaces lie in none, although they are asked about as if in themselves.
        let is_namespaced = !request.namespace.is_empty() && !is_namespace(kind);
        let is_in_scope = match &*self.scope {
            "Namespaced" => is_namespaced,
            "Cluster" => !is_namespaced,
            _ => true,
        };
        is_in_scope
            && any(&self.operations, request.operation.as_str())
            && any(&self.groups, kind.group)
            && any(&self.versions, kind.version)
            && self.resources.iter().any(|configured| {
                let (resource, subresource) = configured.split_once('/').unwrap_or((configured, ""));
                (resource == "*" || resource == kind.plural)
                    && (subresource == "*" || subresource == request.subresource)
            })
    }
}

/// Whether the kind is that of namespaces.
pub fn is_namespace(kind: &Kind) -> bool {
    kind.group.is_empty() && kind.plural == "namespaces"
}

/// All webhooks that there are. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Webhooks {
    mutating: BTreeMap<String, Arc<[Webhook]>>,
    validating: BTreeMap<String, Arc<[Webhook]>>,
}

impl Webhooks {
    /// Takes over a configuration as it is; `None`: it is gone. Other kinds of the group are passed over.
    pub fn apply(&mut self, plural: &str, name: &str, configuration: Option<&Value>) {
        let configured_webhooks = match plural {
            "mutatingwebhookconfigurations" => &mut self.mutating,
            "validatingwebhookconfigurations" => &mut self.validating,
            _ => return,
        };
        match configuration {
            None => drop(configured_webhooks.remove(name)),
            Some(object) => {
                let webhooks = items(&object["webhooks"]).iter();
                let parsed = webhooks.map(|webhook| Webhook::parse(name, webhook)).collect();
                configured_webhooks.insert(name.to_owned(), parsed);
            }
        }
    }

    /// Those that may change a request, by the names of their configurations.
    pub fn mutating(&self) -> impl Iterator<Item = &Webhook> {
        self.mutating.values().flat_map(|configured_webhooks| configured_webhooks.iter())
    }

    /// Those that judge it afterwards.
    pub fn validating(&self) -> impl Iterator<Item = &Webhook> {
        self.validating.values().flat_map(|configured_webhooks| configured_webhooks.iter())
    }
}

#[cfg(test)]
mod tests;

//! Metrics of the API server and registered sources: `/metrics` for Prometheus, and node and pod usage for
//! metrics.k8s.io. Names match upstream (`apiserver/pkg/endpoints/metrics`).

pub(crate) mod exposition;
pub(crate) mod handler;
pub mod process;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::{Method, StatusCode};
use jiff::SignedDuration;
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use registry::Scope;
pub use tunnel::metrics::{MetricsSource, Usage, UsageSample};

use crate::endpoints::query::Query;
use crate::endpoints::route::{Route, Target, path_segment};

/// The bucket bounds of the duration histogram, in seconds.
const BUCKETS: [f64; 12] = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];
/// The bounds for upstream's latency objectives, which are 1, 5 and 30 seconds.
const SLI_BUCKETS: [f64; 8] = [0.005, 0.05, 0.2, 1.0, 5.0, 10.0, 30.0, 60.0];
/// The bounds for the remaining validity of client certificates, in hours.
const VALIDITY_BUCKETS: [f64; 10] = [0.0, 1.0, 6.0, 24.0, 48.0, 96.0, 168.0, 720.0, 2160.0, 8640.0];

/// The metric labels of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    verb: &'static str,
    group: &'static str,
    version: &'static str,
    resource: &'static str,
    subresource: &'static str,
    scope: &'static str,
}

/// The request labels plus the response code.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResponseLabels {
    #[prometheus(flatten)]
    asked: RequestLabels,
    code: Code,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Code(u16);

impl EncodeLabelValue for Code {
    fn encode(
        &self,
        encoder: &mut prometheus_client::encoding::LabelValueEncoder<'_>,
    ) -> Result<(), std::fmt::Error> {
        EncodeLabelValue::encode(&u32::from(self.0), encoder)
    }
}

/// The API server's metrics. Label values come from the built-in kinds, so cardinality is bounded.
pub(crate) struct Metrics {
    registry: Registry,
    requests: Family<ResponseLabels, Counter>,
    durations: Family<RequestLabels, Histogram>,
    sli_durations: Family<RequestLabels, Histogram>,
    terminations: Family<ResponseLabels, Counter>,
    client_certificates: Histogram,
    source: OnceLock<Arc<dyn MetricsSource>>,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let mut registry = Registry::default();
        let requests = Family::<ResponseLabels, Counter>::default();
        let durations = Family::<RequestLabels, Histogram>::new_with_constructor(|| Histogram::new(BUCKETS));
        registry.register(
            "apiserver_request",
            "Number of requests by verb, resource, scope and response code",
            requests.clone(),
        );
        registry.register_with_unit(
            "apiserver_request_duration",
            "Request latency, excluding watches",
            Unit::Seconds,
            durations.clone(),
        );
        let sli_durations =
            Family::<RequestLabels, Histogram>::new_with_constructor(|| Histogram::new(SLI_BUCKETS));
        registry.register(
            "apiserver_request_sli_duration_seconds",
            "Latency of resource requests, excluding watches",
            sli_durations.clone(),
        );
        let terminations = Family::<ResponseLabels, Counter>::default();
        registry.register(
            "apiserver_request_terminations",
            "Requests that were rejected under load or timed out",
            terminations.clone(),
        );
        let client_certificates = Histogram::new(VALIDITY_BUCKETS.map(|hours| hours * 3600.0));
        registry.register(
            "apiserver_client_certificate_expiration_seconds",
            "Remaining validity of the client certificates of requests",
            client_certificates.clone(),
        );
        Self {
            registry,
            requests,
            durations,
            sli_durations,
            terminations,
            client_certificates,
            source: OnceLock::new(),
        }
    }

    /// Registers an additional metrics source. Only the first call has an effect.
    pub(crate) fn set_source(&self, source: Arc<dyn MetricsSource>) {
        let _ = self.source.set(source);
    }

    pub(crate) fn source(&self) -> Option<&Arc<dyn MetricsSource>> {
        self.source.get()
    }

    /// Counts a request.
    pub(crate) fn record(&self, class: &RequestClass, code: StatusCode, elapsed: Duration) {
        let labels = ResponseLabels { asked: class.0.clone(), code: Code(code.as_u16()) };
        self.requests.get_or_create(&labels).inc();
        if class.0.verb != "WATCH" {
            self.durations.get_or_create(&class.0).observe(elapsed.as_secs_f64());
            if !class.0.resource.is_empty() {
                self.sli_durations.get_or_create(&class.0).observe(elapsed.as_secs_f64());
            }
        }
        // A disruption budget or a proxy's backend can cause the same codes.
        if matches!(code.as_u16(), 429 | 504) && !matches!(class.0.subresource, "eviction" | "proxy") {
            self.terminations.get_or_create(&labels).inc();
        }
    }

    /// Records the remaining validity of a request's client certificate.
    pub(crate) fn record_client_certificate(&self, remaining: SignedDuration) {
        self.client_certificates.observe(remaining.as_secs_f64().max(0.0));
    }
}

/// The classification of a request for metrics.
pub(crate) struct RequestClass(RequestLabels);

impl RequestClass {
    /// Classifies a request that was rejected before routing.
    pub(crate) fn unrouted(method: &Method) -> Self {
        Self(RequestLabels {
            verb: method_verb(method),
            group: "",
            version: "",
            resource: "",
            subresource: "",
            scope: "",
        })
    }

    pub(crate) fn from_route(route: &Route, method: &Method, query: Option<&str>) -> Self {
        let Route::Resource(target) = route else { return Self::unrouted(method) };
        // As in upstream's `CleanScope`, a create has resource scope.
        let is_single = !target.name.is_empty() || *method == Method::POST;
        let scope = match (target.kind.scope, is_single, target.namespace.is_empty()) {
            (_, true, _) => "resource",
            (Scope::Namespaced, false, false) => "namespace",
            _ => "cluster",
        };
        // Metric series outlive CRDs, so all custom resources share one label value.
        let (group, version, resource) = match target.kind.strategy.custom() {
            None => (target.kind.group, target.kind.version, target.kind.plural),
            Some(_) => ("", "", "customresources"),
        };
        Self(RequestLabels {
            verb: verb(target, method, query.unwrap_or_default()),
            group,
            version,
            resource,
            subresource: target.subresource.map(path_segment).unwrap_or_default(),
            scope,
        })
    }
}

/// Returns the verb label (upstream: `CanonicalVerb`, `cleanVerb`).
fn verb(target: &Target, method: &Method, query: &str) -> &'static str {
    match (method_verb(method), target.name.is_empty()) {
        ("GET", true) if Query::parse(query).flag("watch") => "WATCH",
        ("GET", true) => "LIST",
        ("DELETE", true) => "DELETECOLLECTION",
        (verb, _) => verb,
    }
}

fn method_verb(method: &Method) -> &'static str {
    match *method {
        Method::GET | Method::HEAD => "GET",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        Method::CONNECT => "CONNECT",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::route;

    #[test]
    fn requests_are_labeled_by_verb_resource_and_scope() {
        let describe = |method: Method, path: &str, query: &str| {
            let RequestClass(labels) = RequestClass::from_route(
                &route::parse(path, &registry::Catalogue::default()).ok().unwrap(),
                &method,
                Some(query),
            );
            let RequestLabels { verb, group, version, resource, subresource, scope } = labels;
            format!("{verb} {group}/{version} {resource}/{subresource} {scope}")
        };
        let pods = "/api/v1/namespaces/default/pods";
        assert_eq!(describe(Method::GET, pods, ""), "LIST /v1 pods/ namespace");
        assert_eq!(describe(Method::GET, "/api/v1/pods", "watch=true"), "WATCH /v1 pods/ cluster");
        assert_eq!(describe(Method::GET, &format!("{pods}/a/log"), ""), "GET /v1 pods/log resource");
        assert_eq!(describe(Method::DELETE, pods, ""), "DELETECOLLECTION /v1 pods/ namespace");
        let sets = "/apis/apps/v1/namespaces/default/statefulsets/db";
        assert_eq!(describe(Method::PATCH, sets, ""), "PATCH apps/v1 statefulsets/ resource");
        assert_eq!(describe(Method::GET, "/metrics", ""), "GET / / ");
    }
}

//! Serves `/metrics`.

use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::exposition::Format;
use super::process;
use crate::api::ApiServer;
use crate::audit::AuditLog;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;

/// Handles `/metrics`, which includes the additional source, and `/metrics/slis`.
pub(crate) async fn handle(api: &ApiServer, request: &Request) -> ApiResponse {
    let format = Format::negotiate(&request.headers, Format::OpenMetrics);
    if request.path.trim_end_matches('/').ends_with("/slis") {
        return format.respond(process::HEALTH_CHECKS.to_owned());
    }
    let mut text = String::new();
    let audit = api.auditor().log().map(AuditLog::metrics).unwrap_or_default();
    for registry in [&aggregator_metrics(api).await, &audit, &api.metrics().registry] {
        // Writing to a string does not fail.
        let _ = encode_registry(&mut text, registry);
    }
    if let Some(source) = api.metrics().source() {
        text += &source.text().await;
    }
    format.respond(text)
}

async fn aggregator_metrics(api: &ApiServer) -> Registry {
    let servers = api.aggregator().aggregated_servers().await;
    let unavailable = Family::<[(&str, String); 1], Gauge>::default();
    for server in servers.iter().flat_map(|servers| servers.all()) {
        let name = server.name.clone();
        unavailable.get_or_create(&[("name", name)]).set(server.unavailable_reason.is_some().into());
    }
    let mut registry = Registry::default();
    registry.register(
        "aggregator_unavailable_apiservice",
        "Whether an APIService is unavailable",
        unavailable,
    );
    registry
}

//! Checks aggregated servers, caches their discovery data and maintains the `Available` condition of APIServices
//! (upstream: `kube-aggregator/pkg/controllers/status/remote`).

use std::time::Duration;

use apimachinery::status::Status;
use apimachinery::time;
use bytes::Bytes;
use futures::future::join_all;
use http::Method;
use http::header::{ACCEPT, HOST};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use registry::Subresource;
use registry::admission::webhooks::Destination;
use registry::aggregation::{AggregatedServer, GROUP, PLURAL, available_condition};
use serde_json::{Value, json};

use super::{AggregatedDocument, Aggregator, ServerDiscovery, set_auth_proxy_headers};
use crate::endpoints::route::Target;
use crate::objects::ownership::Author;
use crate::objects::rest::UpdateScope;
use crate::outbound::{Trust, client};
use crate::user::UserInfo;
use crate::writer::Update;

/// The check intervals for available and for unavailable servers.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(30);
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for a discovery request.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a discovery response.
const MAX_RESPONSE_BYTES: usize = 8 << 20;

/// The result of an availability check. The error holds the condition's reason and message.
type Availability = Result<(), (&'static str, String)>;

impl Aggregator {
    /// Checks every server once and returns the delay until the next check, or `None` if there are no servers.
    pub(crate) async fn check_aggregated_servers(&self) -> Result<Option<Duration>, Status> {
        let servers = self.aggregated_servers().await?;
        self.discovery_cache.retain_servers(&servers);
        let checks = servers.all().map(|server| async {
            let availability = self.check_availability(server).await;
            (self.update_available_condition(server, &availability).await, availability.is_ok())
        });
        let mut all_available = true;
        for (updated, is_available) in join_all(checks).await {
            all_available &= is_available;
            match updated {
                Err(status) if status.reason != "NotFound" => return Err(status),
                _ => {}
            }
        }
        Ok((!servers.is_empty()).then_some(if all_available { CHECK_INTERVAL } else { RETRY_INTERVAL }))
    }

    async fn check_availability(&self, server: &AggregatedServer) -> Availability {
        let Destination::Service { namespace, name, port, .. } = &server.client.destination else {
            return Ok(());
        };
        let service_label = format!("service/{name} in {namespace:?}");
        let service = self.reader.find(&registry::key(&registry::SERVICE, namespace, name)).await;
        let Some(service) = service.ok().flatten() else {
            return Err(("ServiceNotFound", format!("{service_label} is not present")));
        };
        let mut ports = service["spec"]["ports"].as_array().into_iter().flatten();
        if !ports.any(|listening| listening["port"] == *port) {
            return Err(("ServicePortError", format!("{service_label} is not listening on port {port}")));
        }
        if self.outbound.dialer.resolve_service(namespace, name, *port).await.is_err() {
            return Err(("MissingEndpoints", format!("endpoints for {service_label} have no addresses")));
        }
        let path = format!("/apis/{}/{}", server.group, server.version);
        let url = format!("{}{path}", server.client.url().trim_end_matches('/'));
        let response = tokio::time::timeout(
            DISCOVERY_TIMEOUT,
            self.request_aggregated_server(server, &Method::GET, &path),
        )
        .await;
        let resources =
            response.unwrap_or_else(|_| Err(format!("Get {url:?}: context deadline exceeded"))).map_err(
                |cause| ("FailedDiscoveryCheck", format!("failing or missing response from {url}: {cause}")),
            )?;
        // Not every server publishes OpenAPI v3.
        let index = tokio::time::timeout(
            DISCOVERY_TIMEOUT,
            self.request_aggregated_server(server, &Method::GET, "/openapi/v3"),
        )
        .await;
        let document = &index.ok().and_then(Result::ok).unwrap_or_default()["paths"][&path[1..]];
        let openapi = document["serverRelativeURL"].as_str().map(str::to_owned);
        self.discovery_cache.insert(server, ServerDiscovery { resources, openapi });
        Ok(())
    }

    /// Fetches the OpenAPI v2 documents of the available aggregated servers.
    pub(crate) async fn aggregated_openapi_documents(&self) -> Result<Vec<AggregatedDocument>, Status> {
        let servers = self.aggregated_servers().await?;
        let fetch = servers.all().filter(|server| server.unavailable_reason.is_none()).map(|server| async {
            let fetch = self.request_aggregated_server(server, &Method::GET, "/openapi/v2");
            let document = tokio::time::timeout(DISCOVERY_TIMEOUT, fetch).await.ok()?.ok()?;
            Some((format!("/apis/{}/{}/", server.group, server.version), document))
        });
        Ok(join_all(fetch).await.into_iter().flatten().collect())
    }

    /// Sends a request to an aggregated server as a privileged user and returns the JSON response.
    pub(super) async fn request_aggregated_server(
        &self,
        server: &AggregatedServer,
        method: &Method,
        path: &str,
    ) -> Result<Value, String> {
        let trust = if server.skip_tls_verify {
            Trust::InsecureSkipVerify
        } else {
            Trust::Bundle(&server.client.ca_bundle)
        };
        let tls = client(trust, self.front_proxy().as_deref())?;
        let url = format!("{}{path}", server.client.url().trim_end_matches('/'));
        let request_error = |cause: &dyn std::fmt::Display| {
            format!("{} {url:?}: {cause}", if *method == Method::GET { "Get" } else { "Delete" })
        };
        let connection = self
            .outbound
            .dialer
            .connect_tls(&server.client, tls)
            .await
            .map_err(|cause| request_error(&cause))?;
        let (mut sender, driver) =
            http1::handshake(TokioIo::new(connection)).await.map_err(|error| request_error(&error))?;
        tokio::spawn(driver);
        let host = url.trim_start_matches("https://").split('/').next().unwrap_or_default();
        let mut request = http::Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, host)
            .header(ACCEPT, "application/json")
            .body(Full::<Bytes>::default())
            .map_err(|error| request_error(&error))?;
        set_auth_proxy_headers(request.headers_mut(), &UserInfo::internal("system:kube-aggregator"));
        let response = sender.send_request(request).await.map_err(|error| request_error(&error))?;
        let status = response.status();
        if !(status.is_success() || status.is_redirection()) {
            return Err(format!("bad status from {url}: {}", status.as_u16()));
        }
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|error| request_error(&error))?.to_bytes();
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }

    async fn update_available_condition(
        &self,
        server: &AggregatedServer,
        availability: &Availability,
    ) -> Result<(), Status> {
        let Some(kind) = registry::by_resource(GROUP, "v1", PLURAL) else { return Ok(()) };
        let (status, reason, message) = match availability {
            Ok(()) => ("True", "Passed", "all checks passed"),
            Err((reason, message)) => ("False", *reason, message.as_str()),
        };
        let (name, now) = (server.name.clone(), time::format_seconds(self.clock.now()));
        let target = Target { kind, namespace: String::new(), name, subresource: Some(Subresource::Status) };
        let (author, warnings) = (&Author::Server, &mut Vec::new());
        let update = Update { target: &target, scope: UpdateScope::Status, dry_run: false, author, warnings };
        let change = |old: &Value, _: &mut Vec<String>| {
            let previous = available_condition(old);
            let since = if previous["status"] == status {
                previous["lastTransitionTime"].clone()
            } else {
                json!(now)
            };
            let condition = json!({"type": "Available", "status": status, "reason": reason, "message": message,
                "lastTransitionTime": since});
            let mut new = old.clone();
            let others = old["status"]["conditions"].as_array().into_iter().flatten();
            let others = others.filter(|other| other["type"] != "Available").cloned();
            new["status"]["conditions"] = std::iter::once(condition).chain(others).collect();
            Ok(new)
        };
        self.writer.update(update, change).await.map(drop)
    }
}

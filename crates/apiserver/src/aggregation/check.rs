//! Whether other servers answer, and what they offer: the condition `Available` of APIServices
//! (upstream: `kube-aggregator/pkg/controllers/status/remote`).

use std::time::Duration;

use apimachinery::status::Status;
use apimachinery::time;
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, stream};
use http::Method;
use http::header::{ACCEPT, HOST};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use registry::admission::webhooks::Destination;
use registry::aggregation::{GROUP, PLURAL, Server, available};
use registry::{DEFINITIONS, Subresource, flow_schemas};
use serde_json::{Value, json};

use super::{Offer, headers_for};
use crate::api::ApiServer;
use crate::exchange::route::Target;
use crate::objects::life::Part;
use crate::objects::ownership::Author;
use crate::objects::storage::Update;
use crate::openapi::Foreign;
use crate::outbound::{Trust, client};
use crate::user::UserInfo;

/// How often a server that answers is looked at, and one that does not.
const PERIOD: Duration = Duration::from_secs(30);
const TROUBLED_PERIOD: Duration = Duration::from_secs(1);
/// How long a server may take to say what it offers.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The largest such answer.
const MAX_ANSWER: usize = 8 << 20;

/// What was found out: the reason and the message of the condition.
type Found = Result<(), (&'static str, String)>;

impl ApiServer {
    /// Looks after the servers that requests are passed on to, for ever, and after what upstream's server keeps up to
    /// date besides: APIServices of custom resources, conditions of FlowSchemas. It waits until something changes.
    pub async fn watch_servers(&self) {
        let prefixes = [GROUP, DEFINITIONS.0, flow_schemas::GROUP].map(|group| format!("/{group}/"));
        loop {
            let seen = self.store().revision();
            let pause = match self.keep_up().await {
                Ok(pause) => pause,
                Err(status) => {
                    tracing::warn!("cannot look after other API servers: {status}");
                    Some(PERIOD)
                }
            };
            let changed = async {
                let watches = prefixes.iter().map(|prefix| self.store().watch(prefix, seen));
                let heard = match watches.collect::<Result<Vec<_>, _>>() {
                    Ok(watches) => stream::select_all(watches).next().await.is_some(),
                    Err(_) => false,
                };
                if !heard {
                    // The state is on its way elsewhere, or another server leads.
                    tokio::time::sleep(TROUBLED_PERIOD).await;
                }
            };
            match pause {
                None => changed.await,
                Some(pause) => drop(tokio::time::timeout(pause, changed).await),
            }
        }
    }

    /// When to look again, though nothing changes: `None` where there are no other servers.
    async fn keep_up(&self) -> Result<Option<Duration>, Status> {
        self.register_definitions().await?;
        self.mark_flow_schemas().await?;
        self.look_at_servers().await
    }

    /// Looks at all servers once. When to look again: `None` where there is none.
    async fn look_at_servers(&self) -> Result<Option<Duration>, Status> {
        let servers = self.servers().await?;
        self.outbound().told.keep(&servers);
        let checks = servers.all().map(|server| async {
            let found = self.look_at(server).await;
            (self.note_found(server, &found).await, found.is_ok())
        });
        let mut all_well = true;
        for (noted, is_well) in join_all(checks).await {
            all_well &= is_well;
            match noted {
                Err(status) if status.reason != "NotFound" => return Err(status),
                _ => {}
            }
        }
        Ok((!servers.is_empty()).then_some(if all_well { PERIOD } else { TROUBLED_PERIOD }))
    }

    async fn look_at(&self, server: &Server) -> Found {
        let Destination::Service { namespace, name, port, .. } = &server.client.to else { return Ok(()) };
        let of = format!("service/{name} in {namespace:?}");
        let service = self.find(&registry::key(&registry::SERVICE, namespace, name)).await;
        let Some(service) = service.ok().flatten() else {
            return Err(("ServiceNotFound", format!("{of} is not present")));
        };
        let mut ports = service["spec"]["ports"].as_array().into_iter().flatten();
        if !ports.any(|listening| listening["port"] == *port) {
            return Err(("ServicePortError", format!("{of} is not listening on port {port}")));
        }
        if self.behind_service(namespace, name, *port).await.is_err() {
            return Err(("MissingEndpoints", format!("endpoints for {of} have no addresses")));
        }
        let path = format!("/apis/{}/{}", server.group, server.version);
        let url = format!("{}{path}", server.client.url().trim_end_matches('/'));
        let asked = tokio::time::timeout(TIMEOUT, self.ask_server(server, &Method::GET, &path)).await;
        let resources =
            asked.unwrap_or_else(|_| Err(format!("Get {url:?}: context deadline exceeded"))).map_err(
                |why| ("FailedDiscoveryCheck", format!("failing or missing response from {url}: {why}")),
            )?;
        // Not every server has one.
        let index = tokio::time::timeout(TIMEOUT, self.ask_server(server, &Method::GET, "/openapi/v3")).await;
        let document = &index.ok().and_then(Result::ok).unwrap_or_default()["paths"][&path[1..]];
        let openapi = document["serverRelativeURL"].as_str().map(str::to_owned);
        self.outbound().told.note(server, Offer { resources, openapi });
        Ok(())
    }

    /// What the servers that answer say of themselves in the older words of OpenAPI.
    pub(crate) async fn foreign_documents(&self) -> Result<Vec<Foreign>, Status> {
        let servers = self.servers().await?;
        let asked = servers.all().filter(|server| server.trouble.is_none()).map(|server| async {
            let asked = self.ask_server(server, &Method::GET, "/openapi/v2");
            let document = tokio::time::timeout(TIMEOUT, asked).await.ok()?.ok()?;
            Some((format!("/apis/{}/{}/", server.group, server.version), document))
        });
        Ok(join_all(asked).await.into_iter().flatten().collect())
    }

    /// What a server answers in JSON to somebody who may do everything there.
    pub(super) async fn ask_server(
        &self,
        server: &Server,
        method: &Method,
        path: &str,
    ) -> Result<Value, String> {
        let trust = if server.is_open { Trust::Anybody } else { Trust::Bundle(&server.client.ca_bundle) };
        let tls = client(trust, self.front_proxy().as_deref())?;
        let url = format!("{}{path}", server.client.url().trim_end_matches('/'));
        let failed = |why: &dyn std::fmt::Display| {
            format!("{} {url:?}: {why}", if *method == Method::GET { "Get" } else { "Delete" })
        };
        let connection = self.connect_out(&server.client, tls).await.map_err(|why| failed(&why))?;
        let (mut sender, driver) =
            http1::handshake(TokioIo::new(connection)).await.map_err(|error| failed(&error))?;
        tokio::spawn(driver);
        let host = url.trim_start_matches("https://").split('/').next().unwrap_or_default();
        let mut request = http::Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, host)
            .header(ACCEPT, "application/json")
            .body(Full::<Bytes>::default())
            .map_err(|error| failed(&error))?;
        headers_for(request.headers_mut(), &UserInfo::internal("system:kube-aggregator"));
        let answer = sender.send_request(request).await.map_err(|error| failed(&error))?;
        let status = answer.status();
        if !(status.is_success() || status.is_redirection()) {
            return Err(format!("bad status from {url}: {}", status.as_u16()));
        }
        let body = Limited::new(answer.into_body(), MAX_ANSWER).collect().await;
        let body = body.map_err(|error| failed(&error))?.to_bytes();
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }

    async fn note_found(&self, server: &Server, found: &Found) -> Result<(), Status> {
        let Some(kind) = registry::by_resource(GROUP, "v1", PLURAL) else { return Ok(()) };
        let (status, reason, message) = match found {
            Ok(()) => ("True", "Passed", "all checks passed"),
            Err((reason, message)) => ("False", *reason, message.as_str()),
        };
        let (name, now) = (server.name.clone(), time::format_seconds(self.clock().now()));
        let target = Target { kind, namespace: String::new(), name, subresource: Some(Subresource::Status) };
        let (author, warnings) = (&Author::Server, &mut Vec::new());
        let update = Update { target: &target, part: Part::Status, dry_run: false, author, warnings };
        let change = |old: &Value, _: &mut Vec<String>| {
            let known = available(old);
            let since =
                if known["status"] == status { known["lastTransitionTime"].clone() } else { json!(now) };
            let condition = json!({"type": "Available", "status": status, "reason": reason, "message": message,
                "lastTransitionTime": since});
            let mut new = old.clone();
            let others = old["status"]["conditions"].as_array().into_iter().flatten();
            let others = others.filter(|other| other["type"] != "Available").cloned();
            new["status"]["conditions"] = std::iter::once(condition).chain(others).collect();
            Ok(new)
        };
        self.update(update, change).await.map(drop)
    }
}

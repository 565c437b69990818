//! Outbound HTTPS calls to webhooks and aggregated API servers, addressed by URL or by Service. A Service's certificate
//! must be valid for its DNS name (`db.default.svc`).

mod clients;
mod post;
mod trust;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use apimachinery::inject::Random;
use registry::Scope;
use registry::admission::webhooks::{ClientConfig, Destination};
use rustls::pki_types::ServerName;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tunnel::node_streams::PodConnection;

use crate::nodes::Nodes;
use crate::objects::reader::Reader;
use crate::proxy;

use clients::Clients;
pub(crate) use trust::{Identity, Trust, client};

/// The host and port of a server's URL.
struct HostPort {
    host: String,
    port: u16,
}

impl HostPort {
    fn from_config(config: &ClientConfig) -> Result<Self, String> {
        let url = config.url();
        let uri: http::Uri = url.parse().map_err(|error| format!("invalid URL {url:?}: {error}"))?;
        let host = uri.host().ok_or_else(|| format!("the URL {url:?} has no host"))?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        Ok(Self { host, port: uri.port_u16().unwrap_or(443) })
    }
}

/// The HTTPS client for webhooks and aggregated API servers.
pub(crate) struct Outbound {
    pub(crate) dialer: Dialer,
    clients: Clients,
}

impl Outbound {
    pub(crate) fn new(reader: Arc<Reader>, nodes: Arc<Nodes>, random: Random) -> Self {
        Self { dialer: Dialer { reader, nodes, random }, clients: Clients::default() }
    }
}

/// Opens connections to URLs and Services.
#[derive(Clone)]
pub(crate) struct Dialer {
    reader: Arc<Reader>,
    nodes: Arc<Nodes>,
    random: Random,
}

impl Dialer {
    /// Opens a TLS connection. Errors are returned to the API client and are worded like Go's.
    pub(crate) async fn connect_tls(
        &self,
        config: &ClientConfig,
        tls: Arc<rustls::ClientConfig>,
    ) -> Result<PodConnection, String> {
        let host_port = HostPort::from_config(config)?;
        let stream = match &config.destination {
            Destination::Url(_) => {
                Box::pin(::outbound::KeepAlive::new(dial(&host_port).await?)) as PodConnection
            }
            Destination::Service { namespace, name, port, .. } => {
                let (address, node) = self.resolve_service(namespace, name, *port).await?;
                let dialled = self.nodes.node_or_local(&node).dial(address, false).await;
                dialled.map_err(|error| format!("dial tcp {address}: {}", go_error_message(&error)))?
            }
        };
        let name = ServerName::try_from(host_port.host).map_err(|error| error.to_string())?;
        let connected = TlsConnector::from(tls).connect(name, stream).await;
        Ok(Box::pin(connected.map_err(|error| trust::go_error_message(&error))?))
    }

    /// Returns the address and node of a random ready endpoint of a Service.
    pub(crate) async fn resolve_service(
        &self,
        namespace: &str,
        name: &str,
        port: u16,
    ) -> Result<(SocketAddr, String), String> {
        let objects =
            async |group: &str, plural: &str, name: Option<&str>| -> Result<Vec<Arc<Value>>, String> {
                let Some(kind) = registry::by_resource(group, "v1", plural) else { return Ok(Vec::new()) };
                debug_assert_eq!(kind.scope, Scope::Namespaced);
                let found = match name {
                    Some(name) => self
                        .reader
                        .find(&registry::key(kind, namespace, name))
                        .await
                        .map(|o| o.into_iter().collect()),
                    None => self.reader.list_objects(&registry::namespace_prefix(kind, namespace)).await,
                };
                found.map_err(|status| status.message)
            };
        let service = objects("", "services", Some(name)).await?;
        let service = service.first().ok_or_else(|| format!("service {name:?} not found"))?;
        let slices = objects("discovery.k8s.io", "endpointslices", None).await?;
        let port = port.to_string();
        let service_port = proxy::SchemeNamePort { https: true, name, port: &port };
        let ready =
            proxy::ready_addresses(service, &slices, &service_port).map_err(|status| status.message)?;
        let choice = usize::try_from(self.random.below(ready.len().max(1) as u64)).unwrap_or_default();
        ready.get(choice).cloned().ok_or_else(|| proxy::no_endpoints(name).message)
    }
}

async fn dial(host_port: &HostPort) -> Result<TcpStream, String> {
    let HostPort { host, port } = host_port;
    let connected = TcpStream::connect((host.as_str(), *port)).await;
    let stream =
        connected.map_err(|error| format!("dial tcp {host}:{port}: {}", go_error_message(&error)))?;
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    Ok(stream)
}

/// Formats an I/O error as Go would.
fn go_error_message(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
        io::ErrorKind::HostUnreachable => "connect: no route to host".to_owned(),
        io::ErrorKind::TimedOut => "i/o timeout".to_owned(),
        _ => error.to_string(),
    }
}

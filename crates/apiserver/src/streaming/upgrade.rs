//! From a request to a connection in a protocol that both sides speak
//! (upstream: `apimachinery/pkg/util/httpstream`, `apiserver/pkg/util/wsstream`).

use std::future::Future;

use apimachinery::status::Status;
use http::header::{CONNECTION, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY};
use http::header::{SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, Response, StatusCode};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_util::sync::CancellationToken;

use crate::api::Request;
use crate::endpoints::body::Body;
use crate::endpoints::respond::ApiResponse;

const SPDY: &str = "SPDY/3.1";
/// What SPDY clients offer, and what they are told.
const STREAM_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");

/// The protocols that a client could speak over a WebSocket, the dearest first.
pub(crate) fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let values = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|protocol| !protocol.is_empty())
}

/// What can be spoken about one thing.
pub(crate) struct Protocols {
    /// The thing: `exec`.
    pub(crate) operation: &'static str,
    /// Inside WebSockets. A client that names none has plain channels.
    pub(crate) websocket: &'static [&'static str],
    /// Inside SPDY. The last one is taken for what clients speak that name none.
    pub(crate) spdy: &'static [&'static str],
}

/// A request to change the protocol, that can be granted.
pub(crate) struct Upgrade {
    transport: Transport,
    protocol: &'static str,
    connection: OnUpgrade,
}

/// What carries the streams.
enum Transport {
    WebSocket { accept: String },
    Spdy { is_negotiated: bool },
}

/// The connection, once it is no longer HTTP.
pub(crate) type Io = TokioIo<Upgraded>;

impl Upgrade {
    /// What the request asks for. 400 when that is nothing that we speak, 403 when SPDY clients speak nothing of ours.
    pub(crate) fn from_request(mut request: Request, protocols: &Protocols) -> Result<Self, Status> {
        let header = |name: HeaderName| joined_header(&request.headers, &name);
        let requested = header(UPGRADE);
        let (transport, protocol) = if requested.eq_ignore_ascii_case("websocket") {
            let offered = header(SEC_WEBSOCKET_PROTOCOL);
            let key = header(SEC_WEBSOCKET_KEY);
            let unnamed = offered.is_empty().then_some("");
            let protocol = unnamed
                .or_else(|| first_supported(&offered, protocols.websocket))
                .filter(|_| !key.is_empty());
            let protocol = protocol.ok_or_else(|| protocols.unsupported(&format!("{offered:?}")))?;
            (Transport::WebSocket { accept: derive_accept_key(key.as_bytes()) }, protocol)
        } else if requested.eq_ignore_ascii_case(SPDY) {
            let offered = header(STREAM_PROTOCOL);
            let oldest = protocols.spdy.last().copied().filter(|_| offered.is_empty());
            let protocol = oldest.or_else(|| first_supported(&offered, protocols.spdy)).ok_or_else(|| {
                Status::new(403, "Forbidden", format!(
                    "unable to upgrade: unable to negotiate protocol: client supports [{offered}], server accepts [{}]",
                    protocols.spdy.join(" ")
                ))
            })?;
            (Transport::Spdy { is_negotiated: !offered.is_empty() }, protocol)
        } else {
            let got = if requested.is_empty() { "a plain request" } else { &requested };
            return Err(protocols.unsupported(got));
        };
        let operation = protocols.operation;
        let connection = request.upgrade.take().ok_or_else(|| {
            Status::bad_request(format!(
                "unable to upgrade: {operation} needs an HTTP/1.1 connection of its own"
            ))
        })?;
        Ok(Self { transport, protocol, connection })
    }

    /// Whether SPDY was asked for, and not a WebSocket.
    pub(crate) fn is_spdy(&self) -> bool {
        matches!(self.transport, Transport::Spdy { .. })
    }

    /// What is spoken.
    pub(crate) fn protocol(&self) -> &'static str {
        self.protocol
    }

    /// Grants it. Once the connection is ours, `run` has it, until that ends or the server does.
    pub(crate) fn accept<F>(
        self,
        shutdown: CancellationToken,
        run: impl FnOnce(Io) -> F + Send + 'static,
    ) -> ApiResponse
    where
        F: Future<Output = ()> + Send,
    {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        let protocol = HeaderValue::from_static(self.protocol);
        match self.transport {
            Transport::WebSocket { accept } => {
                headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
                // Who has named none gives up when one is named to them.
                headers.extend((!protocol.is_empty()).then_some((SEC_WEBSOCKET_PROTOCOL, protocol)));
                headers.extend(HeaderValue::from_str(&accept).map(|accept| (SEC_WEBSOCKET_ACCEPT, accept)));
            }
            Transport::Spdy { is_negotiated } => {
                headers.insert(UPGRADE, HeaderValue::from_static(SPDY));
                headers.extend(is_negotiated.then_some((STREAM_PROTOCOL, protocol)));
            }
        }
        let connection = self.connection;
        tokio::spawn(async move {
            let run = async {
                if let Ok(connection) = connection.await {
                    run(TokioIo::new(connection)).await;
                }
            };
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = run => {}
            }
        });
        response
    }
}

impl Protocols {
    fn unsupported(&self, got: &str) -> Status {
        let Self { operation, websocket, .. } = self;
        let supported = websocket.join(", ");
        Status::bad_request(format!(
            "unable to upgrade: {operation} here needs a WebSocket in one of {supported}, or {SPDY}, not {got}"
        ))
    }
}

/// The first word that is offered and known.
fn first_supported(offered: &str, supported: &[&'static str]) -> Option<&'static str> {
    offered
        .split(',')
        .map(str::trim)
        .find_map(|candidate| supported.iter().copied().find(|supported| *supported == candidate))
}

/// All values of a header, as one list.
fn joined_header(headers: &HeaderMap, name: &HeaderName) -> String {
    let values = headers.get_all(name).into_iter().filter_map(|v| v.to_str().ok());
    values.collect::<Vec<_>>().join(",")
}

//! Negotiates a streaming protocol and upgrades the connection (upstream: `apimachinery/pkg/util/httpstream`,
//! `apiserver/pkg/util/wsstream`).

use std::future::Future;

use apimachinery::status::Status;
use http::header::{
    CONNECTION, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    UPGRADE,
};
use http::{HeaderMap, Response, StatusCode};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_util::sync::CancellationToken;

use crate::endpoints::body::Body;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;

const SPDY: &str = "SPDY/3.1";
/// The header that negotiates the subprotocol over SPDY.
const STREAM_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");

/// Returns the offered WebSocket subprotocols, most preferred first.
pub(crate) fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let values = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|protocol| !protocol.is_empty())
}

/// The subprotocols that an operation supports.
pub(crate) struct Protocols {
    /// The operation's name for error messages, such as `exec`.
    pub(crate) operation: &'static str,
    /// The WebSocket subprotocols. A client that offers none gets plain channels.
    pub(crate) websocket: &'static [&'static str],
    /// The SPDY subprotocols. The last is the default for clients that offer none.
    pub(crate) spdy: &'static [&'static str],
}

/// A validated upgrade request.
pub(crate) struct Upgrade {
    transport: Transport,
    protocol: &'static str,
    connection: OnUpgrade,
}

/// The transport of the streams.
enum Transport {
    WebSocket { accept: String },
    Spdy { is_negotiated: bool },
}

/// An upgraded connection.
pub(crate) type Io = TokioIo<Upgraded>;

impl Upgrade {
    /// Negotiates the upgrade. Fails with 400 if it is unsupported, or with 403 if a SPDY client offers no supported
    /// subprotocol.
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
                "unable to upgrade: {operation} needs a dedicated HTTP/1.1 connection"
            ))
        })?;
        Ok(Self { transport, protocol, connection })
    }

    /// Returns whether the transport is SPDY.
    pub(crate) fn is_spdy(&self) -> bool {
        matches!(self.transport, Transport::Spdy { .. })
    }

    /// Returns the negotiated subprotocol.
    pub(crate) fn protocol(&self) -> &'static str {
        self.protocol
    }

    /// Accepts the upgrade and passes the connection to `run`, which is cancelled on shutdown.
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
                // A client that offered no subprotocol aborts if the response names one.
                headers.extend((!protocol.is_empty()).then_some((SEC_WEBSOCKET_PROTOCOL, protocol)));
                headers.extend(HeaderValue::from_str(&accept).map(|accept| (SEC_WEBSOCKET_ACCEPT, accept)));
            }
            Transport::Spdy { is_negotiated } => {
                headers.insert(UPGRADE, HeaderValue::from_static(SPDY));
                headers.extend(is_negotiated.then_some((STREAM_PROTOCOL, protocol)));
            }
        }
        let connection = self.connection;
        crate::audit::spawn_session(async move {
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

/// Returns the first offered protocol that is supported.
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

//! Forwards one request to a backend and relays the response.

use apimachinery::status::Status;
use futures::StreamExt;
use http::header::{self, HeaderName, HeaderValue};
use http::uri::{PathAndQuery, Uri};
use http::{HeaderMap, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio_util::sync::CancellationToken;
use tunnel::node_streams::PodConnection;

use super::links;
use crate::endpoints::body::{Body, RequestBody};
use crate::endpoints::respond::ApiResponse;

/// The hop-by-hop headers (RFC 9110, section 7.6.1) and the client's credentials, which the pod must not see.
/// Impersonation headers are stripped too.
const STRIPPED_HEADERS: [HeaderName; 8] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    header::AUTHORIZATION,
];

/// The backend of a proxied request and the proxy's path prefix.
#[derive(Clone)]
pub(crate) struct ProxyTarget {
    /// The address and port, formatted for the `Host` header.
    pub(crate) host: String,
    /// The request path up to and including `/proxy`.
    pub(crate) prefix: String,
    /// The path on the backend; empty if there was no trailing slash.
    pub(crate) path: String,
}

/// Sends a request over the connection and returns the response. If the backend accepts a protocol upgrade, the two
/// connections are spliced.
pub(crate) async fn forward(
    connection: PodConnection,
    request: http::Request<RequestBody>,
    backend: &ProxyTarget,
    shutdown: CancellationToken,
) -> Result<ApiResponse, Status> {
    let (mut parts, body) = request.into_parts();
    let client = parts.extensions.remove::<OnUpgrade>();
    let upgrade = parts.headers.get(header::UPGRADE).cloned();
    let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let target = PathAndQuery::try_from(format!("/{}{query}", backend.path.trim_start_matches('/')));
    parts.uri = target.map(Uri::from).map_err(|e| Status::bad_request(format!("invalid proxy path: {e}")))?;
    parts.version = http::Version::HTTP_11;
    let original_host = parts.headers.get(header::HOST).cloned();
    strip_headers(&mut parts.headers);
    if let Some(upgrade) = &upgrade {
        parts.headers.insert(header::UPGRADE, upgrade.clone());
        parts.headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    }
    let mut set_header = |name: &'static str, value: Option<HeaderValue>| {
        parts.headers.extend(value.map(|value| (HeaderName::from_static(name), value)));
    };
    set_header("x-forwarded-host", original_host);
    set_header("x-forwarded-proto", Some(HeaderValue::from_static("https")));
    let uri = format!("{}/{}", backend.prefix, backend.path.trim_start_matches('/'));
    set_header("x-forwarded-uri", HeaderValue::from_bytes(uri.as_bytes()).ok());
    set_header("host", HeaderValue::from_str(&backend.host).ok());

    let (mut sender, driver) =
        hyper::client::conn::http1::handshake(TokioIo::new(connection)).await.map_err(|e| unreachable(&e))?;
    let driver_shutdown = shutdown.clone();
    tokio::spawn(async move {
        // A WebSocket outlives its request, and must not delay shutdown.
        tokio::select! {
            () = driver_shutdown.cancelled() => {}
            _ = driver.with_upgrades() => {}
        }
    });
    let response =
        sender.send_request(http::Request::from_parts(parts, body)).await.map_err(|e| unreachable(&e))?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return Ok(splice_upgraded(response, client, shutdown));
    }
    Ok(rewrite_response(response, backend))
}

/// Returns upstream's error for an unreachable backend.
pub(crate) fn unreachable(error: &dyn std::fmt::Display) -> Status {
    Status::new(503, "ServiceUnavailable", format!("error trying to reach service: {error}"))
}

fn strip_headers(headers: &mut HeaderMap) {
    let listed: Vec<String> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(',').map(|token| token.trim().to_ascii_lowercase()))
        .collect();
    for name in listed {
        headers.remove(name.as_str());
    }
    for name in STRIPPED_HEADERS {
        headers.remove(name);
    }
    let impersonation = headers.keys().filter(|name| name.as_str().starts_with("impersonate-"));
    for name in impersonation.cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
    headers.remove(header::HOST);
}

fn rewrite_response(response: Response<Incoming>, backend: &ProxyTarget) -> ApiResponse {
    let (mut parts, body) = response.into_parts();
    strip_headers(&mut parts.headers);
    if let Some(location) = parts.headers.get(header::LOCATION).and_then(|value| value.to_str().ok())
        && let Some(Ok(rewritten)) = links::rewrite_url(location, backend).map(HeaderValue::try_from)
    {
        parts.headers.insert(header::LOCATION, rewritten);
    }
    parts.version = http::Version::default();
    let rewriter =
        if body.is_end_stream() { None } else { links::HtmlRewriter::for_response(&parts.headers, backend) };
    let stream = body.into_data_stream().map(|chunk| chunk.map_err(std::io::Error::other)).boxed();
    let Some(rewriter) = rewriter else { return Response::from_parts(parts, Body::stream(stream)) };
    parts.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(parts, Body::stream(rewriter.rewrite_all(stream)))
}

/// Copies bytes between the client and the backend after a protocol upgrade.
fn splice_upgraded(
    mut response: Response<Incoming>,
    client: Option<OnUpgrade>,
    shutdown: CancellationToken,
) -> ApiResponse {
    let pod = hyper::upgrade::on(&mut response);
    let (parts, _) = response.into_parts();
    crate::audit::spawn_session(async move {
        let copy = async {
            let (Some(client), pod) = (client, pod) else { return };
            let (Ok(client), Ok(pod)) = tokio::join!(client, pod) else { return };
            let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(pod)).await;
        };
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = copy => {}
        }
    });
    Response::from_parts(parts, Body::empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hop_by_hop_headers_are_stripped() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("connection", "close, X-Mine"),
            ("x-mine", "1"),
            ("authorization", "Bearer secret"),
            ("te", "trailers"),
            ("cookie", "a=b"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        strip_headers(&mut headers);
        assert_eq!(headers.keys().map(HeaderName::as_str).collect::<Vec<_>>(), ["cookie"]);
    }
}

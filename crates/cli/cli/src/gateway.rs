//! Proxies requests to the API server with the user's credentials, including streams and protocol upgrades.

use apimachinery::size::format_bytes;
use http::header::{CONNECTION, HOST, HeaderName, TRANSFER_ENCODING, UPGRADE};
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use kube::client::Body;

/// Hop-by-hop headers, which must not be forwarded.
const HOP_BY_HOP_HEADERS: [HeaderName; 3] =
    [CONNECTION, TRANSFER_ENCODING, HeaderName::from_static("keep-alive")];

/// Forwards a request to `uri` on the API server and returns the response. The request body is limited to `max_body`
/// bytes.
pub(crate) async fn forward_request(
    client: &kube::Client,
    mut request: Request<Incoming>,
    uri: Uri,
    max_body: usize,
) -> Response<Body> {
    let is_upgrade = request.headers().contains_key(UPGRADE);
    let downstream = is_upgrade.then(|| hyper::upgrade::on(&mut request));
    let (mut parts, body) = request.into_parts();
    parts.uri = uri;
    parts.headers.remove(HOST);
    if !is_upgrade {
        HOP_BY_HOP_HEADERS.iter().for_each(|name| drop(parts.headers.remove(name)));
    }
    let body = match Limited::new(body, max_body).collect().await {
        Ok(body) => Body::from(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            let message = format!("the body is longer than {}", format_bytes(max_body as u64));
            return error_response(StatusCode::PAYLOAD_TOO_LARGE, &message);
        }
        Err(error) => return error_response(StatusCode::BAD_REQUEST, &error.to_string()),
    };
    let mut response = match client.send(Request::from_parts(parts, body)).await {
        Ok(response) => response,
        Err(error) => return error_response(StatusCode::BAD_GATEWAY, &error.to_string()),
    };
    if let (StatusCode::SWITCHING_PROTOCOLS, Some(downstream)) = (response.status(), downstream) {
        let upstream = hyper::upgrade::on(&mut response);
        tokio::spawn(async move {
            let Ok((downstream, upstream)) = tokio::try_join!(downstream, upstream) else { return };
            let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(downstream), &mut TokioIo::new(upstream))
                .await;
        });
    } else {
        HOP_BY_HOP_HEADERS.iter().for_each(|name| drop(response.headers_mut().remove(name)));
    }
    response
}

/// Strips the port from a `Host` header value.
pub(crate) fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

/// Builds a plain-text error response.
pub(crate) fn error_response(code: StatusCode, message: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("{message}\n").into_bytes()));
    *response.status_mut() = code;
    response
}

//! Passes requests of others on to the API, with the user's own rights; streams and changes of protocol included.

use http::header::{CONNECTION, HOST, HeaderName, TRANSFER_ENCODING, UPGRADE};
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use kube::client::Body;

/// What is about one connection alone.
const HOP_BY_HOP_HEADERS: [HeaderName; 3] =
    [CONNECTION, TRANSFER_ENCODING, HeaderName::from_static("keep-alive")];

/// Sends a request to `uri` of the API, with a body of at most `max_body` bytes, and answers with what that says.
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
            let message = format!("the body is longer than {max_body} bytes");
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

/// The host of a `Host:` header.
pub(crate) fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

/// Says why something is refused, as text.
pub(crate) fn error_response(code: StatusCode, message: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("{message}\n").into_bytes()));
    *response.status_mut() = code;
    response
}

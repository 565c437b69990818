//! The gRPC health checking protocol, as far as a probe needs it: one call of `grpc.health.v1.Health/Check` over HTTP/2
//! without TLS (`pkg/probe/grpc`).

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::core::v1::GRPCAction;

use super::Target;
use super::attempt::{AbortOnDrop, connect};

/// The maximum response size in bytes. A status needs only a few.
const MAX_RESPONSE_SIZE: usize = 4096;

/// `HealthCheckResponse.ServingStatus`, by number.
const STATUSES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
const SERVING: u8 = 1;

/// The status code of a server without the health service (`codes.Unimplemented`).
const UNIMPLEMENTED: &str = "12";

/// Performs one health check.
pub(super) async fn check(action: &GRPCAction, target: &Target) -> Result<(), String> {
    let port = u16::try_from(action.port).map_err(|_| format!("invalid port number: {}", action.port))?;
    let stream = connect(None, port, target).await?;
    let probe_error = |error: &dyn std::fmt::Display| format!("error: health rpc probe failed: {error}");
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|e| probe_error(&e))?;
    let _connection = AbortOnDrop(tokio::spawn(connection));
    let request = http::Request::post(format!("http://{}:{port}/grpc.health.v1.Health/Check", target.ip))
        .header(http::header::CONTENT_TYPE, "application/grpc")
        .header(http::header::TE, "trailers")
        .header(http::header::USER_AGENT, "kube-probe/1.36")
        .body(Full::new(encode_request(action.service.as_deref().unwrap_or_default())))
        .map_err(|e| probe_error(&e))?;
    let (head, body) = sender.send_request(request).await.map_err(|e| probe_error(&e))?.into_parts();
    if !head.status.is_success() {
        return Err(probe_error(&format!("the server responded with HTTP status {}", head.status.as_u16())));
    }
    let collected = Limited::new(body, MAX_RESPONSE_SIZE).collect().await.map_err(|e| probe_error(&e))?;
    // A response without a message carries its trailers in the headers.
    let trailers = collected.trailers().cloned().unwrap_or(head.headers);
    check_grpc_status(&trailers)?;
    match serving_status(&collected.to_bytes()) {
        Some(SERVING) => Ok(()),
        Some(other) => {
            let name = STATUSES.get(usize::from(other)).copied().unwrap_or("UNKNOWN");
            Err(format!("service unhealthy (responded with {name:?})"))
        }
        None => Err(probe_error(&"the response is not a HealthCheckResponse")),
    }
}

fn check_grpc_status(trailers: &HeaderMap) -> Result<(), String> {
    let text = |name: &str| trailers.get(name).and_then(|v| v.to_str().ok()).unwrap_or_default();
    match text("grpc-status") {
        "0" => Ok(()),
        UNIMPLEMENTED => Err(format!(
            "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {}",
            text("grpc-message")
        )),
        "" => Err("error: health rpc probe failed: the server sent no grpc-status".to_owned()),
        code => Err(format!("error: health rpc probe failed: code {code}: {}", text("grpc-message"))),
    }
}

/// Encodes a `HealthCheckRequest` for `service` as an uncompressed, length-prefixed gRPC message.
fn encode_request(service: &str) -> Bytes {
    let mut message = Vec::new();
    if !service.is_empty() {
        message.push(0x0a);
        let mut length = service.len();
        while length >= 0x80 {
            message.push(u8::try_from(length & 0x7f).unwrap_or(0) | 0x80);
            length >>= 7;
        }
        message.push(u8::try_from(length).unwrap_or(0));
        message.extend_from_slice(service.as_bytes());
    }
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[0], &length.to_be_bytes()[..], &message].concat().into()
}

/// Decodes the status enum in the first field of a `HealthCheckResponse`. An absent field means 0.
fn serving_status(response: &[u8]) -> Option<u8> {
    let [0, length @ ..] = response.first_chunk::<5>()? else { return None };
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    match response.get(5..5 + length)? {
        [] => Some(0),
        [0x08, status, ..] => Some(*status),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::sync::Arc;
    use std::time::Duration;

    use http::{HeaderValue, Response};
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use k8s_openapi::api::core::v1::Probe;
    use tokio::net::TcpListener;

    use super::*;
    use crate::probes::attempt::attempt;
    use crate::probes::attempt::tests::NoExec;

    /// Starts a server that reports `status` for the service `db` and an error for any other.
    async fn server(status: u8) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let handler = move |request: http::Request<hyper::body::Incoming>| async move {
            assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
            let request_body = request.into_body().collect().await.unwrap().to_bytes();
            let (body, code) = match &request_body[5..] {
                b"\x0a\x02db" => (vec![0, 0, 0, 0, 2, 8, status], "0"),
                _ => (Vec::new(), "5"),
            };
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from_static(code));
            trailers.insert("grpc-message", HeaderValue::from_static("unknown service"));
            let frames = [Frame::data(Bytes::from(body)), Frame::trailers(trailers)];
            let body = StreamBody::new(futures::stream::iter(frames.map(Ok::<_, std::io::Error>)));
            Ok::<_, std::io::Error>(Response::new(body))
        };
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let serve = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            let _ = serve.serve_connection(TokioIo::new(stream), hyper::service::service_fn(handler)).await;
        });
        port
    }

    async fn run_probe(port: u16, service: &str) -> Result<Option<String>, String> {
        let target = Target { ip: [127, 0, 0, 1].into(), exec: Arc::new(NoExec) };
        let grpc = Some(GRPCAction { port: port.into(), service: Some(service.to_owned()) });
        let probe = Probe { grpc, ..Probe::default() };
        attempt(&probe, &HashMap::new(), &target, Duration::from_secs(10)).await
    }

    #[tokio::test]
    async fn only_serving_status_is_healthy() {
        assert_eq!(run_probe(server(1).await, "db").await, Ok(None));
        let not_serving = run_probe(server(2).await, "db").await;
        assert_eq!(not_serving, Err("service unhealthy (responded with \"NOT_SERVING\")".to_owned()));
        let unknown = run_probe(server(1).await, "other").await;
        assert_eq!(unknown, Err("error: health rpc probe failed: code 5: unknown service".to_owned()));
    }

    #[tokio::test]
    async fn non_grpc_server_is_unhealthy() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move { drop(listener.accept().await.unwrap()) });
        let error = run_probe(port, "").await.unwrap_err();
        assert!(error.starts_with("error: health rpc probe failed: "), "{error}");
    }
}

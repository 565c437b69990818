//! The gRPC health checking protocol, as far as a probe needs it: one call of `grpc.health.v1.Health/Check` over HTTP/2
//! without TLS (`pkg/probe/grpc`).

use futures::TryFutureExt;
use http::uri::PathAndQuery;
use http::{HeaderValue, Uri, header};
use http_body_util::Limited;
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::core::v1::GRPCAction;
use tonic::client::Grpc;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

use super::Target;
use super::attempt::{AbortOnDrop, connect};

/// The maximum response size in bytes. A status needs only a few.
const MAX_RESPONSE_SIZE: usize = 4096;

/// `HealthCheckResponse.ServingStatus`, by number.
const STATUSES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
const SERVING: i32 = 1;

#[derive(prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(prost::Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// Performs one health check.
pub(super) async fn check(action: &GRPCAction, target: &Target) -> Result<(), String> {
    let port = u16::try_from(action.port).map_err(|_| format!("invalid port number: {}", action.port))?;
    let stream = connect(None, port, target).await?;
    let probe_error = |error: &dyn std::fmt::Display| format!("error: health rpc probe failed: {error}");
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|e| probe_error(&e))?;
    let _connection = AbortOnDrop(tokio::spawn(connection));
    let transport = tower::service_fn(move |mut request: http::Request<tonic::body::Body>| {
        request.headers_mut().insert(header::USER_AGENT, HeaderValue::from_static("kube-probe/1.36"));
        sender.send_request(request).map_ok(|response| {
            response.map(|body| tonic::body::Body::new(Limited::new(body, MAX_RESPONSE_SIZE)))
        })
    });
    let origin = Uri::try_from(format!("http://{}:{port}", target.ip)).map_err(|e| probe_error(&e))?;
    let mut client = Grpc::with_origin(transport, origin).max_decoding_message_size(MAX_RESPONSE_SIZE);
    let request = Request::new(HealthCheckRequest { service: action.service.clone().unwrap_or_default() });
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    match client.unary(request, path, ProstCodec::default()).await.map(tonic::Response::into_inner) {
        Ok(HealthCheckResponse { status: SERVING }) => Ok(()),
        Ok(HealthCheckResponse { status }) => {
            let name =
                usize::try_from(status).ok().and_then(|index| STATUSES.get(index)).unwrap_or(&"UNKNOWN");
            Err(format!("service unhealthy (responded with {name:?})"))
        }
        Err(status) if status.code() == Code::Unimplemented => Err(format!(
            "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {}",
            status.message()
        )),
        Err(status) => Err(probe_error(&format!("code {}: {}", i32::from(status.code()), status.message()))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use http::{HeaderMap, Response};
    use http_body_util::{BodyExt, StreamBody};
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
        attempt(&probe, &HashMap::new(), &target, Duration::from_secs(10)).await.result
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

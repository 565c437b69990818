//! gRPC over HTTP/2: unary and server-streaming calls.
//!
//! That is all the store needs from gRPC, and hyper already provides HTTP/2. tonic and prost would add about twenty
//! crates. <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::{StreamExt, future, stream};
use http::{HeaderMap, Request, header};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::SendRequest;
use tokio::task::JoinHandle;

use super::wire::Message;

/// A learner's response to most requests, which another member can serve. Its code changed from `Unavailable` to
/// `FailedPrecondition`, which other errors share, so only the text identifies it (etcd's `rpctypes/error.go`).
const LEARNER_REJECTION: &str = "etcdserver: rpc not supported for learner";
/// The lowest expected upload rate. The progress of an upload is not observable, so its timeout depends on its size.
const MIN_UPLOAD_BYTES_PER_MS: u64 = 128;

/// The gRPC status code and message of a failed call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RpcError {
    pub(super) code: Code,
    pub(super) message: String,
}

/// The gRPC codes that callers distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    InvalidArgument,
    ResourceExhausted,
    /// There is no leader or no connection. The request may still have been applied.
    Unavailable,
    Other,
}

impl RpcError {
    pub(super) fn unavailable(reason: impl fmt::Display) -> Self {
        Self { code: Code::Unavailable, message: reason.to_string() }
    }

    /// Converts a call's trailers to a result.
    fn check_trailers(trailers: &HeaderMap) -> Result<(), Self> {
        let text = |name| trailers.get(name).and_then(|value| value.to_str().ok());
        let reason = text("grpc-message").unwrap_or("the connection has ended");
        let code = match text("grpc-status") {
            Some("0") => return Ok(()),
            Some("9") if reason == LEARNER_REJECTION => Code::Unavailable,
            Some("3") => Code::InvalidArgument,
            Some("8") => Code::ResourceExhausted,
            // The member's deadline expired, or it is shutting down.
            Some("1" | "4" | "14") | None => Code::Unavailable,
            Some(_) => Code::Other,
        };
        Err(Self { code, message: reason.trim_start_matches("etcdserver: ").to_owned() })
    }
}

impl fmt::Display for RpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// The task that drives a connection. Aborted when the last handle is dropped.
#[derive(Debug)]
pub(super) struct Driver(pub(super) JoinHandle<()>);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A connection to one member, which supports concurrent calls.
#[derive(Clone, Debug)]
pub(super) struct Connection {
    sender: SendRequest<Body>,
    origin: Arc<str>,
    _driver: Arc<Driver>,
}

impl Connection {
    pub(super) fn new(sender: SendRequest<Body>, origin: &str, driver: Driver) -> Self {
        Self { sender, origin: origin.into(), _driver: Arc::new(driver) }
    }

    /// Makes a unary call, which fails if no part of the response arrives for `idle_timeout`.
    pub(super) async fn call(
        &self,
        method: &str,
        message: &Message,
        idle_timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let request = framed(message);
        let upload_time = Duration::from_millis(request.len() as u64 / MIN_UPLOAD_BYTES_PER_MS);
        let response = self.send(method, Full::new(request).boxed_unsync());
        let (head, mut body) = with_timeout(idle_timeout + upload_time, response).await?.into_parts();
        // A response without a message carries its trailers in the headers.
        let (mut buffer, mut trailers) = (BytesMut::new(), head.headers);
        loop {
            let next = async { body.frame().await.transpose().map_err(RpcError::unavailable) };
            let Some(frame) = with_timeout(idle_timeout, next).await? else { break };
            match frame.into_data() {
                Ok(data) => buffer.extend_from_slice(&data),
                Err(frame) => trailers = frame.into_trailers().unwrap_or_default(),
            }
        }
        RpcError::check_trailers(&trailers)?;
        take_message(&mut buffer).ok_or_else(|| RpcError::unavailable("the response is truncated"))
    }

    /// Opens a streaming call.
    pub(super) async fn open(&self, method: &str, message: &Message) -> Result<ResponseStream, RpcError> {
        let frame = Ok(Frame::data(framed(message)));
        // Keep the request stream open, because closing it ends the call.
        let request_body = stream::once(future::ready(frame)).chain(stream::pending());
        let response = self.send(method, StreamBody::new(request_body).boxed_unsync()).await?;
        let (head, body) = response.into_parts();
        if head.headers.contains_key("grpc-status") {
            RpcError::check_trailers(&head.headers)?;
        }
        Ok(ResponseStream { body, buffer: BytesMut::new(), _connection: self.clone() })
    }

    async fn send(&self, method: &str, body: Body) -> Result<http::Response<Incoming>, RpcError> {
        let request = Request::post(format!("{}{method}", self.origin))
            .header(header::CONTENT_TYPE, "application/grpc")
            .header(header::TE, "trailers")
            // Makes a member without a leader fail the request instead of blocking.
            .header("hasleader", "true")
            .body(body)
            .map_err(RpcError::unavailable)?;
        let response = self.sender.clone().send_request(request).await.map_err(RpcError::unavailable)?;
        if response.status().is_success() {
            return Ok(response);
        }
        Err(RpcError::unavailable(format!(
            "unexpected HTTP status {}: the server is not etcd",
            response.status()
        )))
    }
}

/// The responses of a streaming call.
pub(super) struct ResponseStream {
    body: Incoming,
    buffer: BytesMut,
    _connection: Connection,
}

impl ResponseStream {
    /// Returns the next response. Cancellation-safe.
    pub(super) async fn next(&mut self) -> Result<Bytes, RpcError> {
        loop {
            if let Some(message) = take_message(&mut self.buffer) {
                return Ok(message);
            }
            match self.body.frame().await {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.buffer.extend_from_slice(&data),
                    Err(frame) => {
                        RpcError::check_trailers(frame.trailers_ref().unwrap_or(&HeaderMap::new()))?;
                    }
                },
                Some(Err(error)) => return Err(RpcError::unavailable(error)),
                None => return Err(RpcError::unavailable("the connection has ended")),
            }
        }
    }
}

/// Fails with [`Code::Unavailable`] if `response` takes longer than `limit`.
pub(super) async fn with_timeout<T>(
    limit: Duration,
    response: impl Future<Output = Result<T, RpcError>>,
) -> Result<T, RpcError> {
    tokio::time::timeout(limit, response).await.unwrap_or_else(|_| Err(RpcError::unavailable("timed out")))
}

/// Frames a message: the compression flag (off), the length and the payload.
fn framed(message: &Message) -> Bytes {
    let message = message.as_bytes();
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[0], &length.to_be_bytes()[..], message].concat().into()
}

/// Removes and returns the first message once it is complete.
pub(super) fn take_message(buffer: &mut BytesMut) -> Option<Bytes> {
    let head = buffer.first_chunk::<5>()?;
    let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
    if buffer.len() < 5 + length {
        return None;
    }
    buffer.advance(5);
    Some(buffer.split_to(length).freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_decoded_once_complete() {
        let sent = [framed(&Message::default().number(1, 5)), framed(&Message::default())].concat();
        let mut buffer = BytesMut::new();
        let mut decoded = Vec::new();
        for byte in sent {
            buffer.extend_from_slice(&[byte]);
            decoded.extend(take_message(&mut buffer));
        }
        assert_eq!(decoded, [Bytes::from_static(&[8, 5]), Bytes::new()]);
    }

    #[test]
    fn status_is_parsed_from_trailers() {
        let status = |headers: &[(&'static str, &'static str)]| {
            let headers = headers.iter().map(|(name, value)| {
                (header::HeaderName::from_static(name), header::HeaderValue::from_static(value))
            });
            RpcError::check_trailers(&headers.collect()).map_err(|failure| (failure.code, failure.message))
        };
        assert_eq!(status(&[("grpc-status", "0")]), Ok(()));
        let no_leader = [("grpc-status", "14"), ("grpc-message", "etcdserver: no leader")];
        assert_eq!(status(&no_leader), Err((Code::Unavailable, "no leader".to_owned())));
        assert_eq!(status(&[("grpc-status", "5")]).unwrap_err().0, Code::Other);
        let precondition = |text| status(&[("grpc-status", "9"), ("grpc-message", text)]).unwrap_err().0;
        assert_eq!(precondition("etcdserver: rpc not supported for learner"), Code::Unavailable);
        assert_eq!(precondition("etcdserver: too many learner members in cluster"), Code::Other);
        assert_eq!(status(&[]).unwrap_err().0, Code::Unavailable);
    }
}

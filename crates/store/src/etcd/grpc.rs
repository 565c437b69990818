//! gRPC over a connection of HTTP/2: a call with one answer, and one that goes on answering.
//!
//! That is all of gRPC that etcd's API needs here, and hyper has HTTP/2 already: tonic with prost would bring some
//! twenty crates for it. <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use futures::{StreamExt, future, stream};
use http::{HeaderMap, Request, header};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::SendRequest;
use tokio::task::JoinHandle;

use super::wire::Message;

/// How a call ended that did not end well: gRPC's code and what the server said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) code: Code,
    pub(super) why: String,
}

/// The codes of gRPC that make a difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    InvalidArgument,
    ResourceExhausted,
    /// There is no leader, or no connection. What was asked for may have happened all the same.
    Unavailable,
    Other,
}

impl Failure {
    pub(super) fn unavailable(why: impl fmt::Display) -> Self {
        Self { code: Code::Unavailable, why: why.to_string() }
    }

    /// What the end of a call says.
    fn of(trailers: &HeaderMap) -> Result<(), Self> {
        let text = |name| trailers.get(name).and_then(|value| value.to_str().ok());
        let code = match text("grpc-status") {
            Some("0") => return Ok(()),
            Some("3") => Code::InvalidArgument,
            Some("8") => Code::ResourceExhausted,
            // The deadline of the member that was asked, or it is about to end.
            Some("1" | "4" | "14") | None => Code::Unavailable,
            Some(_) => Code::Other,
        };
        let why = text("grpc-message").unwrap_or("the connection has ended");
        Err(Self { code, why: why.trim_start_matches("etcdserver: ").to_owned() })
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Moves a connection's bytes, as long as somebody has the connection.
#[derive(Debug)]
pub(super) struct Driver(pub(super) JoinHandle<()>);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A connection to one member. Any number of calls can be under way on it.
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

    /// Asks for one answer.
    pub(super) async fn call(&self, method: &str, message: &Message) -> Result<Bytes, Failure> {
        let response = self.send(method, Full::new(framed(message)).boxed_unsync()).await?;
        let (head, body) = response.into_parts();
        let whole = body.collect().await.map_err(Failure::unavailable)?;
        // An answer without a message has its trailers among the headers.
        Failure::of(whole.trailers().unwrap_or(&head.headers))?;
        let mut answer = BytesMut::from(whole.to_bytes());
        take_message(&mut answer).ok_or_else(|| Failure::unavailable("the answer is cut off"))
    }

    /// Asks for answers without end.
    pub(super) async fn open(&self, method: &str, message: &Message) -> Result<Answers, Failure> {
        let frame = Ok(Frame::data(framed(message)));
        // Whoever has nothing more to ask ends the call.
        let question = stream::once(future::ready(frame)).chain(stream::pending());
        let response = self.send(method, StreamBody::new(question).boxed_unsync()).await?;
        let (head, body) = response.into_parts();
        if head.headers.contains_key("grpc-status") {
            Failure::of(&head.headers)?;
        }
        Ok(Answers { body, read: BytesMut::new(), _connection: self.clone() })
    }

    async fn send(&self, method: &str, body: Body) -> Result<http::Response<Incoming>, Failure> {
        let request = Request::post(format!("{}{method}", self.origin))
            .header(header::CONTENT_TYPE, "application/grpc")
            .header(header::TE, "trailers")
            // A member that has lost the others says so, in place of waiting for them.
            .header("hasleader", "true")
            .body(body)
            .map_err(Failure::unavailable)?;
        let response = self.sender.clone().send_request(request).await.map_err(Failure::unavailable)?;
        if response.status().is_success() {
            return Ok(response);
        }
        Err(Failure::unavailable(format!("it answered {}, as no etcd does", response.status())))
    }
}

/// The answers to one question, as they come.
pub(super) struct Answers {
    body: Incoming,
    read: BytesMut,
    _connection: Connection,
}

impl Answers {
    /// The next one. Dropped while it waits, it has taken nothing.
    pub(super) async fn next(&mut self) -> Result<Bytes, Failure> {
        loop {
            if let Some(message) = take_message(&mut self.read) {
                return Ok(message);
            }
            match self.body.frame().await {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.read.extend_from_slice(&data),
                    Err(frame) => Failure::of(frame.trailers_ref().unwrap_or(&HeaderMap::new()))?,
                },
                Some(Err(error)) => return Err(Failure::unavailable(error)),
                None => return Err(Failure::unavailable("the connection has ended")),
            }
        }
    }
}

/// A message as it goes over the wire: not compressed, its length, its bytes.
fn framed(message: &Message) -> Bytes {
    let message = message.as_bytes();
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[0], &length.to_be_bytes()[..], message].concat().into()
}

/// The first message, once it is there as a whole.
pub(super) fn take_message(read: &mut BytesMut) -> Option<Bytes> {
    let head = read.first_chunk::<5>()?;
    let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
    if read.len() < 5 + length {
        return None;
    }
    read.advance(5);
    Some(read.split_to(length).freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_taken_when_they_are_whole() {
        let sent = [framed(&Message::default().number(1, 5)), framed(&Message::default())].concat();
        let mut read = BytesMut::new();
        let mut taken = Vec::new();
        for byte in sent {
            read.extend_from_slice(&[byte]);
            taken.extend(take_message(&mut read));
        }
        assert_eq!(taken, [Bytes::from_static(&[8, 5]), Bytes::new()]);
    }

    #[test]
    fn trailers_say_how_it_ended() {
        let ended = |headers: &[(&'static str, &'static str)]| {
            let headers = headers.iter().map(|(name, value)| {
                (header::HeaderName::from_static(name), header::HeaderValue::from_static(value))
            });
            Failure::of(&headers.collect()).map_err(|failure| (failure.code, failure.why))
        };
        assert_eq!(ended(&[("grpc-status", "0")]), Ok(()));
        let no_leader = [("grpc-status", "14"), ("grpc-message", "etcdserver: no leader")];
        assert_eq!(ended(&no_leader), Err((Code::Unavailable, "no leader".to_owned())));
        assert_eq!(ended(&[("grpc-status", "5")]).unwrap_err().0, Code::Other);
        assert_eq!(ended(&[]).unwrap_err().0, Code::Unavailable);
    }
}

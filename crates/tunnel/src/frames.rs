//! What travels within one stream of the connection: frames, each with its kind, its length and its bytes. A stream
//! begins with what is asked and ends with how that went. Frames of unknown kinds are passed over: another release may
//! say more.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::stream::{BoxStream, StreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame as BodyFrame, Incoming};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::chunks::ChunkSink;

/// Frames that wait until their stream has room for them.
const QUEUE_SIZE: usize = 4;
/// The largest frame that others take, older ones too. What is asked fits, since API servers take no longer requests
/// for commands; the rest is cut.
const MAX_FRAME: usize = 1 << 20;
/// Kind and length.
const HEADER_LEN: usize = 5;

/// What a frame holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// What is asked: [`crate::protocol::TunnelRequest`].
    Request = 0,
    /// Bytes to the node; an empty one is their end.
    Input = 1,
    /// A terminal's size.
    Resize = 2,
    /// It has begun: [`crate::protocol::SessionStarted`].
    Started = 3,
    /// Bytes from the node; an empty one is their end.
    Output = 4,
    /// The same of a command's errors.
    Stderr = 5,
    /// It is done: a command's exit code.
    Done = 6,
    /// It is not done, and why: [`crate::protocol::RemoteError`].
    Failed = 7,
}

impl Kind {
    fn from_byte(number: u8) -> Option<Self> {
        use Kind::{Done, Failed, Input, Output, Request, Resize, Started, Stderr};
        [Request, Input, Resize, Started, Output, Stderr, Done, Failed]
            .into_iter()
            .find(|kind| *kind as u8 == number)
    }
}

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) kind: Kind,
    pub(crate) bytes: Bytes,
}

impl Frame {
    /// What its JSON says.
    pub(crate) fn parse_json<'a, T: Deserialize<'a>>(&'a self) -> io::Result<T> {
        serde_json::from_slice(&self.bytes).map_err(io::Error::from)
    }
}

/// The body of requests and answers.
pub(crate) type Body = StreamBody<BoxStream<'static, Result<BodyFrame<Bytes>, io::Error>>>;

/// Where frames are written; the stream ends with the last clone.
#[derive(Clone)]
pub(crate) struct Writer(mpsc::Sender<Bytes>);

/// A body, and where it is written.
pub(crate) fn body() -> (Writer, Body) {
    let (sender, mut queue) = mpsc::channel(QUEUE_SIZE);
    let frames = futures::stream::poll_fn(move |cx| queue.poll_recv(cx));
    (Writer(sender), StreamBody::new(frames.map(|frame| Ok(BodyFrame::data(frame))).boxed()))
}

impl Writer {
    /// Sends one, and waits while there is no room. An error says that nobody reads any more.
    pub(crate) async fn send(&self, kind: Kind, bytes: &[u8]) -> io::Result<()> {
        debug_assert!(bytes.len() <= MAX_FRAME, "who sends more cuts it");
        let mut frame = BytesMut::with_capacity(HEADER_LEN + bytes.len());
        frame.put_u8(kind as u8);
        frame.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        frame.put_slice(bytes);
        self.0.send(frame.freeze()).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    /// The same with something that is said in JSON.
    pub(crate) async fn send_json(&self, kind: Kind, value: &impl Serialize) -> io::Result<()> {
        self.send(kind, &serde_json::to_vec(value)?).await
    }

    /// Sends bytes of any length.
    pub(crate) async fn send_all(&self, kind: Kind, bytes: &[u8]) -> io::Result<()> {
        for chunk in bytes.chunks(MAX_FRAME) {
            self.send(kind, chunk).await?;
        }
        Ok(())
    }

    /// Resolves when nobody reads any more.
    pub(crate) async fn closed(&self) {
        self.0.closed().await;
    }
}

/// One kind of bytes within a stream.
pub(crate) struct Channel {
    pub(crate) kind: Kind,
    pub(crate) writer: Writer,
}

impl ChunkSink for Channel {
    async fn send_chunk(&mut self, chunk: Bytes) -> io::Result<()> {
        self.writer.send(self.kind, &chunk).await
    }
}

/// Where frames are read.
pub(crate) struct Reader {
    body: Incoming,
    buffer: BytesMut,
}

impl Reader {
    pub(crate) fn new(body: Incoming) -> Self {
        Self { body, buffer: BytesMut::new() }
    }

    /// The next one; `None` at the end. May be dropped and called again.
    ///
    /// # Errors
    /// When the connection or the stream is cut, or what comes is no frame.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Frame>> {
        loop {
            if let Some(frame) = decode_frame(&mut self.buffer)? {
                return Ok(Some(frame));
            }
            match self.body.frame().await {
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(io::ErrorKind::UnexpectedEof.into()),
                Some(Err(error)) => return Err(io::Error::other(error)),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
            }
        }
    }
}

/// The first frame of a known kind, once all of it is there.
pub(crate) fn decode_frame(buffer: &mut BytesMut) -> io::Result<Option<Frame>> {
    loop {
        let Some(mut header) = buffer.get(..HEADER_LEN) else { return Ok(None) };
        let kind = Kind::from_byte(header.get_u8());
        let length = usize::try_from(header.get_u32()).unwrap_or(usize::MAX);
        if length > MAX_FRAME {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame that is too long"));
        }
        if buffer.len() < HEADER_LEN + length {
            return Ok(None);
        }
        buffer.advance(HEADER_LEN);
        let bytes = buffer.split_to(length).freeze();
        if let Some(kind) = kind {
            return Ok(Some(Frame { kind, bytes }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_frame_kind_is_skipped() {
        let mut buffer = BytesMut::from(&b"\x63\0\0\0\x03new\x04\0\0\0\x02ok\x06\0\0"[..]);
        let frame = Frame { kind: Kind::Output, bytes: Bytes::from_static(b"ok") };
        assert_eq!(decode_frame(&mut buffer).unwrap(), Some(frame));
        assert_eq!(decode_frame(&mut buffer).unwrap(), None, "half of the next one");
        buffer.extend_from_slice(b"\0\x01\x30");
        let done = decode_frame(&mut buffer).unwrap().expect("the other half");
        assert_eq!((done.kind, done.parse_json::<i32>().unwrap()), (Kind::Done, 0));
    }
}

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

use crate::pieces::Pieces;

/// Frames that wait until their stream has room for them.
const QUEUE: usize = 4;
/// The largest frame that others take, older ones too. What is asked fits, since API servers take no longer requests
/// for commands; the rest is cut.
const MAX_FRAME: usize = 1 << 20;
/// Kind and length.
const HEAD: usize = 5;

/// What a frame holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// What is asked: [`crate::ask::Ask`].
    Ask = 0,
    /// Bytes to the node; an empty one is their end.
    Input = 1,
    /// A terminal's size.
    Size = 2,
    /// It has begun: [`crate::ask::Begun`].
    Begun = 3,
    /// Bytes from the node; an empty one is their end.
    Output = 4,
    /// The same of a command's errors.
    Errors = 5,
    /// It is done: a command's exit code.
    Done = 6,
    /// It is not done, and why: [`crate::ask::Refusal`].
    Refused = 7,
}

impl Kind {
    fn of(number: u8) -> Option<Self> {
        use Kind::{Ask, Begun, Done, Errors, Input, Output, Refused, Size};
        [Ask, Input, Size, Begun, Output, Errors, Done, Refused]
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
    pub(crate) fn read<'a, T: Deserialize<'a>>(&'a self) -> io::Result<T> {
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
    let (sender, mut queue) = mpsc::channel(QUEUE);
    let frames = futures::stream::poll_fn(move |cx| queue.poll_recv(cx));
    (Writer(sender), StreamBody::new(frames.map(|frame| Ok(BodyFrame::data(frame))).boxed()))
}

impl Writer {
    /// Sends one, and waits while there is no room. An error says that nobody reads any more.
    pub(crate) async fn send(&self, kind: Kind, bytes: &[u8]) -> io::Result<()> {
        debug_assert!(bytes.len() <= MAX_FRAME, "who sends more cuts it");
        let mut frame = BytesMut::with_capacity(HEAD + bytes.len());
        frame.put_u8(kind as u8);
        frame.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        frame.put_slice(bytes);
        self.0.send(frame.freeze()).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    /// The same with something that is said in JSON.
    pub(crate) async fn say(&self, kind: Kind, what: &impl Serialize) -> io::Result<()> {
        self.send(kind, &serde_json::to_vec(what)?).await
    }

    /// Sends bytes of any length.
    pub(crate) async fn send_all(&self, kind: Kind, bytes: &[u8]) -> io::Result<()> {
        for piece in bytes.chunks(MAX_FRAME) {
            self.send(kind, piece).await?;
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
    pub(crate) to: Writer,
}

impl Pieces for Channel {
    async fn put(&mut self, piece: Bytes) -> io::Result<()> {
        self.to.send(self.kind, &piece).await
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
            if let Some(frame) = take(&mut self.buffer)? {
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
pub(crate) fn take(buffer: &mut BytesMut) -> io::Result<Option<Frame>> {
    loop {
        let Some(mut head) = buffer.get(..HEAD) else { return Ok(None) };
        let kind = Kind::of(head.get_u8());
        let length = usize::try_from(head.get_u32()).unwrap_or(usize::MAX);
        if length > MAX_FRAME {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame that is too long"));
        }
        if buffer.len() < HEAD + length {
            return Ok(None);
        }
        buffer.advance(HEAD);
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
    fn a_frame_of_a_newer_release_is_passed_over() {
        let mut buffer = BytesMut::from(&b"\x63\0\0\0\x03new\x04\0\0\0\x02ok\x06\0\0"[..]);
        let frame = Frame { kind: Kind::Output, bytes: Bytes::from_static(b"ok") };
        assert_eq!(take(&mut buffer).unwrap(), Some(frame));
        assert_eq!(take(&mut buffer).unwrap(), None, "half of the next one");
        buffer.extend_from_slice(b"\0\x01\x30");
        let done = take(&mut buffer).unwrap().expect("the other half");
        assert_eq!((done.kind, done.read::<i32>().unwrap()), (Kind::Done, 0));
    }
}

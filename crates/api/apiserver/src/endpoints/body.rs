//! Response bodies, either buffered or streamed.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use http_body::{Frame, SizeHint};

use crate::endpoints::fairness::RequestPermit;
use crate::endpoints::origin::{Connection, WriteProgress};

/// The streamed body of a proxied request.
pub(crate) type RequestBody =
    http_body_util::combinators::UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// The body of an API response.
pub struct Body(Content);

/// The largest response that is sent in one frame, and the chunk size for larger ones.
const MAX_UNCHUNKED_BYTES: usize = 256 << 10;
const CHUNK_BYTES: usize = 64 << 10;

enum Content {
    Full(Option<Bytes>),
    /// A large body sent in chunks. Holds the request's permit until it is sent.
    Chunked {
        rest: Bytes,
        progress: WriteProgress,
        _permit: RequestPermit,
    },
    Stream(BoxStream<'static, io::Result<Bytes>>),
}

impl Body {
    /// Creates a buffered body.
    pub fn full(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self(Content::Full((!bytes.is_empty()).then_some(bytes)))
    }

    /// Creates a streamed body. An error aborts the response.
    pub fn stream(stream: BoxStream<'static, io::Result<Bytes>>) -> Self {
        Self(Content::Stream(stream))
    }

    /// Sends a large body in chunks as the client reads it. The permit and the buffer are held only while the client
    /// keeps reading.
    pub(crate) fn into_chunked(self, connection: &Arc<Connection>, permit: RequestPermit) -> Self {
        match self.0 {
            Content::Full(Some(bytes)) if bytes.len() > MAX_UNCHUNKED_BYTES => Self(Content::Chunked {
                rest: bytes,
                progress: WriteProgress::for_response(connection),
                _permit: permit,
            }),
            _ => self,
        }
    }

    /// Keeps `guard` for as long as a streamed body. Any other body drops it at once.
    pub(crate) fn holding(self, guard: impl Send + 'static) -> Self {
        let Content::Stream(stream) = self.0 else { return self };
        Self::stream(Box::pin(stream.inspect(move |_| {
            let _held = &guard;
        })))
    }

    /// Returns the bytes of a buffered body, and none of a stream.
    pub(crate) fn buffered(&self) -> &[u8] {
        if let Content::Full(Some(bytes)) = &self.0 { bytes } else { &[] }
    }

    /// Takes the bytes of a buffered body.
    pub(crate) fn take_buffered(&mut self) -> Option<Bytes> {
        match &mut self.0 {
            Content::Full(bytes) => bytes.take(),
            Content::Chunked { .. } | Content::Stream(_) => None,
        }
    }

    /// Creates an empty body.
    pub fn empty() -> Self {
        Self(Content::Full(None))
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        match &mut self.0 {
            Content::Full(bytes) => Poll::Ready(bytes.take().map(|b| Ok(Frame::data(b)))),
            Content::Chunked { rest, progress, .. } => {
                progress.chunk_requested();
                let chunk = rest.split_to(rest.len().min(CHUNK_BYTES));
                if rest.is_empty() {
                    self.0 = Content::Full(None);
                } else {
                    progress.chunk_sent();
                }
                Poll::Ready(Some(Ok(Frame::data(chunk))))
            }
            Content::Stream(stream) => {
                stream.as_mut().poll_next(cx).map(|next| next.map(|r| r.map(Frame::data)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.0, Content::Full(None))
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Content::Full(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |b| b.len() as u64)),
            Content::Chunked { rest, .. } => SizeHint::with_exact(rest.len() as u64),
            Content::Stream(_) => SizeHint::new(),
        }
    }
}

//! SPDY/3.1, which multiplexes kubectl's streams over one connection (SPDY protocol draft 3.1; the peer is
//! moby/spdystream, used by client-go and the kubelet).
//!
//! Only the server side is implemented: the client opens all streams. [`frame`] is the codec and does no I/O,
//! [`connection`] drives it, and [`stream`] provides the stream handles.
//!
//! SPDY/3.1 has flow control windows, but spdystream neither respects nor updates them. The server sends window updates
//! as data is consumed, and respects the peer's windows once the peer has used flow control. Until then, and always for
//! incoming data, TCP provides the backpressure.

mod connection;
mod dictionary;
mod frame;
mod headers;
mod stream;
#[cfg(test)]
mod tests;

pub(crate) use connection::{CLOSE_TIMEOUT, Connection};
pub(crate) use frame::reset;
pub(crate) use stream::{Reader, Stream, Writer};

//! Sends chunks of output to a client over SPDY streams or WebSocket channels.

use std::io;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Message;

pub(super) use tunnel::chunks::{ChunkSink, copy, write_and_flush};

use crate::spdy::Writer;

impl ChunkSink for Writer {
    async fn send_chunk(&mut self, chunk: Bytes) -> io::Result<()> {
        self.write(chunk).await
    }
}

/// The encoding of the channel number and payload in a WebSocket message (upstream: `apiserver/pkg/util/wsstream`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChannelEncoding {
    /// One byte for the channel number, then the payload.
    Binary,
    /// A digit for the channel number, then the payload in base64. For browser clients that only read text.
    Base64,
}

impl ChannelEncoding {
    /// Returns the encoding of a subprotocol.
    pub(super) fn for_protocol(protocol: &str) -> Self {
        if protocol.contains("base64.") { Self::Base64 } else { Self::Binary }
    }

    /// Encodes a message for a channel.
    pub(super) fn encode(self, channel: u8, data: &[u8]) -> Message {
        match self {
            Self::Binary => Message::binary([&[channel], data].concat()),
            Self::Base64 => {
                let mut text = String::from(char::from(b'0'.wrapping_add(channel)));
                BASE64_STANDARD.encode_string(data, &mut text);
                Message::text(text)
            }
        }
    }

    /// Decodes a message into channel and payload. Returns `None` if it is empty or invalid base64.
    pub(super) fn decode(self, message: &Bytes) -> Option<(u8, Bytes)> {
        let (channel, data) = message.split_first()?;
        match self {
            Self::Binary => Some((*channel, message.slice_ref(data))),
            Self::Base64 => Some((channel.wrapping_sub(b'0'), BASE64_STANDARD.decode(data).ok()?.into())),
        }
    }
}

/// One of the channels inside a WebSocket.
pub(super) struct Channel {
    /// The channel number.
    pub(super) number: u8,
    /// The message encoding.
    pub(super) encoding: ChannelEncoding,
    /// The queue of outgoing WebSocket messages.
    pub(super) queue: mpsc::Sender<Message>,
}

impl ChunkSink for Channel {
    async fn send_chunk(&mut self, chunk: Bytes) -> io::Result<()> {
        let sent = self.queue.send(self.encoding.encode(self.number, &chunk)).await;
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_round_trips() {
        for (encoding, written) in [
            (ChannelEncoding::Binary, Message::binary(&b"\x01hi"[..])),
            (ChannelEncoding::Base64, Message::text("1aGk=")),
        ] {
            assert_eq!(encoding.encode(1, b"hi"), written);
            assert_eq!(encoding.decode(&written.into_data()), Some((1, Bytes::from("hi"))));
        }
        assert_eq!(ChannelEncoding::Base64.decode(&Bytes::from("1?")), None);
        assert_eq!(ChannelEncoding::Binary.decode(&Bytes::new()), None);
    }
}

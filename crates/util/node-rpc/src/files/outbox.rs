//! Sends the messages of a tree in batches. One write for each would cost more than a small file does.

use std::io::{self, ErrorKind};

use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::{Message, encode};

/// The size at which a batch is written, and a good capacity for a receiver's buffer.
pub const BATCH_BYTES: usize = 64 << 10;

/// The messages that have yet to be written to a stream.
#[derive(Debug, Default)]
pub struct Outbox {
    frames: Vec<u8>,
    written: usize,
}

impl Outbox {
    /// Sends a message. Entries and their content may wait for the next message of another kind, which every tree ends
    /// with. If the future is dropped, the next call completes the frames.
    ///
    /// # Errors
    ///
    /// Fails if the stream is closed, or the message is too large.
    pub async fn send(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        message: &Message,
    ) -> io::Result<()> {
        encode(&mut self.frames, message).await?;
        let may_wait =
            matches!(message, Message::Entry(_) | Message::Data(_) | Message::Hole(_) | Message::Same(_));
        if may_wait && self.frames.len() < BATCH_BYTES {
            return Ok(());
        }
        while self.written < self.frames.len() {
            match stream.write(&self.frames[self.written..]).await? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => self.written += count,
            }
        }
        self.frames.clear();
        self.written = 0;
        stream.flush().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::{Outcome, receive};

    #[tokio::test]
    async fn small_messages_share_a_write_and_the_last_one_does_not_wait() {
        let mut outbox = Outbox::default();
        let mut stream = Vec::new();
        let mut messages = vec![Message::Data(vec![7; 1000]); 100];
        messages.push(Message::Done(Ok(Outcome::default())));
        let mut writes = 0;
        for message in &messages {
            let before = stream.len();
            outbox.send(&mut stream, message).await.unwrap();
            writes += usize::from(stream.len() > before);
        }
        assert_eq!(writes, 2);
        let mut input = &stream[..];
        for message in messages {
            assert_eq!(receive(&mut input).await.unwrap(), message);
        }
    }
}

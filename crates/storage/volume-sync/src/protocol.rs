//! The frames between the leader and a node. Each has a kind, a length, and a JSON message or whole records.

use std::io;

use blocks::hash::Hash;
use move_agent::wire::corrupt_stream;
use node_rpc::Framing;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use volumes::VolumeSpec;

use crate::error::Error;

/// Records are collected until a frame has this size.
pub(crate) const FRAME_BYTES: usize = 128 << 10;
/// The size limit of a frame, and therefore of a record.
pub(crate) const MAX_FRAME_BYTES: usize = 1 << 20;
const MAX_MESSAGE_BYTES: usize = 16 << 10;
/// The reader enforces the limit of each kind.
const FRAMING: Framing = Framing { max_bytes: usize::MAX, idle_timeout: None };
const MESSAGE: u8 = 0;
const DATA: u8 = 1;

/// A request of the leader or a response of a node.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Starts the source's end.
    OpenSource { name: String, is_device: bool, compresses: bool, seed: u64 },
    /// Starts the target's end.
    OpenTarget { spec: Box<VolumeSpec>, is_same_node: bool, seed: u64 },
    /// Has the target send its index, and the source receive it.
    Index,
    /// Has the source send its changes, and the target receive them.
    Sync,
    /// Has the source stage its changes.
    Capture,
    /// Has the source send only the staged changes.
    Flush,
    /// Has the target record that it holds this instant.
    Prepare { captured_at: i64, digest: Hash },
    /// Has the target apply the prepared instant.
    Commit,
    /// Precedes the records of a pass, with the space that the volume's data needs.
    BeginPass(Usage),
    /// Follows the records of a pass.
    EndPass,
    /// The progress of a request, in bytes.
    Progress { done: u64, total: u64 },
    /// Completes a request.
    Done(Outcome),
    /// Ends the session.
    Failed(Error),
}

/// The space that a tree takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    pub(crate) inodes: u64,
}

/// The result of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outcome {
    /// From the target: the replica has been committed before.
    pub(crate) is_committed: bool,
    /// From the source: the versions of all files prove that they have been sent.
    pub(crate) is_settled: bool,
    /// From the source: the digest of the last listing.
    pub(crate) digest: Hash,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    Message(Message),
    Data(Vec<u8>),
}

impl Frame {
    /// Reads a frame. Not cancellation-safe.
    pub(crate) async fn read(input: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let kind = input.read_u8().await?;
        let max_bytes = match kind {
            MESSAGE => MAX_MESSAGE_BYTES,
            DATA => MAX_FRAME_BYTES,
            _ => return Err(corrupt_stream("invalid frame header")),
        };
        let bytes = Framing { max_bytes, ..FRAMING }.read(input).await?;
        if bytes.is_empty() {
            return Err(corrupt_stream("invalid frame header"));
        }
        Ok(if kind == DATA { Self::Data(bytes) } else { Self::Message(serde_json::from_slice(&bytes)?) })
    }

    pub(crate) async fn write(self, out: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let (kind, bytes) = match self {
            Self::Message(message) => (MESSAGE, serde_json::to_vec(&message)?),
            Self::Data(bytes) => (DATA, bytes),
        };
        out.write_u8(kind).await?;
        FRAMING.write(out, &[bytes]).await?;
        out.flush().await
    }
}

//! The frames of a session. Each has a kind, a length, and a JSON message or whole records.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use blocks::hash::Hash;
use move_agent::wire::corrupt_stream;
use node_rpc::Framing;
use serde::{Deserialize, Serialize, Serializer};
use storage_plan::copies::Position;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tunnel::peer::Identity;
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
    /// Has the source send its changes, and the target receive them.
    Sync,
    /// Has the source stage its changes.
    Capture,
    /// Has the source send only the staged changes.
    Flush,
    /// Has the target record that it holds this instant.
    Prepare {
        captured_at: i64,
        digest: Hash,
        /// The source's [`Outcome::difference`].
        difference: Option<i64>,
        /// The source's [`Outcome::position`].
        position: Option<Box<Position>>,
    },
    /// Has the target apply the prepared instant.
    Commit,
    /// Has the target describe its replica, and the source receive that.
    Describe(Detail),
    /// Like [`Message::Capture`], but the source may postpone it.
    TryCapture,
    /// Has the target keep the origins and the scrub's progress for an unchanged volume.
    Confirm { digest: Hash, position: Option<Box<Position>> },
    /// Sets whether the target leaves space for its node's workloads.
    KeepReserve(bool),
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
    /// A step towards a direct connection.
    Introduce(Introduction),
    /// The response to an introduction that generates a key.
    Identity(Identity),
    /// The response to an introduction that has failed. The session continues.
    NotConnected(String),
    /// Precedes a request whose payload goes to the other node.
    SendToPeer,
    /// Stands for the other node's payload, up to its [`Message::Done`].
    ReceiveFromPeer,
    /// Shows the other node that an idle connection works.
    Heartbeat,
}

/// The steps that connect two nodes, in order. They go to the client and the server in turn.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Introduction {
    Identify,
    Listen(Identity),
    Dial(SocketAddr, Identity),
    Accept,
}

/// The content of the target's description of its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Detail {
    /// The index, with fingerprints only for data without an origin.
    Origins,
    /// The index, with all fingerprints. The target discards its uncommitted changes.
    Fingerprints,
    /// The fingerprints of the segments that the scrub compares next.
    Samples,
    /// Like [`Detail::Fingerprints`], after which the source compares everything.
    Content,
}

/// The space that a tree takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    pub(crate) inodes: u64,
}

/// The result of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outcome {
    /// The size of the records that the request received over the direct connection.
    pub(crate) received_bytes: u64,
    /// From the target: the replica has been committed before, and its records were intact.
    pub(crate) is_committed: bool,
    /// From the source: the versions of all files prove that they have been sent.
    pub(crate) is_settled: bool,
    /// From the source: the digest of the last listing.
    pub(crate) digest: Hash,
    /// From the target: it has [`Detail::Samples`] to send.
    pub(crate) is_scrub_due: bool,
    /// From the source: its records were only origins.
    pub(crate) has_no_changes: bool,
    /// From the source: the request must be repeated after [`Detail::Fingerprints`].
    pub(crate) needs_fingerprints: bool,
    /// From the source: it has not captured an instant.
    pub(crate) is_postponed: bool,
    /// From the source: the ID of an unexplained difference, because of which the target keeps what it replaces.
    pub(crate) difference: Option<i64>,
    /// From the source: the position of the flushed instant, or the last capture of a settled volume.
    pub(crate) position: Option<Box<Position>>,
    #[serde(flatten, skip_deserializing)]
    pub(crate) features: Features,
}

/// The flags without which a leader of release 0.5 would take a node for an older one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Features;

impl Serialize for Features {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer
            .collect_map(["can_connect", "can_verify", "has_origins", "has_reserve"].map(|flag| (flag, true)))
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    Message(Message),
    Data(Vec<u8>),
}

impl Frame {
    /// Returns whether the frame may pass from one node to the other. Requests may not.
    pub(crate) fn is_payload(&self) -> bool {
        matches!(self, Self::Data(_) | Self::Message(Message::BeginPass(_) | Message::EndPass))
    }

    /// Reads a frame. Not cancellation-safe.
    pub(crate) async fn read(input: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        Self::read_with_timeout(input, None).await
    }

    pub(crate) async fn read_with_timeout(
        input: &mut (impl AsyncRead + Unpin),
        idle_timeout: Option<Duration>,
    ) -> io::Result<Self> {
        let kind = Framing { idle_timeout, ..FRAMING }.limit(input.read_u8()).await?;
        let max_bytes = match kind {
            MESSAGE => MAX_MESSAGE_BYTES,
            DATA => MAX_FRAME_BYTES,
            _ => return Err(corrupt_stream("invalid frame header")),
        };
        let bytes = Framing { max_bytes, idle_timeout }.read(input).await?;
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

//! The protocol between daemon and shim: one request and one reply per connection, as JSON with a four-byte
//! little-endian length prefix. `Subscribe` streams `Changed` replies. The descriptors of `Exec` and `Attach` are sent
//! with the first byte (SCM_RIGHTS).
//!
//! Shims keep running across upgrades of stead, so these messages and [`crate::record`] must stay compatible between
//! versions. `tests/protocol` has fixtures for each version, which [`super::versions`] checks.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{ContainerState, Error};

/// The protocol version. A new request type needs a new version and a directory in `tests/protocol`; a new field with a
/// default does not.
pub(crate) const PROTOCOL: u32 = 2;

/// The time after which a shim thaws its pod if the daemon does not renew the freeze.
pub(crate) const FREEZE_LEASE: Duration = Duration::from_secs(8);

/// The longest message, in bytes.
pub(crate) const MESSAGE_LIMIT: usize = 4 << 20;

/// Standard streams of an exec.
pub(crate) const STDIO: usize = 3;

/// A request to the fork server, which always has the daemon's version. The response is a [`ShimError`] or `null`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ForkRequest {
    /// The sandbox directory.
    pub(crate) dir: PathBuf,
    /// `<namespace>/<name>`, for the process title.
    pub(crate) pod: String,
}

/// A request to a shim.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Create a container from its `container.json`.
    Create {
        /// The container ID.
        id: String,
        /// The path of the log file.
        log_path: PathBuf,
        /// Whether to allocate a terminal.
        tty: bool,
        /// Whether to keep stdin open.
        #[serde(default)]
        stdin: bool,
        /// Whether stdin closes when the first attached client disconnects.
        #[serde(default)]
        stdin_once: bool,
        /// The container whose PID namespace to join.
        #[serde(default)]
        joins: Option<String>,
    },
    /// Start a container.
    Start {
        /// The container ID.
        id: String,
    },
    /// Signal a container's main process.
    Signal {
        /// The container ID.
        id: String,
        /// The signal number.
        signal: i32,
    },
    /// Remove a container.
    Remove {
        /// The container ID.
        id: String,
    },
    /// Run a command in a container. Closing the connection kills the command.
    Exec {
        /// The container ID.
        id: String,
        /// The command.
        argv: Vec<String>,
        /// The streams are a terminal.
        tty: bool,
        /// Whether the stdin, stdout and stderr descriptors are sent with this message, in that order.
        stdio: [bool; STDIO],
    },
    /// Attach to a container. The shim replies `Attached`, with the stdin descriptor if any, and `Done` when the
    /// container exits. Closing the connection detaches.
    Attach {
        /// The container ID.
        id: String,
        /// Whether to attach to stdin.
        stdin: bool,
        /// Whether the stdin, stdout and stderr descriptors are sent with this message, in that order.
        stdio: [bool; STDIO],
    },
    /// Freeze all containers until the connection closes or [`FREEZE_LEASE`] expires. Repeating the request on the
    /// connection renews the lease; older shims accept that, but have no lease. The shim replies `Frozen` once freezing
    /// has started, and `Done` if it thaws them early.
    Freeze,
    /// Return the state of all containers.
    State,
    /// Send `Changed` whenever a container changes state.
    Subscribe,
    /// Kill all containers and exit.
    Stop,
}

impl Request {
    /// Returns the first protocol version that supports this request.
    pub(crate) fn min_protocol(&self) -> u32 {
        match self {
            Self::Create { .. }
            | Self::Start { .. }
            | Self::Signal { .. }
            | Self::Remove { .. }
            | Self::Exec { .. }
            | Self::Attach { .. }
            | Self::State
            | Self::Subscribe
            | Self::Stop => 1,
            Self::Freeze => 2,
        }
    }
}

/// A reply from a shim.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The request succeeded.
    Done,
    /// The reply to `State`: container states by ID.
    State(BTreeMap<String, ContainerState>),
    /// The reply to `Exec`: the exit code.
    Exited(i32),
    /// A notification for `Subscribe`.
    Changed,
    /// The reply to `Attach`: the streams are connected.
    Attached,
    /// The reply to `Freeze`: freezing has started.
    Frozen,
    /// The request failed.
    Failed(ShimError),
}

/// The wire form of [`Error`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ShimError {
    /// No such container.
    NotFound(String),
    /// The container is not in the state that the request needs.
    WrongState {
        /// The container ID.
        id: String,
        /// A description of the current state.
        state: String,
    },
    /// The command cannot be executed.
    BadCommand(String),
    /// A system operation failed.
    System {
        /// The operation that failed.
        doing: String,
        /// The underlying error.
        why: String,
    },
}

impl ShimError {
    /// Builds a system error.
    #[expect(clippy::needless_pass_by_value, reason = "errors come by value, out of map_err")]
    pub(crate) fn system(doing: impl Into<String>, cause: impl ToString) -> Self {
        Self::System { doing: doing.into(), why: cause.to_string() }
    }

    /// Returns the human-readable message.
    pub(crate) fn message(self) -> String {
        Error::from(self).to_string()
    }
}

impl From<ShimError> for Error {
    fn from(error: ShimError) -> Self {
        match error {
            ShimError::NotFound(id) => Self::NotFound { kind: "container", id },
            ShimError::WrongState { id, state } => Self::WrongState { id, state },
            ShimError::BadCommand(cause) => Self::BadCommand(cause),
            ShimError::System { doing: operation, why: cause } => Self::System { operation, cause },
        }
    }
}

/// Encodes a length-prefixed message.
pub(crate) fn encode<T: Serialize>(message: &T) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; 4];
    serde_json::to_writer(&mut bytes, message).map_err(io::Error::other)?;
    let len = bytes.len() - 4;
    if len > MESSAGE_LIMIT {
        return Err(io::Error::other(format!("a message of {len} bytes is too long")));
    }
    bytes[..4].copy_from_slice(&u32::try_from(len).map_err(io::Error::other)?.to_le_bytes());
    Ok(bytes)
}

/// Takes the first message out of `buffer`; `None` while it is not complete.
pub(crate) fn decode<T: DeserializeOwned>(buffer: &mut Vec<u8>) -> io::Result<Option<T>> {
    let Some(head) = buffer.first_chunk::<4>() else { return Ok(None) };
    let len = usize::try_from(u32::from_le_bytes(*head)).map_err(io::Error::other)?;
    if len > MESSAGE_LIMIT {
        return Err(io::Error::other(format!("a message of {len} bytes is too long")));
    }
    let Some(body) = buffer.get(4..4 + len) else { return Ok(None) };
    let message = serde_json::from_slice(body)?;
    buffer.drain(..4 + len);
    Ok(Some(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_decode_from_partial_reads() {
        let mut wire = encode(&Reply::Exited(7)).unwrap();
        wire.extend(encode(&Reply::Changed).unwrap());
        let mut buffer = Vec::new();
        let mut decoded = Vec::new();
        for byte in wire {
            buffer.push(byte);
            while let Some(reply) = decode::<Reply>(&mut buffer).unwrap() {
                decoded.push(format!("{reply:?}"));
            }
        }
        assert_eq!(decoded, ["Exited(7)", "Changed"]);
        assert!(buffer.is_empty());
    }

    #[test]
    fn oversized_length_is_rejected_before_reading_body() {
        let mut buffer = u32::MAX.to_le_bytes().to_vec();
        assert!(decode::<Reply>(&mut buffer).is_err());
    }
}

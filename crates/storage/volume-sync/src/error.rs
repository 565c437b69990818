//! Transfer errors, which nodes send to the leader.

use std::io;

use serde::{Deserialize, Serialize};
use volumes::VolumeError;

/// An error of a session or of an operation on a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Error {
    /// The target has a live volume with the replica's name.
    #[error("the target node already has a live volume {name}, which a copy never replaces")]
    LiveVolume {
        /// The volume.
        name: String,
    },
    /// The source is missing or unmounted, or was replaced during the session.
    #[error("{0}")]
    SourceUnavailable(String),
    /// The data, a path or an extended attribute does not fit.
    #[error("{0}")]
    NoSpace(String),
    /// The replica does not exist.
    #[error("the node has no copy of volume {name}")]
    NoReplica {
        /// The volume.
        name: String,
    },
    /// The replica has never been committed.
    #[error("the copy of volume {name} is incomplete")]
    Incomplete {
        /// The volume.
        name: String,
    },
    /// A node is unreachable, has timed out, or has ended the session.
    #[error("the transfer lost its connection to node {node}: {reason}")]
    Disconnected {
        /// The node.
        node: String,
        /// The cause.
        reason: String,
    },
    /// The direct connection has broken or timed out.
    #[error("the transfer lost the connection between its two nodes")]
    PeerLost,
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub(crate) fn unexpected_message() -> Self {
        Self::Failed("the transfer received an unexpected message".to_owned())
    }

    pub(crate) fn aborted() -> Self {
        Self::Failed("the transfer was aborted".to_owned())
    }

    fn from_io(error: &io::Error, message: String) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull
            | io::ErrorKind::QuotaExceeded
            | io::ErrorKind::InvalidFilename
            | fs_tree::xattr::TOO_LARGE => Self::NoSpace(message),
            _ => Self::Failed(message),
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::from_io(&error, error.to_string())
    }
}

impl From<rustix::io::Errno> for Error {
    fn from(errno: rustix::io::Errno) -> Self {
        io::Error::from(errno).into()
    }
}

impl From<fs_tree::Error> for Error {
    fn from(error: fs_tree::Error) -> Self {
        match &error {
            fs_tree::Error::Stage { reason, .. } => Self::from_io(reason, error.to_string()),
            _ => Self::Failed(error.to_string()),
        }
    }
}

impl From<VolumeError> for Error {
    fn from(error: VolumeError) -> Self {
        match &error {
            VolumeError::NoSpace { .. } | VolumeError::TooLarge { .. } => Self::NoSpace(error.to_string()),
            VolumeError::Io { error: reason, .. } => Self::from_io(reason, error.to_string()),
            _ => Self::Failed(error.to_string()),
        }
    }
}

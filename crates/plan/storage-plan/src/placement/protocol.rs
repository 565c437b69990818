//! The messages of the node service that reads and changes a node's copies. Each response is a `Result<_, String>`.

use serde::{Deserialize, Serialize};

use super::LocalCopy;
use super::check::CheckedSteps;

/// The first message on a stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Send an `Option<Listed>` for each volume of which the node has data or a record, and then `None`.
    List,
    /// Start a session for the named volume, and respond with its [`LocalCopy`]. This ends any earlier session, so that
    /// a delayed command cannot take effect after the state was read.
    Open(String),
}

/// An entry in the response to [`Request::List`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Listed {
    /// The name of the volume.
    pub volume: String,
    /// Its state on the node.
    pub copy: LocalCopy,
    /// Whether a session is open, so that the state may be about to change.
    pub has_session: bool,
}

/// A further message of a session.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Keep pods from mounting the volume until the session ends, and respond with the [`LocalCopy`] once none uses it.
    Lock,
    /// Execute the steps, and respond with the new [`LocalCopy`].
    Execute(CheckedSteps),
    /// Expand the volume to this size if it is smaller, and respond with its `OrphanedVolume`.
    Describe {
        /// The capacity of the PV, which may have grown since the data was copied.
        capacity_bytes: u64,
    },
}

//! The errors of CSI operations.

use std::io;
use std::path::{Path, PathBuf};

use tonic::Code;

/// A failed CSI operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The socket accepted no connection, so no request was sent.
    #[error("cannot connect to {}: {source}", socket.display())]
    Connect {
        /// The socket on the host.
        socket: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A call failed. The text is that of Go's gRPC, which drivers' documentation quotes.
    #[error("{method} failed: rpc error: code = {code:?} desc = {message}")]
    Rpc {
        /// The method's name.
        method: &'static str,
        /// The gRPC status code.
        code: Code,
        /// The driver's message.
        message: String,
    },
    /// The driver published the volume only inside its own container.
    #[error(
        "the volume is not visible on the node at {0}: mount /var/lib/kubelet into the driver with \
         mountPropagation: Bidirectional"
    )]
    NotPropagated(String),
    /// The driver reported success but left a mount.
    #[error("{path} is still mounted after {method}")]
    StillMounted {
        /// The mount point, as the driver sees it.
        path: String,
        /// The method's name.
        method: &'static str,
    },
    /// Two volumes of a pod would have the same target path.
    #[error("the pod has an inline volume and a PV that are both named {0}: rename the inline volume")]
    NameConflict(String),
    /// Another pod may use the volume.
    #[error(transparent)]
    Unreadable(#[from] crate::Unreadable),
    /// A file operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

impl Error {
    pub(crate) fn io<E: Into<io::Error>>(action: &'static str, path: &Path) -> impl FnOnce(E) -> Self {
        move |source| Self::Io { action, path: path.to_owned(), source: source.into() }
    }

    /// Returns whether the call may still take effect (the opposite of upstream's `isFinalError`).
    pub(crate) fn is_uncertain(&self) -> bool {
        use Code::{Aborted, Cancelled, DeadlineExceeded, ResourceExhausted, Unavailable};
        matches!(
            self,
            Self::Rpc { code: Aborted | Cancelled | DeadlineExceeded | ResourceExhausted | Unavailable, .. }
        )
    }

    /// Returns whether the driver has responded that the call failed.
    pub fn is_final(&self) -> bool {
        matches!(self, Self::Rpc { .. }) && !self.is_uncertain()
    }

    /// Returns whether repeating the same expansion cannot succeed (upstream's `isInfeasibleError`).
    pub fn is_infeasible(&self) -> bool {
        matches!(self, Self::Rpc { code: Code::InvalidArgument | Code::OutOfRange | Code::NotFound, .. })
    }
}

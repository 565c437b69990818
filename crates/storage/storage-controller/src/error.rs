//! The errors of steps, and their classification.

use storage_plan::operation::Reason;
use tunnel::freeze::{FreezeError, FreezeErrorKind};

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The cause of a failed step. It is displayed as one sentence for the user.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{}{}", .0, advice(.0))]
    Repository(#[from] restic_repo::Error),
    #[error(transparent)]
    Transfer(#[from] volume_sync::Error),
    #[error(transparent)]
    Freeze(#[from] FreezeError),
    #[error(transparent)]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Write(#[from] client::ExecuteError),
    #[error(transparent)]
    Connection(#[from] std::io::Error),
    #[error("node {node} stopped copying the data of volumesnapshot/{snapshot}")]
    CopyInterrupted { node: String, snapshot: String },
    #[error("internal error: check the log of the leader")]
    Panicked,
    /// An error that another attempt would repeat.
    #[error("{0}")]
    Rejected(String),
    /// An error whose class depends on where it occurred.
    #[error("{1}")]
    Classified(Reason, String),
    #[error("{0}")]
    Other(String),
}

fn advice(error: &restic_repo::Error) -> &'static str {
    match error {
        restic_repo::Error::Missing { .. } => {
            ": mount its disk, or add --init if this is to be the first backup there"
        }
        _ => "",
    }
}

impl Error {
    /// Returns the class, from which each operation's `after_failure` decides.
    pub(crate) fn reason(&self) -> Reason {
        use volume_sync::Error::{NoSpace, Unsupported};
        match self {
            Self::Repository(error) => repository_reason(error),
            Self::Api(error) => api_reason(error),
            Self::Rejected(_)
            | Self::Transfer(NoSpace(_) | Unsupported { .. })
            | Self::Freeze(FreezeError { kind: FreezeErrorKind::Hook, .. }) => Reason::Rejected,
            Self::Freeze(_) | Self::CopyInterrupted { .. } => Reason::Interrupted,
            Self::Classified(reason, _) => *reason,
            Self::Transfer(_) | Self::Write(_) | Self::Connection(_) | Self::Panicked | Self::Other(_) => {
                Reason::Other
            }
        }
    }
}

pub(crate) fn api_reason(error: &kube::Error) -> Reason {
    match error {
        kube::Error::Api(status) if matches!(status.code, 400 | 403 | 404 | 413 | 422) => Reason::Denied,
        _ => Reason::Other,
    }
}

pub(crate) fn repository_reason(error: &restic_repo::Error) -> Reason {
    use restic_repo::Error;
    match error {
        Error::InvalidLocation { .. } | Error::NoCredentials { .. } | Error::Settings { .. } => {
            Reason::Misconfigured
        }
        Error::Missing { .. } => Reason::Missing,
        Error::Password { .. } => Reason::WrongPassword,
        Error::Locked { .. } => Reason::Locked,
        Error::Repository { .. } | Error::Unavailable { .. } => Reason::Unavailable,
        Error::Damaged { .. } | Error::Corrupt { .. } => Reason::Damaged,
        Error::Unknown { .. } | Error::DoesNotFit(_) => Reason::Rejected,
        _ => Reason::Other,
    }
}

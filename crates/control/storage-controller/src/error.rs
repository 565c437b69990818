//! The errors of steps, and their classification.

use std::fmt::Display;

use storage_plan::operation::Reason;
use storage_plan::restore::Rejection;
use tunnel::freeze::{FreezeError, FreezeErrorKind};

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The cause of a failed step. It is displayed as one sentence for the user.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the types and messages describe the variants")]
pub enum Error {
    #[error(transparent)]
    Repository(#[from] restic_repo::Error),
    #[error(transparent)]
    Transfer(#[from] volume_sync::Error),
    #[error(transparent)]
    Freeze(#[from] FreezeError),
    #[error(transparent)]
    Restore(#[from] Rejection),
    #[error("{}", api_message(.0))]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Write(#[from] informers::ExecuteError),
    #[error(transparent)]
    Connection(#[from] std::io::Error),
    #[error(transparent)]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error(transparent)]
    Decode(#[from] serde_json::Error),
    #[error("node {node} stopped copying the data of volumesnapshot/{snapshot}")]
    CopyInterrupted { node: String, snapshot: String },
    #[error("internal error: check the log of the leader")]
    Panicked,
    /// The action that failed, and the cause, whose class it has.
    #[error("{0}: {1}")]
    Context(String, Box<Error>),
    /// An error that another attempt would repeat.
    #[error("{0}")]
    Rejected(String),
    /// An error whose class depends on where it occurred.
    #[error("{1}")]
    Classified(Reason, String),
    #[error("{0}")]
    Other(String),
}

impl Error {
    /// Returns the class, from which each operation's `after_failure` decides.
    pub(crate) fn reason(&self) -> Reason {
        use volume_sync::Error::NoSpace;
        match self {
            Self::Repository(error) => repository_reason(error),
            Self::Api(error) => api_reason(error),
            Self::Rejected(_)
            | Self::Restore(_)
            | Self::Transfer(NoSpace(_))
            | Self::Freeze(FreezeError { kind: FreezeErrorKind::Hook | FreezeErrorKind::TooLong, .. }) => {
                Reason::Rejected
            }
            Self::Freeze(_) | Self::CopyInterrupted { .. } => Reason::Interrupted,
            Self::Context(_, cause) => cause.reason(),
            Self::Classified(reason, _) => *reason,
            _ => Reason::Other,
        }
    }
}

/// Describes a failure: as the prefix of an error, or as the whole message of a missing value.
pub(crate) trait ErrorContext<T> {
    fn context(self, description: impl Display) -> Result<T>;
}

impl<T, E: Into<Error>> ErrorContext<T> for Result<T, E> {
    fn context(self, description: impl Display) -> Result<T> {
        self.map_err(|cause| Error::Context(description.to_string(), Box::new(cause.into())))
    }
}

impl<T> ErrorContext<T> for Option<T> {
    fn context(self, description: impl Display) -> Result<T> {
        self.ok_or_else(|| Error::Other(description.to_string()))
    }
}

fn api_message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        other => other.to_string(),
    }
}

fn api_reason(error: &kube::Error) -> Reason {
    match error {
        kube::Error::Api(status) if matches!(status.code, 400 | 403 | 404 | 413 | 422) => Reason::Denied,
        _ => Reason::Other,
    }
}

fn repository_reason(error: &restic_repo::Error) -> Reason {
    use restic_repo::Error;
    match error {
        Error::InvalidLocation(_) | Error::NoCredentials { .. } | Error::Settings { .. } => {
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

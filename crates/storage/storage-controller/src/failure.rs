//! The errors that statuses report.

use restic_repo::Error;

/// The reason and message for the status of an operation that cannot proceed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// A CamelCase reason.
    pub reason: &'static str,
    /// One sentence for the user.
    pub message: String,
}

impl Failure {
    /// The repository's object or Secret is missing or invalid, or the namespace may not use it.
    pub const MISCONFIGURED: &str = "RepositoryMisconfigured";
    /// The location has no repository.
    pub const MISSING: &str = "RepositoryMissing";
    /// The password opens no key of the repository.
    pub const WRONG_PASSWORD: &str = "WrongPassword";
    /// Another operation holds a conflicting lock.
    pub const LOCKED: &str = "RepositoryLocked";
    /// The repository cannot be read or written.
    pub const UNAVAILABLE: &str = "RepositoryUnavailable";
    /// Data in the repository is corrupt.
    pub const DAMAGED: &str = "RepositoryDamaged";
    /// Any other error.
    pub const OTHER: &str = "Error";

    /// Returns whether a retry may succeed without action by the user.
    pub fn is_transient(&self) -> bool {
        matches!(self.reason, Self::LOCKED | Self::UNAVAILABLE | Self::OTHER)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (reason, advice) = match error {
            Error::InvalidLocation { .. } | Error::NoCredentials { .. } | Error::Settings { .. } => {
                (Self::MISCONFIGURED, "")
            }
            Error::Missing { .. } => {
                (Self::MISSING, ": mount its disk, or add --init if this is to be the first backup there")
            }
            Error::Password { .. } => (Self::WRONG_PASSWORD, ""),
            Error::Locked { .. } => (Self::LOCKED, ""),
            Error::Repository { .. } | Error::Unavailable { .. } => (Self::UNAVAILABLE, ""),
            Error::Damaged { .. } | Error::Corrupt { .. } => (Self::DAMAGED, ""),
            _ => (Self::OTHER, ""),
        };
        Self { reason, message: format!("{error}{advice}") }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self { reason: Self::OTHER, message: format!("{error:#}") }
    }
}

//! User-facing backup and restore errors.

use std::io;
use std::path::{Path, PathBuf};

use crate::scratch::ScratchError;
use crate::storage::StorageError;

/// An error from a backup or a restore.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The repository location is invalid.
    #[error(transparent)]
    InvalidLocation(#[from] restic_location::InvalidLocation),
    /// No S3 credentials are configured.
    #[error("no credentials for {location}: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")]
    NoCredentials {
        /// The repository.
        location: String,
    },
    /// A credential or an option is missing or invalid.
    #[error("cannot open {location}: {reason}")]
    Settings {
        /// The repository.
        location: String,
        /// The setting, and how to correct it.
        reason: String,
    },
    /// The location contains no backups.
    #[error("there are no backups in {location}")]
    Missing {
        /// The repository.
        location: String,
    },
    /// The password is wrong.
    #[error("wrong password for the backups in {location}")]
    Password {
        /// The repository.
        location: String,
    },
    /// No backup, or more than one, has this name.
    #[error("there is no backup {name:?} in {location}: `stead backup ls '{}'` lists the available backups", .location.replace('\'', r"'\''"))]
    Unknown {
        /// The repository.
        location: String,
        /// The requested backup name.
        name: String,
    },
    /// No backup qualifies as the default.
    #[error("{location} has no complete backup of a whole cluster: name the backup to use, such as {latest}")]
    NoneComplete {
        /// The repository.
        location: String,
        /// The ID of the latest backup.
        latest: String,
    },
    /// Another process holds a conflicting lock.
    #[error(
        "the backups in {location} are locked by {holder}: try again when it has finished, or run `restic \
         unlock` if it was killed"
    )]
    Locked {
        /// The repository.
        location: String,
        /// The lock's holder.
        holder: String,
    },
    /// The storage stayed unreachable or overloaded. This implies nothing about the data.
    #[error("the backups in {location} are unavailable: {reason}")]
    Unavailable {
        /// The repository.
        location: String,
        /// The last error.
        reason: String,
    },
    /// A file that all backups depend on is corrupt.
    #[error("the repository {location} is damaged: {reason}")]
    Corrupt {
        /// The repository.
        location: String,
        /// The file and its fault.
        reason: String,
    },
    /// The repository cannot be read or written.
    #[error("the backups in {location} cannot be used: {reason}")]
    Repository {
        /// The repository.
        location: String,
        /// The underlying error.
        reason: String,
    },
    /// Part of a backup is corrupt.
    #[error("backup {backup} in {location} is damaged: {path} cannot be restored ({reason})")]
    Damaged {
        /// The repository.
        location: String,
        /// The backup.
        backup: String,
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        reason: String,
    },
    /// A file cannot be read or written.
    #[error("cannot {operation} {}: {reason}", path.display())]
    File {
        /// The failed operation, such as `read` or `write`.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The underlying OS error.
        reason: io::Error,
    },
    /// The data to back up could not be obtained.
    #[error("{0}")]
    Source(String),
    /// A file tree cannot be read.
    #[error(transparent)]
    Changes(#[from] fs_tree::Error),
    /// A node, or the connection to it, has failed. The repository is still usable.
    #[error("{0}")]
    Node(String),
    /// A node's file system cannot hold a restored file. No retry helps.
    #[error("{0}")]
    DoesNotFit(String),
    /// The operation was cancelled.
    #[error("the operation was cancelled")]
    Cancelled,
}

impl From<ScratchError> for Error {
    fn from(error: ScratchError) -> Self {
        Self::Source(error.to_string())
    }
}

impl Error {
    /// Creates an [`Error::Node`].
    pub fn node(reason: impl std::fmt::Display) -> Self {
        Self::Node(format!("{reason}"))
    }

    pub(crate) fn unexpected_message() -> Self {
        Self::node("received an unexpected message: run the same release of stead on all nodes")
    }

    pub(crate) fn file(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |reason| Self::File { operation, path: path.to_owned(), reason }
    }

    pub(crate) fn repository(location: &str) -> impl Fn(StorageError) -> Self {
        move |error| {
            let location = location.to_owned();
            let reason = error.to_string();
            match error {
                StorageError::Damaged { .. } => Self::Corrupt { location, reason },
                error if error.is_outage() => Self::Unavailable { location, reason },
                _ => Self::Repository { location, reason },
            }
        }
    }

    pub(crate) fn settings(location: &str) -> impl Fn(String) -> Self {
        move |reason| Self::Settings { location: location.to_owned(), reason }
    }

    pub(crate) fn invalid_location(text: &str, reason: &str) -> Self {
        restic_location::InvalidLocation::new(text, reason).into()
    }
}

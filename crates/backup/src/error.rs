//! What can go wrong, in sentences for whoever reads them on a screen.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::storage::StorageError;

/// Why something was not stored, or not brought back.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The place is none.
    #[error(
        "{text:?} is no place for backups ({reason}): write a folder, s3://BUCKET/FOLDER or s3:HOST/BUCKET/FOLDER"
    )]
    InvalidLocation {
        /// What was given.
        text: String,
        /// What is wrong with it.
        reason: String,
    },
    /// Nobody says who asks for a bucket.
    #[error("who may use {location} is not said: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")]
    NoCredentials {
        /// The repository.
        location: String,
    },
    /// Nothing was ever stored there.
    #[error("there are no backups in {location}")]
    Missing {
        /// The repository.
        location: String,
    },
    /// The password is another one's.
    #[error("the password is not that of the backups in {location}")]
    Password {
        /// The repository.
        location: String,
    },
    /// No backup, or more than one, has this name.
    #[error("there is no backup {name:?} in {location}: `stead backup ls '{}'` lists those that there are", .location.replace('\'', r"'\''"))]
    Unknown {
        /// The repository.
        location: String,
        /// What was asked for.
        name: String,
    },
    /// Somebody removes data, and must be alone.
    #[error(
        "the backups in {location} are locked by {holder}, which removes old data: try again when it has ended, or \
         run `restic unlock` if it was killed"
    )]
    Locked {
        /// The repository.
        location: String,
        /// Who it is.
        holder: String,
    },
    /// The repository cannot be read or written, or what is in it is not what was stored.
    #[error("the backups in {location} cannot be used: {reason}")]
    Repository {
        /// The repository.
        location: String,
        /// What was found.
        reason: String,
    },
    /// Something of a backup is not what was stored.
    #[error("backup {backup} in {location} is damaged: {path} cannot be brought back ({reason})")]
    Damaged {
        /// The repository.
        location: String,
        /// The backup.
        backup: String,
        /// What is damaged.
        path: PathBuf,
        /// What was found.
        reason: String,
    },
    /// A file cannot be read or written.
    #[error("cannot {operation} {}: {reason}", path.display())]
    File {
        /// `read`, `write`, …
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's word.
        reason: io::Error,
    },
    /// What was to be stored could not be had.
    #[error("{0}")]
    Source(String),
}

impl Error {
    pub(crate) fn file(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |reason| Self::File { operation, path: path.to_owned(), reason }
    }

    pub(crate) fn repository(location: &str) -> impl Fn(StorageError) -> Self {
        move |error| Self::Repository { location: location.to_owned(), reason: error.to_string() }
    }
}

/// The first thing that went wrong, in whichever thread.
#[derive(Debug, Default)]
pub(crate) struct FirstError(Mutex<Option<Error>>);

impl FirstError {
    pub(crate) fn record(&self, error: Error) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    pub(crate) fn take(&self) -> Result<(), Error> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take().map_or(Ok(()), Err)
    }
}

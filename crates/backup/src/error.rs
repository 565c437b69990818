//! What can go wrong, in sentences for whoever reads them on a screen.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::storage::Fault;

/// Why something was not stored, or not brought back.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The place is none.
    #[error(
        "{text:?} is no place for backups ({why}): write a folder, s3://BUCKET/FOLDER or s3:HOST/BUCKET/FOLDER"
    )]
    Place {
        /// What was given.
        text: String,
        /// What is wrong with it.
        why: String,
    },
    /// Nobody says who asks for a bucket.
    #[error("who may use {place} is not said: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")]
    NoCredentials {
        /// The repository.
        place: String,
    },
    /// Nothing was ever stored there.
    #[error("there are no backups in {place}")]
    Missing {
        /// The repository.
        place: String,
    },
    /// The password is another one's.
    #[error("the password is not that of the backups in {place}")]
    Password {
        /// The repository.
        place: String,
    },
    /// No backup, or more than one, has this name.
    #[error("there is no backup {which:?} in {place}: `stead backup ls '{}'` lists those that there are", .place.replace('\'', r"'\''"))]
    Unknown {
        /// The repository.
        place: String,
        /// What was asked for.
        which: String,
    },
    /// Somebody removes data, and must be alone.
    #[error(
        "the backups in {place} are locked by {holder}, which removes old data: try again when it has ended, or \
         run `restic unlock` if it was killed"
    )]
    Locked {
        /// The repository.
        place: String,
        /// Who it is.
        holder: String,
    },
    /// The repository cannot be read or written, or what is in it is not what was stored.
    #[error("the backups in {place} cannot be used: {why}")]
    Repository {
        /// The repository.
        place: String,
        /// What was found.
        why: String,
    },
    /// Something of a backup is not what was stored.
    #[error("backup {backup} in {place} is damaged: {path} cannot be brought back ({why})")]
    Damaged {
        /// The repository.
        place: String,
        /// The backup.
        backup: String,
        /// What is damaged.
        path: PathBuf,
        /// What was found.
        why: String,
    },
    /// A file cannot be read or written.
    #[error("cannot {doing} {}: {why}", path.display())]
    File {
        /// `read`, `write`, …
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's word.
        why: io::Error,
    },
    /// What was to be stored could not be had.
    #[error("{0}")]
    Source(String),
}

impl Error {
    pub(crate) fn file(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |why| Self::File { doing, path: path.to_owned(), why }
    }

    pub(crate) fn repository(place: &str) -> impl Fn(Fault) -> Self {
        move |fault| Self::Repository { place: place.to_owned(), why: fault.to_string() }
    }
}

/// The first thing that went wrong, in whichever thread.
#[derive(Debug, Default)]
pub(crate) struct Trouble(Mutex<Option<Error>>);

impl Trouble {
    pub(crate) fn tell(&self, error: Error) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
    }

    pub(crate) fn is_there(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    pub(crate) fn take(&self) -> Result<(), Error> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take().map_or(Ok(()), Err)
    }
}

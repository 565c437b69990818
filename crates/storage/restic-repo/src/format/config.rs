//! The `config` file, with the parameters shared by all writers of a repository.

use blocks::chunker::{self, Chunker};
use serde::{Deserialize, Serialize};

use super::FormatError;
use super::id::Id;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Config {
    version: u32,
    pub(crate) id: Id,
    /// The chunker polynomial in hexadecimal.
    chunker_polynomial: String,
}

impl Config {
    pub(crate) fn new() -> Self {
        // A random polynomial per repository prevents identifying stored files by their chunk lengths.
        let polynomial = format!("{:x}", chunker::polynomial(&mut rand::random));
        Self { version: 2, id: Id(rand::random()), chunker_polynomial: polynomial }
    }

    /// Returns the repository's content-defined chunker, which deduplication depends on.
    pub(crate) fn chunker(&self) -> Result<Chunker, FormatError> {
        let polynomial = u64::from_str_radix(&self.chunker_polynomial, 16).ok().and_then(Chunker::new);
        polynomial.ok_or_else(|| FormatError("its config has no usable chunker_polynomial".to_owned()))
    }

    /// Returns whether the repository version supports compression.
    pub(crate) fn compresses(&self) -> Result<bool, FormatError> {
        match self.version {
            1 => Ok(false),
            2 => Ok(true),
            other => Err(FormatError(format!(
                "restic repository version {other} is not supported, only versions 1 and 2"
            ))),
        }
    }
}

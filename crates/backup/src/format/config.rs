//! The file `config`: what all who write to a repository must agree on.

use blocks::chunker::{self, Chunker};
use serde::{Deserialize, Serialize};

use super::FormatError;
use super::id::Id;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Config {
    version: u32,
    id: Id,
    /// In hexadecimal digits.
    chunker_polynomial: String,
}

impl Config {
    pub(crate) fn new() -> Self {
        // Each repository has its own: whoever does not know it cannot tell from the lengths of pieces what was stored.
        let polynomial = format!("{:x}", chunker::polynomial(&mut rand::random));
        Self { version: 2, id: Id(rand::random()), chunker_polynomial: polynomial }
    }

    /// What cuts files so that pieces which are there already are found.
    pub(crate) fn chunker(&self) -> Result<Chunker, FormatError> {
        let polynomial = u64::from_str_radix(&self.chunker_polynomial, 16).ok().and_then(Chunker::new);
        polynomial.ok_or_else(|| FormatError("its config has no usable chunker_polynomial".to_owned()))
    }

    /// Whether what is stored is compressed.
    pub(crate) fn compresses(&self) -> Result<bool, FormatError> {
        match self.version {
            1 => Ok(false),
            2 => Ok(true),
            other => {
                Err(FormatError(format!("they have format {other} of restic, and this stead knows 1 and 2")))
            }
        }
    }
}

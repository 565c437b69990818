//! Renders the application templates of `stead new`, and reads the annotation of `stead connect`.
//!
//! The crate knows no application: each is a folder of data files, described in `templates/README.md`. It does no I/O,
//! so the caller supplies the existing Secret and new passwords.
//!
//! **Rendering for an existing database keeps every value of its Secret**, except for a removed user's password, and
//! every option that is not overridden.

mod accounts;
mod catalog;
mod connect;
mod copy;
mod definition;
pub mod edits;
mod existing;
pub mod hazards;
mod options;
mod render;
mod scrub;

use std::fmt::Display;

pub use accounts::{Account, AccountChange, NewAccount, SOURCE_ANNOTATION};
pub use catalog::{Catalog, Outdated};
pub use connect::{CONNECT_ANNOTATION, ConnectInfo, expand_url};
pub use copy::{Database, DatabaseCopy, Purpose};
pub use existing::{Existing, belongs_to, secret_name, secret_values};
pub use options::Options;
pub use render::{ADDON_NAMESPACE, Manifest, Request};
pub use scrub::scrubbed_databases;

/// The reason why a manifest cannot be generated.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An argument is invalid.
    #[error("invalid {argument} {value:?}: {reason}")]
    InvalidArgument {
        /// The flag or argument.
        argument: String,
        /// Its value.
        value: String,
        /// What is expected instead.
        reason: String,
    },
    /// The template rejected a combination of options.
    #[error("{0}")]
    Rejected(String),
    /// A template's file or an existing object cannot be used.
    #[error("cannot use {name}: {reason}")]
    Unusable {
        /// The file or object.
        name: String,
        /// What is wrong with it.
        reason: String,
    },
}

impl Error {
    fn invalid(argument: &str, value: impl Display, reason: impl Display) -> Self {
        Self::InvalidArgument {
            argument: argument.to_owned(),
            value: value.to_string(),
            reason: reason.to_string(),
        }
    }

    fn unusable(name: &str, reason: impl Display) -> Self {
        Self::Unusable { name: name.to_owned(), reason: reason.to_string() }
    }
}

/// Parses one YAML document. `name` identifies it in errors.
fn from_yaml<T: serde::de::DeserializeOwned>(name: &str, text: &str) -> Result<T, Error> {
    let documents = apimachinery::yaml::parse(text).map_err(|error| Error::unusable(name, error))?;
    serde_json::from_value(documents.into_iter().next().unwrap_or_default())
        .map_err(|error| Error::unusable(name, error))
}

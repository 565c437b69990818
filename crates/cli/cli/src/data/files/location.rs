//! A path in a PVC.

use std::fmt;

use node_rpc::files::{self, Operation, Request};

use crate::session::Session;

/// A path in a PVC.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    pub(super) claim: String,
    /// The normalized path, which is empty for the root.
    pub(super) path: String,
}

impl Location {
    /// Parses `PVC[:PATH]`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (claim, path) = text.split_once(':').unwrap_or((text, ""));
        Self::new(claim.strip_prefix("pvc/").unwrap_or(claim), path)
    }

    pub(super) fn new(claim: &str, path: &str) -> Result<Self, String> {
        if apimachinery::names::dns1123_subdomain(claim).is_err() {
            return Err(format!(
                "{claim:?} is not the name of a PVC: write PVC:PATH, like data-db-0:/uploads"
            ));
        }
        Ok(Self { claim: claim.to_owned(), path: normalize(path)? })
    }

    /// Returns the last name of the path, which is empty for the root.
    pub(super) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    /// Returns a request for this path, in the volume itself or in a copy.
    pub(super) fn request(&self, session: &Session, operation: Operation, copy: Option<String>) -> Request {
        Request {
            namespace: session.namespace.clone(),
            claim: self.claim.clone(),
            operation,
            path: self.path.clone(),
            copy,
            ..Request::default()
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:/{}", self.claim, printable(self.path.as_bytes()))
    }
}

/// Removes the redundant slashes and dots of a path, and its leading slash.
pub(super) fn normalize(path: &str) -> Result<String, String> {
    files::normalize(path)
        .ok_or_else(|| format!("the path {path:?} has `..` or is too long: write the direct path"))
}

/// Joins two normalized paths.
pub(super) fn join(dir: &str, path: &str) -> String {
    format!("{dir}/{path}").trim_matches('/').to_owned()
}

/// Formats a file name for one line of a terminal. A pod chooses the names, so control characters are escaped.
pub(super) fn printable(name: &[u8]) -> String {
    let mut text = String::new();
    for character in String::from_utf8_lossy(name).chars() {
        if character.is_control() {
            text.extend(character.escape_default());
        } else {
            text.push(character);
        }
    }
    text
}

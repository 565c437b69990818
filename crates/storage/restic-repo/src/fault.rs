//! Classifies the failures of remote storage.

use std::error::Error;

use object_store::client::{HttpError, HttpErrorKind};

/// The length to which a server's text is cut.
const MAX_QUOTED_CHARS: usize = 300;

/// A failed request, with a message for the user. It travels as the source of an `object_store` error.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// The connection failed.
    #[error("{0}")]
    Unreachable(String),
    /// The server reported a temporary error.
    #[error("{0}")]
    Busy(String),
    /// The server forbids the request.
    #[error("{0}")]
    Denied(String),
    /// Any other error that a retry cannot fix.
    #[error("{0}")]
    Permanent(String),
}

impl Fault {
    /// Returns the fault that caused an error.
    pub(crate) fn find<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e Self> {
        std::iter::successors(Some(error), |error| (*error).source()).find_map(|error| error.downcast_ref())
    }

    /// Classifies an HTTP status.
    pub(crate) fn from_status(status: http::StatusCode, message: String) -> Self {
        match status.as_u16() {
            403 => Self::Denied(message),
            // Not implemented, unsupported version, and disk full.
            501 | 505 | 507 => Self::Permanent(message),
            408 | 429 | 500.. => Self::Busy(message),
            _ => Self::Permanent(message),
        }
    }

    pub(crate) fn disappeared() -> Self {
        Self::Unreachable("the whole repository has disappeared: check its disk or its server".to_owned())
    }

    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Busy(_))
    }
}

impl From<Fault> for object_store::Error {
    fn from(fault: Fault) -> Self {
        Self::Generic { store: "repository", source: Box::new(fault) }
    }
}

impl From<Fault> for HttpError {
    fn from(fault: Fault) -> Self {
        Self::new(HttpErrorKind::Unknown, fault)
    }
}

pub(crate) fn not_found() -> object_store::Error {
    object_store::Error::NotFound { path: String::new(), source: "not found".into() }
}

/// Turns "not found" into `None`.
pub(crate) fn optional<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Reduces a server's text to one short line without control characters.
pub(crate) fn one_line(text: &str) -> String {
    let chars = text.trim().trim_end_matches('.').chars().take(MAX_QUOTED_CHARS);
    chars.map(|c| if c.is_control() { ' ' } else { c }).collect()
}

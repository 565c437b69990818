//! Converts untyped errors to and from [`Error`].

use storage_plan::operation::Reason;

use crate::error::{Error, api_reason, repository_reason};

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
    /// The password opens no key of the repository.
    pub const WRONG_PASSWORD: &str = Reason::WrongPassword.as_str();
}

/// An error that a retry cannot fix.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Fatal(pub(crate) String);

pub(crate) fn classify(error: &anyhow::Error) -> Reason {
    use volume_sync::Error::{NoSpace, Unsupported};
    if error.is::<Fatal>()
        || error.is::<storage_plan::restore::Rejection>()
        || matches!(error.downcast_ref(), Some(NoSpace(_) | Unsupported { .. }))
    {
        return Reason::Rejected;
    }
    let known = error.downcast_ref().map(Error::reason).or(error.downcast_ref().map(api_reason));
    known.or(error.downcast_ref().map(repository_reason)).unwrap_or(Reason::Other)
}

impl From<anyhow::Error> for Error {
    fn from(error: anyhow::Error) -> Self {
        Self::Classified(classify(&error), format!("{error:#}"))
    }
}

impl From<Failure> for Error {
    fn from(Failure { reason, message }: Failure) -> Self {
        use Reason::*;
        let all = [
            Misconfigured,
            Missing,
            WrongPassword,
            Locked,
            Unavailable,
            Damaged,
            RemovalRefused,
            Interrupted,
            Other,
        ];
        Self::Classified(all.into_iter().find(|known| known.as_str() == reason).unwrap_or(Rejected), message)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { reason: error.reason().as_str(), message: error.to_string() }
    }
}

impl From<restic_repo::Error> for Failure {
    fn from(error: restic_repo::Error) -> Self {
        Error::from(error).into()
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Error::from(error).into()
    }
}

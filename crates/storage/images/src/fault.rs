//! Pull errors, with each endpoint's failure and advice for the user.

use std::fmt;

use crate::ReferenceError;
use crate::layers::LayerError;
use crate::manifest::ManifestError;

/// The failure of one registry or mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The endpoint does not have the image.
    NotFound,
    /// The endpoint requires credentials. Some registries also report a missing image this way.
    Unauthorized,
    /// The endpoint rejected the credentials, or they do not cover this image.
    Denied,
    /// The endpoint or its token server requested a longer delay than a pull waits.
    Busy(String),
    /// The connection failed or broke.
    Unreachable(String),
    /// The request failed at or behind a proxy; the proxy and the cause.
    Proxy(String),
    /// The wrapped connection failure was caused by an untrusted or unusable certificate.
    Certificate(Box<Fault>),
    /// The wrapped error response means that the endpoint is down, as during a restart behind a gateway.
    Outage(Box<Fault>),
    /// The endpoint returned another error.
    Refused(String),
    /// The content is corrupt, or not an image for this platform.
    Bad(String),
    /// The image could not be stored locally.
    Store(String),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFound => f.write_str("has no such image"),
            Self::Unauthorized => f.write_str("requires credentials, or has no such image"),
            Self::Denied => f.write_str("rejected the credentials, or has no such image"),
            Self::Busy(cause) => write!(f, "is busy: {cause}"),
            Self::Unreachable(cause) => write!(f, "cannot be reached: {cause}"),
            Self::Proxy(cause) => write!(f, "was not reached through {cause}"),
            Self::Certificate(fault) | Self::Outage(fault) => write!(f, "{fault}"),
            Self::Refused(cause) => write!(f, "refused: {cause}"),
            Self::Bad(cause) => write!(f, "sent an unusable image: {cause}"),
            Self::Store(cause) => write!(f, "sent the image, but it cannot be stored: {cause}"),
        }
    }
}

/// A failed attempt at one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The registry's or mirror's host.
    pub host: String,
    /// The failure.
    pub fault: Fault,
}

/// The error of a pull, which concurrent callers may share.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PullError {
    /// The image reference is invalid.
    #[error(transparent)]
    InvalidName(#[from] ReferenceError),
    /// The image has to come from another node, and none supplied it.
    #[error("{0}")]
    NotCopied(String),
    /// Every endpoint failed.
    #[error("cannot pull {name}: {}{}", joined(.attempts), advice(.attempts))]
    Failed {
        /// The normalized reference.
        name: String,
        /// The attempts in order; the registry itself is last.
        attempts: Vec<Attempt>,
    },
}

impl PullError {
    /// Returns the container's waiting reason for this error (`pkg/kubelet/images/types.go`).
    pub fn reason(&self) -> &'static str {
        match self {
            Self::InvalidName(_) => "InvalidImageName",
            Self::Failed { .. } | Self::NotCopied(_) => "ErrImagePull",
        }
    }
}

fn joined(attempts: &[Attempt]) -> String {
    let each: Vec<_> = attempts.iter().map(|attempt| format!("{} {}", attempt.host, attempt.fault)).collect();
    each.join("; ")
}

/// Returns advice for the last failure, if there is any.
fn advice(attempts: &[Attempt]) -> &'static str {
    let last = attempts.last().map(|attempt| match &attempt.fault {
        Fault::Outage(fault) => fault,
        fault => fault,
    });
    match last {
        Some(Fault::Unauthorized) => "; check the name, or give credentials (imagePullSecrets, --creds)",
        Some(Fault::Denied) => "; check the name and the credentials (imagePullSecrets, --creds)",
        Some(Fault::Busy(_)) => {
            "; check back later, or give credentials: many registries allow more pulls with them"
        }
        Some(Fault::NotFound) => "; check the name and the tag",
        Some(Fault::Certificate(_)) => {
            "; put its CA certificate into certs.d/HOST/ca.crt of stead's data directory"
        }
        Some(Fault::Unreachable(_)) => {
            "; check the network, set a mirror with --registry-mirror, or import the image with \
             \"stead image import\""
        }
        Some(Fault::Proxy(_)) => "; check the proxy, or add the registry to NO_PROXY",
        _ => "",
    }
}

impl From<ManifestError> for Fault {
    fn from(error: ManifestError) -> Self {
        Self::Bad(error.to_string())
    }
}

impl From<LayerError> for Fault {
    fn from(error: LayerError) -> Self {
        use crate::unpack::UnpackError;
        match error {
            LayerError::Io { .. } | LayerError::Unpack(UnpackError::Write { .. }) => {
                Self::Store(error.to_string())
            }
            _ => Self::Bad(error.to_string()),
        }
    }
}

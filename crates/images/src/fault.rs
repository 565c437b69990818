//! Why a pull failed, place by place, in words that say what to do.

use std::fmt;

use crate::layers::LayerError;
use crate::manifest::ManifestError;
use crate::reference::ReferenceError;

/// What was wrong with one place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It does not have the image.
    NotFound,
    /// It wants credentials. Some registries say so too when the image does not exist.
    Unauthorized,
    /// It does not accept the credentials that it got, or they are not for this image.
    Denied,
    /// It, or its token server, asks for a longer pause than a pull waits; which one, and how long.
    Busy(String),
    /// No connection, or one that broke; why.
    Unreachable(String),
    /// The request failed at or behind a proxy; the proxy and the cause.
    Proxy(String),
    /// It answered with something else; what.
    Refused(String),
    /// What it sent is not an image for this machine, or is damaged; why.
    Bad(String),
    /// The image is fine, but could not be stored here; why.
    Store(String),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFound => f.write_str("has no such image"),
            Self::Unauthorized => f.write_str("asks for credentials, or has no such image"),
            Self::Denied => f.write_str("refuses these credentials, or has no such image"),
            Self::Busy(cause) => write!(f, "is busy: {cause}"),
            Self::Unreachable(cause) => write!(f, "cannot be reached: {cause}"),
            Self::Proxy(cause) => write!(f, "was not reached through {cause}"),
            Self::Refused(cause) => write!(f, "refused: {cause}"),
            Self::Bad(cause) => write!(f, "sent what cannot be used: {cause}"),
            Self::Store(cause) => write!(f, "sent it, but it cannot be stored: {cause}"),
        }
    }
}

/// One place that was asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The registry's or mirror's host.
    pub host: String,
    /// What was wrong.
    pub fault: Fault,
}

/// Why a pull failed. Several waiters may share one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PullError {
    /// The name cannot be understood.
    #[error(transparent)]
    InvalidName(#[from] ReferenceError),
    /// No place gave the image.
    #[error("cannot pull {name}: {}{}", joined(.attempts), advice(.attempts))]
    Failed {
        /// Normalised.
        name: String,
        /// What each place answered; the registry itself stands last.
        attempts: Vec<Attempt>,
    },
}

impl PullError {
    /// Kubernetes' reason for a container that waits for it (`pkg/kubelet/images/types.go`).
    pub fn reason(&self) -> &'static str {
        match self {
            Self::InvalidName(_) => "InvalidImageName",
            Self::Failed { .. } => "ErrImagePull",
        }
    }
}

fn joined(attempts: &[Attempt]) -> String {
    let each: Vec<_> = attempts.iter().map(|attempt| format!("{} {}", attempt.host, attempt.fault)).collect();
    each.join("; ")
}

/// What its reader can do, where that is plain.
fn advice(attempts: &[Attempt]) -> &'static str {
    match attempts.last().map(|attempt| &attempt.fault) {
        Some(Fault::Unauthorized) => "; check the name, or give credentials (imagePullSecrets, --creds)",
        Some(Fault::Denied) => "; check the name and the credentials (imagePullSecrets, --creds)",
        Some(Fault::Busy(_)) => {
            "; check back later, or give credentials: many registries allow more pulls with them"
        }
        Some(Fault::NotFound) => "; check the name and the tag",
        Some(Fault::Unreachable(cause) | Fault::Proxy(cause)) if cause.contains("certificate") => {
            "; put the certificate of its authority into certs.d/HOST/ca.crt of stead's data directory"
        }
        Some(Fault::Unreachable(_)) => {
            "; check the network, name a mirror with --registry-mirror, or bring the image in with \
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

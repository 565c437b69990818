//! Continue tokens for paginated lists, which encode the next page's start key and revision (upstream:
//! apiserver/pkg/storage/continue.go).

use apimachinery::status::Status;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use store::Revision;

/// The version of the tokens (upstream: `continueToken`).
const VERSION: &str = "meta.k8s.io/v1";
/// The sentinel revision that continues a list at the latest state, regardless of earlier pages.
const NEWEST: i64 = -1;
/// How long a paginated list stays consistent, in seconds (upstream: `DefaultCompactInterval`).
const LIFETIME_SECONDS: i64 = 300;

/// The revision at which a page is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Continue {
    /// The revision of the previous pages.
    At(Revision),
    /// The latest revision, for clients that continue inconsistently after their token expired.
    Newest,
}

/// A decoded continue token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Token {
    pub(crate) snapshot: Continue,
    /// The last key of the page before, without the collection's prefix.
    pub(crate) start: String,
    /// When the first page at this revision was served, in Unix seconds.
    pub(crate) issued: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct SerializedToken {
    #[serde(rename = "v", default)]
    version: String,
    #[serde(rename = "rv", default)]
    revision: i64,
    #[serde(default)]
    start: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    issued: Option<i64>,
}

impl Token {
    pub(crate) fn is_expired(&self, now: Timestamp) -> bool {
        self.issued.is_some_and(|issued| now.as_second().saturating_sub(issued) > LIFETIME_SECONDS)
    }

    pub(crate) fn encode(&self) -> String {
        let revision = match self.snapshot {
            Continue::At(revision) => i64::try_from(revision).unwrap_or(NEWEST),
            Continue::Newest => NEWEST,
        };
        let wire = SerializedToken {
            version: VERSION.to_owned(),
            revision,
            start: self.start.clone(),
            issued: self.issued,
        };
        BASE64.encode(serde_json::to_vec(&wire).expect("tokens always serialize"))
    }

    /// Parses a token. Fails with 400 if it is malformed.
    pub(crate) fn decode(text: &str) -> Result<Self, Status> {
        let invalid = |detail: String| {
            let detail = format!(
                "invalid continue token: continue key is not valid{detail}: use the token from the previous \
                 page"
            );
            Status::bad_request(detail)
        };
        let bytes = BASE64.decode(text).map_err(|error| invalid(format!(": {error}")))?;
        let wire: SerializedToken =
            serde_json::from_slice(&bytes).map_err(|error| invalid(format!(": {error}")))?;
        if wire.version != VERSION {
            return Err(invalid(format!(
                ": server does not recognize this encoded version {}",
                wire.version
            )));
        }
        if wire.start.is_empty() {
            return Err(invalid(format!(": encoded start key empty (version {VERSION})")));
        }
        let snapshot = match (wire.revision, Revision::try_from(wire.revision)) {
            (0, _) => {
                return Err(invalid(format!(
                    ": incorrect encoded start resourceVersion (version {VERSION})"
                )));
            }
            (_, Ok(revision)) => Continue::At(revision),
            (_, Err(_)) => Continue::Newest,
        };
        Ok(Self { snapshot, start: wire.start, issued: wire.issued })
    }
}

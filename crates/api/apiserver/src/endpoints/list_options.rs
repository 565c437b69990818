//! Parses the meta/v1 `ListOptions` of list, watch and deletecollection requests, except selectors (upstream:
//! apimachinery/pkg/apis/meta/internalversion/validation, apiserver/pkg/storage/cacher/delegator.go; documented in
//! "Kubernetes API Concepts", "Resource versions").

use apimachinery::field::{FieldError, Path};
use apimachinery::status::Status;
use registry::Kind;
use store::Revision;

use crate::endpoints::continue_token::{Continue, Token};
use crate::endpoints::query::Query;

const EXACT: &str = "Exact";
const NOT_OLDER_THAN: &str = "NotOlderThan";

/// The revision at which a list is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReadPoint {
    /// The latest revision. Fails if the store has not reached the optional minimum.
    Newest(Option<Revision>),
    /// Exactly this revision.
    Exactly(Revision),
    /// The revision and start key of a continue token.
    Continued(Token),
}

/// The options of a list request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListOptions {
    pub(crate) read_point: ReadPoint,
    /// The page size; 0 means unlimited.
    pub(crate) limit: usize,
    /// Whether custom resources are returned in their stored versions, without calling conversion webhooks. A stead
    /// extension for backups and metadata-only requests.
    pub(crate) as_stored: bool,
}

impl ListOptions {
    /// An unpaginated list at the latest revision.
    pub(crate) const EVERYTHING: Self =
        Self { read_point: ReadPoint::Newest(None), limit: 0, as_stored: false };

    /// Parses list options. Invalid combinations fail with upstream's 422 errors.
    pub(crate) fn from_query(query: &Query) -> Result<Self, Status> {
        let version = query.get("resourceVersion");
        let version_match = query.get("resourceVersionMatch");
        let token = query.get("continue");
        reject_if_errors(&list_errors(query, version, version_match, token))?;
        // Lists ignore `timeoutSeconds`, but an invalid value is still an error.
        query.number::<i64>("timeoutSeconds")?;
        // A negative limit means unlimited.
        let limit = query.number::<i64>("limit")?.unwrap_or_default();
        let limit = usize::try_from(limit).unwrap_or_default();
        let read_point = match (token, version) {
            (Some(_), Some(version)) if version != "0" => {
                return Err(Status::bad_request(
                    "specifying resource version is not allowed when using continue",
                ));
            }
            (Some(token), _) => ReadPoint::Continued(Token::decode(token)?),
            (None, None | Some("0")) => ReadPoint::Newest(None),
            (None, Some(text)) => {
                let version = revision(text)
                    .map_err(|error| Status::bad_request(format!("invalid resource version: {error}")))?;
                match version_match {
                    Some(EXACT) => ReadPoint::Exactly(version),
                    // A limit with a resourceVersion implies an exact match (upstream's legacy rule).
                    None if limit > 0 => ReadPoint::Exactly(version),
                    _ => ReadPoint::Newest(Some(version)),
                }
            }
        };
        Ok(Self { read_point, limit, as_stored: query.flag("asStored") })
    }

    /// Returns the continue token's revision, or `None` for the first page.
    pub(crate) fn continued(&self) -> Option<&Continue> {
        match &self.read_point {
            ReadPoint::Continued(token) => Some(&token.snapshot),
            ReadPoint::Newest(_) | ReadPoint::Exactly(_) => None,
        }
    }
}

fn list_errors(
    query: &Query,
    version: Option<&str>,
    version_match: Option<&str>,
    token: Option<&str>,
) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let path = Path::new("resourceVersionMatch");
    let mut forbid = |path: &Path, detail: &str| errors.push(FieldError::forbidden(path, detail));
    if let Some(version_match) = version_match {
        if version.is_none() {
            forbid(&path, "resourceVersionMatch is forbidden unless resourceVersion is provided");
        }
        if token.is_some() {
            forbid(&path, "resourceVersionMatch is forbidden when continue is provided");
        }
        if version_match == EXACT && version == Some("0") {
            forbid(&path, "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"");
        }
    }
    if query.get("sendInitialEvents").is_some() {
        forbid(&Path::new("sendInitialEvents"), "sendInitialEvents is forbidden for list");
    }
    if let Some(version_match) =
        version_match.filter(|version_match| !matches!(*version_match, EXACT | NOT_OLDER_THAN))
    {
        errors.push(FieldError::not_supported(&path, version_match, &[EXACT, NOT_OLDER_THAN, ""]));
    }
    errors
}

/// The starting point of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// Starts with the current state as `ADDED` events. Fails if the store has not reached the optional minimum
    /// revision.
    Initial(Option<Revision>),
    /// Starts at the current revision without initial events.
    Now,
    /// Starts with the events after this revision.
    After(Revision),
}

/// The options of a watch request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WatchOptions {
    pub(crate) start: Start,
    /// Whether a bookmark marks the end of the initial events.
    pub(crate) sends_initial_events_end: bool,
    pub(crate) bookmarks: bool,
    /// The requested watch timeout. Negative values become 0.
    pub(crate) timeout_seconds: Option<u64>,
}

impl WatchOptions {
    /// Parses watch options for `kind`. Invalid combinations fail with upstream's 422 errors.
    pub(crate) fn from_query(kind: &Kind, query: &Query) -> Result<Self, Status> {
        let bookmarks = query.flag("allowWatchBookmarks");
        let initial = query.get("sendInitialEvents").map(|_| query.flag("sendInitialEvents"));
        let version_match = query.get("resourceVersionMatch");
        reject_if_errors(&watch_errors(initial, version_match, query.get("continue")))?;
        let requested = match query.get("resourceVersion") {
            None | Some("0") => None,
            Some(text) => {
                let version = revision(text);
                Some(version.map_err(|error| Status::invalid(&kind.group_kind(), "", &[error]))?)
            }
        };
        let start = match (initial, requested) {
            (Some(true), requested) => Start::Initial(requested),
            (None, None) => Start::Initial(None),
            (Some(false), None) => Start::Now,
            (Some(false) | None, Some(requested)) => Start::After(requested),
        };
        let seconds = query.number::<i64>("timeoutSeconds")?.filter(|seconds| *seconds != 0);
        let timeout_seconds = seconds.map(|seconds| u64::try_from(seconds).unwrap_or_default());
        Ok(Self {
            start,
            sends_initial_events_end: initial == Some(true) && bookmarks,
            bookmarks,
            timeout_seconds,
        })
    }
}

fn watch_errors(initial: Option<bool>, version_match: Option<&str>, token: Option<&str>) -> Vec<FieldError> {
    let path = Path::new("resourceVersionMatch");
    let mut errors = Vec::new();
    if initial.is_some() && version_match != Some(NOT_OLDER_THAN) {
        let detail = format!("sendInitialEvents requires setting resourceVersionMatch to {NOT_OLDER_THAN}");
        errors.push(FieldError::forbidden(&path, detail));
    }
    let Some(version_match) = version_match else { return errors };
    if initial.is_none() {
        let detail = "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided";
        errors.push(FieldError::forbidden(&path, detail));
    }
    if version_match != NOT_OLDER_THAN {
        errors.push(FieldError::not_supported(&path, version_match, &[NOT_OLDER_THAN]));
    }
    if token.is_some() {
        let detail = "resourceVersionMatch is forbidden when continue is provided";
        errors.push(FieldError::forbidden(&path, detail));
    }
    errors
}

/// Parses a resourceVersion, which is opaque to clients, into a store revision.
pub(crate) fn revision(text: &str) -> Result<Revision, FieldError> {
    text.parse().map_err(|_| {
        let detail = "must be a whole number: take it from the metadata of a list or an object";
        FieldError::invalid(&Path::new("resourceVersion"), text, detail)
    })
}

fn reject_if_errors(errors: &[FieldError]) -> Result<(), Status> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid("ListOptions.meta.k8s.io", "", errors))
}

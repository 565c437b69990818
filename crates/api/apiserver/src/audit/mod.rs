//! The audit log (upstream: `apiserver/pkg/audit`, `apiserver/pkg/endpoints/filters/audit.go`).
//!
//! A [`Policy`] selects requests. Each gets a record, to which authorization, decoding and admission add through a
//! task-local variable. The record's events are queued for the thread of the [`AuditLog`], so no request waits for a
//! disk. **An event has no text that may derive from a Secret** (`redact`).

mod defaults;
mod event;
mod log;
mod policy;
mod record;
mod redact;

use std::sync::{Arc, OnceLock};

use apimachinery::inject::{Clock, Random};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use store::Store;

pub use self::log::{AuditLog, Destination, Rotation};
pub(crate) use self::policy::Level;
pub use self::policy::Policy;
pub(crate) use self::record::Record;
pub(crate) use self::redact::{REDACTED, is_confidential};
use crate::endpoints::origin::Origin;
use crate::endpoints::request_info::RequestInfo;
use crate::objects::identifiers;
use crate::settings::Published;
use crate::user::UserInfo;

/// The header with a request's `auditID`.
pub(crate) const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
/// A longer ID of a client is replaced.
const MAX_ID_BYTES: usize = 128;

tokio::task_local! {
    static CURRENT: Option<Arc<Record>>;
}

/// Runs `work` as part of the request with this record.
pub(crate) fn scope<F: Future>(record: Option<Arc<Record>>, work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(record, work)
}

/// Returns the record of the current request, if it is audited. The request is complete when the last clone is dropped.
pub(crate) fn current() -> Option<Arc<Record>> {
    CURRENT.try_with(Clone::clone).ok().flatten()
}

/// Spawns the task of an upgraded connection. The current request is complete when it ends.
pub(crate) fn spawn_session(session: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(scope(current(), session));
}

/// Returns the ID that the client chose, or a new one.
pub(crate) fn request_id(headers: &HeaderMap, random: &Random) -> HeaderValue {
    let is_usable = |id: &&HeaderValue| (1..=MAX_ID_BYTES).contains(&id.len()) && id.to_str().is_ok();
    let new = || HeaderValue::try_from(identifiers::new_id(random)).expect("a UUID is ASCII");
    headers.get(AUDIT_ID).filter(is_usable).cloned().unwrap_or_else(new)
}

/// A request after authentication.
pub(crate) struct Received<'a> {
    pub(crate) parts: &'a Parts,
    /// The URI before a legacy path was rewritten.
    pub(crate) uri: &'a Uri,
    pub(crate) origin: &'a Origin,
    /// The user before impersonation, or `None` if authentication failed.
    pub(crate) user: Option<&'a UserInfo>,
}

/// Selects the requests to audit.
pub(crate) struct Auditor {
    store: Arc<dyn Store>,
    clock: Clock,
    random: Random,
    log: OnceLock<AuditLog>,
    policy: Published<Policy>,
}

impl Auditor {
    pub(crate) fn new(store: Arc<dyn Store>, clock: Clock, random: Random) -> Self {
        Self { store, clock, random, log: OnceLock::new(), policy: Published::default() }
    }

    pub(crate) fn set_log(&self, log: AuditLog) {
        let _ = self.log.set(log);
    }

    pub(crate) fn log(&self) -> Option<&AuditLog> {
        self.log.get()
    }

    /// Starts a record if the policy selects the request.
    pub(crate) async fn begin(&self, request: Received<'_>) -> Option<Arc<Record>> {
        let log = self.log()?;
        let published = self.policy.current(&*self.store).await.ok().flatten().and_then(Result::ok);
        let policy = published.as_deref().or_else(|| defaults::policy_for(&request))?;
        let Parts { method, uri, headers, .. } = request.parts;
        let info = RequestInfo::new(method, uri.path(), uri.query().unwrap_or_default());
        let attributes = info.attributes();
        let config = policy.evaluate(request.user, &attributes)?;
        let is_rate_limited = published.is_none() && request.user.is_none_or(UserInfo::is_anonymous);
        let log = if is_rate_limited { log.rate_limited() } else { log.clone() };
        let id = request_id(headers, &self.random);
        Some(Record::begin((log, self.clock.clone()), config, id, &request, &attributes))
    }
}

//! Reads objects in their served version and writes encoded ones. Admission and validation are in `writer`.

pub(crate) mod custom;
mod readable;

use std::sync::Arc;

use apimachinery::inject::Random;
use apimachinery::status::Status;
use bytes::Bytes;
use registry::Kind;
use serde_json::{Value, json};
use store::{Durability, Error, Expect, Revision, Write};

use self::custom::ConversionCache;
use crate::endpoints::respond::with_retry_after;
use crate::endpoints::route::Target;
use crate::objects::attributes::AttributeCache;
use crate::objects::codec::Stored;
use crate::objects::reader::Reader;
use crate::objects::rest::UpdateScope;
use crate::outbound::Outbound;

/// The store, with conversion between the storage version and the served versions.
pub(crate) struct Storage {
    reader: Arc<Reader>,
    outbound: Arc<Outbound>,
    random: Random,
    conversion_cache: ConversionCache,
    watch_event_cache: Arc<AttributeCache>,
}

impl Storage {
    pub(crate) fn new(reader: Arc<Reader>, outbound: Arc<Outbound>, random: Random) -> Self {
        Self {
            reader,
            outbound,
            random,
            conversion_cache: ConversionCache::default(),
            watch_event_cache: Arc::default(),
        }
    }

    /// Returns the cache of events that watches processed recently.
    pub(crate) fn watch_event_cache(&self) -> &Arc<AttributeCache> {
        &self.watch_event_cache
    }

    /// Reads an object in its served version. Fails with 404 if it does not exist.
    pub(crate) async fn read(&self, target: &Target) -> Result<Stored, Status> {
        let (found, _) = self.reader.store().get(&target.key()).await.map_err(|e| error_status(target, e))?;
        let found = found.ok_or_else(|| Status::not_found(&target.kind.resource(), &target.name))?;
        self.as_served(target.kind, found.into()).await
    }

    /// Removes the object if it is still at revision `expect`.
    pub(crate) async fn remove(&self, target: &Target, expect: Revision) -> Result<Revision, Error> {
        self.write(&target.key(), None, Expect::Revision(expect), durability(target.kind, UpdateScope::Main))
            .await
    }

    /// Caches a written object, since it may be updated again soon. Events and Leases are skipped.
    pub(crate) fn cache_written(&self, kind: &Kind, stored: &Stored, object: Value) {
        let is_stored = kind.strategy.custom().is_none_or(|custom| custom.is_stored());
        if !kind.ephemeral && is_stored {
            self.reader.object_cache().insert_written(stored, object);
        }
    }

    /// Writes to the store. All API writes go through this function.
    pub(crate) async fn write(
        &self,
        key: &str,
        value: Option<Bytes>,
        expect: Expect,
        durability: Durability,
    ) -> Result<Revision, Error> {
        self.reader.store().write(Write { key: Arc::from(key), value, expect, durability }).await
    }

    /// Fails with 504 if the store has not reached the revision yet.
    pub(crate) fn check_revision_reached(&self, requested: Revision) -> Result<(), Status> {
        let newest = self.reader.store().revision();
        if requested > newest { Err(too_large_version(requested, newest)) } else { Ok(()) }
    }
}

/// Returns the durability that a write to this part of an object requires.
pub(crate) fn durability(kind: &Kind, scope: UpdateScope) -> Durability {
    let is_deferred = kind.ephemeral || (scope == UpdateScope::Status && kind.deferred_status_sync);
    if is_deferred { Durability::Deferred } else { Durability::Sync }
}

/// Converts a store error to an API status.
pub(crate) fn error_status(target: &Target, error: Error) -> Status {
    let resource = target.kind.resource();
    match error {
        Error::Exists { .. } => Status::already_exists(&resource, &target.name),
        Error::Conflict { .. } => Status::stale(&resource, &target.name),
        Error::Compacted { requested, oldest } => {
            Status::expired(format!("too old resource version: {requested} ({oldest})"))
        }
        Error::Future { requested, newest } => too_large_version(requested, newest),
        Error::TooLarge { .. } => Status::new(413, "RequestEntityTooLarge", error.to_string()),
        // The retry is handled by the new leader.
        Error::NotLeading => with_retry_after(Status::new(503, "ServiceUnavailable", error.to_string()), 1),
        Error::Backend(message) => Status::internal(message),
    }
}

/// 504 for a revision that has not happened yet (upstream: `storage.NewTooLargeResourceVersionError`).
fn too_large_version(requested: Revision, newest: Revision) -> Status {
    let message = format!("Too large resource version: {requested}, current: {newest}");
    let mut status = Status::new(504, "Timeout", format!("Timeout: {message}"));
    status.details =
        json!({"causes": [{"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}]});
    with_retry_after(status, 1)
}

//! Custom resources in and out of the store. All else is done for them as for any kind.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use apimachinery::status::Status;
use bytes::Bytes;
use registry::{CustomVersion, Kind, VERSIONS};
use serde_json::Value;
use store::{Durability, Error, Expect};

use crate::api::ApiServer;
use crate::exchange::route::Target;
use crate::objects::codec::{self, Stored};
use crate::objects::{life, readable, storage};

/// How many converted objects are held, and the largest of them, in bytes.
const HELD: usize = 512;
const LARGEST: usize = 32 << 10;
/// How long a webhook may take to convert objects (upstream: the time-out of its client).
const TIMEOUT_SECONDS: u64 = 30;

/// What webhooks have converted last: everybody who watches a kind is told of the same objects.
#[derive(Default)]
pub(crate) struct Converted(Mutex<VecDeque<Held>>);

struct Held {
    /// The kind in the version that was asked for, and what its definition said.
    to: (usize, u64),
    from: Stored,
    bytes: Bytes,
}

impl Converted {
    fn find(&self, to: (usize, u64), from: &Stored) -> Option<Bytes> {
        let held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_it = |held: &&Held| {
            held.to == to && held.from.revision == from.revision && held.from.bytes == from.bytes
        };
        held.iter().rev().find(is_it).map(|held| held.bytes.clone())
    }

    fn hold(&self, to: (usize, u64), from: Stored, bytes: &Bytes) {
        if bytes.len() > LARGEST {
            return;
        }
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if held.len() == HELD {
            held.pop_front();
        }
        held.push_back(Held { to, from, bytes: bytes.clone() });
    }
}

/// What refusals begin with when a webhook does not convert an object (upstream's words).
const UNCONVERTED: &str = "conversion webhook for ";

/// Whether a request was refused because a webhook does not convert an object.
pub(crate) fn is_unconverted(status: &Status) -> bool {
    status.message.starts_with(UNCONVERTED)
}

/// Refuses new objects of a kind whose definition is being deleted (upstream: `crdHandler.ServeHTTP`).
pub(crate) fn check_stays(kind: &Kind) -> Result<(), Status> {
    if !kind.strategy.custom().is_some_and(|custom| custom.is_terminating) {
        return Ok(());
    }
    let why = "create not allowed while custom resource definition is terminating";
    Err(Status { message: why.to_owned(), ..Status::method_not_allowed() })
}

impl ApiServer {
    /// A stored object in the version and the form that its kind has now. Only those of custom kinds have others: their
    /// definitions may have changed since.
    pub(crate) async fn as_served(&self, kind: &Kind, stored: Stored) -> Result<Stored, Status> {
        if kind.strategy.custom().is_none() {
            return Ok(stored);
        }
        let mut one = vec![stored];
        self.all_as_served(kind, &mut one).await?;
        Ok(one.remove(0))
    }

    /// The same for many, with one question to whoever converts them.
    pub(crate) async fn all_as_served(&self, kind: &Kind, all: &mut [Stored]) -> Result<(), Status> {
        let Some(custom) = kind.strategy.custom() else { return Ok(()) };
        let prefix = codec::prefix(kind);
        let to = (std::ptr::from_ref(kind).addr(), custom.fingerprint());
        let (mut left, mut objects) = (Vec::new(), Vec::new());
        for stored in all.iter_mut() {
            if stored.revision > custom.since && stored.bytes.starts_with(prefix.as_bytes()) {
                continue;
            }
            if custom.conversion.is_some()
                && let Some(bytes) = self.outbound().converted.find(to, stored)
            {
                stored.bytes = bytes;
                continue;
            }
            objects.push(codec::decode(stored)?);
            left.push(stored);
        }
        let converted = self.converted_to(&custom, &kind.api_version(), objects).await?;
        for (stored, mut object) in left.into_iter().zip(converted) {
            custom.from_storage(&mut object);
            let bytes = codec::encode_in(&kind.api_version(), kind, &object);
            if custom.conversion.is_some() {
                self.outbound().converted.hold(to, stored.clone(), &bytes);
            }
            stored.bytes = bytes;
        }
        Ok(())
    }

    /// An object as it is to be written. What selectors look at is noted: no watch has to read it.
    pub(crate) async fn encode(&self, kind: &Kind, object: &Value) -> Result<Bytes, Status> {
        if let Some(custom) = kind.strategy.custom()
            && custom.conversion.is_some()
            && !custom.is_stored()
        {
            let objects = vec![object.clone()];
            let stored = self.converted_to(&custom, custom.stored_api_version(), objects).await?;
            let bytes = codec::encode(kind, &stored[0]);
            readable::check_keys(&bytes)?;
            return Ok(bytes);
        }
        let bytes = codec::encode(kind, object);
        readable::check_keys(&bytes)?;
        self.lately().note(kind, object, &bytes);
        Ok(bytes)
    }

    /// Whether a custom resource lies in the store in a version that its kind was stored in before. Any write brings it
    /// to the present one, also a write that changes nothing: so is storage migrated.
    pub(crate) async fn is_in_old_version(&self, target: &Target) -> Result<bool, Status> {
        let Some(custom) = target.kind.strategy.custom() else { return Ok(false) };
        let (found, _) =
            self.store().get(&target.key()).await.map_err(|error| storage::refused(target, error))?;
        let prefix = codec::prefix_in(custom.stored_api_version(), target.kind);
        Ok(found.is_some_and(|found| !found.value.starts_with(prefix.as_bytes())))
    }

    /// A custom resource in the version that it lies in the store in, if that is another one than is asked for, and
    /// served.
    pub(crate) async fn in_stored_version(&self, target: &Target) -> Result<Option<Target>, Status> {
        let (found, _) =
            self.store().get(&target.key()).await.map_err(|error| storage::refused(target, error))?;
        let Some(found) = found else { return Ok(None) };
        let object = codec::decode(&found.into())?;
        let version =
            object["apiVersion"].as_str().unwrap_or_default().rsplit('/').next().unwrap_or_default();
        let catalogue = self.catalogue().await?;
        let kind = catalogue.by_resource(target.kind.group, version, target.kind.plural);
        let kind = kind.filter(|kind| !std::ptr::eq(*kind, target.kind));
        Ok(kind.map(|kind| Target { kind, ..target.clone() }))
    }

    /// An object of one form of a kind in another.
    pub(crate) async fn convert(
        &self,
        from: &'static Kind,
        to: &'static Kind,
        mut object: Value,
    ) -> Result<Value, Status> {
        if std::ptr::eq(from, to) {
            return Ok(object);
        }
        if let Some(custom) = to.strategy.custom() {
            object = self.converted_to(&custom, &to.api_version(), vec![object]).await?.remove(0);
            custom.from_storage(&mut object);
        }
        for version in VERSIONS {
            if std::ptr::eq(&raw const version.served, to) {
                version.from_stored(&mut object);
            } else if std::ptr::eq(&raw const version.served, from) {
                version.to_stored(&mut object);
            }
        }
        Ok(object)
    }

    /// Lets the webhook of a kind convert objects that have another version.
    async fn converted_to(
        &self,
        custom: &CustomVersion,
        desired: &str,
        mut objects: Vec<Value>,
    ) -> Result<Vec<Value>, Status> {
        let Some(conversion) = &custom.conversion else { return Ok(objects) };
        let is_other = |object: &&mut Value| object["apiVersion"] != desired;
        let others: Vec<&mut Value> = objects.iter_mut().filter(is_other).collect();
        let asked: Vec<Value> = others.iter().map(|object| (**object).clone()).collect();
        let Some(first) = asked.first() else { return Ok(objects) };
        let said = |field: &str| first[field].as_str().unwrap_or_default();
        let of = format!("{UNCONVERTED}{}, Kind={}", said("apiVersion"), said("kind"));
        let refuse = |why: String| Status::new(500, "", format!("{of} {why}"));
        let uid = self.new_id();
        let review = conversion.review(&uid, desired, &asked);
        let query = format!("?timeout={TIMEOUT_SECONDS}s");
        let timeout = Duration::from_secs(TIMEOUT_SECONDS);
        let answer = self.ask_out(&conversion.client, &query, &review, timeout).await;
        let answer = answer.map_err(|why| refuse(format!("failed: {why}")))?;
        let converted = conversion.converted(&uid, desired, &asked, answer).map_err(refuse)?;
        for (place, converted) in others.into_iter().zip(converted) {
            *place = converted;
        }
        Ok(objects)
    }

    /// Removes what is left of the objects of a definition that goes. Most often nothing is: its controller has
    /// deleted them. Whoever takes its finalizer off by hand does not wait for that, and no later definition of the
    /// same names is to find them.
    pub(crate) async fn forget_custom(&self, kind: &Kind, definition: &Value) -> Result<(), Status> {
        if !kind.semantics.defines_kinds || !life::may_go(kind, definition) {
            return Ok(());
        }
        let said = |pointer: &str| definition.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let (group, plural) = (said("/spec/group"), said("/spec/names/plural"));
        if registry::served().any(|kind| kind.group == group && kind.plural == plural) {
            return Ok(());
        }
        let failed = |error: Error| Status::internal(error.to_string());
        let left = self.store().list(&format!("/{group}/{plural}/"), None, 0, None).await.map_err(failed)?;
        for item in left.items {
            let gone = self.write(&item.key, None, Expect::Revision(item.revision), Durability::Late).await;
            gone.map_err(failed)?;
        }
        Ok(())
    }
}

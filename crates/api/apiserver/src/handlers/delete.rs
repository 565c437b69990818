//! Deletes one object: immediately, after a grace period, or when its last finalizer is removed (upstream:
//! apiserver/pkg/registry/rest/delete.go, registry/generic/registry/store.go).

use apimachinery::meta::ObjectExt;
use apimachinery::status::{ErrorKind, Status};
use http::StatusCode;
use jiff::Timestamp;
use registry::GarbageCollectionPolicy;
use registry::nodes::Operation;
use serde_json::{Value, json};
use store::{Durability, Error, Expect};

use crate::api::ApiServer;
use crate::endpoints::options::{DeleteOptions, Propagation};
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::objects::codec::{self, Stored};
use crate::objects::rest::{self, UpdateScope};
use crate::objects::storage;
use crate::writer::Outcome;

/// The garbage collector orphans the dependents and then removes this finalizer.
const ORPHAN: &str = "orphan";
/// The garbage collector deletes the dependents and then removes this finalizer.
const FOREGROUND: &str = "foregroundDeletion";
/// The maximum number of attempts before a write conflict is returned to the client.
const MAX_ATTEMPTS: usize = 16;

pub(crate) async fn delete(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    let options = DeleteOptions::from_request(request)?;
    api.admission().restrict_node_deletion(&request.user, target, Operation::Delete, &options).await?;
    api.admission().check_deletion_policies(target, &request.user, &options).await?;
    let warning = target.kind.semantics.delete_warning.filter(|_| options.propagation.is_none());
    let mut warnings = Vec::new();
    match delete_object(api, target, &options, &mut warnings).await? {
        Outcome::Kept(stored) => {
            warnings.extend(warning.map(str::to_owned));
            super::object_response(api, request, target, StatusCode::OK, &stored, &warnings).await
        }
        Outcome::Removed(stored) => {
            let mut deleted = codec::decode(&stored)?;
            if target.kind.semantics.returns_deleted_object {
                if target.kind.strategy.grace_period(&deleted, None).is_some() && !deleted.is_terminating() {
                    // Like upstream, return the object marked as terminating so that it does not look live.
                    rest::mark_terminating(target.kind, &mut deleted, api.clock().now(), 0);
                }
                let stored = Stored { bytes: codec::encode(target.kind, &deleted), ..stored };
                return super::object_response(api, request, target, StatusCode::OK, &stored, &warnings)
                    .await;
            }
            let success = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success",
                "details": {"name": target.name, "group": target.kind.group, "kind": target.kind.plural, "uid": deleted.uid()}});
            Ok(respond::with_warnings(respond::json_value(StatusCode::OK, &success), &warnings))
        }
    }
}

/// The effect of a delete request on the current object.
enum DeleteAction {
    /// The object is already terminating and stays unchanged.
    NoChange,
    /// The object is marked as terminating.
    Mark(Value),
    /// The object is removed immediately.
    Remove,
}

/// Deletes the object or marks it as terminating.
pub(crate) async fn delete_object(
    api: &ApiServer,
    target: &Target,
    options: &DeleteOptions,
    warnings: &mut Vec<String>,
) -> Result<Outcome, Status> {
    delete_with_hook(api, target, options, |_, _| {}, warnings).await
}

/// Like [`delete_object`], but calls `on_mark` to record the reason on an object that is marked as terminating.
pub(crate) async fn delete_with_hook(
    api: &ApiServer,
    target: &Target,
    options: &DeleteOptions,
    on_mark: fn(&mut Value, Timestamp),
    warnings: &mut Vec<String>,
) -> Result<Outcome, Status> {
    let outcome = delete_in_version(api, target, options, on_mark, warnings).await;
    match outcome {
        // Uninstalling an operator also removes its conversion webhook, so fall back to the stored version.
        Err(status) if status.kind.as_deref() == Some(&ErrorKind::ConversionWebhook) => {
            match api.storage().in_stored_version(target).await? {
                Some(stored) => delete_in_version(api, &stored, options, on_mark, warnings).await,
                None => Err(status),
            }
        }
        outcome => outcome,
    }
}

async fn delete_in_version(
    api: &ApiServer,
    target: &Target,
    options: &DeleteOptions,
    on_mark: fn(&mut Value, Timestamp),
    warnings: &mut Vec<String>,
) -> Result<Outcome, Status> {
    if let Some(reason) = target.kind.strategy.forbids_delete(&target.name) {
        return Err(Status::forbidden(&target.kind.resource(), &target.name, reason));
    }
    for _ in 0..MAX_ATTEMPTS {
        let current = api.storage().read(target).await?;
        let object = api.reader().object_cache().take(&current)?;
        rest::check_delete_preconditions(target, &object, options)?;
        // A repeated delete needs admission only if it ends the grace period.
        if !object.is_terminating() || options.grace_period_seconds == Some(0) {
            api.admission().admit_deletion(target, options, &object, warnings).await?;
        }
        let now = api.clock().now();
        let old = current.bytes.clone();
        let result = match plan(target, object, options, now) {
            DeleteAction::NoChange => return Ok(Outcome::Kept(current)),
            DeleteAction::Remove if options.dry_run => return Ok(Outcome::Removed(current)),
            DeleteAction::Remove => {
                let expect = Expect::Revision(current.revision);
                let removed =
                    api.storage().write(&target.key(), None, expect, durability(target, options)).await;
                removed.map(|revision| Outcome::Removed(Stored { revision, ..current }))
            }
            DeleteAction::Mark(mut marked) => {
                on_mark(&mut marked, now);
                mark(api, target, marked, &current, options).await?.map(Outcome::Kept)
            }
        };
        if let Some(outcome) = result.as_ref().ok().filter(|_| !options.dry_run) {
            let user = options.user.as_deref().or(options.evicted_by.as_deref());
            api.writer().notify(target.kind, user, now, Some(old), outcome.kept_bytes());
        }
        match result {
            Err(Error::Conflict { .. }) => {}
            other => return other.map_err(|e| storage::error_status(target, e)),
        }
    }
    Err(Status::stale(&target.kind.resource(), &target.name))
}

async fn mark(
    api: &ApiServer,
    target: &Target,
    marked: Value,
    current: &Stored,
    options: &DeleteOptions,
) -> Result<Result<Stored, Error>, Status> {
    let bytes = api.storage().encode(target.kind, &marked).await?;
    if options.dry_run {
        return Ok(Ok(Stored { bytes, revision: current.revision }));
    }
    let expect = Expect::Revision(current.revision);
    let written =
        api.storage().write(&target.key(), Some(bytes.clone()), expect, durability(target, options)).await;
    Ok(written.map(|revision| {
        let stored = Stored { bytes, revision };
        api.storage().cache_written(target.kind, &stored, marked);
        stored
    }))
}

/// Returns the durability of a deletion. The sync can be deferred if the caller would repeat the request and the node
/// reports the object's state: the disk always holds a consistent earlier state, which leads to the same deletion.
fn durability(target: &Target, options: &DeleteOptions) -> Durability {
    match options.allow_deferred_sync && target.kind.deferred_status_sync {
        true => Durability::Deferred,
        false => storage::durability(target.kind, UpdateScope::Main),
    }
}

fn plan(target: &Target, mut object: Value, options: &DeleteOptions, now: Timestamp) -> DeleteAction {
    let kind = target.kind;
    let grace = kind.strategy.grace_period(&object, options.grace_period_seconds).unwrap_or(0);
    let changed_finalizers =
        apply_propagation(&mut object, kind.semantics.garbage_collection, options.propagation);
    let is_blocked = !rest::finalizers(&object).is_empty()
        || kind.strategy.finalize_strategy().has_spec_finalizers(&object);
    if object.is_terminating() {
        // A grace period that has started can only be shortened.
        let shortened = match options.grace_period_seconds {
            Some(_) => rest::shorten_grace(&mut object, grace),
            None => false,
        };
        let has_grace_period = rest::grace_period(&object).unwrap_or_default() > 0;
        return match (is_blocked || has_grace_period, shortened || changed_finalizers) {
            (false, _) => DeleteAction::Remove,
            (true, true) => DeleteAction::Mark(object),
            (true, false) => DeleteAction::NoChange,
        };
    }
    if grace == 0 && !is_blocked {
        return DeleteAction::Remove;
    }
    rest::mark_terminating(kind, &mut object, now, grace);
    DeleteAction::Mark(object)
}

/// Sets the garbage collection finalizers for the requested propagation policy or the kind's default (upstream:
/// `deletionFinalizersForGarbageCollection`). Returns whether they changed.
fn apply_propagation(
    object: &mut Value,
    default: GarbageCollectionPolicy,
    requested: Option<Propagation>,
) -> bool {
    let before: Vec<String> = rest::finalizers(object).into_iter().map(str::to_owned).collect();
    let (others, gc_finalizers): (Vec<String>, Vec<String>) =
        before.iter().cloned().partition(|f| f != ORPHAN && f != FOREGROUND);
    let propagation = match (default, requested) {
        (GarbageCollectionPolicy::Unsupported, _) => Propagation::Background,
        (_, Some(requested)) => requested,
        (GarbageCollectionPolicy::OrphanDependents, None) if gc_finalizers.is_empty() => Propagation::Orphan,
        (_, None) => return false,
    };
    let mut after = others;
    match propagation {
        Propagation::Orphan => after.push(ORPHAN.to_owned()),
        Propagation::Foreground => after.push(FOREGROUND.to_owned()),
        Propagation::Background => {}
    }
    if after == before {
        return false;
    }
    rest::set_finalizers(object, &after);
    true
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use futures::future::BoxFuture;
    use store::{Memory, Page, Revision, Store, Versioned, Watch, Write};

    use super::*;
    use crate::connections::serve::tests::{api_with_store, send_request};
    use crate::user::UserInfo;

    /// A store that records the durability of pod writes.
    struct RecordingStore(Memory, Mutex<Vec<Durability>>);

    impl Store for RecordingStore {
        fn get(&self, key: &str) -> BoxFuture<'_, Result<(Option<Versioned>, Revision), Error>> {
            self.0.get(key)
        }

        fn list(
            &self,
            prefix: &str,
            after: Option<&str>,
            limit: usize,
            revision: Option<Revision>,
        ) -> BoxFuture<'_, Result<Page, Error>> {
            self.0.list(prefix, after, limit, revision)
        }

        fn write(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>> {
            if write.key.starts_with("/core/pods/") {
                self.1.lock().expect("no panic").push(write.durability);
            }
            self.0.write(write)
        }

        fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, Error> {
            self.0.watch(prefix, after)
        }

        fn revision(&self) -> Revision {
            self.0.revision()
        }

        fn flush(&self) -> BoxFuture<'_, Result<(), Error>> {
            self.0.flush()
        }
    }

    #[tokio::test]
    async fn controller_deletes_use_deferred_sync() {
        let store = Arc::new(RecordingStore(Memory::new(), Mutex::default()));
        let api = api_with_store(Arc::<RecordingStore>::clone(&store)).await;
        let controller = || api.service(UserInfo::internal("controller"));
        let (_connection, client) = api.connection(UserInfo::internal("client"));
        for (name, service) in [("db-0", controller()), ("db-1", client)] {
            let pod = json!({"metadata": {"name": name}, "spec": {"nodeName": "n",
                "containers": [{"name": "c", "image": "busybox"}]}});
            let (pods, none) = ("/api/v1/namespaces/default/pods", String::new);
            // The pod has a grace period, so it is first marked and then removed by its node.
            let (pod_path, gone) = (format!("{pods}/{name}"), format!("{pods}/{name}?gracePeriodSeconds=0"));
            assert_eq!(send_request(controller(), "POST", pods, pod.to_string()).await.status(), 201);
            assert_eq!(send_request(service, "DELETE", &pod_path, none()).await.status(), 200);
            assert_eq!(send_request(controller(), "DELETE", &gone, none()).await.status(), 200);
        }
        let (now, deferred) = (Durability::Sync, Durability::Deferred);
        assert_eq!(*store.1.lock().expect("no panic"), [now, deferred, deferred, now, now, deferred]);
    }
}

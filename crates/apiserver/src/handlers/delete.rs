//! DELETE of one object: at once, after a grace period, or when its last finalizer goes
//! (upstream: apiserver/pkg/registry/rest/delete.go, registry/generic/registry/store.go).

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use http::StatusCode;
use jiff::Timestamp;
use registry::GarbageCollectionPolicy;
use registry::nodes::Operation;
use serde_json::{Value, json};
use store::{Durability, Error, Expect};

use crate::api::{ApiServer, Request};
use crate::authz::restriction;
use crate::exchange::options::{DeleteOptions, Propagation};
use crate::exchange::respond::{self, Answer};
use crate::exchange::route::Target;
use crate::objects::codec::{self, Stored};
use crate::objects::custom;
use crate::objects::life::{self, Part};
use crate::objects::storage::{self, Outcome};

/// The garbage collector frees the dependents and then takes this finalizer off.
const ORPHAN: &str = "orphan";
/// The garbage collector deletes the dependents and then takes this finalizer off.
const FOREGROUND: &str = "foregroundDeletion";
/// How often a delete that lost a race is tried again before the client hears of it.
const MAX_ATTEMPTS: usize = 16;

pub(crate) async fn delete(api: &ApiServer, request: &Request, target: &Target) -> Result<Answer, Status> {
    let options = DeleteOptions::from_request(request)?;
    restriction::admit_end(api, &request.user, target, Operation::Delete, &options).await?;
    api.judge_deletion(target, &request.user, &options).await?;
    let warning = target.kind.semantics.delete_warning.filter(|_| options.propagation.is_none());
    let mut warnings = Vec::new();
    match delete_object(api, target, &options, &mut warnings).await? {
        Outcome::Kept(stored) => {
            warnings.extend(warning.map(str::to_owned));
            super::show(api, request, target, StatusCode::OK, &stored, &warnings).await
        }
        Outcome::Removed(stored) => {
            let mut gone = codec::decode(&stored)?;
            if target.kind.semantics.returns_deleted_object {
                if target.kind.strategy.grace_period(&gone, None).is_some() && !gone.is_terminating() {
                    // So that nobody takes it for one that stays: upstream marks it before it goes.
                    life::mark_terminating(target.kind, &mut gone, api.clock().now(), 0);
                }
                let stored = Stored { bytes: codec::encode(target.kind, &gone), ..stored };
                return super::show(api, request, target, StatusCode::OK, &stored, &warnings).await;
            }
            let success = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success",
                "details": {"name": target.name, "group": target.kind.group, "kind": target.kind.plural, "uid": gone.uid()}});
            Ok(respond::warn(respond::json_value(StatusCode::OK, &success), &warnings))
        }
    }
}

/// What a delete does to the object as it is now.
enum Step {
    /// Its deletion is under way already and nothing changes.
    Nothing,
    /// It is marked and waits.
    Mark(Value),
    /// It goes now.
    Remove,
}

/// Deletes the object, or begins to.
pub(crate) async fn delete_object(
    api: &ApiServer,
    target: &Target,
    options: &DeleteOptions,
    warnings: &mut Vec<String>,
) -> Result<Outcome, Status> {
    delete_noting(api, target, options, |_, _| {}, warnings).await
}

/// [`delete_object`]; an object that does not go at once is told by `note`, with the mark of its deletion, why.
pub(crate) async fn delete_noting(
    api: &ApiServer,
    target: &Target,
    options: &DeleteOptions,
    note: fn(&mut Value, Timestamp),
    warnings: &mut Vec<String>,
) -> Result<Outcome, Status> {
    let outcome = delete_as(api, target, options, note, warnings).await;
    match outcome {
        // Whoever removes an operator with all that it has made removes the webhook, too.
        Err(status) if custom::is_unconverted(&status) => match api.in_stored_version(target).await? {
            Some(stored) => delete_as(api, &stored, options, note, warnings).await,
            None => Err(status),
        },
        outcome => outcome,
    }
}

async fn delete_as(
    api: &ApiServer,
    target: &Target,
    options: &DeleteOptions,
    note: fn(&mut Value, Timestamp),
    warnings: &mut Vec<String>,
) -> Result<Outcome, Status> {
    if let Some(why) = target.kind.strategy.forbids_delete(&target.name) {
        return Err(Status::forbidden(&target.kind.resource(), &target.name, why));
    }
    for _ in 0..MAX_ATTEMPTS {
        let current = api.read(target).await?;
        let object = api.recent().take(&current)?;
        check_preconditions(target, &object, options)?;
        // Who asks for what is under way already changes nothing, or ends a wait.
        if !object.is_terminating() || options.grace_period_seconds == Some(0) {
            api.admit_deletion(target, options, &object, warnings).await?;
        }
        let now = api.clock().now();
        let done = match plan(target, object, options, now) {
            Step::Nothing => return Ok(Outcome::Kept(current)),
            Step::Remove if options.dry_run => return Ok(Outcome::Removed(current)),
            Step::Remove => {
                let expect = Expect::Revision(current.revision);
                let removed = api.write(&target.key(), None, expect, durability(target, options)).await;
                removed.map(|revision| Outcome::Removed(Stored { revision, ..current }))
            }
            Step::Mark(mut marked) => {
                note(&mut marked, now);
                mark(api, target, marked, &current, options).await?.map(Outcome::Kept)
            }
        };
        match done {
            Err(Error::Conflict { .. }) => {}
            other => return other.map_err(|e| storage::refused(target, e)),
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
    let bytes = api.encode(target.kind, &marked).await?;
    if options.dry_run {
        return Ok(Ok(Stored { bytes, revision: current.revision }));
    }
    let expect = Expect::Revision(current.revision);
    let written = api.write(&target.key(), Some(bytes.clone()), expect, durability(target, options)).await;
    Ok(written.map(|revision| {
        let stored = Stored { bytes, revision };
        api.keep_recent(target.kind, &stored, marked);
        stored
    }))
}

/// When a deletion must be on disk. Who would ask for it again need not wait, where the machine tells what becomes of
/// the object: on disk is always what was there at one moment, and from there the same follows.
fn durability(target: &Target, options: &DeleteOptions) -> Durability {
    match options.is_repeated && target.kind.late_status {
        true => Durability::Late,
        false => storage::durability(target.kind, Part::Main),
    }
}

/// 409 when the object is not the one that the client means.
pub(crate) fn check_preconditions(
    target: &Target,
    object: &Value,
    options: &DeleteOptions,
) -> Result<(), Status> {
    let refuse = |what: &str, wanted: &str, found: &str| {
        let fate = if what == "UID" { "deleted and then recreated" } else { "modified" };
        let why = format!(
            "the {what} in the precondition ({wanted}) does not match the {what} in record ({found}). \
             The object might have been {fate}"
        );
        Err(Status::conflict(&target.kind.resource(), &target.name, &why))
    };
    match (&options.uid, &options.resource_version) {
        (Some(uid), _) if uid != object.uid() => refuse("UID", uid, object.uid()),
        (_, Some(version)) if version != object.resource_version() => {
            refuse("ResourceVersion", version, object.resource_version())
        }
        _ => Ok(()),
    }
}

fn plan(target: &Target, mut object: Value, options: &DeleteOptions, now: Timestamp) -> Step {
    let kind = target.kind;
    let grace = kind.strategy.grace_period(&object, options.grace_period_seconds).unwrap_or(0);
    let changed_finalizers =
        apply_propagation(&mut object, kind.semantics.garbage_collection, options.propagation);
    let held = !life::finalizers(&object).is_empty() || kind.strategy.emptying().is_held(&object);
    if object.is_terminating() {
        // An unbounded wait never began, or what is left of it may only be shortened.
        let shortened = match options.grace_period_seconds {
            Some(_) => life::shorten_grace(&mut object, grace),
            None => false,
        };
        let waits = life::grace_period(&object).unwrap_or_default() > 0;
        return match (held || waits, shortened || changed_finalizers) {
            (false, _) => Step::Remove,
            (true, true) => Step::Mark(object),
            (true, false) => Step::Nothing,
        };
    }
    if grace == 0 && !held {
        return Step::Remove;
    }
    life::mark_terminating(kind, &mut object, now, grace);
    Step::Mark(object)
}

/// Sets the finalizers that tell the garbage collector what the client wants, or the kind where the client does not say
/// (upstream: `deletionFinalizersForGarbageCollection`). Whether that changed anything.
fn apply_propagation(
    object: &mut Value,
    default: GarbageCollectionPolicy,
    wished: Option<Propagation>,
) -> bool {
    let before: Vec<String> = life::finalizers(object).into_iter().map(str::to_owned).collect();
    let (others, said): (Vec<String>, Vec<String>) =
        before.iter().cloned().partition(|f| f != ORPHAN && f != FOREGROUND);
    let propagation = match (default, wished) {
        (GarbageCollectionPolicy::Unsupported, _) => Propagation::Background,
        (_, Some(wished)) => wished,
        (GarbageCollectionPolicy::OrphanDependents, None) if said.is_empty() => Propagation::Orphan,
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
    life::set_finalizers(object, &after);
    true
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use futures::future::BoxFuture;
    use store::{Memory, Page, Revision, Store, Versioned, Watch, Write};

    use super::*;
    use crate::connections::serve::tests::{api_over, ask};
    use crate::user::UserInfo;

    /// A store that knows which writes of pods had to wait for the disk.
    struct Noting(Memory, Mutex<Vec<Durability>>);

    impl Store for Noting {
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
    async fn what_a_controller_would_delete_again_need_not_wait_for_the_disk() {
        let store = Arc::new(Noting(Memory::new(), Mutex::default()));
        let api = api_over(Arc::<Noting>::clone(&store)).await;
        let controller = || api.service(UserInfo::internal("controller"));
        let (_connection, client) = api.connection(UserInfo::internal("client"));
        for (name, service) in [("db-0", controller()), ("db-1", client)] {
            let pod = json!({"metadata": {"name": name}, "spec": {"nodeName": "n",
                "containers": [{"name": "c", "image": "busybox"}]}});
            let (pods, none) = ("/api/v1/namespaces/default/pods", String::new);
            // It has a grace period: it is marked, and its node takes it away.
            let (one, gone) = (format!("{pods}/{name}"), format!("{pods}/{name}?gracePeriodSeconds=0"));
            assert_eq!(ask(controller(), "POST", pods, pod.to_string()).await.status(), 201);
            assert_eq!(ask(service, "DELETE", &one, none()).await.status(), 200);
            assert_eq!(ask(controller(), "DELETE", &gone, none()).await.status(), 200);
        }
        let (now, later) = (Durability::Sync, Durability::Late);
        assert_eq!(*store.1.lock().expect("no panic"), [now, later, later, now, now, later]);
    }
}

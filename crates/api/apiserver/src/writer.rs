//! Atomic create and update operations on the store, with admission and the kind's strategy applied.

use std::sync::{Arc, OnceLock};

use apimachinery::field::{FieldError, Path};
use apimachinery::inject::{Clock, Random};
use apimachinery::meta::ObjectExt;
use apimachinery::names;
use apimachinery::status::Status;
use bytes::Bytes;
use futures::future;
use jiff::Timestamp;
use registry::admission::webhooks::ReinvocationContext;
use registry::nodes::Operation;
use registry::{Kind, Scope};
use serde_json::Value;
use store::{Durability, Error, Expect, Revision};
use tokio::task::JoinError;

use crate::admission::{AdmissionChain, AdmissionGuard, Stage, admission_attributes};
use crate::authz::Authorizer;
use crate::endpoints::respond::with_retry_after;
use crate::endpoints::route::Target;
use crate::endpoints::warnings;
use crate::history::{ObservedWrite, WriteObserver};
use crate::objects::codec::Stored;
use crate::objects::identifiers;
use crate::objects::ownership::{self, Author};
use crate::objects::reader::Reader;
use crate::objects::rest::{self, UpdateScope};
use crate::objects::storage::{Storage, custom, durability, error_status};
use crate::user::UserInfo;

/// The maximum number of attempts before a write conflict is returned to the client.
const MAX_UPDATE_ATTEMPTS: usize = 16;
/// The maximum number of attempts to generate a unique name (upstream: `maxNameGenerationCreateAttempts`).
const MAX_NAME_ATTEMPTS: usize = 8;

/// The result of a write.
pub(crate) enum Outcome {
    /// The object still exists, in this state.
    Kept(Stored),
    /// The object was deleted; this is its final state.
    Removed(Stored),
}

impl Outcome {
    /// Returns the encoded object, unless it was deleted.
    pub(crate) fn kept_bytes(&self) -> Option<Bytes> {
        match self {
            Self::Kept(stored) => Some(stored.bytes.clone()),
            Self::Removed(_) => None,
        }
    }

    pub(crate) fn into_stored(self) -> Stored {
        match self {
            Self::Kept(stored) | Self::Removed(stored) => stored,
        }
    }
}

/// The parameters of an update.
pub(crate) struct Update<'a> {
    pub(crate) target: &'a Target,
    pub(crate) scope: UpdateScope,
    pub(crate) dry_run: bool,
    pub(crate) author: &'a Author,
    pub(crate) warnings: &'a mut Vec<String>,
}

/// Creates and updates objects (upstream: `registry/generic/registry.Store`).
pub(crate) struct Writer {
    reader: Arc<Reader>,
    storage: Arc<Storage>,
    authorizer: Arc<Authorizer>,
    admission: Arc<AdmissionChain>,
    clock: Clock,
    random: Random,
    pub(crate) observer: OnceLock<WriteObserver>,
}

impl Writer {
    pub(crate) fn new(
        reader: Arc<Reader>,
        storage: Arc<Storage>,
        authorizer: Arc<Authorizer>,
        admission: Arc<AdmissionChain>,
        clock: Clock,
        random: Random,
    ) -> Self {
        Self { reader, storage, authorizer, admission, clock, random, observer: OnceLock::new() }
    }

    /// Passes a committed write, which began at `time`, to the observer.
    pub(crate) fn notify(
        &self,
        kind: &'static Kind,
        user: Option<&UserInfo>,
        time: Timestamp,
        old: Option<Bytes>,
        new: Option<Bytes>,
    ) {
        if let Some(observer) = self.observer.get() {
            let user = user.map(|user| user.name.clone()).unwrap_or_default();
            observer(ObservedWrite { kind, user, time, old, new });
        }
    }

    /// Creates an object: applies defaults, admission and validation, then stores it.
    pub(crate) async fn create_object(
        &self,
        target: &Target,
        object: Value,
        dry_run: bool,
        author: &Author,
        warnings: &mut Vec<String>,
    ) -> Result<Stored, Status> {
        if !object.resource_version().is_empty() {
            return Err(Status::bad_request("resourceVersion should not be set on objects to be created"));
        }
        custom::check_crd_not_terminating(target.kind)?;
        check_namespace(target, &object)?;
        let requested = Target { name: object.name().to_owned(), ..target.clone() };
        let prefix = object.meta_str("generateName").to_owned();
        let mutated = self.mutate_new(&requested, object, dry_run, author, warnings).await;
        let mut object = mutated.map_err(|status| status.with_generate_name(&prefix))?;
        if !target.name.is_empty() {
            // A name in the URL is final.
            object.meta_mut().insert("name".to_owned(), target.name.as_str().into());
        }
        if !object.name().is_empty() || object.meta_str("generateName").is_empty() {
            return self.create_named(&requested, object, dry_run, author, warnings).await;
        }
        for attempt in 1.. {
            let mut named = object.clone();
            let name = names::generate_name(
                object.meta_str("generateName"),
                &identifiers::random_suffix(&self.random),
            );
            named.meta_mut().insert("name".to_owned(), name.into());
            match self.create_named(&requested, named, dry_run, author, warnings).await {
                Err(status) if status.reason == "AlreadyExists" && attempt < MAX_NAME_ATTEMPTS => {}
                Err(status) if status.reason == "AlreadyExists" => return Err(no_unique_name(status)),
                outcome => return outcome,
            }
        }
        unreachable!("the last attempt returns")
    }

    /// Applies defaults and mutating admission to a new object. As upstream, this precedes name generation.
    async fn mutate_new(
        &self,
        target: &Target,
        mut object: Value,
        dry_run: bool,
        author: &Author,
        warnings: &mut Vec<String>,
    ) -> Result<Value, Status> {
        let kind = target.kind;
        let uid = identifiers::new_id(&self.random);
        let now = self.clock.now();
        let managed_fields = ownership::take_managed_fields(&mut object);
        rest::before_create(kind, &mut object, &target.namespace, now, uid);
        warnings.extend(rest::dedup_owner_references(&mut object));
        kind.strategy.set_defaults(&mut object);
        ownership::update_managed_fields(target, author, managed_fields, &mut object, None, now);
        self.admission.run_mutating_plugins(target, &mut object).await?;
        kind.strategy.prepare_for_create(&mut object);
        if let Some(user) = author.user() {
            kind.strategy.set_requester(&mut object, &user.to_json());
        }
        if kind.scope == Scope::Namespaced {
            self.admission.check_namespace_active(target).await?;
        }
        if let Some(user) = author.user() {
            self.admission
                .restrict_node_write(user, target, Operation::Create, &object, &Value::Null)
                .await?;
            self.authorizer.authorize_rehearsal(user, target, &object, &Value::Null).await?;
            self.authorizer.authorize_receiver(user, target, &object, &Value::Null).await?;
            if kind.strategy.receives_secret_data(&object) {
                self.authorizer.authorize_get(user, target).await?;
            }
        }
        let policies = self.admission.policy_admission(target, author, "CREATE", dry_run).await?;
        let mut reinvocation = ReinvocationContext::default();
        policies.mutate(&self.admission, UpdateScope::Main, &mut object, None, &mut reinvocation).await?;
        self.admission.default_from_references(target, &mut object).await?;
        let hooks = self.admission.webhook_admission(target, author, Stage::MutateNew, dry_run).await?;
        hooks
            .mutate(&self.admission, UpdateScope::Main, &mut object, None, (&mut reinvocation, warnings))
            .await?;
        policies.mutate(&self.admission, UpdateScope::Main, &mut object, None, &mut reinvocation).await?;
        Ok(object)
    }

    /// Validates and stores a new object under its final name.
    async fn create_named(
        &self,
        requested: &Target,
        mut object: Value,
        dry_run: bool,
        author: &Author,
        warnings: &mut Vec<String>,
    ) -> Result<Stored, Status> {
        let kind = requested.kind;
        let target = Target { name: object.name().to_owned(), ..requested.clone() };
        // Derived fields, such as a Job's labels and a pod's QoS class, follow the final name and spec.
        kind.strategy.prepare_for_create(&mut object);
        // Upstream: `AdmissionToValidateObjectFunc`.
        let reviewed = if requested.name.is_empty() { &target } else { requested };
        let policies = self.admission.policy_admission(reviewed, author, "CREATE", dry_run).await?;
        let hooks = self.admission.webhook_admission(reviewed, author, Stage::ValidateNew, dry_run).await?;
        let guard = self.admission.admit(kind, &mut object, None, warnings).await?;
        let mut errors = registry::validate_object_meta(kind, &object);
        errors.extend(kind.strategy.validate(&object));
        errors.extend(kind.strategy.validate_create(&object));
        rest::reject_invalid(kind, &object, &errors)?;
        policies.validate(&self.admission, &object, None, warnings).await?;
        self.admission.reject_escalation(kind, author, &object, None).await?;
        if let Some(user) = author.user() {
            self.admission.protect_branch(user, &target, &object, &Value::Null).await?;
        }
        warnings.extend(
            self.admission
                .run_validating_plugins(author, &admission_attributes(&target, &object, None))
                .await?,
        );
        let guard = hooks.validate(&self.admission, &mut object, None, guard, warnings).await?;
        let guard = self
            .admission
            .reserve_quota(guard, &admission_attributes(&target, &object, None), dry_run)
            .await?;
        let bytes = self.storage.encode(kind, &object).await?;
        warnings.extend(self.admission.data_warnings(kind, &object, None).await);
        let warn = || warnings::on_create(kind, &object);
        if dry_run {
            warnings.extend(warn());
            return match self.storage.read(&target).await {
                Ok(_) => Err(Status::already_exists(&kind.resource(), &target.name)),
                Err(_) => Ok(Stored { bytes, revision: 0 }),
            };
        }
        let (key, durability) = (target.key(), durability(kind, UpdateScope::Main));
        let time = self.clock.now();
        let write = self.write_with_guard(guard, &key, Some(bytes.clone()), Expect::Absent, durability);
        // Compute the warnings while the write is in flight.
        let (written, create_warnings) = future::join(write, async { warn() }).await;
        let revision = written.map_err(|e| error_status(&target, e))?;
        self.notify(kind, author.user(), time, None, Some(bytes.clone()));
        warnings.extend(create_warnings);
        let stored = Stored { bytes, revision };
        self.storage.cache_written(kind, &stored, object);
        Ok(stored)
    }

    /// Updates an object. `change` derives the new object from the current one (with its `resourceVersion`) and is
    /// called again after a concurrent write. A stale `resourceVersion` in the result is a conflict.
    pub(crate) async fn update(
        &self,
        update: Update<'_>,
        mut change: impl FnMut(&Value, &mut Vec<String>) -> Result<Value, Status> + Send,
    ) -> Result<Outcome, Status> {
        let target = update.target;
        for _ in 0..MAX_UPDATE_ATTEMPTS {
            let current = self.storage.read(target).await?;
            let mut old = self.reader.object_cache().take(&current)?;
            if update.scope.affects_spec() {
                // Default the old object too, so that defaults added since an older release stored it do not count as
                // changes.
                target.kind.strategy.set_defaults(&mut old);
            }
            let mut warnings = Vec::new();
            let mut new = change(&old, &mut warnings)?;
            warnings.extend(rest::dedup_owner_references(&mut new));
            let guard = self.admit_update(&update, &mut new, &old, &mut warnings).await?;
            if !update.dry_run {
                self.storage.purge_custom_resources(target.kind, &new).await?;
            }
            if update.scope == UpdateScope::Main {
                warnings.extend(warnings::on_update(target.kind, &new, &old));
                warnings.extend(self.admission.data_warnings(target.kind, &new, Some(&old)).await);
            }
            match self.store_update(&update, guard, &new, &old, current).await? {
                Err(Error::Conflict { .. }) => {}
                Ok(outcome) => {
                    if let Outcome::Kept(stored) = &outcome {
                        self.storage.cache_written(target.kind, stored, new);
                    }
                    update.warnings.append(&mut warnings);
                    return Ok(outcome);
                }
                Err(other) => return Err(error_status(target, other)),
            }
        }
        Err(Status::stale(&target.kind.resource(), &target.name))
    }

    /// Runs defaulting, admission and validation for an update.
    async fn admit_update(
        &self,
        update: &Update<'_>,
        new: &mut Value,
        old: &Value,
        warnings: &mut Vec<String>,
    ) -> Result<Option<AdmissionGuard>, Status> {
        let Update { target, scope, author, dry_run, .. } = *update;
        let kind = target.kind;
        check_version(target, new, old)?;
        let managed_fields = ownership::take_managed_fields(new);
        if let Some(user) = author.user() {
            self.admission.restrict_node_write(user, target, Operation::Update, new, old).await?;
        }
        rest::before_update(kind, scope, new, old)?;
        if let Some(user) = author.user() {
            self.authorizer.authorize_snapshot_commands(user, target, new, old).await?;
            self.authorizer.authorize_rehearsal(user, target, new, old).await?;
            self.authorizer.authorize_receiver(user, target, new, old).await?;
        }
        if scope.affects_spec() {
            kind.strategy.set_defaults(new);
        }
        ownership::update_managed_fields(target, author, managed_fields, new, Some(old), self.clock.now());
        let mut guard = None;
        let mut errors;
        let policies = self.admission.policy_admission(target, author, "UPDATE", dry_run).await?;
        let mut reinvocation = ReinvocationContext::default();
        policies.mutate(&self.admission, scope, new, Some(old), &mut reinvocation).await?;
        let hooks = self.admission.webhook_admission(target, author, Stage::Update, dry_run).await?;
        hooks.mutate(&self.admission, scope, new, Some(old), (&mut reinvocation, warnings)).await?;
        policies.mutate(&self.admission, scope, new, Some(old), &mut reinvocation).await?;
        if scope == UpdateScope::Main {
            kind.strategy.prepare_for_update(new, old);
            guard = self.admission.admit(kind, new, Some(old), warnings).await?;
            errors = kind.strategy.validate(new);
            let moved = author.user().filter(|user| user.name == stead_api::volume_move::USER);
            let moved = moved.map(|_| registry::with_location_of(kind, old, new));
            errors.extend(kind.strategy.validate_update(new, moved.as_ref().unwrap_or(old)));
            rest::bump_generation(kind, new, old);
        } else {
            errors = self.prepare_subresource_update(kind, scope, new, old);
        }
        errors.splice(0..0, registry::validate_object_meta_update(new, old));
        errors.splice(0..0, registry::validate_object_meta(kind, new));
        let errors = rest::ratchet_errors(kind, errors, old);
        rest::reject_invalid(kind, new, &errors)?;
        policies.validate(&self.admission, new, Some(old), warnings).await?;
        self.admission.reject_escalation(kind, author, new, Some(old)).await?;
        if let Some(user) = author.user() {
            self.admission.protect_branch(user, target, new, old).await?;
        }
        if scope.affects_spec() {
            warnings.extend(
                self.admission
                    .run_validating_plugins(author, &admission_attributes(target, new, Some(old)))
                    .await?,
            );
        }
        guard = hooks.validate(&self.admission, new, Some(old), guard, warnings).await?;
        if scope.affects_spec() {
            guard = self
                .admission
                .reserve_quota(guard, &admission_attributes(target, new, Some(old)), dry_run)
                .await?;
        }
        ownership::ignore_timestamp_only_changes(new, old);
        Ok(guard)
    }

    /// Fills in the derived fields of an update to a subresource and returns its validation errors.
    fn prepare_subresource_update(
        &self,
        kind: &Kind,
        scope: UpdateScope,
        new: &mut Value,
        old: &Value,
    ) -> Vec<FieldError> {
        match scope {
            UpdateScope::EphemeralContainers | UpdateScope::Resize => {
                let mut errors = kind.strategy.validate(new);
                errors.extend(match scope {
                    UpdateScope::Resize => kind.strategy.pod_subresources().validate_resize(new, old),
                    _ => kind.strategy.pod_subresources().validate_ephemeral_containers(new, old),
                });
                rest::bump_generation(kind, new, old);
                errors
            }
            UpdateScope::Approval => {
                rest::populate_condition_timestamps(new, old, self.clock.now());
                kind.strategy.validate(new)
            }
            UpdateScope::Status => {
                kind.strategy.prepare_for_status_update(new, old);
                kind.strategy.validate_status(new, old)
            }
            _ => Vec::new(),
        }
    }

    async fn store_update(
        &self,
        update: &Update<'_>,
        guard: Option<AdmissionGuard>,
        new: &Value,
        old: &Value,
        current: Stored,
    ) -> Result<Result<Outcome, Error>, Status> {
        let kind = update.target.kind;
        let should_delete = rest::should_delete(kind, new);
        if new == old && !should_delete && !self.storage.is_in_old_version(update.target).await? {
            return Ok(Ok(Outcome::Kept(current)));
        }
        let bytes = self.storage.encode(kind, new).await?;
        if update.dry_run {
            return Ok(Ok(Outcome::Kept(Stored { bytes, revision: current.revision })));
        }
        let expect = Expect::Revision(current.revision);
        let value = (!should_delete).then(|| bytes.clone());
        let is_recomputable = || {
            update.scope == UpdateScope::Status
                && !should_delete
                && kind.strategy.is_status_recomputable(new, old)
        };
        let durability = if kind.strategy.has_final_status(new) {
            Durability::Sync
        } else if is_recomputable() {
            Durability::Deferred
        } else {
            durability(kind, update.scope)
        };
        let (time, kept) = (self.clock.now(), value.clone());
        let written = self.write_with_guard(guard, &update.target.key(), value, expect, durability).await;
        Ok(written.map(|revision| {
            self.notify(kind, update.author.user(), time, Some(current.bytes), kept);
            let stored = Stored { bytes, revision };
            if should_delete { Outcome::Removed(stored) } else { Outcome::Kept(stored) }
        }))
    }

    /// Writes to the store and holds the admission guard until the write completes, even if the client disconnects.
    async fn write_with_guard(
        &self,
        guard: Option<AdmissionGuard>,
        key: &str,
        value: Option<Bytes>,
        expect: Expect,
        durability: Durability,
    ) -> Result<Revision, Error> {
        let Some(guard) = guard else { return self.storage.write(key, value, expect, durability).await };
        let (storage, key) = (Arc::clone(&self.storage), key.to_owned());
        let written = tokio::spawn(async move {
            let written = storage.write(&key, value, expect, durability).await;
            drop(guard);
            written
        });
        match written.await.map_err(JoinError::try_into_panic) {
            Ok(written) => written,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_)) => Err(Error::Backend("the server is shutting down".to_owned())),
        }
    }
}

/// Checks the update's resourceVersion against the stored one. Like upstream, treats "0" as unconditional.
fn check_version(target: &Target, new: &Value, old: &Value) -> Result<(), Status> {
    let kind = target.kind;
    if matches!(new.resource_version(), "" | "0") {
        if kind.semantics.allows_unconditional_update {
            return Ok(());
        }
        let path = Path::new("metadata").child("resourceVersion");
        let error = FieldError::invalid(&path, 0, "must be specified for an update");
        return Err(Status::invalid(&kind.resource(), &target.name, &[error]));
    }
    if new.resource_version() != old.resource_version() {
        return Err(Status::stale(&kind.resource(), &target.name));
    }
    Ok(())
}

/// The object's namespace must be that of the path.
pub(crate) fn check_namespace(target: &Target, object: &Value) -> Result<(), Status> {
    if object.namespace().is_empty() || object.namespace() == target.namespace {
        return Ok(());
    }
    Err(Status::bad_request(
        "the namespace of the provided object does not match the namespace sent on the request",
    ))
}

/// Upstream: `errors.NewGenerateNameConflict`.
fn no_unique_name(mut status: Status) -> Status {
    status.message += ", the server was not able to generate a unique name for the object";
    with_retry_after(status, 1)
}

//! Objects in and out of the store: create, update, remove, each as one atomic step with the rules of the
//! kind applied.

use std::sync::Arc;

use apimachinery::field::{FieldError, Path};
use apimachinery::inject::Random;
use apimachinery::meta::ObjectExt;
use apimachinery::names;
use apimachinery::status::Status;
use bytes::Bytes;
use futures::future;
use registry::admission::webhooks::Rounds;
use registry::nodes::Operation;
use registry::{Kind, Scope};
use serde_json::{Value, json};
use store::{Durability, Error, Expect, Revision, Write};
use tokio::task::JoinError;

use crate::admission::{self, Stage, Turn};
use crate::api::ApiServer;
use crate::authz;
use crate::authz::restriction;
use crate::exchange::respond::again_after;
use crate::exchange::route::Target;
use crate::exchange::warnings;
use crate::objects::codec::Stored;
use crate::objects::custom;
use crate::objects::life::{self, Part};
use crate::objects::ownership::{self, Author};

/// How often an update that lost a race is tried again before the client hears of it.
const MAX_UPDATE_ATTEMPTS: usize = 16;
/// How often a generated name is drawn again when it is taken (upstream: `maxNameGenerationCreateAttempts`).
const MAX_NAME_ATTEMPTS: usize = 8;
/// Letters of generated names: no vowels and nothing that looks like another
/// (upstream: `k8s.io/apimachinery/pkg/util/rand`).
const NAME_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// How many of them a generated name ends with.
const NAME_SUFFIX: usize = 5;

/// What a write ended in.
pub(crate) enum Outcome {
    /// The object as it is now.
    Kept(Stored),
    /// The object as it was when it went.
    Removed(Stored),
}

impl Outcome {
    pub(crate) fn into_stored(self) -> Stored {
        match self {
            Self::Kept(stored) | Self::Removed(stored) => stored,
        }
    }
}

/// An update under way.
pub(crate) struct Update<'a> {
    pub(crate) target: &'a Target,
    pub(crate) part: Part,
    pub(crate) dry_run: bool,
    pub(crate) author: &'a Author,
    pub(crate) warnings: &'a mut Vec<String>,
}

impl ApiServer {
    /// The object, or 404.
    pub(crate) async fn read(&self, target: &Target) -> Result<Stored, Status> {
        let (found, _) = self.store().get(&target.key()).await.map_err(|e| refused(target, e))?;
        let found = found.ok_or_else(|| Status::not_found(&target.kind.resource(), &target.name))?;
        self.as_served(target.kind, found.into()).await
    }

    /// Makes an object: completes it, applies the kind's rules, stores it.
    pub(crate) async fn make(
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
        custom::check_stays(target.kind)?;
        check_namespace(target, &object)?;
        let requested = Target { name: object.name().to_owned(), ..target.clone() };
        let prefix = object.meta_str("generateName").to_owned();
        let mutated = self.mutate_new(&requested, object, dry_run, author, warnings).await;
        let mut object = mutated.map_err(|status| name_by_prefix(status, &prefix))?;
        if !target.name.is_empty() {
            // A name in the URL is final.
            object.meta_mut().insert("name".to_owned(), target.name.as_str().into());
        }
        if !object.name().is_empty() || object.meta_str("generateName").is_empty() {
            return self.make_named(&requested, object, dry_run, author, warnings).await;
        }
        for attempt in 1.. {
            let mut named = object.clone();
            let name = names::generate_name(object.meta_str("generateName"), &random_suffix(self.random()));
            named.meta_mut().insert("name".to_owned(), name.into());
            match self.make_named(&requested, named, dry_run, author, warnings).await {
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
        let uid = self.new_id();
        let now = self.clock().now();
        let sent = ownership::take(&mut object);
        life::begin(kind, &mut object, &target.namespace, now, uid);
        warnings.extend(life::drop_double_owners(&mut object));
        kind.strategy.set_defaults(&mut object);
        ownership::keep(target, author, sent, &mut object, None, now);
        self.complete(target, &mut object).await?;
        kind.strategy.prepare_for_create(&mut object);
        if let Some(user) = author.user() {
            kind.strategy.set_author(&mut object, &user.to_json());
        }
        if kind.scope == Scope::Namespaced {
            self.check_namespace_is_open(target).await?;
        }
        if let Some(user) = author.user() {
            restriction::admit(self, user, target, Operation::Create, &object, &Value::Null).await?;
            if kind.strategy.is_given_secrets(&object) {
                authz::authorize_reading(self, user, target).await?;
            }
        }
        let case = self.case(target, author, "CREATE", dry_run).await?;
        let mut rounds = Rounds::default();
        case.change(self, Part::Main, &mut object, None, &mut rounds).await?;
        self.consult(target, &mut object).await?;
        let hooks = self.hooks(target, author, Stage::MutateNew, dry_run).await?;
        hooks.change(self, Part::Main, &mut object, None, (&mut rounds, warnings)).await?;
        case.change(self, Part::Main, &mut object, None, &mut rounds).await?;
        Ok(object)
    }

    /// Validates and stores a new object under its final name.
    async fn make_named(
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
        let case = self.case(reviewed, author, "CREATE", dry_run).await?;
        let hooks = self.hooks(reviewed, author, Stage::ValidateNew, dry_run).await?;
        let turn = self.admit(kind, &mut object, None).await?;
        let mut errors = registry::validate_object_meta(kind, &object);
        errors.extend(kind.strategy.validate(&object));
        errors.extend(kind.strategy.validate_create(&object));
        life::refuse_invalid(kind, &object, &errors)?;
        case.judge(self, &object, None, warnings).await?;
        self.refuse_escalation(kind, author, &object, None).await?;
        warnings.extend(self.review(&admission::attempt(&target, &object, None)).await?);
        let turn = hooks.judge(self, &mut object, None, turn, warnings).await?;
        let turn = self.charge(turn, &admission::attempt(&target, &object, None), dry_run).await?;
        let bytes = self.encode(kind, &object).await?;
        let warn = || warnings::of_new(kind, &object);
        if dry_run {
            warnings.extend(warn());
            return match self.read(&target).await {
                Ok(_) => Err(Status::already_exists(&kind.resource(), &target.name)),
                Err(_) => Ok(Stored { bytes, revision: 0 }),
            };
        }
        let (key, durability) = (target.key(), durability(kind, Part::Main));
        let write = self.write_in_turn(turn, &key, Some(bytes.clone()), Expect::Absent, durability);
        // While the disk is at work.
        let (written, said) = future::join(write, async { warn() }).await;
        let revision = written.map_err(|e| refused(&target, e))?;
        warnings.extend(said);
        let stored = Stored { bytes, revision };
        self.keep_recent(kind, &stored, object);
        Ok(stored)
    }

    /// Changes an object: `change` makes the new one from the current one (with its `resourceVersion`) and is
    /// called again when another write came between. A `resourceVersion` in the new object that is not the
    /// current one is a conflict.
    pub(crate) async fn update(
        &self,
        update: Update<'_>,
        mut change: impl FnMut(&Value, &mut Vec<String>) -> Result<Value, Status> + Send,
    ) -> Result<Outcome, Status> {
        let target = update.target;
        for _ in 0..MAX_UPDATE_ATTEMPTS {
            let current = self.read(target).await?;
            let mut old = self.recent().take(&current)?;
            if update.part.is_of_spec() {
                // An older release may have stored it: what has got a default since is not a change.
                target.kind.strategy.set_defaults(&mut old);
            }
            let mut warnings = Vec::new();
            let mut new = change(&old, &mut warnings)?;
            warnings.extend(life::drop_double_owners(&mut new));
            let turn = self.complete_update(&update, &mut new, &old, &mut warnings).await?;
            if !update.dry_run {
                self.forget_custom(target.kind, &new).await?;
            }
            if update.part == Part::Main {
                warnings.extend(warnings::of_change(target.kind, &new, &old));
            }
            match self.store_update(&update, turn, &new, &old, current).await? {
                Err(Error::Conflict { .. }) => {}
                Ok(outcome) => {
                    if let Outcome::Kept(stored) = &outcome {
                        self.keep_recent(target.kind, stored, new);
                    }
                    update.warnings.append(&mut warnings);
                    return Ok(outcome);
                }
                Err(other) => return Err(refused(target, other)),
            }
        }
        Err(Status::stale(&target.kind.resource(), &target.name))
    }

    /// Applies the kind's rules to a change.
    async fn complete_update(
        &self,
        update: &Update<'_>,
        new: &mut Value,
        old: &Value,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Turn>, Status> {
        let Update { target, part, author, dry_run, .. } = *update;
        let kind = target.kind;
        check_version(target, new, old)?;
        let sent = ownership::take(new);
        if let Some(user) = author.user() {
            restriction::admit(self, user, target, Operation::Update, new, old).await?;
        }
        life::carry_over(kind, part, new, old)?;
        if let Some(user) = author.user() {
            authz::authorize_snapshot_commands(self, user, target, new, old).await?;
        }
        if part.is_of_spec() {
            kind.strategy.set_defaults(new);
        }
        ownership::keep(target, author, sent, new, Some(old), self.clock().now());
        let mut turn = None;
        let mut errors = Vec::new();
        let case = self.case(target, author, "UPDATE", dry_run).await?;
        let mut rounds = Rounds::default();
        case.change(self, part, new, Some(old), &mut rounds).await?;
        let hooks = self.hooks(target, author, Stage::Update, dry_run).await?;
        hooks.change(self, part, new, Some(old), (&mut rounds, warnings)).await?;
        case.change(self, part, new, Some(old), &mut rounds).await?;
        if part == Part::Main {
            kind.strategy.prepare_for_update(new, old);
            turn = self.admit(kind, new, Some(old)).await?;
            errors = kind.strategy.validate(new);
            errors.extend(kind.strategy.validate_update(new, old));
            life::raise_generation(kind, new, old);
        }
        if matches!(part, Part::EphemeralContainers | Part::Resize) {
            errors = kind.strategy.validate(new);
            errors.extend(match part {
                Part::Resize => kind.strategy.pod_parts().validate_resize(new, old),
                _ => kind.strategy.pod_parts().validate_ephemeral_containers(new, old),
            });
            life::raise_generation(kind, new, old);
        }
        if part == Part::Approval {
            life::date_conditions(new, old, self.clock().now());
            errors = kind.strategy.validate(new);
        }
        if part == Part::Status {
            kind.strategy.prepare_for_status_update(new, old);
            errors = kind.strategy.validate_status(new, old);
        }
        errors.splice(0..0, registry::validate_object_meta_update(new, old));
        errors.splice(0..0, registry::validate_object_meta(kind, new));
        let errors = life::news(kind, errors, old);
        life::refuse_invalid(kind, new, &errors)?;
        case.judge(self, new, Some(old), warnings).await?;
        self.refuse_escalation(kind, author, new, Some(old)).await?;
        if part.is_of_spec() {
            warnings.extend(self.review(&admission::attempt(target, new, Some(old))).await?);
        }
        turn = hooks.judge(self, new, Some(old), turn, warnings).await?;
        if part.is_of_spec() {
            turn = self.charge(turn, &admission::attempt(target, new, Some(old)), dry_run).await?;
        }
        ownership::forget_mere_times(new, old);
        Ok(turn)
    }

    async fn store_update(
        &self,
        update: &Update<'_>,
        turn: Option<Turn>,
        new: &Value,
        old: &Value,
        current: Stored,
    ) -> Result<Result<Outcome, Error>, Status> {
        let kind = update.target.kind;
        let goes = life::may_go(kind, new);
        if new == old && !goes && !self.is_in_old_version(update.target).await? {
            return Ok(Ok(Outcome::Kept(current)));
        }
        let bytes = self.encode(kind, new).await?;
        if update.dry_run {
            return Ok(Ok(Outcome::Kept(Stored { bytes, revision: current.revision })));
        }
        let expect = Expect::Revision(current.revision);
        let value = (!goes).then(|| bytes.clone());
        let is_retold = || update.part == Part::Status && !goes && kind.strategy.is_retold(new, old);
        let durability = if kind.strategy.has_final_status(new) {
            Durability::Sync
        } else if is_retold() {
            Durability::Late
        } else {
            durability(kind, update.part)
        };
        let written = self.write_in_turn(turn, &update.target.key(), value, expect, durability).await;
        Ok(written.map(|revision| {
            let stored = Stored { bytes, revision };
            if goes { Outcome::Removed(stored) } else { Outcome::Kept(stored) }
        }))
    }

    /// Removes the object if it is still the one that was read.
    pub(crate) async fn remove(&self, target: &Target, expect: Revision) -> Result<Revision, Error> {
        self.write(&target.key(), None, Expect::Revision(expect), durability(target.kind, Part::Main)).await
    }

    /// Keeps what was written as a value: it may be changed soon. Events and leases are not.
    pub(crate) fn keep_recent(&self, kind: &Kind, stored: &Stored, object: Value) {
        let is_stored = kind.strategy.custom().is_none_or(|custom| custom.is_stored());
        if !kind.ephemeral && is_stored {
            self.recent().note(stored, object);
        }
    }

    /// Stores bytes. Every write of the API ends here.
    pub(crate) async fn write(
        &self,
        key: &str,
        value: Option<Bytes>,
        expect: Expect,
        durability: Durability,
    ) -> Result<Revision, Error> {
        self.store().write(Write { key: Arc::from(key), value, expect, durability }).await
    }

    /// Stores bytes. The turn of who looked at other objects ends when that is done, also when the client has gone and
    /// nobody waits for it any more.
    async fn write_in_turn(
        &self,
        turn: Option<Turn>,
        key: &str,
        value: Option<Bytes>,
        expect: Expect,
        durability: Durability,
    ) -> Result<Revision, Error> {
        let Some(turn) = turn else { return self.write(key, value, expect, durability).await };
        let (api, key) = (self.clone(), key.to_owned());
        let written = tokio::spawn(async move {
            let written = api.write(&key, value, expect, durability).await;
            drop(turn);
            written
        });
        match written.await.map_err(JoinError::try_into_panic) {
            Ok(written) => written,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_)) => Err(Error::Backend("the server stops".to_owned())),
        }
    }

    /// All objects whose keys begin with `prefix`.
    pub(crate) async fn objects(&self, prefix: &str) -> Result<Vec<Arc<Value>>, Status> {
        let page = self.store().list(prefix, None, 0, None).await;
        let page = page.map_err(|e| Status::internal(e.to_string()))?;
        page.items.into_iter().map(|item| self.recent().read(&item.into())).collect()
    }
}

/// When a write of this part of an object must be on disk.
pub(crate) fn durability(kind: &Kind, part: Part) -> Durability {
    let late = kind.ephemeral || (part == Part::Status && kind.late_status);
    if late { Durability::Late } else { Durability::Sync }
}

/// A write replaces the version that it names. "0" asks for any, as upstream has it.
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

/// A store's error as a refusal.
pub(crate) fn refused(target: &Target, error: Error) -> Status {
    let resource = target.kind.resource();
    match error {
        Error::Exists { .. } => Status::already_exists(&resource, &target.name),
        Error::Conflict { .. } => Status::stale(&resource, &target.name),
        Error::Compacted { asked, oldest } => {
            Status::expired(format!("too old resource version: {asked} ({oldest})"))
        }
        Error::Future { asked, newest } => too_large_version(asked, newest),
        Error::TooLarge { .. } => Status::new(413, "RequestEntityTooLarge", error.to_string()),
        // Whoever leads then answers.
        Error::NotLeading => again_after(Status::new(503, "ServiceUnavailable", error.to_string()), 1),
        Error::Backend(why) => Status::internal(why),
    }
}

/// 504 while a revision has not happened.
pub(crate) fn check_happened(api: &ApiServer, asked: Revision) -> Result<(), Status> {
    let newest = api.store().revision();
    if asked > newest { Err(too_large_version(asked, newest)) } else { Ok(()) }
}

/// 504 for a revision that has not happened yet (upstream: `storage.NewTooLargeResourceVersionError`).
fn too_large_version(asked: Revision, newest: Revision) -> Status {
    let message = format!("Too large resource version: {asked}, current: {newest}");
    let mut status = Status::new(504, "Timeout", format!("Timeout: {message}"));
    status.details =
        json!({"causes": [{"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}]});
    again_after(status, 1)
}

/// Names an object that has no name yet by its `generateName` in a refusal (upstream: `admission.NewForbidden`).
fn name_by_prefix(mut status: Status, prefix: &str) -> Status {
    status.message = status.message.replacen("\"\" is forbidden", &format!("{prefix:?} is forbidden"), 1);
    status
}

/// Upstream: `errors.NewGenerateNameConflict`.
fn no_unique_name(mut status: Status) -> Status {
    status.message += ", the server was not able to generate a unique name for the object";
    again_after(status, 1)
}

pub(crate) fn random_suffix(random: &Random) -> String {
    let letter = |_| {
        let drawn = usize::try_from(random.below(NAME_ALPHABET.len() as u64)).unwrap_or(0);
        char::from(NAME_ALPHABET[drawn])
    };
    (0..NAME_SUFFIX).map(letter).collect()
}

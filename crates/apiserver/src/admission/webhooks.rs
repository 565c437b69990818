//! Asks admission webhooks (`registry::admission::webhooks`): those that change a request before it is checked, those
//! that judge it at the end.
//!
//! What the server itself writes to be able to run is not shown to them: a webhook that is down would keep it from
//! starting.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use futures::future::join_all;
use registry::admission::webhooks::{
    self, Answer, GROUP, Operation, Question, Rounds, Subject, Webhook, Webhooks,
};
use registry::policies::Seen;
use registry::{Kind, Subresource, VERSIONS};
use serde_json::{Value, json};

use super::Turn;
use crate::api::ApiServer;
use crate::authz::Rules;
use crate::exchange::content;
use crate::exchange::options::{DeleteOptions, FieldValidation};
use crate::exchange::route::{self, Target};
use crate::handlers::scale;
use crate::objects::life::{self, Part};
use crate::objects::ownership::Author;
use crate::user::UserInfo;

/// Who is the server itself.
const OWN: &str = "system:apiserver";

/// The step of a write at which webhooks are called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Mutation of a new object.
    MutateNew,
    /// Validation of a new object.
    ValidateNew,
    /// Mutation and validation of an update.
    Update,
}

/// A request that webhooks may be asked about.
pub(super) struct Asked<'a> {
    hooks: Arc<Webhooks>,
    target: &'a Target,
    operation: Operation,
    user: &'a UserInfo,
    dry_run: bool,
    options: Value,
    /// Metadata fields that webhooks do not see.
    hidden: &'static [&'static str],
    /// The kind, first as it was asked for, then in its other versions.
    forms: Vec<&'static Kind>,
    /// The namespace that the request is in.
    namespace: Arc<Value>,
}

impl ApiServer {
    /// The request, as far as there are webhooks; `None`: nobody is asked.
    pub(super) async fn asked<'a>(
        &self,
        target: &'a Target,
        operation: Operation,
        user: &'a UserInfo,
        options: Value,
    ) -> Result<Option<Asked<'a>>, Status> {
        if target.kind.group == GROUP || user.name == OWN {
            return Ok(None);
        }
        let hooks = self.outbound().webhooks.current(self.store()).await?;
        if hooks.mutating().next().is_none() && hooks.validating().next().is_none() {
            return Ok(None);
        }
        let dry_run = !options["dryRun"].is_null();
        let kind = target.kind;
        let others = VERSIONS.iter().filter(|version| std::ptr::eq(version.stored, kind));
        let mut forms: Vec<&'static Kind> = vec![kind];
        forms.extend(others.map(|version| &version.served));
        if kind.strategy.custom().is_some() {
            let catalogue = self.catalogue().await?;
            let is_other = |other: &&Kind| {
                other.group == kind.group && other.plural == kind.plural && other.version != kind.version
            };
            forms.extend(catalogue.custom().filter(is_other));
        }
        let namespace = self.namespace(home(target)).await?;
        Ok(Some(Asked { hooks, target, operation, user, dry_run, options, hidden: &[], forms, namespace }))
    }

    /// A write, for the webhooks that there are.
    pub(crate) async fn hooks<'a>(
        &self,
        target: &'a Target,
        author: &'a Author,
        stage: Stage,
        dry_run: bool,
    ) -> Result<Hooks<'a>, Status> {
        let Some(user) = author.user() else { return Ok(Hooks(None)) };
        let (operation, kind) = match stage {
            Stage::MutateNew | Stage::ValidateNew => (Operation::Create, "CreateOptions"),
            Stage::Update => (Operation::Update, "UpdateOptions"),
        };
        let mut options = options(kind, dry_run);
        if let Author::Client { manager, .. } = author {
            options["fieldManager"] = manager.as_str().into();
        }
        let mut asked = self.asked(target, operation, user, options).await?;
        if let Some(asked) = asked.as_mut().filter(|_| stage == Stage::MutateNew) {
            asked.hidden = &super::ASSIGNED;
        }
        Ok(Hooks(asked))
    }

    /// Shows the webhooks an object that goes.
    pub(crate) async fn admit_deletion(
        &self,
        target: &Target,
        asked: &DeleteOptions,
        old: &Value,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Some(user) = &asked.user else { return Ok(()) };
        let mut options = options("DeleteOptions", asked.dry_run);
        if let Some(seconds) = asked.grace_period_seconds {
            options["gracePeriodSeconds"] = seconds.into();
        }
        if let Some(propagation) = asked.propagation {
            options["propagationPolicy"] = format!("{propagation:?}").into();
        }
        let Some(asked) = self.asked(target, Operation::Delete, user, options).await? else { return Ok(()) };
        asked.change(self, &mut Value::Null, old, warnings).await?;
        asked.judge(self, &Value::Null, old, &mut None, warnings).await.map(drop)
    }
}

/// The namespace that a request is in; a namespace is in itself.
fn home(target: &Target) -> &str {
    if webhooks::is_namespace(target.kind) { &target.name } else { &target.namespace }
}

pub(super) fn options(kind: &str, dry_run: bool) -> Value {
    let mut options = json!({"kind": kind, "apiVersion": "meta.k8s.io/v1"});
    if dry_run {
        options["dryRun"] = json!(["All"]);
    }
    options
}

/// A write, as far as there may be webhooks about it; `None`: there are none.
pub(crate) struct Hooks<'a>(Option<Asked<'a>>);

impl Hooks<'_> {
    /// Lets webhooks change the part of an object that is written. Then begins the second round of the policies.
    pub(crate) async fn change(
        &self,
        api: &ApiServer,
        part: Part,
        new: &mut Value,
        old: Option<&Value>,
        (policies, warnings): (&mut Rounds, &mut Vec<String>),
    ) -> Result<(), Status> {
        policies.begin_second();
        let Some(asked) = &self.0 else { return Ok(()) };
        if !asked.change(api, new, old.unwrap_or(&Value::Null), warnings).await? {
            return Ok(());
        }
        policies.note_change();
        old.map_or(Ok(()), |old| life::carry_over(asked.target.kind, part, new, old))
    }

    /// Lets webhooks judge what is about to be done. Whoever has a turn gives it back meanwhile, and gets another one.
    ///
    /// # Errors
    /// The first refusal.
    pub(crate) async fn judge(
        &self,
        api: &ApiServer,
        new: &mut Value,
        old: Option<&Value>,
        mut turn: Option<Turn>,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Turn>, Status> {
        let Some(asked) = &self.0 else { return Ok(turn) };
        match asked.judge(api, new, old.unwrap_or(&Value::Null), &mut turn, warnings).await? {
            true => api.admit(asked.target.kind, new, old).await,
            false => Ok(turn),
        }
    }
}

impl Asked<'_> {
    /// Lets the webhooks change what is sent. Whether one did.
    pub(super) async fn change(
        &self,
        api: &ApiServer,
        new: &mut Value,
        old: &Value,
        warnings: &mut Vec<String>,
    ) -> Result<bool, Status> {
        let (mut rounds, mut has_changed) = (Rounds::default(), false);
        for is_second in [false, true] {
            if is_second {
                if !has_changed {
                    break;
                }
                let before = new.clone();
                self.complete_anew(api, new).await?;
                if *new != before {
                    rounds.note_change();
                }
                rounds.begin_second();
            }
            for (place, webhook) in self.hooks.mutating().enumerate() {
                if !rounds.has_turn(place) {
                    continue;
                }
                let Some(form) = self.wanted_by(api, webhook, new, old).await? else { continue };
                let changed = self.let_change(api, webhook, form, new, old, warnings).await?;
                rounds.note(place, webhook.is_reinvoked, changed);
                has_changed |= changed;
            }
        }
        Ok(has_changed)
    }

    /// What webhooks add gets the defaults of the namespace, and the token of the pod's account, as all else.
    async fn complete_anew(&self, api: &ApiServer, new: &mut Value) -> Result<(), Status> {
        if self.operation == Operation::Create && self.target.subresource.is_none() {
            api.complete(self.target, new).await?;
            api.consult(self.target, new).await?;
        }
        Ok(())
    }

    /// Lets the webhooks judge what is about to be done. Nobody else waits for them: the turn is given back, and the
    /// answer is whether there was one.
    pub(super) async fn judge(
        &self,
        api: &ApiServer,
        new: &Value,
        old: &Value,
        turn: &mut Option<Turn>,
        warnings: &mut Vec<String>,
    ) -> Result<bool, Status> {
        let mut wanted = Vec::new();
        for webhook in self.hooks.validating() {
            if let Some(form) = self.wanted_by(api, webhook, new, old).await? {
                wanted.push((webhook, form));
            }
        }
        if wanted.is_empty() {
            return Ok(false);
        }
        let had_turn = turn.take().is_some();
        let answers = wanted.into_iter().map(|(webhook, form)| self.ask(api, webhook, form, new, old, false));
        let mut refusal = None;
        for answer in join_all(answers).await {
            match answer {
                Err(status) => refusal = refusal.or(Some(status)),
                Ok(None) => {}
                Ok(Some(answer)) => {
                    warnings.extend(answer.warnings);
                    refusal = refusal.or(answer.verdict.err());
                }
            }
        }
        refusal.map_or(Ok(had_turn), Err)
    }

    /// In which form the webhook is to see the request, if it is.
    async fn wanted_by(
        &self,
        api: &ApiServer,
        webhook: &Webhook,
        new: &Value,
        old: &Value,
    ) -> Result<Option<&'static Kind>, Status> {
        let Some(form) = self.form_for(webhook, new, old) else { return Ok(None) };
        let Some(conditions) = &webhook.conditions else { return Ok(Some(form)) };
        let (new, old) = (self.shown(api, form, new).await?, self.shown(api, form, old).await?);
        let review = self.review(webhook, form, &new, &old, "");
        let rules = Rules::of(api, self.user).await?;
        let seen = Seen {
            request: &review["request"],
            object: &new,
            old_object: &old,
            namespace: &self.namespace,
            params: &Value::Null,
            authorizer: &rules,
        };
        match conditions.hold(&seen) {
            Ok(hold) => Ok(hold.then_some(form)),
            Err(_) if webhook.ignores_failure => Ok(None),
            Err(why) => Err(Status::forbidden(&self.target.kind.resource(), &self.target.name, &why)),
        }
    }

    fn form_for(&self, webhook: &Webhook, new: &Value, old: &Value) -> Option<&'static Kind> {
        // A namespace that is written has the labels that it gets.
        let is_own =
            webhooks::is_namespace(self.target.kind) && self.target.subresource.is_none() && !new.is_null();
        let namespace = if is_own { new } else { &self.namespace };
        webhook.wants(&self.subject(new, old), &self.forms, namespace)
    }

    fn subject<'s>(&'s self, new: &'s Value, old: &'s Value) -> Subject<'s> {
        Subject {
            operation: self.operation,
            subresource: self.target.subresource.map(route::path_word).unwrap_or_default(),
            namespace: home(self.target),
            new,
            old,
        }
    }

    async fn let_change(
        &self,
        api: &ApiServer,
        webhook: &Webhook,
        form: &'static Kind,
        new: &mut Value,
        old: &Value,
        warnings: &mut Vec<String>,
    ) -> Result<bool, Status> {
        let Some(answer) = self.ask(api, webhook, form, new, old, true).await? else { return Ok(false) };
        warnings.extend(answer.warnings);
        let Some(patch) = answer.verdict? else { return Ok(false) };
        let shown = self.shown(api, form, new).await?;
        let mut patched = webhooks::patched(webhook, &shown, &patch)?;
        if patched == shown {
            return Ok(false);
        }
        let misfit = |why: Status| {
            Status::internal(format!(
                "admission webhook {:?} made an object that is none: {}",
                webhook.name, why.message
            ))
        };
        if self.target.subresource == Some(Subresource::Scale) {
            *new = scale::write_back(self.target, new, &patched)?;
            return Ok(true);
        }
        let is_part = !is_whole(self.target, new);
        content::check_kind(form, &mut patched, FieldValidation::Ignore, Vec::new(), &mut Vec::new())
            .map_err(|why| misfit(why.into()))?;
        if is_part {
            *new = patched;
            return Ok(true);
        }
        let mut changed = api.convert(form, self.target.kind, patched).await?;
        super::restore_metadata(&mut changed, new, self.operation == Operation::Create);
        self.target.kind.strategy.set_defaults(&mut changed);
        *new = changed;
        Ok(true)
    }

    /// An object as a webhook sees it.
    async fn shown(&self, api: &ApiServer, form: &'static Kind, object: &Value) -> Result<Value, Status> {
        if object.is_null() || !is_whole(self.target, object) {
            return Ok(object.clone());
        }
        if self.target.subresource == Some(Subresource::Scale) {
            return scale::show(self.target, object);
        }
        let mut shown = api.convert(self.target.kind, form, object.clone()).await?;
        for field in self.hidden {
            shown.meta_mut().remove(*field);
        }
        Ok(shown)
    }

    /// What a webhook is told, of objects in the form that it wants.
    fn review(&self, webhook: &Webhook, form: &Kind, new: &Value, old: &Value, uid: &str) -> Value {
        let said = |field: &str| new[field].as_str().unwrap_or_default();
        let part = (!new.is_null() && said("kind") != form.kind).then(|| (said("apiVersion"), said("kind")));
        let question = Question {
            subject: self.subject(new, old),
            form,
            requested: self.target.kind,
            part,
            name: &self.target.name,
            user: &self.user.to_json(),
            dry_run: self.dry_run,
            options: &self.options,
        };
        question.review(webhook, uid)
    }

    /// Asks a webhook. `None`: it does not answer, and that is to be ignored.
    async fn ask(
        &self,
        api: &ApiServer,
        webhook: &Webhook,
        form: &'static Kind,
        new: &Value,
        old: &Value,
        mutates: bool,
    ) -> Result<Option<Answer>, Status> {
        if self.dry_run && !webhook.takes_dry_run {
            return Err(webhooks::denied_dry_run(webhook));
        }
        let (new, old) = (self.shown(api, form, new).await?, self.shown(api, form, old).await?);
        let (uid, seconds) = (api.new_id(), webhook.timeout_seconds);
        let review = self.review(webhook, form, &new, &old, &uid);
        let query = format!("?timeout={seconds}s");
        let asked = api.ask_out(&webhook.client, &query, &review, Duration::from_secs(seconds)).await;
        let answer = asked.map_err(|why| format!("failed to call webhook: {why}")).and_then(|answer| {
            Answer::read(webhook, &uid, mutates, &answer)
                .map_err(|why| format!("received invalid webhook response: {why}"))
        });
        match answer {
            Ok(answer) => Ok(Some(answer)),
            Err(why) if webhook.ignores_failure => {
                tracing::warn!(webhook = webhook.name, "it did not answer, which is ignored: {why}");
                Ok(None)
            }
            Err(why) => Err(Status::internal(format!("failed calling webhook {:?}: {why}", webhook.name))),
        }
    }
}

/// Whether it is an object of the target's kind, and not what is posted to a part of one.
fn is_whole(target: &Target, object: &Value) -> bool {
    object["kind"] == target.kind.kind
}

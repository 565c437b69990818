//! Asks admission policies (`registry::policies`): hands them a request with the parameters that they name, and makes
//! refusals of what they have against it.

use std::sync::Arc;

use apimachinery::apply::TypeInfo;
use apimachinery::meta::ObjectExt;
use apimachinery::schema::Schema;
use apimachinery::status::Status;
use registry::Kind;
use registry::admission::webhooks::Rounds;
use registry::policies::{Binding, Denial, Params, Policies, Policy, Purpose, Seen, Subject};
use serde_json::{Value, json};

use crate::api::ApiServer;
use crate::authz::Rules;
use crate::exchange::options::DeleteOptions;
use crate::exchange::route::{self, Target};
use crate::objects::life::{self, Part};
use crate::objects::ownership::Author;
use crate::user::UserInfo;

/// Who is the server itself: a policy that fails does not keep it from starting.
const OWN: &str = "system:apiserver";

/// A request, as far as there may be policies about it; `None`: nobody has bound any.
pub(crate) struct Case<'a>(Option<Inquiry<'a>>);

/// What policies are told of a request.
struct Inquiry<'a> {
    policies: Arc<Policies>,
    target: &'a Target,
    user: &'a UserInfo,
    /// `CREATE`, `UPDATE`, `DELETE`, `CONNECT`.
    operation: &'static str,
    options: Value,
    /// The namespace that the object is in; null at the cluster scope.
    namespace: Arc<Value>,
}

/// A policy that is put to use for a request.
struct Concern {
    policy: Arc<Policy>,
    binding: Arc<Binding>,
    /// It is asked with each of them; one without any is asked with null.
    params: Vec<Arc<Value>>,
    /// Why it cannot be asked.
    fault: Option<String>,
}

impl ApiServer {
    /// A write of an object, for the policies that there are.
    pub(crate) async fn case<'a>(
        &self,
        target: &'a Target,
        author: &'a Author,
        operation: &'static str,
        dry_run: bool,
    ) -> Result<Case<'a>, Status> {
        let Some(user) = author.user() else { return Ok(Case(None)) };
        let word = if operation == "CREATE" { "CreateOptions" } else { "UpdateOptions" };
        let mut options = json!({"kind": word, "apiVersion": "meta.k8s.io/v1"});
        if let Author::Client { manager, .. } = author {
            options["fieldManager"] = manager.as_str().into();
        }
        if dry_run {
            options["dryRun"] = json!(["All"]);
        }
        self.case_of(target, user, operation, options).await
    }

    /// Lets policies judge the end of an object. What they only warn of goes to the log.
    pub(crate) async fn judge_deletion(
        &self,
        target: &Target,
        user: &UserInfo,
        asked: &DeleteOptions,
    ) -> Result<(), Status> {
        let mut options = json!({"kind": "DeleteOptions", "apiVersion": "meta.k8s.io/v1"});
        if asked.dry_run {
            options["dryRun"] = json!(["All"]);
        }
        if let Some(seconds) = asked.grace_period_seconds {
            options["gracePeriodSeconds"] = seconds.into();
        }
        let case = self.case_of(target, user, "DELETE", options).await?;
        if case.0.is_none() {
            return Ok(());
        }
        let object = self.recent().read(&self.read(target).await?)?;
        let mut warnings = Vec::new();
        case.judge(self, &Value::Null, Some(&object), &mut warnings).await?;
        warnings.iter().for_each(|words| tracing::warn!(name = target.name, "{words}"));
        Ok(())
    }

    /// A request with these options, for the policies that there are.
    pub(super) async fn case_of<'a>(
        &self,
        target: &'a Target,
        user: &'a UserInfo,
        operation: &'static str,
        options: Value,
    ) -> Result<Case<'a>, Status> {
        let policies = self.admission().policies.current(self.store()).await?;
        let is_idle = policies.is_idle(Purpose::Mutate) && policies.is_idle(Purpose::Validate);
        if is_idle || user.name == OWN {
            return Ok(Case(None));
        }
        let namespace = self.namespace(&target.namespace).await?;
        Ok(Case(Some(Inquiry { policies, target, user, operation, options, namespace })))
    }
}

impl Case<'_> {
    /// Lets policies change the part of an object that is written. In the second round those have a turn again that
    /// want to look at what others have changed since.
    pub(crate) async fn change(
        &self,
        api: &ApiServer,
        part: Part,
        new: &mut Value,
        old: Option<&Value>,
        rounds: &mut Rounds,
    ) -> Result<(), Status> {
        match &self.0 {
            Some(inquiry) => inquiry.change(api, part, new, old, rounds).await,
            None => Ok(()),
        }
    }

    /// Lets policies judge what is about to be done.
    ///
    /// # Errors
    /// The first refusal.
    pub(crate) async fn judge(
        &self,
        api: &ApiServer,
        new: &Value,
        old: Option<&Value>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        match &self.0 {
            Some(inquiry) => inquiry.judge(api, new, old, warnings).await,
            None => Ok(()),
        }
    }
}

impl Inquiry<'_> {
    fn subject<'s>(&'s self, new: &'s Value, old: &'s Value) -> Subject<'s> {
        Subject {
            kind: self.target.kind,
            operation: self.operation,
            subresource: self.target.subresource.map(route::path_word).unwrap_or_default(),
            name: &self.target.name,
            new,
            old,
            namespace: &self.namespace,
        }
    }

    /// `admission.k8s.io/v1.AdmissionRequest`, without the objects. What is posted to a part of an object, or says how
    /// to connect to it, is of a kind of its own.
    fn request(&self, new: &Value) -> Value {
        let Kind { group, version, kind, plural, .. } = self.target.kind;
        let said = |field: &str| new[field].as_str().unwrap_or_default();
        let (own, name) = (said("apiVersion"), said("kind"));
        let named = if name.is_empty() || name == *kind {
            json!({"group": group, "version": version, "kind": kind})
        } else {
            let (group, version) = own.split_once('/').unwrap_or(("", own));
            json!({"group": group, "version": version, "kind": name})
        };
        let resource = json!({"group": group, "version": version, "resource": plural});
        let mut request = json!({"kind": named, "resource": resource, "requestKind": named,
            "requestResource": resource, "name": self.target.name, "operation": self.operation,
            "dryRun": !self.options["dryRun"].is_null(), "userInfo": self.user.to_json(), "options": self.options});
        let part = self.target.subresource.map(route::path_word).unwrap_or_default();
        let words =
            [("subResource", part), ("requestSubResource", part), ("namespace", &self.target.namespace)];
        for (field, word) in words.into_iter().filter(|(_, word)| !word.is_empty()) {
            request[field] = word.into();
        }
        request
    }

    async fn change(
        &self,
        api: &ApiServer,
        part: Part,
        new: &mut Value,
        old: Option<&Value>,
        rounds: &mut Rounds,
    ) -> Result<(), Status> {
        let before = old.unwrap_or(&Value::Null);
        let concerns = self.concerns(api, Purpose::Mutate, new, before).await?;
        // The changes of one round may be what brings a policy in: a binding goes by its place in memory.
        let place = |concern: &Concern| Arc::as_ptr(&concern.binding).addr();
        if !concerns.iter().any(|concern| rounds.has_turn(place(concern))) {
            return Ok(());
        }
        let (rules, request) = (Rules::of(api, self.user).await?, self.request(new));
        for concern in &concerns {
            if !rounds.has_turn(place(concern)) {
                continue;
            }
            let refuse = |why: &str| match concern.policy.ignores_failures {
                true => Ok(()),
                false => Err(self.refused(&Denial::new(why.to_owned()), Purpose::Mutate, concern)),
            };
            concern.fault.as_deref().map_or(Ok(()), refuse)?;
            let mut has_changed = false;
            for params in &concern.params {
                let namespace = &*self.namespace;
                let seen = Seen {
                    request: &request,
                    object: new,
                    old_object: before,
                    namespace,
                    params,
                    authorizer: &rules,
                };
                match self.changed(&concern.policy, &seen) {
                    Ok(object) => {
                        has_changed |= object != *new;
                        *new = object;
                    }
                    Err(why) => refuse(&why)?,
                }
            }
            rounds.note(place(concern), concern.policy.looks_again, has_changed);
        }
        old.map_or(Ok(()), |old| life::carry_over(self.target.kind, part, new, old))
    }

    fn changed(&self, policy: &Policy, seen: &Seen<'_>) -> Result<Value, String> {
        let kind = self.target.kind;
        let is_part = seen.object["kind"] != kind.kind;
        let custom = kind.strategy.custom().filter(|_| !is_part);
        let types = match &custom {
            Some(custom) => TypeInfo::Custom(&custom.schema),
            None => {
                let said = |field: &str| seen.object[field].as_str().unwrap_or_default();
                let known = Schema::builtin().gvk(said("apiVersion"), said("kind"));
                TypeInfo::BuiltIn(
                    known.ok_or_else(|| format!("the fields of a {} are not known", said("kind")))?,
                )
            }
        };
        let mut object = policy.mutate(seen, types)?;
        if is_part {
            return Ok(object);
        }
        super::restore_metadata(&mut object, seen.object, self.operation == "CREATE");
        kind.strategy.set_defaults(&mut object);
        Ok(object)
    }

    async fn judge(
        &self,
        api: &ApiServer,
        new: &Value,
        old: Option<&Value>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let old_object = old.unwrap_or(&Value::Null);
        let concerns = self.concerns(api, Purpose::Validate, new, old_object).await?;
        if concerns.is_empty() {
            return Ok(());
        }
        let (rules, request) = (Rules::of(api, self.user).await?, self.request(new));
        let mut refusal = None;
        for concern in &concerns {
            let mut denials = Vec::new();
            if let Some(why) = concern.fault.as_ref().filter(|_| !concern.policy.ignores_failures) {
                denials.push(Denial::new(why.clone()));
            }
            for params in &concern.params {
                let namespace = &*self.namespace;
                let seen = Seen {
                    request: &request,
                    object: new,
                    old_object,
                    namespace,
                    params,
                    authorizer: &rules,
                };
                denials.extend(concern.policy.judge(&seen));
            }
            for denial in denials {
                self.answer(concern, &denial, &mut refusal, warnings);
            }
        }
        refusal.map_or(Ok(()), Err)
    }

    /// What follows from a denial, by the actions of the binding.
    fn answer(
        &self,
        concern: &Concern,
        denial: &Denial,
        refusal: &mut Option<Status>,
        warnings: &mut Vec<String>,
    ) {
        for action in &concern.binding.actions {
            if action == "Deny" {
                refusal.get_or_insert_with(|| self.refused(denial, Purpose::Validate, concern));
                continue;
            }
            let words = format!(
                "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {}",
                concern.policy.name, concern.binding.name, denial.message
            );
            if action == "Warn" {
                warnings.push(words);
            } else {
                tracing::warn!(name = self.target.name, user = self.user.name, "{words}");
            }
        }
    }

    /// Upstream: `policy/validating/dispatcher.go`. Who is kept out because a policy does not work hears how to get
    /// past it.
    fn refused(&self, denial: &Denial, purpose: Purpose, concern: &Concern) -> Status {
        let word = if purpose == Purpose::Mutate { "Mutating" } else { "Validating" };
        let (policy, binding) = (&concern.policy.name, &concern.binding.name);
        let mut message = format!(
            "{word}AdmissionPolicy '{policy}' with binding '{binding}' denied request: {}",
            denial.message
        );
        if denial.is_failure {
            let kind = word.to_lowercase();
            message += &format!(
                "; the policy itself fails: correct it, or get past it with \"kubectl delete {kind}admissionpolicybinding \
                 {binding}\""
            );
        }
        let mut status = Status::forbidden(&self.target.kind.resource(), &self.target.name, &message);
        (status.code, status.reason) = match denial.reason.as_str() {
            "Forbidden" => (403, "Forbidden"),
            "Unauthorized" => (401, "Unauthorized"),
            "RequestEntityTooLarge" => (413, "RequestEntityTooLarge"),
            _ => (422, "Invalid"),
        };
        status.details["causes"] = json!([{"message": message}]);
        status
    }

    async fn concerns(
        &self,
        api: &ApiServer,
        purpose: Purpose,
        new: &Value,
        old: &Value,
    ) -> Result<Vec<Concern>, Status> {
        let mut concerns = Vec::new();
        for found in self.policies.concerned(purpose, &self.subject(new, old)) {
            let (policy, binding) = (Arc::clone(found.policy), Arc::clone(found.binding));
            let params = match found.fault {
                None => self.params(api, &policy, &binding).await?,
                Some(why) => Err(why),
            };
            let (params, fault) = match params {
                Ok(params) => (params, None),
                Err(why) => (Vec::new(), Some(format!("failed to configure binding: {why}"))),
            };
            concerns.push(Concern { policy, binding, params, fault });
        }
        Ok(concerns)
    }

    /// The parameters of a policy, or why there are none to be had.
    async fn params(
        &self,
        api: &ApiServer,
        policy: &Policy,
        binding: &Binding,
    ) -> Result<Result<Vec<Arc<Value>>, String>, Status> {
        let mut kind: Option<&'static Kind> = None;
        if let Some((api_version, name)) = &policy.param_kind {
            let catalogue = api.catalogue().await?;
            kind = catalogue.served().find(|kind| kind.kind == name && kind.api_version() == *api_version);
            if kind.is_none() {
                let words = "failed to find resource referenced by paramKind";
                return Ok(Err(format!("{words}: '{api_version}, Kind={name}'")));
            }
        }
        let found = match (binding.params(kind, &self.target.namespace), kind) {
            (Err(why), _) => return Ok(Err(why)),
            (Ok(Params::Named(namespace, name)), Some(kind)) => {
                let place = Target { kind, namespace, name, subresource: None };
                match api.read(&place).await {
                    Ok(stored) => vec![api.recent().read(&stored)?],
                    Err(status) if status.code == 404 => Vec::new(),
                    Err(status) => return Err(status),
                }
            }
            (Ok(Params::Selected(namespace, selector)), Some(kind)) => {
                let prefix = match namespace.as_str() {
                    "" => registry::storage_prefix(kind),
                    namespace => registry::namespace_prefix(kind, namespace),
                };
                let mut all = api.objects(&prefix).await?;
                all.retain(|object| selector.matches(&object.meta_map("labels")));
                all
            }
            (Ok(_), _) => return Ok(Ok(vec![Arc::default()])),
        };
        Ok(if found.is_empty() { binding.without_params().map(|()| found) } else { Ok(found) })
    }
}

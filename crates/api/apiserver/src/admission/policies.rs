//! Evaluates admission policies (`registry::policies`) for a request: resolves their parameters and converts denials to
//! API errors.

use std::sync::Arc;

use apimachinery::apply::TypeInfo;
use apimachinery::meta::ObjectExt;
use apimachinery::schema::Schema;
use apimachinery::status::Status;
use registry::Kind;
use registry::admission::webhooks::ReinvocationContext;
use registry::policies::{
    Activation, AdmissionPhase, Binding, Denial, MatchAttributes, Params, Policies, Policy,
};
use serde_json::{Value, json};

use super::AdmissionChain;
use super::annotations::PolicyAnnotations;
use crate::audit;
use crate::authz::AuthorizerSnapshot;
use crate::endpoints::options::DeleteOptions;
use crate::endpoints::route::{self, Target};
use crate::objects::ownership::Author;
use crate::objects::rest::{self, UpdateScope};
use crate::user::UserInfo;

/// The API server's own user. It is exempt so that a failing policy cannot block startup.
const API_SERVER_USER: &str = "system:apiserver";

/// Policy admission state of one request; `None` if no policy is bound.
pub(crate) struct PolicyAdmission<'a>(Option<PolicyRequest<'a>>);

/// The request attributes passed to policies.
struct PolicyRequest<'a> {
    policies: Arc<Policies>,
    target: &'a Target,
    user: &'a UserInfo,
    /// `CREATE`, `UPDATE`, `DELETE`, `CONNECT`.
    operation: &'static str,
    options: Value,
    /// The namespace that the object is in; null at the cluster scope.
    namespace: Arc<Value>,
}

/// A policy and binding that match a request.
struct MatchedBinding {
    policy: Arc<Policy>,
    binding: Arc<Binding>,
    /// The policy is evaluated once per parameter object, or once with null if it takes none.
    params: Vec<Arc<Value>>,
    /// The configuration error that prevents evaluation, if any.
    config_error: Option<String>,
}

impl AdmissionChain {
    /// Prepares policy admission for a create or update.
    pub(crate) async fn policy_admission<'a>(
        &self,
        target: &'a Target,
        author: &'a Author,
        operation: &'static str,
        dry_run: bool,
    ) -> Result<PolicyAdmission<'a>, Status> {
        let Some(user) = author.user() else { return Ok(PolicyAdmission(None)) };
        let options_kind = if operation == "CREATE" { "CreateOptions" } else { "UpdateOptions" };
        let mut options = json!({"kind": options_kind, "apiVersion": "meta.k8s.io/v1"});
        if let Author::Client { manager, .. } = author {
            options["fieldManager"] = manager.as_str().into();
        }
        if dry_run {
            options["dryRun"] = json!(["All"]);
        }
        self.policy_admission_with_options(target, user, operation, options).await
    }

    /// Runs the validating policies on a deletion. Warnings are logged.
    pub(crate) async fn check_deletion_policies(
        &self,
        target: &Target,
        user: &UserInfo,
        delete_options: &DeleteOptions,
    ) -> Result<(), Status> {
        self.protect_branch_policy(user, target).await?;
        let mut options = json!({"kind": "DeleteOptions", "apiVersion": "meta.k8s.io/v1"});
        if delete_options.dry_run {
            options["dryRun"] = json!(["All"]);
        }
        if let Some(seconds) = delete_options.grace_period_seconds {
            options["gracePeriodSeconds"] = seconds.into();
        }
        let admission = self.policy_admission_with_options(target, user, "DELETE", options).await?;
        if admission.0.is_none() {
            return Ok(());
        }
        let object = self.reader.object_cache().read(&self.storage.read(target).await?)?;
        let mut warnings = Vec::new();
        admission.validate(self, &Value::Null, Some(&object), &mut warnings).await?;
        warnings.iter().for_each(|warning| tracing::warn!(name = target.name, "{warning}"));
        Ok(())
    }

    /// Prepares policy admission for a request with the given options.
    pub(super) async fn policy_admission_with_options<'a>(
        &self,
        target: &'a Target,
        user: &'a UserInfo,
        operation: &'static str,
        options: Value,
    ) -> Result<PolicyAdmission<'a>, Status> {
        let policies = self.state.policies.current(self.reader.store()).await?;
        let is_idle = policies.has_no_bindings(AdmissionPhase::Mutate)
            && policies.has_no_bindings(AdmissionPhase::Validate);
        if is_idle || user.name == API_SERVER_USER {
            return Ok(PolicyAdmission(None));
        }
        let namespace = self.namespace(&target.namespace).await?;
        Ok(PolicyAdmission(Some(PolicyRequest { policies, target, user, operation, options, namespace })))
    }
}

impl PolicyAdmission<'_> {
    /// Runs the mutating policies on the part of the object being written. The second round reinvokes policies that
    /// request it if the object has changed since they ran.
    pub(crate) async fn mutate(
        &self,
        chain: &AdmissionChain,
        part: UpdateScope,
        new: &mut Value,
        old: Option<&Value>,
        reinvocation: &mut ReinvocationContext,
    ) -> Result<(), Status> {
        match &self.0 {
            Some(request) => request.mutate(chain, part, new, old, reinvocation).await,
            None => Ok(()),
        }
    }

    /// Runs the validating policies.
    ///
    /// # Errors
    ///
    /// Returns the first denial.
    pub(crate) async fn validate(
        &self,
        chain: &AdmissionChain,
        new: &Value,
        old: Option<&Value>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        match &self.0 {
            Some(request) => request.validate(chain, new, old, warnings).await,
            None => Ok(()),
        }
    }
}

impl PolicyRequest<'_> {
    fn subject<'s>(&'s self, new: &'s Value, old: &'s Value) -> MatchAttributes<'s> {
        MatchAttributes {
            kind: self.target.kind,
            operation: self.operation,
            subresource: self.target.subresource.map(route::path_segment).unwrap_or_default(),
            name: &self.target.name,
            new,
            old,
            namespace: &self.namespace,
        }
    }

    /// Builds the `admission.k8s.io/v1.AdmissionRequest`, without the objects. Subresource bodies and connect options
    /// have their own kind.
    fn request(&self, new: &Value) -> Value {
        let Kind { group, version, kind, plural, .. } = self.target.kind;
        let string_field = |field: &str| new[field].as_str().unwrap_or_default();
        let (api_version, name) = (string_field("apiVersion"), string_field("kind"));
        let gvk = if name.is_empty() || name == *kind {
            json!({"group": group, "version": version, "kind": kind})
        } else {
            let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
            json!({"group": group, "version": version, "kind": name})
        };
        let resource = json!({"group": group, "version": version, "resource": plural});
        let mut request = json!({"kind": gvk, "resource": resource, "requestKind": gvk,
            "requestResource": resource, "name": self.target.name, "operation": self.operation,
            "dryRun": !self.options["dryRun"].is_null(), "userInfo": self.user.to_json(), "options": self.options});
        let subresource = self.target.subresource.map(route::path_segment).unwrap_or_default();
        let optional_fields = [
            ("subResource", subresource),
            ("requestSubResource", subresource),
            ("namespace", &self.target.namespace),
        ];
        for (field, value) in optional_fields.into_iter().filter(|(_, value)| !value.is_empty()) {
            request[field] = value.into();
        }
        request
    }

    async fn mutate(
        &self,
        chain: &AdmissionChain,
        part: UpdateScope,
        new: &mut Value,
        old: Option<&Value>,
        reinvocation: &mut ReinvocationContext,
    ) -> Result<(), Status> {
        let old_object = old.unwrap_or(&Value::Null);
        let bindings = self.matched_bindings(chain, AdmissionPhase::Mutate, new, old_object).await?;
        // A mutation can change which policies match, so identify bindings by address, not by index.
        let binding_id = |matched: &MatchedBinding| Arc::as_ptr(&matched.binding).addr();
        if !bindings.iter().any(|matched| reinvocation.should_invoke(binding_id(matched))) {
            return Ok(());
        }
        let (rules, request) =
            (AuthorizerSnapshot::for_user(&chain.authorizer, self.user).await?, self.request(new));
        for matched in &bindings {
            if !reinvocation.should_invoke(binding_id(matched)) {
                continue;
            }
            let handle_failure = |reason: &str| match matched.policy.ignores_failures {
                true => Ok(()),
                false => {
                    Err(self.denial_status(&Denial::new(reason.to_owned()), AdmissionPhase::Mutate, matched))
                }
            };
            matched.config_error.as_deref().map_or(Ok(()), handle_failure)?;
            let mut has_changed = false;
            for params in &matched.params {
                let namespace = &*self.namespace;
                let activation = Activation {
                    request: &request,
                    object: new,
                    old_object,
                    namespace,
                    params,
                    authorizer: &rules,
                };
                match self.apply_policy(&matched.policy, &activation) {
                    Ok(object) => {
                        has_changed |= object != *new;
                        *new = object;
                    }
                    Err(reason) => handle_failure(&reason)?,
                }
            }
            reinvocation.record_invocation(
                binding_id(matched),
                matched.policy.reinvoke_if_needed,
                has_changed,
            );
        }
        old.map_or(Ok(()), |old| rest::before_update(self.target.kind, part, new, old))
    }

    fn apply_policy(&self, policy: &Policy, activation: &Activation<'_>) -> Result<Value, String> {
        let kind = self.target.kind;
        let is_subresource = activation.object["kind"] != kind.kind;
        let custom = kind.strategy.custom().filter(|_| !is_subresource);
        let types = match &custom {
            Some(custom) => TypeInfo::Custom(custom.schema.root()),
            None => {
                let string_field = |field: &str| activation.object[field].as_str().unwrap_or_default();
                let type_id = Schema::builtin().gvk(string_field("apiVersion"), string_field("kind"));
                TypeInfo::BuiltIn(
                    type_id
                        .ok_or_else(|| format!("the fields of a {} are not known", string_field("kind")))?,
                )
            }
        };
        let mut object = policy.mutate(activation, types)?;
        if is_subresource {
            return Ok(object);
        }
        super::restore_metadata(&mut object, activation.object, self.operation == "CREATE");
        kind.strategy.set_defaults(&mut object);
        Ok(object)
    }

    async fn validate(
        &self,
        chain: &AdmissionChain,
        new: &Value,
        old: Option<&Value>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let old_object = old.unwrap_or(&Value::Null);
        let bindings = self.matched_bindings(chain, AdmissionPhase::Validate, new, old_object).await?;
        if bindings.is_empty() {
            return Ok(());
        }
        let (rules, request) =
            (AuthorizerSnapshot::for_user(&chain.authorizer, self.user).await?, self.request(new));
        let (mut rejection, mut annotations) = (None, PolicyAnnotations::default());
        for matched in &bindings {
            let mut denials = Vec::new();
            if let Some(reason) = matched.config_error.as_ref().filter(|_| !matched.policy.ignores_failures) {
                denials.push(Denial::new(reason.clone()));
            }
            for params in &matched.params {
                let namespace = &*self.namespace;
                let activation = Activation {
                    request: &request,
                    object: new,
                    old_object,
                    namespace,
                    params,
                    authorizer: &rules,
                };
                let result = matched.policy.validate(&activation);
                denials.extend(result.denials);
                annotations.add_values(&matched.policy, result.audit_annotations);
            }
            for denial in denials {
                self.apply_validation_actions(matched, &denial, &mut rejection, warnings, &mut annotations);
            }
        }
        annotations.record();
        rejection.map_or(Ok(()), Err)
    }

    /// Applies the binding's validation actions to a denial.
    fn apply_validation_actions(
        &self,
        matched: &MatchedBinding,
        denial: &Denial,
        rejection: &mut Option<Status>,
        warnings: &mut Vec<String>,
        annotations: &mut PolicyAnnotations,
    ) {
        for action in &matched.binding.actions {
            if action == "Deny" {
                rejection
                    .get_or_insert_with(|| self.denial_status(denial, AdmissionPhase::Validate, matched));
                continue;
            }
            let message = format!(
                "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {}",
                matched.policy.name, matched.binding.name, denial.message
            );
            if action == "Warn" {
                warnings.push(message);
            } else if !annotations.add_failure(&matched.policy, &matched.binding, denial) {
                tracing::warn!(name = self.target.name, user = self.user.name, "{message}");
            }
        }
    }

    /// Builds the error for a denial (upstream: `policy/validating/dispatcher.go`). If the policy itself is broken, the
    /// message explains how to bypass it.
    fn denial_status(&self, denial: &Denial, purpose: AdmissionPhase, matched: &MatchedBinding) -> Status {
        let policy_type = if purpose == AdmissionPhase::Mutate { "Mutating" } else { "Validating" };
        let (policy, binding) = (&matched.policy.name, &matched.binding.name);
        let mut message = format!(
            "{policy_type}AdmissionPolicy '{policy}' with binding '{binding}' denied request: {}",
            denial.message
        );
        if denial.is_failure {
            let kind = policy_type.to_lowercase();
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

    async fn matched_bindings(
        &self,
        chain: &AdmissionChain,
        purpose: AdmissionPhase,
        new: &Value,
        old: &Value,
    ) -> Result<Vec<MatchedBinding>, Status> {
        let mut bindings = Vec::new();
        for candidate in self.policies.matching_bindings(purpose, &self.subject(new, old)) {
            let (policy, binding) = (Arc::clone(candidate.policy), Arc::clone(candidate.binding));
            let params = match candidate.match_error {
                None => self.params(chain, &policy, &binding).await?,
                Some(reason) => Err(reason),
            };
            let (params, config_error) = match params {
                Ok(params) => (params, None),
                Err(reason) => (Vec::new(), Some(format!("failed to configure binding: {reason}"))),
            };
            bindings.push(MatchedBinding { policy, binding, params, config_error });
        }
        Ok(bindings)
    }

    /// Resolves a policy's parameter objects. The inner error explains why they are unavailable.
    async fn params(
        &self,
        chain: &AdmissionChain,
        policy: &Policy,
        binding: &Binding,
    ) -> Result<Result<Vec<Arc<Value>>, String>, Status> {
        let mut kind: Option<&'static Kind> = None;
        if let Some((api_version, name)) = &policy.param_kind {
            let catalogue = chain.reader.catalogue().await?;
            kind = catalogue.served().find(|kind| kind.kind == name && kind.api_version() == *api_version);
            if kind.is_none() {
                let message = "failed to find resource referenced by paramKind";
                return Ok(Err(format!("{message}: '{api_version}, Kind={name}'")));
            }
        }
        if kind.is_some_and(|kind| audit::is_confidential(kind.group, kind.plural, ""))
            && let Some(record) = audit::current()
        {
            record.set_confidential();
        }
        let params = match (binding.params(kind, &self.target.namespace), kind) {
            (Err(reason), _) => return Ok(Err(reason)),
            (Ok(Params::Named(namespace, name)), Some(kind)) => {
                let param_target = Target { kind, namespace, name, subresource: None };
                match chain.storage.read(&param_target).await {
                    Ok(stored) => vec![chain.reader.object_cache().read(&stored)?],
                    Err(status) if status.code == 404 => Vec::new(),
                    Err(status) => return Err(status),
                }
            }
            (Ok(Params::Selected(namespace, selector)), Some(kind)) => {
                let prefix = match namespace.as_str() {
                    "" => registry::storage_prefix(kind),
                    namespace => registry::namespace_prefix(kind, namespace),
                };
                let mut objects = chain.reader.list_objects(&prefix).await?;
                objects.retain(|object| selector.matches(&object.meta_map("labels")));
                objects
            }
            (Ok(_), _) => return Ok(Ok(vec![Arc::default()])),
        };
        Ok(if params.is_empty() { binding.check_missing_params().map(|()| params) } else { Ok(params) })
    }
}

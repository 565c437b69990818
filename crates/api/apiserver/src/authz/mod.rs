//! Authorization. `system:masters` is always allowed; otherwise the node authorizer (`registry::nodes`) and RBAC
//! (`registry::rbac`) decide. Error messages match upstream
//! (`apiserver/pkg/endpoints/handlers/responsewriters/errors.go`).

mod rules;

use std::sync::Arc;

use apimachinery::status::Status;
use plan_core::snapshots::hooks;
use registry::Subresource;
use registry::nodes::{self, Graph, NodeDecision};
use registry::rbac::{Attributes, Decision, Policy};
use serde_json::Value;
use store::Store;

use crate::audit;
use crate::endpoints::request_info::RequestInfo;
use crate::endpoints::route::{self, Target};
use crate::objects::index_cache::Cache;
use crate::objects::ownership::Author;
use crate::user::UserInfo;
pub(crate) use rules::AuthorizerSnapshot;

/// Authorizes requests against the current RBAC policy and node graph.
pub(crate) struct Authorizer {
    store: Arc<dyn Store>,
    policy: Cache<Policy>,
    graph: Cache<Graph>,
}

impl Authorizer {
    pub(crate) fn new(store: Arc<dyn Store>) -> Self {
        Self { store, policy: Cache::default(), graph: Cache::default() }
    }

    /// Returns the current RBAC policy.
    pub(crate) async fn policy(&self) -> Result<Arc<Policy>, Status> {
        self.policy.current(&*self.store).await
    }

    /// Returns the current node authorizer graph.
    async fn graph(&self) -> Result<Arc<Graph>, Status> {
        self.graph.current(&*self.store).await
    }

    /// Authorizes a request.
    ///
    /// # Errors
    ///
    /// 403, naming the user, verb, resource and scope.
    pub(crate) async fn authorize(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Result<(), Status> {
        let decision = self.decide(user, attributes).await?;
        if decision.allowed { Ok(()) } else { Err(forbidden(user, attributes, &decision.reason)) }
    }

    /// Authorizes a request as a whole, and adds the decision to its audit record.
    ///
    /// # Errors
    ///
    /// 403 if denied.
    pub(crate) async fn authorize_request(&self, user: &UserInfo, info: &RequestInfo) -> Result<(), Status> {
        let required = info.required_attributes();
        let mut decision = self.decide(user, &required).await?;
        if !decision.allowed
            && let Some(narrower) = info.fine_grained_attributes()
        {
            let narrower = self.decide(user, &narrower).await?;
            if narrower.allowed {
                decision = narrower;
            }
        }
        if let Some(record) = audit::current() {
            record.set_decision(&decision);
        }
        if decision.allowed { Ok(()) } else { Err(forbidden(user, &required, &decision.reason)) }
    }

    /// Requires the `create` permission for a PUT or PATCH that creates a missing object.
    ///
    /// # Errors
    ///
    /// 403 if denied.
    pub(crate) async fn authorize_creation(&self, author: &Author, target: &Target) -> Result<(), Status> {
        match author.user() {
            Some(user) => self.authorize(user, &create_attributes(target)).await,
            None => Ok(()),
        }
    }

    /// Requires the `create` permission to open a stream to a pod. WebSockets use GET, which would otherwise let
    /// read-only users run commands (upstream: `ensureAuthorizedForVerb`).
    ///
    /// # Errors
    ///
    /// 403 if denied.
    pub(crate) async fn authorize_stream(&self, user: &UserInfo, target: &Target) -> Result<(), Status> {
        self.authorize(user, &create_attributes(target)).await
    }

    /// Requires the `get` permission on `target`, for writes that would disclose its contents.
    ///
    /// # Errors
    ///
    /// 403 if denied.
    pub(crate) async fn authorize_get(&self, user: &UserInfo, target: &Target) -> Result<(), Status> {
        self.authorize(user, &Attributes { verb: "get", ..create_attributes(target) }).await
    }

    /// Requires the `pods/exec` permission for an update that changes a pod's snapshot commands.
    ///
    /// # Errors
    /// 403.
    pub(crate) async fn authorize_snapshot_commands(
        &self,
        user: &UserInfo,
        target: &Target,
        new: &Value,
        old: &Value,
    ) -> Result<(), Status> {
        if !target.kind.has_subresource(Subresource::Exec) {
            return Ok(());
        }
        let Some(key) = hooks::changed_annotation(new, old) else { return Ok(()) };
        let exec =
            Attributes { subresource: route::path_segment(Subresource::Exec), ..create_attributes(target) };
        if self.decide(user, &exec).await?.allowed {
            return Ok(());
        }
        let detail = format!(
            "changing metadata.annotations[{key}] needs that permission, because snapshots run commands in the pod"
        );
        Err(forbidden(user, &exec, &detail))
    }

    /// Requires the permissions of a manual rehearsal for a write that sets a BackupSchedule's rehearsal.
    ///
    /// # Errors
    /// 403.
    pub(crate) async fn authorize_rehearsal(
        &self,
        user: &UserInfo,
        target: &Target,
        new: &Value,
        old: &Value,
    ) -> Result<(), Status> {
        if (target.kind.group, target.kind.plural) != (registry::STEAD_GROUP, "backupschedules") {
            return Ok(());
        }
        let rehearsal = &new["spec"]["rehearsal"];
        if rehearsal.is_null() || *rehearsal == old["spec"]["rehearsal"] {
            return Ok(());
        }
        let namespace = rehearsal["namespace"].as_str().unwrap_or(&target.namespace);
        for subresource in ["exec", ""] {
            let create = Attributes {
                verb: "create",
                resource: "pods",
                subresource,
                namespace,
                ..Attributes::default()
            };
            if !self.decide(user, &create).await?.allowed {
                return Err(forbidden(user, &create, "spec.rehearsal needs that permission"));
            }
        }
        Ok(())
    }

    /// Requires the permission to read an AlertReceiver's Secret for a write that sets its spec.
    ///
    /// # Errors
    /// 403.
    pub(crate) async fn authorize_receiver(
        &self,
        user: &UserInfo,
        target: &Target,
        new: &Value,
        old: &Value,
    ) -> Result<(), Status> {
        let is_receiver =
            (target.kind.group, target.kind.plural) == (registry::STEAD_GROUP, "alertreceivers");
        if !is_receiver || new["spec"] == old["spec"] {
            return Ok(());
        }
        let namespace = &target.namespace;
        let name = new["spec"]["secretName"].as_str().unwrap_or_default();
        let get = Attributes { verb: "get", resource: "secrets", namespace, name, ..Attributes::default() };
        if self.decide(user, &get).await?.allowed {
            return Ok(());
        }
        Err(forbidden(user, &get, "spec.secretName needs that permission"))
    }

    /// Returns the authorization decision for a request.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be read.
    pub(crate) async fn decide(
        &self,
        user: &UserInfo,
        attributes: &Attributes<'_>,
    ) -> Result<Decision, Status> {
        if user.is_master() {
            return Ok(Decision::allow(String::new()));
        }
        let mut detail = String::new();
        if let Some(node) = nodes::node_identity(user.subject()) {
            match self.node_opinion(node, attributes).await? {
                NodeDecision::Allow => return Ok(Decision::allow(String::new())),
                NodeDecision::NoOpinion(reason) => detail = reason,
            }
        }
        let mut decision = self.policy().await?.decide(user.subject(), attributes);
        if !decision.allowed && !detail.is_empty() {
            // For a node, RBAC errors are reported only as part of the combined reason.
            decision.evaluation_error = None;
            let reasons = [detail, decision.reason];
            decision.reason =
                reasons.into_iter().filter(|reason| !reason.is_empty()).collect::<Vec<_>>().join("\n");
        }
        Ok(decision)
    }

    async fn node_opinion(&self, node: &str, attributes: &Attributes<'_>) -> Result<NodeDecision, Status> {
        if nodes::needs_graph(attributes) {
            Ok(nodes::authorize(node, &*self.graph().await?, attributes))
        } else {
            Ok(nodes::authorize(node, &Graph::default(), attributes))
        }
    }
}

/// Returns the authorization attributes for creating `target`.
fn create_attributes(target: &Target) -> Attributes<'_> {
    Attributes {
        verb: "create",
        group: target.kind.group,
        resource: target.kind.plural,
        subresource: target.subresource.map(route::path_segment).unwrap_or_default(),
        namespace: &target.namespace,
        name: &target.name,
        ..Attributes::default()
    }
}

fn forbidden(user: &UserInfo, attributes: &Attributes<'_>, reason: &str) -> Status {
    let username = &user.name;
    let verb = attributes.verb;
    let mut detail = if let Some(path) = attributes.path {
        format!("User {username:?} cannot {verb} path {path:?}")
    } else {
        let separator = if attributes.subresource.is_empty() { "" } else { "/" };
        let scope = match attributes.namespace {
            "" => "at the cluster scope".to_owned(),
            namespace => format!("in the namespace {namespace:?}"),
        };
        format!(
            "User {username:?} cannot {verb} resource \"{}{separator}{}\" in API group {:?} {scope}",
            attributes.resource, attributes.subresource, attributes.group
        )
    };
    if !reason.is_empty() {
        detail = format!("{detail}: {reason}");
    }
    let resource = match attributes.group {
        "" => attributes.resource.to_owned(),
        group => format!("{}.{group}", attributes.resource),
    };
    // Unlike admission errors, authorization errors never mention `generateName`.
    let mut status = Status { kind: None, ..Status::forbidden(&resource, attributes.name, &detail) };
    if attributes.path.is_some() {
        status.message = format!("forbidden: {detail}");
    } else if attributes.name.is_empty() {
        status.message = format!("{resource} is forbidden: {detail}");
    }
    status
}

//! Acts with the permissions of the user who created a Restore.

use http::{Method, Request};
use k8s_openapi::api::authentication::v1::UserInfo;
use plan_core::objects::namespace;
use plan_core::quota::usage::QuotaItem;
use serde_json::{Value, json};
use storage_plan::backup::{SYSTEM_NAMESPACE, USER};
use storage_plan::branch::Branch;
use storage_plan::restore::{Restore, adapt, quota};

use super::Job;
use crate::context::CONTROLLER_USER;
use crate::{Context, Error, ErrorContext, Result};

/// The creator of a Restore or a Branch.
pub(crate) struct Requester {
    client: kube::Client,
    user: UserInfo,
}

impl Requester {
    pub(super) fn new(cx: &Context, restore: &Restore) -> Self {
        let mut user = restore.spec.requester.clone().unwrap_or_default();
        // A planner creates the rehearsals of schedules, and has no permission to create pods.
        if restore.spec.rehearsal.is_some() && user.username.as_deref() == Some(USER) {
            user.username = Some(CONTROLLER_USER.to_owned());
        }
        Self { client: cx.client.clone(), user }
    }

    /// An eviction must succeed even if the creator has lost their permissions.
    pub(crate) fn of_branch(cx: &Context, branch: &Branch) -> Self {
        let controller = UserInfo { username: Some(CONTROLLER_USER.to_owned()), ..UserInfo::default() };
        let creator = branch.spec.requester.clone().unwrap_or_default();
        Self {
            client: cx.client.clone(),
            user: if branch.status.evicted_from.is_some() { controller } else { creator },
        }
    }

    fn name(&self) -> &str {
        self.user.username.as_deref().filter(|name| !name.is_empty()).unwrap_or("system:anonymous")
    }

    /// Sends a request as the user, so that RBAC, escalation checks and admission apply.
    pub(crate) async fn send(&self, method: Method, path: &str, body: &Value) -> kube::Result<Value> {
        let mut request = Request::builder().method(method).uri(path);
        request = request.header("content-type", "application/json");
        // A header that is given as text must be ASCII.
        request = request.header("impersonate-user", self.name().as_bytes());
        for group in self.user.groups.iter().flatten() {
            request = request.header("impersonate-group", group.as_bytes());
        }
        self.client
            .request(request.body(body.to_string().into_bytes()).map_err(kube::Error::HttpError)?)
            .await
    }

    /// Returns whether the user has a permission. `resource` has the form `PLURAL[.GROUP][/SUBRESOURCE]`.
    pub(crate) async fn may(&self, verb: &str, resource: &str, namespace: &str) -> Result<bool> {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
        let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": {
            "user": self.name(), "groups": self.user.groups, "resourceAttributes": {
                "verb": verb, "group": group, "resource": resource, "subresource": subresource, "namespace": namespace}}});
        let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
        Ok(informers::send_json(&self.client, Method::POST, path, &review).await?["status"]["allowed"]
            == true)
    }

    /// Fails unless the user has a permission.
    pub(super) async fn require(&self, verb: &str, resource: &str, namespace: &str) -> Result<()> {
        if self.may(verb, resource, namespace).await? {
            return Ok(());
        }
        Err(Error::Rejected(format!(
            "user {:?} cannot {verb} {resource} in namespace {namespace}, which this restore requires",
            self.name()
        )))
    }
}

impl Job {
    /// Checks that the user could read the source's volumes and overwrite the target's by other means.
    pub(super) async fn authorize(&self) -> Result<()> {
        let source = self.restore.source_namespace();
        self.requester.require("create", "pods", source).await?;
        if self.restore.is_disposable() {
            return self.requester.require("create", "pods/exec", source).await;
        }
        for (verb, resource) in [("create", "pods"), ("delete", "pods"), ("update", "persistentvolumeclaims")]
        {
            self.requester.require(verb, resource, &self.namespace).await?;
        }
        Ok(())
    }

    /// Returns whether the user may restore every namespace. A schedule has only the rights of its namespace, and
    /// so has a branch, which other users can change.
    pub(super) async fn is_admin(&self) -> Result<bool> {
        if self.restore.spec.branch.is_some() {
            return Ok(false);
        }
        if self.requester.name() == CONTROLLER_USER {
            return Ok(namespace(&self.restore.metadata) == SYSTEM_NAMESPACE);
        }
        self.requester.may("create", "restores.stead.dev", SYSTEM_NAMESPACE).await
    }

    /// Checks that the original's namespace admits a rehearsal's pods and PVCs. Admission rules that select it by name
    /// do not apply to the temporary namespace.
    pub(super) async fn admit_rehearsal(&self, objects: &[Value]) -> Result<()> {
        let source = self.restore.source_namespace();
        let has_quota = self.cx.informers.world().resource_quotas.in_namespace(source).next().is_some();
        if self.restore.spec.rehearsal.is_none() || (!has_quota && self.is_admin().await?) {
            return Ok(());
        }
        let path = format!("/api/v1/namespaces/{source}/pods?dryRun=All");
        let mut added = Vec::new();
        for object in objects {
            if adapt::kind(object) == adapt::CLAIM {
                added.push((QuotaItem::read("persistentvolumeclaims", object.clone())?, 1));
            }
            let Some(pod) = adapt::pod_of(object) else { continue };
            let admitted = self
                .requester
                .send(Method::POST, &path, &pod)
                .await
                .context(format!("namespace {source} does not admit the pods of {}", adapt::id(object)))?;
            added
                .push((QuotaItem::read("pods", admitted)?, object["spec"]["replicas"].as_u64().unwrap_or(1)));
        }
        Ok(quota::check(&self.cx.informers.world(), source, &added, self.cx.now())?)
    }

    /// Writes to the target namespace. That of a rehearsal or a branch belongs to the controller.
    pub(super) async fn send(&self, method: Method, path: &str, body: &Value) -> kube::Result<Value> {
        if self.restore.is_disposable() {
            return informers::send_json(&self.cx.client, method, path, body).await;
        }
        self.requester.send(method, path, body).await
    }
}

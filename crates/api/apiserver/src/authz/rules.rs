//! Synchronous authorization checks for the CEL expressions of admission policies.

use std::sync::Arc;

use apimachinery::status::Status;
use cel::{Authorizer, AuthzCheck, Decision};
use registry::nodes::{self, Graph, NodeDecision};
use registry::rbac::{Attributes, Policy};

use crate::user::UserInfo;

/// A snapshot of the authorization rules, with the requesting user.
pub(crate) struct AuthorizerSnapshot<'a> {
    user: &'a UserInfo,
    policy: Arc<Policy>,
    graph: Arc<Graph>,
}

impl<'a> AuthorizerSnapshot<'a> {
    pub(crate) async fn for_user(authorizer: &super::Authorizer, user: &'a UserInfo) -> Result<Self, Status> {
        let graph = match nodes::node_identity(user.subject()) {
            Some(_) => authorizer.graph().await?,
            None => Arc::default(),
        };
        Ok(Self { user, policy: authorizer.policy().await?, graph })
    }

    fn allows(&self, user: &UserInfo, attributes: &Attributes<'_>) -> (bool, String) {
        let node_opinion =
            nodes::node_identity(user.subject()).map(|node| nodes::authorize(node, &self.graph, attributes));
        if user.is_master() || matches!(node_opinion, Some(NodeDecision::Allow)) {
            return (true, String::new());
        }
        let decision = self.policy.decide(user.subject(), attributes);
        (decision.allowed, decision.reason)
    }
}

impl Authorizer for AuthorizerSnapshot<'_> {
    fn authorize(&self, request: &AuthzCheck<'_>) -> Decision {
        let account = request
            .service_account
            .as_ref()
            .map(|(namespace, name)| UserInfo::service_account(namespace, name));
        let attributes = Attributes {
            verb: &request.verb,
            group: &request.group,
            resource: &request.resource,
            subresource: &request.subresource,
            namespace: &request.namespace,
            name: &request.name,
            path: (!request.path.is_empty()).then_some(request.path.as_str()),
            ..Attributes::default()
        };
        let (allowed, reason) = self.allows(account.as_ref().unwrap_or(self.user), &attributes);
        Decision { allowed, reason }
    }
}

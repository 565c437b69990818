//! What a user may do, for those who ask in the midst of something else and cannot wait: expressions of policies.

use std::sync::Arc;

use apimachinery::cel::{Authorizer, AuthzCheck, Decision};
use apimachinery::status::Status;
use registry::nodes::{self, Graph, Opinion};
use registry::rbac::{Attributes, Policy};

use crate::api::ApiServer;
use crate::user::UserInfo;

/// The rules as of now, and who asks.
pub(crate) struct Rules<'a> {
    user: &'a UserInfo,
    policy: Arc<Policy>,
    graph: Arc<Graph>,
}

impl<'a> Rules<'a> {
    pub(crate) async fn of(api: &ApiServer, user: &'a UserInfo) -> Result<Self, Status> {
        let graph = match nodes::identify(user.subject()) {
            Some(_) => api.graph().await?,
            None => Arc::default(),
        };
        Ok(Self { user, policy: api.policy().await?, graph })
    }

    fn allows(&self, user: &UserInfo, asked: &Attributes<'_>) -> (bool, String) {
        let by_node = nodes::identify(user.subject()).map(|node| nodes::authorize(node, &self.graph, asked));
        if user.is_master() || matches!(by_node, Some(Opinion::Allow)) {
            return (true, String::new());
        }
        let decision = self.policy.decide(user.subject(), asked);
        (decision.allowed, decision.reason)
    }
}

impl Authorizer for Rules<'_> {
    fn authorize(&self, question: &AuthzCheck<'_>) -> Decision {
        let account = question
            .service_account
            .as_ref()
            .map(|(namespace, name)| UserInfo::service_account(namespace, name));
        let asked = Attributes {
            verb: &question.verb,
            group: &question.group,
            resource: &question.resource,
            subresource: &question.subresource,
            namespace: &question.namespace,
            name: &question.name,
            path: (!question.path.is_empty()).then_some(question.path.as_str()),
            ..Attributes::default()
        };
        let (allowed, reason) = self.allows(account.as_ref().unwrap_or(self.user), &asked);
        Decision { allowed, reason }
    }
}

//! `audit.k8s.io/v1` Policy: the first rule that matches a request sets its level (upstream: `audit/policy`).

mod parse;

use registry::rbac::Attributes;
use serde::{Deserialize, Serialize};

use crate::user::UserInfo;

/// How much of a request is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Level {
    None,
    Metadata,
    Request,
    RequestResponse,
}

/// The point in a request at which an event is generated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    RequestReceived,
    ResponseStarted,
    ResponseComplete,
    Panic,
}

/// The content of `--audit-policy-file`.
#[derive(Debug)]
pub struct Policy {
    /// The rules, with the policy's `omitStages` and `omitManagedFields` merged in.
    rules: Vec<Rule>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase", expecting = "a rule")]
struct Rule {
    level: Option<Level>,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<GroupResources>,
    namespaces: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
    omit_stages: Vec<Stage>,
    omit_managed_fields: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase", expecting = "a map with group and resources")]
struct GroupResources {
    group: String,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

/// A policy's decision for one request.
pub(super) struct RequestConfig {
    pub(super) level: Level,
    pub(super) omit_stages: Vec<Stage>,
    pub(super) omit_managed_fields: bool,
}

impl Policy {
    /// Returns how to audit a request, or `None` if it is not audited.
    pub(super) fn evaluate(
        &self,
        user: Option<&UserInfo>,
        request: &Attributes<'_>,
    ) -> Option<RequestConfig> {
        let rule = self.rules.iter().find(|rule| rule.matches_user(user) && rule.matches_request(request))?;
        Some(RequestConfig {
            level: rule.level.filter(|level| *level != Level::None)?,
            omit_stages: rule.omit_stages.clone(),
            omit_managed_fields: rule.omit_managed_fields == Some(true),
        })
    }
}

/// An empty list in a rule matches everything.
fn empty_or_any<T>(list: &[T], matches: impl Fn(&T) -> bool) -> bool {
    list.is_empty() || list.iter().any(matches)
}

impl Rule {
    fn matches_user(&self, user: Option<&UserInfo>) -> bool {
        empty_or_any(&self.users, |name| user.is_some_and(|user| user.name == *name))
            && empty_or_any(&self.user_groups, |group| user.is_some_and(|user| user.groups.contains(group)))
    }

    fn matches_request(&self, request: &Attributes<'_>) -> bool {
        if !empty_or_any(&self.verbs, |verb| verb == request.verb) {
            return false;
        }
        let Some(path) = request.path else {
            return self.non_resource_urls.is_empty()
                && empty_or_any(&self.namespaces, |namespace| namespace == request.namespace)
                && empty_or_any(&self.resources, |resources| resources.matches(request));
        };
        let matches =
            |url: &String| url.strip_suffix('*').map_or(url == path, |prefix| path.starts_with(prefix));
        !self.is_for_resources() && empty_or_any(&self.non_resource_urls, matches)
    }

    fn is_for_resources(&self) -> bool {
        !self.namespaces.is_empty() || !self.resources.is_empty()
    }
}

impl GroupResources {
    fn matches(&self, request: &Attributes<'_>) -> bool {
        let Attributes { resource, subresource, .. } = *request;
        let matches = |pattern: &String| match pattern.split_once('/') {
            None => pattern == "*" || (pattern == resource && subresource.is_empty()),
            // As in upstream, `pods/*` includes pods themselves.
            Some((parent, "*")) => parent == resource,
            Some((parent, child)) => {
                !child.is_empty() && child == subresource && ["*", resource].contains(&parent)
            }
        };
        (self.group == request.group || self.group == "*")
            && empty_or_any(&self.resources, matches)
            && empty_or_any(&self.resource_names, |name| name == request.name)
    }
}

#[cfg(test)]
mod tests;

//! The policies that apply without `--audit-policy-file`.

use std::sync::LazyLock;

use super::{Policy, Received};
use crate::endpoints::origin::Origin;
use crate::settings::SettingsFile;

/// The `extra` key of a token that is bound to a pod.
const POD_NAME: &str = "authentication.kubernetes.io/pod-name";

static PEOPLE: LazyLock<Policy> =
    LazyLock::new(|| Policy::parse(include_str!("policy/people.yaml")).expect("a valid policy"));
static PODS: LazyLock<Policy> =
    LazyLock::new(|| Policy::parse(include_str!("policy/pods.yaml")).expect("a valid policy"));

/// Returns the policy for a request's client, or `None` for this process. Rules cannot tell pods from people, because
/// the users of `stead user` are service accounts too.
pub(super) fn policy_for(request: &Received<'_>) -> Option<&'static Policy> {
    let Origin::Connection(_) = request.origin else { return None };
    let is_pod = request.user.is_some_and(|user| user.extra.contains_key(POD_NAME));
    // A dashboard or proxy that impersonates acts for a person.
    Some(if is_pod && !request.parts.headers.contains_key("impersonate-user") { &PODS } else { &PEOPLE })
}

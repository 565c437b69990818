//! An index of existing nodes and their UIDs.

use std::collections::HashMap;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use registry::rbac::NODE_PREFIX;
use serde_json::Value;
use store::{Revision, Store};

use crate::objects::index_cache::{Cache, Index};
use crate::user::UserInfo;

/// The cause in the `Status` for the certificate of a node that no longer exists.
pub const NODE_REMOVED: &str = "NodeRemoved";

/// The uid of each Node, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Members(HashMap<String, String>);

impl Members {
    pub(crate) fn apply(&mut self, name: &str, node: Option<&Value>) {
        match node {
            Some(node) => self.0.insert(name.to_owned(), node.uid().to_owned()),
            None => self.0.remove(name),
        };
    }

    /// Returns whether the user's UID matches the current Node of that name. Certificates without a UID were not issued
    /// by joining and are always accepted.
    fn is_member(&self, user: &UserInfo) -> bool {
        let Some(name) = user.name.strip_prefix(NODE_PREFIX) else { return true };
        user.uid.is_empty() || self.0.get(name) == Some(&user.uid)
    }
}

impl Index for Members {
    fn prefixes() -> Vec<String> {
        vec!["/core/nodes/".to_owned()]
    }

    fn apply(&mut self, _plural: &str, _namespace: &str, name: &str, object: Option<(&Value, Revision)>) {
        Self::apply(self, name, object.map(|(object, _)| object));
    }
}

/// Rejects the certificate of a deleted node.
///
/// # Errors
///
/// 401 if the Node no longer exists or was recreated.
pub(crate) async fn check(
    members: &Cache<Members>,
    store: &dyn Store,
    user: &UserInfo,
) -> Result<(), Status> {
    // Most users are not nodes, so skip the index for them.
    if user.uid.is_empty()
        || !user.name.starts_with(NODE_PREFIX)
        || members.current(store).await?.is_member(user)
    {
        return Ok(());
    }
    Err(Status {
        details: serde_json::json!({"causes": [{"reason": NODE_REMOVED}]}),
        ..Status::unauthorized()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn certificate_is_valid_only_for_its_node_uid() {
        let user = |name: &str, uid: &str| UserInfo {
            uid: uid.to_owned(),
            ..UserInfo::new(name, &["system:nodes"])
        };
        let mut members = Members::default();
        members.apply("b", Some(&json!({"metadata": {"name": "b", "uid": "1"}})));
        assert!(members.is_member(&user("system:node:b", "1")));
        assert!(!members.is_member(&user("system:node:b", "2")));
        assert!(!members.is_member(&user("system:node:c", "1")));
        assert!(members.is_member(&user("system:node:c", "")) && members.is_member(&user("ada", "1")));
        members.apply("b", None);
        assert!(!members.is_member(&user("system:node:b", "1")));
    }
}

//! Keeps the users of a branch from lifting its isolation, and other namespaces from passing for a branch.

use apimachinery::annotations::POD_PRIORITY;
use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use registry::rbac::Attributes;
use serde_json::Value;
use stead_api::branch::{IMAGE_SCOPE, LABEL, OWNER};
use stead_api::restore::{CONTROLLER_USER, EXCLUSIVE_POLICY};

use super::AdmissionChain;
use crate::endpoints::route::Target;
use crate::user::UserInfo;

const POLICY: (&str, &str) = ("networking.k8s.io", "networkpolicies");
/// The labels of a branch's namespace that confine its pods.
const CONFINING_LABELS: [&str; 2] = ["pod-security.kubernetes.io/enforce", POD_PRIORITY];

impl AdmissionChain {
    /// Checks a write that may concern a branch. `old` is null for a new object, and `new` for a deletion.
    pub(crate) async fn protect_branch(
        &self,
        user: &UserInfo,
        target: &Target,
        new: &Value,
        old: &Value,
    ) -> Result<(), Status> {
        let forbidden = |reason: &str| Status::forbidden(&target.kind.resource(), &target.name, reason);
        let namespace = match (target.kind.group, target.kind.plural) {
            ("", "namespaces") => {
                // The volumes of such a namespace have no backups, and skip the trash.
                if identity(new) != identity(old) && !(old.is_null() && user.name == CONTROLLER_USER) {
                    return Err(forbidden(&format!(
                        "only stead sets the label {LABEL} and the annotations {OWNER} and {IMAGE_SCOPE}: keep them \
                         in a branch, and omit them elsewhere"
                    )));
                }
                if old.is_null() || CONFINING_LABELS.iter().all(|key| new.label(key) == old.label(key)) {
                    return Ok(());
                }
                self.namespace(&target.name).await?
            }
            POLICY if [new, old].iter().any(|policy| policy.annotation(EXCLUSIVE_POLICY).is_some()) => {
                self.namespace(&target.namespace).await?
            }
            (registry::STEAD_GROUP, "backups" | "backupschedules" | "snapshotschedules") if old.is_null() => {
                if self.namespace(&target.namespace).await?.label(LABEL).is_none() {
                    return Ok(());
                }
                return Err(forbidden(&format!(
                    "namespace {} is a branch, which gets no backups or schedules: keep what you need in a dump",
                    target.namespace
                )));
            }
            _ => return Ok(()),
        };
        let Some((source, name)) = namespace.annotation(OWNER).and_then(|owner| owner.split_once('/')) else {
            return Ok(());
        };
        let change = Attributes {
            verb: if new.is_null() { "delete" } else { "update" },
            group: registry::STEAD_GROUP,
            resource: "branches",
            namespace: source,
            name,
            ..Attributes::default()
        };
        self.authorizer.authorize(user, &change).await.map_err(|_| {
            forbidden(&format!(
                "this changes the isolation of branch {name}: ask a user who may change branches in namespace {source}"
            ))
        })
    }

    /// Checks the deletion of a NetworkPolicy.
    pub(crate) async fn protect_branch_policy(&self, user: &UserInfo, target: &Target) -> Result<(), Status> {
        if (target.kind.group, target.kind.plural) != POLICY {
            return Ok(());
        }
        let stored = self.reader.find(&registry::key(target.kind, &target.namespace, &target.name)).await?;
        self.protect_branch(user, target, &Value::Null, &stored.unwrap_or_default()).await
    }
}

fn identity(namespace: &Value) -> [Option<&str>; 3] {
    [namespace.label(LABEL), namespace.annotation(OWNER), namespace.annotation(IMAGE_SCOPE)]
}

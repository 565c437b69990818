//! Who acts on which kind: the one place that says so. The API's warnings, `why`, `describe` and the tests of the docs
//! ask here.
//!
//! Controllers say it of themselves ([`Planner::acts_on`](crate::Planner::acts_on)); what the node and the API server
//! do stands below.

use crate::PLANNERS;
use crate::world::KindName;

/// What the node's agent runs, or hands to what runs.
const NODE_KINDS: &[KindName] = &[
    ("v1", "ConfigMap"),
    ("v1", "Pod"),
    ("v1", "Secret"),
    ("v1", "Service"),
    ("v1", "PersistentVolume"),
    ("networking.k8s.io/v1", "NetworkPolicy"),
    ("node.k8s.io/v1", "RuntimeClass"),
    ("snapshot.storage.k8s.io/v1", "VolumeSnapshotContent"),
];

/// By what the API server decides about requests or completes other objects, and what it keeps for people.
const API_SERVER_KINDS: &[KindName] = &[
    ("v1", "Event"),
    ("v1", "LimitRange"),
    ("v1", "ServiceAccount"),
    ("admissionregistration.k8s.io/v1", "MutatingAdmissionPolicy"),
    ("admissionregistration.k8s.io/v1", "MutatingAdmissionPolicyBinding"),
    ("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy"),
    ("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicyBinding"),
    ("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration"),
    ("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration"),
    ("apiregistration.k8s.io/v1", "APIService"),
    ("certificates.k8s.io/v1", "CertificateSigningRequest"),
    ("rbac.authorization.k8s.io/v1", "ClusterRole"),
    ("rbac.authorization.k8s.io/v1", "ClusterRoleBinding"),
    ("rbac.authorization.k8s.io/v1", "Role"),
    ("rbac.authorization.k8s.io/v1", "RoleBinding"),
    ("scheduling.k8s.io/v1", "PriorityClass"),
];

/// Whether anybody acts on objects of this kind (`apps/v1`, `StatefulSet`); nobody does on those that are only stored.
pub fn is_acted_on(api_version: &str, kind: &str) -> bool {
    let mut acting = PLANNERS.iter().map(|planner| planner.acts_on()).chain([NODE_KINDS, API_SERVER_KINDS]);
    acting.any(|kinds| kinds.contains(&(api_version, kind)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::World;

    #[test]
    fn world_kinds_match_reconciled_kinds() {
        for planner in PLANNERS {
            for kind in planner.acts_on() {
                assert!(World::KINDS.contains(kind), "{} acts on {kind:?}", planner.name());
            }
        }
        for kind in World::KINDS {
            assert!(is_acted_on(kind.0, kind.1), "nobody acts on {kind:?}");
        }
    }

    #[test]
    fn kind_lookup_includes_api_version() {
        assert!(is_acted_on("apps/v1", "StatefulSet"));
        assert!(!is_acted_on("apps/v1beta1", "StatefulSet"));
        assert!(!is_acted_on("networking.k8s.io/v1", "Ingress"));
    }
}

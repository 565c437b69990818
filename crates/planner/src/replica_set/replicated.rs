//! What keeps so many pods of one template: a ReplicaSet, and its elder, the ReplicationController. One logic serves
//! both, as upstream has it (`pkg/controller/replication/conversion.go`).

use apimachinery::labels::Selector;
use codec::Codec;
use k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetStatus};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{Metadata, Resource};

use crate::objects::selector;
use crate::world::{HasMetadata, Table, World};

/// See the module.
pub(crate) trait Replicated:
    Resource + Metadata<Ty = ObjectMeta> + HasMetadata + Codec + Sized
{
    /// All of the kind.
    fn table(world: &World) -> &Table<Self>;

    /// How many pods are wanted, as the spec says it.
    fn spec_replicas(&self) -> Option<i32>;

    /// How long a pod must be Ready to count as available.
    fn min_ready_seconds(&self) -> i32;

    /// The pods that belong to it.
    fn pod_selector(&self) -> Selector;

    /// What pods are made from.
    fn template(&self) -> Option<&PodTemplateSpec>;

    /// The status, with those fields of a ReplicaSet's that the kind has.
    fn status(&self) -> Option<ReplicaSetStatus>;

    /// The same object without its spec, and with what the kind has of this status.
    fn with_status(&self, status: ReplicaSetStatus) -> Self;
}

impl Replicated for ReplicaSet {
    fn table(world: &World) -> &Table<Self> {
        &world.replica_sets
    }

    fn spec_replicas(&self) -> Option<i32> {
        self.spec.as_ref()?.replicas
    }

    fn min_ready_seconds(&self) -> i32 {
        self.spec.as_ref().and_then(|spec| spec.min_ready_seconds).unwrap_or(0)
    }

    fn pod_selector(&self) -> Selector {
        selector(self.spec.as_ref().map(|spec| &spec.selector))
    }

    fn template(&self) -> Option<&PodTemplateSpec> {
        self.spec.as_ref()?.template.as_ref()
    }

    fn status(&self) -> Option<ReplicaSetStatus> {
        self.status.clone()
    }

    fn with_status(&self, status: ReplicaSetStatus) -> Self {
        Self { metadata: self.metadata.clone(), spec: None, status: Some(status) }
    }
}

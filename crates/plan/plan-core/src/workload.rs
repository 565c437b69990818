//! A common view of StatefulSets and Deployments: their PVCs, pods and revisions.

use apimachinery::annotations::RESTARTED_AT;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Container, PersistentVolumeClaim, Pod, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;
pub use stead_api::workload::WorkloadRef;

use crate::identity::{Key, ObjectRef, object_ref};
use crate::objects::{annotation, controller_of, name, namespace, uid};
use crate::pods::is_terminal;
use crate::stateful_sets::identity::{parent_and_ordinal, pod_revision, revision_label};
use crate::stateful_sets::ordinals::replicas;
use crate::stateful_sets::{claim_templates, ordinal_of_claim};
use crate::template::{FIRST_REVISION, hash, normalize_template, revision_template, shared_claims};
use crate::world::{World, to_value};

/// A workload with a pod template. A [custom resource](WorkloadRef::Custom) has only a [group](crate::group).
#[derive(Clone, Copy, Debug)]
pub enum Workload<'w> {
    /// A StatefulSet.
    StatefulSet(&'w StatefulSet),
    /// A Deployment.
    Deployment(&'w Deployment),
}

/// One pod template in a workload's history.
#[derive(Clone, Debug)]
pub struct Revision<'w> {
    /// The number in `rollout history`.
    pub number: i64,
    /// The metadata of the ControllerRevision or ReplicaSet.
    pub metadata: &'w ObjectMeta,
    /// The template as the user wrote it.
    pub template: PodTemplateSpec,
    /// Whether the controller has begun to roll it out. This may be false for all but the latest such revision.
    is_started: bool,
}

impl<'w> Workload<'w> {
    /// Looks up a StatefulSet or a Deployment.
    pub fn find(world: &'w World, namespace: &str, workload: WorkloadRef<'_>) -> Option<Self> {
        Some(match workload {
            WorkloadRef::StatefulSet(name) => Self::StatefulSet(world.stateful_sets.get(namespace, name)?),
            WorkloadRef::Deployment(name) => Self::Deployment(world.deployments.get(namespace, name)?),
            WorkloadRef::Custom(_) => return None,
        })
    }

    /// Returns the workloads of all namespaces.
    pub fn all(world: &'w World) -> impl Iterator<Item = Self> {
        let sets = world.stateful_sets.iter().map(|set| Self::StatefulSet(set));
        sets.chain(world.deployments.iter().map(|deployment| Self::Deployment(deployment)))
    }

    /// Returns the workloads of one namespace.
    pub fn in_namespace(world: &'w World, namespace: &'w str) -> impl Iterator<Item = Self> {
        let sets = world.stateful_sets.in_namespace(namespace).map(|set| Self::StatefulSet(set));
        sets.chain(world.deployments.in_namespace(namespace).map(|deployment| Self::Deployment(deployment)))
    }

    /// Returns the workloads that [have](Self::has_claim) a PVC, in the order of [`Self::in_namespace`].
    pub fn of_claim(world: &'w World, namespace: &str, claim: &str) -> impl Iterator<Item = Self> + use<'w> {
        let mut sets = sets_with_template_for(world, namespace, claim);
        sets.extend(world.stateful_sets.sharing(namespace, claim));
        sets.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
        sets.dedup_by(|a, b| a.metadata.name == b.metadata.name);
        let deployments = world.deployments.sharing(namespace, claim).map(Self::Deployment);
        sets.into_iter().map(Self::StatefulSet).chain(deployments)
    }

    /// Returns the metadata.
    pub fn metadata(self) -> &'w ObjectMeta {
        match self {
            Self::StatefulSet(set) => &set.metadata,
            Self::Deployment(deployment) => &deployment.metadata,
        }
    }

    /// Returns the namespace.
    pub fn namespace(self) -> &'w str {
        namespace(self.metadata())
    }

    /// Returns the kind and name.
    pub fn reference(self) -> WorkloadRef<'w> {
        match self {
            Self::StatefulSet(set) => WorkloadRef::StatefulSet(name(&set.metadata)),
            Self::Deployment(deployment) => WorkloadRef::Deployment(name(&deployment.metadata)),
        }
    }

    /// Returns the target for actions and events.
    pub fn object_ref(self) -> ObjectRef {
        match self {
            Self::StatefulSet(set) => object_ref(set),
            Self::Deployment(deployment) => object_ref(deployment),
        }
    }

    /// Returns the object as JSON.
    pub fn to_value(self) -> Value {
        match self {
            Self::StatefulSet(set) => to_value(set),
            Self::Deployment(deployment) => to_value(deployment),
        }
    }

    /// Returns the desired pod template.
    pub fn template(self) -> Option<&'w PodTemplateSpec> {
        Some(match self {
            Self::StatefulSet(set) => &set.spec.as_ref()?.template,
            Self::Deployment(deployment) => &deployment.spec.as_ref()?.template,
        })
    }

    /// Returns the desired pod spec.
    pub fn pod_spec(self) -> Option<&'w PodSpec> {
        self.template()?.spec.as_ref()
    }

    /// Returns the images that a restart of a pod may update.
    pub fn mutable_images(self) -> Vec<&'w str> {
        let containers = self
            .pod_spec()
            .into_iter()
            .flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        let mut images: Vec<_> = containers
            .filter(|container| has_mutable_tag(container))
            .filter_map(|container| container.image.as_deref())
            .collect();
        images.dedup();
        images
    }

    /// Returns the desired number of pods.
    pub fn replicas(self) -> i64 {
        match self {
            Self::StatefulSet(set) => replicas(set),
            Self::Deployment(deployment) => {
                deployment.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1).into()
            }
        }
    }

    /// Returns whether the desired number of pods is Ready.
    pub fn is_ready(self) -> bool {
        let ready = match self {
            Self::StatefulSet(set) => set.status.as_ref().and_then(|status| status.ready_replicas),
            Self::Deployment(deployment) => {
                deployment.status.as_ref().and_then(|status| status.ready_replicas)
            }
        };
        i64::from(ready.unwrap_or(0)) >= self.replicas()
    }

    /// Returns whether the controller has acted on the current spec.
    pub fn is_observed(self) -> bool {
        self.observed_generation() >= self.metadata().generation
    }

    /// Returns `status.observedGeneration`.
    pub fn observed_generation(self) -> Option<i64> {
        match self {
            Self::StatefulSet(set) => set.status.as_ref()?.observed_generation,
            Self::Deployment(deployment) => deployment.status.as_ref()?.observed_generation,
        }
    }

    /// Returns the names of the PVCs that all pods share.
    pub fn shared_claims(self) -> impl Iterator<Item = &'w str> {
        shared_claims(self.template())
    }

    /// Returns the existing PVCs, including those of replicas that were scaled down.
    pub fn claims(self, world: &'w World) -> impl Iterator<Item = &'w PersistentVolumeClaim> {
        let mut claims: Vec<_> =
            self.shared_claims().filter_map(|claim| world.claims.get(self.namespace(), claim)).collect();
        if let Self::StatefulSet(set) = self {
            for template in claim_templates(set) {
                let prefix = format!("{}-{}-", name(&template.metadata), name(&set.metadata));
                let similar = world.claims.with_prefix(Key::new(self.namespace(), &prefix));
                claims.extend(similar.filter(|claim| ordinal_of_claim(set, name(&claim.metadata)).is_some()));
            }
        }
        claims.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
        claims.dedup_by(|a, b| a.metadata.name == b.metadata.name);
        claims.into_iter().map(|claim| &**claim)
    }

    /// Returns whether a PVC with this name would be one of [`Self::claims`].
    pub fn has_claim(self, claim: &str) -> bool {
        matches!(self, Self::StatefulSet(set) if ordinal_of_claim(set, claim).is_some())
            || self.shared_claims().any(|shared| shared == claim)
    }

    /// Returns the pods that have not terminated.
    pub fn pods(self, world: &'w World) -> Vec<&'w Pod> {
        let replica_sets = world.replica_sets.owned_by(self.metadata()).map(|set| &set.metadata);
        let pods = replica_sets.chain([self.metadata()]).flat_map(|owner| world.pods.owned_by(owner));
        pods.map(|pod| &**pod).filter(|pod| !is_terminal(pod)).collect()
    }

    /// Returns the history, oldest first.
    pub fn revisions(self, world: &'w World) -> Vec<Revision<'w>> {
        let mut revisions: Vec<_> = match self {
            Self::StatefulSet(set) => {
                let update = set.status.as_ref().and_then(|status| status.update_revision.as_deref());
                let owned = world.controller_revisions.owned_by(&set.metadata).map(|revision| Revision {
                    number: revision.revision,
                    metadata: &revision.metadata,
                    template: revision_template(revision),
                    is_started: update == Some(name(&revision.metadata)),
                });
                owned.collect()
            }
            Self::Deployment(deployment) => {
                let recorded = annotation(&deployment.metadata, REVISION);
                let owned = world.replica_sets.owned_by(&deployment.metadata).filter_map(|set| {
                    let spec = set.spec.as_ref()?;
                    let number = annotation(&set.metadata, REVISION)?;
                    let mut template = spec.template.clone()?;
                    template.metadata.as_mut()?.labels.as_mut()?.remove(POD_TEMPLATE_HASH);
                    // A replacement of the Deployment removes its annotation.
                    let is_started = recorded == Some(number) || spec.replicas != Some(0);
                    Some(Revision {
                        number: number.parse().ok()?,
                        metadata: &set.metadata,
                        template,
                        is_started,
                    })
                });
                owned.collect()
            }
        };
        revisions.sort_by_key(|revision| revision.number);
        revisions
    }

    /// Returns the latest revision whose pods may have started. It lags behind the spec while an update is held.
    pub fn active_revision(self, world: &'w World) -> Option<Revision<'w>> {
        self.revisions(world).into_iter().rfind(|revision| revision.is_started)
    }
}

impl Revision<'_> {
    /// Returns the number that the revision had before any rollback reused it.
    pub fn first_number(&self) -> i64 {
        let earlier =
            annotation(self.metadata, FIRST_REVISION).or(annotation(self.metadata, REVISION_HISTORY));
        earlier.and_then(|numbers| numbers.split(',').next()?.parse().ok()).unwrap_or(self.number)
    }

    /// Returns whether the revision has this template.
    pub fn has_template(&self, template: &PodTemplateSpec) -> bool {
        normalize_template(self.template.clone()) == normalize_template(template.clone())
    }

    /// Returns whether the revision differs from `template` by at most a `rollout restart`.
    pub fn is_same_version(&self, template: &PodTemplateSpec) -> bool {
        without_restart(&self.template) == without_restart(template)
    }

    /// Returns a hash of the template, which a `rollout restart` does not change.
    pub fn version_hash(&self) -> String {
        hash(without_restart(&self.template).to_string().as_bytes())
    }

    /// Returns the names of the PVCs that all of its pods share.
    pub fn shared_claims(&self) -> impl Iterator<Item = &str> {
        shared_claims(Some(&self.template))
    }

    /// Returns whether a pod of the workload was created from this revision.
    pub fn has_created(&self, pod: &Pod) -> bool {
        controller_of(&pod.metadata).is_some_and(|owner| owner.uid == uid(self.metadata))
            || pod_revision(pod) == revision_label(name(self.metadata))
    }
}

fn without_restart(template: &PodTemplateSpec) -> Value {
    let mut template = template.clone();
    template.metadata.get_or_insert_default().annotations.get_or_insert_default().remove(RESTARTED_AT);
    normalize_template(template)
}

/// Returns whether a container that starts again may get another image under the same name.
fn has_mutable_tag(container: &Container) -> bool {
    let image = container.image.as_deref().unwrap_or_default();
    let last = image.rsplit('/').next().unwrap_or_default();
    let is_latest = !last.contains(':') || last.ends_with(":latest");
    !image.contains('@') && (is_latest || container.image_pull_policy.as_deref() == Some("Always"))
}

/// The label that distinguishes pods of different templates.
pub const POD_TEMPLATE_HASH: &str = "pod-template-hash";
/// The annotation with a ReplicaSet's revision number or, on a Deployment, its latest revision.
pub const REVISION: &str = "deployment.kubernetes.io/revision";
/// The annotation with the revision numbers that a ReplicaSet had before rollbacks to it.
pub const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";

/// Returns the StatefulSets whose PVC naming pattern matches `claim`.
pub fn stateful_sets_for_claim(world: &World, ns: &str, claim: &str) -> Vec<Key> {
    sets_with_template_for(world, ns, claim).iter().map(|set| Key::from_meta(&set.metadata)).collect()
}

/// Like [`stateful_sets_for_claim`], but returns the objects, by name.
pub fn sets_with_template_for<'w>(world: &'w World, ns: &str, claim: &str) -> Vec<&'w StatefulSet> {
    let Some((template_and_set, _)) = parent_and_ordinal(claim) else { return Vec::new() };
    // Both names may contain hyphens.
    let names = template_and_set.match_indices('-').map(|(position, _)| &template_and_set[position + 1..]);
    let candidates = names.filter_map(|set| world.stateful_sets.get(ns, set)).map(|set| &**set);
    let mut sets: Vec<_> = candidates.filter(|set| ordinal_of_claim(set, claim).is_some()).collect();
    sets.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    sets
}

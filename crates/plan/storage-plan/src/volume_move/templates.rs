//! The pod templates that tie PVCs together while no pod exists.

use k8s_openapi::api::core::v1::{Affinity, Node, Pod, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::World;
use plan_core::objects::{controller_of, is_terminating, name};
use plan_core::scheduling::move_target::check_move_target;
use plan_core::stateful_sets::ordinal_of_claim;

use super::Obstacle;

/// The future pods of a workload.
#[derive(Clone)]
pub(super) struct Template<'w> {
    kind: &'static str,
    name: &'w str,
    pub(super) spec: &'w PodSpec,
    /// The PVCs that the pods mount.
    pub(super) claims: Vec<&'w str>,
}

impl<'w> Template<'w> {
    /// Returns the templates of a namespace that name a PVC, and from which pods may still be created.
    pub(super) fn all(world: &'w World, ns: &'w str) -> Vec<Self> {
        let cron_jobs = world.cron_jobs.in_namespace(ns).filter_map(|cron| {
            Self::new("cronjob", &cron.metadata, &cron.spec.job_template.spec.as_ref()?.template)
        });
        let jobs = world.jobs.in_namespace(ns).filter(|job| plan_core::jobs::finished(job).is_none());
        let jobs = jobs.filter_map(|job| Self::new("job", &job.metadata, &job.spec.as_ref()?.template));
        let deployments = world.deployments.in_namespace(ns).filter_map(|deployment| {
            Self::new("deployment", &deployment.metadata, &deployment.spec.as_ref()?.template)
        });
        let replica_sets =
            world.replica_sets.in_namespace(ns).filter(|set| controller_of(&set.metadata).is_none());
        let replica_sets = replica_sets
            .filter_map(|set| Self::new("replicaset", &set.metadata, set.spec.as_ref()?.template.as_ref()?));
        let controllers = world.replication_controllers.in_namespace(ns).filter_map(|controller| {
            Self::new(
                "replicationcontroller",
                &controller.metadata,
                controller.spec.as_ref()?.template.as_ref()?,
            )
        });
        let sets = world.stateful_sets.in_namespace(ns).filter_map(|set| {
            let mut template = Self::new("statefulset", &set.metadata, &set.spec.as_ref()?.template)?;
            // A volume that all replicas mount ties their own volumes together.
            let claims = world.claims.in_namespace(ns).map(|claim| name(&claim.metadata));
            if template.claims.iter().any(|shared| super::unit::local_volume(world, ns, shared).is_some()) {
                template.claims.extend(claims.filter(|claim| ordinal_of_claim(set, claim).is_some()));
            }
            Some(template)
        });
        cron_jobs.chain(jobs).chain(deployments).chain(replica_sets).chain(controllers).chain(sets).collect()
    }

    fn new(kind: &'static str, workload: &'w ObjectMeta, template: &'w PodTemplateSpec) -> Option<Self> {
        let spec = template.spec.as_ref().filter(|_| !is_terminating(workload))?;
        let volumes =
            spec.volumes.iter().flatten().filter_map(|volume| volume.persistent_volume_claim.as_ref());
        let claims: Vec<&str> = volumes.map(|source| &*source.claim_name).collect();
        (!claims.is_empty()).then(|| Self { kind, name: name(workload), spec, claims })
    }

    /// Checks the constraints that depend only on the node, because the other pods will differ by then.
    pub(super) fn check_node(&self, world: &World, node: &Node) -> Result<(), Obstacle> {
        let node_affinity = self.spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.clone());
        let spec = PodSpec {
            affinity: Some(Affinity { node_affinity, ..Affinity::default() }),
            node_selector: self.spec.node_selector.clone(),
            tolerations: self.spec.tolerations.clone(),
            ..PodSpec::default()
        };
        let checked = match self
            .spec
            .node_name
            .as_deref()
            .filter(|fixed| !["", name(&node.metadata)].contains(fixed))
        {
            Some(fixed) => Err(format!("its template sets spec.nodeName to {fixed}")),
            None => check_move_target(world, &[&Pod { spec: Some(spec), ..Pod::default() }], &[], node),
        };
        checked.map_err(|reason| Obstacle::Workload(format!("{}/{}", self.kind, self.name), reason))
    }
}

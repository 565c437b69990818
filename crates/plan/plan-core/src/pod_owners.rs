//! A common view of the objects from whose templates pods are created.

use std::fmt;

use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{Pod, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::jobs;
use crate::objects::{controller_of, label, name, namespace};
use crate::template::shared_claims;
use crate::workload::{Workload, WorkloadRef};
use crate::world::World;

/// A StatefulSet, Deployment, DaemonSet or CronJob, or an unfinished Job without a controller. It is displayed like
/// `cronjob/report`.
#[derive(Clone, Copy, Debug)]
pub struct PodOwner<'w> {
    /// The kind.
    pub kind: &'w str,
    /// The metadata.
    pub metadata: &'w ObjectMeta,
    /// The template of its pods.
    pub template: &'w PodTemplateSpec,
    /// The metadata of a CronJob's Jobs.
    job_metadata: Option<&'w ObjectMeta>,
}

impl<'w> PodOwner<'w> {
    fn new(kind: &'w str, metadata: &'w ObjectMeta, template: &'w PodTemplateSpec) -> Self {
        Self { kind, metadata, template, job_metadata: None }
    }

    /// Returns the view of a StatefulSet or Deployment.
    pub fn of_workload(workload: Workload<'w>) -> Option<Self> {
        Some(Self::new(workload.reference().kind(), workload.metadata(), workload.template()?))
    }

    /// Returns the view of a CronJob.
    pub fn of_cron_job(cron_job: &'w CronJob) -> Option<Self> {
        let job = &cron_job.spec.job_template;
        let owner = Self::new("CronJob", &cron_job.metadata, &job.spec.as_ref()?.template);
        Some(Self { job_metadata: job.metadata.as_ref(), ..owner })
    }

    /// Returns those of a namespace.
    pub fn in_namespace(world: &'w World, namespace: &'w str) -> Vec<Self> {
        let mut owners =
            Vec::from_iter(Workload::in_namespace(world, namespace).filter_map(Self::of_workload));
        for set in world.daemon_sets.in_namespace(namespace) {
            owners
                .extend(set.spec.as_ref().map(|spec| Self::new("DaemonSet", &set.metadata, &spec.template)));
        }
        owners.extend(
            world.cron_jobs.in_namespace(namespace).filter_map(|cron_job| Self::of_cron_job(cron_job)),
        );
        for job in world.jobs.in_namespace(namespace) {
            if controller_of(&job.metadata).is_none() && jobs::finished(job).is_none() {
                owners.extend(job.spec.as_ref().map(|spec| Self::new("Job", &job.metadata, &spec.template)));
            }
        }
        owners
    }

    /// Returns the reference to a StatefulSet or Deployment.
    pub fn workload(&self) -> Option<WorkloadRef<'w>> {
        WorkloadRef::new(self.kind, name(self.metadata))
    }

    /// Returns the spec of its pods.
    pub fn pod_spec(&self) -> Option<&'w PodSpec> {
        self.template.spec.as_ref()
    }

    /// Returns the names of the PVCs that its template mounts.
    pub fn claims(&self) -> impl Iterator<Item = &'w str> + use<'w> {
        shared_claims(Some(self.template))
    }

    /// Returns the values of a label on the object itself and on its templates.
    pub fn label_values(&self, key: &'static str) -> impl Iterator<Item = &'w str> + use<'w> {
        let all = [Some(self.metadata), self.job_metadata, self.template.metadata.as_ref()];
        all.into_iter().flatten().filter_map(move |meta| label(meta, key)).filter(|value| !value.is_empty())
    }
}

impl fmt::Display for PodOwner<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.to_lowercase(), name(self.metadata))
    }
}

/// Returns a pod's [`PodOwner`] as that is displayed, or else its controller.
pub fn owner_of(world: &World, pod: &Pod) -> Option<String> {
    let ns = namespace(&pod.metadata);
    let owner = controller_of(&pod.metadata)?;
    let parent = match owner.kind.as_str() {
        "ReplicaSet" => world.replica_sets.get(ns, &owner.name).map(|set| &set.metadata),
        "Job" => world.jobs.get(ns, &owner.name).map(|job| &job.metadata),
        _ => None,
    };
    let top = parent.and_then(controller_of).unwrap_or(owner);
    Some(format!("{}/{}", top.kind.to_lowercase(), top.name))
}

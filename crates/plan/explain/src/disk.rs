//! Explains failed disks, and volumes that wait for a disk or for the node of their data source.

use apimachinery::time::format_seconds;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use plan_core::objects::{name, namespace};
use plan_core::pods::{claim_names, node_name};
use plan_core::storage::capacity::Unfit;
use plan_core::storage::disk_failure;
use plan_core::storage::matching::volume_of;
use plan_core::storage::new_volume::NewVolume;
use plan_core::storage::provisioner::{disk, disk_error};

use super::unschedulable::MAX_NODES;
use super::{Cause, Explainer};

/// The advice for a failed disk. A restart unmounts the file system, which its repair needs.
const REPAIR: &str =
    "read the kernel's log on that node, repair or replace the disk, and restart the machine";

impl Explainer<'_> {
    /// Explains the disks that a node reports as failed.
    pub(crate) fn failed_disks(&self, node: &Node) -> Vec<Cause> {
        let causes = disk_failure::failed_disks(node).into_iter().filter_map(|disk| {
            let failure = disk.failure?;
            let text = format!(
                "{} (since {})",
                failure.describe(disk.path.as_deref()),
                format_seconds(failure.since)
            );
            Some(Cause::new(text).fix(REPAIR))
        });
        causes.collect()
    }

    /// Explains the PVCs of a workload or a pod that are on failed disks. Their pods may still be Ready.
    pub(crate) fn unwritable_claims(&self, kind: &str, ns: &str, object: &str) -> Vec<Cause> {
        let world = self.world;
        if world.nodes.iter().all(|node| disk_failure::failed_disks(node).is_empty()) {
            return Vec::new();
        }
        let causes = self.claims_of(kind, ns, object).into_iter().filter_map(|claim| {
            let volume = volume_of(world, world.claims.get(ns, &claim)?)?;
            let (node, failure) = disk_failure::of_volume(world, volume)?;
            let problem = failure.describe(disk(volume));
            let text = format!(
                "pvc/{claim} cannot be written: node/{} reports that {problem}",
                name(&node.metadata)
            );
            Some(Cause::new(text).fix(REPAIR))
        });
        causes.collect()
    }

    /// Explains the nodes of an object's pods whose data directory, which has the containers' files and logs, has
    /// failed.
    pub(crate) fn unwritable_nodes(&self, kind: &str, ns: &str, object: &str) -> Vec<Cause> {
        let causes = self.world.nodes.iter().filter_map(|node| {
            let problem = disk_failure::of_disk(node, None)?.describe(None);
            let node = name(&node.metadata);
            let mut pods = self.world.pods.in_namespace(ns);
            pods.any(|pod| node_name(pod) == Some(node) && self.includes_pod(kind, object, pod)).then(|| {
                Cause::new(format!("it runs on node/{node}, which reports that {problem}")).fix(REPAIR)
            })
        });
        causes.collect()
    }

    /// Explains an unready pod whose disk is unavailable. If it started before, its containers report only I/O errors.
    pub(crate) fn unavailable_disk(&self, pod: &Pod) -> Option<Cause> {
        let world = self.world;
        let cause = claim_names(pod).find_map(|claim| {
            let volume = volume_of(world, world.claims.get(namespace(&pod.metadata), &claim)?)?;
            Some(Cause::new(format!("pvc/{claim} cannot be mounted: {}", disk_error(world, volume)?)))
        })?;
        Some(Cause::new(format!("pod/{} is not Ready", name(&pod.metadata))).because([cause]))
    }

    /// Explains why each node cannot provision a PVC with immediate binding.
    pub(crate) fn unfit_disks(&self, claim: &PersistentVolumeClaim) -> Vec<Cause> {
        let Some(volume) = NewVolume::for_claim(self.world, claim) else { return Vec::new() };
        let obstacles = volume.obstacles(self.world).take(MAX_NODES);
        obstacles.map(|(node, unfit)| unfit_disk(claim, node, &unfit)).collect()
    }
}

/// Explains why a node cannot provision the PVC.
pub(crate) fn unfit_disk(claim: &PersistentVolumeClaim, node: &Node, unfit: &Unfit) -> Cause {
    let (claim, node) = (name(&claim.metadata), name(&node.metadata));
    let cause = Cause::new(format!("pvc/{claim} cannot be provisioned: node/{node} {unfit}"));
    match unfit {
        Unfit::NotAllowed { path } => {
            cause.fix(format!("if the node has that disk, add --volume-path {path} to its settings and restart it"))
        }
        // The node's error has the fix.
        Unfit::Unavailable { .. } => cause,
        Unfit::NoQuotas { .. } => cause.fix(
            "mount XFS or ext4 there with the option prjquota (Linux 5.14 or later), or use a StorageClass with \
             backing: image",
        ),
        Unfit::NoSpace { .. } => {
            cause.fix("free space on that disk, such as volumes in the trash, or recreate the PVC with a smaller request")
        }
    }
}

/// Explains a clone or restored snapshot whose source is on another node.
pub(crate) fn source_on_other_node(claim: &PersistentVolumeClaim, source_node: &str, node: &str) -> Cause {
    let claim = name(&claim.metadata);
    Cause::new(format!("pvc/{claim} has its data source on node {source_node}, and not on {node}")).fix(format!(
        "the copy is created next to its source: make the pod schedulable on node {source_node}, and move the volume \
         afterwards"
    ))
}

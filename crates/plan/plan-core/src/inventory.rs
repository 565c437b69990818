//! The places where workloads write data that is at risk: outside PVCs, or in a volume that two pods open at once.
//!
//! Warnings on apply, backups, restores, moves, `stead risks` and `stead status` all read this inventory.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{HostPathVolumeSource, Pod, PodSpec, Volume};

use crate::identity::{ObjectRef, object_ref};
use crate::objects::controller_of;
use crate::pods::{condition, is_terminal};
use crate::replacement;
use crate::workload::Workload;
use crate::world::World;

/// The condition of a pod that has written files to a `VOLUME` of its image on which nothing is mounted. Its message
/// has one path on each line.
pub const UNMOUNTED_DATA: &str = "stead.dev/UnmountedData";

/// The parts of a host that pods mount to observe or manage it, not to store data.
const SYSTEM_PATHS: [&str; 10] = [
    "/dev",
    "/etc/localtime",
    "/etc/timezone",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/var/lib/kubelet",
    "/var/log",
    "/var/run",
];

/// A path in a container whose data no backup, snapshot, standby copy or move includes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnprotectedPath {
    /// The path in the container.
    pub path: String,
    /// The place of the data.
    pub storage: Storage,
}

/// Storage that is not a PVC.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Storage {
    /// This path on the pod's node.
    HostPath(String),
    /// The container's writable layer.
    Container,
    /// An NFS server that the pod spec names.
    Nfs,
}

impl UnprotectedPath {
    /// Returns whether a pod on another node lacks the data.
    pub fn is_on_node(&self) -> bool {
        self.storage != Storage::Nfs
    }

    /// Returns the change that protects the data.
    pub fn advice(&self) -> String {
        let path = &self.path;
        match self.storage {
            Storage::HostPath(_) => {
                format!("copy the data to a PVC and mount that at {path}, or set readOnly")
            }
            Storage::Container => format!(
                "save the data with `stead cp`, then mount a PVC at {path}; if it is temporary, mount an emptyDir"
            ),
            Storage::Nfs => "back it up on the NFS server".to_owned(),
        }
    }
}

impl fmt::Display for UnprotectedPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = &self.path;
        match &self.storage {
            Storage::HostPath(source) => write!(f, "{path} (hostPath {source})"),
            Storage::Container => write!(f, "{path} (a VOLUME of the image, which a restart empties)"),
            Storage::Nfs => write!(f, "{path} (NFS)"),
        }
    }
}

fn storage_of(volume: &Volume) -> Option<Storage> {
    if let Some(nfs) = &volume.nfs {
        return (nfs.read_only != Some(true)).then_some(Storage::Nfs);
    }
    let host = volume.host_path.as_ref()?;
    is_data(host).then(|| Storage::HostPath(host.path.clone()))
}

/// Returns whether pods may store data in a `hostPath`, instead of observing or managing the host through it.
pub(crate) fn is_data(host: &HostPathVolumeSource) -> bool {
    let is_below =
        |dir: &&str| host.path.strip_prefix(dir).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    match host.type_.as_deref() {
        Some("Socket" | "CharDevice") => false,
        Some("BlockDevice") => true,
        _ => host.path != "/" && !SYSTEM_PATHS.iter().any(is_below),
    }
}

/// Returns the volumes that a container can write to, each with its mount path.
fn writable_mounts(spec: &PodSpec) -> impl Iterator<Item = (&Volume, &str)> {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
    mounts.filter(|mount| mount.read_only != Some(true)).filter_map(|mount| {
        let volume = spec.volumes.iter().flatten().find(|volume| volume.name == mount.name)?;
        Some((volume, &*mount.mount_path))
    })
}

/// Returns the unprotected paths that a pod spec shows.
pub fn of_spec(spec: &PodSpec) -> BTreeSet<UnprotectedPath> {
    writable_mounts(spec)
        .filter_map(|(volume, path)| {
            Some(UnprotectedPath { path: path.to_owned(), storage: storage_of(volume)? })
        })
        .collect()
}

/// Returns the unprotected paths of a pod, including those that its node has reported.
pub fn of_pod(pod: &Pod) -> BTreeSet<UnprotectedPath> {
    let mut paths = pod.spec.as_ref().map(of_spec).unwrap_or_default();
    let reported = condition(pod, UNMOUNTED_DATA).and_then(|found| found.message.as_deref());
    for path in reported.unwrap_or_default().lines() {
        paths.insert(UnprotectedPath { path: path.to_owned(), storage: Storage::Container });
    }
    paths
}

/// Returns the unprotected paths of a workload, also while it has no pods.
pub fn of_workload(world: &World, workload: Workload<'_>) -> BTreeSet<UnprotectedPath> {
    match &workload.pods(world)[..] {
        [] => workload.pod_spec().map(of_spec).unwrap_or_default(),
        pods => pods.iter().flat_map(|pod| of_pod(pod)).collect(),
    }
}

/// Returns the workloads with unprotected paths, and the pods of operators or of no owner. The data of a DaemonSet
/// belongs to its node, and a Job ends.
pub fn survey(world: &World) -> BTreeMap<ObjectRef, BTreeSet<UnprotectedPath>> {
    let is_separate = |pod: &Pod| {
        controller_of(&pod.metadata)
            .is_none_or(|owner| !matches!(&*owner.api_version, "apps/v1" | "batch/v1"))
    };
    let pods = world.pods.iter().filter(|pod| is_separate(pod) && !is_terminal(pod));
    Workload::all(world)
        .map(|workload| (workload.object_ref(), of_workload(world, workload)))
        .chain(pods.map(|pod| (object_ref(&**pod), of_pod(pod))))
        .filter(|(_, paths)| !paths.is_empty())
        .collect()
}

/// Returns the warning for a pod that continues elsewhere without some of its data.
pub fn move_warning(pod: &Pod) -> Option<String> {
    let paths = list(of_pod(pod).iter().filter(|path| path.is_on_node()));
    let name = crate::objects::name(&pod.metadata);
    (!paths.is_empty())
        .then(|| format!("pod/{name} has data outside PVCs, which does not move with it: {paths}"))
}

/// Joins paths for a message.
pub fn list<'p>(paths: impl IntoIterator<Item = &'p UnprotectedPath>) -> String {
    Vec::from_iter(paths.into_iter().map(ToString::to_string)).join(", ")
}

/// A `ReadWriteOnce` PVC that two pods of a Deployment write to at once. That mode admits all pods of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedVolume {
    /// The PVC.
    pub claim: String,
    /// Whether the pods overlap only during a rolling update.
    pub is_during_updates: bool,
}

impl SharedVolume {
    /// The patch after which the old pod stops before the new one starts.
    pub const RECREATE_PATCH: &str = r#"{"spec":{"strategy":{"type":"Recreate","rollingUpdate":null}}}"#;

    /// Finds such a PVC. One that does not exist yet counts as `ReadWriteOnce`, because manifests come in any order.
    pub fn of(world: &World, deployment: &Deployment) -> Option<Self> {
        let workload = Workload::Deployment(deployment);
        let is_during_updates = workload.replicas() <= 1;
        if is_during_updates && !replacement::requests_overlap(deployment) {
            return None;
        }
        let claim =
            replacement::written_claim_without(world, workload, &["ReadWriteMany", "ReadWriteOncePod"])?;
        Some(Self { claim: claim.to_owned(), is_during_updates })
    }
}

impl fmt::Display for SharedVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (writers, advice) = match self.is_during_updates {
            true => ("with maxUnavailable: 0, an update runs two pods", "set spec.strategy.type to Recreate"),
            false => ("several replicas run", "use a StatefulSet, or one replica"),
        };
        write!(f, "{writers} on pvc/{} at once, which corrupts a database: {advice}", self.claim)
    }
}

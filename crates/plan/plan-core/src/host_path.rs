//! The data in `hostPath` directories: which of them backups read, on which node, and whether a pod may start on them.
//!
//! **Invariant: a pod never starts on a new directory in place of one that is known to have had data.**

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use crate::inventory::is_data;
use crate::objects::{annotation, name, namespace};
use crate::pods::{claim_names, claimed_volumes, is_daemon, node_name, phase, writes_to};
use crate::storage::matching::volume_of;
use crate::storage::provisioner::is_provisioned_by_stead;
use crate::workload::Workload;
use crate::world::World;

/// The annotation of a bound PV that names the node on which pods have written to its directory. It is empty if a
/// disaster recovery has not restored the data.
pub const DATA_NODE: &str = "stead.dev/data-node";
/// The annotation of a namespace with the `hostPath` volumes of its pods that a disaster recovery has not restored, one
/// path on each line.
pub const UNRESTORED: &str = "stead.dev/unrestored-host-paths";
/// The annotation of a Node with the PVs whose directories it does not back up, as a JSON map of [`Refusal`]s.
pub const REFUSED: &str = "stead.dev/refused-host-paths";
/// The annotation of a pod that starts on the directories of its node as they are, if it is `true`.
pub const ACCEPT: &str = "stead.dev/accept-host-paths";

/// The directories that belong to the system, with everything below them.
const SYSTEM_TREES: [&str; 17] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/lib32",
    "/lib64",
    "/proc",
    "/run",
    "/sbin",
    "/sys",
    "/usr",
    "/var/lib/containerd",
    "/var/lib/docker",
    "/var/lib/kubelet",
    "/var/log",
    "/var/run",
];
/// The directories that belong to the system, but whose subdirectories can hold data.
const SHARED_DIRS: [&str; 4] = ["/home", "/root", "/tmp", "/var/tmp"];

/// The reason why backups and restores leave a path alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// It overlaps a directory of stead.
    Stead,
    /// It is a file, a socket or a device.
    NotDirectory,
    /// It overlaps a directory of the system. The reasons of later releases also read as this.
    #[serde(other)]
    System,
}

impl Refusal {
    /// Classifies a path, given the directories of stead. Symbolic links are not resolved.
    pub fn of(path: &Path, own: &[PathBuf]) -> Option<Self> {
        let overlaps = |dir: &Path| path.starts_with(dir) || dir.starts_with(path);
        let is_system = SYSTEM_TREES.iter().any(|dir| overlaps(Path::new(dir)))
            || SHARED_DIRS.iter().any(|dir| path == Path::new(dir))
            || path.iter().any(|component| component == ".ssh");
        if is_system {
            return Some(Self::System);
        }
        own.iter().any(|dir| overlaps(dir)).then_some(Self::Stead)
    }

    /// Returns a clause about the PV with this path.
    pub fn describe(self, path: &str) -> String {
        let predicate = match self {
            Self::Stead => "overlaps a directory of stead",
            Self::NotDirectory => "is not a directory",
            Self::System => "is a system directory",
        };
        format!("its hostPath {path} {predicate}")
    }
}

/// Returns the path of a `hostPath` PV.
pub fn path(volume: &PersistentVolume) -> Option<&str> {
    let host = volume.spec.as_ref()?.host_path.as_ref()?;
    (!is_provisioned_by_stead(volume)).then_some(&*host.path)
}

/// Returns the reason why a `hostPath` PV is not backed up, from its spec and from the report of its node.
pub fn refusal(world: &World, volume: &PersistentVolume, node: &str) -> Option<Refusal> {
    let spec = volume.spec.as_ref()?;
    let host = spec.host_path.as_ref()?;
    let is_directory = matches!(host.type_.as_deref(), None | Some("" | "Directory" | "DirectoryOrCreate"));
    if !is_directory || spec.volume_mode.as_deref() == Some("Block") {
        return Some(Refusal::NotDirectory);
    }
    let node_annotation = |key: &str| annotation(&world.nodes.get("", node)?.metadata, key);
    let mut own = repository_folders(world, node);
    own.extend(node_annotation(crate::nodes::DATA_DIR).map(PathBuf::from));
    Refusal::of(Path::new(&host.path), &own).or_else(|| {
        let reported: BTreeMap<String, Refusal> = serde_json::from_str(node_annotation(REFUSED)?).ok()?;
        reported.get(name(&volume.metadata)).copied()
    })
}

/// Returns the backup repositories that may be on a node.
pub fn repository_folders(world: &World, node: &str) -> Vec<PathBuf> {
    let specs = world.backup_repositories.iter().map(|repository| &repository.spec);
    let local = specs
        .filter(|spec| spec.url.starts_with('/') && spec.node.as_ref().is_none_or(|other| other == node));
    local.map(|spec| PathBuf::from(&spec.url)).collect()
}

/// Returns the value that [`DATA_NODE`] should have. It stays while no pod runs, and follows the running writers.
pub fn data_node<'w>(world: &'w World, volume: &'w PersistentVolume) -> Option<&'w str> {
    path(volume)?;
    let reference = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let (ns, claim) = reference.namespace.as_deref().zip(reference.name.as_deref())?;
    volume_of(world, world.claims.get(ns, claim)?)
        .filter(|bound| bound.metadata.name == volume.metadata.name)?;
    let pods: Vec<&Pod> = world.pods.mounting(ns, claim).collect();
    let writers = |wanted: &str| -> Vec<&'w str> {
        let found = pods.iter().copied().filter(|pod| phase(pod) == wanted && writes_to(pod, claim));
        found.filter_map(node_name).collect()
    };
    let running = writers("Running");
    // A pod that has started shows that data which a recovery lacked is back.
    let is_back = |node: &&str| node.is_empty() && pods.iter().any(|pod| phase(pod) == "Running");
    let recorded = annotation(&volume.metadata, DATA_NODE).filter(|node| !is_back(node));
    match recorded {
        Some(node) if running.is_empty() || running.contains(&node) => Some(node),
        _ => running.first().copied().or_else(|| writers("Succeeded").first().copied()),
    }
}

/// Returns whether a node has the data of one of the pod's `hostPath` PVs.
pub(crate) fn has_data_on(world: &World, pod: &Pod, node: &str) -> bool {
    claim_names(pod).any(|claim| {
        bound_volume(world, pod, &claim).and_then(|volume| recorded_node(world, volume)) == Some(node)
    })
}

/// Returns the only node on which a pod can use the `hostPath` PV of one of its PVCs.
pub fn required_node<'w>(world: &'w World, pod: &Pod, claim: &str) -> Option<&'w str> {
    pinned_node(world, bound_volume(world, pod, claim)?).filter(|_| !uses_any_directory(pod))
}

/// Returns the node that has the only data of a `hostPath` PV, unless its users start without that data.
pub fn only_node<'w>(world: &World, volume: &'w PersistentVolume) -> Option<&'w str> {
    let node = pinned_node(world, volume)?;
    let reference = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let (ns, claim) = reference.namespace.as_deref().zip(reference.name.as_deref())?;
    // The annotation of a single pod does not apply to its successor, so the templates count too.
    let templates = Workload::of_claim(world, ns, claim).filter_map(Workload::template);
    let templates = templates.map(|template| template.metadata.as_ref().is_some_and(accepts));
    let users = world.pods.mounting(ns, claim).map(uses_any_directory).chain(templates);
    let is_disposable = users.reduce(|all, one| all && one).unwrap_or(false);
    (!is_disposable).then_some(node)
}

/// Returns the node with the data of a PV, unless the directory may be a mount that the nodes share.
fn pinned_node<'w>(world: &World, volume: &'w PersistentVolume) -> Option<&'w str> {
    let is_shared = volume.spec.as_ref()?.access_modes.iter().flatten().any(|mode| mode == "ReadWriteMany");
    recorded_node(world, volume).filter(|node| !node.is_empty() && !is_shared)
}

fn uses_any_directory(pod: &Pod) -> bool {
    is_accepted(pod) || is_daemon(pod)
}

fn bound_volume<'w>(world: &'w World, pod: &Pod, claim: &str) -> Option<&'w PersistentVolume> {
    volume_of(world, world.claims.get(namespace(&pod.metadata), claim)?)
}

/// Returns the [`DATA_NODE`] of a directory with data, even if backups skip it. It is empty if no node has the data.
fn recorded_node<'w>(world: &World, volume: &'w PersistentVolume) -> Option<&'w str> {
    path(volume)?;
    volume.spec.as_ref()?.host_path.as_ref().filter(|host| is_data(host))?;
    let node = annotation(&volume.metadata, DATA_NODE)?;
    (refusal(world, volume, node) != Some(Refusal::NotDirectory))
        .then(|| if world.nodes.get("", node).is_some() { node } else { "" })
}

/// The state of a path on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathContent {
    /// It does not exist.
    Nothing,
    /// It is a directory without entries.
    Empty,
    /// It is anything else.
    Data,
}

/// Returns whether the pod has the annotation [`ACCEPT`].
pub fn is_accepted(pod: &Pod) -> bool {
    accepts(&pod.metadata)
}

fn accepts(metadata: &ObjectMeta) -> bool {
    annotation(metadata, ACCEPT) == Some("true")
}

/// Returns the command that sets [`ACCEPT`].
pub fn accept_command(pod: &Pod) -> String {
    format!("stead annotate pod {} -n {} {ACCEPT}=true", name(&pod.metadata), namespace(&pod.metadata))
}

/// Checks that the `hostPath` of a pod's volume has not lost its data.
///
/// # Errors
///
/// Returns the problem, and after a semicolon the ways out.
pub fn check_data(
    world: &World,
    pod: &Pod,
    volume: &str,
    path: &str,
    found: PathContent,
) -> Result<(), String> {
    if found == PathContent::Data || is_accepted(pod) {
        return Ok(());
    }
    let here = node_name(pod).unwrap_or_default();
    let ns = namespace(&pod.metadata);
    let claim = claimed_volumes(pod).find(|(other, _)| other.name == volume).map(|(_, claim)| claim);
    let bound = claim.as_deref().and_then(|claim| bound_volume(world, pod, claim));
    let is_refused = bound.is_some_and(|bound| refusal(world, bound, here).is_some());
    let recorded = bound.and_then(|bound| recorded_node(world, bound));
    let advice = match claim.as_deref().map(|claim| (claim, recorded)) {
        None if found == PathContent::Nothing && is_unrestored(world, pod, path) => {
            "copy it there".to_owned()
        }
        None | Some((_, None)) => return Ok(()),
        // The pods may not have written anything yet.
        Some((_, Some(node))) if node == here && found == PathContent::Empty => return Ok(()),
        Some((claim, Some(node))) if node == here || node.is_empty() => {
            if is_refused {
                "mount its disk, or copy it there".to_owned()
            } else {
                format!(
                    "mount its disk, copy it there, or run `stead backup restore --only pvc/{claim} -n {ns}`"
                )
            }
        }
        Some((_, Some(node))) => format!("run the pod on node {node}, which has it, or copy it from there"),
    };
    Err(format!(
        "the data of hostPath {path} is missing on node {here}; {advice}. To start without it, run `{}`",
        accept_command(pod)
    ))
}

/// The data of a DaemonSet belongs to its node, so a new node has none.
fn is_unrestored(world: &World, pod: &Pod, path: &str) -> bool {
    let own = world.namespaces.get("", namespace(&pod.metadata));
    let paths = own.and_then(|own| annotation(&own.metadata, UNRESTORED)).unwrap_or_default();
    paths.lines().any(|other| other == path) && !is_daemon(pod)
}

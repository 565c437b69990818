//! Ranks the nodes that could take a unit's volumes, for drains and standby copies alike.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use plan_core::World;
use plan_core::nodes::{DATA_DIR, condition, is_ready};
use plan_core::objects::{annotation, name};
use plan_core::scheduling::pressure::Condition;
use plan_core::storage::capacity::{Shortfall, StorageReport};
use plan_core::storage::parameters::{Backing, Parameters};
use plan_core::storage::{capacity, matching, provisioner};

use super::{RejectedNode, StorageError, Unit, is_target};
use crate::placement::home;
use crate::standby;

/// The reason why a node is unsuitable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The future pods of this workload could not be scheduled, for the scheduler's reason.
    #[error("{0} also mounts the volumes, and {1}")]
    Workload(String, String),
    /// The pods could not be scheduled, for the scheduler's reason.
    #[error("{0}")]
    Pods(String),
    /// The volume of this PVC is tied to other nodes.
    #[error("the pod also uses pvc/{0}, whose volume cannot move")]
    Pinned(String),
    /// This object, such as `secret/db`, is required for a pod to start on any node.
    #[error("it needs {0}, which does not exist")]
    MissingObject(String),
    /// An earlier attempt failed with this message.
    #[error("{0}")]
    Rejected(String),
    /// The node cannot store a volume.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The node is down.
    #[error("it is not Ready")]
    NotReady,
    /// The disk with a standby copy has failed, as this text describes.
    #[error("{0}")]
    DiskFailed(String),
    /// The node takes no pods until space is freed.
    #[error("its disk is too full to start pods: free {shortfall} on the file system of {dir}")]
    NoSpace {
        /// The amounts to free.
        shortfall: Shortfall,
        /// The node's data directory.
        dir: String,
    },
    /// The space has been freed, but the node still reports disk pressure.
    #[error("its disk pressure has just ended: wait up to five minutes, or restart stead there")]
    RecentPressure,
}

impl Obstacle {
    /// Returns the obstacle of a node that reports disk pressure.
    pub(super) fn of_disk_pressure(node: &Node) -> Option<Self> {
        if condition(node, Condition::DiskPressure.name())?.status != "True" {
            return None;
        }
        let report = StorageReport::of(node).unwrap_or_default();
        if report.shortfall.is_none() && report.disks.iter().any(|disk| disk.probed) {
            return Some(Self::RecentPressure);
        }
        let dir = annotation(&node.metadata, DATA_DIR).unwrap_or("its data directory").to_owned();
        Some(Self::NoSpace { shortfall: report.shortfall.unwrap_or_default(), dir })
    }

    /// Returns whether a copy to the node cannot even be attempted.
    pub(crate) fn prevents_copy(&self) -> bool {
        matches!(self, Self::Storage(_) | Self::NotReady)
    }

    fn severity(&self) -> u8 {
        match self {
            Self::Workload(..) => 0,
            Self::Pods(_)
            | Self::Pinned(_)
            | Self::MissingObject(_)
            | Self::NoSpace { .. }
            | Self::RecentPressure => 1,
            Self::Rejected(_) => 2,
            Self::Storage(_) | Self::NotReady | Self::DiskFailed(_) => 3,
        }
    }
}

/// The search for a node other than that of the volumes.
pub(crate) struct Selection<'a> {
    pub(crate) unit: &'a Unit<'a>,
    /// The volumes to store, as they will be on the target.
    pub(crate) volumes: Vec<&'a PersistentVolume>,
    /// The nodes that win among equally suitable ones, best first.
    pub(crate) preferred: Vec<&'a str>,
    pub(crate) rejected: Vec<&'a RejectedNode>,
}

impl Selection<'_> {
    /// Returns the nodes except `sources` with their obstacles, best first.
    pub(crate) fn rank<'w>(&self, world: &'w World, sources: &[&str]) -> Vec<(&'w str, Option<Obstacle>)> {
        let others =
            plan_core::nodes::workload_nodes(world).filter(|node| !sources.contains(&name(&node.metadata)));
        let mut nodes: Vec<_> = others.map(|node| (node, self.check(world, node).err())).collect();
        nodes.sort_by_cached_key(|(node, obstacle)| {
            let candidate = name(&node.metadata);
            let is_here = |volume: &PersistentVolume| {
                home(world, volume) == candidate
                    || standby::node_of(world, volume) == Some(candidate)
                    || is_target(world, name(&volume.metadata), candidate)
            };
            (
                obstacle.as_ref().map(Obstacle::severity),
                self.preferred.iter().position(|node| *node == candidate).unwrap_or(usize::MAX),
                node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true)),
                self.overcommitment(node),
                self.unit.replicas_on(world, candidate),
                world.volumes.iter().filter(|volume| is_here(volume)).count(),
                Reverse(
                    self.volumes.first().map(|volume| capacity::free_bytes(node, provisioner::disk(volume))),
                ),
            )
        });
        nodes.into_iter().map(|(node, obstacle)| (name(&node.metadata), obstacle)).collect()
    }

    /// Returns the node's most severe obstacle.
    pub(crate) fn check(&self, world: &World, node: &Node) -> Result<(), Obstacle> {
        if !is_ready(node) {
            return Err(Obstacle::NotReady);
        }
        check_disks(world, self.volumes.iter().copied(), node)?;
        match self.rejected.iter().find(|rejected| rejected.name == name(&node.metadata)) {
            Some(rejected) => Err(Obstacle::Rejected(rejected.message.clone())),
            None => self.unit.check_workloads(world, node),
        }
    }

    /// Returns the power of two by which the requested sizes exceed the free space, or `None` if they fit. The API does
    /// not have the actual size of a directory, so a small disk remains a last resort.
    fn overcommitment(&self, node: &Node) -> Option<u32> {
        let factors = self.volumes.iter().filter_map(|volume| {
            let disk = provisioner::disk(volume);
            let on_disk = self.volumes.iter().filter(|other| provisioner::disk(other) == disk);
            let requested = on_disk.map(|other| size(other)).fold(0, u64::saturating_add);
            (requested / capacity::free_bytes(node, disk)?.max(1)).checked_ilog2()
        });
        factors.max()
    }
}

/// Checks that a node can store copies of all volumes at once.
pub(super) fn check_disks<'v>(
    world: &World,
    volumes: impl IntoIterator<Item = &'v PersistentVolume>,
    node: &Node,
) -> Result<(), StorageError> {
    let candidate = name(&node.metadata);
    let mut reserved = BTreeMap::<_, u64>::new();
    for volume in volumes {
        if let Some(class) = class_of(volume).and_then(|class| world.storage_classes.get("", class))
            && provisioner::allowed_nodes(world, class).all(|allowed| name(&allowed.metadata) != candidate)
        {
            return Err(StorageError::Topology(name(&class.metadata).to_owned()));
        }
        let has_space = world.volumes.get("", name(&volume.metadata)).is_some_and(|stored| {
            let copies = [
                Some(home(world, stored)),
                standby::node_of(world, stored),
                standby::next_node_of(world, stored),
            ];
            class_of(stored) == class_of(volume) && copies.contains(&Some(candidate))
        });
        let parameters = Parameters::of_volume(volume);
        let bytes = reserved.entry(provisioner::disk(volume)).or_default();
        if !has_space && (parameters.backing == Backing::Image || parameters.enforce_size) {
            *bytes = bytes.saturating_add(size(volume));
        }
        capacity::check(node, &parameters, *bytes).map_err(StorageError::Disk)?;
    }
    Ok(())
}

fn class_of(volume: &PersistentVolume) -> Option<&str> {
    volume.spec.as_ref()?.storage_class_name.as_deref()
}

fn size(volume: &PersistentVolume) -> u64 {
    u64::try_from(matching::capacity(volume).value()).unwrap_or(0)
}

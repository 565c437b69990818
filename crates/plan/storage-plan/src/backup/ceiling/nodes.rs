//! Applies a ceiling to the copies that only a node's disks have.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use plan_core::World;
use plan_core::snapshots::work::handle;
use serde::{Deserialize, Serialize};

use super::{Ceiling, Tally, logs};

/// The request of `node_rpc::services::VOLUME_EXPIRY`. The response has the [`NodeCopy`]s that remain.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// The copies to remove for good. Only those of the kinds `Trash` and `ReplacedFiles` can be.
    pub remove: Vec<NodeCopy>,
}

/// A kind of copy on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// An entry of the trash.
    Trash,
    /// The files that a restore of single files has replaced in a volume.
    ReplacedFiles,
    /// The oldest snapshot of a volume.
    Snapshot,
    /// A standby copy.
    Standby,
    /// The pages that a standby copy has saved after an unexplained difference. The name is their path.
    Differences,
    /// A copy that may have writes that its volume lacks, in the trash or beside it.
    #[serde(other)]
    Superseded,
}

/// A copy on a node that is not live data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCopy {
    /// Its kind.
    pub kind: Kind,
    /// Its name on disk.
    pub name: String,
    /// The namespace of its PVC; empty if unknown.
    pub namespace: String,
    /// The name of that PVC.
    pub claim: String,
    /// The labels of the PVC, if it was deleted.
    pub labels: Option<BTreeMap<String, String>>,
    /// The last time at which its data was current.
    pub time: Timestamp,
    /// The time at which it entered the trash, which tells the entries with one name apart.
    pub deleted_at: Option<Timestamp>,
}

/// Decides on the copies of all nodes.
pub struct Survey<'w> {
    world: &'w World,
    ceiling: &'w Ceiling,
    /// The snapshots that have objects, on which [`super::snapshots`] decides.
    known: BTreeSet<String>,
}

impl<'w> Survey<'w> {
    /// Begins a survey. The world must precede the nodes' responses.
    pub fn new(world: &'w World, ceiling: &'w Ceiling) -> Self {
        Self {
            world,
            ceiling,
            known: world.snapshot_contents.iter().map(|content| handle(content)).collect(),
        }
    }

    /// Returns the time of the oldest data in a copy, unless the ceiling does not apply to it.
    fn oldest_data(&self, copy: &NodeCopy) -> Option<Timestamp> {
        let Self { world, ceiling, known } = self;
        if let Some(scope) = &ceiling.scope {
            // An earlier namespace with the same name may have had another owner.
            let created = world.namespaces.get("", scope)?.metadata.creation_timestamp.as_ref();
            if copy.namespace != *scope || created.is_some_and(|created| copy.time < created.0) {
                return None;
            }
        }
        if copy.kind == Kind::Snapshot && known.contains(&copy.name) {
            return None;
        }
        let live =
            world.claims.get(&copy.namespace, &copy.claim).and_then(|claim| claim.metadata.labels.as_ref());
        let labels = copy.labels.as_ref().or(live);
        Some(labels.map_or(copy.time, |labels| {
            logs::oldest_data(world, ceiling, (&copy.namespace, labels), copy.time)
        }))
    }

    /// Returns whether the ceiling removes a copy.
    pub fn is_due(&self, copy: &NodeCopy) -> bool {
        matches!(copy.kind, Kind::Trash | Kind::ReplacedFiles)
            && self.oldest_data(copy).is_some_and(|time| time < self.ceiling.before)
    }

    /// Counts a copy on a node, which has been removed or remains.
    pub fn count(&self, node: &str, copy: &NodeCopy, is_removed: bool, tally: &mut Tally) {
        let Some(time) = self.oldest_data(copy) else { return };
        let NodeCopy { name, namespace, claim, .. } = copy;
        let removal = format!("volume rm {name}");
        let (what, message, command) = match copy.kind {
            _ if time >= self.ceiling.before => return tally.stays(time),
            Kind::Trash => {
                ("trash entry", "it cannot be removed: see the node's log", format!("why node/{node}"))
            }
            Kind::ReplacedFiles => (
                "the undo of restored files in",
                "it is in use, or its volume is not mounted",
                format!("why node/{node}"),
            ),
            Kind::Snapshot => ("snapshot", "it has no object: remove it on that node", removal),
            Kind::Standby => {
                ("standby copy", "its syncs have stopped", format!("why pvc/{claim} -n {namespace}"))
            }
            Kind::Differences => (
                "directory",
                "it may have the only intact version of some pages: check the volume, and delete the directory",
                format!("why node/{node}"),
            ),
            Kind::Superseded => (
                "superseded copy",
                "it may have writes that its volume lacks: remove it on that node",
                removal,
            ),
        };
        let owner = if claim.is_empty() { String::new() } else { format!(" of {namespace}/{claim}") };
        let described = format!("{what} {name}{owner} on node {node}");
        if is_removed {
            tally.remove(described, time, "is deleted");
        } else {
            tally.keep(described, Some(time), message, command);
        }
    }
}

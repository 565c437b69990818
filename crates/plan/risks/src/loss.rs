//! The nodes and disks that are lost together, and the volumes on them.

use std::collections::BTreeSet;
use std::fmt;

use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::World;
use plan_core::nodes::{is_ready, is_silent};
use plan_core::objects::name;
use plan_core::pods::node_name;
use plan_core::storage::capacity::StorageReport;
use plan_core::storage::inventory::pods_using_claim;
use plan_core::storage::provisioner::{disk, is_on_node};

/// Nodes and disks that fail at one instant, without warning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    pub(crate) nodes: BTreeSet<String>,
    /// The node and the `--volume-path` of each disk.
    disks: BTreeSet<(String, String)>,
    pub(crate) is_all: bool,
}

impl Loss {
    /// Parses a comma-separated list of `node/NAME`, `disk/NODE:PATH` and `all`.
    ///
    /// # Errors
    ///
    /// Returns a message if an item is malformed or does not exist.
    pub fn parse(world: &World, text: &str) -> Result<Self, String> {
        let (candidates, mut loss) = (Self::candidates(world), Self::default());
        for item in text.split(',') {
            let found = candidates.iter().find(|known| known.argument() == item.trim_end_matches('/'));
            let found = found.cloned().ok_or_else(|| match item.split_once('/') {
                Some(("node", node)) => format!("there is no node {node:?}: check its name"),
                Some(("disk", disk)) => {
                    format!("there is no disk {disk:?}: use disk/NODE:PATH with a --volume-path of that node")
                }
                _ => format!("cannot lose {item:?}: use node/NAME, disk/NODE:PATH or all"),
            })?;
            loss.nodes.extend(found.nodes);
            loss.disks.extend(found.disks);
            loss.is_all |= found.is_all;
        }
        Ok(loss)
    }

    /// Returns the loss of each node, of each disk other than a data directory's, and of all nodes.
    pub(crate) fn candidates(world: &World) -> Vec<Self> {
        let (mut losses, mut all) = (Vec::new(), Self { is_all: true, ..Self::default() });
        for node in world.nodes.iter() {
            let name = name(&node.metadata).to_owned();
            losses.push(Self { nodes: [name.clone()].into(), ..Self::default() });
            let paths =
                StorageReport::of(node).unwrap_or_default().disks.into_iter().filter_map(|disk| disk.path);
            losses.extend(paths.map(|path| Self { disks: [(name.clone(), path)].into(), ..Self::default() }));
            all.nodes.insert(name);
        }
        losses.push(all);
        losses
    }

    /// Returns the text that [`Loss::parse`] accepts.
    pub(crate) fn argument(&self) -> String {
        let nodes = self.nodes.iter().map(|node| format!("node/{node}"));
        let disks = self.disks.iter().map(|(node, path)| format!("disk/{node}:{path}"));
        if self.is_all { "all".to_owned() } else { Vec::from_iter(nodes.chain(disks)).join(",") }
    }

    /// Returns a clause such as `b returns`.
    pub(crate) fn returns(&self) -> String {
        match (self.nodes.first(), self.nodes.len() + self.disks.len()) {
            (Some(node), 1) => format!("{node} returns"),
            (None, 1) => "the disk returns".to_owned(),
            _ => "they return".to_owned(),
        }
    }

    /// Returns whether a disk is lost without its node.
    pub(crate) fn has_disks(&self) -> bool {
        !self.disks.is_empty()
    }

    /// Returns whether a path on a node is lost. `None` selects the data directory.
    pub(crate) fn includes(&self, node: &str, path: Option<&str>) -> bool {
        let is_below = |disk: &str| {
            path.and_then(|path| path.strip_prefix(disk))
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.nodes.contains(node) || self.disks.iter().any(|(other, disk)| other == node && is_below(disk))
    }

    /// Returns whether a volume's data is lost.
    pub(crate) fn destroys(&self, world: &World, volume: &PersistentVolume) -> bool {
        let selected = world.nodes.iter().filter(|node| is_on_node(volume, node));
        let mut nodes: Vec<&str> = selected.map(|node| name(&node.metadata)).collect();
        let Some(path) = local_path(volume) else {
            // Some CSI drivers store their volumes on one node.
            return matches!(nodes[..], [only] if self.nodes.contains(only));
        };
        let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        if nodes.len() != 1
            && let Some((ns, claim)) =
                claim.and_then(|claim| claim.namespace.as_ref().zip(claim.name.as_ref()))
        {
            nodes = pods_using_claim(world, ns, claim).filter_map(node_name).collect();
        }
        self.is_all || nodes.iter().any(|node| self.includes(node, Some(path)))
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_all {
            return f.write_str("all nodes");
        }
        let nodes = self.nodes.iter().map(|node| format!("node {node}"));
        let disks = self.disks.iter().map(|(node, path)| format!("disk {node}:{path}"));
        f.write_str(&Vec::from_iter(nodes.chain(disks)).join(" and "))
    }
}

/// Returns the location of a volume on its node, or `None` for NFS and CSI volumes.
pub(crate) fn local_path(volume: &PersistentVolume) -> Option<&str> {
    let spec = volume.spec.as_ref()?;
    let local = spec.local.as_ref().map(|local| &*local.path);
    disk(volume).or(local).or(spec.host_path.as_ref().map(|host| &*host.path))
}

/// Returns whether a node is Ready and responds.
pub(crate) fn is_up(world: &World, node: &str) -> bool {
    world.nodes.get("", node).is_some_and(|node| is_ready(node) && !is_silent(node))
}

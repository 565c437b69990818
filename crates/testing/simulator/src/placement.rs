//! Simulates moves, standby syncs and promotions of a pod's two volumes on three nodes. The decisions are those of
//! [`storage_plan::placement`] and [`storage_plan::volume_move`].
//!
//! The leader and the nodes crash between any two durable steps, nodes are declared off and return, moves are
//! cancelled, and the state is restored from any earlier snapshot. Pods ignore the scheduler: one writes on every node
//! that would mount the volumes, judging by a cache that may be stale.

mod api;
mod disk;
mod leader;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use apimachinery::inject::Random;
use k8s_openapi::api::core::v1::PersistentVolume;
use planner::fencing::is_lost;
use serde_json::{Value, json};
use storage_plan::placement::{UNVERIFIED, check_mount, home};

use crate::rng::SimRng;
use api::Api;
use disk::{Disk, Writes};

const NODES: [&str; 3] = ["a", "b", "c"];
/// The names of both the PVCs and their PVs.
const VOLUMES: [&str; 2] = ["data-db-0", "wal-db-0"];
const EVENTS_PER_RUN: usize = 250;

/// Simulates random faults.
///
/// # Errors
///
/// Returns a message if two copies were writable, a write was lost, or a volume did not become writable again.
pub fn simulate_placement(seed: u64) -> Result<(), String> {
    Simulation::new(seed, None).run()
}

/// A deliberate violation of the protocol, which the simulation must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    NodeIgnoresRecord,
    SourceIsNotLocked,
    RestoreIsNotVerified,
    SupersededCopyIsDeleted,
}

#[derive(Default)]
struct Node {
    is_down: bool,
    disks: BTreeMap<&'static str, Disk>,
    cache: BTreeMap<&'static str, Arc<PersistentVolume>>,
}

/// The acknowledged writes of one volume.
#[derive(Default)]
struct History {
    all: Writes,
    /// The writes that the writable copy must have.
    required: Writes,
    /// Whether a restore was verified without a node that was declared off, which may have had newer data.
    has_diverged: bool,
}

struct Simulation {
    rng: SimRng,
    bug: Option<Bug>,
    api: Api,
    nodes: BTreeMap<&'static str, Node>,
    histories: BTreeMap<&'static str, History>,
    snapshots: Vec<[Value; 2]>,
    /// The probability of a crash before each durable step.
    crash_permille: u64,
    /// How often each notable event has occurred.
    counts: BTreeMap<&'static str, u64>,
}

impl Simulation {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let node = |name| {
            let disk = || Disk { volume: (name == NODES[0]).then(Writes::new), ..Disk::default() };
            (name, Node { disks: VOLUMES.map(|volume| (volume, disk())).into(), ..Node::default() })
        };
        Self {
            rng: SimRng::new(Random::seeded(seed)),
            bug,
            api: Api::new(!seed.is_multiple_of(3)),
            nodes: NODES.map(node).into(),
            histories: VOLUMES.map(|volume| (volume, History::default())).into(),
            snapshots: Vec::new(),
            crash_permille: 80,
            counts: BTreeMap::new(),
        }
    }

    fn run(&mut self) -> Result<(), String> {
        for _ in 0..EVENTS_PER_RUN {
            self.random_event();
            self.check()?;
            self.write();
        }
        self.crash_permille = 0;
        self.api.delete_move();
        NODES.into_iter().for_each(|node| self.start(node));
        self.repair_all();
        NODES.into_iter().for_each(|node| self.refresh(node));
        self.check()?;
        for volume in VOLUMES {
            let copies = self.nodes.values().filter(|node| node.disks[volume].volume.is_some()).count();
            if (self.writable(volume).len(), copies) != (1, 1) && !self.histories[volume].has_diverged {
                return Err(format!("{volume} did not converge: {:?}", self.copies(volume)));
            }
        }
        Ok(())
    }

    fn random_event(&mut self) {
        self.api.now += jiff::SignedDuration::from_secs(1);
        let node = *self.rng.pick(&NODES).expect("there are nodes");
        match self.rng.between(0, 99) {
            0..38 => drop(self.advance_move()),
            38..48 => drop(self.sync_standby()),
            48..56 => drop(self.repair_all()),
            56..66 => self.refresh(node),
            66..76 => self.start(node),
            76..78 => self.node(node).is_down = true,
            78..80 => {
                self.node(node).is_down = true;
                self.api.set_node(node, false);
            }
            80..92 => self.api.create_move(&self.random_request(node)),
            92..94 => self.api.delete_move(),
            94..97 => self.snapshots.push(VOLUMES.map(|volume| self.api.volume(volume))),
            _ => self.restore(),
        }
    }

    fn random_request(&self, node: &str) -> Value {
        let source =
            home(&self.api.world, self.api.world.volumes.get("", VOLUMES[0]).expect("the PV exists"));
        match self.rng.between(0, 4) {
            _ if self.nodes[source].is_down => json!({"promote": true}),
            0 => json!({"storageClassName": self.rng.pick(&api::CLASSES)}),
            _ => json!({"toNode": node}),
        }
    }

    fn node(&mut self, name: &str) -> &mut Node {
        self.nodes.get_mut(name).expect("a known node")
    }

    fn disk(&mut self, node: &str, volume: &str) -> &mut Disk {
        self.node(node).disks.get_mut(volume).expect("a known volume")
    }

    fn history(&mut self, volume: &str) -> &mut History {
        self.histories.get_mut(volume).expect("a known volume")
    }

    fn start(&mut self, node: &str) {
        if std::mem::take(&mut self.node(node).is_down) {
            self.api.set_node(node, true);
            self.refresh(node);
        }
    }

    fn refresh(&mut self, node: &str) {
        let cached = |name| (name, Arc::clone(self.api.world.volumes.get("", name).expect("the PV exists")));
        self.node(node).cache = VOLUMES.map(cached).into();
    }

    /// Takes the PVs back to a snapshot. No node starts a pod before it has observed the restored state.
    fn restore(&mut self) {
        for (name, mut volume) in
            VOLUMES.into_iter().zip(self.rng.pick(&self.snapshots).cloned().into_iter().flatten())
        {
            storage_plan::placement::mark_unverified(&mut volume, &self.api.volume(name));
            if self.bug == Some(Bug::RestoreIsNotVerified) {
                apimachinery::patch::merge::apply(
                    &mut volume,
                    &json!({"metadata": {"annotations": {UNVERIFIED: null}}}),
                );
            }
            self.api.put(volume);
        }
        NODES.into_iter().for_each(|node| self.refresh(node));
    }

    /// Returns the running nodes that would mount the volume.
    fn writable(&self, volume: &str) -> Vec<&'static str> {
        let would_mount = |name: &str, node: &Node| {
            let disk = &node.disks[volume];
            let record = disk.placement.as_ref().filter(|_| self.bug != Some(Bug::NodeIgnoresRecord));
            let cached = node.cache.get(volume).filter(|cached| home(&self.api.world, cached) == name);
            !node.is_down
                && disk.volume.is_some()
                && cached.is_some_and(|cached| check_mount(cached, name, record).is_ok())
        };
        self.nodes.iter().filter(|(name, node)| would_mount(name, node)).map(|(name, _)| *name).collect()
    }

    /// Writes to every writable copy.
    fn write(&mut self) {
        for volume in VOLUMES {
            for node in self.writable(volume) {
                let history = self.history(volume);
                let id = history.all.len();
                history.all.insert(id);
                history.required.insert(id);
                self.disk(node, volume).volume.get_or_insert_default().insert(id);
            }
        }
    }

    fn check(&self) -> Result<(), String> {
        for (volume, history) in &self.histories {
            let is_current = |node: &str| {
                let data = self.nodes[node].disks[volume].volume.as_ref();
                history.has_diverged || data.is_some_and(|data| data.is_superset(&history.required))
            };
            match self.writable(volume)[..] {
                [] => {}
                [node] if is_current(node) => {}
                [node] => return Err(format!("node {node} would mount an outdated copy of {volume}")),
                ref nodes => return Err(format!("{volume} is writable on the nodes {nodes:?}")),
            }
            let copies = self.nodes.values().flat_map(|node| node.disks[volume].permanent_copies());
            if copies.flatten().collect::<BTreeSet<_>>().len() < history.all.len() {
                return Err(format!("a write to {volume} is on no disk"));
            }
        }
        Ok(())
    }

    /// Notes that a repair of a restored PV goes ahead without a node that has been involved with the volume.
    fn note_divergence(&mut self, volume: &str) {
        let world = &self.api.world;
        let is_restored = world
            .volumes
            .get("", volume)
            .is_some_and(|volume| planner::objects::annotation(&volume.metadata, UNVERIFIED).is_some());
        let is_missed =
            |(name, node): (&&str, &Node)| is_lost(world, name) && node.disks[volume].placement.is_some();
        let has_diverged =
            is_restored && self.counts.contains_key("promotion") && self.nodes.iter().any(is_missed);
        self.history(volume).has_diverged |= has_diverged;
    }
}

//! The API objects of one state, which convert to a [`World`] for the real decisions.
//!
//! The objects that the model writes have a small form. Those that the real decisions write are JSON.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use apimachinery::patch::merge;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::{Action, Object, World};
use serde_json::{Value, json};
use storage_plan::placement::{CHOSEN_NODE, Placement, mark_after_reset, point_at_lost};
use storage_plan::standby::StandbyCopy;
use storage_plan::volume_move::promotion::ends_with_reset;
use storage_plan::volume_move::{VolumeMove, VolumeMoveSpec};

use crate::clock::timestamp;
use crate::ids::{A, Ids, id_of};
use crate::manifests::{self, NAMESPACE, VOLUMES, WORKLOAD};
use crate::memo::{fingerprint, memoize};
use crate::site::{Kind, Layout};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Condition {
    Ready,
    /// The node has reported the end of `stead down`.
    Down,
    #[default]
    Unknown,
}

/// The progress of `stead down`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Shutdown {
    StoppingPods,
    /// The pods have stopped at this time.
    PodsStopped(i64),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) kind: Kind,
    pub(crate) is_member: bool,
    pub(crate) is_voter: bool,
    pub(crate) is_leader: bool,
    pub(crate) condition: Condition,
    pub(crate) shutdown: Option<Shutdown>,
    pub(crate) is_silent: bool,
    pub(crate) is_off: bool,
    pub(crate) is_unconfirmed: bool,
    pub(crate) is_cordoned: bool,
    /// The time since which its report has the disk of the volumes as failed.
    pub(crate) disk_failure: Option<i64>,
    pub(crate) stop: Option<Stop>,
}

/// A node's confirmation that it has stopped the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Stop {
    pub(crate) request: Timestamp,
    pub(crate) time: i64,
}

impl Node {
    pub(crate) fn is_up(&self) -> bool {
        self.condition == Condition::Ready && !self.is_silent
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Lease {
    /// The witnesses that it declares. The node does not fence itself if there are none.
    pub(crate) witnesses: Ids,
    pub(crate) is_fenced: bool,
    /// The last renewal before the node disconnected, or the first since it connected. No decision needs the others.
    pub(crate) renewed: i64,
    pub(crate) last_contact: Option<i64>,
}

impl Lease {
    pub(crate) fn has_later_contact(&self) -> bool {
        self.last_contact > Some(self.renewed)
    }

    pub(crate) fn object(&self, id: usize) -> Object {
        memoize(&("Lease", id, self), || decode(manifests::lease(id, self)))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PodId {
    pub(crate) created: i64,
    pub(crate) node: usize,
    /// The epoch of the state that created it.
    pub(crate) epoch: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PodPhase {
    Pending,
    Ready,
    /// It has run, and its containers have stopped.
    Unready,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Pod {
    pub(crate) id: PodId,
    pub(crate) phase: PodPhase,
    pub(crate) is_terminating: bool,
}

pub(crate) fn index_of(volume: &str) -> usize {
    VOLUMES.iter().position(|name| *name == volume).expect("a volume")
}

fn decode(mut json: Value) -> Object {
    json["metadata"]["uid"] = json["metadata"]["name"].clone();
    let kind = World::KINDS.iter().find(|known| json["kind"] == known.1).expect("a kind");
    Object::read(*kind, json).expect("a valid object")
}

/// An object that the real decisions write.
struct Stored {
    fingerprint: u64,
    json: Value,
    object: Object,
}

impl Stored {
    fn new(json: Value) -> Rc<Self> {
        Rc::new(Self { fingerprint: fingerprint(&json.to_string()), object: decode(json.clone()), json })
    }

    fn patched(&self, patch: &Value) -> Rc<Self> {
        let mut json = self.json.clone();
        merge::apply(&mut json, patch);
        if let Some(metadata) = json["metadata"].as_object_mut() {
            metadata.remove("uid");
        }
        Self::new(json)
    }

    fn is_named(&self, name: &str) -> bool {
        self.json["metadata"]["name"] == name
    }
}

impl Hash for Stored {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.fingerprint.hash(state);
    }
}

impl PartialEq for Stored {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

#[derive(Clone, PartialEq, Hash)]
pub(crate) struct Objects {
    pub(crate) layout: Layout,
    pub(crate) nodes: Vec<Node>,
    pub(crate) leases: Vec<Lease>,
    pub(crate) pod: Option<Pod>,
    /// The node of each PV.
    pub(crate) homes: Vec<usize>,
    volumes: Vec<Rc<Stored>>,
    standbys: Vec<Option<Rc<Stored>>>,
    moves: Vec<Rc<Stored>>,
}

impl Objects {
    pub(crate) fn new(layout: Layout) -> Self {
        Self {
            layout,
            nodes: layout.kinds().map(|kind| Node { kind, ..Node::default() }).collect(),
            leases: vec![Lease::default(); layout.machines.len()],
            pod: None,
            homes: vec![A; layout.volumes],
            volumes: VOLUMES[..layout.volumes]
                .iter()
                .map(|name| Stored::new(manifests::volume(layout, name, A)))
                .collect(),
            standbys: vec![None; layout.volumes],
            moves: Vec::new(),
        }
    }

    /// Returns the indexes of the volumes.
    pub(crate) fn indexes(&self) -> std::ops::Range<usize> {
        0..self.homes.len()
    }

    /// Returns the node of the PV that commands name.
    pub(crate) fn home(&self) -> usize {
        self.homes[0]
    }

    pub(crate) fn volume(&self, index: usize) -> &PersistentVolume {
        let Object::PersistentVolume(volume) = &self.volumes[index].object else { unreachable!() };
        volume
    }

    pub(crate) fn standby(&self, index: usize) -> Option<&StandbyCopy> {
        let Object::StandbyCopy(copy) = &self.standbys[index].as_ref()?.object else { unreachable!() };
        Some(copy)
    }

    /// Returns the index and the node of each volume that is not on `node`.
    pub(crate) fn volumes_away_from(&self, node: usize) -> Vec<(usize, usize)> {
        self.homes.iter().copied().enumerate().filter(|(_, home)| *home != node).collect()
    }

    pub(crate) fn moves(&self) -> impl Iterator<Item = &VolumeMove> {
        self.moves.iter().map(|stored| {
            let Object::VolumeMove(current) = &stored.object else { unreachable!() };
            &**current
        })
    }

    pub(crate) fn running_moves(&self) -> impl Iterator<Item = &VolumeMove> {
        self.moves().filter(|current| current.is_running())
    }

    /// Returns the pod, unless its node must stop it.
    pub(crate) fn wanted_pod(&self) -> Option<PodId> {
        self.pod.filter(|pod| !pod.is_terminating).map(|pod| pod.id)
    }

    pub(crate) fn world(&self) -> World {
        let mut world = memoize(&self.layout, || {
            let mut world = World::default();
            for json in manifests::constant(self.layout) {
                world.apply_object(decode(json));
            }
            world
        });
        for (id, node) in self.nodes.iter().enumerate() {
            world.apply_object(memoize(&(self.layout, id, node), || {
                decode(manifests::node(self.layout, id, node))
            }));
            world.apply_object(self.leases[id].object(id));
        }
        if let Some(pod) = &self.pod {
            let is_ready =
                pod.phase == PodPhase::Ready && self.nodes[pod.id.node].condition == Condition::Ready;
            let input = ("Pod", self.layout, pod, is_ready);
            world.apply_object(memoize(&input, || decode(manifests::pod(self.layout, pod, is_ready))));
        }
        for stored in self.volumes.iter().chain(self.standbys.iter().flatten()).chain(&self.moves) {
            world.apply_object(stored.object.clone());
        }
        world
    }

    /// Applies a write. Its preconditions hold, because no cache is stale. The writes that it ignores only check or
    /// report something.
    pub(crate) fn execute(&mut self, action: &Action, now: i64) {
        match action {
            Action::Create(json) => self.create(json.clone(), now),
            Action::Patch { target, patch } | Action::PatchStatus { target, patch } => {
                let stored = match &*target.kind {
                    "PersistentVolume" => Some(&mut self.volumes[index_of(&target.name)]),
                    "StandbyCopy" => self.standbys[index_of(&target.name)].as_mut(),
                    "VolumeMove" => self.moves.iter_mut().find(|stored| stored.is_named(&target.name)),
                    _ => None,
                };
                if let Some(stored) = stored {
                    *stored = stored.patched(patch);
                }
            }
            Action::Delete { target, .. } => match &*target.kind {
                "StandbyCopy" => self.standbys[index_of(&target.name)] = None,
                "VolumeMove" => self.moves.retain(|stored| !stored.is_named(&target.name)),
                "Pod" => self.pod = self.pod.map(|pod| Pod { is_terminating: true, ..pod }),
                other => panic!("unexpected deletion of a {other}"),
            },
            _ => {}
        }
    }

    fn create(&mut self, mut json: Value, now: i64) {
        if json["kind"] == "StandbyCopy" {
            let index = index_of(json["metadata"]["name"].as_str().expect("a name"));
            self.standbys[index] = Some(Stored::new(json));
        } else {
            json["metadata"]["creationTimestamp"] = json!(timestamp(now));
            self.moves.push(Stored::new(json));
        }
    }

    /// Creates a move of the volume, as a command does.
    pub(crate) fn request_move(&mut self, index: usize, spec: VolumeMoveSpec, now: i64) {
        let mut json = VolumeMoveSpec { claim_name: VOLUMES[index].to_owned(), ..spec }.manifest(NAMESPACE);
        json["metadata"]["name"] = format!("request-{now}-{}", self.moves.len()).into();
        self.create(json, now);
    }

    /// The model's copies have no path or backing to describe, so the write for a lost owner suits all.
    pub(crate) fn point_at(&mut self, index: usize, world: &World, owner: &Placement, now: i64) {
        let node = world.nodes.get("", &owner.node).expect("a node");
        self.execute(&point_at_lost(self.volume(index), node, owner.generation, timestamp(now)), now);
        self.homes[index] = id_of(&owner.node);
    }

    pub(crate) fn doubt_volume(&mut self) {
        for volume in &mut self.volumes {
            let mut json = volume.json.clone();
            mark_after_reset(&mut json);
            *volume = Stored::new(json);
        }
        self.moves
            .retain(|stored| !matches!(&stored.object, Object::VolumeMove(found) if ends_with_reset(found)));
    }

    /// Chooses the copy on a node, as `stead why` advises.
    pub(crate) fn choose_copy(&mut self, index: usize, node: &str) {
        self.volumes[index] =
            self.volumes[index].patched(&json!({"metadata": {"annotations": {CHOSEN_NODE: node}}}));
    }

    /// Records a sync, which is the final one of `shutdown`.
    pub(crate) fn record_sync(&mut self, index: usize, time: i64, shutdown: Option<&str>) {
        let Some(copy) = &mut self.standbys[index] else { return };
        *copy = memoize(&(&copy, time, shutdown), || {
            let time = apimachinery::time::format_micros(timestamp(time));
            let status =
                json!({"syncTime": time, "finalSync": shutdown, "imagesFetched": true, "images": [WORKLOAD]});
            copy.patched(&json!({"status": status}))
        });
    }
}

//! The executors of one leader and of the nodes that are connected to it.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use plan_core::Action;
use plan_core::fencing::is_lost;
use plan_core::state_restore::check_start;
use storage_plan::failover::{Decision, Group, Trigger, decide};
use storage_plan::placement::{
    Copies, DiskStep, Location, Placement, Repair, check, check_mount, next_repair, preserve_replica,
};
use storage_plan::volume_move::{MovePhase, VolumeMove, promotion};

use crate::checks::Violation;
use crate::objects::{Condition, NAMESPACE, VOLUME};
use crate::site::{Kind, NAMES, Site, id_of, timestamp};

const GENERATION: &str = "stead.dev/volume-generation";
const PROMOTION: &str = "stead.dev/promoting";
/// The number of repairs after which the records are taken not to converge.
const MAX_REPAIRS: usize = 20;

impl Site {
    /// Returns the nodes with volumes that are connected to a leader.
    pub(crate) fn connected(&self, leader: usize) -> Vec<usize> {
        let nodes = self.ids().filter(|id| self.machines[*id].kind != Kind::Witness);
        nodes.filter(|id| self.leader_of(*id) == Some(leader)).collect()
    }

    fn copies(&self, leader: usize) -> Copies {
        self.connected(leader)
            .into_iter()
            .map(|id| (NAMES[id].to_owned(), self.machines[id].disk.report()))
            .collect()
    }

    fn location(&self, leader: usize) -> Location {
        Location::of(self.store(leader).objects.world().volumes.get("", VOLUME).expect("a PV"))
    }

    /// Returns the time at which the timeouts after the last event have expired.
    fn action_time(&self) -> Timestamp {
        timestamp(self.now + 100)
    }

    pub(crate) fn lead(&mut self, leader: usize) -> Result<(), Violation> {
        for node in self.ids() {
            self.update_node(leader, node);
        }
        self.hand_over_vote(leader);
        if self.repair(leader) {
            self.promote(leader, Trigger::Automatic)?;
        }
        self.place_pod(leader)
    }

    fn update_node(&mut self, leader: usize, id: usize) {
        let is_connected = self.leader_of(id) == Some(leader);
        let responds = self.reaches_host(leader, id);
        let renewed = self.end_of_round();
        let store = self.store_mut(leader);
        let witnesses = Some(store.voters.clone()).filter(|voters| voters.len() == 3).unwrap_or_default();
        let objects = &mut store.objects;
        let node = &mut objects.nodes[id];
        if node.is_off || node.is_fenced {
            objects.pod.take_if(|pod| pod.1 == id);
        }
        if !is_connected {
            node.condition = if responds { Condition::NotReady } else { Condition::Silent };
            return;
        }
        node.condition = Condition::Ready;
        node.is_off = false;
        node.is_fenced = false;
        node.is_unconfirmed = false;
        node.renewed = renewed;
        node.witnesses.clone_from(&witnesses);
        let wanted = objects.pod;
        self.machines[id].pod.take_if(|pod| Some(*pod) != wanted);
        self.machines[id].witnesses = witnesses;
    }

    fn hand_over_vote(&mut self, leader: usize) {
        let store = self.store(leader);
        let nodes = &store.objects.nodes;
        let is_successor = |id: &&usize| {
            nodes[**id].kind == Kind::Server
                && !nodes[**id].is_cordoned
                && nodes[**id].condition == Condition::Ready
        };
        let successor = store.members.difference(&store.voters).find(is_successor).copied();
        let voter = store.voters.iter().copied().find(|voter| nodes[*voter].is_cordoned);
        if let Some((successor, voter)) = successor
            .zip(voter)
            .filter(|(one, other)| self.connects(*one, *other) && self.connects(*other, *one))
        {
            self.store_mut(leader).voters = [successor].into();
            self.machines[successor].store = Some(self.store(leader).clone());
            self.machines[voter].store = Some(self.store(leader).clone());
        }
    }

    /// Executes repairs until none is left. Returns whether no obstacle remains.
    fn repair(&mut self, leader: usize) -> bool {
        for _ in 0..MAX_REPAIRS {
            let world = self.store(leader).objects.world();
            let copies = self.copies(leader);
            match next_repair(&world, VOLUME, &copies) {
                None => return true,
                Some(Repair::Wait(_)) => return false,
                Some(Repair::Write(action)) => self.objects(leader).execute(&action),
                Some(Repair::Locate(transition)) => {
                    let volume = world.volumes.get("", VOLUME).expect("a PV");
                    let write =
                        check::write(&world, volume, &copies, &transition).expect("a safe transition");
                    self.objects(leader).execute(&write);
                }
                Some(Repair::Disk(node, steps)) => {
                    let machine = &mut self.machines[id_of(&node)];
                    let had_volume = machine.disk.volume.clone();
                    machine.disk.execute(steps);
                    // The node waits for the pod, which the placement planner deletes.
                    machine.pod.take_if(|_| machine.disk.volume != had_volume);
                }
                Some(Repair::PointAt(owner)) => {
                    let objects = self.objects(leader);
                    objects.home = id_of(&owner.node);
                    objects.annotations.insert(GENERATION.to_owned(), owner.generation.to_string());
                    objects.annotations.remove(PROMOTION);
                }
            }
        }
        panic!("the records do not converge: {self:#?}");
    }

    /// Promotes the standby copy if the decision allows it.
    pub(crate) fn promote(&mut self, leader: usize, trigger: Trigger) -> Result<(), Violation> {
        let world = self.store(leader).objects.world();
        if !is_lost(&world, NAMES[self.store(leader).objects.home]) || !self.repair(leader) {
            return Ok(());
        }
        let group = Group::of(&world, NAMESPACE, VOLUME).expect("a group");
        let Decision::Promote { node, obstacle: None, .. } =
            decide(&world, &group, trigger, self.action_time())
        else {
            return Ok(());
        };
        let mut current = VolumeMove::default();
        current.metadata.namespace = Some(NAMESPACE.to_owned());
        VOLUME.clone_into(&mut current.spec.claim_name);
        current.spec.promote = true;
        let copies = [(VOLUME.to_owned(), self.copies(leader))].into();
        let started = promotion::plan(&world, &current, &copies, self.action_time()).actions;
        let [Action::PatchStatus { patch, .. }, ..] = &started[..] else { panic!("unexpected {started:?}") };
        current.status = serde_json::from_value(patch["status"].clone()).expect("a status");
        if current.status.phase == MovePhase::Stopping {
            for action in promotion::plan(&world, &current, &copies, self.action_time()).actions {
                self.objects(leader).execute(&action);
            }
        }
        if trigger == Trigger::Automatic && self.location(leader).promotion.is_some() {
            self.check_automatic_loss(leader, id_of(group.source), id_of(node))?;
        }
        self.repair(leader);
        Ok(())
    }

    fn place_pod(&mut self, leader: usize) -> Result<(), Violation> {
        let connected = self.connected(leader);
        let created = (self.now, self.store(leader).ancestry.epoch);
        let objects = self.objects(leader);
        let home = objects.home;
        // Only its node can confirm the end of a pod that the volume has left.
        let left_behind = objects.pod.take_if(|pod| pod.1 != home && connected.contains(&pod.1));
        if objects.pod.is_none() && connected.contains(&home) && !objects.nodes[home].is_cordoned {
            objects.pod = Some((created.0, home, created.1));
        }
        let pod = objects.pod.filter(|pod| pod.1 == home && connected.contains(&home));
        if let Some((_, node, _)) = left_behind {
            self.machines[node].pod = None;
        }
        let machine = &self.machines[home];
        if pod.is_none() || machine.pod.is_some() || machine.disk.volume.is_none() {
            return Ok(());
        }
        let world = self.store(leader).objects.world();
        let volume = world.volumes.get("", VOLUME).expect("a PV");
        if check_start(&world, &Pod::default()).is_ok()
            && check_mount(volume, NAMES[home], machine.disk.placement().as_ref()).is_ok()
        {
            self.check_start(leader, home)?;
            self.machines[home].pod = pod;
        }
        Ok(())
    }

    /// Copies the volume into the replica on `target`. Returns whether that was possible.
    fn sync(&mut self, leader: usize, target: usize, time: i64) -> bool {
        let home = self.store(leader).objects.home;
        let world = self.store(leader).objects.world();
        let volume = world.volumes.get("", VOLUME).expect("a PV");
        let copies = self.copies(leader);
        let is_writable =
            check_mount(volume, NAMES[home], self.machines[home].disk.placement().as_ref()).is_ok();
        let has_volume = |id: usize| copies.get(NAMES[id]).map(|copy| copy.has_volume);
        if !is_writable || has_volume(home) != Some(true) || has_volume(target) != Some(false) {
            return false;
        }
        let Some(steps) = preserve_replica(&world, volume, &copies, NAMES[target]) else { return false };
        let data = self.machines[home].disk.volume.clone();
        let disk = &mut self.machines[target].disk;
        disk.execute(steps);
        disk.replica = data.map(|data| (data, time));
        true
    }

    /// Assigns a node to the standby copy if it has none, and syncs it.
    pub(crate) fn sync_standby(&mut self, leader: usize) {
        let connected = self.connected(leader);
        let is_settled = !self.location(leader).is_unsettled();
        let objects = self.objects(leader);
        let home = objects.home;
        if !is_settled || !connected.contains(&home) {
            return;
        }
        let nodes = &objects.nodes;
        objects.standby.take_if(|(node, _)| *node == home || nodes[*node].is_off || nodes[*node].is_fenced);
        let candidates = connected.into_iter().filter(|node| *node != home);
        let best = candidates.min_by_key(|node| nodes[*node].is_cordoned);
        objects.standby = objects.standby.or(best.map(|node| (node, None)));
        let Some((target, _)) = objects.standby else { return };
        let time = self.end_of_round();
        if self.sync(leader, target, time) {
            self.objects(leader).standby = Some((target, Some(time)));
            self.objects(leader).is_found = false;
        }
    }

    /// Moves the volume, if its node and the target are connected.
    pub(crate) fn move_volume(&mut self, leader: usize, target: usize) {
        let home = self.store(leader).objects.home;
        let time = self.now + 2;
        if self.store(leader).objects.nodes[target].is_cordoned || !self.sync(leader, target, time) {
            return;
        }
        self.machines[home].pod = None;
        self.objects(leader).pod.take_if(|pod| pod.1 == home);
        let world = self.store(leader).objects.world();
        let volume = world.volumes.get("", VOLUME).expect("a PV");
        let copies = self.copies(leader);
        let replica = copies[NAMES[target]].replica_time().expect("a replica");
        let handoff = Placement::handoff(&world, volume, &copies, (NAMES[target], replica), timestamp(time));
        self.machines[home].disk.execute(vec![DiskStep::Record(handoff)]);
        self.repair(leader);
    }
}

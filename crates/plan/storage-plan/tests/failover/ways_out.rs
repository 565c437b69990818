//! Checks that a cluster at rest is not stuck: a repair brings it back, and so does a takeover on any server.

use std::hash::Hash;

use storage_plan::placement::{Location, Obstacle, Promotion, Repair, diverged_nodes, next_repair};

use crate::manifests::VOLUMES;
use storage_plan::standby::is_found;

use crate::checks::{Rule, Violation, require};
use crate::clock::INTERVAL;
use crate::ids::{Ids, NAMES};
use crate::memo::memoize;
use crate::site::{Kind, Machine, Site, Status, Store};

/// Returns a store without its times.
fn store_outline(store: &Store) -> impl Hash {
    let objects = &store.objects;
    let volumes = objects.indexes().map(|index| {
        let location = Location::of(objects.volume(index));
        let standby = objects.standby(index);
        (
            objects.homes[index],
            location.doubt.map(|doubt| doubt.as_str()),
            [location.promotion.is_some(), location.is_provisional, location.stop_request.is_some()],
            standby.map(|copy| (&copy.spec.node_name, copy.sync_time().is_some(), is_found(copy))),
        )
    });
    let moves = objects.moves().map(|current| (current.status.phase as u8, current.spec.promote));
    let nodes = objects.nodes.iter().zip(&objects.leases);
    let nodes = nodes.map(|(node, lease)| {
        (node.is_off, node.is_unconfirmed, node.is_cordoned, node.disk_failure.is_some(), lease.is_fenced)
    });
    (
        (objects.layout, store.members, store.voters, store.user_objects, store.competitor.is_some()),
        (Vec::from_iter(volumes), Vec::from_iter(moves), Vec::from_iter(nodes)),
        objects.pod.map(|pod| (pod.id.node, pod.is_terminating)),
    )
}

/// Returns a machine without its times and its process.
fn outline(machine: &Machine) -> impl Hash {
    let slots = machine.disk.slots.iter().map(|slot| {
        let record = slot.record.as_ref().map(|record| (&record.node, record.replica.is_some()));
        (record, [slot.volume.is_some(), slot.replica.is_some(), slot.prepared.is_some()])
    });
    (machine.pod.is_some(), Vec::from_iter(slots), machine.store.as_ref().map(store_outline))
}

impl Site {
    /// Both ways out begin by setting every machine's state. So they are tried only once for clusters that differ in no
    /// more than their current faults and their times.
    pub(crate) fn check_ways_out(&self) -> Result<(), Violation> {
        memoize(&Vec::from_iter(self.machines.iter().map(outline)), || {
            let mut site = self.clone();
            for id in self.ids().filter(|id| self.machines[id].disk.has_failed) {
                site.set_disk_failed(id, false);
            }
            site.clone().check_repair()?;
            let mut servers = self.servers().filter(|id| self.store(id).competitor.is_none()).into_iter();
            servers.try_for_each(|server| site.clone().check_takeover_alone(server))
        })
    }

    fn check_repair(mut self) -> Result<(), Violation> {
        self.cuts = Default::default();
        for id in self.ids() {
            self.boot(id);
        }
        self.end_event();
        self.settle()?;
        if self.servers().all(|id| self.store(id).competitor.is_none()) {
            return self.check_recovery();
        }
        self.servers().into_iter().try_for_each(|chosen| {
            let mut site = self.clone();
            site.choose(chosen);
            site.end_event();
            site.settle()?;
            site.check_recovery()
        })
    }

    /// Chooses a copy if the volume waits for that.
    fn answer_question(&mut self) -> Result<(), Violation> {
        for index in 0..self.layout.volumes {
            let Some(leader) = self.leaders().first() else { return Ok(()) };
            let objects = self.objects(leader);
            let node = match next_repair(&objects.world(), VOLUMES[index], &self.copies(leader, index)) {
                Some(Repair::Wait(Obstacle::MayHaveContinued(_))) => NAMES[objects.homes[index]].to_owned(),
                Some(Repair::Wait(diverged @ Obstacle::Diverged(_))) => {
                    diverged_nodes(&diverged.to_string())[0].to_owned()
                }
                _ => continue,
            };
            self.objects_mut(leader).choose_copy(index, &node);
            self.end_event();
            self.settle()?;
        }
        Ok(())
    }

    fn uncordon(&mut self) -> Result<(), Violation> {
        for leader in
            self.leaders().filter(|leader| self.objects(leader).nodes.iter().any(|node| node.is_cordoned))
        {
            self.objects_mut(leader).nodes.iter_mut().for_each(|node| node.is_cordoned = false);
            self.end_event();
            self.settle()?;
        }
        Ok(())
    }

    fn check_recovery(mut self) -> Result<(), Violation> {
        self.uncordon()?;
        self.answer_question()?;
        let leader = self.leaders().first();
        let has_rejoined = |id: usize| {
            leader.is_some_and(|leader| {
                self.leader_of(id) == Some(leader)
                    && (self.machines[id].kind == Kind::Worker || self.epoch(id) == self.epoch(leader))
            })
        };
        let missing = self.ids().filter(|id| !has_rejoined(id));
        require(missing.is_empty(), Rule::Recovers, || {
            format!("after a repair, {missing:?} have not rejoined")
        })?;
        require(self.writers().len() == 1, Rule::Recovers, || {
            "after a repair, the pod does not run".to_owned()
        })?;
        let mut replicas = self
            .machines
            .iter()
            .filter(|machine| machine.disk.replica().is_some())
            .flat_map(|machine| &machine.disk.slots[0].replica);
        require(replicas.any(|replica| replica.time + INTERVAL >= self.clock.now), Rule::Recovers, || {
            "after a repair, no standby copy is synced".to_owned()
        })
    }

    fn check_takeover_alone(mut self, server: usize) -> Result<(), Violation> {
        for id in self.ids().without(Ids::one(server)) {
            self.stop(id, Status::Off);
        }
        self.boot(server);
        self.end_event();
        let must_run = self.can_run_alone(server);
        self.take_over(server)?;
        self.end_event();
        self.settle()?;
        self.answer_question()?;
        require(self.leaders() == Ids::one(server), Rule::TakesOver, || {
            format!("server {server} does not lead")
        })?;
        require(!must_run || self.machines[server].pod.is_some(), Rule::TakesOver, || {
            format!("server {server} has a copy, but does not run the pod after a takeover")
        })
    }

    fn can_run_alone(&self, server: usize) -> bool {
        let objects = self.objects(server);
        let disk = &self.machines[server].disk;
        // A promotion is never taken back, so one to a lost node waits for that node.
        let is_promoting_other = objects.indexes().any(|index| {
            let promotion = Location::of(objects.volume(index)).promotion;
            matches!(promotion, Some(Promotion::To(handoff)) if handoff.node != NAMES[server])
        });
        let is_owner = objects.homes.iter().all(|home| *home == server)
            && disk
                .slots
                .iter()
                .flat_map(|slot| &slot.record)
                .all(|record| record.is_owned_by(NAMES[server]));
        let has_copy = disk.replica().is_some() || (disk.volume().is_some() && is_owner);
        has_copy && !is_promoting_other && !objects.nodes[server].is_cordoned
    }
}

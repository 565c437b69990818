//! The steps of `stead takeover` and `stead store choose`.
//!
//! The commands' own code needs an API server, so the storage simulator runs it. Here the decisions are the real ones.

use std::rc::Rc;

use plan_core::takeover::{self, Ancestry, Method, Observation, Presence, Takeover};
use storage_plan::failover::{Decision, Group, Trigger, decide};
use storage_plan::volume_move::VolumeMoveSpec;

use crate::checks::Violation;
use crate::clock::timestamp;
use crate::ids::{Ids, NAMES};
use crate::manifests::{NAMESPACE, VOLUMES};
use crate::objects::Condition;
use crate::site::{Site, Status, Step};

/// The time for a running node to connect after a reset.
const CONNECT_TIMEOUT: i64 = 25;
/// The time for an obstacle to end.
const OBSTACLE_TIMEOUT: i64 = 10;
/// The time after which the user gives up on a command that waits.
const COMMAND_TIMEOUT: i64 = 150;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Reset,
    AwaitNodes,
    DeclareOff(Ids),
    /// It began at this time.
    Promote(i64),
}

#[derive(Clone, Copy)]
pub(crate) struct Command {
    pub(crate) server: usize,
    lost: Ids,
    started: i64,
    stage: Stage,
}

impl Site {
    pub(crate) fn unreachable_from(&self, id: usize) -> Ids {
        self.ids().filter(|other| !self.connects(id, other))
    }

    /// Returns the machines whose observations a server can obtain. Authorizing its request takes an API.
    pub(crate) fn observers(&self, id: usize) -> Ids {
        self.ids().filter(|other| {
            let leader = self.leader_of(other);
            other == id || (leader.is_some() && (self.connects(id, other) || leader == self.leader_of(id)))
        })
    }

    fn observe(&self, observer: usize, node: usize) -> Observation {
        let presence = match self.reaches_host(observer, node) {
            false => Presence::Silent,
            true if self.runs(node) => Presence::Running,
            true => Presence::HostOnly,
        };
        Observation { observer: NAMES[observer].to_owned(), node: NAMES[node].to_owned(), presence }
    }

    /// Starts `stead takeover` with all machines that the server cannot reach. Returns whether it is accepted.
    pub(crate) fn take_over(&mut self, server: usize) -> Result<bool, Violation> {
        let lost = self.unreachable_from(server);
        let mut observations = Vec::new();
        for observer in self.observers(server).without(lost) {
            observations.extend(lost.into_iter().map(|node| self.observe(observer, node)));
        }
        let decision = takeover::decide(&Takeover {
            lost: &lost.names(),
            force: lost.all(|node| self.machines[node].status <= Status::Down),
            other_members: &self.store(server).members.without(Ids::one(server)).names(),
            has_quorum: self.quorum(server).is_some(),
            observations: &observations,
        });
        let stage = match decision {
            _ if self.store(server).competitor.is_some() => return Ok(false),
            Err(_) => return Ok(false),
            Ok(Method::Reset) => Stage::Reset,
            Ok(Method::KeepState) => Stage::AwaitNodes,
        };
        self.check_takeover(server, lost)?;
        self.command = Some(Command { server, lost, started: self.clock.now, stage });
        Ok(true)
    }

    /// Starts `stead store choose` on a server, if it knows of competing states.
    pub(crate) fn choose(&mut self, server: usize) {
        let discarded: Vec<u64> = match &self.store(server).competitor {
            Some(competitor) => competitor.epochs(),
            None => {
                let suspended = self.servers().filter(|other| self.store(other).competitor.is_some());
                suspended.into_iter().flat_map(|other| self.store(other).ancestry.epochs()).collect()
            }
        };
        self.facts.user_objects &= self.store(server).user_objects;
        self.reset(server, &discarded);
        self.command =
            Some(Command { server, lost: Ids::NONE, started: self.clock.now, stage: Stage::AwaitNodes });
    }

    pub(crate) fn continue_command(&mut self) -> Option<Step> {
        let command = self.command.take()?;
        let server = command.server;
        if self.clock.is_due(command.started + COMMAND_TIMEOUT) {
            return None;
        }
        if command.stage == Stage::Reset {
            self.reset(server, &[]);
            self.objects_mut(server).doubt_volume();
            self.facts.latest_epoch = self.epoch(server);
            self.command = Some(Command { stage: Stage::AwaitNodes, ..command });
            return Some(Step::Reset);
        }
        self.command = Some(command);
        let leader = self.leader_of(server)?;
        match command.stage {
            Stage::Reset => unreachable!(),
            Stage::AwaitNodes => self.skip_unconnected(leader, command),
            Stage::DeclareOff(remaining) => self.declare_off(leader, command, remaining),
            Stage::Promote(since) => self.request_promotion(leader, command, since),
        }
    }

    fn enter(&mut self, command: Command, stage: Stage) -> Option<Step> {
        self.command = Some(Command { stage, ..command });
        self.continue_command()
    }

    fn skip_unconnected(&mut self, leader: usize, command: Command) -> Option<Step> {
        let objects = self.objects(leader);
        let unconnected = self.ids().filter(|id| {
            objects.nodes[id].is_unconfirmed
                && !objects.nodes[id].is_off
                && objects.leases[id].has_later_contact()
        });
        if unconnected.is_empty() {
            return self.enter(command, Stage::DeclareOff(command.lost));
        }
        if !self.clock.is_due(command.started + CONNECT_TIMEOUT) {
            return None;
        }
        for id in unconnected {
            self.objects_mut(leader).nodes[id].is_unconfirmed = false;
        }
        Some(Step::SkipUnconnected)
    }

    fn declare_off(&mut self, leader: usize, command: Command, remaining: Ids) -> Option<Step> {
        let Some(id) = remaining.first() else { return self.enter(command, Stage::Promote(self.clock.now)) };
        let observers = self.ids().filter(|other| self.leader_of(other) == Some(leader));
        if observers.any(|observer| self.connects(observer, id)) {
            self.command = None;
            return None;
        }
        let node = &mut self.objects_mut(leader).nodes[id];
        node.is_off = true;
        if node.condition == Condition::Ready {
            node.condition = Condition::Unknown;
        }
        self.command = Some(Command { stage: Stage::DeclareOff(remaining.without(Ids::one(id))), ..command });
        Some(Step::DeclareOff(id))
    }

    fn request_promotion(&mut self, leader: usize, command: Command, since: i64) -> Option<Step> {
        let now = self.clock.now;
        let objects = self.objects(leader);
        let Some(index) = objects.indexes().find(|index| command.lost.contains(objects.homes[*index])) else {
            self.command = None;
            return None;
        };
        let world = objects.world();
        let group = Group::of(&world, NAMESPACE, VOLUMES[index]).expect("a group");
        let decision = decide(&world, &group, Trigger::Takeover, timestamp(now));
        let is_blocked = matches!(decision, Decision::Promote { obstacle: Some(_), .. });
        if decision != Decision::AwaitNodes && (!is_blocked || self.clock.is_due(since + OBSTACLE_TIMEOUT)) {
            self.command = None;
        }
        let Decision::Promote { obstacle: None, .. } = decision else { return None };
        self.objects_mut(leader).request_move(
            index,
            VolumeMoveSpec { promote: true, ..VolumeMoveSpec::default() },
            now,
        );
        Some(Step::RequestPromotion)
    }

    /// Makes a server the only one, and restarts it. A choice `discarded` the epochs of competing states.
    fn reset(&mut self, id: usize, discarded: &[u64]) {
        let now = self.clock.now;
        let others = self.ids().without(Ids::one(id));
        // A server without an API has not opened its kubelet port.
        let running =
            others.filter(|other| self.connects(id, other) && self.machines[other].status >= Status::Running);
        let user_object = self.facts.create_user_object();
        let store = self.store_mut(id);
        let random = (id as u64) << 20 | now.unsigned_abs();
        let successor: Ancestry =
            store.ancestry.successor(format!("{id}-{now}"), store.ancestry.epoch, discarded, random);
        store.ancestry = Rc::new(successor);
        store.members = Ids::one(id);
        store.voters = store.members;
        store.competitor = None;
        store.user_objects |= user_object;
        let objects = self.objects_mut(id);
        objects.leases.iter_mut().for_each(|lease| lease.witnesses = Ids::NONE);
        for other in others {
            // The last renewal may be from the same second.
            objects.leases[other].last_contact = Some(now + 1);
        }
        for other in running {
            objects.nodes[other].is_unconfirmed = true;
            objects.nodes[other].is_off = false;
        }
        self.machines[id].status = Status::Killed;
        self.boot(id);
        self.update_links();
    }
}

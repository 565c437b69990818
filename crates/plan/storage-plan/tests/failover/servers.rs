//! The control plane: the comparison of states, elections, votes and replication.

use std::rc::Rc;

use plan_core::takeover::{self, Ancestry, next_step};

use crate::ids::{Ids, MAX_MACHINES};
use crate::leader::Term;
use crate::site::{Kind, Site, Status, Step};

/// The time until a server leads, with the default election timeout.
const ELECTION_TIME: i64 = 3;

/// The connections that follow from the machines' statuses, their states and the cut links.
#[derive(Clone, Default)]
pub(crate) struct Links {
    leaders: Ids,
    /// The leader to which each node agent is connected.
    leader_of: [Option<usize>; MAX_MACHINES],
    /// The members that receive each leader's writes.
    followers: [Ids; MAX_MACHINES],
    /// Whether no server has anything to do until the links change.
    is_stable: bool,
}

impl Site {
    pub(crate) fn servers(&self) -> Ids {
        self.ids().filter(|id| self.machines[id].kind == Kind::Server)
    }

    pub(crate) fn leaders(&self) -> Ids {
        self.links.leaders
    }

    pub(crate) fn leader_of(&self, id: usize) -> Option<usize> {
        self.links.leader_of[id]
    }

    /// Returns the nodes with volumes that are connected to a leader.
    pub(crate) fn connected(&self, leader: usize) -> Ids {
        self.ids().filter(|id| self.leader_of(id) == Some(leader) && self.machines[id].kind != Kind::Witness)
    }

    pub(crate) fn epoch(&self, id: usize) -> u64 {
        self.store(id).ancestry.epoch
    }

    /// Deposes the leaders that lack a quorum, and finds the connections again.
    pub(crate) fn update_links(&mut self) {
        self.links = Links::default();
        for id in self.ids().filter(|id| self.machines[id].status == Status::Leading) {
            let Some(voters) = self.quorum(id) else {
                self.machines[id].status = Status::Running;
                continue;
            };
            self.links.leaders.insert(id);
            self.links.followers[id] =
                voters.into_iter().map(|voter| self.etcd_peers(voter)).fold(Ids::NONE, Ids::union);
        }
        for id in self.ids() {
            self.links.leader_of[id] = match self.machines[id].kind {
                Kind::Server => self.leader_behind(id),
                _ => self.reachable_leaders(id).next(),
            };
        }
    }

    /// Returns whether the machine's etcd runs. A suspended server has stopped it.
    fn has_etcd(&self, id: usize) -> bool {
        let machine = &self.machines[id];
        machine.status > Status::Starting
            && machine.store.as_ref().is_some_and(|store| store.competitor.is_none())
    }

    fn shares_state(&self, one: usize, other: usize) -> bool {
        self.has_etcd(one) && self.has_etcd(other) && self.epoch(one) == self.epoch(other)
    }

    /// Returns the members, including the machine itself, with whose etcd its own can communicate.
    fn etcd_peers(&self, id: usize) -> Ids {
        self.ids().filter(|other| {
            let is_linked = self.connects(id, other) && self.connects(other, id);
            is_linked && self.shares_state(id, other) && self.has_data_dir(id) && self.has_data_dir(other)
        })
    }

    fn newest(&self, members: Ids) -> Option<usize> {
        members.into_iter().max_by_key(|member| self.store(*member).revision)
    }

    /// Returns the voters that a server reaches, if they are a quorum.
    pub(crate) fn quorum(&self, id: usize) -> Option<Ids> {
        let peers = self.etcd_peers(id);
        let all = self.store(self.newest(peers)?).voters;
        let voters = peers.filter(|peer| all.contains(peer));
        (voters.len() * 2 > all.len()).then_some(voters)
    }

    /// Returns the leader that serves the requests sent to a server, which relays them through others if necessary.
    fn leader_behind(&self, server: usize) -> Option<usize> {
        let leader = self.leaders().filter(|leader| self.shares_state(server, leader)).first()?;
        let relays = |relay| {
            self.connects(server, relay) && self.connects(relay, leader) && self.shares_state(server, relay)
        };
        (self.connects(server, leader) || self.servers().any(relays)).then_some(leader)
    }

    fn reachable_leaders(&self, id: usize) -> impl Iterator<Item = usize> {
        let servers = self.servers().filter(|server| self.connects(id, server));
        servers.into_iter().filter_map(|server| self.leader_behind(server))
    }

    pub(crate) fn replicate(&mut self) {
        for leader in self.leaders() {
            self.store_mut(leader).revision += 1;
            for member in self.links.followers[leader].without(Ids::one(leader)) {
                self.machines[member].store = Some(self.store(leader).clone());
            }
        }
    }

    pub(crate) fn update_servers(&mut self) -> Option<Step> {
        if self.links.is_stable {
            return None;
        }
        let starting = self.ids().filter(|id| self.machines[id].status == Status::Starting);
        let step = self.ids().into_iter().find_map(|id| match self.machines[id].kind {
            Kind::Server if self.machines[id].status > Status::Starting && !self.has_data_dir(id) => None,
            Kind::Server if self.runs(id) => self.compare_state(id),
            Kind::Witness if self.has_data_dir(id) => self.follow_leader(id),
            _ => None,
        });
        let step = step.or_else(|| self.elect());
        if step.is_some() || !starting.is_empty() {
            self.update_links();
            return step.or_else(|| self.update_servers());
        }
        self.links.is_stable = self.machines.iter().all(|machine| machine.process.candidate_since.is_none());
        None
    }

    /// Lets a server compare its state with those that are served.
    fn compare_state(&mut self, id: usize) -> Option<Step> {
        let leaders: Vec<usize> = self.reachable_leaders(id).collect();
        let served: Vec<Ancestry> =
            leaders.iter().map(|leader| Ancestry::clone(&self.store(*leader).ancestry)).collect();
        let store = self.store(id);
        let status = match self.machines[id].status {
            _ if store.competitor.is_some() => takeover::Status::Suspended,
            Status::Leading if store.members.len() == 1 => takeover::Status::Serving,
            _ => takeover::Status::Starting,
        };
        match next_step(&store.ancestry, status, &served) {
            takeover::Step::Suspend(index) if store.competitor.as_deref() != Some(&served[index]) => {
                self.store_mut(id).competitor = Some(Rc::clone(&self.store(leaders[index]).ancestry));
                self.machines[id].pod = None;
                self.machines[id].status = Status::AwaitingPeers;
                Some(Step::Suspend(id))
            }
            takeover::Step::Continue | takeover::Step::Suspend(_) => {
                self.machines[id].status = self.machines[id].status.max(Status::AwaitingPeers);
                None
            }
            takeover::Step::Rejoin(index) => {
                if self.objects(leaders[index]).nodes[id].is_off {
                    self.machines[id].pod = None;
                }
                Some(self.rejoin(id, leaders[index]))
            }
        }
    }

    fn follow_leader(&mut self, witness: usize) -> Option<Step> {
        let leader = self.leader_of(witness)?;
        (self.epoch(leader) > self.epoch(witness)).then(|| self.rejoin(witness, leader))
    }

    fn rejoin(&mut self, id: usize, leader: usize) -> Step {
        self.store_mut(leader).members.insert(id);
        self.machines[id].store = Some(self.store(leader).clone());
        self.machines[id].status = Status::Running;
        Step::Rejoin(id)
    }

    /// Elects a leader for a state that has none.
    fn elect(&mut self) -> Option<Step> {
        for id in self.servers() {
            let waited_since = self.machines[id].process.candidate_since.take();
            if !self.has_etcd(id) {
                continue;
            }
            if self.etcd_peers(id).len() * 2 > self.store(id).members.len()
                || self.leader_behind(id).is_some()
            {
                self.machines[id].status = self.machines[id].status.max(Status::Running);
            }
            if self.machines[id].status != Status::Running
                || self.leaders().any(|leader| self.shares_state(id, leader))
            {
                continue;
            }
            let Some(newest) = self.quorum(id).and_then(|voters| self.newest(voters)) else { continue };
            let since = waited_since.unwrap_or(self.clock.now);
            if self.clock.is_due(since + ELECTION_TIME) {
                self.machines[id].store = Some(self.store(newest).clone());
                self.machines[id].status = Status::Leading;
                self.machines[id].process.term = Term::new(self.clock.now);
                return Some(Step::Elect(id));
            }
            self.machines[id].process.candidate_since = Some(since);
        }
        None
    }

    /// Gives three members a vote each. Of two, it moves the only vote away from a drained server.
    pub(crate) fn change_voters(&mut self, leader: usize) -> Option<Step> {
        let store = self.store(leader);
        let nodes = &store.objects.nodes;
        let learners = store.members.without(store.voters);
        if learners.is_empty() || !store.members.without(self.links.followers[leader]).is_empty() {
            return None;
        }
        let can_succeed =
            |id: usize| nodes[id].kind == Kind::Server && !nodes[id].is_cordoned && nodes[id].is_up();
        let voters = if store.members.len() == 3 {
            store.members
        } else if store.voters.all(|voter| nodes[voter].is_cordoned) && learners.all(can_succeed) {
            learners
        } else {
            return None;
        };
        self.store_mut(leader).voters = voters;
        self.replicate();
        self.update_links();
        Some(Step::ChangeVoters)
    }
}

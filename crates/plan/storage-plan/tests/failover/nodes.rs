//! The node agents, and the controllers of Nodes and of the pod.

use crate::checks::Violation;
use crate::controllers::Decisions;
use crate::ids::Ids;
use crate::objects::{Condition, Lease, Node, Pod, PodId, PodPhase, Shutdown};
use crate::site::{Kind, RunningPod, Site, Status, Step, Workload};

/// The time without a response after which a node is silent.
const SILENT_AFTER: i64 = 3;
/// The time without a renewal after which a self-fencing node is Unknown. The model uses it for all nodes.
const UNKNOWN_AFTER: i64 = 30;
/// The time for which `stead down` waits for a leader.
const FINAL_SYNC_TIMEOUT: i64 = 15;

impl Site {
    /// Returns the time since which a leader has had no renewal of a node.
    pub(crate) fn last_heartbeat(&self, leader: usize, node: usize) -> i64 {
        self.store(leader).renewals[node].max(self.machines[leader].process.term.since)
    }

    pub(crate) fn update_node(&mut self, leader: usize, id: usize) -> Option<Step> {
        let store = self.store(leader);
        let old = store.objects.nodes[id];
        let is_member = store.members.contains(id);
        let node = Node { is_member, is_voter: store.voters.contains(id), is_leader: id == leader, ..old };
        if node != old {
            self.objects_mut(leader).nodes[id] = node;
        }
        if self.leader_of(id) == Some(leader) {
            self.register(leader, id).or_else(|| self.report_disk(leader, id))
        } else {
            self.watch_node(leader, id)
        }
    }

    fn register(&mut self, leader: usize, id: usize) -> Option<Step> {
        let store = self.store(leader);
        let process = &self.machines[id].process;
        let old = store.objects.nodes[id];
        let lease = store.objects.leases[id];
        let witnesses =
            if store.voters.len() == 3 && old.kind != Kind::Witness { store.voters } else { Ids::NONE };
        let node = Node {
            condition: Condition::Ready,
            shutdown: process.shutdown,
            is_silent: false,
            is_off: false,
            is_unconfirmed: false,
            ..old
        };
        let is_declared = lease.witnesses == witnesses && process.witnesses == witnesses;
        if node == old && is_declared && !lease.is_fenced && !lease.has_later_contact() {
            return None;
        }
        let now = self.clock.now;
        self.store_mut(leader).renewals[id] = now;
        let objects = self.objects_mut(leader);
        if lease.is_fenced || old.is_off {
            objects.pod.take_if(|pod| pod.id.node == id);
        }
        objects.nodes[id] = node;
        objects.leases[id] = Lease { witnesses, is_fenced: false, renewed: now, ..lease };
        let wanted = objects.wanted_pod();
        self.machines[id].pod.take_if(|pod| Some(pod.id) != wanted);
        self.arm(id, witnesses, now);
        self.facts.announced_shutdowns[id] = node.shutdown.map(|_| self.epoch(leader));
        Some(Step::Register(id))
    }

    fn watch_node(&mut self, leader: usize, id: usize) -> Option<Step> {
        let renewed = self.store(leader).renewals[id];
        if self.objects(leader).leases[id].renewed != renewed {
            self.objects_mut(leader).leases[id].renewed = renewed;
        }
        let objects = self.objects(leader);
        let node = objects.nodes[id];
        let is_lost = node.is_off || (objects.leases[id].is_fenced && node.condition == Condition::Unknown);
        if is_lost && objects.pod.is_some_and(|pod| pod.id.node == id) {
            self.objects_mut(leader).pod = None;
            return Some(Step::DeletePod);
        }
        let since = self.last_heartbeat(leader, id);
        if !node.is_silent && !self.reaches_host(leader, id) && self.clock.is_due(since + SILENT_AFTER) {
            self.objects_mut(leader).nodes[id].is_silent = true;
            return Some(Step::MarkSilent(id));
        }
        if node.condition != Condition::Unknown && self.clock.is_due(since + UNKNOWN_AFTER) {
            self.objects_mut(leader).nodes[id].condition = Condition::Unknown;
            return Some(Step::MarkUnknown(id));
        }
        None
    }

    pub(crate) fn update_pod(
        &mut self,
        leader: usize,
        decisions: &Decisions,
    ) -> Result<Option<Step>, Violation> {
        let objects = self.objects(leader);
        let connected = self.connected(leader);
        let is_unwanted =
            |id: usize| self.machines[id].pod.is_some_and(|pod| Some(pod.id) != objects.wanted_pod());
        if let Some(node) = connected.filter(is_unwanted).first() {
            self.machines[node].pod = None;
            return Ok(Some(Step::StopPod(node)));
        }
        let Some(pod) = objects.pod else {
            return Ok(decisions.can_schedule.then(|| self.create_pod(leader)));
        };
        let node = pod.id.node;
        // Only a StatefulSet waits for the end of a pod that its volume has left.
        let is_replaced = self.layout.workload == Workload::Deployment && node != objects.home();
        if pod.is_terminating && (connected.contains(node) || is_replaced) {
            self.objects_mut(leader).pod = None;
            return Ok(Some(Step::DeletePod));
        }
        if !connected.contains(node) {
            return Ok(None);
        }
        let machine = &self.machines[node];
        let starts = decisions.can_start && machine.pod.is_none() && machine.process.shutdown.is_none();
        if starts {
            self.check_start(leader, node)?;
            self.machines[node].pod = Some(RunningPod { id: pod.id, started: self.clock.now });
        }
        let phase = match pod.phase {
            _ if self.machines[node].pod.is_some() => PodPhase::Ready,
            PodPhase::Pending => PodPhase::Pending,
            PodPhase::Ready | PodPhase::Unready => PodPhase::Unready,
        };
        if phase == pod.phase && !starts {
            return Ok(None);
        }
        self.objects_mut(leader).pod = Some(Pod { phase, ..pod });
        Ok(Some(if starts { Step::StartPod(node) } else { Step::ReportPod }))
    }

    fn create_pod(&mut self, leader: usize) -> Step {
        let id =
            PodId { created: self.clock.now, node: self.objects(leader).home(), epoch: self.epoch(leader) };
        self.objects_mut(leader).pod = Some(Pod { id, phase: PodPhase::Pending, is_terminating: false });
        Step::CreatePod
    }

    /// Executes the next step of a node's command. Each is atomic, but a crash can end the command between two.
    pub(crate) fn change_disks(&mut self) -> Option<Step> {
        let id = self.machines.iter().position(|machine| !machine.process.disk_steps.is_empty())?;
        let machine = &mut self.machines[id];
        let (index, step) = machine.process.disk_steps.remove(0);
        machine.disk.slots[index].execute(step);
        if machine.disk.slots[index].volume.is_none() {
            // The node has waited for the pod, which the placement planner deletes.
            machine.pod = None;
        }
        Some(Step::ChangeDisk(id))
    }

    /// Takes the next step of a `stead down`. A leader has made the final sync by then, if that is possible.
    pub(crate) fn continue_shutdowns(&mut self) -> Option<Step> {
        self.ids().into_iter().find_map(|id| match self.machines[id].process.shutdown? {
            Shutdown::StoppingPods => {
                self.machines[id].pod = None;
                self.machines[id].process.shutdown = Some(Shutdown::PodsStopped(self.clock.now));
                Some(Step::StopPod(id))
            }
            Shutdown::PodsStopped(time) => {
                let is_over = self.leader_of(id).is_some() || self.clock.is_due(time + FINAL_SYNC_TIMEOUT);
                is_over.then(|| self.end_shutdown(id))
            }
        })
    }

    fn end_shutdown(&mut self, id: usize) -> Step {
        if let Some(leader) = self.leader_of(id) {
            let objects = self.objects_mut(leader);
            objects.nodes[id].condition = Condition::Down;
            objects.nodes[id].shutdown = None;
            objects.pod.take_if(|pod| pod.id.node == id);
            self.replicate();
        }
        self.stop(id, Status::Down);
        self.update_links();
        Step::EndShutdown(id)
    }
}

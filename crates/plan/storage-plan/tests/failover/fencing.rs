//! The fencing protocol, between the nodes, their witnesses and the leader.

use plan_core::fencing::contacts::should_withhold;
use plan_core::fencing::witnesses::{FenceDeadline, FencePolicy, WitnessReport};
use plan_core::fencing::{AUTO_FENCE_TIMEOUT, LAST_CONTACT, failover_timeout};
use plan_core::{Action, Object};
use planner::fencing::{ExpiredLease, LeaseObservations};

use crate::clock::{duration, seconds, timestamp};
use crate::ids::{Ids, NAMES};
use crate::memo::memoize;
use crate::site::{Site, Step};

pub(crate) fn policy(witnesses: Ids) -> FencePolicy {
    FencePolicy { timeout: AUTO_FENCE_TIMEOUT, witnesses: witnesses.names() }
}

impl Site {
    /// Records a renewal that declares these witnesses.
    pub(crate) fn arm(&mut self, node: usize, witnesses: Ids, sent: i64) {
        let machine = &mut self.machines[node];
        machine.process.witnesses = witnesses;
        machine.deadline = (!witnesses.is_empty()).then(|| {
            let mut deadline = FenceDeadline::default();
            deadline.on_renewed(duration(sent) + AUTO_FENCE_TIMEOUT, Some(policy(witnesses)));
            deadline
        });
    }

    /// Plays the renewals and the contacts with witnesses from now on, of which the last are sent at `until`.
    pub(crate) fn extend_deadlines(&mut self, until: i64) {
        for node in self.ids() {
            let Some(leader) = self.leader_of(node) else {
                self.contact_witnesses(node, until);
                continue;
            };
            self.store_mut(leader).renewals[node] = until;
            let witnesses = self.machines[node].process.witnesses;
            if !witnesses.is_empty() {
                self.arm(node, witnesses, until);
            }
        }
    }

    /// Sets a timer for the deadline of each node that has neither a leader nor its witnesses' backing.
    pub(crate) fn set_deadline_timers(&mut self) {
        for node in self.ids() {
            if self.leader_of(node).is_none()
                && !self.contact_witnesses(node, self.clock.now)
                && let Some(deadline) = &self.machines[node].deadline
            {
                self.clock.set_timer(seconds(deadline.at()));
            }
        }
    }

    /// Returns whether the witnesses extend the node's deadline.
    fn contact_witnesses(&mut self, node: usize, sent: i64) -> bool {
        let reached = self.machines[node].process.witnesses.filter(|witness| self.connects(node, witness));
        let withholding =
            self.leaders().filter(|leader| self.machines[leader].process.term.withheld.contains(node));
        let mut responders = Ids::NONE;
        for id in reached {
            let is_withheld = withholding.any(|leader| self.connects(leader, id));
            let witness = &mut self.machines[id];
            let uptime = duration(sent - witness.process.started);
            if is_withheld {
                witness.process.contacts.withhold(NAMES[node], uptime);
            }
            if witness.process.contacts.record(NAMES[node], uptime) {
                witness.last_contacts[node] = Some(sent);
                responders.insert(id);
            }
        }
        let now = duration(self.clock.now);
        let deadline = self.machines[node].deadline.as_mut();
        deadline.is_some_and(|deadline| deadline.on_witnessed(duration(sent), now, &responders.names()))
    }

    /// Kills the pods whose deadline has passed. Their nodes then stop contacting the witnesses.
    pub(crate) fn enforce_deadlines(&mut self) -> Option<Step> {
        let mut step = None;
        for machine in &mut self.machines {
            if machine.deadline.take_if(|deadline| deadline.at().as_secs() <= self.clock.now).is_some() {
                machine.process.witnesses = Ids::NONE;
                step = machine.pod.take().map(|_| Step::Fence).or(step);
            }
        }
        step
    }

    /// Marks an expired lease if the witnesses confirm that, and otherwise has them withhold their backing.
    pub(crate) fn watch_lease(&mut self, leader: usize, node: usize) -> Option<Step> {
        let was_withheld = self.term(leader).withheld.contains(node);
        self.term(leader).withheld.remove(node);
        let expired = self.expired_lease(leader, node)?;
        let mut reports = Vec::new();
        for witness in
            self.objects(leader).leases[node].witnesses.filter(|witness| self.connects(leader, witness))
        {
            let report = self.query_witness(witness, node);
            self.clock.set_timer(
                self.clock.now + seconds(failover_timeout(expired.policy.timeout) - report.silence),
            );
            reports.push(report);
            if expired.policy.is_confirmed(&reports) {
                let mark = expired.mark_with(&reports, timestamp(self.clock.now));
                let Action::Patch { patch, .. } = mark else { panic!("unexpected {mark:?}") };
                let contact = patch["metadata"]["annotations"][LAST_CONTACT]
                    .as_str()
                    .and_then(apimachinery::time::parse);
                let lease = &mut self.objects_mut(leader).leases[node];
                lease.is_fenced = true;
                lease.last_contact = contact.map(jiff::Timestamp::as_second).or(lease.last_contact);
                return Some(Step::MarkFenced(node));
            }
        }
        let objects = self.objects(leader);
        if !memoize(&(&objects.nodes, node), || should_withhold(&objects.world(), NAMES[node])) {
            return None;
        }
        self.term(leader).withheld.insert(node);
        (!was_withheld).then_some(Step::Withhold(node))
    }

    fn expired_lease(&mut self, leader: usize, node: usize) -> Option<ExpiredLease> {
        let lease = self.objects(leader).leases[node];
        if lease.witnesses.is_empty() || lease.is_fenced || self.leader_of(node) == Some(leader) {
            return None;
        }
        let Object::Lease(lease) = lease.object(node) else { unreachable!() };
        let mut observations = LeaseObservations::default();
        observations.observe_lease(&lease, duration(self.last_heartbeat(leader, node)));
        let (mut expired, next) = observations.due(duration(self.clock.now), timestamp(self.clock.now));
        if let Some(next) = next {
            self.clock.set_timer(seconds(next));
        }
        expired.pop()
    }

    fn query_witness(&self, id: usize, node: usize) -> WitnessReport {
        let witness = &self.machines[id];
        let now = self.clock.now;
        WitnessReport {
            witness: NAMES[id].to_owned(),
            silence: witness.process.contacts.silence(NAMES[node], duration(now - witness.process.started)),
            contact_age: witness.last_contacts[node].map(|time| duration(now - time)),
            latency: duration(0),
        }
    }
}

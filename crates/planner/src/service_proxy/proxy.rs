//! What one node's kernel is to do, brought up to date change by change.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::places::{Queue, Slot};
use super::wanted::{Owner, Wanted, wanted};
use super::{
    Changed, HealthCheck, HostAddresses, Place, Purpose, Refusal, Rule, balancers, reasons, way_out,
};
use crate::objects::spoken;
use crate::plan::Plan;
use crate::world::{Key, World};

/// All that the kernel of one node is to do, and what cannot be.
///
/// A turn goes so: [`Proxy::update`] with what changed, [`Proxy::claims`], [`Proxy::set_taken`] with what somebody
/// else has of them, then [`Proxy::decide`] for the kernel and [`Proxy::statuses`] for people.
#[derive(Debug)]
pub struct Proxy {
    node: String,
    host: HostAddresses,
    owners: BTreeMap<Owner, Wanted>,
    /// The services that have an endpoint in each pod.
    by_pod: BTreeMap<Key, BTreeSet<Key>>,
    slots: BTreeMap<Slot, Queue>,
    /// Places of the host that are given to somebody here.
    claimed: BTreeSet<Place>,
    /// Those among them that nobody has asked the kernel for yet, or that are to be given up.
    unclaimed: BTreeSet<Place>,
    /// Those that a process of the machine has.
    taken: BTreeSet<Place>,
    verdicts: BTreeMap<Owner, Verdict>,
    undecided: BTreeSet<Owner>,
    /// Services whose status may have to say something else.
    untold: BTreeSet<Key>,
    rules: BTreeMap<Place, Rule>,
    health_checks: BTreeMap<u16, HealthCheck>,
}

/// What an owner got, and why not the rest.
#[derive(Debug, Default)]
struct Verdict {
    places: Vec<Place>,
    refusals: Vec<Refusal>,
}

/// Ports of the host that are to be held so that nobody else can listen there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims {
    /// Those that are needed no more.
    pub given_up: Vec<Place>,
    /// New ones, and those that somebody had the last time.
    pub wanted: Vec<Place>,
}

impl Proxy {
    /// For the node of this name; it knows nothing yet.
    pub fn new(node: &str, host: HostAddresses) -> Self {
        Self {
            node: node.to_owned(),
            host,
            owners: BTreeMap::new(),
            by_pod: BTreeMap::new(),
            slots: BTreeMap::new(),
            claimed: BTreeSet::new(),
            unclaimed: BTreeSet::new(),
            taken: BTreeSet::new(),
            verdicts: BTreeMap::new(),
            undecided: BTreeSet::new(),
            untold: BTreeSet::new(),
            rules: BTreeMap::new(),
            health_checks: BTreeMap::new(),
        }
    }

    /// Looks at what changed, or at everything when the host has other addresses than before.
    pub fn update(&mut self, world: &World, host: HostAddresses, changed: Changed) {
        let mut slots = BTreeSet::new();
        let mut changed = changed;
        if host != self.host {
            self.host = host;
            changed = Changed::all(world);
            for owner in std::mem::take(&mut self.owners).into_keys() {
                match owner {
                    Owner::Service(key) => changed.services.insert(key),
                    Owner::Pod(key) => changed.pods.insert(key),
                };
            }
            self.by_pod.clear();
            self.health_checks.clear();
            self.slots.values_mut().for_each(|queue| queue.waiting.clear());
            slots.extend(self.slots.keys().copied());
        }
        let Changed { mut services, pods } = changed;
        services.extend(pods.iter().filter_map(|pod| self.by_pod.get(pod)).flatten().cloned());
        self.untold.extend(services.iter().cloned());
        for owner in services.into_iter().map(Owner::Service).chain(pods.into_iter().map(Owner::Pod)) {
            self.renew(world, owner, &mut slots);
        }
        slots.into_iter().for_each(|slot| self.settle(slot));
    }

    /// Finds out what an owner wants now, and notes the slots that this concerns.
    fn renew(&mut self, world: &World, owner: Owner, slots: &mut BTreeSet<Slot>) {
        let new = wanted(world, &self.node, &self.host, &owner);
        let old = self.owners.remove(&owner);
        if new.is_none() && old.is_none() && !self.verdicts.contains_key(&owner) {
            return;
        }
        if let Some(old) = &old {
            self.forget(old, slots);
        }
        if let Some(new) = new {
            self.note(&new, slots);
            self.owners.insert(owner.clone(), new);
        }
        self.undecided.insert(owner);
    }

    fn forget(&mut self, old: &Wanted, slots: &mut BTreeSet<Slot>) {
        for slot in old.rules.iter().map(|rule| Slot::of(rule, &self.host)) {
            self.slots.entry(slot).or_default().waiting.remove(&old.turn);
            slots.insert(slot);
        }
        if let Owner::Service(service) = &old.turn.owner {
            for pod in &old.pods {
                let services = self.by_pod.entry(pod.clone()).or_default();
                services.remove(service);
                if services.is_empty() {
                    self.by_pod.remove(pod);
                }
            }
        }
        if let Some((port, check)) = &old.health_check
            && self.health_checks.get(port) == Some(check)
        {
            self.health_checks.remove(port);
        }
    }

    fn note(&mut self, new: &Wanted, slots: &mut BTreeSet<Slot>) {
        for slot in new.rules.iter().map(|rule| Slot::of(rule, &self.host)) {
            self.slots.entry(slot).or_default().waiting.insert(new.turn.clone());
            slots.insert(slot);
        }
        if let Owner::Service(service) = &new.turn.owner {
            for pod in &new.pods {
                self.by_pod.entry(pod.clone()).or_default().insert(service.clone());
            }
        }
        self.health_checks.extend(new.health_check.clone());
    }

    /// Gives the places of a slot anew.
    fn settle(&mut self, slot: Slot) {
        let Some(queue) = self.slots.get_mut(&slot) else { return };
        let before: Vec<Place> = queue.places().collect();
        if queue.settle(slot, &self.owners) {
            self.undecided.extend(queue.waiting.iter().map(|turn| turn.owner.clone()));
        }
        if let Slot::OfHost(..) = slot {
            let after: Vec<Place> = queue.places().collect();
            for at in &before {
                self.claimed.remove(at);
            }
            self.claimed.extend(&after);
            self.unclaimed.extend(before.iter().filter(|at| !after.contains(at)));
            self.unclaimed.extend(after.iter().filter(|at| !before.contains(at)));
        }
        if queue.waiting.is_empty() {
            self.slots.remove(&slot);
        }
    }

    /// What changed of the host's ports that nobody else may have.
    pub fn claims(&mut self) -> Claims {
        let changed = std::mem::take(&mut self.unclaimed);
        let (wanted, given_up): (Vec<Place>, Vec<Place>) =
            changed.union(&self.taken).copied().partition(|at| self.claimed.contains(at));
        Claims { given_up, wanted }
    }

    /// Says which of the [claims](Self::claims) that were wanted last are a process's of this machine.
    pub fn set_taken(&mut self, taken: &[Place]) {
        let taken: BTreeSet<Place> = taken.iter().copied().collect();
        for at in taken.symmetric_difference(&self.taken) {
            let holder =
                self.slots.get(&Slot::OfHost(at.protocol, at.port)).and_then(|queue| queue.holder(*at));
            self.undecided.extend(holder.map(|(_, owner)| owner.clone()));
        }
        self.taken = taken;
    }

    /// Whether somebody else has a port that is wanted here.
    pub fn is_missing_ports(&self) -> bool {
        !self.taken.is_empty()
    }

    /// Decides what is open, and answers with the places that lead elsewhere than before; `None`: nowhere. Host ports
    /// that pods do not get since then are told as well.
    pub fn decide(&mut self) -> (Vec<(Place, Option<Rule>)>, Vec<Refusal>) {
        let mut before: BTreeMap<Place, Option<Rule>> = BTreeMap::new();
        let (mut after, mut refused) = (Vec::new(), Vec::new());
        for owner in std::mem::take(&mut self.undecided) {
            let (rules, refusals) = self.judge(&owner);
            let verdict = Verdict { places: rules.iter().map(|rule| rule.at).collect(), refusals };
            let old = self.verdicts.remove(&owner).unwrap_or_default();
            for at in old.places {
                before.insert(at, self.rules.remove(&at));
            }
            after.extend(rules);
            match &owner {
                Owner::Service(service) => drop(self.untold.insert(service.clone())),
                Owner::Pod(_) => {
                    let new = verdict.refusals.iter().filter(|refusal| !old.refusals.contains(refusal));
                    refused.extend(new.cloned());
                }
            }
            if !verdict.places.is_empty() || !verdict.refusals.is_empty() {
                self.verdicts.insert(owner, verdict);
            }
        }
        for rule in after {
            before.entry(rule.at).or_default();
            self.rules.insert(rule.at, rule);
        }
        let changes = before.into_iter().filter(|(at, old)| self.rules.get(at) != old.as_ref());
        (changes.map(|(at, _)| (at, self.rules.get(&at).cloned())).collect(), refused)
    }

    /// What an owner gets of what it wants, and why not the rest. A load balancer has all of its ports or none.
    fn judge(&self, owner: &Owner) -> (Vec<Rule>, Vec<Refusal>) {
        let Some(wanted) = self.owners.get(owner) else { return Default::default() };
        let (mut rules, mut refusals): (Vec<Rule>, Vec<Refusal>) = (Vec::new(), wanted.refusals.clone());
        let mut given = BTreeSet::new();
        for rule in &wanted.rules {
            let queue = self.slots.get(&Slot::of(rule, &self.host));
            let Some((at, holder)) = queue.and_then(|queue| queue.holder(rule.at)) else { continue };
            let has_process = holder == owner && self.taken.contains(at);
            let by = if has_process {
                "a process of this machine".to_owned()
            } else if holder != owner {
                self.name(holder)
            } else {
                // A service may name the host's address once more among its external ones.
                if *at == rule.at && given.insert(rule.at) {
                    rules.push(rule.clone());
                }
                continue;
            };
            refusals.push(Refusal {
                at: rule.at,
                purpose: rule.purpose,
                owner: rule.owner.clone(),
                reason: reasons::PORT_TAKEN,
                message: format!("port {} is taken by {by}", rule.at),
                fix: way_out(rule.purpose, has_process),
            });
        }
        if refusals.iter().any(|refusal| refusal.purpose == Purpose::Balancer) {
            rules.retain(|rule| rule.purpose != Purpose::Balancer);
        }
        (rules, refusals)
    }

    fn name(&self, owner: &Owner) -> String {
        let first = self.owners.get(owner).and_then(|wanted| wanted.rules.first());
        let about = first.map(|rule| &rule.owner);
        about.map_or_else(String::new, |about| format!("{} of namespace {}", spoken(about), about.namespace))
    }

    /// Where each place leads.
    pub fn rules(&self) -> &BTreeMap<Place, Rule> {
        &self.rules
    }

    /// What balancers elsewhere are answered, by port.
    pub fn health_checks(&self) -> &BTreeMap<u16, HealthCheck> {
        &self.health_checks
    }

    /// The statuses that services should have by now, as writes, and events for those whose ports are taken. Only
    /// services that something changed for are looked at, until [`Self::told`] says that this was written.
    pub fn statuses(&self, world: &World, now: Timestamp) -> Plan {
        let mut plan = Plan { independent: true, ..Plan::default() };
        for key in &self.untold {
            let Some(service) = world.services.get(&key.namespace, &key.name) else { continue };
            let verdict = self.verdicts.get(&Owner::Service(key.clone()));
            let places = verdict.into_iter().flat_map(|verdict| &verdict.places);
            let rules = places.filter_map(|at| self.rules.get(at));
            let given =
                rules.filter(|rule| rule.purpose == Purpose::Balancer).filter_map(|rule| rule.at.address);
            let mut given = given.collect();
            balancers::spread(world, service, (&self.node, &self.host.others), &mut given);
            let refused = verdict.map_or(&[][..], |verdict| &verdict.refusals);
            balancers::do_plan_status(service, &given, refused, now, &mut plan);
        }
        plan
    }

    /// How many services [`Self::statuses`] looks at.
    #[cfg(test)]
    pub(super) fn untold(&self) -> usize {
        self.untold.len()
    }

    /// The plan of [`Self::statuses`] has been carried out.
    pub fn told(&mut self) {
        self.untold.clear();
    }
}

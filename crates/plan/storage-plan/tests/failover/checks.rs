//! The rules. They read the writes that the disks really have and the pods that really run, and no lineage.
//!
//! `cargo xtask mutate failover` shows for each rule a bug in the real code that violates it.

use crate::clock::INTERVAL;
use crate::disk::Data;
use crate::ids::{Ids, MAX_MACHINES};
use crate::promises::Promise;
use crate::site::Site;

/// The number of steps within which the cluster must come to rest.
const MAX_STEPS: usize = 150;
/// The longest loss that the manual allows an automatic promotion: two intervals and a minute until the source was last
/// seen, and then the fence timeout.
const MAX_AUTOMATIC_LOSS: i64 = 2 * INTERVAL + 60 + 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    /// Two pods run only after a takeover, and only until their sides are in contact.
    OneWriter,
    /// A takeover is refused while a node reaches a machine on which the pod runs.
    Veto,
    /// Some disk has every acknowledged write.
    KeepsWrites,
    /// No copy is promoted or mounted while a connected node that could run the pod has a newer one.
    NewestCopy,
    /// A pod starts only on volumes from one instant.
    OneInstant,
    /// A record that cannot be read permits no step that its content would forbid.
    FailedRead,
    /// Some server has every object that the user created, unless the user has chosen another state.
    KeepsState,
    /// A pod on a node that the survivor reaches runs after a takeover, with all its writes.
    KeepsRunning,
    /// An automatic promotion loses no more than the age limit allows.
    AgeLimit,
    /// An automatic promotion loses nothing after a shutdown that the leader knew of, unless the disk has failed.
    FinalSync,
    /// With a leader, a running pod is on a node that is connected to it, or that cannot fence itself.
    OneSideServes,
    /// In a healthy cluster that fences, `risks` promises an automatic failover.
    Promised,
    /// The pod runs without a user wherever `risks` has promised that, and as soon.
    PredictedRecovery,
    /// An automatic promotion loses no more than `risks` has predicted.
    PredictedLoss,
    /// Without further events, the cluster stops taking steps.
    ComesToRest,
    /// After all machines and links are repaired, the pod runs and has a current standby copy.
    Recovers,
    /// After the loss of all other machines, a takeover runs the pod on any server that has a copy.
    TakesOver,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Violation {
    pub(crate) rule: Rule,
    pub(crate) message: String,
}

pub(crate) fn require(
    condition: bool,
    rule: Rule,
    message: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if condition { Ok(()) } else { Err(Violation { rule, message: message() }) }
}

/// What has happened, as only the checks know it.
#[derive(Clone, Default)]
pub(crate) struct Facts {
    pub(crate) acknowledged: Data,
    /// The bits of [`crate::site::Store::user_objects`] that must not be lost.
    pub(crate) user_objects: u64,
    created_objects: u32,
    has_taken_over: bool,
    /// The epoch that the last takeover has created.
    pub(crate) latest_epoch: u64,
    /// For each node, the epoch of the state that knows of its shutdown.
    pub(crate) announced_shutdowns: [Option<u64>; MAX_MACHINES],
    /// The prediction for the last event.
    pub(crate) promise: Option<Promise>,
    /// The data of a pod that the last event, a takeover, must not disturb.
    pub(crate) undisturbed: Option<Data>,
}

impl Facts {
    pub(crate) fn create_user_object(&mut self) -> u64 {
        let object = 1 << self.created_objects;
        self.created_objects += 1;
        self.user_objects |= object;
        object
    }
}

impl Site {
    pub(crate) fn check_step(&self) -> Result<(), Violation> {
        require(self.steps < MAX_STEPS, Rule::ComesToRest, || "the steps do not end".to_owned())?;
        let writers = self.writers();
        require(writers.len() <= 1 || self.facts.has_taken_over, Rule::OneWriter, || {
            format!("pods run on {writers:?}")
        })?;
        for (run, index) in self
            .facts
            .acknowledged
            .runs
            .iter()
            .flat_map(|run| (0..self.layout.volumes).map(move |index| (run, index)))
        {
            let mut copies = self.machines.iter().flat_map(|machine| machine.disk.slots[index].copies());
            require(copies.any(|data| data.end_of(*run) == run.until), Rule::KeepsWrites, || {
                format!("no disk has the last writes on {} any more", run.node)
            })?;
        }
        let stored = self.servers().into_iter().fold(0, |all, server| all | self.store(server).user_objects);
        require(self.facts.user_objects & !stored == 0, Rule::KeepsState, || {
            "no server has the objects that were created after a takeover".to_owned()
        })
    }

    pub(crate) fn check_rest(&mut self) -> Result<(), Violation> {
        let writers = self.writers();
        for one in writers {
            let is_in_contact = |other: usize| match [one, other].map(|id| self.leader_of(id)) {
                [Some(x), Some(y)] => x == y || (self.connects(x, y) && self.connects(y, x)),
                _ => false,
            };
            require(!writers.without(Ids::one(one)).any(is_in_contact), Rule::OneWriter, || {
                format!("pods still run on {writers:?}")
            })?;
            let witnesses = self.machines[one].process.witnesses;
            let can_withhold = |leader: usize| self.objects(leader).leases[one].witnesses == witnesses;
            let is_left_out =
                self.leader_of(one).is_none() && !witnesses.is_empty() && self.leaders().any(can_withhold);
            require(!is_left_out, Rule::OneSideServes, || {
                format!("the pod on {one} is in no Service, and is not replaced")
            })?;
        }
        if let Some(data) = self.facts.undisturbed.take() {
            let continues = |node: usize| data.missing_from(self.volume_on(node)).is_none();
            require(writers.any(continues), Rule::KeepsRunning, || {
                format!("the takeover has stopped the pod or lost its writes; it runs on {writers:?}")
            })?;
        }
        self.facts.promise.take().map_or(Ok(()), |promise| self.check_promise(&promise))
    }

    fn volume_on(&self, node: usize) -> &Data {
        self.machines[node].disk.slots[0].volume.as_ref().expect("a volume")
    }

    /// Returns whether a leader could know of every takeover. Otherwise, and after the user has chosen its state, it
    /// may pass over the writes of another side, which must only be kept.
    fn has_latest_state(&self, leader: usize) -> bool {
        self.epoch(leader) == self.facts.latest_epoch
    }

    /// Returns the data with which a promotion continues. A volume may have reached the node already.
    fn replica_on(&self, node: usize) -> &Data {
        let mut replicas = self.machines[node].disk.slots.iter().filter_map(|slot| slot.replica.as_ref());
        &replicas.next().expect("a replica").data
    }

    /// Checks a pod that is about to start.
    pub(crate) fn check_start(&self, leader: usize, node: usize) -> Result<(), Violation> {
        require(self.machines[node].disk.volume().is_some(), Rule::OneInstant, || {
            format!("the pod starts on {node} with volumes from different instants")
        })?;
        self.check_is_newest(leader, node, self.volume_on(node))
    }

    /// Checks the copy that a promotion has chosen.
    pub(crate) fn check_choice(&self, leader: usize, target: usize) -> Result<(), Violation> {
        self.check_is_newest(leader, target, self.replica_on(target))
    }

    fn check_is_newest(&self, leader: usize, node: usize, own: &Data) -> Result<(), Violation> {
        let is_newer = |data: &Data| own.missing_from(data).is_none() && data.missing_from(own).is_some();
        let newer = self.connected(leader).filter(|id| {
            let disk = &self.machines[id].disk;
            let other = self.objects(leader).nodes[id];
            // The source of a move is on its way to the trash, and only a user takes it from there.
            let has_handed_over =
                disk.slots.iter().flat_map(|slot| &slot.record).any(|record| record.replica.is_some());
            let is_available = !other.is_cordoned && other.disk_failure.is_none() && !disk.has_failed;
            is_available && !has_handed_over && disk.volume().into_iter().chain(disk.replica()).any(is_newer)
        });
        require(newer.is_empty() || !self.has_latest_state(leader), Rule::NewestCopy, || {
            format!("the volume continues on {node}, but {newer:?} has a newer copy")
        })
    }

    /// Checks the writes that a promotion is about to give up.
    pub(crate) fn check_automatic_promotion(
        &mut self,
        leader: usize,
        target: usize,
    ) -> Result<(), Violation> {
        let objects = self.objects(leader);
        let source = objects.homes.iter().copied().find(|home| *home != target).expect("a source");
        let replica = self.replica_on(target);
        let volume = self.machines[source].disk.volume();
        let Some(lost) = volume.and_then(|volume| volume.missing_from(replica)) else { return Ok(()) };
        let message = || format!("a promotion on {target} loses {} s", lost.seconds());
        let has_failed_disk = objects.nodes[source].disk_failure.is_some();
        let has_shut_down = self.facts.announced_shutdowns[source] == Some(self.epoch(leader));
        require(!has_shut_down || has_failed_disk, Rule::FinalSync, message)?;
        // A node that does not fence itself writes unseen until the user powers it off.
        let lease = objects.leases[source];
        let is_bounded = self.has_latest_state(leader)
            && (lease.is_fenced || lease.has_later_contact() || has_failed_disk);
        require(lost.seconds() <= MAX_AUTOMATIC_LOSS || !is_bounded, Rule::AgeLimit, message)?;
        if let Some(promise) = &mut self.facts.promise {
            promise.lost = Some(lost);
        }
        Ok(())
    }

    /// Checks a takeover that was accepted.
    pub(crate) fn check_takeover(&mut self, server: usize, lost: Ids) -> Result<(), Violation> {
        self.facts.has_taken_over = true;
        let observers = self.observers(server).without(lost);
        let writers = self.writers();
        let seen = writers
            .filter(|node| lost.contains(node) && observers.any(|other| self.reaches_host(other, node)));
        require(seen.is_empty(), Rule::Veto, || format!("a takeover is accepted while {seen:?} writes"))?;
        let Some(node) = writers.first() else { return Ok(()) };
        let is_reached = self.connects(server, node) && self.connects(node, server);
        let is_leaving = self.objects(server).nodes.iter().any(|node| node.is_cordoned)
            || self
                .machines
                .iter()
                .any(|machine| machine.process.shutdown.is_some() || machine.disk.has_failed);
        if writers.len() == 1 && is_reached && !is_leaving {
            self.facts.undisturbed = Some(self.volume_on(node).clone());
        }
        Ok(())
    }
}

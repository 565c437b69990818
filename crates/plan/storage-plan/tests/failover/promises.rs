//! Compares what `stead risks` predicts before the loss of a node or a disk with what then happens without a user.

use std::rc::Rc;

use risks::{Extent, Loss, Mode, Risk, Scope};

use crate::checks::{Rule, Violation, require};
use crate::clock::timestamp;
use crate::disk::Period;
use crate::events::Event;
use crate::ids::{Ids, NAMES};
use crate::manifests::{NAMESPACE, WORKLOAD};
use crate::memo::memoize;
use crate::objects::{Objects, PodPhase};
use crate::site::Site;

/// The input of a prediction, which is costly, and so is made only if the pod was affected.
#[derive(Clone)]
pub(crate) struct Promise {
    objects: Rc<Objects>,
    time: i64,
    /// The value of `--lose`.
    loss: String,
    /// The node on which the pod ran.
    writer: usize,
    /// Whether only a link of the node is cut. Of that, `risks` predicts only the lost writes.
    is_cut: bool,
    /// Whether all machines and links worked, the nodes fenced themselves, and the cluster was at rest.
    was_healthy: bool,
    /// The writes that an automatic promotion has given up since.
    pub(crate) lost: Option<Period>,
}

impl Promise {
    fn predict(&self) -> Rc<Risk> {
        memoize(&(&self.objects, self.time, &self.loss), || {
            let world = self.objects.world();
            let loss = Loss::parse(&world, &self.loss).expect("a node or a disk");
            let scope = Scope { namespace: NAMESPACE, kind: "", name: WORKLOAD };
            Rc::new(risks::predict(&world, &[loss], scope, timestamp(self.time)).items.remove(0))
        })
    }
}

impl Site {
    /// Returns the promise that applies to an event. `risks` predicts one loss from the objects, so none applies while
    /// the cluster has another fault that they do not show.
    pub(crate) fn promise_before(&self, event: Event) -> Option<Promise> {
        if self.leaders().len() != 1 || self.writers().len() != 1 || self.command.is_some() {
            return None;
        }
        let leader = self.leaders().first()?;
        let writer = self.writers().first()?;
        let node = match event {
            Event::PowerOff(id) | Event::Kill(id) | Event::FailDisk(id) => id,
            Event::Cut(one, other) | Event::CutOneWay(one, other) if [one, other].contains(&writer) => writer,
            _ => return None,
        };
        let objects = self.objects(leader);
        let is_connected = |id: usize| self.leader_of(id) == Some(leader);
        let is_known = |id: usize| {
            let process = &self.machines[id].process;
            objects.nodes[id].is_up() == is_connected(id)
                && objects.nodes[id].is_leader == (id == leader)
                && objects.nodes[id].is_voter == self.store(leader).voters.contains(id)
                && (!is_connected(id) || process.witnesses == objects.leases[id].witnesses)
                && process.shutdown.is_none()
                && self.has_data_dir(id)
                && objects.nodes[id].disk_failure.is_some() == self.machines[id].disk.has_failed
        };
        let is_disk = matches!(event, Event::FailDisk(_));
        let remaining =
            self.ids().filter(is_connected).without(if is_disk { Ids::NONE } else { Ids::one(node) });
        let has_cut = remaining.any(|from| remaining.any(|to| !self.connects(from, to)));
        let is_ready = objects.pod.is_some_and(|pod| pod.id.node == writer && pod.phase == PodPhase::Ready);
        if !self.ids().all(is_known) || has_cut || !is_ready || self.machines[writer].disk.has_failed {
            return None;
        }
        let is_healthy = |id: usize| {
            let node = &objects.nodes[id];
            is_connected(id) && self.cuts[id].is_empty() && !node.is_cordoned && node.disk_failure.is_none()
        };
        Some(Promise {
            objects: Rc::clone(&self.store(leader).objects),
            time: self.clock.now,
            // The failure of a data directory's disk counts as the loss of its node.
            loss: match self.layout.disk {
                Some(path) if is_disk => format!("disk/{}:{path}", NAMES[node]),
                _ => format!("node/{}", NAMES[node]),
            },
            writer,
            is_cut: matches!(event, Event::Cut(..) | Event::CutOneWay(..)),
            was_healthy: self.clock.is_at_rest()
                && self.store(leader).voters.len() == 3
                && self.ids().all(is_healthy),
            lost: None,
        })
    }

    /// Checks the cluster at rest after the event.
    pub(crate) fn check_promise(&self, promise: &Promise) -> Result<(), Violation> {
        let writer = &self.machines[promise.writer];
        let is_untouched =
            !writer.disk.has_failed && writer.pod.is_some_and(|pod| pod.started <= promise.time);
        if is_untouched || (promise.is_cut && promise.lost.is_none()) {
            return Ok(());
        }
        let risk = promise.predict();
        if let Some(lost) = promise.lost
            && risk.data_loss.extent < Extent::Everything
        {
            let is_short = risk.data_loss.seconds >= Some(lost.seconds().unsigned_abs());
            let is_recent = risk.data_loss.since.is_some_and(|since| since <= timestamp(lost.from));
            require(is_short && is_recent, Rule::PredictedLoss, || {
                format!("{risk}; but {} s are lost", lost.seconds())
            })?;
        }
        if promise.is_cut {
            return Ok(());
        }
        let mode = risk.recovery.mode;
        require(mode <= Mode::Automatic || !promise.was_healthy, Rule::Promised, || risk.to_string())?;
        let serving = self
            .writers()
            .filter(|node| self.leader_of(node).is_some() && !self.machines[node].disk.has_failed)
            .first();
        let outage =
            serving.and_then(|node| self.machines[node].pod).map(|pod| pod.started.abs_diff(promise.time));
        let is_kept = match mode {
            // A move stops the pod by itself.
            Mode::Unaffected => promise.objects.running_moves().next().is_some(),
            Mode::Automatic => outage.is_some() && outage <= risk.recovery.seconds,
            _ => true,
        };
        require(is_kept, Rule::PredictedRecovery, || match outage {
            Some(seconds) => format!("{risk}; but the pod starts again after {seconds} s"),
            None => format!("{risk}; but the pod stays down"),
        })
    }
}

//! The executors of one leader: they carry out the real decisions, and sync the standby copy.

use std::rc::Rc;

use storage_plan::placement::{DiskStep, Placement};

use crate::checks::Violation;
use crate::controllers::{Decisions, Job, Work};
use crate::disk::Replica;
use crate::ids::{Ids, NAMES};
use crate::site::{Site, Step};

/// The state that ends when a server stops leading.
#[derive(Clone, Default)]
pub(crate) struct Term {
    pub(crate) since: i64,
    /// The nodes that the witnesses must not back.
    pub(crate) withheld: Ids,
    /// The last sync, while it can be repeated. Any other is played step by step.
    pub(crate) periodic: Option<Sync>,
    unfinished: Option<Unfinished>,
    /// Whether a switch has copied the last changes.
    has_last_changes: bool,
}

#[derive(Clone)]
pub(crate) struct Sync {
    job: Job,
    time: i64,
}

#[derive(Clone)]
enum Unfinished {
    Captured(Job, Vec<Replica>),
    Committed(Sync),
}

impl Term {
    pub(crate) fn new(since: i64) -> Self {
        Self { since, ..Self::default() }
    }
}

impl Site {
    pub(crate) fn term(&mut self, leader: usize) -> &mut Term {
        &mut self.machines[leader].process.term
    }

    /// Takes the leader's next step. Its controllers take turns in this one order.
    pub(crate) fn lead(&mut self, leader: usize) -> Result<Option<Step>, Violation> {
        let step = self.ids().into_iter().find_map(|id| self.update_node(leader, id));
        let step = step.or_else(|| self.ids().into_iter().find_map(|id| self.watch_lease(leader, id)));
        if let Some(step) = step.or_else(|| self.change_voters(leader)) {
            return Ok(Some(step));
        }
        let decisions = self.decisions(leader);
        decisions.failed_reads.clone()?;
        let has_last_changes = std::mem::take(&mut self.term(leader).has_last_changes);
        if let Some(step) = self.finish_sync(leader, &decisions) {
            return Ok(Some(step));
        }
        let step = match &decisions.work {
            Some(Work::Write(step, objects)) => {
                match *step {
                    Step::ChooseCopy(target) => self.check_choice(leader, target)?,
                    Step::PromoteAutomatically(target) => self.check_automatic_promotion(leader, target)?,
                    _ => {}
                }
                self.store_mut(leader).objects = Rc::clone(objects);
                Some(*step)
            }
            Some(Work::Disk(node, index, steps)) => {
                self.send_steps(*node, steps.iter().map(|step| (*index, step.clone())).collect())
            }
            Some(Work::Transfer(target, objects)) => {
                self.store_mut(leader).objects = Rc::clone(objects);
                Some(self.transfer(leader, *target))
            }
            Some(Work::Switch(target)) => self.switch(leader, *target, has_last_changes),
            None => None,
        };
        if step.is_some() {
            return Ok(step);
        }
        Ok(self.update_pod(leader, &decisions)?.or_else(|| self.start_sync(leader, &decisions)))
    }

    fn send_steps(&mut self, node: usize, steps: Vec<(usize, DiskStep)>) -> Option<Step> {
        self.machines[node].process.disk_steps = steps;
        self.change_disks()
    }

    fn capture(&mut self, leader: usize, source: usize, index: usize) -> Replica {
        let time = self.clock.now;
        let data = self.machines[source].disk.slots[index].capture(time.unsigned_abs());
        Replica { data, time, stamp: self.clock.wrong_time(leader) }
    }

    fn capture_job(&mut self, leader: usize, job: &Job) -> Vec<Replica> {
        job.volumes.iter().map(|index| self.capture(leader, job.source, *index)).collect()
    }

    /// Makes the changes of a sync durable, and commits those of the first volume.
    fn begin_commit(&mut self, job: &Job, replicas: Vec<Replica>) {
        let slots = &mut self.machines[job.target].disk.slots;
        for (index, replica) in job.volumes.iter().zip(replicas) {
            slots[*index].prepared = Some(replica);
        }
        slots[job.volumes[0]].commit();
    }

    /// Commits the other volumes. Returns whether there were any.
    fn end_commit(&mut self, job: &Job) -> bool {
        let slots = &mut self.machines[job.target].disk.slots;
        let is_needed = job.volumes.iter().any(|index| slots[*index].prepared.is_some());
        job.volumes.iter().for_each(|index| slots[*index].commit());
        is_needed
    }

    fn transfer(&mut self, leader: usize, target: usize) -> Step {
        for (index, source) in self.objects(leader).volumes_away_from(target) {
            let replica = self.capture(leader, source, index);
            let slot = &mut self.machines[target].disk.slots[index];
            slot.prepared = Some(replica);
            slot.commit();
        }
        self.pass_second();
        Step::Transfer(target)
    }

    fn switch(&mut self, leader: usize, target: usize, has_last_changes: bool) -> Option<Step> {
        let objects = self.objects(leader);
        let remaining = objects.volumes_away_from(target);
        let (_, source) = *remaining.first()?;
        // The lock on the source waits for its pod.
        if self.machines[source].pod.is_some() {
            return None;
        }
        if !has_last_changes {
            self.term(leader).has_last_changes = true;
            return Some(self.transfer(leader, target));
        }
        let handoffs = remaining.iter().filter(|(_, home)| *home == source).map(|&(index, _)| {
            let copies = self.copies(leader, index);
            let replica = copies[NAMES[target]].replica_time().expect("a replica");
            let handoff = Placement::handoff(
                &objects.world(),
                objects.volume(index),
                &copies,
                (NAMES[target], replica),
            );
            (index, DiskStep::Record(handoff))
        });
        self.send_steps(source, handoffs.collect())
    }

    fn start_sync(&mut self, leader: usize, decisions: &Decisions) -> Option<Step> {
        self.term(leader).periodic.take_if(|last| Some(&last.job) != decisions.sync.as_ref());
        if self.term(leader).periodic.is_some() {
            return None;
        }
        let job = decisions.sync.as_ref()?;
        let replicas = self.capture_job(leader, job);
        self.term(leader).unfinished = Some(Unfinished::Captured(job.clone(), replicas));
        self.pass_second();
        Some(Step::Capture(job.target))
    }

    fn finish_sync(&mut self, leader: usize, decisions: &Decisions) -> Option<Step> {
        match self.term(leader).unfinished.take()? {
            Unfinished::Captured(job, replicas) if decisions.sync.as_ref() == Some(&job) => {
                let target = job.target;
                let time = replicas[0].time;
                self.begin_commit(&job, replicas);
                self.term(leader).unfinished = Some(Unfinished::Committed(Sync { job, time }));
                Some(Step::Commit(target))
            }
            Unfinished::Captured(..) => None,
            Unfinished::Committed(sync)
                if sync.job.volumes.len() > 1 && !self.connected(leader).contains(sync.job.target) =>
            {
                None
            }
            Unfinished::Committed(sync) if self.end_commit(&sync.job) => {
                let target = sync.job.target;
                self.term(leader).unfinished = Some(Unfinished::Committed(sync));
                Some(Step::Commit(target))
            }
            Unfinished::Committed(sync) => {
                self.record_sync(leader, sync);
                Some(Step::RecordSync)
            }
        }
    }

    fn record_sync(&mut self, leader: usize, mut sync: Sync) {
        for index in &sync.job.volumes {
            self.objects_mut(leader).record_sync(*index, sync.time, sync.job.shutdown.as_deref());
        }
        sync.job.is_recorded = true;
        self.term(leader).periodic = Some(sync);
    }

    pub(crate) fn is_sync_due(&self, leader: usize, time: i64) -> bool {
        self.machines[leader].process.term.periodic.as_ref().is_some_and(|last| last.time < time)
    }

    pub(crate) fn repeat_sync(&mut self, leader: usize) {
        let Sync { job, .. } = self.term(leader).periodic.take().expect("a sync");
        let replicas = self.capture_job(leader, &job);
        self.begin_commit(&job, replicas);
        self.end_commit(&job);
        self.record_sync(leader, Sync { job, time: self.clock.now });
    }
}

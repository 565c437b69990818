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
    Captured(Job, Replica),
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
            Some(Work::Disk(node, steps)) => self.send_steps(*node, steps.clone()),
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

    fn send_steps(&mut self, node: usize, steps: Vec<DiskStep>) -> Option<Step> {
        self.machines[node].process.disk_steps = steps;
        self.change_disks()
    }

    fn capture(&mut self, leader: usize, source: usize) -> Replica {
        let time = self.clock.now;
        let data = self.machines[source].disk.capture(time.unsigned_abs());
        Replica { data, time, stamp: self.clock.wrong_time(leader) }
    }

    fn transfer(&mut self, leader: usize, target: usize) -> Step {
        self.machines[target].disk.replica = Some(self.capture(leader, self.objects(leader).home));
        self.pass_second();
        Step::Transfer(target)
    }

    fn switch(&mut self, leader: usize, target: usize, has_last_changes: bool) -> Option<Step> {
        let objects = self.objects(leader);
        let source = objects.home;
        // The lock on the source waits for its pod.
        if self.machines[source].pod.is_some() {
            return None;
        }
        if !has_last_changes {
            self.term(leader).has_last_changes = true;
            return Some(self.transfer(leader, target));
        }
        let copies = self.copies(leader);
        let replica = copies[NAMES[target]].replica_time().expect("a replica");
        let handoff =
            Placement::handoff(&objects.world(), objects.volume(), &copies, (NAMES[target], replica));
        self.send_steps(source, vec![DiskStep::Record(handoff)])
    }

    fn start_sync(&mut self, leader: usize, decisions: &Decisions) -> Option<Step> {
        self.term(leader).periodic.take_if(|last| Some(&last.job) != decisions.sync.as_ref());
        if self.term(leader).periodic.is_some() {
            return None;
        }
        let job = decisions.sync.as_ref()?;
        let replica = self.capture(leader, job.source);
        self.term(leader).unfinished = Some(Unfinished::Captured(job.clone(), replica));
        self.pass_second();
        Some(Step::Capture(job.target))
    }

    fn finish_sync(&mut self, leader: usize, decisions: &Decisions) -> Option<Step> {
        match self.term(leader).unfinished.take()? {
            Unfinished::Captured(job, replica) if decisions.sync.as_ref() == Some(&job) => {
                let target = job.target;
                self.term(leader).unfinished = Some(Unfinished::Committed(Sync { job, time: replica.time }));
                self.machines[target].disk.replica = Some(replica);
                Some(Step::Commit(target))
            }
            Unfinished::Captured(..) => None,
            Unfinished::Committed(sync) => {
                self.record_sync(leader, sync);
                Some(Step::RecordSync)
            }
        }
    }

    fn record_sync(&mut self, leader: usize, mut sync: Sync) {
        self.objects_mut(leader).record_sync(sync.time, sync.job.shutdown.as_deref());
        sync.job.is_recorded = true;
        self.term(leader).periodic = Some(sync);
    }

    pub(crate) fn is_sync_due(&self, leader: usize, time: i64) -> bool {
        self.machines[leader].process.term.periodic.as_ref().is_some_and(|last| last.time < time)
    }

    pub(crate) fn repeat_sync(&mut self, leader: usize) {
        let Sync { job, .. } = self.term(leader).periodic.take().expect("a sync");
        self.machines[job.target].disk.replica = Some(self.capture(leader, job.source));
        self.record_sync(leader, Sync { job, time: self.clock.now });
    }
}

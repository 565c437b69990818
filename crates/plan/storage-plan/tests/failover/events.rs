//! The accidents of the machines, and the commands of the user.

use storage_plan::volume_move::VolumeMoveSpec;

use crate::checks::Violation;
use crate::ids::{Ids, NAMES};
use crate::objects::Shutdown;
use crate::site::{Kind, Process, Site, Status};

/// Each takes a second, in which the pods write and the cluster takes no step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    PowerOff(usize),
    /// Powers the machine on if necessary, and starts stead.
    Boot(usize),
    /// Kills stead. The pod keeps running.
    Kill(usize),
    /// Runs `stead down`.
    Down(usize),
    Cut(usize, usize),
    /// Keeps the first machine from connecting to the second.
    CutOneWay(usize, usize),
    /// Repairs one link, in both directions.
    Heal(usize, usize),
    /// Makes the disk of the volumes read-only.
    FailDisk(usize),
    RepairDisk(usize),
    Drain(usize),
    Move(usize),
    /// Starts the next periodic sync, so that other events can interrupt it.
    Sync,
    /// Runs `stead takeover --yes` on a server, with the names of all machines that it cannot reach. It adds `--force`
    /// if all of them are off or were shut down.
    TakeOver(usize),
}

impl Site {
    /// Returns the events that can have an effect.
    pub(crate) fn possible_events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for id in self.ids() {
            let machine = &self.machines[id];
            events.extend((machine.status != Status::Off).then_some(Event::PowerOff(id)));
            if self.runs(id) {
                events.push(Event::Kill(id));
            } else if self.has_data_dir(id) {
                events.push(Event::Boot(id));
            }
            if machine.disk.has_failed {
                events.push(Event::RepairDisk(id));
            } else if self.runs(id) && (machine.kind != Kind::Witness || self.layout.disk.is_none()) {
                events.push(Event::FailDisk(id));
            }
            if self.runs(id) && machine.process.shutdown.is_none() {
                events.push(Event::Down(id));
            }
            for other in self.ids().without(Ids::one(id)) {
                let is_cut = self.cuts[id].contains(other);
                events.extend((!is_cut).then_some(Event::CutOneWay(id, other)));
                if id < other {
                    let is_broken = is_cut || self.cuts[other].contains(id);
                    events.push(if is_broken { Event::Heal(id, other) } else { Event::Cut(id, other) });
                }
            }
            let can_take_over = machine.kind == Kind::Server && self.runs(id) && self.has_data_dir(id);
            if can_take_over && self.command.is_none() && !self.unreachable_from(id).is_empty() {
                events.push(Event::TakeOver(id));
            }
        }
        if let Some(leader) = self.leaders().first() {
            let objects = self.objects(leader);
            for id in self.connected(leader).filter(|id| !objects.nodes[id].is_cordoned) {
                events.push(Event::Drain(id));
                events.extend((objects.home() != id).then_some(Event::Move(id)));
            }
            events.extend(self.machines[leader].process.term.periodic.is_some().then_some(Event::Sync));
        }
        events
    }

    pub(crate) fn apply(&mut self, event: Event) -> Result<(), Violation> {
        self.facts.promise = self.promise_before(event);
        self.facts.undisturbed = None;
        match event {
            Event::PowerOff(id) => self.stop(id, Status::Off),
            Event::Boot(id) => self.boot(id),
            Event::Kill(id) => self.stop(id, Status::Killed),
            Event::Down(id) => self.machines[id].process.shutdown = Some(Shutdown::StoppingPods),
            Event::Cut(one, other) => {
                self.cuts[one].insert(other);
                self.cuts[other].insert(one);
            }
            Event::CutOneWay(from, to) => self.cuts[from].insert(to),
            Event::Heal(one, other) => {
                self.cuts[one].remove(other);
                self.cuts[other].remove(one);
            }
            Event::FailDisk(id) => self.set_disk_failed(id, true),
            Event::RepairDisk(id) => self.set_disk_failed(id, false),
            Event::Drain(id) => self.drain(id),
            Event::Move(id) => {
                self.request_move(VolumeMoveSpec {
                    to_node: Some(NAMES[id].to_owned()),
                    ..VolumeMoveSpec::default()
                });
            }
            Event::Sync => self.term(self.first_leader()).periodic = None,
            Event::TakeOver(id) => {
                self.take_over(id)?;
            }
        }
        self.end_event();
        Ok(())
    }

    pub(crate) fn end_event(&mut self) {
        self.update_links();
        self.pass_second();
        self.clock.record_activity();
        self.steps = 0;
    }

    /// Ends stead's process, and a command on the same machine.
    pub(crate) fn stop(&mut self, id: usize, status: Status) {
        let machine = &mut self.machines[id];
        machine.status = status;
        machine.process = Process::default();
        machine.disk.slots.iter_mut().for_each(|slot| slot.owns_branch = false);
        if status == Status::Off {
            machine.pod = None;
            machine.deadline = None;
        }
        self.command.take_if(|command| command.server == id);
    }

    pub(crate) fn boot(&mut self, id: usize) {
        if !self.runs(id) {
            let machine = &mut self.machines[id];
            machine.status = if machine.kind == Kind::Server { Status::Starting } else { Status::Running };
            machine.process = Process { started: self.clock.now, ..Process::default() };
        }
    }

    fn first_leader(&self) -> usize {
        self.leaders().first().expect("a leader")
    }

    fn request_move(&mut self, spec: VolumeMoveSpec) {
        let now = self.clock.now;
        self.objects_mut(self.first_leader()).request_move(0, spec, now);
    }

    /// The node stays cordoned even if its volume cannot leave, as after an interrupted command.
    fn drain(&mut self, id: usize) {
        let objects = self.objects_mut(self.first_leader());
        objects.nodes[id].is_cordoned = true;
        if objects.home() == id {
            self.request_move(VolumeMoveSpec {
                from_node: Some(NAMES[id].to_owned()),
                ..VolumeMoveSpec::default()
            });
        }
    }
}

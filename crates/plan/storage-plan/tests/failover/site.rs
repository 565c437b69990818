//! The machines and their links, and the order in which they take their steps.

use std::rc::Rc;

use plan_core::fencing::contacts::Contacts;
use plan_core::fencing::witnesses::FenceDeadline;
use plan_core::takeover::Ancestry;
use storage_plan::placement::DiskStep;
use storage_plan::volume_move::MovePhase;

use crate::checks::{Facts, Violation};
use crate::clock::Clock;
use crate::disk::{Data, Disk};
use crate::ids::{A, Ids, MAX_MACHINES};
use crate::leader::Term;
use crate::objects::{Objects, PodId, Shutdown};
use crate::servers::Links;
use crate::takeover::Command;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    #[default]
    Server,
    Witness,
    Worker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Workload {
    StatefulSet,
    Deployment,
}

/// A cluster with one pod, whose volume starts on the first machine and has a standby copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Layout {
    /// `s` is a server, `v` a witness with `--auto-failover`, and `w` a worker. Nodes fence themselves while etcd has
    /// three voters.
    pub(crate) machines: &'static str,
    pub(crate) workload: Workload,
    /// The `--volume-path` of the volume. Without one, etcd and the nodes' records fail together with its disk.
    pub(crate) disk: Option<&'static str>,
    /// The number of the pod's volumes, which form a group.
    pub(crate) volumes: usize,
}

impl Layout {
    pub(crate) const fn set(machines: &'static str) -> Self {
        Self { machines, workload: Workload::StatefulSet, disk: None, volumes: 1 }
    }

    pub(crate) const fn deployment(machines: &'static str) -> Self {
        Self { machines, workload: Workload::Deployment, disk: None, volumes: 1 }
    }

    pub(crate) const fn with_own_disk(self) -> Self {
        Self { disk: Some("/disk"), ..self }
    }

    pub(crate) const fn with_two_volumes(self) -> Self {
        Self { volumes: 2, ..self }
    }

    pub(crate) fn kinds(self) -> impl Iterator<Item = Kind> {
        self.machines.chars().map(|letter| match letter {
            's' => Kind::Server,
            'v' => Kind::Witness,
            _ => Kind::Worker,
        })
    }
}

/// An atomic change that the cluster makes by itself. An event can follow any of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Elect(usize),
    Rejoin(usize),
    Suspend(usize),
    ChangeVoters,
    /// A node reports its status, and declares its fencing.
    Register(usize),
    /// A node reports the state of its disk, and confirms a stop.
    ReportDisk(usize),
    MarkSilent(usize),
    MarkUnknown(usize),
    Withhold(usize),
    MarkFenced(usize),
    /// A node kills its pod at its deadline.
    Fence,
    CreatePod,
    StartPod(usize),
    StopPod(usize),
    ReportPod,
    DeletePod,
    ChangeDisk(usize),
    ChangeLocation,
    PointAt(usize),
    /// A write of the standby planner, or of a survey to the StandbyCopy.
    PlanStandby,
    Capture(usize),
    Commit(usize),
    RecordSync,
    /// A move or promotion writes its status, and is then in this phase.
    UpdateMove(MovePhase),
    /// A move copies the volume to this node.
    Transfer(usize),
    /// A promotion chooses the copy on this node.
    ChooseCopy(usize),
    PromoteAutomatically(usize),
    PromoteOnRequest(usize),
    EndShutdown(usize),
    Reset,
    SkipUnconnected,
    DeclareOff(usize),
    RequestPromotion,
}

/// A member's copy of the state.
#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) ancestry: Rc<Ancestry>,
    pub(crate) members: Ids,
    pub(crate) voters: Ids,
    pub(crate) objects: Rc<Objects>,
    /// The time of each node's last renewal.
    pub(crate) renewals: [i64; MAX_MACHINES],
    /// It orders the copies of one epoch.
    pub(crate) revision: u64,
    /// The state for which this one is suspended.
    pub(crate) competitor: Option<Rc<Ancestry>>,
    /// One bit for each object that the user has created, which happens after every reset.
    pub(crate) user_objects: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Status {
    #[default]
    Off,
    /// The machine has power, and `stead down` has ended.
    Down,
    /// The machine has power, and stead has died.
    Killed,
    /// A server has not compared its state with those of the others yet.
    Starting,
    /// A server waits for most members or a leader.
    AwaitingPeers,
    Running,
    Leading,
}

/// The state that ends with stead's process.
#[derive(Clone, Default)]
pub(crate) struct Process {
    pub(crate) started: i64,
    /// The witnesses in its last lease, until its deadline passes.
    pub(crate) witnesses: Ids,
    /// The contacts with it as a witness.
    pub(crate) contacts: Contacts,
    /// The rest of the leader's last commands, each step after the index of its volume.
    pub(crate) disk_steps: Vec<(usize, DiskStep)>,
    pub(crate) shutdown: Option<Shutdown>,
    /// The time since which a server could lead.
    pub(crate) candidate_since: Option<i64>,
    pub(crate) term: Term,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RunningPod {
    pub(crate) id: PodId,
    pub(crate) started: i64,
}

#[derive(Clone, Default)]
pub(crate) struct Machine {
    pub(crate) kind: Kind,
    pub(crate) status: Status,
    pub(crate) process: Process,
    pub(crate) pod: Option<RunningPod>,
    /// The pod's shim enforces it, also without stead.
    pub(crate) deadline: Option<FenceDeadline>,
    pub(crate) disk: Disk,
    pub(crate) store: Option<Store>,
    /// As a witness, the file with the time of each node's last contact.
    pub(crate) last_contacts: [Option<i64>; MAX_MACHINES],
}

#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) layout: Layout,
    pub(crate) machines: Vec<Machine>,
    /// For each machine, those to which it cannot connect.
    pub(crate) cuts: [Ids; MAX_MACHINES],
    pub(crate) links: Links,
    pub(crate) clock: Clock,
    /// The user's running `stead takeover` or `stead store choose`.
    pub(crate) command: Option<Command>,
    pub(crate) facts: Facts,
    /// The number of steps since the last event.
    pub(crate) steps: usize,
}

impl Site {
    /// Returns a healthy cluster at rest.
    pub(crate) fn new(layout: Layout) -> Result<Self, Violation> {
        let mut site = Self {
            layout,
            machines: layout.kinds().map(|kind| Machine { kind, ..Machine::default() }).collect(),
            cuts: Default::default(),
            links: Links::default(),
            clock: Clock::new(),
            command: None,
            facts: Facts::default(),
            steps: 0,
        };
        let members = site.ids().filter(|id| site.machines[id].kind != Kind::Worker);
        let store = Store {
            ancestry: Rc::default(),
            members,
            voters: if members.len() == 2 { Ids::one(A) } else { members },
            objects: Rc::new(Objects::new(layout)),
            renewals: Default::default(),
            revision: 0,
            competitor: None,
            user_objects: 0,
        };
        for id in members {
            site.machines[id].store = Some(store.clone());
        }
        for id in site.ids() {
            site.machines[id].disk = Disk::new(id, layout.volumes);
        }
        for slot in &mut site.machines[A].disk.slots {
            slot.volume = Some(Data::default());
        }
        for id in site.ids() {
            site.boot(id);
        }
        site.update_links();
        site.settle()?;
        Ok(site)
    }

    pub(crate) fn ids(&self) -> Ids {
        Ids::below(self.machines.len())
    }

    pub(crate) fn runs(&self, id: usize) -> bool {
        self.machines[id].status >= Status::Starting
    }

    /// Returns whether a connection from the one machine reaches the kernel of the other.
    pub(crate) fn reaches_host(&self, from: usize, to: usize) -> bool {
        self.machines[to].status != Status::Off && !self.cuts[from].contains(to)
    }

    pub(crate) fn connects(&self, from: usize, to: usize) -> bool {
        !self.cuts[from].contains(to) && self.runs(from) && self.runs(to)
    }

    pub(crate) fn store(&self, id: usize) -> &Store {
        self.machines[id].store.as_ref().expect("a member")
    }

    pub(crate) fn store_mut(&mut self, id: usize) -> &mut Store {
        self.machines[id].store.as_mut().expect("a member")
    }

    pub(crate) fn objects(&self, id: usize) -> &Objects {
        &self.store(id).objects
    }

    pub(crate) fn objects_mut(&mut self, leader: usize) -> &mut Objects {
        Rc::make_mut(&mut self.store_mut(leader).objects)
    }

    /// Returns the machines on which a pod runs.
    pub(crate) fn writers(&self) -> Ids {
        self.ids().filter(|id| self.machines[id].pod.is_some())
    }

    /// Lets time pass until the cluster takes a step. Returns `None` once it is at rest.
    pub(crate) fn next_step(&mut self) -> Result<Option<Step>, Violation> {
        loop {
            self.clock.clear_timers();
            let step = self.take_step()?;
            self.replicate();
            if step.is_some() {
                self.steps += 1;
                self.clock.record_activity();
                self.check_step()?;
                return Ok(step);
            }
            if self.clock.is_at_rest() {
                self.check_rest()?;
                return Ok(None);
            }
            self.wait_for_timer();
        }
    }

    pub(crate) fn settle(&mut self) -> Result<(), Violation> {
        while self.next_step()?.is_some() {}
        Ok(())
    }

    fn take_step(&mut self) -> Result<Option<Step>, Violation> {
        let local =
            self.enforce_deadlines().or_else(|| self.change_disks()).or_else(|| self.update_servers());
        if local.is_some() {
            return Ok(local);
        }
        for leader in self.leaders() {
            if let Some(step) = self.lead(leader)? {
                return Ok(Some(step));
            }
        }
        Ok(self.continue_shutdowns().or_else(|| self.continue_command()))
    }
}

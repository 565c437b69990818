//! From a [`State`] to a real [`World`], and from the real planner's plan to what it does to a [`State`].

use std::collections::HashMap;
use std::fmt;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use planner::fencing::{GIVEN_UP, LEASE_NAMESPACE};
use planner::rebuild::{LEFT_BEHIND, Rebuild};
use planner::{Action, Key, Planner, World};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::state::{Machine, Member, State};
use crate::search::{Planned, Refused, Small};

/// One write of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Write {
    /// Asks whether a machine is as it was seen.
    Ask(usize),
    /// Keeps a member's volume.
    Keep(usize),
    /// Deletes a member's claim.
    Delete(usize),
}

/// Something that happens: to a machine, or to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    FallsSilent(usize),
    IsGivenUp(usize),
    ComesBack(usize),
    /// Its pod goes from the API with its machine; the next one has no node yet.
    PodIsGivenUp(usize),
    /// Its claim is made again, and gets a new volume.
    GetsVolume(usize),
    Starts(usize),
    Copies(usize),
}

macro_rules! as_debug {
    ($($type:ty),*) => {
        $(impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{self:?}")
            }
        })*
    };
}

as_debug!(Write, Event);

fn typed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("an object of its kind")
}

fn node(machine: usize, state: Machine) -> Node {
    let name = format!("m{machine}");
    let runs = state == Machine::Runs;
    let taints = if runs {
        json!([])
    } else {
        json!([{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}])
    };
    typed(json!({"metadata": {"name": name, "uid": name, "labels": {"kubernetes.io/hostname": name}},
        "spec": {"taints": taints},
        "status": {"conditions": [{"type": "Ready", "status": if runs { "True" } else { "Unknown" }}]}}))
}

fn lease(machine: usize) -> Lease {
    typed(
        json!({"metadata": {"name": format!("m{machine}"), "namespace": LEASE_NAMESPACE, "uid": machine.to_string(),
        "annotations": {GIVEN_UP: "2026-01-01T00:00:00Z"}}}),
    )
}

fn pod(index: usize, home: Option<usize>, is_ready: bool) -> Pod {
    let name = format!("db-{index}");
    let home = home.map(|home| format!("m{home}"));
    let ready = if is_ready { "True" } else { "False" };
    typed(json!({
        "metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"app": "db"}, "ownerReferences": [
            {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "db", "controller": true}]},
        "spec": {"nodeName": home, "containers": [],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": format!("data-{name}")}}]},
        "status": {"phase": if home.is_some() { "Running" } else { "Pending" },
            "conditions": [{"type": "Ready", "status": ready}]},
    }))
}

/// A claim and its volume.
fn storage(index: usize, home: usize, is_kept: bool) -> (PersistentVolumeClaim, PersistentVolume) {
    let (name, volume) = (format!("data-db-{index}"), format!("volume-{index}"));
    let claim = json!({"metadata": {"name": name, "namespace": "default", "uid": name,
        "annotations": {"pv.kubernetes.io/bind-completed": "yes"}}, "spec": {"volumeName": volume},
        "status": {"phase": "Bound"}});
    let mut annotations = json!({"pv.kubernetes.io/provisioned-by": "stead.dev/local"});
    if is_kept {
        annotations[LEFT_BEHIND] = name.as_str().into();
    }
    let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [format!("m{home}")]});
    let volume = json!({"metadata": {"name": volume, "uid": volume, "annotations": annotations},
        "spec": {"persistentVolumeReclaimPolicy": if is_kept { "Retain" } else { "Delete" },
            "claimRef": {"namespace": "default", "name": name, "uid": name},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}}}});
    (typed(claim), typed(volume))
}

/// The set, and all that can be there beside it: made once, as there are many states.
pub(super) struct Stage {
    set: StatefulSet,
    nodes: Vec<[Node; 3]>,
    leases: Vec<Lease>,
    /// By replica, node, and whether it is Ready.
    pods: HashMap<(usize, Option<usize>, bool), Pod>,
    /// By replica, node, and whether it is kept.
    storage: HashMap<(usize, usize, bool), (PersistentVolumeClaim, PersistentVolume)>,
}

impl Stage {
    pub(super) fn new() -> Self {
        let set = json!({
            "metadata": {"name": "db", "namespace": "default", "uid": "db",
                "annotations": {"stead.dev/when-node-lost": "rebuild"}},
            "spec": {"replicas": 3, "selector": {"matchLabels": {"app": "db"}}, "template": {},
                "volumeClaimTemplates": [{"metadata": {"name": "data"}}]},
        });
        let (mut pods, mut storage_of) = (HashMap::new(), HashMap::new());
        for (index, home, is) in (0..9).flat_map(|n| [(n / 3, n % 3, false), (n / 3, n % 3, true)]) {
            pods.insert((index, Some(home), is), pod(index, Some(home), is));
            pods.insert((index, None, is), pod(index, None, is));
            storage_of.insert((index, home, is), storage(index, home, is));
        }
        let states = [Machine::Runs, Machine::Silent, Machine::GivenUp];
        Self {
            set: typed(set),
            nodes: (0..3).map(|machine| states.map(|state| node(machine, state))).collect(),
            leases: (0..3).map(lease).collect(),
            pods,
            storage: storage_of,
        }
    }

    fn world(&self, state: &State) -> World {
        let mut world = World::default();
        world.stateful_sets.insert(self.set.clone());
        for (index, machine) in state.machines.iter().enumerate() {
            world.nodes.insert(self.nodes[index][*machine as usize].clone());
            if *machine == Machine::GivenUp {
                world.leases.insert(self.leases[index].clone());
            }
        }
        for (index, member) in state.members.iter().enumerate() {
            let on = member.home.filter(|_| member.is_placed);
            world.pods.insert(self.pods[&(index, on, state.is_ready(index))].clone());
            if let Some(home) = member.home {
                let (claim, volume) = &self.storage[&(index, home, member.is_kept)];
                world.claims.insert(claim.clone());
                world.volumes.insert(volume.clone());
            }
        }
        world
    }
}

/// What an action does, in a state's words; nothing for an event that is told.
fn write(action: &Action) -> Option<Write> {
    let number = |name: &str| name[name.len() - 1..].parse().expect("a number");
    Some(match action {
        Action::Patch { target, .. } if target.kind == "Lease" => Write::Ask(number(&target.name)),
        Action::Patch { target, .. } if target.kind == "PersistentVolume" => {
            Write::Keep(number(&target.name))
        }
        Action::Delete { target, .. } if target.kind == "PersistentVolumeClaim" => {
            Write::Delete(number(&target.name))
        }
        Action::Record { .. } => return None,
        other => panic!("the plan does {other:?}"),
    })
}

impl Small for Stage {
    type State = State;
    type Event = Event;
    type Write = Write;

    fn name(&self) -> &'static str {
        "replicas_whose_machines_are_lost"
    }

    fn start(&self) -> State {
        State::new()
    }

    fn plan(&self, state: &State) -> Planned<Write> {
        let plan = Rebuild.plan(&self.world(state), &Key::new("default", "db"), Timestamp::UNIX_EPOCH);
        Planned {
            writes: plan.actions.iter().filter_map(write).collect(),
            independent: plan.independent,
            waits: plan.waiting_on.iter().map(|waiting| waiting.message.clone()).collect(),
            requeues: plan.requeue_after.is_some(),
        }
    }

    /// Data is never deleted, and most members have it.
    fn check(&self, state: &State) -> Result<(), String> {
        let copies = state.members.iter().filter(|member| member.has_data).count();
        match (state.has_lost, copies) {
            (true, _) => Err("data went with its claim".to_owned()),
            (_, 0..2) => Err(format!("{copies} of 3 have the data")),
            _ => Ok(()),
        }
    }

    fn judge(&self, seen: &State, planned: &Planned<Write>) -> Result<(), String> {
        let is_stranded = |member: &usize| {
            seen.machine_of(*member) == Some(Machine::GivenUp) && !seen.members[*member].is_placed
        };
        for write in &planned.writes {
            if let Write::Delete(member) = write
                && !is_stranded(member)
            {
                return Err(format!("member {member} may run, and loses its volume"));
            }
        }
        let is_silent = planned.writes.is_empty() && planned.waits.is_empty();
        match (0..3).find(is_stranded).filter(|_| is_silent) {
            Some(member) => Err(format!("member {member} waits, and nobody says for what")),
            None => Ok(()),
        }
    }

    fn execute(
        &self,
        write: Write,
        seen: &State,
        mut state: State,
        _overtaken: Option<Event>,
    ) -> Result<State, Refused> {
        match write {
            Write::Ask(machine) if state.machines[machine] != seen.machines[machine] => return Err(Refused),
            Write::Ask(_) => {}
            Write::Keep(member) | Write::Delete(member)
                if state.members[member].home != seen.members[member].home =>
            {
                return Err(Refused);
            }
            Write::Keep(member) => state.members[member].is_kept = true,
            Write::Delete(member) => {
                let Member { has_data, is_kept, is_placed, .. } = state.members[member];
                assert!(!is_placed, "a claim that is in use would wait for its pod");
                state.has_lost |= has_data && !is_kept;
                state.members[member] =
                    Member { home: None, has_data: false, is_kept: false, is_placed: false };
            }
        }
        Ok(state)
    }

    fn events(&self, state: &State) -> Vec<Event> {
        let of_machine = |machine: usize| match state.machines[machine] {
            Machine::Runs if machine == 0 => Vec::new(),
            Machine::Runs => vec![Event::FallsSilent(machine)],
            Machine::Silent => vec![Event::IsGivenUp(machine), Event::ComesBack(machine)],
            Machine::GivenUp => vec![Event::ComesBack(machine)],
        };
        let of_member = |member: usize| {
            let Member { home, has_data, is_placed, .. } = state.members[member];
            match (home, state.machine_of(member)) {
                (None, _) => state.machines.contains(&Machine::Runs).then_some(Event::GetsVolume(member)),
                (_, Some(Machine::GivenUp)) => is_placed.then_some(Event::PodIsGivenUp(member)),
                (_, Some(Machine::Runs)) if !is_placed => Some(Event::Starts(member)),
                (_, Some(Machine::Runs)) if !has_data && state.ready() > 0 => Some(Event::Copies(member)),
                _ => None,
            }
        };
        (0..3).flat_map(of_machine).chain((0..3).filter_map(of_member)).collect()
    }

    fn happen(&self, event: Event, mut state: State) -> State {
        match event {
            Event::FallsSilent(machine) => state.machines[machine] = Machine::Silent,
            Event::IsGivenUp(machine) => state.machines[machine] = Machine::GivenUp,
            Event::ComesBack(machine) => {
                // It has ended the pods that were given up, and says so.
                for member in &mut state.members {
                    let is_there =
                        member.home == Some(machine) && state.machines[machine] == Machine::GivenUp;
                    member.is_placed &= !is_there;
                }
                state.machines[machine] = Machine::Runs;
            }
            Event::PodIsGivenUp(member) => state.members[member].is_placed = false,
            Event::GetsVolume(member) => {
                state.members[member].home =
                    state.machines.iter().rposition(|machine| *machine == Machine::Runs);
            }
            Event::Starts(member) => state.members[member].is_placed = true,
            Event::Copies(member) => state.members[member].has_data = true,
        }
        state
    }

    /// Machines stay lost; everybody else does what there is to do.
    fn progress(&self, state: &State) -> Option<Event> {
        let mut events = self.events(state).into_iter();
        events.find(|event| !matches!(event, Event::FallsSilent(_) | Event::ComesBack(_)))
    }

    /// All serve, or too few to copy from.
    fn is_goal(&self, state: &State) -> bool {
        state.ready() == 3 || state.ready() < 2
    }
}

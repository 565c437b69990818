//! From a [`State`] to a real [`World`], and from the real planner's plan to what it does to a [`State`].

use std::cell::RefCell;
use std::fmt;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobStatus};
use k8s_openapi::api::core::v1::{Pod as RealPod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use planner::job::JobPlanner;
use planner::{Action, Key, Object, Plan, Planner, World};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::state::{Phase, Pod, State};
use super::{Config, rules};
use crate::search::{Planned, Refused, Small};

const NOW: i64 = 1_767_225_600;
const INDEX: &str = "batch.kubernetes.io/job-completion-index";
const LAST_FAILURE: &str = "stead.dev/last-failure";
const PHASES: [Phase; 4] = [Phase::Runs, Phase::Succeeded, Phase::JustFailed, Phase::Failed];

/// One write of a plan; pods by their numbers, statuses by theirs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Write {
    Create(u8),
    LetGo(u8),
    Delete(u8),
    Status(u16),
    RecordFailure,
}

/// Something that happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The pod's containers end, well or not.
    Ends(u8, Phase),
    /// Somebody deletes the pod.
    Deleted(u8),
    /// All pauses are over.
    TimePasses,
    /// Somebody suspends the job, or lets it go on.
    Suspended(bool),
}

/// The job, and what the planner has made so far.
pub(super) struct Stage {
    config: Config,
    job: Job,
    phases: Vec<PodStatus>,
    pods: RefCell<Vec<RealPod>>,
    statuses: RefCell<Vec<JobStatus>>,
}

fn key() -> Key {
    Key::new("default", "import")
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).expect("a time")
}

fn typed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("an object of its kind")
}

fn status(phase: Phase) -> PodStatus {
    let ended = |phase: &str, code: i64, end: i64| {
        json!({"phase": phase, "containerStatuses": [{"name": "main", "image": "", "imageID": "", "ready": false,
            "restartCount": 0, "state": {"terminated": {"exitCode": code, "finishedAt": at(end).to_string()}}}]})
    };
    typed(match phase {
        Phase::Runs => json!({"phase": "Running"}),
        Phase::Succeeded => ended("Succeeded", 0, 0),
        Phase::JustFailed => ended("Failed", 1, NOW),
        Phase::Failed => ended("Failed", 1, 0),
    })
}

impl Stage {
    pub(super) fn new(config: Config) -> Self {
        let meta = json!({"name": "import", "namespace": "default", "uid": "job", "resourceVersion": "1"});
        Self {
            config,
            job: typed(json!({"metadata": meta, "spec": config.spec()})),
            phases: PHASES.map(status).into(),
            pods: RefCell::default(),
            statuses: RefCell::new(vec![JobStatus::default()]),
        }
    }

    fn world(&self, state: &State) -> World {
        let mut world = World::default();
        let mut job = self.job.clone();
        job.spec.as_mut().expect("a spec").suspend = Some(state.is_suspended);
        job.status = Some(self.statuses.borrow()[usize::from(state.status)].clone());
        if state.has_last_failure {
            let failure = json!({"jobUid": "job", "pod": "import-0", "exits": []});
            job.metadata.annotations = Some([(LAST_FAILURE.to_owned(), failure.to_string())].into());
        }
        world.jobs.insert(job);
        for pod in &state.pods {
            let mut real = self.pods.borrow()[usize::from(pod.made)].clone();
            real.metadata.deletion_timestamp = pod.is_going.then(|| Time(at(NOW)));
            if !pod.is_tracked {
                real.metadata.finalizers = None;
            }
            let phase = PHASES.iter().position(|phase| *phase == pod.phase);
            real.status = phase.map(|phase| self.phases[phase].clone());
            world.pods.insert(real);
        }
        world
    }

    fn name(&self, made: u8) -> String {
        self.pods.borrow()[usize::from(made)].metadata.name.clone().unwrap_or_default()
    }

    /// For which index a pod was made; without any it is the first.
    fn index(&self, made: u8) -> usize {
        let pods = self.pods.borrow();
        let annotations = pods[usize::from(made)].metadata.annotations.as_ref();
        let index = annotations.and_then(|annotations| annotations.get(INDEX));
        index.map_or(0, |index| index.parse().expect("a number"))
    }

    /// The pod's number, a new one when none like it was made before.
    fn made(&self, object: &Value) -> u8 {
        let mut pod: RealPod = typed(object.clone());
        pod.metadata.uid = pod.metadata.name.clone();
        pod.metadata.resource_version = Some("1".into());
        pod.metadata.creation_timestamp = Some(Time(at(0)));
        let mut pods = self.pods.borrow_mut();
        let place = pods.iter().position(|held| *held == pod).unwrap_or_else(|| {
            pods.push(pod);
            pods.len() - 1
        });
        u8::try_from(place).expect("few pods")
    }

    fn told(&self, job: &Value) -> u16 {
        let status: JobStatus = typed(job["status"].clone());
        let mut statuses = self.statuses.borrow_mut();
        let place = statuses.iter().position(|held| *held == status).unwrap_or_else(|| {
            statuses.push(status);
            statuses.len() - 1
        });
        u16::try_from(place).expect("few statuses")
    }

    fn condition(&self, state: &State, kind: &str) -> bool {
        let statuses = self.statuses.borrow();
        let mut conditions = statuses[usize::from(state.status)].conditions.iter().flatten();
        conditions.any(|held| held.type_ == kind && held.status == "True")
    }

    fn is_over(&self, state: &State) -> bool {
        self.condition(state, "Complete") || self.condition(state, "Failed")
    }

    /// What an action does, in a state's words; nothing for an event that is told.
    fn write(&self, state: &State, action: &Action) -> Option<Write> {
        let pod = |name: &str| {
            let mut held = state.pods.iter().filter(|pod| self.name(pod.made) == name);
            held.next().unwrap_or_else(|| panic!("{name} is not there")).made
        };
        Some(match action {
            Action::Create(object) => Write::Create(self.made(object)),
            Action::Delete { target, .. } => Write::Delete(pod(&target.name)),
            Action::ReplaceStatus(job) => Write::Status(self.told(job)),
            Action::Patch { target, patch } => {
                assert_eq!(
                    patch["metadata"]["resourceVersion"], "1",
                    "{} is patched whatever it is",
                    target.name
                );
                if patch["metadata"]["annotations"][LAST_FAILURE].is_string() {
                    return Some(Write::RecordFailure);
                }
                assert_eq!(patch["metadata"]["finalizers"], json!([]), "{patch}");
                Write::LetGo(pod(&target.name))
            }
            Action::Record { .. } => return None,
            other => panic!("a job's plan does {other:?}"),
        })
    }
}

/// The plan for the job, or, where that is nothing, those for its pods.
fn plan(world: &World) -> Plan {
    let mut plan = JobPlanner.plan(world, &key(), at(NOW));
    if plan.actions.is_empty() {
        for pod in world.pods.iter() {
            let keys = JobPlanner.keys(world, &Object::Pod(pod.clone()));
            for key in keys.iter().filter(|own| **own != key()) {
                plan.actions.extend(JobPlanner.plan(world, key, at(NOW)).actions);
            }
        }
    }
    plan
}

impl Small for Stage {
    type State = State;
    type Event = Event;
    type Write = Write;

    fn name(&self) -> &'static str {
        self.config.name
    }

    fn start(&self) -> State {
        State {
            pods: Vec::new(),
            status: 0,
            is_suspended: false,
            has_last_failure: false,
            suspensions: 0,
            successes: [0; 2],
        }
    }

    fn plan(&self, state: &State) -> Planned<Write> {
        let plan = plan(&self.world(state));
        Planned {
            writes: plan.actions.iter().filter_map(|action| self.write(state, action)).collect(),
            independent: plan.independent,
            waits: plan.waiting_on.iter().map(|waiting| waiting.reason.to_owned()).collect(),
            requeues: plan.requeue_after.is_some(),
        }
    }

    fn check(&self, state: &State) -> Result<(), String> {
        rules::check(&self.config, state, |made| self.index(made))
    }

    fn judge(&self, seen: &State, planned: &Planned<Write>) -> Result<(), String> {
        rules::judge(seen, planned, self.is_over(seen))
    }

    fn execute(
        &self,
        write: Write,
        seen: &State,
        mut state: State,
        overtaken: Option<Event>,
    ) -> Result<State, Refused> {
        match write {
            Write::Create(made) => {
                let name = self.name(made);
                if state.pods.iter().any(|pod| self.name(pod.made) == name) {
                    return Err(Refused);
                }
                state.pods.push(Pod { made, phase: Phase::Runs, is_going: false, is_tracked: true });
                state.pods.sort_unstable();
                Ok(state)
            }
            Write::LetGo(made) => {
                let place = state.place(made).ok_or(Refused)?;
                // Refused when anything has become of it.
                if seen.place(made).is_none_or(|before| seen.pods[before] != state.pods[place]) {
                    return Err(Refused);
                }
                Ok(state.with(place, |pod| pod.is_tracked = false))
            }
            Write::Delete(made) => {
                let place = state.place(made).ok_or(Refused)?;
                Ok(state.with(place, |pod| pod.is_going = true))
            }
            Write::Status(_) | Write::RecordFailure if matches!(overtaken, Some(Event::Suspended(_))) => {
                Err(Refused)
            }
            Write::RecordFailure => Ok(State { has_last_failure: true, ..state }),
            Write::Status(status) => Ok(State { status, ..state }),
        }
    }

    fn events(&self, state: &State) -> Vec<Event> {
        let mut events = Vec::new();
        for pod in &state.pods {
            if pod.phase == Phase::Runs {
                events.push(Event::Ends(pod.made, Phase::Succeeded));
                // Who is ended by others may fail by that.
                let fails = self.config.failures || pod.is_going;
                events.extend(fails.then_some(Event::Ends(pod.made, Phase::JustFailed)));
            }
            events.extend((self.config.deletions && !pod.is_going).then_some(Event::Deleted(pod.made)));
        }
        let pauses = state.pods.iter().any(|pod| pod.phase == Phase::JustFailed);
        events.extend(pauses.then_some(Event::TimePasses));
        let may_suspend = state.is_suspended || state.suspensions < self.config.suspensions;
        events.extend(may_suspend.then_some(Event::Suspended(!state.is_suspended)));
        events
    }

    fn happen(&self, event: Event, mut state: State) -> State {
        match event {
            Event::Ends(made, phase) => {
                let Some(place) = state.place(made) else { return state };
                let pod = state.pods[place];
                let is_given_up = !pod.is_tracked || (pod.is_going && self.config.replaces_at_once);
                if phase == Phase::Succeeded && !is_given_up {
                    state.successes[self.index(made)] += 1;
                }
                state.with(place, |pod| pod.phase = phase)
            }
            Event::Deleted(made) => match state.place(made) {
                Some(place) => state.with(place, |pod| pod.is_going = true),
                None => state,
            },
            Event::TimePasses => {
                let failed = state.pods.iter_mut().filter(|pod| pod.phase == Phase::JustFailed);
                failed.for_each(|pod| pod.phase = Phase::Failed);
                state
            }
            Event::Suspended(is_suspended) => {
                State { is_suspended, suspensions: state.suspensions + u8::from(is_suspended), ..state }
            }
        }
    }

    fn progress(&self, state: &State) -> Option<Event> {
        if state.is_suspended {
            return Some(Event::Suspended(false));
        }
        let running = state.pods.iter().find(|pod| pod.phase == Phase::Runs);
        let ends = |pod: &Pod| {
            let phase = if pod.is_going { Phase::JustFailed } else { Phase::Succeeded };
            Event::Ends(pod.made, phase)
        };
        let pauses = state.pods.iter().any(|pod| pod.phase == Phase::JustFailed);
        running.map(ends).or(pauses.then_some(Event::TimePasses))
    }

    /// The job has ended, nothing of it runs, and every pod was counted: if it is complete, as often as it should.
    fn is_goal(&self, state: &State) -> bool {
        let is_quiet = state.pods.iter().all(|pod| pod.has_ended() && !pod.is_tracked);
        let succeeded = self.statuses.borrow()[usize::from(state.status)].succeeded.unwrap_or(0);
        let enough = self.config.completions.unwrap_or(1);
        let is_counted = usize::try_from(succeeded).is_ok_and(|succeeded| match self.config.completions {
            Some(_) => succeeded == enough,
            None => succeeded >= enough,
        });
        is_quiet && self.is_over(state) && (is_counted || self.condition(state, "Failed"))
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(pod) => write!(f, "create pod {pod}"),
            Self::LetGo(pod) => write!(f, "take the finalizer off pod {pod}"),
            Self::Delete(pod) => write!(f, "delete pod {pod}"),
            Self::RecordFailure => write!(f, "record the last failure"),
            Self::Status(status) => write!(f, "write status {status}"),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ends(pod, phase) => write!(f, "pod {pod} turns {phase:?}"),
            Self::Deleted(pod) => write!(f, "somebody deletes pod {pod}"),
            Self::TimePasses => write!(f, "time passes"),
            Self::Suspended(true) => write!(f, "somebody suspends the job"),
            Self::Suspended(false) => write!(f, "somebody lets the job go on"),
        }
    }
}

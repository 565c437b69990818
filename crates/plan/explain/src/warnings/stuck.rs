//! The alert for every object that `stead why` reports as stuck and that has no more specific alert.
//!
//! It runs the explanations themselves, so a new kind or cause needs no change here. The waiting time belongs to the
//! object at the end of the chain: a rollout that moves from pod to pod is not stuck, however long it takes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use jiff::{SignedDuration, Timestamp};
use plan_core::objects::{is_terminating, name, namespace};
use plan_core::phases::volume_phase;
use plan_core::world::strip_group;
use plan_core::{Key, Object, World};
use planner::alert::Severity;
use serde_json::Value;
use storage_plan::group::SnapshotSchedulePlanner;

use super::replicas::{STUCK_TIME, time_until_stuck};
use super::workloads::subject_of;
use super::{AlertName, Evaluation, Evidence, Inputs, Subject, Warning, coverage, nodes};
use crate::{Cause, Explainer, ObjectId, explained_kinds};

/// The number of alert delays for which an object may wait.
const WAIT_DELAYS: i32 = 10;
/// The kinds that can wait, but that `stead why` explains only on request.
const OTHER_KINDS: [&str; 2] = ["CustomResourceDefinition", "VolumeAttachment"];

struct StuckObject {
    id: ObjectId,
    subject: Subject,
    roots: BTreeSet<ObjectId>,
}

/// The result of the last scan. A scan explains every object, so it runs only once per alert delay.
#[derive(Default)]
pub(super) struct Waits {
    scanned: Option<Timestamp>,
    objects: Vec<StuckObject>,
    /// The time since which each root cause has been unreported.
    since: BTreeMap<ObjectId, Timestamp>,
    /// `None` until it has been read.
    evidence: Option<Evidence>,
}

impl Waits {
    /// Returns a state that reports nothing at `now`, for a client, which cannot know the waiting times.
    pub(super) fn skipped(now: Timestamp) -> Self {
        Self { scanned: Some(now), ..Self::default() }
    }

    pub(super) fn set_evidence(&mut self, evidence: Evidence) {
        if self.evidence.replace(evidence).is_none() {
            self.scanned = None;
        }
    }

    pub(super) fn evaluate(&mut self, inputs: &Inputs<'_>, found: &mut Evaluation) {
        let empty = Evidence::default();
        let evidence = self.evidence.as_ref().unwrap_or(&empty);
        if !self.scanned.is_some_and(|time| inputs.is_recent(time, 1)) {
            self.scanned = Some(inputs.now);
            self.objects = scan(inputs, evidence);
        }
        let reported = reported_subjects(inputs, found);
        let firing: BTreeSet<Key> = inputs.firing.iter().map(|alert| super::key_of(alert)).collect();
        let is_firing = |object: &StuckObject| firing.contains(&object.subject.key(AlertName::Stuck, ""));
        // In each namespace, a root cause belongs to the first object that has it.
        self.objects.sort_by_cached_key(|object| (!is_firing(object), !reported.contains(&object.subject)));
        let mut claimed = BTreeSet::new();
        let mut warned = BTreeSet::new();
        let previous = std::mem::take(&mut self.since);
        let explainer = inputs.explainer("");
        for object in &self.objects {
            let mut is_due = is_firing(object);
            for root in &object.roots {
                if claimed.insert((&object.subject.namespace, root)) && !reported.contains(&object.subject) {
                    let since = previous.get(root).map_or(inputs.now, |since| inputs.now.min(*since));
                    self.since.insert(root.clone(), since);
                    is_due |= inputs.now.duration_since(since) >= allowed_time(inputs, root);
                }
            }
            if is_due
                && !warned.contains(&object.subject)
                && let Some(warning) = object.warning(&explainer, evidence)
            {
                warned.insert(&object.subject);
                found.warnings.push(warning);
            }
        }
        if self.evidence.is_none() {
            let stuck = inputs
                .firing
                .iter()
                .filter(|alert| AlertName::parse(&alert.spec.alert_name) == Some(AlertName::Stuck));
            found.unchanged.extend(stuck.map(|alert| super::key_of(alert)));
        }
    }
}

/// Returns the objects that have another alert.
fn reported_subjects(inputs: &Inputs<'_>, found: &Evaluation) -> BTreeSet<Subject> {
    let unchanged = inputs.firing.iter().filter(|alert| found.unchanged.contains(&super::key_of(alert)));
    let unchanged = unchanged.map(|alert| {
        Subject::new(&alert.spec.subject.kind, namespace(&alert.metadata), &alert.spec.subject.name)
    });
    found.warnings.iter().map(|warning| warning.subject.clone()).chain(unchanged).collect()
}

/// Returns the stuck objects, workloads first. It ignores the events of `inputs`, which most evaluations lack.
fn scan(inputs: &Inputs<'_>, evidence: &Evidence) -> Vec<StuckObject> {
    let kinds = [&explained_kinds()[..], &OTHER_KINDS].concat();
    let rank = |object: &Object| kinds.iter().position(|kind| *kind == object.kind().1);
    let mut objects = inputs.world.unsettled_objects();
    objects.retain(|object| match object {
        _ if is_terminating(object.metadata()) => true,
        Object::Partial(other)
            if evidence.object(other.kind.1, namespace(&other.metadata), name(&other.metadata)).is_some() =>
        {
            true
        }
        _ => rank(object).is_some() && !is_converged(inputs.world, object),
    });
    objects.sort_by_cached_key(|object| rank(object).unwrap_or(usize::MAX));
    let explainer = Explainer { events: &[], is_brief: true, ..inputs.explainer("") };
    let stuck = objects.iter().filter_map(|object| {
        let kind = object.kind().1;
        let meta = object.metadata();
        let id = (kind.to_owned(), namespace(meta).to_owned(), name(meta).to_owned());
        let mut roots = explain(&explainer, evidence, &id).root_causes();
        // An operator's conditions follow its pods.
        if kind.contains('.') && roots.iter().any(|(kind, ..)| kind == "Pod") {
            roots.remove(&id);
        }
        (!roots.is_empty()).then(|| StuckObject {
            id,
            subject: subject_of(inputs.world, strip_group(kind), meta),
            roots,
        })
    });
    stuck.collect()
}

/// Returns whether an object's status shows that it waits for nothing. Its plan would cost a pass over its namespace.
fn is_converged(world: &World, object: &Object) -> bool {
    let are_equal =
        |counts: &[Option<i32>]| counts.iter().all(|count| count.unwrap_or(0) == counts[0].unwrap_or(0));
    match object {
        Object::Namespace(_) => true,
        // Its PVC reports its problems.
        Object::PersistentVolume(volume) => volume_phase(volume) == Some("Bound"),
        Object::SnapshotSchedule(schedule) => !SnapshotSchedulePlanner::may_wait(world, schedule),
        Object::Job(job) => plan_core::jobs::finished(job) == Some("Complete"),
        Object::ReplicaSet(set) => {
            set.spec.as_ref().zip(set.status.as_ref()).is_some_and(|(spec, status)| {
                are_equal(&[spec.replicas, Some(status.replicas), status.available_replicas])
            })
        }
        Object::Deployment(deployment) => {
            deployment.spec.as_ref().zip(deployment.status.as_ref()).is_some_and(|(spec, status)| {
                status.observed_generation == deployment.metadata.generation
                    && are_equal(&[
                        spec.replicas,
                        status.replicas,
                        status.updated_replicas,
                        status.available_replicas,
                    ])
            })
        }
        _ => false,
    }
}

/// Returns the object's problems, as the readers of its namespace may see them, below an empty heading.
fn explain(base: &Explainer<'_>, evidence: &Evidence, id: &ObjectId) -> Cause {
    let (kind, ns, name) = id;
    let events = Some(evidence.events_of(id)).filter(|events| !events.is_empty()).unwrap_or(base.events);
    let mut explainer = Explainer {
        requested_object: evidence.object(kind, ns, name).unwrap_or(&Value::Null),
        scope: (!ns.is_empty()).then(|| ns.clone()),
        scheduling: Rc::clone(&base.scheduling),
        pod_index: Rc::clone(&base.pod_index),
        is_brief: base.is_brief,
        ..Explainer::new(base.world, events, base.now)
    };
    let causes = explainer.explain(kind, ns, name).causes;
    Cause::expected("").because(causes.into_iter().filter(|cause| !cause.is_healthy())).about(kind, ns, name)
}

fn allowed_time(inputs: &Inputs<'_>, (kind, ns, name): &ObjectId) -> SignedDuration {
    match inputs.world.find(kind, ns, name) {
        Some(Object::Pod(pod)) => time_until_stuck(&pod),
        Some(Object::Node(_)) => STUCK_TIME,
        _ => inputs.delay.saturating_mul(WAIT_DELAYS),
    }
}

impl StuckObject {
    /// Returns the warning, unless the object has recovered or was deleted since the scan.
    fn warning(&self, explainer: &Explainer<'_>, evidence: &Evidence) -> Option<Warning> {
        let world = explainer.world;
        let (kind, ns, name) = &self.id;
        world.find(kind, ns, name)?;
        let mut cause = explain(explainer, evidence, &self.id);
        cause.text = format!("{} is stuck", self.subject);
        let lost_node =
            |(kind, _, name): &ObjectId| if kind == "Node" { nodes::lost(world, name) } else { None };
        // `None` is the minimum.
        let covered_by = cause.root_causes().iter().map(lost_node).min()?;
        let warning = Warning::new(AlertName::Stuck, Severity::Warning, self.subject.clone(), cause);
        Some(Warning { covered_by, shared_cause: coverage::shared_fix(&warning.chain), ..warning })
    }
}

//! Workloads whose pods are evicted again and again. Each replacement is Ready for a while, so nothing waits for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use node_plan::node_pressure::reasons::EVICTED;
use plan_core::World;
use plan_core::objects::{name, uid};
use planner::alert::Severity;

use super::workloads::subject_of;
use super::{AlertName, Evaluation, Inputs, Subject, Warning};
use crate::Cause;

/// The time for which an eviction counts.
const PERIOD: SignedDuration = SignedDuration::from_hours(6);
/// The minimum number of alert delays for which repeated evictions are reported.
const MIN_DELAYS: i32 = 5;
/// The number of evictions that are kept for one workload.
const MAX_EVICTIONS: usize = 64;

struct History {
    /// The time of each eviction, by the pod's uid.
    times: BTreeMap<String, Timestamp>,
    /// The youngest of the evicted pods.
    last: Arc<Pod>,
}

/// The recent evictions of each workload. StatefulSets and DaemonSets delete an evicted pod at once.
#[derive(Default)]
pub(super) struct Evictions(BTreeMap<Subject, History>);

fn eviction_time(pod: &Pod) -> Option<Timestamp> {
    let status = pod.status.as_ref().filter(|status| status.reason.as_deref() == Some(EVICTED))?;
    let changes = status.conditions.iter().flatten().filter_map(|c| c.last_transition_time.as_ref());
    changes.chain(&pod.metadata.creation_timestamp).map(|time| time.0).max()
}

/// An evicted pod and its workload.
pub(super) struct Eviction {
    subject: Subject,
    pod: Arc<Pod>,
    time: Timestamp,
}

impl Eviction {
    /// Returns the pod's eviction, if any. That of a Job's pod does not count: the Job fails at its backoff limit.
    pub(super) fn of(world: &World, pod: &Arc<Pod>) -> Option<Self> {
        let time = eviction_time(pod)?;
        let subject = subject_of(world, "Pod", &pod.metadata);
        if matches!(subject.kind.as_str(), "Pod" | "Job" | "CronJob") {
            return None;
        }
        Some(Self { subject, pod: Arc::clone(pod), time })
    }
}

impl Evictions {
    pub(super) fn record(&mut self, Eviction { subject, pod, time }: Eviction) {
        let History { times, last } = self
            .0
            .entry(subject)
            .or_insert_with(|| History { times: BTreeMap::new(), last: Arc::clone(&pod) });
        if pod.metadata.creation_timestamp >= last.metadata.creation_timestamp {
            *last = Arc::clone(&pod);
        }
        times.insert(uid(&pod.metadata).to_owned(), time);
        if times.len() > MAX_EVICTIONS {
            let oldest = times.iter().min_by_key(|(_, time)| **time).map(|(uid, _)| uid.clone());
            times.remove(&oldest.unwrap_or_default());
        }
    }

    pub(super) fn evaluate(&mut self, inputs: &Inputs<'_>, found: &mut Evaluation) {
        let evicted = inputs.world.pods.iter().filter_map(|pod| Eviction::of(inputs.world, pod));
        evicted.for_each(|eviction| self.record(eviction));
        self.0.retain(|subject, history| {
            history.times.retain(|_, time| inputs.now.duration_since(*time).abs() < PERIOD);
            found.warnings.extend(history.warning(inputs, subject));
            !history.times.is_empty()
        });
    }
}

impl History {
    /// Returns a warning if the last pod replaced an evicted one, until its successor has run twice as long.
    fn warning(&self, inputs: &Inputs<'_>, subject: &Subject) -> Option<Warning> {
        let world = inputs.world;
        let meta = &self.last.metadata;
        let created = meta.creation_timestamp.as_ref()?.0;
        let evicted = eviction_time(&self.last)?;
        let is_repeated = self.times.iter().any(|(other, time)| other != uid(meta) && *time <= created);
        let is_current = inputs.is_recent(evicted, MIN_DELAYS)
            || inputs.now.duration_since(evicted).abs() < evicted.duration_since(created) * 2;
        let mut pods = world.pods.in_namespace(&subject.namespace);
        let exists = world.find(&subject.kind, &subject.namespace, &subject.name).is_some()
            || pods.any(|pod| subject_of(world, "Pod", &pod.metadata) == *subject);
        (is_repeated && is_current && exists).then(|| {
            let last = inputs.explainer(&subject.namespace).finished_pod(&self.last, name(meta));
            let cause = Cause::new(format!("the pods of {subject} are evicted repeatedly")).because([last]);
            Warning::new(AlertName::RepeatedEvictions, Severity::Warning, subject.clone(), cause)
        })
    }
}

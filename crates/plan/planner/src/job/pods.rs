//! Creates and deletes pods to reach a Job's desired parallelism (`manageJob`).

use std::collections::{BTreeMap, BTreeSet};

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Container, EnvVar, EnvVarSource, ObjectFieldSelector, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::cause::JobWait;
use plan_core::identity::object_ref;
use plan_core::jobs::COMPLETION_INDEX;
use plan_core::objects::{controller_ref, delete, is_terminating, name, namespace, remove_finalizer, uid};
use plan_core::world::to_value;
use plan_core::{Action, Plan, numbers};

use super::counts::{PodCounts, uncounted};
use super::failure_policy::{FailureAction, failure_action};
use super::outcome::JobOutcome;
use super::{JobView, TRACKING_FINALIZER, backoff, is_tracked, reasons};
use crate::names::NameSequence;
use crate::replica_set::sort_for_deletion;

/// The maximum number of pods that one plan creates or deletes. The next plan continues the work
/// (`MaxPodCreateDeletePerSync`).
const MAX_PODS_PER_SYNC: usize = 500;
/// The longest time that a deleted pod waits for its replacement. A rejected one must not block a drain.
const REPLACEMENT_TIMEOUT: SignedDuration = SignedDuration::from_secs(10);
/// The environment variable with the pod's completion index.
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";

/// Deletes the active pods of a finishing Job. They count as failed if the Job failed, and are not counted if it
/// succeeded.
pub(super) fn delete_active(view: &JobView<'_>, outcome: &JobOutcome, plan: &mut Plan) {
    if outcome.is_success {
        return delete_uncounted(view, view.active().collect(), plan);
    }
    view.active().take(MAX_PODS_PER_SYNC).for_each(|pod| delete_pod(view, pod, plan));
}

fn delete_pod(view: &JobView<'_>, pod: &Pod, plan: &mut Plan) {
    plan.actions.push(delete(pod));
    let (involved_object, pod) = (object_ref(view.job), name(&pod.metadata));
    plan.record_write(
        &involved_object,
        "Delete",
        format!("Deleted pod: {pod}"),
        format!("Error deleting: {pod}"),
    );
}

/// Deletes unneeded pods without counting them as failed.
fn delete_uncounted(view: &JobView<'_>, pods: Vec<&Pod>, plan: &mut Plan) {
    for pod in pods.into_iter().take(MAX_PODS_PER_SYNC) {
        if is_tracked(pod) {
            plan.actions.push(remove_finalizer(pod, TRACKING_FINALIZER));
        }
        delete_pod(view, pod, plan);
    }
}

/// Deletes excess pods or creates missing ones.
pub(super) fn do_plan_pods(view: &JobView<'_>, counts: &PodCounts, plan: &mut Plan) {
    let active: Vec<&Pod> = view.active().collect();
    if view.is_suspended() {
        return delete_uncounted(view, active, plan);
    }
    let desired = desired_active(view, counts, active.len());
    let surplus = excess_pods(view, active.clone(), desired);
    if !surplus.is_empty() {
        return delete_uncounted(view, surplus, plan);
    }
    let terminating = if view.replaces_only_failed() { view.terminating().count() } else { 0 };
    let missing = desired.saturating_sub(active.len() + terminating).min(MAX_PODS_PER_SYNC);
    if missing == 0 {
        return;
    }
    let (indexes, delay) = match (view.index_count(), view.limit_per_index()) {
        (_, None) if backoff::remaining(view).is_positive() => (Vec::new(), backoff::remaining(view)),
        (None, _) => (vec![None; missing], SignedDuration::ZERO),
        (Some(completions), None) => (
            pending_indexes(view, counts, completions, missing).into_iter().map(Some).collect(),
            SignedDuration::ZERO,
        ),
        (Some(completions), Some(_)) => {
            indexes_past_backoff(view, pending_indexes(view, counts, completions, missing))
        }
    };
    create_pods(view, &indexes, plan);
    if delay.is_positive() {
        plan.requeue(delay);
        let cause = JobWait::Backoff { seconds: delay.as_secs().max(1) };
        plan.wait_since(None, view.job, view.job, reasons::BACKING_OFF, cause);
    }
}

/// Removes deleted pods with an ignored failure from `to_release` while pods are missing. No counter records them, so
/// a replacement would otherwise get the same name, and clients that wait for the deletion would never see it.
pub(super) fn keep_until_replaced(
    view: &JobView<'_>,
    counts: &PodCounts,
    to_release: &mut Vec<&Pod>,
    plan: &mut Plan,
) {
    let active = view.active().count();
    let lacks_pods = active + view.terminating().count() < desired_active(view, counts, active);
    if !lacks_pods || view.is_suspended() || view.is_deleting {
        return;
    }
    to_release.retain(|pod| {
        let remaining = REPLACEMENT_TIMEOUT - view.now.duration_since(backoff::finished_at(pod));
        let is_ignored = view.has_failed(pod) && failure_action(view, pod) == FailureAction::Ignore;
        let is_kept = is_ignored && is_terminating(&pod.metadata) && remaining.is_positive();
        if is_kept {
            plan.requeue(remaining);
        }
        !is_kept
    });
}

/// Returns the number of pods that should be active.
fn desired_active(view: &JobView<'_>, counts: &PodCounts, active: usize) -> usize {
    let parallelism = view.spec.parallelism.unwrap_or(1);
    let desired = match view.spec.completions {
        // After the first success, running pods continue but no new ones are created.
        None if counts.succeeded > 0 => return active,
        None => parallelism,
        Some(completions) => parallelism.min(completions.saturating_sub(counts.succeeded)),
    };
    usize::try_from(desired).unwrap_or(0)
}

/// Returns the pods to delete. These include pods that lost their finalizer in an interrupted deletion and, for an
/// Indexed Job, pods with an invalid or duplicate index.
fn excess_pods<'w>(view: &JobView<'w>, active: Vec<&'w Pod>, desired: usize) -> Vec<&'w Pod> {
    let mut ranked = sort_for_deletion(active, view.now);
    // Of two pods with the same index, keep the higher-ranked one.
    ranked.reverse();
    let mut seen = BTreeSet::new();
    let should_keep = |pod: &&Pod| {
        let index = view.index(pod);
        is_tracked(pod) && (view.index_count().is_none() || index.is_some_and(|index| seen.insert(index)))
    };
    let (mut kept, mut surplus): (Vec<&Pod>, Vec<&Pod>) = ranked.into_iter().partition(should_keep);
    surplus.extend(kept.drain(desired.min(kept.len())..));
    surplus
}

/// Returns the first `limit` indexes that are unfinished and have no pod.
fn pending_indexes(view: &JobView<'_>, counts: &PodCounts, completions: i32, limit: usize) -> Vec<i32> {
    let terminating = view.terminating().filter(|_| view.replaces_only_failed());
    let taken = view.active().chain(terminating).filter_map(|pod| view.index(pod));
    let mut taken = counts.succeeded_indexes.with(taken);
    if let Some(failed) = &counts.failed_indexes {
        taken = taken.union(failed);
    }
    taken.missing(completions).take(limit).collect()
}

/// Returns the indexes whose backoff has expired, and the shortest remaining backoff of the rest.
fn indexes_past_backoff(view: &JobView<'_>, pending: Vec<i32>) -> (Vec<Option<i32>>, SignedDuration) {
    let (mut ready, mut delay) = (Vec::new(), None);
    for index in pending {
        match backoff::last_failed(view, index).map(|pod| backoff::remaining_for_index(view, pod)) {
            Some(wait) if wait.is_positive() => delay = Some(delay.map_or(wait, |delay| wait.min(delay))),
            _ => ready.push(Some(index)),
        }
    }
    (ready, delay.unwrap_or_default())
}

/// Creates one pod per entry. `None` means a pod without a completion index.
fn create_pods(view: &JobView<'_>, indexes: &[Option<i32>], plan: &mut Plan) {
    let mut name_sequences: BTreeMap<Option<i32>, (NameSequence, u64)> = BTreeMap::new();
    for index in indexes {
        let (names, next) = name_sequences.entry(*index).or_insert_with(|| {
            let separator = index.map_or_else(|| "-".to_owned(), |index| format!("-{index}-"));
            let names = NameSequence::for_owner(&view.job.metadata, &separator, "");
            let next = next_number(view, &names, *index);
            (names, next)
        });
        // A pod that the Job has released keeps its name.
        while view.world.pods.get(namespace(&view.job.metadata), &names.name(*next)).is_some() {
            *next += 1;
        }
        let pod = new_pod(view, names, *next, *index);
        *next += 1;
        let name = name(&pod.metadata).to_owned();
        plan.actions.push(Action::Create(to_value(&pod)));
        let message = format!("Created pod: {name}");
        plan.record_write(&object_ref(view.job), "Create", message, "Error creating".to_owned());
    }
}

/// Returns an unused sequence number for this name prefix: above those of existing pods, and at least the total ever
/// created, since deleted pods are counted in the status.
fn next_number(view: &JobView<'_>, names: &NameSequence, index: Option<i32>) -> u64 {
    let highest = view.pods.iter().filter_map(|pod| names.number(name(&pod.metadata))).max();
    let uncounted_uids = uncounted(view);
    let counted = view.status.failed.unwrap_or(0).saturating_add(match index {
        Some(_) => 0,
        None => view.status.succeeded.unwrap_or(0),
    });
    let is_new = |pod: &&&Pod| is_tracked(pod) && !uncounted_uids.contains(uid(&pod.metadata));
    let unrecorded = if index.is_none() { view.pods.iter().filter(is_new).count() } else { 0 };
    let total_created =
        u64::try_from(counted).unwrap_or(0) + u64::try_from(uncounted_uids.len() + unrecorded).unwrap_or(0);
    highest.map_or(0, |highest| highest + 1).max(total_created)
}

fn new_pod(view: &JobView<'_>, names: &NameSequence, number: u64, index: Option<i32>) -> Pod {
    let template = view.spec.template.clone();
    let mut meta = template.metadata.unwrap_or_default();
    let mut spec = template.spec.unwrap_or_default();
    if let Some(index) = index {
        let index_entry = (COMPLETION_INDEX.to_owned(), index.to_string());
        meta.labels.get_or_insert_default().extend([index_entry.clone()]);
        let annotations = meta.annotations.get_or_insert_default();
        annotations.extend([index_entry]);
        if view.limit_per_index().is_some() {
            let last = backoff::last_failed(view, index);
            let failures = last.map(|pod| backoff::failures_including(view, pod)).unwrap_or_default();
            annotations
                .extend(failures.annotations().into_iter().map(|(key, count)| (key.to_owned(), count)));
        }
        spec.hostname = Some(format!("{}-{index}", name(&view.job.metadata)));
        add_index_env(&mut spec);
    }
    let mut finalizers = meta.finalizers.unwrap_or_default();
    if !finalizers.iter().any(|finalizer| finalizer == TRACKING_FINALIZER) {
        finalizers.push(TRACKING_FINALIZER.to_owned());
    }
    Pod {
        metadata: ObjectMeta {
            generate_name: Some(names.prefix.clone()),
            name: Some(names.name(number)),
            namespace: view.job.metadata.namespace.clone(),
            labels: meta.labels,
            annotations: meta.annotations,
            finalizers: Some(finalizers),
            owner_references: Some(vec![controller_ref(view.job)]),
            ..ObjectMeta::default()
        },
        spec: Some(spec),
        status: None,
    }
}

/// Adds the completion index variable to each container that does not define it.
fn add_index_env(spec: &mut PodSpec) {
    let add_variable = |container: &mut Container| {
        let variables = container.env.get_or_insert_default();
        if variables.iter().any(|variable| variable.name == INDEX_VARIABLE) {
            return;
        }
        let field = ObjectFieldSelector {
            field_path: format!("metadata.labels['{COMPLETION_INDEX}']"),
            ..ObjectFieldSelector::default()
        };
        variables.push(EnvVar {
            name: INDEX_VARIABLE.to_owned(),
            value_from: Some(EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() }),
            ..EnvVar::default()
        });
    };
    spec.init_containers.iter_mut().flatten().chain(&mut spec.containers).for_each(add_variable);
}

/// Returns the number of active pods that are Ready.
pub(super) fn ready_count(view: &JobView<'_>) -> i32 {
    numbers::count(view.active().filter(|pod| plan_core::pods::is_ready(pod)).count())
}

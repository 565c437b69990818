//! Explains StatefulSets from their planner's waits.

use apimachinery::annotations::RESERVE_ORDINALS;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use plan_core::namespaces::is_namespace_terminating;
use plan_core::objects::{is_terminating, name, namespace};
use plan_core::pods::{availability_summary, container_statuses, stuck_reason};
use plan_core::stateful_sets::identity::{pod_name, pod_revision, revision_label};
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::stateful_sets::ordinals::{Ordinals, replicas};
use plan_core::template::revision_template;
use plan_core::workload::Workload;
use plan_core::{Key, Planner, Waiting};
use planner::stateful_set::{StatefulSetPlanner, reasons};
use serde_json::json;

use super::moving::move_progress;
use super::writes::Outage;
use super::{
    CHECK_NAME, Cause, Explainer, Fix, Remedy, container, external_finalizers, namespace_flag, suggested_fix,
};

/// The number of unscheduled pods of one set that a warning explains. Each costs a pass over all pending pods.
const MAX_UNSCHEDULED: usize = 5;

impl Explainer<'_> {
    pub(crate) fn stateful_set(&mut self, namespace: &str, name: &str) -> Vec<Cause> {
        let world = self.world;
        let Some(set) = world.stateful_sets.get(namespace, name) else {
            let text = format!("statefulset/{name} does not exist in namespace {namespace}");
            return vec![Cause::new(text).fix(CHECK_NAME)];
        };
        self.visited.insert(("StatefulSet".to_owned(), namespace.to_owned(), name.to_owned()));
        let plan = StatefulSetPlanner.plan(self.world, &Key::new(namespace, name), self.now);
        let outage = Outage::of(world, set, self.now).map(|outage| {
            // Writes may pause while members start. A member that fails has a cause of its own.
            outage.explain(world, set).starting_if(!outage.is_fully_ready)
        });
        let has_rebuild_advice = outage.as_ref().is_some_and(|outage| outage.fix.is_some());
        let mut causes = Vec::from_iter(outage);
        causes.extend(self.next_step("StatefulSet", namespace, name, &plan));
        let gc_plan = self.gc_plan("StatefulSet", namespace, name);
        causes.extend(self.blocked_deletion("StatefulSet", namespace, name));
        if !has_rebuild_advice {
            causes.extend(self.rebuild_blockers(namespace, name, None));
        }
        causes.extend(self.waits_of_set(set, plan.waiting_on));
        causes.extend(self.rebuildable_members(set));
        causes.extend(self.explain_waits(gc_plan.waiting_on));
        causes.extend(crate::scaling::unfinished_scaling(set));
        causes.extend(crate::import::unfinished_import(world, set));
        match move_progress(set) {
            Some(progress) => causes.push(progress),
            None if causes.is_empty() => causes.push(healthy_summary(set)),
            None => {}
        }
        causes.extend(self.terminating_claims_of(Workload::StatefulSet(set)));
        let pod_of = |claim: &str| ordinal_of_claim(set, claim).map(|ordinal| pod_name(set, ordinal));
        causes.extend(self.retained_volumes(namespace, pod_of));
        if !is_terminating(&set.metadata) {
            causes.extend(self.governing_service_problem(set));
            causes.extend(crate::archive::problem(self.world, set));
        }
        causes
    }

    /// Explains the planner's waits, adding rollback advice for a stuck rollout.
    fn waits_of_set(&mut self, set: &StatefulSet, waits: Vec<Waiting>) -> Vec<Cause> {
        let ns = namespace(&set.metadata);
        let mut causes = Vec::new();
        let mut others = Vec::new();
        for waiting in waits {
            match waiting.reason {
                reasons::NAME_HELD_BY_FOREIGN_POD => {
                    let pod = self.foreign_pod(set, &waiting.blocker.namespace, &waiting.blocker.name);
                    causes.push(Cause::new(self.format_wait(&waiting)).because([pod]));
                }
                reasons::BEING_DELETED => {
                    let namespace = is_namespace_terminating(self.world, ns)
                        .then(|| Cause::new(format!("its namespace {ns} is being deleted")));
                    let cause = Cause::new(self.format_wait(&waiting)).because(namespace);
                    causes.push(cause.because(external_finalizers("sts", &set.metadata)));
                }
                _ => others.push(waiting),
            }
        }
        let mut unscheduled = 0;
        if self.scope.is_some() {
            others.retain(|Waiting { blocker, .. }| {
                let pod = self.world.pods.get(ns, &blocker.name);
                let is_unscheduled = blocker.kind == "Pod"
                    && pod.and_then(|pod| pod.spec.as_ref()).is_some_and(|spec| spec.node_name.is_none());
                unscheduled += usize::from(is_unscheduled);
                !is_unscheduled || unscheduled <= MAX_UNSCHEDULED
            });
        }
        let rollback =
            others.iter().enumerate().find_map(|(index, w)| Some((index, self.rollback_fix(set, w)?)));
        let mut others = self.explain_waits(others);
        if let Some((index, advice)) = rollback {
            others[index].fix = Some(advice);
        }
        causes.extend(others);
        if unscheduled > MAX_UNSCHEDULED {
            causes.push(Cause::new(format!("{unscheduled} pods in total are not scheduled")));
        }
        causes
    }

    /// Returns whether `revision` also uses an image that the pod cannot pull.
    fn revision_has_failing_image(&self, pod: &Pod, revision: &str) -> bool {
        let before = self.world.controller_revisions.get(namespace(&pod.metadata), revision);
        let template = before.map(|before| revision_template(before)).unwrap_or_default();
        let before = template
            .spec
            .iter()
            .flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
        let before: Vec<_> = before.map(|container| (&container.name, container.image.as_deref())).collect();
        let failing = container_statuses(pod).filter(|status| {
            let waiting = status.state.as_ref().and_then(|state| state.waiting.as_ref()?.reason.as_deref());
            waiting.is_some_and(|reason| reason.contains("Image"))
        });
        let mut failing = failing.filter_map(|status| container::find(pod, &status.name));
        failing.any(|container| before.contains(&(&container.name, container.image.as_deref())))
    }

    /// Returns advice for a rollout whose pods are stuck.
    fn rollback_fix(&self, set: &StatefulSet, waiting: &Waiting) -> Option<Fix> {
        let status = set.status.as_ref()?;
        let current = status.current_revision.as_deref()?;
        let update = status.update_revision.as_deref()?;
        let target = Some(&waiting.blocker).filter(|target| target.kind == "Pod")?;
        let pod = self.world.pods.get(&target.namespace, &target.name)?;
        if pod_revision(pod) == revision_label(update) {
            stuck_reason(pod, self.now)?;
            if current == update || self.revision_has_failing_image(pod, current) {
                return None;
            }
            return Some(self.undo_fix(Workload::StatefulSet(set)));
        }
        // The pod has an abandoned revision, but other replicas still wait for it because they may need it.
        let is_replaced = pod_revision(pod) != revision_label(current) && !is_terminating(&pod.metadata);
        is_replaced.then(|| suggested_fix::replace_pod("or recreate it from the newest template", pod))
    }
}

/// Returns the summary of a healthy StatefulSet.
fn healthy_summary(set: &StatefulSet) -> Cause {
    let available = set.status.as_ref().and_then(|status| status.available_replicas).unwrap_or(0);
    let desired = replicas(set);
    let pods = availability_summary(desired, available.into());
    Cause::healthy(format!("statefulset/{} is healthy: {pods}", name(&set.metadata)))
}

/// Advises taking one ordinal out of the reservation. The replica count grows with it: otherwise the set would delete
/// its highest replica in exchange, and under `whenScaled: Delete` that replica's data.
pub(crate) fn restore_ordinal(set: &StatefulSet, ordinal: i64) -> Option<Fix> {
    let before = Ordinals::for_set(set);
    let mut ranges = Vec::new();
    for range in before.reserved().to_string().split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last): (i64, i64) = (first.parse().ok()?, last.parse().ok()?);
        let parts = [(first, last.min(ordinal - 1)), (first.max(ordinal + 1), last)];
        ranges.extend(
            parts.iter().filter(|(first, last)| first <= last).map(|(first, last)| {
                if first == last { first.to_string() } else { format!("{first}-{last}") }
            }),
        );
    }
    let reserved = ranges.join(",");
    let mut after = set.clone();
    after.metadata.annotations.get_or_insert_default().insert(RESERVE_ORDINALS.to_owned(), reserved.clone());
    let replicas = Ordinals::for_set(&after).replicas_for(ordinal)?.max(before.count() + 1);
    let reserved = Some(reserved).filter(|reserved| !reserved.is_empty());
    let patch =
        json!({"metadata": {"annotations": {RESERVE_ORDINALS: reserved}}, "spec": {"replicas": replicas}});
    let command = format!(
        "stead patch sts {}{} -p '{patch}'",
        name(&set.metadata),
        namespace_flag(namespace(&set.metadata))
    );
    Some(Fix::run(Remedy::RestoreOrdinal, "to create it", command))
}

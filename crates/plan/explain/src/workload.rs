//! The parts of an explanation that StatefulSets and Deployments share, and the rest for a Deployment.

use k8s_openapi::api::core::v1::Pod;
use plan_core::objects::{is_terminating, name, namespace};
use plan_core::pods::{container_statuses, is_running_and_ready, is_terminal, node_name, stuck_reason};
use plan_core::replacement::order::{Unprepared, has_both_pods, shares_files};
use plan_core::update_hold::has_served;
use plan_core::workload::Workload;
use storage_plan::update::history;
use storage_plan::update::preparation::Request;

use super::{Cause, Explainer, Fix, Remedy, container, namespace_flag, references};

/// Advises a restart, whose rollout stops both pods before it creates another.
fn stop_old_pod_fix(workload: Workload<'_>) -> Fix {
    let flag = namespace_flag(workload.namespace());
    Fix::run(
        Remedy::RestartRollout,
        "the old pod keeps running until the new one is Ready; if the new one needs the volume for itself, replace both",
        format!("stead rollout restart {}{flag}", workload.reference().argument()),
    )
}

impl Explainer<'_> {
    /// Explains a Deployment from its planner, with the advice to undo a stuck rollout.
    pub(crate) fn deployment(&mut self, namespace: &str, name: &str) -> Vec<Cause> {
        let mut cause = self.explain_object("Deployment", namespace, name);
        let Some(deployment) = self.world.deployments.get(namespace, name) else { return vec![cause] };
        let workload = Workload::Deployment(deployment);
        let is_paused = deployment.spec.as_ref().is_some_and(|spec| spec.paused == Some(true));
        if cause.is_stuck() && !is_paused && self.has_stuck_update(workload) {
            cause.fix = Some(cause.fix.take().unwrap_or_default().then(self.undo_fix(workload)));
        }
        if cause.is_stuck() && !is_paused && has_both_pods(self.world, deployment) {
            cause.fix = Some(cause.fix.take().unwrap_or_default().then(stop_old_pod_fix(workload)));
        }
        let blocked =
            Unprepared::of(self.world, workload).filter(|update| !is_paused && update.obstacle.is_some());
        if let Some(request) = blocked.as_ref().and_then(Request::of) {
            cause = cause.because(references::missing(self.world, &request.new_pod()));
        }
        let mut causes = vec![cause];
        causes.extend(self.terminating_claims_of(workload));
        causes
    }

    /// Returns whether a pod of a revision that has never served is stuck, and there is an earlier revision.
    fn has_stuck_update(&self, workload: Workload<'_>) -> bool {
        let Some(active) = workload.active_revision(self.world) else { return false };
        let mut pods = workload.pods(self.world).into_iter();
        !has_served(workload, &active)
            && workload.revisions(self.world).iter().any(|revision| revision.number < active.number)
            && pods.any(|pod| active.has_created(pod) && stuck_reason(pod, self.now).is_some())
    }

    /// Explains a pod that its node holds back, because the replica that it replaces still writes to its volume.
    pub(crate) fn terminating_replica(&mut self, pod: &Pod) -> Option<Cause> {
        let (world, ns) = (self.world, namespace(&pod.metadata));
        if container_statuses(pod).any(container::has_run) {
            return None;
        }
        let old = world.pods.in_namespace(ns).find(|other| {
            is_terminating(&other.metadata)
                && !is_terminal(other)
                && node_name(other).is_some_and(|node| node_name(pod).is_none_or(|own| own == node))
                && shares_files(pod, other)
        })?;
        let (new, old) = (name(&pod.metadata), name(&old.metadata));
        let text =
            format!("pod/{new} starts once pod/{old}, which writes to the same volume, has terminated");
        Some(Cause::expected(text).because([self.explain_object("Pod", ns, old)]))
    }

    /// Advises undoing the last update, also with its data if it has a snapshot.
    pub(crate) fn undo_fix(&self, workload: Workload<'_>) -> Fix {
        let argument = workload.reference().argument();
        let flag = namespace_flag(workload.namespace());
        let undo =
            Fix::run(Remedy::UndoRollout, "or roll back", format!("stead rollout undo {argument}{flag}"));
        if history::before_last_update(self.world, workload).is_none() {
            return undo;
        }
        undo.then(Fix::run(
            Remedy::UndoWithData,
            "if the update has changed the data, roll back with that",
            format!("stead rollout undo {argument}{flag} --with-data"),
        ))
    }

    /// Explains the terminating PVCs of healthy pods, which are deleted when those pods stop.
    pub(crate) fn terminating_claims_of(&mut self, workload: Workload<'_>) -> Vec<Cause> {
        let ns = workload.namespace();
        let mut pods = workload.pods(self.world);
        pods.retain(|pod| is_running_and_ready(pod) && !self.has_visited("Pod", ns, name(&pod.metadata)));
        pods.into_iter().flat_map(|pod| self.terminating_claims(pod)).collect()
    }
}

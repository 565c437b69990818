//! Explains pods that are missing, unscheduled, not started, not Ready or terminating.

use std::borrow::Cow;
use std::collections::BTreeSet;

use apimachinery::annotations::RESERVE_ORDINALS;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use node_plan::node_pressure::reasons::EVICTED;
use node_plan::pod_actions::reasons as resizing;
use node_plan::service_proxy::reasons::PORT_TAKEN;
use plan_core::cause::{SchedulingWait, WaitCause};
use plan_core::holds::held_by;
use plan_core::objects::{annotation, controller_of, is_terminating, namespace};
use plan_core::pods::{
    DISRUPTION_TARGET, RESIZE_IN_PROGRESS, RESIZE_PENDING, claim_names, condition, container_statuses,
    is_running_and_ready, is_terminal, node_name, phase, ready_since, spec,
};
use plan_core::scheduling::SCHEDULER_NAME;
use plan_core::scheduling::sysctls::{SYSCTL_FORBIDDEN, allowable_sysctls};
use plan_core::stateful_sets::identity::parent_and_ordinal;
use plan_core::stateful_sets::ordinals::Ordinals;
use plan_core::storage::matching::is_bound;
use plan_core::{Key, ObjectRef, Planner, Waiting, nodes};
use planner::scheduler::reasons;
use planner::taint_eviction::TaintEviction;
use storage_plan::placement::LOCATION_GATE;

use super::node::{RESTART_COMMAND, failed_trial};
use super::{
    CHECK_NAME, Cause, Explainer, Fix, Remedy, container, external_finalizers, namespace_flag, references,
    service, wait_message,
};

/// The age at which the event of a `hostPort` conflict is obsolete.
const PORT_EVENT_TTL: SignedDuration = SignedDuration::from_mins(3);
/// The time after the grace period in which a node kills and removes a pod.
const KILL_TIME: SignedDuration = SignedDuration::from_mins(1);

impl Explainer<'_> {
    pub(crate) fn pod(&mut self, namespace: &str, name: &str) -> Cause {
        let world = self.world;
        let Some(pod) = world.pods.get(namespace, name) else {
            return self.missing_pod(namespace, name);
        };
        let cause = self.existing_pod(pod, namespace, name);
        let is_starting = self.is_starting(pod) && !cause.reports_failure();
        cause.starting_if(is_starting)
    }

    /// Returns whether the pod is on its way to Ready, and not late.
    pub(crate) fn is_starting(&self, pod: &Pod) -> bool {
        crate::warnings::is_starting(self.world, pod, self.now)
    }

    /// Returns whether an object is a pod that is still to be created, is starting or is stopping.
    pub(crate) fn is_changing_pod(&self, object: &ObjectRef) -> bool {
        object.kind == "Pod"
            && self
                .world
                .pods
                .get(&object.namespace, &object.name)
                .is_none_or(|pod| self.is_starting(pod) || self.is_stopping(pod))
    }

    /// Returns whether the pod is terminating, and not late.
    fn is_stopping(&self, pod: &Pod) -> bool {
        let deadline = pod.metadata.deletion_timestamp.as_ref();
        deadline.is_some_and(|deadline| self.now.duration_since(deadline.0) < KILL_TIME)
    }

    fn existing_pod(&mut self, pod: &Pod, namespace: &str, name: &str) -> Cause {
        if is_terminating(&pod.metadata) {
            return self.terminating_pod(pod, name);
        }
        let missing = references::missing(self.world, pod);
        if !missing.is_empty() {
            return self.pod_with_missing_references(missing, pod, namespace, name);
        }
        if let Some(blocker) = self.startup_blocker(pod, namespace, name) {
            return blocker;
        }
        let unresponsive = self.unresponsive_volumes(pod);
        if !unresponsive.is_empty() && !is_terminal(pod) {
            return Cause::new(format!("pod/{name} is waiting for its storage")).because(unresponsive);
        }
        if is_running_and_ready(pod) {
            return self.ready_pod(pod, namespace, name);
        }
        if is_terminal(pod) {
            return self.finished_pod(pod, name);
        }
        self.kept_alive(pod).unwrap_or_else(|| self.unready_pod(pod, namespace, name))
    }

    /// Explains a pod with a missing Secret or ConfigMap. That is always reported first; other blockers appear only if
    /// they need attention.
    fn pod_with_missing_references(
        &mut self,
        missing: Vec<Cause>,
        pod: &Pod,
        namespace: &str,
        name: &str,
    ) -> Cause {
        let visited = self.visited.clone();
        let blocker = self.startup_blocker(pod, namespace, name).filter(Cause::needs_attention);
        if blocker.is_none() {
            self.visited = visited;
        }
        let started: Vec<&ContainerStatus> =
            container_statuses(pod).filter(|c| container::has_run(c)).collect();
        let has_started = started.iter().any(|status| !container::is_init(pod, &status.name));
        let state = if has_started { "is not Ready" } else { "cannot start" };
        let text = format!("pod/{name} {state}: a Secret or ConfigMap it needs is missing or incomplete");
        let problems = started.into_iter().filter_map(|status| container::problem(self, pod, status));
        Cause::new(text).because(missing).because(blocker).because(problems)
    }

    /// Returns the scheduling, node or volume problem that keeps the pod's containers from running.
    fn startup_blocker(&mut self, pod: &Pod, namespace: &str, name: &str) -> Option<Cause> {
        let Some(node) = node_name(pod) else {
            return Some(self.unscheduled_pod(pod, namespace, name));
        };
        if !is_terminal(pod)
            && let Some(underlying) = self.unreachable_node(pod)
        {
            let cause =
                Cause::new(format!("pod/{name} is on node {node}, which is not reporting its status"));
            return Some(cause.because([underlying]).because(self.eviction(pod)));
        }
        if let Some(eviction) = self.eviction(pod) {
            return Some(
                Cause::new(format!("pod/{name} will be evicted from node {node}")).because([eviction]),
            );
        }
        if is_terminal(pod) || is_running_and_ready(pod) {
            return None;
        }
        self.unconfirmed_restore(pod, name)
            .or_else(|| self.unusable_claims(pod, namespace, name))
            .or_else(|| self.unavailable_disk(pod))
            .or_else(|| self.stopped_for_volume(pod))
            .or_else(|| self.unattached_volumes(pod))
            .or_else(|| self.terminating_replica(pod))
    }

    /// Explains a Ready pod, including any pending resize, port conflict or PVC deletion.
    fn ready_pod(&mut self, pod: &Pod, namespace: &str, name: &str) -> Cause {
        if let Some(cause) = pending_resize(pod, name).or_else(|| self.host_port_conflict(namespace, name)) {
            return cause;
        }
        let terminating = self.terminating_claims(pod);
        if !terminating.is_empty() {
            let text = format!("pod/{name} is Running and Ready, but will lose a volume when it terminates");
            return Cause::new(text).because(terminating);
        }
        let since = ready_since(pod).map_or(String::new(), |since| format!(" for {}", self.age(since)));
        Cause::healthy(format!("pod/{name} is Running and Ready{since}"))
    }

    /// Reports a `hostPort` conflict. The node repeats its event every minute, until the port is free.
    fn host_port_conflict(&self, namespace: &str, name: &str) -> Option<Cause> {
        let event = self.latest_event("Pod", namespace, name, &[PORT_TAKEN])?;
        let then =
            super::last_observed(event).filter(|then| self.now.duration_since(*then) < PORT_EVENT_TTL)?;
        let age = self.age(then);
        let text = format!("pod/{name} is Running and Ready, but {age} ago one of its hostPorts was taken");
        let detail = event.message.as_deref().unwrap_or_default();
        let fix = service::port_conflict_fix(detail, "choose another hostPort".into());
        Some(Cause::new(text).output(detail).fix(fix))
    }

    fn missing_pod(&mut self, namespace: &str, name: &str) -> Cause {
        let set = parent_and_ordinal(name)
            .filter(|(set, _)| self.world.stateful_sets.get(namespace, set).is_some());
        let visited = set.is_some_and(|(set, _)| self.has_visited("StatefulSet", namespace, set));
        let cause = Cause::new(format!("pod/{name} does not exist"));
        let Some((set, ordinal)) = set else { return cause.fix(CHECK_NAME) };
        if visited {
            // The set reports what keeps it from creating the pod.
            return cause.in_progress_if(true);
        }
        if let Some(excluded) = self.excluded_ordinal(namespace, set, ordinal) {
            return cause.because([excluded]);
        }
        let causes = self.stateful_set(namespace, set);
        cause.because(causes)
    }

    fn terminating_pod(&mut self, pod: &Pod, name: &str) -> Cause {
        let since = pod.metadata.deletion_timestamp.as_ref().map(|time| time.0);
        let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0);
        let text = match since {
            // The timestamp is when the grace period ends.
            Some(end) if end > self.now => {
                let remaining = end.duration_since(self.now).as_secs() + 1;
                format!("pod/{name} is terminating; {remaining} s of its {grace} s grace period remain")
            }
            Some(end) if grace > 0 => {
                format!(
                    "pod/{name} is terminating; its grace period of {grace} s ended {} ago",
                    self.age(end)
                )
            }
            Some(end) => format!(
                "pod/{name} is terminating; it was deleted without a grace period {} ago",
                self.age(end)
            ),
            None => format!("pod/{name} is terminating"),
        };
        let failed = self.latest_event(
            "Pod",
            namespace(&pod.metadata),
            name,
            &["FailedKillPod", "FailedPreStopHook", "FailedUnmount"],
        );
        let failed = failed.map(|event| {
            let reason = event.reason.as_deref().unwrap_or_default();
            Cause::new(format!("its node reports {reason}"))
                .output(event.message.as_deref().unwrap_or_default())
        });
        let unreachable = self.unreachable_node(pod).map(|underlying| {
            Cause::new("only its node can confirm that its containers have stopped")
                .because([underlying])
                .fix(self.force_delete_fix(pod, name))
        });
        Cause::new(text)
            .expected_if(since > Some(self.now))
            .in_progress_if(self.is_stopping(pod))
            .because(failed)
            .because(self.unresponsive_volumes(pod))
            .because(unreachable)
            .because(external_finalizers("pod", &pod.metadata))
    }

    /// Advises how to declare a pod stopped when its node cannot confirm it.
    fn force_delete_fix(&self, pod: &Pod, name: &str) -> Fix {
        let (node, flag) = (node_name(pod).unwrap_or_default(), namespace_flag(namespace(&pod.metadata)));
        if self.world.nodes.get("", node).is_none() {
            return Fix::run(
                Remedy::ForceDeletePod,
                format!("if you are sure that node {node} is permanently off"),
                format!("stead delete pod {name}{flag} --force --grace-period=0"),
            );
        }
        super::node::out_of_service(node)
    }

    /// Reports a pending taint-based eviction of the pod.
    fn eviction(&self, pod: &Pod) -> Option<Cause> {
        let plan = TaintEviction.plan(self.world, &Key::from_meta(&pod.metadata), self.now);
        let waiting = plan.waiting_on.into_iter().next()?;
        let fix = "to let it stay longer, add a toleration to its template (spec.tolerations)";
        Some(Cause::new(wait_message(&waiting)).fix(fix))
    }

    /// Returns a cause if the ordinal is reserved or outside the StatefulSet's range.
    fn excluded_ordinal(&self, namespace: &str, set_name: &str, ordinal: i64) -> Option<Cause> {
        let set = self.world.stateful_sets.get(namespace, set_name)?;
        let (ordinals, flag) = (Ordinals::for_set(set), namespace_flag(namespace));
        if ordinals.contains(ordinal) {
            return None;
        }
        if ordinals.reserved().contains(ordinal) {
            let reserved = annotation(&set.metadata, RESERVE_ORDINALS).unwrap_or_default();
            let text = format!(
                "statefulset/{set_name} leaves ordinal {ordinal} out: its annotation {RESERVE_ORDINALS} is \"{reserved}\""
            );
            return Some(match super::stateful_set::restore_ordinal(set, ordinal) {
                Some(fix) => Cause::new(text).fix(fix),
                None => Cause::new(text),
            });
        }
        let replica_range = match ordinals.bounds() {
            Some((first, last)) if first == last => format!("has one replica, {set_name}-{first}"),
            Some((first, last)) => {
                format!("has {} replicas, {set_name}-{first} to {set_name}-{last}", ordinals.count())
            }
            None => "has no replicas".to_owned(),
        };
        let reserved = ordinals.reserved();
        let exclusions = if reserved.is_empty() { String::new() } else { format!(", without {reserved}") };
        let cause = Cause::new(format!("statefulset/{set_name} {replica_range}{exclusions}"));
        Some(match ordinals.replicas_for(ordinal) {
            Some(needed) => cause.fix(Fix::run(
                Remedy::Scale,
                "to create it",
                format!("stead scale sts/{set_name}{flag} --replicas={needed}"),
            )),
            None => cause,
        })
    }

    /// Explains the pod's node if it is missing or not Ready.
    fn unreachable_node(&mut self, pod: &Pod) -> Option<Cause> {
        let node = node_name(pod).filter(|_| !self.world.is_hidden("Node"))?;
        let is_node_ready = self.world.nodes.get("", node).is_some_and(|node| nodes::is_ready(node));
        (!is_node_ready).then(|| self.explain_object("Node", "", node))
    }

    fn unscheduled_pod(&mut self, pod: &Pod, namespace: &str, name: &str) -> Cause {
        let scheduler_name =
            spec(pod).and_then(|spec| spec.scheduler_name.as_deref()).unwrap_or(SCHEDULER_NAME);
        if scheduler_name != SCHEDULER_NAME {
            return Cause::new(format!(
                "pod/{name} is waiting for the scheduler {scheduler_name}, which is not the built-in one"
            ))
            .fix(format!("remove spec.schedulerName, or run {scheduler_name}"));
        }
        if self.world.is_hidden("Node") {
            // Without access to nodes, quote the scheduler's message.
            let detail = condition(pod, "PodScheduled").and_then(|condition| condition.message.as_deref());
            return Cause::new(format!("pod/{name} has no node")).output(detail.unwrap_or_default());
        }
        let is_for_pod =
            |waiting: &&Waiting| waiting.waiter.name == name && waiting.waiter.namespace == namespace;
        let Some(waiting) = self.scheduler_plan().waiting_on.iter().find(is_for_pod).cloned() else {
            return Cause::new(format!("pod/{name} is about to be scheduled"));
        };
        let cause = Cause::new(format!("pod/{name} has no node: {}", wait_message(&waiting)));
        match waiting.reason {
            reasons::UNSCHEDULABLE if self.is_brief => cause,
            reasons::UNSCHEDULABLE => {
                let underlying = self.explain_filter_failures(pod);
                if self.world.nodes.is_empty() {
                    return cause.fix(Fix::run(
                        Remedy::StartNode,
                        "start stead with a node",
                        RESTART_COMMAND,
                    ));
                }
                if underlying.is_empty() {
                    return cause;
                }
                match waiting.cause {
                    WaitCause::Scheduling(SchedulingWait::NoNodeFits { nodes: nodes @ 1.., .. }) => {
                        Cause::new(format!("pod/{name} has no node: 0/{nodes} nodes are available"))
                            .because(underlying)
                    }
                    _ => cause.because(underlying),
                }
            }
            reasons::SCHEDULING_GATED if matches!(&waiting.cause, WaitCause::Scheduling(SchedulingWait::Gated { gates }) if *gates == [LOCATION_GATE]) =>
            {
                let claims: Vec<_> = claim_names(pod).map(|claim| self.claim(namespace, &claim)).collect();
                Cause::new(format!("pod/{name} waits until its volumes have been located")).because(claims)
            }
            reasons::SCHEDULING_GATED => {
                cause.fix("the controller or user that set the gates must remove them")
            }
            _ => match super::suggested_fix::render(self.world, &waiting) {
                Some(fix) => cause.fix(fix),
                None => {
                    let underlying = self.explain_object(
                        &waiting.blocker.kind,
                        &waiting.blocker.namespace,
                        &waiting.blocker.name,
                    );
                    cause.because([underlying])
                }
            },
        }
    }

    pub(crate) fn finished_pod(&self, pod: &Pod, name: &str) -> Cause {
        let status = pod.status.as_ref();
        let reason = status.and_then(|s| s.reason.as_deref()).map_or(String::new(), |r| format!(" ({r})"));
        let message = status.and_then(|s| s.message.as_deref()).unwrap_or_default();
        let runs = container_statuses(pod).filter_map(|c| container::last_run(self, pod, c));
        let text = format!("pod/{name} has {}{reason}", phase(pod).to_lowercase());
        if phase(pod) == "Succeeded" {
            return Cause::healthy(text).output(message);
        }
        let cause = Cause::new(text).output(&crate::sizes::in_eviction(message)).because(runs);
        // Its controller replaces it, or fails in turn.
        let cause = if controller_of(&pod.metadata).is_some() { cause.past() } else { cause };
        match status.and_then(|s| s.reason.as_deref()) {
            Some(SYSCTL_FORBIDDEN) => cause.fix(self.allow_sysctls(pod)),
            Some(EVICTED) => cause.fix(eviction_advice(pod)),
            _ => cause,
        }
    }

    /// Advises allowing the pod's unsafe sysctls. The flag replaces its previous value, so the command lists the
    /// sysctls of all pods.
    fn allow_sysctls(&self, pod: &Pod) -> Fix {
        let remove_advice = "remove it from spec.securityContext.sysctls";
        if allowable_sysctls(pod).next().is_none() || self.scope.is_some() {
            return remove_advice.into();
        }
        let all: BTreeSet<String> = self.world.pods.iter().flat_map(|pod| allowable_sysctls(pod)).collect();
        let all = all.into_iter().collect::<Vec<_>>().join(",");
        let command = format!("stead up --restart --allowed-unsafe-sysctls {all}");
        Fix::run(Remedy::AllowSysctls, format!("{remove_advice}, or allow it"), command)
            .on_node(self.world, plan_core::pods::node_name(pod))
    }

    /// Explains the PVCs that are not bound, and those that are held from a pod which has not mounted them.
    fn unusable_claims(&mut self, pod: &Pod, namespace: &str, name: &str) -> Option<Cause> {
        let has_mounted = container_statuses(pod).any(container::has_run);
        let is_usable = |claim: &str| {
            let claim = self.world.claims.get(namespace, claim);
            claim.is_some_and(|claim| is_bound(claim) && (has_mounted || held_by(claim).is_none()))
        };
        let unusable: Vec<String> =
            claim_names(pod).filter(|claim| !is_usable(claim)).map(Cow::into_owned).collect();
        if unusable.is_empty() {
            return None;
        }
        let cause = Cause::new(format!("pod/{name} is waiting for its volumes"));
        Some(cause.because(
            unusable.iter().map(|claim| self.explain_object("PersistentVolumeClaim", namespace, claim)),
        ))
    }

    fn unready_pod(&self, pod: &Pod, namespace: &str, name: &str) -> Cause {
        let mut problems: Vec<Cause> =
            container_statuses(pod).filter_map(|status| container::problem(self, pod, status)).collect();
        let node = node_name(pod).unwrap_or_default();
        if problems.is_empty()
            && let Some(event) = self.latest_event("Pod", namespace, name, &[])
        {
            let reason = event.reason.as_deref().unwrap_or_default();
            let detail = event.message.as_deref().unwrap_or_default();
            problems.push(Cause::new(format!("node {node} reports {reason}")).output(detail));
        }
        let gates = spec(pod).and_then(|spec| spec.readiness_gates.as_deref()).unwrap_or_default();
        let unmet = gates.iter().filter(|gate| {
            plan_core::pods::condition(pod, &gate.condition_type)
                .is_none_or(|condition| condition.status != "True")
        });
        problems.extend(unmet.map(|gate| {
            Cause::new(format!("its readiness gate {} is not True", gate.condition_type))
                .fix("the controller responsible for that condition must set it")
        }));
        if container_statuses(pod).any(|status| container::needs_start(pod, status)) {
            problems.extend(self.world.nodes.get("", node).and_then(|node| failed_trial(node)));
        }
        if problems.is_empty() {
            return Cause::new(format!("pod/{name} is being started by node {node}"));
        }
        Cause::new(format!("pod/{name} is not Ready")).because(problems)
    }
}

/// Returns advice that keeps an evicted pod's replacement from being evicted too.
fn eviction_advice(pod: &Pod) -> &'static str {
    if condition(pod, DISRUPTION_TARGET).is_some() {
        "request as much as it needs (resources.requests): pods within their requests are evicted last"
    } else {
        "write less data outside its PVCs, or raise the limit in the message"
    }
}

/// Explains an in-place resize of a Ready pod that has not been applied.
fn pending_resize(pod: &Pod, name: &str) -> Option<Cause> {
    let true_condition = |kind| condition(pod, kind).filter(|c| c.status == "True");
    let pending = true_condition(RESIZE_PENDING).or_else(|| true_condition(RESIZE_IN_PROGRESS))?;
    let fix = match pending.reason.as_deref()? {
        resizing::INFEASIBLE => "lower the containers' resources.requests, which exceed the node's capacity",
        resizing::DEFERRED => {
            "the resize is waiting for free capacity: lower resources.requests of this pod or of others, or \
             remove pods that are not needed"
        }
        resizing::ERROR => {
            "raise the limit, or reduce the container's usage; the resize is retried continuously"
        }
        _ => return None,
    };
    let text = format!("pod/{name} is Running and Ready, but its resize has not been applied");
    Some(Cause::new(text).output(pending.message.as_deref().unwrap_or_default()).fix(fix))
}

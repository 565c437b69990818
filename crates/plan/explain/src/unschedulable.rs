//! Explains unschedulable pods, node by node.

use std::cmp::Reverse;

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use plan_core::host_path::ACCEPT;
use plan_core::nodes::pods_on;
use plan_core::objects::{annotation, controller_of, label, name, namespace};
use plan_core::pods::{is_terminal, spec};
use plan_core::scheduling::SCHEDULER_NAME;
use plan_core::scheduling::filter_failures::{FilterFailure, failures_by_node, node_of_claim, port_holder};
use plan_core::scheduling::resources::{Shortage, requested as asked};
use plan_core::storage::SELECTED_NODE;
use plan_core::storage::matching::volume_name;
use plan_core::{Action, Key, ObjectRef, Plan, Planner};
use planner::node_lifecycle::is_condition_taint;
use planner::scheduler::{Scheduler, reasons};

use super::{Cause, Explainer, Fix, Remedy, disk, edit_fix, namespace_flag, node};

/// The maximum number of nodes explained. The rest are counted.
pub(crate) const MAX_NODES: usize = 5;
/// The maximum number of pods listed as consumers of a resource.
const MAX_PODS: usize = 3;

impl<'w> Explainer<'w> {
    /// Explains why the pod does not fit each node.
    pub(crate) fn explain_filter_failures(&mut self, pod: &Pod) -> Vec<Cause> {
        let world = self.world;
        let by_node = failures_by_node(world, pod, &self.assumed_pods());
        // A missing data source affects every node alike.
        for (node, failures) in &by_node {
            if let Some(failure) =
                failures.iter().find(|failure| matches!(failure, FilterFailure::SourceNotReady(..)))
            {
                return vec![self.explain_filter_failure(pod, node, failure)];
            }
        }
        let mut causes = Vec::new();
        for (node, failures) in by_node.iter().take(MAX_NODES) {
            causes.extend(failures.iter().map(|failure| self.explain_filter_failure(pod, node, failure)));
        }
        if by_node.len() > MAX_NODES {
            causes.push(Cause::new(format!("{} other nodes do not fit either", by_node.len() - MAX_NODES)));
        }
        causes
    }

    /// Returns the scheduler's plan, computing it on first use.
    pub(crate) fn scheduler_plan(&self) -> &Plan {
        self.scheduling.get_or_init(|| Scheduler.plan(self.world, &Key::new("", SCHEDULER_NAME), self.now))
    }

    /// Returns the pods that the scheduler has assigned but not yet bound. Their requests already count against the
    /// node.
    fn assumed_pods(&self) -> Vec<(&'w Pod, String)> {
        let plan = self.scheduler_plan();
        let bound = plan.actions.iter().filter_map(|action| match action {
            Action::Bind { pod, node } => Some((pod, node.clone())),
            _ => None,
        });
        let waiting = plan.waiting_on.iter().filter(|waiting| waiting.reason == reasons::VOLUME_BINDING);
        let with_volumes = waiting.filter_map(|waiting| {
            let claim = self.world.claims.get(&waiting.blocker.namespace, &waiting.blocker.name)?;
            let selected = annotation(&claim.metadata, SELECTED_NODE).map(str::to_owned);
            Some((&waiting.waiter, selected.or_else(|| planned_selected_node(plan, &waiting.blocker))?))
        });
        let world = self.world;
        let resolve =
            |(pod, node): (&ObjectRef, String)| Some((&**world.pods.get(&pod.namespace, &pod.name)?, node));
        bound.chain(with_volumes).filter_map(resolve).collect()
    }

    /// Explains an insufficient resource on a node and which pods use it.
    fn insufficient_resource(&self, node: &Node, shortage: &Shortage) -> Cause {
        let Shortage { resource, requested, used, capacity } = shortage;
        let node = name(&node.metadata);
        if resource == "pods" {
            return Cause::new(format!("node/{node} has reached its pod limit of {capacity}"))
                .fix("delete pods that are not needed, or add a node");
        }
        let [request, allocated, allocatable] =
            [requested, used, capacity].map(|amount| format_amount(resource, *amount));
        if requested > capacity {
            let text = format!(
                "it requests {resource} {request}, and node/{node} has only {allocatable} for all pods"
            );
            if resource.starts_with("hugepages-") {
                return Cause::new(text).fix(
                    "reserve more huge pages on the node (the sysctl vm.nr_hugepages, or nr_hugepages below \
                     /sys/kernel/mm/hugepages), or request fewer",
                );
            }
            return Cause::new(text).fix("lower the containers' resources.requests, or add a larger node");
        }
        let consumers = self.top_consumers(node, resource);
        Cause::new(format!(
            "it requests {resource} {request}; node/{node} has {allocatable}, of which other pods have \
             requested {allocated}: {consumers}"
        ))
        .fix("lower resources.requests of this pod or of others, or remove pods that are not needed")
    }

    /// Lists the pods with the largest requests for a resource on the node.
    fn top_consumers(&self, node: &str, resource: &str) -> String {
        let assumed = self.assumed_pods();
        let bound = pods_on(self.world, node).map(|pod| &**pod).filter(|pod| !is_terminal(pod));
        let assumed = assumed.iter().filter(|(_, target)| target == node).map(|(pod, _)| *pod);
        let mut pods: Vec<(i64, &Pod)> =
            bound.chain(assumed).map(|pod| (asked(pod, resource), pod)).collect();
        pods.retain(|(amount, _)| *amount > 0);
        pods.sort_by_key(|(amount, _)| Reverse(*amount));
        let largest = pods.iter().take(MAX_PODS).map(|(amount, pod)| {
            if !self.is_in_scope(namespace(&pod.metadata)) {
                return "a pod in another namespace".to_owned();
            }
            let (pod, flag) = (name(&pod.metadata), namespace_flag(namespace(&pod.metadata)));
            format!("pod/{pod}{flag} {}", format_amount(resource, *amount))
        });
        let mut entries: Vec<String> = largest.collect();
        if pods.len() > MAX_PODS {
            entries.push(format!("{} more", pods.len() - MAX_PODS));
        }
        entries.join(", ")
    }

    fn explain_filter_failure(&mut self, pod: &Pod, node: &Node, failure: &FilterFailure<'_>) -> Cause {
        let node_name = name(&node.metadata);
        if let Some(cause) = self.affinity_failure(pod, node, failure) {
            return cause;
        }
        match failure {
            FilterFailure::Cordoned => {
                Cause::new(format!("node/{node_name} is cordoned: it takes no new pods (spec.unschedulable)"))
                    .because(super::node_maintenance::planned_reboot(node))
                    .fix(node::uncordon(node_name))
            }
            FilterFailure::Csi(failure) => super::csi::filter_failure(failure, node_name),
            FilterFailure::NotReady | FilterFailure::DiskFailed | FilterFailure::Outdated => {
                self.explain_object("Node", "", node_name)
            }
            FilterFailure::NodeAffinity => node_affinity_mismatch(pod, node),
            FilterFailure::Taint(taint) if is_condition_taint(taint) => {
                self.explain_object("Node", "", node_name)
            }
            FilterFailure::Taint(taint) => {
                let value = taint.value.as_deref().map_or(String::new(), |value| format!("={value}"));
                let taint_text = format!("{}{value}:{}", taint.key, taint.effect);
                Cause::new(format!(
                    "node/{node_name} has the taint {taint_text}, which the pod does not tolerate"
                ))
                .fix(edit_fix(
                    "add a toleration to the pod (spec.tolerations), or remove the taint",
                    &format!("node {node_name}"),
                    "",
                ))
            }
            FilterFailure::HostPort(port) => self.taken_host_port(pod, node, *port),
            FilterFailure::InsufficientResource(shortage) => self.insufficient_resource(node, shortage),
            FilterFailure::VolumeNodeConflict(claim) => self.volume_node_conflict(claim, node_name),
            FilterFailure::HostDataOnOtherNode(claim, other) => host_data_conflict(claim, other, node_name),
            FilterFailure::DiskUnfit(claim, unfit) => disk::unfit_disk(claim, node, unfit),
            FilterFailure::SourceOnOtherNode(claim, source) => {
                disk::source_on_other_node(claim, source, node_name)
            }
            FilterFailure::SourceNotReady(claim, reason) => {
                self.unpopulated_claim(claim, name(&claim.metadata), reason)
            }
            FilterFailure::ClaimInUse(claim, holder) => Cause::new(format!(
                "pvc/{} is ReadWriteOncePod, and pod/{} uses it",
                name(&claim.metadata),
                name(&holder.metadata)
            ))
            .fix("wait for that pod to terminate, or use access mode ReadWriteOnce to share the volume"),
            FilterFailure::NoVolume(claim) => {
                let text =
                    format!("pvc/{} has no matching volume on node/{node_name}", name(&claim.metadata));
                Cause::new(text)
                    .because(self.volume_mismatches(claim, Some(node)))
                    .fix(self.provide_volume_advice())
            }
            // The remaining variants were handled above.
            other => Cause::new(format!("node/{node_name}: {other}")),
        }
    }

    /// Explains a host port that another pod uses.
    fn taken_host_port(&self, pod: &Pod, node: &Node, port: i32) -> Cause {
        let node_name = name(&node.metadata);
        let holder =
            port_holder(self.world, node, pod).filter(|pod| self.is_in_scope(namespace(&pod.metadata)));
        let has_same_owner = |other_pod: &Pod| {
            let owner = controller_of(&pod.metadata).map(|owner| &owner.uid);
            owner.is_some() && owner == controller_of(&other_pod.metadata).map(|owner| &owner.uid)
        };
        let fix = if holder.is_some_and(has_same_owner) {
            "only one pod per node can use a host port: remove containers[].ports[].hostPort, or \
                     run no more replicas than nodes"
        } else {
            "change or remove containers[].ports[].hostPort"
        };
        let holder = match holder {
            Some(other_pod) => {
                format!(
                    "by pod/{}{}",
                    name(&other_pod.metadata),
                    namespace_flag(namespace(&other_pod.metadata))
                )
            }
            None => "by another pod".to_owned(),
        };
        Cause::new(format!("host port {port} of node/{node_name} is taken {holder}")).fix(fix)
    }

    /// Explains a PVC whose volume is tied to another node.
    fn volume_node_conflict(&mut self, claim: &PersistentVolumeClaim, node_name: &str) -> Cause {
        let volume = volume_name(claim).unwrap_or_default();
        let claim_name = name(&claim.metadata);
        let Some(volume_node) = node_of_claim(self.world, claim) else {
            let text = format!("pvc/{claim_name} has volume {volume}, which node/{node_name} cannot reach");
            return Cause::new(text).fix(Fix::run(
                Remedy::Inspect,
                "compare its spec.nodeAffinity with the nodes' labels",
                format!("stead get pv {volume} -o yaml"),
            ));
        };
        let volume_node = volume_node.to_owned();
        let text =
            format!("pvc/{claim_name} has its volume {volume} on node {volume_node}, and not on {node_name}");
        let cause = Cause::new(text);
        if self.world.nodes.get("", &volume_node).is_some() {
            // A sibling cause explains why that node rejects the pod.
            return cause.fix(run_with_data(&volume_node));
        }
        let underlying = self.explain_object("Node", "", &volume_node);
        cause.because([underlying])
    }
}

fn run_with_data(node: &str) -> String {
    format!("the pod can only run where its data is: make it schedulable on node {node}")
}

/// Explains a PVC whose `hostPath` data is on another node.
fn host_data_conflict(claim: &PersistentVolumeClaim, data_node: &str, node: &str) -> Cause {
    let claim = name(&claim.metadata);
    Cause::new(format!("pvc/{claim} has its hostPath data on node {data_node}, and not on {node}"))
        .fix(run_with_data(data_node))
        .fix(format!("or copy the directory to node {node}, and give the pod the annotation {ACCEPT}=true"))
}

/// Explains a node that does not match the pod's `nodeSelector`, with the missing labels, or its node affinity.
fn node_affinity_mismatch(pod: &Pod, node: &Node) -> Cause {
    let node_name = name(&node.metadata);
    let selector = spec(pod).into_iter().flat_map(|spec| spec.node_selector.iter().flatten());
    let missing = selector.filter(|(key, value)| label(&node.metadata, key) != Some(value));
    let labels = missing.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ");
    if labels.is_empty() {
        return Cause::new(format!("node/{node_name} does not match spec.affinity.nodeAffinity")).fix(
            Fix::run(
                Remedy::Inspect,
                "compare it with the node's labels",
                format!("stead get node {node_name} --show-labels"),
            ),
        );
    }
    let cause =
        Cause::new(format!("node/{node_name} lacks the label {labels}, which spec.nodeSelector requires"));
    // The node sets these itself, and its volumes are tied to its hostname label.
    if labels.split(' ').any(|label| label.starts_with("kubernetes.io/")) {
        return cause.fix("change spec.nodeSelector, or use a node that matches it");
    }
    cause.fix(Fix::run(
        Remedy::LabelNode,
        "change spec.nodeSelector, or label the node",
        format!("stead label node {node_name} --overwrite {labels}"),
    ))
}

/// Returns the node that the plan selects for a PVC.
fn planned_selected_node(plan: &Plan, claim: &ObjectRef) -> Option<String> {
    plan.actions.iter().find_map(|action| match action {
        Action::Patch { target, patch } if target == claim => {
            patch["metadata"]["annotations"][SELECTED_NODE].as_str().map(str::to_owned)
        }
        _ => None,
    })
}

/// Formats a resource amount, such as `500m` or `8Gi`.
fn format_amount(resource: &str, amount: i64) -> String {
    match resource {
        "cpu" if amount % 1000 != 0 => format!("{amount}m"),
        "cpu" => (amount / 1000).to_string(),
        _ if matches!(resource, "memory" | "ephemeral-storage") || resource.starts_with("hugepages-") => {
            const UNITS: &[(&str, i64)] = &[("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)];
            let unit =
                UNITS.iter().find(|(_, size)| (1..10 << 10).contains(&(amount / size)) && amount % size == 0);
            let approximate = UNITS.iter().find(|(_, size)| amount >= 10 * size);
            match (unit, approximate) {
                (Some((unit, size)), _) => format!("{}{unit}", amount / size),
                (None, Some((unit, size))) => format!("{}{unit}", amount / size),
                (None, None) => amount.to_string(),
            }
        }
        _ => Quantity::parse(&amount.to_string()).map_or(amount.to_string(), |amount| amount.to_string()),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn long_amounts_use_a_larger_unit() {
        let amounts = [24_681_188 << 10, 3_961_188 << 10, 1536 << 20]
            .map(|bytes| super::format_amount("memory", bytes));
        assert_eq!(amounts, ["23Gi", "3868Mi", "1536Mi"]);
    }
}

//! Explains nodes that are not Ready or not schedulable.

use k8s_openapi::api::core::v1::{Node, NodeCondition};
use node_plan::sandbox_trial;
use plan_core::fencing::{self, LEASE_NAMESPACE};
use plan_core::nodes::{
    self, FIREWALL_CONDITION, OUT_OF_SERVICE, OVERLAY_CONDITION, ROUTING_CONDITION, pods_on,
};
use plan_core::objects::{self, is_terminating};
use plan_core::releases;
use plan_core::servers::Servers;
use planner::node_lifecycle::is_condition_taint;

use super::api_text::network::{is_about_peer, split_advice};
use super::{Cause, Explainer, Fix, Remedy};

/// The node conditions that indicate a problem when `True`.
const NEGATIVE_CONDITIONS: &[&str] = &[
    "MemoryPressure",
    "DiskPressure",
    "PIDPressure",
    "NetworkUnavailable",
    FIREWALL_CONDITION,
    ROUTING_CONDITION,
    OVERLAY_CONDITION,
];

/// The command that restarts a running stead with its local node enabled. Pods keep running.
pub(crate) const RESTART_COMMAND: &str = "stead up --restart --no-node=false";

impl Explainer<'_> {
    pub(crate) fn node(&self, name: &str) -> Cause {
        let Some(node) = self.world.nodes.get("", name) else {
            if self.world.is_hidden("Node") {
                return Cause::new(format!(
                    "the state of node/{name} is unknown: you do not have permission to read nodes"
                ));
            }
            return unregistered(name);
        };
        let conditions = node.status.as_ref().and_then(|s| s.conditions.as_deref()).unwrap_or_default();
        let mut causes = Vec::from_iter(self.competing_takeover(node));
        causes.extend(self.failed_disks(node));
        causes.extend(outdated_release(node));
        match conditions.iter().find(|condition| condition.type_ == "Ready") {
            None => causes.push(Cause::new("its status is not known yet")),
            Some(ready) if ready.status != "True" => {
                let reason = ready.reason.as_deref().unwrap_or("NotReady");
                let since = ready.last_transition_time.as_ref();
                let since = since.map_or(String::new(), |since| format!(" for {}", self.age(since.0)));
                let cause = Cause::new(format!("it has not been Ready{since} ({reason})"))
                    .output(ready.message.as_deref().unwrap_or_default());
                causes.push(cause.fix(if has_joined(node) {
                    Fix::from("restart stead on that node").then(self.remove_node_fix(node))
                } else if is_stead(node) {
                    Fix::run(Remedy::StartNode, "restart stead with its node enabled", RESTART_COMMAND)
                        .on_node(self.world, Some(name))
                } else {
                    "check that its kubelet is running".into()
                }));
                causes.extend(self.fencing_status(name, ready));
            }
            Some(_) => causes.extend(silence(node)),
        }
        for active in conditions
            .iter()
            .filter(|c| NEGATIVE_CONDITIONS.contains(&c.type_.as_str()) && c.status == "True")
        {
            let detail = active.message.as_deref().unwrap_or_default();
            if [FIREWALL_CONDITION, ROUTING_CONDITION, OVERLAY_CONDITION].contains(&active.type_.as_str()) {
                causes.extend(detail.lines().map(connectivity_cause));
                continue;
            }
            let cause = Cause::new(format!("it has the condition {}", active.type_)).output(detail);
            causes.push(match pressure_fix(self.world, name, &active.type_) {
                Some(fix) => cause.fix(fix),
                None => cause,
            });
        }
        if node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true) {
            causes.push(
                Cause::expected("it is cordoned: it takes no new pods (spec.unschedulable)")
                    .fix(uncordon(name)),
            );
        }
        causes.extend(super::node_maintenance::planned_reboot(node));
        causes.extend(super::network_policy::unprogrammed_on(self, node));
        causes.extend(failed_trial(node));
        causes.extend(unavailable_kubelet_port(conditions));
        causes.extend(self.lagging_server(name));
        causes.extend(self.lost_witness(name));
        causes.extend(self.peer_connectivity_problems(name));
        causes.extend(clock_skew(node));
        causes.extend(eviction_taints(node, name));
        let pods = format_pod_count(pods_on(self.world, name).count());
        if causes.is_empty() {
            let server = self.server_role(node).map_or_else(String::new, |detail| format!("; {detail}"));
            return Cause::healthy(format!("node/{name} is Ready and has {pods}{server}"));
        }
        Cause::expected(format!("node/{name} has {pods} and needs attention")).because(causes)
    }

    /// Returns the next step towards removing an unreachable node. `node remove` fails while the node has pods.
    fn remove_node_fix(&self, node: &Node) -> Fix {
        let name = objects::name(&node.metadata);
        if pods_on(self.world, name).next().is_none() {
            let command = format!("stead node remove {name} --leave-volumes");
            return Fix::run(Remedy::RemoveNode, "or remove it permanently", command);
        }
        // The explanation of a terminating pod has the same advice.
        let is_advised = pods_on(self.world, name).any(|pod| is_terminating(&pod.metadata));
        if is_advised || nodes::is_out_of_service(node) { Fix::default() } else { out_of_service(name) }
    }

    /// Explains a server that has suspended its own state because this one is being served.
    pub(crate) fn competing_takeover(&self, node: &Node) -> Option<Cause> {
        plan_core::takeover::competing_epochs(node)?;
        let other = objects::name(&node.metadata);
        let is_server = |node: &&Node| !plan_core::nodes::is_worker(node);
        let serving = self.world.nodes.iter().map(|node| &**node).find(is_server);
        let serving = serving.map_or("NAME", |node| objects::name(&node.metadata));
        let text = format!(
            "node/{other} and node/{serving} have each taken over from the other: {other} starts no pods, and keeps \
             objects and writes that the cluster lacks"
        );
        Some(Cause::new(text).fix(format!(
            "run `stead store choose {serving}` on {serving} to keep the current state, or `stead store choose {other}` \
             on {other} to continue with that one; the other side's volumes are set aside"
        )))
    }

    fn servers(&self) -> Option<Servers> {
        Servers::from_nodes(self.world.nodes.iter().map(|node| &**node))
    }

    fn lost_witness(&self, name: &str) -> Option<Cause> {
        let servers = self.servers().filter(|servers| servers.witness.as_deref() == Some(name))?;
        let effect = if servers.failure_tolerance == 0 {
            ", so the loss of a server now needs a manual takeover"
        } else {
            ""
        };
        (servers.ready.get(name) == Some(&false))
            .then(|| Cause::new(format!("it is the witness{effect} ({})", servers.summary())))
    }

    /// Explains a server that appears healthy only because other etcd members serve its requests.
    fn lagging_server(&self, name: &str) -> Option<Cause> {
        let servers = self.servers().filter(|servers| servers.lagging.contains(name))?;
        let cause =
            Cause::new(format!("this server does not count toward the quorum now ({})", servers.summary()));
        if let Some(error) = servers.etcd_errors.get(name) {
            return Some(cause.output(error).fix(
                "stop no other server; correct this error on that node, and check that its etcd is not older than \
                 that of the other servers; stead restarts etcd by itself",
            ));
        }
        Some(cause.fix(
            "wait before you stop another server; if this persists, check stead's log on that node for etcd \
             errors",
        ))
    }

    /// Describes the node's control plane role and the cluster's failure tolerance.
    fn server_role(&self, node: &Node) -> Option<String> {
        let servers = self.servers()?;
        let name = objects::name(&node.metadata);
        servers.ready.get(name)?;
        let role = match &servers.leader {
            _ if nodes::is_witness(node) => "it is the witness".to_owned(),
            Some(leader) if leader == name => "it is the leader".to_owned(),
            Some(leader) => format!("it is a standby server for {leader}"),
            None => "it is a server".to_owned(),
        };
        Some(format!("{role} ({})", servers.summary()))
    }

    /// Explains when the pods of an unreachable, self-fencing node fail over.
    fn fencing_status(&self, name: &str, ready: &NodeCondition) -> Option<Cause> {
        let lease = self.world.leases.get(LEASE_NAMESPACE, name)?;
        let policy = fencing::fence_policy(lease)?;
        let fence_after = policy.timeout;
        let explanation =
            format!("it stops them itself after {} s out of contact (--fence-after)", fence_after.as_secs());
        if fencing::is_fenced(lease) {
            return Some(Cause::new(format!(
                "its pods are considered stopped and may run elsewhere: {explanation}"
            )));
        }
        // The node had already been out of contact for `fence_after` when it became NotReady.
        let silent_for =
            ready.last_transition_time.as_ref().map(|since| fence_after + self.now.duration_since(since.0));
        if !policy.witnesses.is_empty() && silent_for > Some(fencing::failover_timeout(fence_after)) {
            return Some(Cause::new(format!(
                "its pods are considered stopped once {} of the servers {} confirm that it is out of contact: {explanation}",
                policy.required_reports(),
                Vec::from_iter(policy.witnesses).join(", ")
            )));
        }
        let remaining = silent_for.map_or(0, |silent_for| {
            (fencing::failover_timeout(fence_after) - silent_for).as_secs().max(0) + 1
        });
        Some(Cause::new(format!(
            "its pods are considered stopped in {remaining} s unless it reconnects: {explanation}"
        )))
    }

    /// Returns the problems that other nodes report in reaching this node's pods.
    fn peer_connectivity_problems(&self, name: &str) -> Vec<Cause> {
        let mut causes = Vec::new();
        for other in self.world.nodes.iter().filter(|node| node.metadata.name.as_deref() != Some(name)) {
            let condition =
                nodes::condition(other, OVERLAY_CONDITION).filter(|condition| condition.status == "True");
            let lines =
                condition.and_then(|condition| condition.message.as_deref()).unwrap_or_default().lines();
            let lines = lines.filter(|line| is_about_peer(line, name)).map(connectivity_cause);
            let summary =
                format!("pods on node/{} cannot reach pods on this node", objects::name(&other.metadata));
            causes.extend(lines.map(|line| Cause::new(&*summary).because(vec![line])));
        }
        causes
    }

    /// Reports pods that are stuck terminating because the node cannot confirm that they stopped.
    pub(crate) fn stranded_pods(&self, name: &str) -> Option<Cause> {
        let node = self.world.nodes.get("", name)?;
        if nodes::is_ready(node) || nodes::is_out_of_service(node) {
            return None;
        }
        let stranded = pods_on(self.world, name).filter(|pod| is_terminating(&pod.metadata)).count();
        (stranded > 0).then(|| {
            let text = format!(
                "node/{name} cannot confirm that its containers have stopped: {} stuck terminating",
                format_pod_count(stranded)
            );
            Cause::new(text).fix(out_of_service(name))
        })
    }
}

/// Explains a missing node. An existing one cannot take its name.
fn unregistered(name: &str) -> Cause {
    let join = format!("join the machine that has this name, with --node-name {name}");
    let text = "or recreate the pod or PersistentVolume with the name of an existing node";
    Cause::new(format!("node/{name} is not registered")).fix(Fix::from(join).then(Fix::run(
        Remedy::Inspect,
        text,
        "stead get nodes",
    )))
}

/// Explains a node that the leader refuses because of its release.
fn outdated_release(node: &Node) -> Option<Cause> {
    let release = releases::outdated(node)?;
    let text = format!(
        "node/{} runs stead {release}, so it gets no new pods, and its volumes get no copies or backups",
        objects::name(&node.metadata)
    );
    Some(Cause::new(text).fix(releases::upgrade_step()))
}

/// Explains a node that reports a difference between its clock and the leader's.
fn clock_skew(node: &Node) -> Option<Cause> {
    let skew = objects::annotation(&node.metadata, nodes::CLOCK_SKEW)?;
    Some(
        Cause::new(format!("its clock is {skew} the API server's"))
            .fix("set the clocks of both machines by NTP"),
    )
}

/// Returns whether the node joined the cluster from another host.
fn has_joined(node: &Node) -> bool {
    node.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(nodes::JOINED))
}

/// Converts a `problem: advice` line of a network condition to a cause.
fn connectivity_cause(line: &str) -> Cause {
    match split_advice(line) {
        Some((detail, fix)) => Cause::new(detail).fix(fix),
        None => Cause::new(line),
    }
}

/// Explains a node whose trial of a sandbox has failed.
pub(crate) fn failed_trial(node: &Node) -> Option<Cause> {
    let failed = nodes::condition(node, sandbox_trial::CONDITION).filter(|found| found.status == "True")?;
    let cause = Cause::new(format!("node/{} cannot start any pod", objects::name(&node.metadata)));
    let message = failed.message.as_deref().unwrap_or_default();
    Some(match sandbox_trial::split(message) {
        Some((error, fix)) => cause.output(error).fix(fix),
        None => cause.output(message),
    })
}

fn unavailable_kubelet_port(conditions: &[NodeCondition]) -> Option<Cause> {
    let active =
        conditions.iter().find(|c| c.type_ == nodes::KUBELET_PORT_CONDITION && c.status == "True")?;
    active.message.as_deref().map(connectivity_cause)
}

/// Returns whether the node runs stead. A node without `nodeInfo` is assumed to.
fn is_stead(node: &Node) -> bool {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_none_or(|info| info.container_runtime_version.starts_with("stead://"))
}

/// Returns the advice for memory or disk pressure. The node accepts pods again a few minutes after it ends.
fn pressure_fix(world: &plan_core::World, node: &str, condition: &str) -> Option<Fix> {
    let fix = match condition {
        "MemoryPressure" => {
            Fix::run(Remedy::Inspect, "stop or limit the pods that use the most memory", "stead top pods -A")
        }
        "DiskPressure" => {
            Fix::run(Remedy::Inspect, "on that node, see which volumes use the disk", "stead volume ls")
                .then(Fix::run(Remedy::PruneImages, "or remove images there", "stead image prune --all"))
                .on_node(world, Some(node))
        }
        _ => return None,
    };
    Some(fix.then("the node takes new pods again five minutes after the pressure ends"))
}

/// Formats a pod count.
fn format_pod_count(pods: usize) -> String {
    if pods == 1 { "1 pod".to_owned() } else { format!("{pods} pods") }
}

/// Explains the `NoExecute` taints that do not come from node conditions.
fn eviction_taints(node: &Node, name: &str) -> impl Iterator<Item = Cause> {
    // Last first, so that removing one taint does not shift the index in the next command.
    let all = nodes::taints(node).iter().enumerate().rev();
    all.filter(|(_, taint)| taint.effect == "NoExecute" && !is_condition_taint(taint)).map(
        move |(index, taint)| {
            let key = &taint.key;
            let path = format!("/spec/taints/{index}");
            let patch = format!(
                r#"[{{"op":"test","path":"{path}/key","value":"{key}"}},{{"op":"remove","path":"{path}"}}]"#
            );
            let command = format!("stead patch node {name} --type=json -p '{patch}'");
            if key == OUT_OF_SERVICE {
                let text = if nodes::is_ready(node) {
                    format!("it was declared powered off ({key}), but it reports that it is running")
                } else {
                    format!("it was declared powered off ({key}): its pods are considered stopped")
                };
                let fix = match nodes::is_declared_off(taint) {
                    true => "power on the node and start stead: it then accepts pods again".into(),
                    false => Fix::run(
                        Remedy::RemoveTaint,
                        "remove the taint before the node runs pods again",
                        command,
                    ),
                };
                return Cause::new(text).fix(fix);
            }
            Cause::expected(format!(
                "it has the taint {key}:NoExecute: pods that do not tolerate it are deleted"
            ))
            .fix(Fix::run(Remedy::RemoveTaint, "remove the taint", command))
        },
    )
}

/// Advises declaring the node powered off so that its pods can fail over.
pub(crate) fn out_of_service(name: &str) -> Fix {
    let text = format!("if you are sure that node {name} is powered off, force-delete all its pods");
    Fix::run(Remedy::NodeOff, text, format!("stead node off {name}"))
}

/// Advises uncordoning the node.
pub(crate) fn uncordon(name: &str) -> Fix {
    let command = format!(r#"stead patch node {name} -p '{{"spec":{{"unschedulable":false}}}}'"#);
    Fix::run(Remedy::Uncordon, "uncordon it", command)
}

/// Explains a node that is still Ready although its host has stopped responding.
fn silence(node: &Node) -> Option<Cause> {
    nodes::is_silent(node).then(|| {
        let effect = if nodes::is_witness(node) {
            ""
        } else {
            ", so Services do not use its pods, which may still be running"
        };
        Cause::new(format!("it does not respond{effect}"))
            .fix("check its power and network, and that stead runs there")
    })
}

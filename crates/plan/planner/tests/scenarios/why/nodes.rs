//! Tests of `why` for unschedulable pods and for nodes.

use serde_json::{Value, json};

use super::{sim_after, timestamp_at, why};
use crate::sim::Sim;

/// Creates a pod with this spec next to a StatefulSet with one replica.
fn pod_with(spec: Value) -> Sim {
    with_pod(sim_after("set replicas=1\n ready web-0"), spec)
}

fn with_pod(mut sim: Sim, spec: Value) -> Sim {
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "big", "namespace": "default"},
        "spec": {"containers": [{"name": "main"}]}});
    for (field, value) in spec.as_object().into_iter().flatten() {
        pod["spec"][field] = value.clone();
    }
    sim.create_object(pod);
    sim.settle();
    sim
}

#[test]
fn reports_memory_and_cpu_quantities() {
    let requesting =
        |requests: Value| json!({"containers": [{"name": "main", "resources": {"requests": requests}}]});
    let mut sim = pod_with(requesting(json!({"memory": "9Gi"})));
    insta::assert_snapshot!(why(&sim, "pod/big"), @r#"
    pod/big has no node: 0/1 nodes are available
    └ it requests memory 9Gi, and node/node-a has only 8Gi for all pods
      → lower the containers' resources.requests, or add a larger node
    "#);
    sim.remove("Pod", "big", &[]);
    sim.create_object(
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "other", "namespace": "default"},
        "spec": requesting(json!({"cpu": "2500m"}))}),
    );
    sim.settle();
    let sim = with_pod(sim, requesting(json!({"cpu": "2"})));
    insta::assert_snapshot!(why(&sim, "pod/big"), @r#"
    pod/big has no node: 0/1 nodes are available
    └ it requests cpu 2; node/node-a has 4, of which other pods have requested 2500m: pod/other 2500m
      → lower resources.requests of this pod or of others, or remove pods that are not needed
    "#);
}

#[test]
fn memory_consumers_include_pods_about_to_be_bound() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    let half = json!({"containers": [{"name": "main", "resources": {"requests": {"memory": "5Gi"}}}]});
    for name in ["first", "second"] {
        sim.create_object(
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "default"},
            "spec": half}),
        );
    }
    let output = why(&sim, "pod/second");
    insta::assert_snapshot!(output, @r#"
    pod/second has no node: 0/1 nodes are available
    └ it requests memory 5Gi; node/node-a has 8Gi, of which other pods have requested 5Gi: pod/first 5Gi
      → lower resources.requests of this pod or of others, or remove pods that are not needed
    "#);
    sim.settle();
    assert_eq!(why(&sim, "pod/second"), output);
}

#[test]
fn a_node_that_is_full_of_pods() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.edit("Node", "node-a", |node| node["status"]["allocatable"]["pods"] = "1".into());
    let sim = with_pod(sim, json!({}));
    insta::assert_snapshot!(why(&sim, "pod/big"), @r#"
    pod/big has no node: 0/1 nodes are available
    └ node/node-a has reached its pod limit of 1
      → delete pods that are not needed, or add a node
    "#);
}

#[test]
fn a_label_that_no_node_has() {
    let sim = pod_with(json!({"nodeSelector": {"disk": "ssd"}}));
    insta::assert_snapshot!(why(&sim, "pod/big"), @r"
    pod/big has no node: 0/1 nodes are available
    └ node/node-a lacks the label disk=ssd, which spec.nodeSelector requires
      → change spec.nodeSelector, or label the node: stead label node node-a --overwrite disk=ssd
    ");
    let term = json!({"matchExpressions": [{"key": "zone", "operator": "In", "values": ["b"]}]});
    let affinity = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
    let sim = pod_with(json!({"affinity": {"nodeAffinity": affinity}}));
    insta::assert_snapshot!(why(&sim, "pod/big"), @r#"
    pod/big has no node: 0/1 nodes are available
    └ node/node-a does not match spec.affinity.nodeAffinity
      → compare it with the node's labels: stead get node node-a --show-labels
    "#);
}

#[test]
fn suggests_uncordon_and_taint_removal() {
    let mut sim = pod_with(json!({"nodeSelector": {"kubernetes.io/hostname": "node-b"}}));
    sim.create_object(json!({"apiVersion": "v1", "kind": "Node",
        "metadata": {"name": "node-b", "labels": {"kubernetes.io/hostname": "node-b"}},
        "spec": {"unschedulable": true},
        "status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}]}}));
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pod/big"), @r#"
    pod/big has no node: 0/2 nodes are available
    └ node/node-a lacks the label kubernetes.io/hostname=node-b, which spec.nodeSelector requires
      → change spec.nodeSelector, or use a node that matches it
    └ node/node-b is cordoned: it takes no new pods (spec.unschedulable)
      → uncordon it: stead patch node node-b -p '{"spec":{"unschedulable":false}}'
    "#);
    sim.edit("Node", "node-b", |node| {
        node["spec"] = json!({"taints": [{"key": "dedicated", "value": "db", "effect": "NoSchedule"}]});
    });
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pod/big"), @r"
    pod/big has no node: 0/2 nodes are available
    └ node/node-a lacks the label kubernetes.io/hostname=node-b, which spec.nodeSelector requires
      → change spec.nodeSelector, or use a node that matches it
    └ node/node-b has the taint dedicated=db:NoSchedule, which the pod does not tolerate
      → add a toleration to the pod (spec.tolerations), or remove the taint: stead edit node node-b
    ");
}

#[test]
fn host_port_conflict_names_other_pod() {
    let port = json!({"containers": [{"name": "main", "ports": [{"containerPort": 80, "hostPort": 8080}]}]});
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.create_object(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "first", "namespace": "default"}, "spec": port}));
    sim.settle();
    let mut sim = with_pod(sim, port);
    let output = why(&sim, "pod/big");
    insta::assert_snapshot!(output, @r#"
    pod/big has no node: 0/1 nodes are available
    └ host port 8080 of node/node-a is taken by pod/first
      → change or remove containers[].ports[].hostPort
    "#);
    sim.remove("Pod", "big", &[]);
    let ports = json!([{"containerPort": 81, "hostPort": 8081}, {"containerPort": 80, "hostPort": 8080}]);
    let sidecar = json!({"initContainers": [{"name": "proxy", "restartPolicy": "Always", "ports": ports}]});
    assert_eq!(
        why(&with_pod(sim, sidecar), "pod/big"),
        output,
        "of a sidecar, and of two the one that is taken"
    );
}

#[test]
fn reports_host_port_conflict_between_replicas() {
    let mut sim = sim_after("set replicas=0");
    sim.edit("StatefulSet", "web", |set| {
        set["spec"]["replicas"] = 2.into();
        set["spec"]["template"]["spec"]["containers"][0]["ports"] =
            json!([{"containerPort": 80, "hostPort": 8080}]);
    });
    sim.settle();
    crate::script::run_line(&mut sim, "ready web-0");
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pod/web-1"), @r#"
    pod/web-1 has no node: 0/1 nodes are available
    └ host port 8080 of node/node-a is taken by pod/web-0
      → only one pod per node can use a host port: remove containers[].ports[].hostPort, or run no more replicas than nodes
    "#);
}

#[test]
fn no_node_at_all() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.remove("Node", "node-a", &[]);
    let sim = with_pod(sim, json!({}));
    insta::assert_snapshot!(why(&sim, "pod/big"), @r#"
    pod/big has no node: no nodes available to schedule pods
    → start stead with a node: stead up --restart --no-node=false
    "#);
}

#[test]
fn a_volume_keeps_its_pod_on_its_node() {
    let mut sim = sim_after("set replicas=1 claims\n ready web-0");
    sim.create_object(json!({"apiVersion": "v1", "kind": "Node",
        "metadata": {"name": "node-b", "labels": {"kubernetes.io/hostname": "node-b"}},
        "status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}]}}));
    sim.edit("Node", "node-a", |node| node["spec"]["unschedulable"] = true.into());
    super::run_steps(&mut sim, "delete web-0\n finish web-0");
    let volume = sim.names("PersistentVolume")[0].clone();
    insta::assert_snapshot!(why(&sim, "pod/web-0").replace(&volume, "VOLUME"), @r#"
    pod/web-0 has no node: 0/2 nodes are available
    └ node/node-a is cordoned: it takes no new pods (spec.unschedulable)
      → uncordon it: stead patch node node-a -p '{"spec":{"unschedulable":false}}'
    └ pvc/data-web-0 has its volume VOLUME on node node-a, and not on node-b
      → the pod can only run where its data is: make it schedulable on node node-a
    "#);
}

#[test]
fn reports_static_pv_without_matching_node() {
    let mut sim = super::with_service();
    sim.edit("StorageClass", "local", |class| class["provisioner"] = "kubernetes.io/no-provisioner".into());
    let node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["node-b"]});
    sim.create_object(json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk-b"},
        "spec": {"capacity": {"storage": "5Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local",
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}}}}));
    super::run_steps(&mut sim, "set replicas=1 claims");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web is waiting for web-0 to be Ready
    └ pod/web-0 has no node: 0/1 nodes are available
      └ pvc/data-web-0 has no matching volume on node/node-a
        └ volume disk-b cannot be reached from node node-a
        → create a matching PersistentVolume, or use a storageClassName that provisions volumes
    "#);
}

#[test]
fn reports_external_scheduler_and_scheduling_gates() {
    let sim = pod_with(json!({"schedulerName": "volcano"}));
    insta::assert_snapshot!(why(&sim, "pod/big"), @r#"
    pod/big is waiting for the scheduler volcano, which is not the built-in one
    → remove spec.schedulerName, or run volcano
    "#);
    let sim = pod_with(json!({"schedulingGates": [{"name": "example.com/quota"}]}));
    insta::assert_snapshot!(why(&sim, "pod/big"), @r#"
    pod/big has no node: scheduling gates must be removed first: example.com/quota
    → the controller or user that set the gates must remove them
    "#);
}

#[test]
fn reports_node_readiness() {
    let mut sim = sim_after("set replicas=1");
    insta::assert_snapshot!(why(&sim, "node/node-a"), @"node/node-a is Ready and has 1 pod");
    sim.edit("Node", "node-a", |node| {
        node["spec"]["unschedulable"] = json!(true);
        node["status"]["conditions"] = json!([{"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown",
            "message": "Kubelet stopped posting node status.", "lastTransitionTime": timestamp_at(0)}]);
    });
    sim.tick(90);
    insta::assert_snapshot!(why(&sim, "node/node-a"), @r#"
    node/node-a has 1 pod and needs attention
    └ it has not been Ready for 90s (NodeStatusUnknown)
        Kubelet stopped posting node status.
      → restart stead with its node enabled: stead up --restart --no-node=false
    └ it is cordoned: it takes no new pods (spec.unschedulable)
      → uncordon it: stead patch node node-a -p '{"spec":{"unschedulable":false}}'
    "#);
    insta::assert_snapshot!(why(&sim, "node/node-z"), @r#"
    node/node-z is not registered
    → join the machine that has this name, with --node-name node-z
    → or recreate the pod or PersistentVolume with the name of an existing node: stead get nodes
    "#);
}

/// Creates a one-replica StatefulSet on node-a, which then stops sending heartbeats. node-b stays healthy.
fn on_unreachable_node() -> Sim {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.edit("Pod", "web-0", |pod| {
        pod["spec"]["tolerations"] = json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists",
            "effect": "NoExecute", "tolerationSeconds": 300}]);
    });
    sim.create_object(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-b"},
        "spec": {"taints": [{"key": "only", "effect": "NoSchedule"}]},
        "status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}]}}));
    sim.settle();
    sim.unreachable_nodes.insert("node-a".to_owned());
    sim.tick(50);
    sim.settle();
    sim
}

#[test]
fn lost_node_reports_eviction_and_failover_steps() {
    let mut sim = on_unreachable_node();
    sim.tick(60);
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is on node node-a, which is not reporting its status
    └ node/node-a has 1 pod and needs attention
      └ it has not been Ready for 60s (NodeStatusUnknown)
          Kubelet stopped posting node status.
        → restart stead with its node enabled (run on node node-a): stead up --restart --no-node=false
    └ it will be evicted in 4m unless node node-a loses the taint node.kubernetes.io/unreachable
      → to let it stay longer, add a toleration to its template (spec.tolerations)
    "#);
    sim.tick(300);
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is terminating; it was deleted without a grace period less than a second ago
    └ only its node can confirm that its containers have stopped
      └ node/node-a has 1 pod and needs attention
        └ it has not been Ready for 6m (NodeStatusUnknown)
            Kubelet stopped posting node status.
          → restart stead with its node enabled (run on node node-a): stead up --restart --no-node=false
      → if you are sure that node node-a is powered off, force-delete all its pods: stead node off node-a
    "#);
    insta::assert_snapshot!(why(&sim, "node/node-a"), @r#"
    node/node-a has 1 pod and needs attention
    └ it has not been Ready for 6m (NodeStatusUnknown)
        Kubelet stopped posting node status.
      → restart stead with its node enabled (run on node node-a): stead up --restart --no-node=false
    node/node-a cannot confirm that its containers have stopped: 1 pod stuck terminating
    → if you are sure that node node-a is powered off, force-delete all its pods: stead node off node-a
    "#);
    sim.edit("Node", "node-a", |node| {
        let taint = json!({"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"});
        node["spec"]["taints"].as_array_mut().expect("taints").push(taint);
    });
    sim.settle();
    insta::assert_snapshot!(why(&sim, "node/node-a"), @r#"
    node/node-a has 0 pods and needs attention
    └ it has not been Ready for 6m (NodeStatusUnknown)
        Kubelet stopped posting node status.
      → restart stead with its node enabled (run on node node-a): stead up --restart --no-node=false
    └ it was declared powered off (node.kubernetes.io/out-of-service): its pods are considered stopped
      → remove the taint before the node runs pods again: stead patch node node-a --type=json -p '[{"op":"test","path":"/spec/taints/2/key","value":"node.kubernetes.io/out-of-service"},{"op":"remove","path":"/spec/taints/2"}]'
    "#);
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 has no node: 0/2 nodes are available
    └ node/node-a has 0 pods and needs attention
      └ it has not been Ready for 6m (NodeStatusUnknown)
          Kubelet stopped posting node status.
        → restart stead with its node enabled (run on node node-a): stead up --restart --no-node=false
      └ it was declared powered off (node.kubernetes.io/out-of-service): its pods are considered stopped
        → remove the taint before the node runs pods again: stead patch node node-a --type=json -p '[{"op":"test","path":"/spec/taints/2/key","value":"node.kubernetes.io/out-of-service"},{"op":"remove","path":"/spec/taints/2"}]'
    └ node/node-b has the taint only:NoSchedule, which the pod does not tolerate
      → add a toleration to the pod (spec.tolerations), or remove the taint: stead edit node node-b
    "#);
}

#[test]
fn reports_no_execute_taint_and_pending_evictions() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.edit("Pod", "web-0", |pod| {
        pod["spec"]["tolerations"] =
            json!([{"key": "repair", "operator": "Exists", "tolerationSeconds": 600}]);
    });
    sim.edit("Node", "node-a", |node| {
        node["spec"]["taints"] = json!([{"key": "repair", "effect": "NoExecute"}]);
    });
    sim.settle();
    insta::assert_snapshot!(why(&sim, "node/node-a"), @r#"
    node/node-a has 1 pod and needs attention
    └ it has the taint repair:NoExecute: pods that do not tolerate it are deleted
      → remove the taint: stead patch node node-a --type=json -p '[{"op":"test","path":"/spec/taints/0/key","value":"repair"},{"op":"remove","path":"/spec/taints/0"}]'
    "#);
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 will be evicted from node node-a
    └ it will be evicted in 10m unless node node-a loses the taint repair
      → to let it stay longer, add a toleration to its template (spec.tolerations)
    "#);
}

#[test]
fn ready_pod_reports_pending_resize() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    let mut output = |reason: &str, message: &str| {
        sim.edit("Pod", "web-0", |pod| {
            let conditions = pod["status"]["conditions"].as_array_mut().unwrap();
            conditions.retain(|c| c["type"] != "PodResizePending");
            conditions.push(
                json!({"type": "PodResizePending", "status": "True", "reason": reason, "message": message}),
            );
        });
        why(&sim, "pod/web-0")
    };
    let message = "Node didn't have enough capacity: cpu, requested: 9000, capacity: 4000";
    insta::assert_snapshot!(output("Infeasible", message), @r#"
    pod/web-0 is Running and Ready, but its resize has not been applied
      Node didn't have enough capacity: cpu, requested: 9000, capacity: 4000
    → lower the containers' resources.requests, which exceed the node's capacity
    "#);
    let message = "Node didn't have enough resource: cpu, requested: 3000, used: 2000, capacity: 4000";
    insta::assert_snapshot!(output("Deferred", message), @r#"
    pod/web-0 is Running and Ready, but its resize has not been applied
      Node didn't have enough resource: cpu, requested: 3000, used: 2000, capacity: 4000
    → the resize is waiting for free capacity: lower resources.requests of this pod or of others, or remove pods that are not needed
    "#);
}

#[test]
fn disk_pressure_suggests_freeing_space() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.edit("Node", "node-a", |node| {
        let message = "kubelet has disk pressure";
        let pressure = json!({"type": "DiskPressure", "status": "True", "message": message});
        node["status"]["conditions"].as_array_mut().unwrap().push(pressure);
    });
    sim.settle();
    let sim = with_pod(sim, json!({}));
    insta::assert_snapshot!(why(&sim, "pod/big"), @r"
    pod/big has no node: 0/1 nodes are available
    └ node/node-a has 1 pod and needs attention
      └ it has the condition DiskPressure
          kubelet has disk pressure
        → on that node, see which volumes use the disk: stead volume ls
        → or remove images there (this deletes unused imported images, which cannot be pulled again): stead image prune --all
        → the node takes new pods again five minutes after the pressure ends
    ");
}

#[test]
fn firewall_condition_suggests_a_fix() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.edit("Node", "node-a", |node| {
        let message = "the firewall keeps pods from names: firewall-cmd --reload";
        let blocked =
            json!({"type": plan_core::nodes::FIREWALL_CONDITION, "status": "True", "message": message});
        node["status"]["conditions"].as_array_mut().unwrap().push(blocked);
    });
    sim.settle();
    let output = why(&sim, "node/node-a");
    assert!(output.contains("└ the firewall keeps pods from names\n  → firewall-cmd --reload"), "{output}");
}

#[test]
fn overlay_failure_is_reported_on_both_nodes() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.create_object(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-b"},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
    sim.edit("Node", "node-a", |node| {
        let message = "node node-b has not answered: open a port\nnode node-c is elsewhere: move it";
        let blocked =
            json!({"type": plan_core::nodes::OVERLAY_CONDITION, "status": "True", "message": message});
        node["status"]["conditions"].as_array_mut().unwrap().push(blocked);
    });
    sim.settle();
    insta::assert_snapshot!(why(&sim, "node/node-a"), @r"
    node/node-a has 1 pod and needs attention
    └ node node-b has not answered
      → open a port
    └ node node-c is elsewhere
      → move it
    ");
    insta::assert_snapshot!(why(&sim, "node/node-b"), @r"
    node/node-b has 0 pods and needs attention
    └ pods on node/node-a cannot reach pods on this node
      └ node node-b has not answered
        → open a port
    ");
}

#[test]
fn evicted_pod_suggests_how_to_avoid_eviction() {
    let mut sim = pod_with(json!({}));
    sim.edit("Pod", "big", |pod| {
        pod["status"]["phase"] = "Failed".into();
        pod["status"]["reason"] = "Evicted".into();
        pod["status"]["message"] = "The node was low on resource: memory. ".into();
        pod["status"]["conditions"] = json!([{"type": "DisruptionTarget", "status": "True"}]);
    });
    insta::assert_snapshot!(why(&sim, "pod/big"), @r#"
    pod/big has failed (Evicted)
      The node was low on resource: memory.
    → request as much as it needs (resources.requests): pods within their requests are evicted last
    "#);
    sim.edit("Pod", "big", |pod| {
        pod["status"]["message"] = "Usage of EmptyDir volume \"cache\" exceeds the limit \"1Mi\". ".into();
        pod["status"]["conditions"] = json!([]);
    });
    insta::assert_snapshot!(why(&sim, "pod/big"), @r#"
    pod/big has failed (Evicted)
      Usage of EmptyDir volume "cache" exceeds the limit "1Mi".
    → write less data outside its PVCs, or raise the limit in the message
    "#);
}

#[test]
fn outdated_node_keeps_its_pods_and_gets_no_new_ones() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.edit_in("Node", "", "node-a", |node| {
        node["status"]["nodeInfo"] = json!({"kubeletVersion": "v1.36.0+stead0.4.0"});
    });
    let sim = with_pod(sim, json!({}));
    assert!(why(&sim, "sts/web").contains("is healthy"));
    for object in ["node/node-a", "pod/big"] {
        let output = why(&sim, object);
        assert!(
            output.contains("node/node-a runs stead 0.4") && output.contains("install stead 0.5 or later"),
            "{output}"
        );
    }
    let status = explain::status::evaluate(&sim.world, &[], None, timestamp_at(0).parse().unwrap());
    let finding = status.findings.iter().find(|finding| finding.object == "node/node-a");
    assert!(finding.is_some_and(|finding| finding.message.contains("it runs stead 0.4")), "{status:?}");
}

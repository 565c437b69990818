//! Tests of `why` for terminating pods and StatefulSets.

use plan_core::fencing::{FENCE_AFTER, FENCED_ANNOTATION, LEASE_NAMESPACE};
use plan_core::nodes::JOINED;
use serde_json::json;

use super::{run_steps, sim_after, timestamp_at, warning, why, why_with};
use crate::sim::Sim;

/// Creates a StatefulSet whose only pod was deleted at second 0 with a 30-second grace period.
fn terminating(options: &str) -> Sim {
    let mut sim = sim_after(&format!("set replicas=1 {options}\n ready web-0\n delete web-0"));
    sim.edit("Pod", "web-0", |pod| {
        pod["metadata"]["deletionTimestamp"] = timestamp_at(30).into();
        pod["metadata"]["deletionGracePeriodSeconds"] = 30.into();
    });
    sim.settle();
    sim
}

#[test]
fn a_pod_may_use_its_grace_period() {
    let mut sim = terminating("");
    sim.tick(9);
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web is waiting for web-0 to terminate (waiting for 9s)
    └ pod/web-0 is terminating; 22 s of its 30 s grace period remain
    "#);
    sim.tick(33);
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is terminating; its grace period of 30 s ended 12s ago
    "#);
    let failed = warning(
        "Pod/web-0",
        30,
        "FailedPreStopHook",
        "PreStopHook failed: container web: command exited with 1",
    );
    insta::assert_snapshot!(why_with(&sim, "pod/web-0", json!([failed])), @r#"
    pod/web-0 is terminating; its grace period of 30 s ended 12s ago
    └ its node reports FailedPreStopHook
        PreStopHook failed: container web: command exited with 1
    "#);
}

#[test]
fn reports_blocking_finalizer() {
    let mut sim = terminating("");
    sim.edit("Pod", "web-0", |pod| pod["metadata"]["finalizers"] = json!(["example.com/backup"]));
    sim.settle();
    sim.tick(40);
    insta::assert_snapshot!(why(&sim, "sts/web"), @r"
    statefulset/web is waiting for web-0 to terminate (waiting for 40s)
    └ pod/web-0 is terminating; its grace period of 30 s ended 10s ago
      └ deletion is blocked by finalizers: example.com/backup
        → their controllers must remove them; if those no longer exist, edit metadata.finalizers (this deletes the object and any data that goes with it): stead edit pod web-0
    ");
}

#[test]
fn unreachable_node_blocks_pod_termination() {
    let mut sim = terminating("");
    sim.edit("Node", "node-a", |node| {
        node["status"]["conditions"] = json!([{"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown",
            "message": "Kubelet stopped posting node status.", "lastTransitionTime": timestamp_at(0)}]);
    });
    sim.tick(60);
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web is waiting for web-0 to terminate (waiting for 60s)
    └ pod/web-0 is terminating; its grace period of 30 s ended 30s ago
      └ only its node can confirm that its containers have stopped
        └ node/node-a has 1 pod and needs attention
          └ it has not been Ready for 60s (NodeStatusUnknown)
              Kubelet stopped posting node status.
            → restart stead with its node enabled: stead up --restart --no-node=false
        → if you are sure that node node-a is powered off, force-delete all its pods: stead node off node-a
    "#);
    sim.remove("Node", "node-a", &[]);
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is terminating; its grace period of 30 s ended 30s ago
    └ only its node can confirm that its containers have stopped
      └ node/node-a is not registered
        → join the machine that has this name, with --node-name node-a
        → or recreate the pod or PersistentVolume with the name of an existing node: stead get nodes
      → if you are sure that node node-a is permanently off: stead delete pod web-0 --force --grace-period=0
    "#);
}

#[test]
fn pod_on_unreachable_node_is_not_reported_healthy() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.edit("Node", "node-a", |node| {
        node["status"]["conditions"][0] = json!({"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown",
            "lastTransitionTime": timestamp_at(0)});
    });
    sim.tick(5);
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is on node node-a, which is not reporting its status
    └ node/node-a has 1 pod and needs attention
      └ it has not been Ready for 5s (NodeStatusUnknown)
        → restart stead with its node enabled: stead up --restart --no-node=false
    "#);
}

#[test]
fn set_on_deleted_node_is_not_reported_healthy() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.remove("Node", "node-a", &[]);
    sim.settle();
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web is waiting for web-0 to be Ready
    └ pod/web-0 is on node node-a, which is not reporting its status
      └ node/node-a is not registered
        → join the machine that has this name, with --node-name node-a
        → or recreate the pod or PersistentVolume with the name of an existing node: stead get nodes
    "#);
}

#[test]
fn reports_deadline_of_self_fencing_node() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.edit("Node", "node-a", |node| {
        node["metadata"]["annotations"] = json!({JOINED: "csr-1"});
        node["status"]["conditions"][0] = json!({"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown",
            "lastTransitionTime": timestamp_at(0)});
    });
    sim.tick(5);
    sim.edit_in("Lease", LEASE_NAMESPACE, "node-a", |lease| {
        lease["metadata"]["annotations"] = json!({FENCE_AFTER: "30"});
    });
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r"
    pod/web-0 is on node node-a, which is not reporting its status
    └ node/node-a has 1 pod and needs attention
      └ it has not been Ready for 5s (NodeStatusUnknown)
        → restart stead on that node
        → if you are sure that node node-a is powered off, force-delete all its pods: stead node off node-a
      └ its pods are considered stopped in 8 s unless it reconnects: it stops them itself after 30 s out of contact (--fence-after)
    ");
    let mut overdue = sim_after("set replicas=1");
    overdue.edit("Node", "node-a", |node| {
        node["status"]["conditions"][0] =
            json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": timestamp_at(0)});
    });
    overdue.tick(15);
    overdue.edit_in("Lease", LEASE_NAMESPACE, "node-a", |lease| {
        lease["metadata"]["annotations"] = json!({FENCE_AFTER: "30 a b c"});
    });
    let cause = why(&overdue, "node/node-a");
    assert!(
        cause.contains("stopped once 2 of the servers a, b, c confirm that it is out of contact"),
        "{cause}"
    );
    sim.edit_in("Lease", LEASE_NAMESPACE, "node-a", |lease| {
        lease["metadata"]["annotations"][FENCED_ANNOTATION] = timestamp_at(13).into();
    });
    insta::assert_snapshot!(why(&sim, "node/node-a"), @r"
    node/node-a has 1 pod and needs attention
    └ it has not been Ready for 5s (NodeStatusUnknown)
      → restart stead on that node
      → if you are sure that node node-a is powered off, force-delete all its pods: stead node off node-a
    └ its pods are considered stopped and may run elsewhere: it stops them itself after 30 s out of contact (--fence-after)
    ");
}

#[test]
fn terminating_pvc_blocks_pod_creation() {
    let script =
        "set replicas=1 claims\n ready web-0\n delete-claim data-web-0\n delete web-0\n finish web-0";
    insta::assert_snapshot!(why(&sim_after(script), "sts/web"), @r"
    statefulset/web: web-0 is waiting for the removal of its old PVC data-web-0, which is being deleted
    └ pvc/data-web-0 is being deleted
      └ deletion is blocked by finalizers: example.com/backup
        → their controllers must remove them; if those no longer exist, edit metadata.finalizers (this deletes the object and any data that goes with it): stead edit pvc data-web-0
    ");
}

#[test]
fn scale_down_waits_for_remaining_pods() {
    let mut sim = sim_after("set replicas=2\n ready web-0\n ready web-1\n unready web-0\n replicas 1");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web is waiting for web-0 to be Ready
    └ pod/web-0 is being started by node node-a
    statefulset/web: web-1 will be deleted once the remaining pod web-0 is available
    "#);
    run_steps(&mut sim, "ready web-0");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web is waiting for web-1 to terminate
    └ pod/web-1 is terminating; it was deleted without a grace period less than a second ago
    "#);
}

#[test]
fn foreground_deletion_waits_for_pods() {
    let sim = sim_after("set replicas=1\n ready web-0\n delete-set foregroundDeletion");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web is being deleted with its pods; its PVCs are deleted only if the retention policy requires it
    statefulset/web cannot be deleted until its dependent pod/web-0 is deleted
    └ pod/web-0 is terminating; it was deleted without a grace period less than a second ago
    "#);
}

#[test]
fn pods_stay_behind_as_orphans() {
    let mut sim = sim_after("set replicas=1\n ready web-0\n delete-set orphan");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web does not exist in namespace default
    → check the name and the namespace (-n)
    "#);
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is Running and Ready for less than a second
    "#);
    run_steps(&mut sim, "set replicas=1");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web is healthy: its pod is available
    "#);
}

#[test]
fn reports_finalizer_of_stateful_set() {
    let sim = sim_after("set replicas=0\n delete-set example.com/audit");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r"
    statefulset/web is being deleted with its pods; its PVCs are deleted only if the retention policy requires it
    └ deletion is blocked by finalizers: example.com/audit
      → their controllers must remove them; if those no longer exist, edit metadata.finalizers (this deletes the object and any data that goes with it): stead edit sts web
    ");
}

#[test]
fn namespace_deletion_waits_for_contents() {
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.remove("Namespace", "default", &[]);
    sim.settle();
    insta::assert_snapshot!(why(&sim, "ns/default"), @r#"
    namespace/default has just been deleted: its content, including pod/web-0, is deleted in 5 s
    └ pod/web-0 is Running and Ready for less than a second
    "#);
    sim.tick(5);
    sim.settle();
    insta::assert_snapshot!(why(&sim, "ns/default"), @r#"
    namespace/default cannot be deleted until pod/web-0 is deleted (waiting for 5s)
    └ pod/web-0 is terminating; it was deleted without a grace period less than a second ago
    "#);
    let mut sim = sim_after("set replicas=1\n ready web-0");
    sim.edit("StatefulSet", "web", |set| set["metadata"]["finalizers"] = json!(["example.com/audit"]));
    sim.remove("Namespace", "default", &[]);
    sim.tick(5);
    sim.settle();
    sim.finish("web-0");
    sim.settle();
    insta::assert_snapshot!(why(&sim, "sts/web"), @r"
    statefulset/web is being deleted with its pods; its PVCs are deleted only if the retention policy requires it
    └ its namespace default is being deleted
    └ deletion is blocked by finalizers: example.com/audit
      → their controllers must remove them; if those no longer exist, edit metadata.finalizers (this deletes the object and any data that goes with it): stead edit sts web
    ");
}

//! Tests of rebuilding replicas after a node loss, for StatefulSets that replicate their own data.

use plan_core::{Action, ObjectRef, Plan};
use planner::rebuild::LEFT_BEHIND;
use serde_json::{Value, json};

use crate::nodes::{add_node, advance, out_of_service, report_node_ready, taint};
use crate::script::{format_waits, run_line};
use crate::sim::Sim;
use crate::why::{why, with_service};

const NODES: [&str; 3] = ["node-a", "node-b", "node-c"];

/// Creates a StatefulSet with rebuilds enabled and three replicas, each with a volume on its own node.
fn rebuildable_set() -> Sim {
    let mut sim = with_service();
    NODES[1..].iter().for_each(|node| add_node(&mut sim, node));
    run_line(&mut sim, "set replicas=3 parallel claims");
    sim.edit("StatefulSet", "web", |set| {
        set["metadata"]["annotations"] = json!({"stead.dev/when-node-lost": "rebuild"});
    });
    sim.settle();
    run_line(&mut sim, "ready web-0 web-1 web-2");
    sim.settle();
    assert_eq!([0, 1, 2].map(|ordinal| replica_node(&sim, ordinal)), NODES, "one on each machine");
    sim.log.clear();
    sim
}

fn replica_node(sim: &Sim, ordinal: usize) -> &str {
    sim.pod(&format!("web-{ordinal}")).and_then(|pod| pod["spec"]["nodeName"].as_str()).unwrap_or_default()
}

/// Returns the PV of a replica's PVC.
fn volume(sim: &Sim, ordinal: usize) -> Value {
    let claim = sim.get("PersistentVolumeClaim", "default", &format!("data-web-{ordinal}"));
    let name = claim.and_then(|claim| claim["spec"]["volumeName"].as_str()).unwrap_or_default();
    sim.get("PersistentVolume", "", name).cloned().unwrap_or_default()
}

/// Stops the node's heartbeats, then taints it out-of-service.
fn lose_node(sim: &mut Sim, node: &str) {
    sim.unreachable_nodes.insert(node.to_owned());
    advance(sim, 50);
    taint(sim, node, out_of_service());
}

/// Returns the log lines about PVCs and volumes.
fn storage_log(sim: &Sim) -> String {
    let output = sim
        .log
        .iter()
        .filter(|line| line.contains("claim/") || line.contains("volume") || line.contains("data"));
    output.map(|line| format!("{line}\n")).collect()
}

#[test]
fn replica_of_lost_node_is_rebuilt_and_old_volume_is_retained() {
    let mut sim = rebuildable_set();
    let old = volume(&sim, 1);
    sim.unreachable_nodes.insert("node-b".to_owned());
    advance(&mut sim, 1000);
    assert_eq!((storage_log(&sim).as_str(), replica_node(&sim, 1)), ("", "node-b"), "silence proves nothing");

    taint(&mut sim, "node-b", out_of_service());
    insta::assert_snapshot!(storage_log(&sim), @r"
    delete claim/data-web-1
    gone claim/data-web-1
    create claim/data-web-1
    create volume
    ");
    assert_ne!(replica_node(&sim, 1), "node-b");
    let name = old["metadata"]["name"].as_str().expect("a name");
    let kept = sim.get("PersistentVolume", "", name).expect("it is kept");
    assert_eq!(kept["spec"]["persistentVolumeReclaimPolicy"], "Retain");
    assert_eq!(kept["metadata"]["annotations"][LEFT_BEHIND], old["spec"]["claimRef"]["uid"]);
    sim.ready("web-1");
    sim.settle();
    insta::assert_snapshot!(why(&sim, "statefulset/web"), @r"
    statefulset/web is healthy: 3 of 3 pods are available
    volume pvc-uid-14 on node node-b has the data of data-web-1 from when that node was lost
    → if the node is permanently lost, delete the PersistentVolume (the cluster loses access to its data): stead delete pv pvc-uid-14
    ");

    // When the node returns, the old volume blocks nothing and is not deleted.
    sim.log.clear();
    sim.unreachable_nodes.clear();
    report_node_ready(&mut sim, "node-b", "True");
    sim.edit("Node", "node-b", |node| node["spec"]["taints"] = json!([]));
    advance(&mut sim, 1000);
    assert_eq!(storage_log(&sim), "");
    insta::assert_snapshot!(why(&sim, "pod/web-1"), @r"
    pod/web-1 is Running and Ready for 16m
    volume pvc-uid-14 on node node-b has the data of data-web-1 from when that node was lost; there, `stead volume rm pvc-uid-14` deletes it, and `stead volume adopt pvc-uid-14` reserves it for data-web-1
    → to continue with the old data, adopt it there, and then replace the current PVC (this deletes the data written since the rebuild): stead delete pvc data-web-1 --wait=false && stead delete pod web-1
    ");

    // Rebinding the old PV to the PVC restores the old data.
    sim.edit("PersistentVolume", name, |volume| {
        volume["spec"]["claimRef"] = json!({"namespace": "default", "name": "data-web-1"});
    });
    sim.settle();
    sim.remove("PersistentVolumeClaim", "data-web-1", &[]);
    sim.remove("Pod", "web-1", &[]);
    sim.settle();
    sim.finish("web-1");
    sim.settle();
    assert_eq!((replica_node(&sim, 1), volume(&sim, 1)["metadata"]["name"].as_str()), ("node-b", Some(name)));
    // The rebound PV is treated like any other if its node is lost again.
    sim.ready("web-1");
    sim.settle();
    lose_node(&mut sim, "node-b");
    assert_ne!(replica_node(&sim, 1), "node-b");
}

#[test]
fn rebuild_without_quorum_needs_user_action() {
    let mut sim = rebuildable_set();
    lose_node(&mut sim, "node-b");
    // Lose a second node before the rebuilt replica has copied the data.
    sim.log.clear();
    lose_node(&mut sim, "node-c");
    assert_eq!(storage_log(&sim), "");
    assert_eq!(
        format_waits(&sim, "lost-replica-controller"),
        "  TooFewCopies: web-2, whose data is on the lost node node-c, will be rebuilt on another node once 2 of 3 replicas are available to copy from; 1 is now\n"
    );
    let output = why(&sim, "pod/web-2");
    let output: Vec<&str> = output.lines().skip_while(|line| !line.starts_with("statefulset/")).collect();
    insta::assert_snapshot!(output.join("\n"), @r#"
    statefulset/web: web-2, whose data is on the lost node node-c, will be rebuilt on another node once 2 of 3 replicas are available to copy from; 1 is now
    └ node/node-c: see above
    → restart that node, or start web-2 with empty volumes and retain the old data: stead patch pv pvc-uid-16 -p '{"metadata":{"annotations":{"stead.dev/left-behind":"uid-16"}},"spec":{"persistentVolumeReclaimPolicy":"Retain"}}' && stead delete pvc data-web-2
    "#);

    // The suggested fix works.
    let old = volume(&sim, 2)["metadata"]["name"].as_str().expect("a name").to_owned();
    sim.edit("PersistentVolume", &old, |volume| {
        volume["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into();
    });
    sim.remove("PersistentVolumeClaim", "data-web-2", &[]);
    sim.settle();
    assert_eq!(replica_node(&sim, 2), "node-a");
    assert!(sim.get("PersistentVolume", "", &old).is_some());
}

#[test]
fn no_rebuild_without_opt_in_or_with_two_replicas() {
    for change in [json!({"metadata": {"annotations": {}}}), json!({"spec": {"replicas": 2}})] {
        let mut sim = rebuildable_set();
        sim.edit("StatefulSet", "web", |set| match change["spec"]["replicas"].as_i64() {
            Some(replicas) => set["spec"]["replicas"] = replicas.into(),
            None => set["metadata"]["annotations"] = json!({}),
        });
        sim.settle();
        if change["spec"].is_object() {
            sim.finish("web-2");
            sim.settle();
        }
        sim.log.clear();
        lose_node(&mut sim, "node-b");
        assert_eq!((storage_log(&sim).as_str(), replica_node(&sim, 1)), ("", ""), "{change}");
    }
}

/// The invariant checker detects unsafe rebuilds independently of the planner.
#[test]
fn detects_rebuild_that_would_lose_data() {
    let mut sim = rebuildable_set();
    let delete = |sim: &Sim, ordinal: usize| {
        let name = format!("data-web-{ordinal}");
        let claim = sim.get("PersistentVolumeClaim", "default", &name).expect("the claim");
        let uid = claim["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        let (api_version, kind, namespace) = ("v1".into(), "PersistentVolumeClaim".into(), "default".into());
        let target = ObjectRef { api_version, kind, namespace, name, uid };
        Action::Delete { target, resource_version: None, grace_period: None }
    };
    let check_plan = |sim: &Sim, actions: Vec<Action>| {
        let plan = Plan { actions, ..Plan::default() };
        let key = plan_core::Key::new("default", "web");
        planner::check::rebuilds::violations(&sim.world, &key, &plan, sim.now).join("; ")
    };
    assert_eq!(
        check_plan(&sim, vec![delete(&sim, 1)]),
        "deletes data-web-1, which web-1 may still use; \
         deletes data-web-1 and with it the data of pvc-uid-14"
    );
    run_line(&mut sim, "unready web-0");
    run_line(&mut sim, "unready web-1");
    sim.settle();
    assert_eq!(
        check_plan(&sim, vec![delete(&sim, 1)]),
        "deletes data-web-1, which web-1 may still use; \
         deletes data-web-1 and with it the data of pvc-uid-14; rebuilds with 1 of 3 to copy from"
    );
}

#[test]
fn fenced_node_in_a_planned_reboot_is_lost_only_at_the_deadline_or_if_declared_off() {
    let ends: [fn(&mut Sim); 2] = [|sim| advance(sim, 1000), |sim| taint(sim, "node-b", out_of_service())];
    for end in ends {
        let mut sim = rebuildable_set();
        let deadline = (sim.now + jiff::SignedDuration::from_secs(900)).to_string();
        sim.edit("Node", "node-b", |node| {
            node["spec"]["unschedulable"] = true.into();
            node["metadata"]["annotations"][plan_core::nodes::REBOOT_DEADLINE] = deadline.clone().into();
        });
        sim.unreachable_nodes.insert("node-b".to_owned());
        let annotations = json!({plan_core::fencing::FENCED_ANNOTATION: "now"});
        sim.create_object(json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": "node-b", "namespace": "kube-node-lease", "annotations": annotations}}));
        advance(&mut sim, 600);
        assert_eq!((storage_log(&sim).as_str(), replica_node(&sim, 1)), ("", ""));
        let explanation = why(&sim, "statefulset/web");
        assert!(explanation.contains("it is drained for a reboot"), "{explanation}");
        end(&mut sim);
        assert!(storage_log(&sim).contains("create volume"));
    }
}

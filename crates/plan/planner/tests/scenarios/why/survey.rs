//! Tests that `why` without a name reports each waiting object once.

use explain::{render_chains, survey};
use serde_json::json;

use super::{run_steps, sim_after, with_service};
use crate::sim::Sim;

fn explain_all(sim: &Sim, kind: Option<&str>, namespace: Option<&str>) -> String {
    let result = survey(&sim.world, &[], kind, namespace, sim.now).expect("a kind that is known");
    let chains = render_chains(result.waiting.iter().map(|explained| &explained.chain));
    format!("{} looked at\n{chains}", result.checked)
}

#[test]
fn object_in_another_chain_is_not_repeated() {
    let mut sim = sim_after("set replicas=2 claims\n unready web-0");
    sim.create_object(
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "alone", "namespace": "default"},
        "spec": {"nodeSelector": {"disk": "ssd"}, "containers": []}}),
    );
    sim.settle();
    insta::assert_snapshot!(explain_all(&sim, None, Some("default")), @r"
    5 looked at
    statefulset/web: web-1 is waiting for web-0 to be Ready
    └ pod/web-0 is being started by node node-a
    pod/alone has no node: 0/1 nodes are available
    └ node/node-a lacks the label disk=ssd, which spec.nodeSelector requires
      → change spec.nodeSelector, or label the node: stead label node node-a --overwrite disk=ssd
    ");
    insta::assert_snapshot!(explain_all(&sim, Some("sts"), Some("default")), @r#"
    1 looked at
    statefulset/web: web-1 is waiting for web-0 to be Ready
    └ pod/web-0 is being started by node node-a
    "#);
    insta::assert_snapshot!(explain_all(&sim, Some("svc"), Some("default")), @r#"
    1 looked at
    service/web has 0 of 1 pods ready
    └ pod/web-0 is being started by node node-a
    "#);
    insta::assert_snapshot!(explain_all(&sim, None, Some("elsewhere")), @"0 looked at");
}

#[test]
fn healthy_objects_are_omitted() {
    let sim = sim_after("set replicas=1 claims\n ready web-0");
    insta::assert_snapshot!(explain_all(&sim, None, Some("default")), @"4 looked at");
    assert_eq!(survey(&sim.world, &[], Some("widget"), None, sim.now), None);
}

#[test]
fn all_namespaces_includes_nodes_and_volumes() {
    let mut sim = with_service();
    sim.edit("Node", "node-a", |node| node["spec"]["unschedulable"] = true.into());
    run_steps(&mut sim, "set replicas=0");
    insta::assert_snapshot!(explain_all(&sim, None, None), @r#"
    4 looked at
    node/node-a has 0 pods and needs attention
    └ it is cordoned: it takes no new pods (spec.unschedulable)
      → uncordon it: stead patch node node-a -p '{"spec":{"unschedulable":false}}'
    "#);
}

#[test]
fn object_blocked_by_healthy_object_is_reported() {
    let mut sim = sim_after("set replicas=1 claims\n ready web-0");
    let volume = sim.names("PersistentVolume")[0].clone();
    sim.remove("PersistentVolume", &volume, &[]);
    sim.settle();
    insta::assert_snapshot!(explain_all(&sim, Some("pv"), None).replace(&volume, "VOLUME"), @r#"
    1 looked at
    persistentvolume/VOLUME will be deleted once PVC default/data-web-0 is deleted
    └ pvc/data-web-0 is bound to volume VOLUME
    "#);
}

#[test]
fn back_reference_points_to_printed_explanation() {
    let mut sim = sim_after("set replicas=1 claims\n ready web-0");
    sim.remove("PersistentVolumeClaim", "data-web-0", &[]);
    sim.settle();
    insta::assert_snapshot!(explain_all(&sim, None, Some("default")), @r"
    4 looked at
    statefulset/web is healthy: its pod is available
    pvc/data-web-0 will be deleted once pod/web-0 no longer uses it
    └ pod/web-0 is Running and Ready for less than a second
    → to release it and give the next pod an empty volume (this deletes the PVC's data, unless its reclaim policy is Retain): stead delete pod web-0
    → for 30 days after that, the data can be restored on its node: stead volume undelete pvc-uid-10
    ");
}

#[test]
fn identical_explanations_are_grouped() {
    let mut sim = with_service();
    for number in 0..7 {
        sim.create_object(json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": format!("worker-{number}"), "namespace": "default"},
            "spec": {"containers": [{"name": "main", "envFrom": [{"secretRef": {"name": "password"}}]}]}}));
    }
    sim.settle();
    insta::assert_snapshot!(explain_all(&sim, None, Some("default")), @r#"
    8 looked at
    pod/worker-0 cannot start: a Secret or ConfigMap it needs is missing or incomplete
    └ secret/password does not exist
      → create it: stead create secret generic password --from-literal=KEY=VALUE
    pod/worker-1, pod/worker-2, pod/worker-3 and 3 more: the same
    service/web selects no pod (app=web)
    → compare spec.selector with the labels: stead get pods --show-labels
    "#);
}

use plan_core::Action;
use serde_json::{Value, json};

use super::*;

fn restore(name: &str, phase: &str, incomplete: bool) -> Value {
    json!({"metadata": {"name": name, "namespace": "ns", "uid": name},
        "status": {"phase": phase, "volumes": [{"claim": "data", "incomplete": incomplete}]}})
}

/// Returns a world with the bound PVC `data`, and a pod that uses it if `pod` is an object with metadata.
fn world(holder: &str, mut pod: Value) -> World {
    let mut world = World::default();
    let claim = json!({"metadata": {"name": "data", "namespace": "ns", "uid": "c", "annotations": {HOLD: holder,
        "pv.kubernetes.io/bind-completed": "yes"}}, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}});
    let volume = json!({"metadata": {"name": "pv"}, "spec": {"claimRef": {"name": "data", "namespace": "ns", "uid": "c"}}});
    world.apply(("v1", "PersistentVolumeClaim"), claim).unwrap();
    world.apply(("v1", "PersistentVolume"), volume).unwrap();
    world.apply((backup::API_VERSION, "Restore"), restore("running", "Stopping", false)).unwrap();
    world.apply((backup::API_VERSION, "Restore"), restore("failed", "Failed", true)).unwrap();
    if pod.is_object() {
        pod["name"] = "p".into();
        pod["namespace"] = "ns".into();
        let pod = json!({"metadata": pod, "status": {"podIP": "10.0.0.2"}, "spec": {"nodeName": "a", "containers": [],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}});
        world.apply(("v1", "Pod"), pod).unwrap();
    }
    world
}

#[test]
fn data_is_replaced_only_in_held_and_unused_claims() {
    let owned = json!({"ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "s", "uid": "s", "controller": true}]});
    let terminating = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
    let cases = [
        ("Staging", false, "", &owned, "Stage"),
        ("Provisioning", true, "", &Value::Null, "Write([Patch"),
        ("Stopping", false, "", &owned, "Write([Patch"),
        ("Stopping", false, "ns/failed", &owned, "Write([Patch"),
        ("Stopping", false, "ns/running", &owned, "Fail(\"restore/running"),
        ("Stopping", false, "ns/r", &owned, "Write([Delete"),
        ("Stopping", false, "ns/r", &json!({}), "Fail(\"pod/p"),
        ("Stopping", false, "ns/r", &terminating, "Wait"),
        ("Stopping", false, "ns/r", &Value::Null, "Enter(Replacing)"),
        ("Replacing", true, "", &Value::Null, "Write([Patch"),
        ("Replacing", true, "ns/r", &owned, "Write([Delete"),
        ("Replacing", true, "ns/r", &Value::Null, "Replace"),
    ];
    for (phase, incomplete, holder, pod, expected) in cases {
        let restore = serde_json::from_value(restore("r", phase, incomplete)).unwrap();
        let step = format!("{:?}", next_step(&world(holder, pod.clone()), &restore));
        assert!(step.starts_with(expected), "{phase}, held by {holder:?}, {pod}: {step}");
    }
}

#[test]
fn restore_fails_once_the_node_with_its_staged_data_is_removed() {
    let mut cluster = crate::volume_move::tests::Cluster::new(&["data"]);
    cluster.put("PersistentVolumeClaim", "data", json!({"metadata": {"annotations": {HOLD: "ns/r"}}}));
    let mut restore: Restore = serde_json::from_value(restore("r", "Replacing", true)).unwrap();
    restore.status.volumes[0].node = "a".into();
    assert_eq!(next_step(&cluster.world(), &restore), Step::Replace);
    cluster.remove("Node", "a");
    let message = "node a was removed during the restore of pvc/data: repeat the restore";
    assert_eq!(next_step(&cluster.world(), &restore), Step::Fail(message.into()));
}

#[test]
fn a_terminating_namespace_is_refused() {
    let mut world = World::default();
    let namespace = json!({"metadata": {"name": "ns", "deletionTimestamp": "2026-01-01T00:00:00Z"}});
    world.apply(("v1", "Namespace"), namespace).unwrap();
    let restore = serde_json::from_value(restore("r", "Pending", false)).unwrap();
    let source = check::Selected { objects: &[], claims: [].into() };
    assert_eq!(
        check::plan(&world, &restore, &source, &mut Vec::new()).unwrap_err(),
        Rejection::NamespaceTerminating("ns".into())
    );
}

#[test]
fn database_of_an_operator_is_not_advised_to_scale() {
    let advice = |claim_labels: Value, set_labels: Value| {
        let mut world = World::default();
        let claim = json!({"metadata": {"name": "data-pg-0", "namespace": "ns", "labels": claim_labels}});
        let set = json!({"metadata": {"name": "pg", "namespace": "ns", "labels": set_labels},
            "spec": {"volumeClaimTemplates": [{"metadata": {"name": "data"}}]}});
        world.apply(("v1", "PersistentVolumeClaim"), claim).unwrap();
        world.apply(("apps/v1", "StatefulSet"), set).unwrap();
        placement::locate(&world, "ns", "data-pg-0").unwrap_err().to_string()
    };
    for (text, expected) in [
        (advice(json!({}), json!({})), ": scale its workload to 0, "),
        (advice(json!({"cnpg.io/cluster": "pg"}), json!({})), ": delete cluster.postgresql.cnpg.io/pg and"),
        (
            advice(json!({}), json!({"cluster-name": "pg", "application": "spilo"})),
            ": delete postgresql.acid.zalan.do/pg and",
        ),
    ] {
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn host_path_without_a_data_node_is_restored_where_its_pod_waits() {
    for recorded in ["", "removed"] {
        let mut cluster = crate::volume_move::tests::Cluster::new(&["data"]);
        let annotations =
            json!({"pv.kubernetes.io/provisioned-by": null, plan_core::host_path::DATA_NODE: recorded});
        let spec = json!({"nodeAffinity": null, "hostPath": {"path": "/mnt/data"}});
        cluster.put(
            "PersistentVolume",
            "data",
            json!({"metadata": {"annotations": annotations}, "spec": spec}),
        );
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
        cluster.put("Pod", "p", json!({"spec": {"nodeName": "b", "containers": [], "volumes": volumes}}));
        assert_eq!(placement::locate(&cluster.world(), "ns", "data").unwrap().1, "b");

        let staged = json!({"metadata": {"annotations": {backup::csi::RESTORE_NODE: "b"}}});
        cluster.put("PersistentVolume", "data", staged);
        cluster.remove("Pod", "p");
        assert_eq!(placement::locate(&cluster.world(), "ns", "data").unwrap().1, "b");
    }
}

#[test]
fn a_failed_restore_releases_only_its_own_complete_claims() {
    for (incomplete, holder, released) in [(false, "ns/r", 1), (true, "ns/r", 0), (false, "ns/running", 0)] {
        let restore = serde_json::from_value(restore("r", "Failed", incomplete)).unwrap();
        assert_eq!(release(&world(holder, Value::Null), &restore).len(), released, "{incomplete} {holder}");
    }
}

#[test]
fn a_schedule_rehearses_each_complete_backup_once() {
    for (phase, annotations, is_due) in [
        ("Completed", json!({}), true),
        ("Partial", json!({}), false),
        ("Completed", json!({"stead.dev/rehearsed": "true"}), false),
    ] {
        let mut world = World::default();
        let schedule = json!({"metadata": {"name": "s", "namespace": "ns", "uid": "s"}, "spec": {"rehearsal": {"statefulSet": "db"}}});
        let owner = json!({"apiVersion": backup::API_VERSION, "kind": "BackupSchedule", "name": "s", "uid": "s", "controller": true});
        let made = json!({"metadata": {"name": "b", "namespace": "ns", "annotations": annotations, "ownerReferences": [owner]},
            "status": {"phase": phase, "id": "1234"}});
        world.apply((backup::API_VERSION, "BackupSchedule"), schedule).unwrap();
        world.apply((backup::API_VERSION, "Backup"), made).unwrap();
        let actions = RehearsalPlanner.plan(&world, &Key::new("ns", "s"), Timestamp::UNIX_EPOCH).actions;
        assert_eq!(
            matches!(&actions[..], [Action::Create(restore)] if restore["spec"]["backup"] == "1234"),
            is_due
        );
    }
}

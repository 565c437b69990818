use serde_json::{Value, json};

use super::*;
use crate::volume_move::tests::Cluster;

fn restore(spec: &Value) -> Restore {
    serde_json::from_value(json!({"metadata": {"namespace": "ns"}, "spec": spec})).unwrap()
}

/// Returns the set `db`, whose pods have the volumes `data` and `wal`.
fn cluster(replicas: u32) -> Cluster {
    let mut cluster = Cluster::new(&[]);
    for ordinal in 0..replicas {
        cluster.add_claim(&format!("data-db-{ordinal}"));
        cluster.add_claim(&format!("wal-db-{ordinal}"));
    }
    let templates = ["data", "wal"].map(|name| json!({"metadata": {"name": name}}));
    let spec =
        json!({"replicas": replicas, "selector": {}, "template": {}, "volumeClaimTemplates": templates});
    cluster.put("StatefulSet", "db", json!({"spec": spec}));
    cluster
}

fn reasons(cluster: &Cluster, spec: &Value, claims: &[&str]) -> Vec<String> {
    let restore = restore(spec);
    let source = Selected { objects: &[], claims: claims.iter().copied().collect() };
    let found = unaccepted(&restore.spec, of_volumes(&cluster.world(), &restore, &source));
    found.into_iter().map(|hazard| hazard.reason).collect()
}

#[test]
fn part_of_a_group_is_restored_only_on_request() {
    let mut cluster = cluster(1);
    let data = ["data-db-0"];
    let set_aside =
        json!({"only": ["sts/db"], "copies": {"data-db-0": "b/pv-standby-1", "wal-db-0": "current"}});
    assert_eq!(reasons(&cluster, &json!({"only": ["pvc/data-db-0"]}), &data), [PARTIAL_GROUP]);
    assert_eq!(reasons(&cluster, &set_aside, &data), [PARTIAL_GROUP]);
    for harmless in [
        json!({"only": ["pvc/data-db-0"], "accept": [PARTIAL_GROUP]}),
        json!({"only": ["pvc/data-db-0"], "toNamespace": "copy"}),
        json!({"only": ["sts/db"], "groupSnapshot": "before-wal-was-added"}),
    ] {
        assert!(reasons(&cluster, &harmless, &data).is_empty(), "{harmless}");
    }
    cluster.remove("PersistentVolumeClaim", "data-db-0");
    assert!(reasons(&cluster, &set_aside, &data).is_empty());
}

#[test]
fn one_replica_is_restored_or_promoted_freely_only_if_it_is_a_shard() {
    let mut cluster = cluster(2);
    let spec = json!({"only": ["pvc/data-db-1", "pvc/wal-db-1"]});
    let replica = ["data-db-1", "wal-db-1"];
    assert_eq!(reasons(&cluster, &spec, &replica), [PARTIAL_GROUP]);
    assert!(reasons(&cluster, &json!({"undo": "earlier"}), &replica).is_empty());
    assert_eq!(of_promotion(&cluster.world(), "ns", "data-db-1").unwrap().reason, PARTIAL_GROUP);

    cluster.put("StatefulSet", "db", json!({"metadata": {"annotations": {"stead.dev/replication": "none"}}}));
    assert!(reasons(&cluster, &spec, &replica).is_empty());
    assert_eq!(of_promotion(&cluster.world(), "ns", "data-db-1"), None);
}

#[test]
fn data_in_a_container_stops_a_restore() {
    let mut cluster = Cluster::new(&["data"]);
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    cluster.put("Pod", "db", json!({"spec": {"containers": [], "nodeName": "a", "volumes": volumes}}));
    assert!(reasons(&cluster, &json!({}), &["data"]).is_empty());

    let condition = json!({"type": inventory::UNMOUNTED_DATA, "status": "True", "message": "/var/lib/db"});
    cluster.put("Pod", "db", json!({"status": {"conditions": [condition]}}));
    assert_eq!(reasons(&cluster, &json!({}), &["data"]), [DATA_OUTSIDE_VOLUMES]);
}

fn running(image: &str) -> Value {
    let pod = json!({"containers": [{"name": "main", "image": image}]});
    json!({"kind": "Deployment", "metadata": {"name": "app"}, "spec": {"template": {"spec": pod}}})
}

#[test]
fn kept_template_is_a_hazard_only_with_another_image() {
    assert_eq!(other_version(&running("app:1@sha256:0"), &running("app:1"), ""), None);
    for (live, recorded) in [("app:2", "app:1"), ("app@sha256:2", "app@sha256:1")] {
        let hazard = other_version(&running(live), &running(recorded), "").unwrap();
        assert!(hazard.message.contains(&format!("no longer runs {recorded}")), "{hazard:?}");
    }
}

#[test]
fn objects_of_a_backup_are_a_hazard_unless_the_timeline_shows_no_update() {
    let message = |changes: &[&str]| {
        let entry = |change| json!({"category": "Rollout", "name": "app", "what": format!("rollout started: {change}")});
        let timeline = json!({"items": Vec::from_iter(changes.iter().map(entry))});
        outdated_objects(&running("app:1"), Some(&timeline)).map(|hazard| hazard.message)
    };
    let update = "containers[main].args, containers[main].image: app:1 -> app:2";
    assert_eq!(message(&["restart"]), None);
    assert_eq!(message(&[update, "containers[main].image: app:2 -> app:1"]), None);
    assert!(message(&[update]).unwrap().starts_with("deployment/app was updated to app:2"));
    assert!(message(&["containers[main].args, and more"]).unwrap().contains("may have been updated"));
    assert!(outdated_objects(&running("app:1"), None).is_some());
}

#[test]
fn first_choice_returns_an_outdated_workload_without_pods() {
    let mut workload = running("app:1");
    workload["spec"]["replicas"] = 2.into();
    assert_eq!(stop_if_chosen(&RestoreSpec::default(), &mut workload), None);
    let choice = outdated_objects(&workload, None).unwrap().choices.remove(0);
    let spec = RestoreSpec { accept: choice.arguments[1..].to_vec(), ..RestoreSpec::default() };
    assert!(stop_if_chosen(&spec, &mut workload).unwrap().contains("--replicas=2"));
    assert_eq!(workload["spec"]["replicas"], 0);
}

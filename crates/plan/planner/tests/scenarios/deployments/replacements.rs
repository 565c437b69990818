//! Tests of the updates of one replica that writes to a `ReadWriteOnce` PVC or a `hostPath`.

use plan_core::objects::name;
use plan_core::replacement::order::shares_files;
use serde_json::{Value, json};
use storage_plan::update::history;
use storage_plan::update::preparation::{self, Request};

use crate::sim::Sim;
use crate::update_snapshots::{create_claim, end_snapshot, protect, run_pods, set_deployment_image, web};
use crate::why::alerts::alerts;
use crate::why::why;

/// Returns a Deployment with the default strategy, whose pod has the PVC `data`, a host port and most of the node.
fn running(options: &[&str], access_mode: &str, is_read_only: bool) -> Sim {
    let mut sim = Sim::new();
    create_claim(&mut sim, "data");
    sim.edit("PersistentVolumeClaim", "data", |claim| claim["spec"]["accessModes"] = json!([access_mode]));
    let mut deployment = super::deployment(&[&["replicas=1"], options].concat());
    let spec = &mut deployment["spec"]["template"]["spec"];
    spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    let container = &mut spec["containers"][0];
    container["volumeMounts"] = json!([{"name": "data", "mountPath": "/data", "readOnly": is_read_only}]);
    container["ports"] = json!([{"containerPort": 80, "hostPort": 80}]);
    container["resources"] = json!({"requests": {"memory": "6Gi"}});
    sim.create_object(deployment);
    sim.settle();
    run_pods(&mut sim);
    sim
}

/// Checks the new pod as the leader would, if its images are present.
fn check(sim: &mut Sim) {
    let update = preparation::awaited(&sim.world).next().expect("an update");
    let request = Request::of(&update).expect("a ReplicaSet");
    let obstacle = preparation::select_node(&sim.world, &request.new_pod(), &request.old_pod).err();
    let conditions = request.status(obstacle.as_deref())["conditions"].take();
    sim.edit("ReplicaSet", name(&request.next.metadata), |set| set["status"]["conditions"] = conditions);
    sim.settle();
}

/// Returns the images of the pods, with a `-` for a terminating one.
fn pods(sim: &Sim) -> String {
    let describe = |pod: &Value| {
        let image = pod["spec"]["containers"][0]["image"].as_str().expect("an image");
        format!("{}{image}", if super::is_terminating(pod) { "-" } else { "" })
    };
    let mut pods = Vec::from_iter(sim.names("Pod").iter().map(|pod| describe(sim.pod(pod).expect("a pod"))));
    pods.sort();
    pods.join(" ")
}

#[test]
fn old_pod_is_gone_before_the_new_one_is_created() {
    for access_mode in ["ReadWriteOnce", "ReadWriteOncePod"] {
        let mut sim = running(&[], access_mode, false);
        // The later changes return to earlier ReplicaSets.
        for [old, new] in [["web:1", "web:2"], ["web:2", "web:1"], ["web:1", "web:2"]] {
            set_deployment_image(&mut sim, new);
            assert_eq!(pods(&sim), old);
            assert!(why(&sim, "deploy/web").contains("until the images of the new one are present"));
            check(&mut sim);
            assert_eq!(pods(&sim), format!("-{old}"));
            assert_eq!(run_pods(&mut sim), new);
            assert!(super::status(&sim).ends_with("NewReplicaSetAvailable"), "{}", super::status(&sim));
        }
    }
}

#[test]
fn pods_overlap_on_request_and_without_an_exclusive_writable_claim() {
    for (options, access_mode, is_read_only) in [
        (&["unavailable=0"][..], "ReadWriteOnce", false),
        (&["unavailable=0%"], "ReadWriteOnce", false),
        (&[], "ReadWriteMany", false),
        (&[], "ReadWriteOnce", true),
    ] {
        let mut sim = running(options, access_mode, is_read_only);
        set_deployment_image(&mut sim, "web:2");
        assert_eq!(pods(&sim), "web:1 web:2", "{options:?} {access_mode}");
    }
}

#[test]
fn host_path_with_data_is_treated_like_a_claim() {
    for (host_path, is_read_only, is_data) in [
        (json!({"path": "/srv/db"}), false, true),
        (json!({"path": "/srv/db"}), true, false),
        (json!({"path": "/srv/db.sock", "type": "Socket"}), false, false),
        (json!({"path": "/dev/sdb", "type": "BlockDevice"}), false, false),
        (json!({"path": "/var/run/docker.sock"}), false, false),
    ] {
        let mut sim = Sim::new();
        let mut deployment = super::deployment(&["replicas=1"]);
        let spec = &mut deployment["spec"]["template"]["spec"];
        spec["volumes"] = json!([{"name": "data", "hostPath": host_path}]);
        spec["containers"][0]["volumeMounts"] =
            json!([{"name": "data", "mountPath": "/data", "readOnly": is_read_only}]);
        sim.create_object(deployment);
        sim.settle();
        run_pods(&mut sim);
        let pod = web(&sim).pods(&sim.world)[0];
        assert_eq!(shares_files(pod, pod), is_data, "{host_path}");
        set_deployment_image(&mut sim, "web:2");
        if is_data {
            check(&mut sim);
        }
        assert_eq!(pods(&sim), if is_data { "-web:1" } else { "web:1 web:2" }, "{host_path}");
    }
}

#[test]
fn old_pod_keeps_running_while_the_new_one_could_not_start() {
    let key = |key: &str| json!([{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": key}}}]);
    for (field, value, obstacle) in [
        ("/containers/0/envFrom", json!([{"secretRef": {"name": "absent"}}]), "secret/absent does not exist"),
        ("/containers/0/env", key("absent"), "configmap/settings has no key \"absent\""),
        ("/containers/0/resources", json!({"requests": {"memory": "9Gi"}}), "Insufficient memory"),
        ("/volumes/0/persistentVolumeClaim", json!({"claimName": "absent"}), "\"absent\" not found"),
    ] {
        let mut sim = running(&[], "ReadWriteOnce", false);
        let metadata = json!({"name": "settings", "namespace": "default"});
        sim.create_object(
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": "1"}}),
        );
        let template = sim.get("Deployment", "default", "web").unwrap()["spec"]["template"].clone();
        let (parent, field) = field.rsplit_once('/').unwrap();
        sim.edit("Deployment", "web", |deployment| {
            deployment["spec"]["template"]["spec"].pointer_mut(parent).unwrap()[field] = value;
        });
        sim.settle();
        check(&mut sim);
        assert_eq!(pods(&sim), "web:1");
        assert!(why(&sim, "deploy/web").contains(obstacle), "{}", why(&sim, "deploy/web"));
        assert_eq!(alerts(&sim), "WorkloadDegraded deployment/web");
        assert_eq!(history::before_held_update(&sim.world, web(&sim)), Some(1));

        let pod = sim.names("Pod");
        sim.edit("Deployment", "web", |deployment| deployment["spec"]["template"] = template);
        sim.settle();
        assert_eq!((sim.names("Pod"), pods(&sim), alerts(&sim)), (pod, "web:1".to_owned(), String::new()));
    }
}

#[test]
fn quota_must_admit_the_new_pod_in_place_of_the_old_one() {
    let mut sim = running(&[], "ReadWriteOnce", false);
    let metadata = json!({"name": "team", "namespace": "default"});
    let spec = json!({"hard": {"requests.memory": "7Gi", "pods": "1"}});
    sim.create_object(
        json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata, "spec": spec}),
    );
    for (memory, is_exceeded) in [("7Gi", false), ("7169Mi", true)] {
        sim.edit("Deployment", "web", |deployment| {
            let container = &mut deployment["spec"]["template"]["spec"]["containers"][0];
            container["resources"]["requests"]["memory"] = memory.into();
        });
        sim.settle();
        let request = Request::of(&preparation::awaited(&sim.world).next().unwrap()).unwrap();
        let now = jiff::Timestamp::UNIX_EPOCH;
        let exceeded = preparation::exceeded_quota(&sim.world, &request.new_pod(), &request.old_pod, now);
        assert_eq!(exceeded.is_some(), is_exceeded, "{memory}: {exceeded:?}");
    }
}

#[test]
fn snapshot_is_taken_after_the_check_and_before_the_old_pod_stops() {
    let mut sim = running(&[], "ReadWriteOnce", false);
    protect(&mut sim);
    set_deployment_image(&mut sim, "web:2");
    assert_eq!(sim.names("GroupSnapshot"), [""; 0]);
    check(&mut sim);
    end_snapshot(&mut sim, "Failed");
    assert_eq!(pods(&sim), "web:1");
    assert!(alerts(&sim).contains("WorkloadDegraded deployment/web"), "{}", alerts(&sim));

    let failed = sim.names("GroupSnapshot").remove(0);
    sim.remove("GroupSnapshot", &failed, &[]);
    sim.settle();
    end_snapshot(&mut sim, "Completed");
    assert_eq!(pods(&sim), "-web:1");
    assert_eq!(run_pods(&mut sim), "web:2");
}

#[test]
fn check_is_repeated_when_the_template_returns() {
    let mut sim = running(&[], "ReadWriteOnce", false);
    protect(&mut sim);
    set_deployment_image(&mut sim, "web:2");
    check(&mut sim);
    end_snapshot(&mut sim, "Failed");
    set_deployment_image(&mut sim, "web:1");
    set_deployment_image(&mut sim, "web:2");
    assert_eq!((preparation::awaited(&sim.world).count(), pods(&sim).as_str()), (1, "web:1"));
}

#[test]
fn secret_that_is_deleted_after_the_check_keeps_the_old_pod() {
    let mut sim = running(&[], "ReadWriteOnce", false);
    protect(&mut sim);
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key", "namespace": "default"}});
    sim.create_object(secret.clone());
    sim.edit("Deployment", "web", |deployment| {
        deployment["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
            json!([{"secretRef": {"name": "key"}}]);
    });
    sim.settle();
    check(&mut sim);
    sim.remove("Secret", "key", &[]);
    sim.settle();
    assert!(why(&sim, "deploy/web").contains("secret/key does not exist"), "{}", why(&sim, "deploy/web"));
    end_snapshot(&mut sim, "Completed");
    assert_eq!(pods(&sim), "web:1");
    sim.create_object(secret);
    sim.settle();
    assert_eq!(pods(&sim), "-web:1");
}

#[test]
fn change_while_the_old_pod_terminates_needs_no_check() {
    let mut sim = running(&[], "ReadWriteOnce", false);
    set_deployment_image(&mut sim, "web:2");
    check(&mut sim);
    sim.edit("Deployment", "web", |deployment| deployment["spec"]["revisionHistoryLimit"] = 5.into());
    sim.settle();
    assert_eq!(run_pods(&mut sim), "web:2");
}

#[test]
fn pod_that_has_not_started_is_replaced_without_a_check() {
    let mut sim = running(&[], "ReadWriteOnce", false);
    let pod = sim.names("Pod").remove(0);
    sim.pod_status(&pod, &json!({"phase": "Pending"}));
    set_deployment_image(&mut sim, "web:2");
    assert_eq!(pods(&sim), "-web:1");
}

/// Returns a rollout whose new pod crashes beside the old one, as release 0.5 could leave it.
fn stalled_with_both_pods() -> Sim {
    let mut sim = running(&["unavailable=0"], "ReadWriteOnce", false);
    sim.edit("Deployment", "web", |deployment| {
        deployment["spec"]["template"]["spec"]["containers"][0] =
            json!({"name": "web", "image": "web:2", "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    });
    sim.settle();
    super::perform(&mut sim, "crash 2");
    sim.edit("Deployment", "web", |deployment| {
        deployment["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"] = "25%".into();
    });
    sim.settle();
    sim
}

#[test]
fn rollout_that_has_both_pods_keeps_the_one_that_serves() {
    let mut sim = stalled_with_both_pods();
    assert_eq!(pods(&sim), "web:1 web:2");
    assert_eq!(preparation::awaited(&sim.world).count(), 0);
    let explanation = why(&sim, "deploy/web");
    assert!(explanation.contains("the old pod keeps running until the new one is Ready"), "{explanation}");
    super::perform(&mut sim, "ready 2");
    sim.settle();
    assert_eq!(pods(&sim), "-web:1 web:2");

    let mut sim = stalled_with_both_pods();
    let first = web(&sim).revisions(&sim.world).remove(0).template;
    sim.edit("Deployment", "web", |deployment| deployment["spec"]["template"] = json!(first));
    sim.settle();
    assert_eq!(pods(&sim), "-web:2 web:1");

    let mut sim = stalled_with_both_pods();
    set_deployment_image(&mut sim, "web:3");
    check(&mut sim);
    assert_eq!(pods(&sim), "-web:1 -web:2");
    assert_eq!(run_pods(&mut sim), "web:3");
}

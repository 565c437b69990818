//! Tests of the decisions about moves, standby copies and promotions. The simulator tests their crashes.

use plan_core::Plan;
use serde_json::{Value, json};
use storage_plan::placement::check::violations;
use storage_plan::placement::{
    Copies, DiskStep, LocalCopy, Placement, Repair, Replica, commit_interrupted, mark_unverified, next_repair,
};
use storage_plan::volume_move::{Step, after_failure, next_step, promotion};

use crate::nodes::{add_node, advance, out_of_service, taint};
use crate::script::run_line;
use crate::sim::Sim;
use crate::why::{why, with_service};

/// Creates the set `web` with one replica on each of `node-a`, `node-b` and `node-c`.
fn cluster() -> Sim {
    let mut sim = with_service();
    ["node-b", "node-c"].iter().for_each(|node| add_node(&mut sim, node));
    run_line(&mut sim, "set replicas=3 claims");
    for pod in ["web-0", "web-1", "web-2"] {
        sim.settle();
        sim.ready(pod);
    }
    sim.settle();
    sim
}

fn create(sim: &mut Sim, kind: &str, name: &str, mut object: Value) {
    let known = plan_core::World::KINDS.iter().find(|known| known.1 == kind).expect("a known kind");
    object["apiVersion"] = known.0.into();
    object["kind"] = kind.into();
    object["metadata"] = json!({"name": name, "namespace": "default"});
    sim.create_object(object);
    sim.settle();
}

fn create_move(sim: &mut Sim, ordinal: u32, mut spec: Value) {
    spec["claimName"] = format!("data-web-{ordinal}").into();
    create(sim, "VolumeMove", &format!("m{ordinal}"), json!({"spec": spec}));
}

fn execute(sim: &mut Sim, plan: &Plan) {
    plan.actions.iter().for_each(|action| assert!(sim.apply_action(action).is_ok(), "{action:?}"));
    sim.settle();
}

/// Executes a move's steps until it waits, ends or needs the nodes, and describes that state.
fn run(sim: &mut Sim, name: &str) -> String {
    loop {
        let current = sim.world.volume_moves.get("default", name).expect("the move exists").clone();
        if !current.is_running() {
            return current.summary();
        }
        match next_step(&sim.world, &current, sim.now) {
            Step::Write(plan) | Step::CatchUp(plan) => execute(sim, &plan),
            Step::Copy => {
                sim.edit("VolumeMove", name, |object| object["status"]["copyMilliseconds"] = 1.into());
            }
            Step::Wait(blocker, wait) => return wait.message(&blocker, "default"),
            Step::Evict(pod) => return format!("evict {}", pod.name),
            step => return format!("{step:?}"),
        }
    }
}

fn volume(sim: &Sim, ordinal: u32) -> String {
    let claim = sim.get("PersistentVolumeClaim", "default", &format!("data-web-{ordinal}")).expect("the PVC");
    claim["spec"]["volumeName"].as_str().expect("it is bound").to_owned()
}

fn replace_pod(sim: &mut Sim, pod: &str) {
    sim.remove("Pod", pod, &[]);
    sim.finish(pod);
    sim.settle();
}

#[test]
fn highest_ordinal_moves_first_unless_a_replica_is_down() {
    let mut sim = cluster();
    [1, 2].into_iter().for_each(|ordinal| create_move(&mut sim, ordinal, json!({"toNode": "node-a"})));
    assert_eq!(
        run(&mut sim, "m1"),
        "waiting for volumemove/m2 to finish, because replicas move one at a time"
    );
    replace_pod(&mut sim, "web-1");
    assert!(run(&mut sim, "m2").starts_with("waiting for pod/web-1 to become Ready"));
    assert_eq!(run(&mut sim, "m1"), "evict web-1");
}

#[test]
fn pod_is_held_only_while_the_move_switches() {
    let mut sim = cluster();
    create_move(&mut sim, 2, json!({"toNode": "node-a"}));
    for _ in 0..5 {
        assert_eq!(run(&mut sim, "m2"), "evict web-2");
        replace_pod(&mut sim, "web-2");
        assert_eq!(run(&mut sim, "m2"), "Switch");
        assert!(sim.pod("web-2").expect("a new pod")["spec"]["nodeName"].is_null());
        let explanation = why(&sim, "pod/web-2");
        assert!(
            explanation.contains("volumemove/m2 is switching to the copy on node node-a"),
            "{explanation}"
        );
        let current = sim.world.volume_moves.get("default", "m2").expect("the move");
        let plan = after_failure(&sim.world, current, "the link is down", sim.now);
        execute(&mut sim, &plan);
        assert_eq!(sim.pod("web-2").expect("the pod")["spec"]["nodeName"], "node-c");
    }
    assert_eq!(
        run(&mut sim, "m2"),
        "has failed: the pods were stopped 5 times, and the last attempt failed: the link is down"
    );
}

#[test]
fn move_does_not_name_the_backup_of_another_namespace() {
    let mut sim = cluster();
    create_move(&mut sim, 2, json!({"toNode": "node-a"}));
    sim.create_object(json!({"apiVersion": "stead.dev/v1", "kind": "Backup", "metadata": {"name": "x", "namespace": "kube-system"},
        "spec": {"allNamespaces": true}, "status": {"phase": "Running"}}));
    assert_eq!(run(&mut sim, "m2"), "waiting for a Backup of another namespace to finish with the volume");
}

#[test]
fn move_and_operations_on_the_data_wait_for_each_other() {
    let mut sim = cluster();
    create_move(&mut sim, 2, json!({"toNode": "node-a"}));
    let restoring = json!({"phase": "Staging", "volumes": [{"claim": "data-web-2"}]});
    for (kind, status) in [("Backup", &json!({"phase": "Running"})), ("Restore", &restoring)] {
        create(&mut sim, kind, "x", json!({"status": status}));
        assert_eq!(
            run(&mut sim, "m2"),
            format!("waiting for {}/x to finish with the volume", kind.to_lowercase())
        );
        sim.remove(kind, "x", &[]);
    }
    assert_eq!(run(&mut sim, "m2"), "evict web-2");
    create(&mut sim, "Restore", "x", json!({"status": restoring}));
    create(
        &mut sim,
        "VolumeSnapshot",
        "x",
        json!({"spec": {"source": {"persistentVolumeClaimName": "data-web-2"}}}),
    );
    for object in ["restore/x", "volumesnapshot/x"] {
        let explanation = why(&sim, object);
        assert!(explanation.contains("is waiting for volumemove/m2 to finish"), "{explanation}");
    }
    sim.remove("VolumeMove", "m2", &[]);
    sim.settle();
    assert!(!why(&sim, "volumesnapshot/x").contains("volumemove"));
}

#[test]
fn move_that_would_strand_or_delete_data_fails_before_it_stops_the_pod() {
    type Case = (fn(&mut Sim), &'static str);
    let cases: [Case; 5] = [
        (
            |sim| {
                sim.edit("Pod", "web-2", |pod| {
                    let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {}});
                    pod["spec"]["affinity"]["podAntiAffinity"] =
                        json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]});
                });
            },
            "the pods cannot run on node node-a: it didn't match pod anti-affinity rules",
        ),
        (
            |sim| {
                sim.edit("StatefulSet", "web", |set| {
                    set["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
                    set["spec"]["template"]["spec"]["nodeName"] = "node-c".into();
                });
            },
            "the template of pod/web-2 sets spec.nodeName to node-c",
        ),
        (
            |sim| {
                let spec = sim.pod("web-2").expect("the pod")["spec"].clone();
                create(sim, "Pod", "bare", json!({"spec": spec}));
            },
            "pod/bare has no controller",
        ),
        (|sim| sim.remove("PersistentVolumeClaim", "data-web-2", &[]), "pvc/data-web-2 was deleted"),
        (|sim| lose_node(sim, "node-c"), "pvc/data-web-2 is on node node-c, which is lost"),
    ];
    for (prepare, expected) in cases {
        let mut sim = cluster();
        prepare(&mut sim);
        create_move(&mut sim, 2, json!({"toNode": "node-a"}));
        let outcome = run(&mut sim, "m2");
        assert!(outcome.starts_with(&format!("has failed: {expected}")), "{outcome}");
    }
}

#[test]
fn volume_changes_its_disk_on_an_unschedulable_node_only_while_its_pod_is_down() {
    let mut sim = cluster();
    sim.create_object(
        json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "other"},
        "provisioner": "stead.dev/local"}),
    );
    for node in ["node-b", "node-c"] {
        sim.edit("Node", node, |node| node["spec"]["unschedulable"] = true.into());
    }
    create_move(&mut sim, 1, json!({"storageClassName": "other"}));
    assert_eq!(run(&mut sim, "m1"), "has failed: the pods cannot run on node node-b: it is cordoned");
    replace_pod(&mut sim, "web-2");
    create_move(&mut sim, 2, json!({"storageClassName": "other"}));
    assert_eq!(run(&mut sim, "m2"), "Switch");
}

fn lose_node(sim: &mut Sim, node: &str) {
    sim.unreachable_nodes.insert(node.to_owned());
    advance(sim, 50);
    taint(sim, node, out_of_service());
}

fn standby_node(sim: &Sim, ordinal: u32) -> String {
    sim.world
        .standby_copies
        .get("default", &format!("data-web-{ordinal}"))
        .expect("a copy")
        .spec
        .node_name
        .clone()
}

fn cluster_with_standby_copies() -> Sim {
    let mut sim = cluster();
    sim.edit("StorageClass", "local", |class| class["parameters"] = json!({"standbyCopies": "1"}));
    sim.settle();
    let status = json!({"syncTime": sim.now.to_string()});
    for copy in sim.names("StandbyCopy") {
        sim.edit("StandbyCopy", &copy, |copy| copy["status"] = status.clone());
    }
    sim.settle();
    sim
}

#[test]
fn copy_on_a_lost_node_is_replaced_but_the_copy_of_a_lost_node_stays() {
    let mut sim = cluster_with_standby_copies();
    assert_eq!([0, 1].map(|ordinal| standby_node(&sim, ordinal)), ["node-b", "node-a"]);
    lose_node(&mut sim, "node-b");
    assert_eq!([0, 1].map(|ordinal| standby_node(&sim, ordinal)), ["node-c", "node-a"]);
    assert!(why(&sim, "pvc/data-web-0").contains("standbycopy/data-web-0 is not complete yet"));
    lose_node(&mut sim, "node-a");
    assert_eq!(standby_node(&sim, 1), "node-a");
    assert!(sim.world.volume_moves.is_empty(), "the set has not opted in to promotions");
}

#[test]
fn automatic_promotion_needs_a_node_that_is_known_to_be_off() {
    let mut sim = cluster_with_standby_copies();
    sim.edit("StatefulSet", "web", |set| {
        set["metadata"]["annotations"] = json!({"stead.dev/when-node-lost": "promote"});
    });
    // The nodes renew their Leases, which show that the copy was recent when its source was last seen.
    advance(&mut sim, 1);
    sim.unreachable_nodes.insert("node-b".to_owned());
    advance(&mut sim, 1000);
    assert!(sim.world.volume_moves.is_empty(), "silence proves nothing");
    assert!(why(&sim, "pvc/data-web-1").contains("standbycopy/data-web-1 is 16m old"));
    taint(&mut sim, "node-b", out_of_service());
    let name = "promote-data-web-1-0";
    assert_eq!((sim.names("VolumeMove"), run(&mut sim, name)), (vec![name.to_owned()], "Promote".to_owned()));

    let partial =
        LocalCopy { replica: Some(Replica { committed: None, prepared: Some(1) }), ..LocalCopy::default() };
    let copies = [(volume(&sim, 1), Copies::from([("node-a".to_owned(), partial)]))].into();
    let plan = promotion::plan(
        &sim.world,
        sim.world.volume_moves.get("default", name).expect("it exists"),
        &copies,
        sim.now,
    );
    execute(&mut sim, &plan);
    assert!(run(&mut sim, name).ends_with("on node node-a is missing or incomplete"));
    let explanation = why(&sim, "pvc/data-web-1");
    assert!(explanation.contains("a promoted primary can be behind its replicas"), "{explanation}");
}

#[test]
fn advice_to_promote_names_a_backup_that_is_newer_than_the_copy() {
    let mut sim = cluster_with_standby_copies();
    sim.unreachable_nodes.insert("node-b".to_owned());
    advance(&mut sim, 1000);
    taint(&mut sim, "node-b", out_of_service());
    for (age, is_newer) in [(2000, false), (500, true)] {
        let time = sim.now - jiff::SignedDuration::from_secs(age);
        sim.edit("StatefulSet", "web", |set| {
            let last =
                json!({"uid": set["metadata"]["uid"], "id": "2d00bc14", "time": time, "repository": "r"});
            set["metadata"]["annotations"] = json!({"stead.dev/last-backup": last.to_string()});
        });
        let explanation = why(&sim, "pvc/data-web-1");
        assert!(explanation.contains("stead volume promote"), "{explanation}");
        assert_eq!(explanation.contains("newer than the standby copy"), is_newer, "{explanation}");
    }
}

#[test]
fn promotion_waits_for_a_cordoned_node_but_not_for_the_volume_of_a_dump_job() {
    let mut sim = cluster_with_standby_copies();
    sim.create_object(
        json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "plain"},
        "provisioner": "stead.dev/local"}),
    );
    let claim = json!({"storageClassName": "plain", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    create(&mut sim, "PersistentVolumeClaim", "archive", json!({"spec": claim}));
    lose_node(&mut sim, "node-b");
    let volumes = ["archive", "data-web-1"]
        .map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
    create(&mut sim, "Pod", "dump", json!({"spec": {"containers": [], "volumes": volumes}}));
    assert_eq!(storage_plan::volume_move::Unit::of(&sim.world, "default", "data-web-1").volumes.len(), 2);
    create_move(&mut sim, 1, json!({"promote": true}));
    assert_eq!(run(&mut sim, "m1"), "Promote");
    let current = sim.world.volume_moves.get("default", "m1").expect("the move");
    assert!(promotion::unit(&sim.world, current).volumes.into_keys().eq(["data-web-1"]));
    sim.edit("Node", "node-a", |node| node["spec"]["unschedulable"] = true.into());
    assert_eq!(run(&mut sim, "m1"), "waiting for node/node-a to be able to run the pods: it is cordoned");
}

#[test]
fn move_fails_if_its_target_is_lost_before_the_pod_is_ready() {
    let mut sim = cluster();
    let status = json!({"phase": "Starting", "targetNode": "node-c", "awaitsPods": true});
    create(&mut sim, "VolumeMove", "m", json!({"spec": {"claimName": "data-web-2"}, "status": status}));
    lose_node(&mut sim, "node-c");
    assert!(
        run(&mut sim, "m").starts_with("has failed: node node-c was lost after it had received the data")
    );
}

#[test]
fn node_cannot_claim_a_volume_that_was_not_handed_to_it() {
    let mut sim = cluster();
    let volume = volume(&sim, 0);
    let claimed = Placement { generation: 9, node: "node-b".to_owned(), replica: None };
    let with_data = LocalCopy { has_volume: true, ..LocalCopy::default() };
    let impostor = LocalCopy { placement: Some(claimed.clone()), ..with_data.clone() };
    let copies = [("node-a", with_data), ("node-b", impostor), ("node-c", LocalCopy::default())];
    let copies = Copies::from(copies.map(|(node, copy)| (node.to_owned(), copy)));
    let Some(Repair::Disk(node, steps)) = next_repair(&sim.world, &volume, &copies) else {
        panic!("a repair")
    };
    assert!(node == "node-b" && matches!(steps[0], DiskStep::SetAside(_)), "{node} {steps:?}");

    let on_b = |step| Repair::Disk("node-b".to_owned(), vec![step]);
    for unsafe_repair in
        [Repair::PointAt(claimed), on_b(DiskStep::Trash(String::new())), on_b(DiskStep::ActivateReplica(1))]
    {
        assert!(!violations(&sim.world, &volume, &copies, &unsafe_repair).is_empty(), "{unsafe_repair:?}");
    }
    sim.edit("PersistentVolume", &volume, |volume| mark_unverified(volume, &Value::Null));
    let disputed = Repair::Wait(storage_plan::placement::Obstacle::Disputed("node-b".to_owned()));
    assert_eq!(next_repair(&sim.world, &volume, &copies), Some(disputed));
    let replaced = json!({"metadata": {"annotations": {"stead.dev/volume-generation": "9"}}});
    sim.edit("PersistentVolume", &volume, |volume| mark_unverified(volume, &replaced));
    assert!(matches!(next_repair(&sim.world, &volume, &copies), Some(Repair::PointAt(_))));
}

#[test]
fn prepared_changes_are_applied_only_if_another_volume_has_applied_its_own() {
    let replica = |committed, prepared| LocalCopy {
        replica: Some(Replica { committed: Some(committed), prepared }),
        ..LocalCopy::default()
    };
    assert_eq!(commit_interrupted(&[("data", &replica(2, None)), ("wal", &replica(1, Some(2)))]), ["wal"]);
    assert_eq!(commit_interrupted(&[("data", &replica(1, None)), ("wal", &replica(1, Some(2)))]), [""; 0]);
}

/// Returns the metadata of an object that the custom resource `cluster/pg` controls.
fn operated(name: &str) -> Value {
    let owner = json!({"apiVersion": "example.com/v1", "kind": "Cluster", "name": "pg", "uid": "pg", "controller": true});
    json!({"name": name, "namespace": "default", "labels": {"instance": name}, "ownerReferences": [owner]})
}

fn start_operated_pod(sim: &mut Sim, ordinal: u32) {
    let volume =
        json!({"name": "data", "persistentVolumeClaim": {"claimName": format!("data-web-{ordinal}")}});
    sim.create_object(
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": operated(&format!("web-{ordinal}")),
        "spec": {"containers": [{"name": "db"}], "volumes": [volume]}}),
    );
    sim.settle();
    sim.ready(&format!("web-{ordinal}"));
    sim.settle();
}

/// Creates two replicas of a custom resource on `node-a`, and two empty nodes.
fn operated_cluster() -> Sim {
    let mut sim = with_service();
    for ordinal in 0..2 {
        sim.create_object(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": operated(&format!("data-web-{ordinal}")),
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}));
        start_operated_pod(&mut sim, ordinal);
    }
    ["node-b", "node-c"].iter().for_each(|node| add_node(&mut sim, node));
    (0..2).for_each(|ordinal| create_move(&mut sim, ordinal, json!({"fromNode": "node-a"})));
    sim
}

#[test]
fn next_replica_waits_until_the_operator_has_recreated_the_pod() {
    for is_recreated in [true, false] {
        let mut sim = operated_cluster();
        assert_eq!(run(&mut sim, "m0"), "evict web-0");
        replace_pod(&mut sim, "web-0");
        sim.edit("VolumeMove", "m0", |object| object["status"]["phase"] = "Starting".into());
        assert!(run(&mut sim, "m0").ends_with("data-web-0 to get a new pod from its operator"));
        assert!(run(&mut sim, "m1").starts_with("waiting for volumemove/m0"));
        if is_recreated {
            start_operated_pod(&mut sim, 0);
        } else {
            sim.tick(300);
        }
        run(&mut sim, "m0");
        assert_eq!(run(&mut sim, "m1"), "evict web-1");
    }
}

#[test]
fn replica_overtakes_a_primary_that_has_its_own_budget() {
    let mut sim = operated_cluster();
    let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"instance": "web-0"}}});
    create(&mut sim, "PodDisruptionBudget", "primary", json!({"spec": spec}));
    assert!(run(&mut sim, "m0").ends_with("to allow an eviction"));
    assert_eq!(run(&mut sim, "m1"), "evict web-1");
    sim.remove("PodDisruptionBudget", "primary", &[]);
    assert!(run(&mut sim, "m0").starts_with("waiting for volumemove/m1"));
}

#[test]
fn unmounted_claims_of_a_custom_resource_stay_together() {
    let mut sim = operated_cluster();
    ["web-0", "web-1"].iter().for_each(|pod| replace_pod(&mut sim, pod));
    assert_eq!(storage_plan::group::groups(&sim.world, "default").len(), 1);
    let [first, second] = ["m0", "m1"].map(|name| {
        assert_eq!(run(&mut sim, name), "Switch");
        sim.world.volume_moves.get("default", name).expect("the move").status.target_node.clone()
    });
    assert_eq!(first, second);
}

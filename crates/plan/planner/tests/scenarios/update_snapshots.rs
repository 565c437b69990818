//! Tests of the snapshots before updates: the hold, its exceptions, the saved configuration and the retention.

use apimachinery::annotations::{SKIP_SNAPSHOT, SNAPSHOT_BEFORE_UPDATE};
use plan_core::update_hold::{HELD, PendingUpdate};
use plan_core::workload::{Workload, WorkloadRef};
use serde_json::json;
use storage_plan::update::history;
use storage_plan::update::saved::SavedObjects;

use crate::script::run_line;
use crate::sim::Sim;
use crate::why::alerts::alerts;
use crate::why::{why, with_service};

fn run(sim: &mut Sim, line: &str) {
    run_line(sim, line);
    sim.settle();
}

fn annotate(sim: &mut Sim, kind: &str) {
    sim.edit(kind, "web", |workload| {
        workload["metadata"]["annotations"][SNAPSHOT_BEFORE_UPDATE] = "true".into();
    });
    sim.settle();
}

fn annotated_set(options: &str) -> Sim {
    let mut sim = with_service();
    run(&mut sim, &format!("up claims {options}"));
    annotate(&mut sim, "StatefulSet");
    sim
}

pub(crate) fn web(sim: &Sim) -> Workload<'_> {
    let both = [WorkloadRef::StatefulSet("web"), WorkloadRef::Deployment("web")];
    both.into_iter().find_map(|one| Workload::find(&sim.world, "default", one)).expect("a workload")
}

/// Ends the running snapshot as the controller would.
pub(crate) fn end_snapshot(sim: &mut Sim, phase: &str) {
    let running = sim.world.group_snapshots.iter().find(|snapshot| snapshot.has_work()).expect("a snapshot");
    let name = running.metadata.name.clone().expect("a name");
    let revision = history::describe(&sim.world, web(sim), String::new(), sim.now);
    let status = json!({"phase": phase, "message": "no space", "snapshotTime": sim.now, "completionTime": sim.now, "revision": revision});
    sim.edit("GroupSnapshot", &name, |snapshot| snapshot["status"] = status);
    sim.settle();
}

/// Lets pods terminate and, unless their image is `bad…`, become Ready. Returns their images.
pub(crate) fn run_pods(sim: &mut Sim) -> String {
    let image = |sim: &Sim, pod: &str| {
        sim.pod(pod).unwrap()["spec"]["containers"][0]["image"].as_str().unwrap().to_owned()
    };
    for _ in 0..6 {
        for pod in sim.names("Pod") {
            if sim.pod(&pod).unwrap()["metadata"]["deletionTimestamp"].is_string() {
                sim.finish(&pod);
            } else if !image(sim, &pod).starts_with("bad") {
                sim.ready(&pod);
            }
        }
        sim.settle();
    }
    Vec::from_iter(sim.names("Pod").iter().map(|pod| image(sim, pod))).join(" ")
}

fn update(sim: &mut Sim, image: &str) {
    run(sim, &format!("image {image}"));
    end_snapshot(sim, "Completed");
    run_pods(sim);
}

/// Restarts the set. Its snapshot ends with `phase`.
fn restart(sim: &mut Sim, phase: &str) {
    sim.tick(1);
    let annotations = json!({"kubectl.kubernetes.io/restartedAt": sim.now});
    sim.edit("StatefulSet", "web", |set| set["spec"]["template"]["metadata"]["annotations"] = annotations);
    sim.settle();
    end_snapshot(sim, phase);
    run_pods(sim);
}

/// Returns a Deployment whose pod mounts the PVC `data`.
fn annotated_deployment() -> Sim {
    let mut sim = Sim::new();
    create_claim(&mut sim, "data");
    let mut deployment = crate::deployments::deployment(&["replicas=1", "recreate"]);
    deployment["spec"]["template"]["spec"]["volumes"] =
        json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    sim.create_object(deployment);
    run_pods(&mut sim);
    annotate(&mut sim, "Deployment");
    sim
}

pub(crate) fn create_claim(sim: &mut Sim, name: &str) {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "local",
        "resources": {"requests": {"storage": "1Gi"}}});
    let metadata = json!({"name": name, "namespace": "default"});
    sim.create_object(
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}),
    );
}

pub(crate) fn set_deployment_image(sim: &mut Sim, image: &str) {
    sim.edit("Deployment", "web", |object| {
        object["spec"]["template"]["spec"]["containers"][0]["image"] = image.into();
    });
    sim.settle();
}

fn revisions_with_data(sim: &Sim) -> Vec<i64> {
    history::entries(&sim.world, web(sim)).iter().map(|entry| entry.revision.number).collect()
}

fn undo_target(sim: &Sim) -> Option<i64> {
    history::before_last_update(&sim.world, web(sim)).map(|entry| entry.revision.number)
}

#[test]
fn held_set_replaces_and_adds_pods_with_the_old_revision() {
    for (options, updated) in
        [("", "web:3 web:3 web:3"), ("partition=1", "web:1 web:3 web:3"), ("on-delete", "web:1 web:1 web:3")]
    {
        let mut sim = annotated_set(&format!("replicas=2 {options}"));
        for line in ["image web:2", "delete web-1", "replicas 3", "image web:3"] {
            run(&mut sim, line);
        }
        assert_eq!(run_pods(&mut sim), "web:1 web:1 web:1", "{options}");
        assert!(!web(&sim).is_observed());
        end_snapshot(&mut sim, "Completed");
        run(&mut sim, "delete web-2");
        assert_eq!(run_pods(&mut sim), updated);
        assert_eq!(revisions_with_data(&sim), [1]);
        assert_eq!(undo_target(&sim), Some(1), "{options}");
    }
}

#[test]
fn held_deployment_keeps_its_old_pod() {
    let mut sim = annotated_deployment();
    for image in ["web:2", "web:3"] {
        set_deployment_image(&mut sim, image);
        assert_eq!(run_pods(&mut sim), "web:1");
    }
    end_snapshot(&mut sim, "Completed");
    assert_eq!(run_pods(&mut sim), "web:3");
    assert_eq!(undo_target(&sim), Some(1));
}

#[test]
fn failed_snapshot_holds_the_update_but_not_an_undo_or_a_restart() {
    let mut sim = annotated_set("replicas=1");
    update(&mut sim, "web:2");
    run(&mut sim, "image web:3");
    end_snapshot(&mut sim, "Failed");
    run(&mut sim, "tick 3600");
    assert_eq!(run_pods(&mut sim), "web:2");
    let explanation = why(&sim, "sts/web");
    assert!(explanation.contains("no space") && explanation.contains("skip-snapshot"), "{explanation}");

    run(&mut sim, "image web:1");
    assert_eq!(run_pods(&mut sim), "web:1");
    let uid = sim.pod("web-0").unwrap()["metadata"]["uid"].clone();
    restart(&mut sim, "Failed");
    assert_ne!(sim.pod("web-0").unwrap()["metadata"]["uid"], uid);
    assert_eq!(sim.names("GroupSnapshot").len(), 1);
}

#[test]
fn repeated_attempts_and_restarts_keep_the_last_good_state() {
    for prefix in ["bad", "ready"] {
        let mut sim = annotated_set("replicas=2");
        (2..8).for_each(|attempt| update(&mut sim, &format!("{prefix}:{attempt}")));
        (0..5).for_each(|_| restart(&mut sim, "Completed"));
        assert_eq!(revisions_with_data(&sim), [1, 4, 5, 6, 11]);
        assert_eq!(undo_target(&sim), Some(if prefix == "bad" { 1 } else { 6 }));
    }
}

#[test]
fn version_that_returns_after_an_undo_gets_its_snapshot() {
    let mut sim = annotated_set("replicas=1");
    let mut running = "web:1";
    for image in ["web:3", "web:1", "web:2", "web:3"] {
        run(&mut sim, &format!("image {image}"));
        assert_eq!(run_pods(&mut sim), running);
        end_snapshot(&mut sim, "Completed");
        assert_eq!(run_pods(&mut sim), image);
        running = image;
    }
    assert_eq!(undo_target(&sim), Some(4));
}

#[test]
fn undo_after_a_plain_rollback_offers_the_data_from_before_the_update() {
    for (images, expected) in [(&["web:2", "web:1"][..], Some(1)), (&["web:2", "web:1", "web:2"], None)] {
        let mut sim = annotated_set("replicas=1");
        images.iter().for_each(|image| update(&mut sim, image));
        let last = history::before_last_update(&sim.world, web(&sim)).expect("a snapshot");
        let earlier = history::before_rolled_back(&sim.world, web(&sim), &last);
        assert_eq!(earlier.map(|entry| entry.revision.number), expected, "{images:?}");
    }
}

/// Starts a protection, which lists no workload yet.
pub(crate) fn protect(sim: &mut Sim) {
    let spec = json!({"schedule": "@yearly", "suspend": true, "protection": {}});
    let metadata = json!({"name": "protect", "namespace": "default"});
    sim.create_object(
        json!({"apiVersion": "stead.dev/v1", "kind": "BackupSchedule", "metadata": metadata, "spec": spec}),
    );
    sim.settle();
}

/// Returns a protected set whose update has begun to wait for its snapshot.
fn protected_update() -> Sim {
    let mut sim = with_service();
    run(&mut sim, "up claims replicas=1");
    protect(&mut sim);
    run(&mut sim, "image web:2");
    sim
}

#[test]
fn protected_update_waits_for_a_failed_or_late_snapshot_until_it_is_skipped() {
    for has_failed in [true, false] {
        let mut sim = protected_update();
        assert_eq!(alerts(&sim), "");
        if has_failed {
            end_snapshot(&mut sim, "Failed");
        }
        run(&mut sim, "tick 3600");
        assert_eq!(run_pods(&mut sim), "web:1");
        assert!(alerts(&sim).contains("statefulset/web"), "{}", alerts(&sim));
        let mut of_client = sim.world.clone();
        let _ = of_client.replace(("stead.dev/v1", "BackupSchedule"), Vec::new(), sim.revision());
        assert_eq!(history::before_held_update(&of_client, web(&sim)), Some(1));
        let snapshot = sim.names("GroupSnapshot").remove(0);
        let command = format!("stead annotate statefulset/web --overwrite {SKIP_SNAPSHOT}={snapshot}");
        assert!(why(&sim, "sts/web").contains(&command), "{}", why(&sim, "sts/web"));
        let conditions = |sim: &Sim| sim.get("StatefulSet", "default", "web").unwrap()["status"].to_string();
        assert!(conditions(&sim).contains(HELD) && conditions(&sim).contains(&snapshot));

        sim.edit("StatefulSet", "web", |set| set["metadata"]["annotations"][SKIP_SNAPSHOT] = snapshot.into());
        assert_eq!(run_pods(&mut sim), "web:2");
        assert!(!conditions(&sim).contains(HELD));
        assert_eq!(history::before_held_update(&sim.world, web(&sim)), None);
    }
}

#[test]
fn protected_update_waits_a_minute_for_a_pod_that_is_not_ready() {
    let mut sim = protected_update();
    end_snapshot(&mut sim, "Failed");
    let unready = json!([{"type": "Ready", "status": "False", "lastTransitionTime": sim.now}]);
    sim.edit("Pod", "web-0", |pod| pod["status"]["conditions"] = unready);
    sim.settle();
    run(&mut sim, "tick 59");
    assert!(!web(&sim).is_observed());
    run(&mut sim, "tick 1");
    assert!(web(&sim).is_observed());
}

#[test]
fn protected_update_does_not_wait_for_a_volume_without_snapshots() {
    let mut sim = protected_update();
    let volume = sim.names("PersistentVolume").remove(0);
    sim.edit("PersistentVolume", &volume, |volume| {
        volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"] = "example.com/other".into();
    });
    end_snapshot(&mut sim, "Failed");
    assert_eq!(run_pods(&mut sim), "web:2");
}

#[test]
fn update_that_renames_its_claim_waits_for_a_snapshot_of_the_old_one() {
    let mut sim = annotated_deployment();
    create_claim(&mut sim, "renamed");
    sim.edit("Deployment", "web", |object| {
        object["spec"]["template"]["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"] =
            "renamed".into();
    });
    set_deployment_image(&mut sim, "web:2");
    assert_eq!(run_pods(&mut sim), "web:1");
    assert_eq!(SavedObjects::capture(&sim.world, web(&sim)).claims[0]["metadata"]["name"], "data");
}

#[test]
fn late_snapshot_releases_a_restart_and_is_discarded() {
    let mut sim = annotated_set("replicas=1");
    let uid = |sim: &Sim| sim.pod("web-0").unwrap()["metadata"]["uid"].clone();
    let before = uid(&sim);
    let annotations = json!({"kubectl.kubernetes.io/restartedAt": sim.now});
    sim.edit("StatefulSet", "web", |set| set["spec"]["template"]["metadata"]["annotations"] = annotations);
    sim.settle();
    run(&mut sim, "tick 59");
    run_pods(&mut sim);
    assert_eq!((uid(&sim), sim.names("GroupSnapshot").len()), (before.clone(), 1));
    run(&mut sim, "tick 2");
    run_pods(&mut sim);
    assert_ne!(uid(&sim), before);
    assert_eq!(sim.names("GroupSnapshot"), [""; 0]);
}

#[test]
fn undo_passes_over_a_restart_only_if_it_changed_no_image() {
    let mut sim = annotated_set("replicas=1");
    let report_image = |sim: &mut Sim, id: &str| {
        let status =
            json!({"name": "web", "image": "web:latest", "imageID": id, "ready": true, "restartCount": 0});
        sim.edit("Pod", "web-0", |pod| pod["status"]["containerStatuses"] = json!([status]));
        sim.settle();
    };
    update(&mut sim, "web:latest");
    report_image(&mut sim, "old");
    for (id, target) in [("old", 1), ("new", 3), ("new", 3)] {
        restart(&mut sim, "Completed");
        report_image(&mut sim, id);
        assert_eq!(undo_target(&sim), Some(target), "{id}");
    }
}

#[test]
fn revision_that_has_served_is_not_passed_over_for_an_unready_pod() {
    for (mut sim, kind) in
        [(annotated_set("replicas=1"), "StatefulSet"), (annotated_deployment(), "Deployment")]
    {
        for image in ["web:2", "web:3"] {
            let pod = sim.names("Pod").remove(0);
            sim.edit("Pod", &pod, |pod| {
                pod["status"]["conditions"] = json!([{"type": "Ready", "status": "False"}]);
            });
            sim.settle();
            sim.edit(kind, "web", |object| {
                object["spec"]["template"]["spec"]["containers"][0]["image"] = image.into();
            });
            sim.settle();
            end_snapshot(&mut sim, "Completed");
            run_pods(&mut sim);
        }
        let entry = history::before_last_update(&sim.world, web(&sim)).expect("a snapshot");
        assert_eq!(
            (entry.revision.number, entry.revision.ready, entry.has_served()),
            (2, false, true),
            "{kind}"
        );
    }
}

/// Returns the set `web`, whose update has its own snapshot and waits for that of `sts/db`.
fn update_with_database(annotations: &serde_json::Value) -> Sim {
    let mut sim = annotated_set("replicas=1");
    let mut database = sim.get("StatefulSet", "default", "web").unwrap().clone();
    let labels = json!({"app": "db"});
    database["metadata"] = json!({"name": "db", "namespace": "default", "annotations": annotations});
    database["metadata"]["annotations"]["meta.helm.sh/release-name"] = "shop".into();
    database["spec"]["selector"] = json!({"matchLabels": labels});
    database["spec"]["template"]["metadata"]["labels"] = labels;
    database["spec"]["template"]["spec"]["containers"][0]["image"] = "db:1".into();
    database["status"] = json!({"replicas": 0});
    sim.create_object(database);
    sim.edit("StatefulSet", "web", |set| {
        set["metadata"]["annotations"]["meta.helm.sh/release-name"] = "shop".into();
    });
    run_pods(&mut sim);
    run(&mut sim, "image web:2");
    end_snapshot(&mut sim, "Completed");
    sim
}

#[test]
fn update_waits_for_the_snapshot_of_a_related_database_unless_that_fails_is_late_or_opts_out() {
    for (outcome, snapshots) in [("Completed", 2), ("Failed", 1), ("late", 1)] {
        let mut sim = update_with_database(&json!({}));
        assert_eq!(run_pods(&mut sim), "db:1 web:1");
        assert!(
            why(&sim, "sts/web").contains("until its databases have snapshots"),
            "{}",
            why(&sim, "sts/web")
        );
        if outcome == "late" {
            run(&mut sim, "tick 61");
        } else {
            end_snapshot(&mut sim, outcome);
        }
        assert_eq!(run_pods(&mut sim), "db:1 web:2");
        assert_eq!(sim.names("GroupSnapshot").len(), snapshots, "{outcome}");
    }
    let mut sim = update_with_database(&json!({SNAPSHOT_BEFORE_UPDATE: "false"}));
    assert_eq!(run_pods(&mut sim), "db:1 web:2");
}

#[test]
fn update_keeps_waiting_for_the_snapshot_of_a_protected_database() {
    let mut sim = update_with_database(&json!({}));
    protect(&mut sim);
    assert!(!alerts(&sim).contains("statefulset/web"), "{}", alerts(&sim));
    run(&mut sim, "tick 3600");
    assert_eq!(run_pods(&mut sim), "db:1 web:1");
    assert!(alerts(&sim).contains("statefulset/web"), "{}", alerts(&sim));
    end_snapshot(&mut sim, "Failed");
    assert_eq!(run_pods(&mut sim), "db:1 web:1");
    let explanation = why(&sim, "sts/web");
    assert!(explanation.contains("no space") && explanation.contains(SKIP_SNAPSHOT), "{explanation}");

    let own = PendingUpdate::of(&sim.world, web(&sim)).expect("an update").snapshot_name;
    sim.remove("GroupSnapshot", &own, &[]);
    sim.settle();
    (0..2).for_each(|_| end_snapshot(&mut sim, "Completed"));
    assert_eq!(run_pods(&mut sim), "db:1 web:2");
}

#[test]
fn undo_does_not_reach_past_an_update_without_a_snapshot() {
    let mut sim = annotated_set("replicas=1");
    update(&mut sim, "web:2");
    sim.tick(60);
    sim.edit("StatefulSet", "web", |set| set["metadata"]["annotations"] = json!({}));
    run(&mut sim, "image web:3");
    assert_eq!(run_pods(&mut sim), "web:3");
    assert_eq!(undo_target(&sim), None);
}

#[test]
fn configuration_that_changed_just_before_the_template_is_saved_with_its_old_value() {
    for (seconds, expected) in [(5, "old"), (601, "new")] {
        let mut sim = annotated_set("replicas=1");
        sim.create_object(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "default"}, "data": {"k": "old"}}));
        sim.edit("StatefulSet", "web", |set| {
            set["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
                json!([{"configMapRef": {"name": "c"}}]);
        });
        update(&mut sim, "web:2");
        sim.edit("ConfigMap", "c", |map| map["data"]["k"] = "new".into());
        sim.settle();
        run(&mut sim, &format!("tick {seconds}"));
        run(&mut sim, "image web:3");
        let saved = SavedObjects::capture(&sim.world, web(&sim));
        assert_eq!(saved.objects[0]["data"]["k"], expected);
        assert_eq!(saved.objects[1]["spec"]["template"]["spec"]["containers"][0]["image"], "web:2");
    }
}

//! Tests of the expiry and the thinning of the snapshots that a protection takes.

use plan_core::objects::{is_terminating, name};
use plan_core::snapshots::work::mark_ready;
use serde_json::{Value, json};
use storage_plan::group::{GroupSnapshotExt, SCHEDULE_LABEL, snapshot};
use storage_plan::protection::{self, Usage};

use crate::protection::{protected, run_round, skipped, usage};
use crate::sim::Sim;

const SCHEDULE: &str = "protect-sts-web";
/// Free space on node a with which `web` keeps everything, and with which it is about to run out.
const PLENTY: [u64; 2] = [80, 100];
const FULL: [u64; 2] = [1, 100];

/// Returns a protected set with this many periodic snapshots, 15 minutes apart.
fn with_snapshots(count: usize) -> Sim {
    let mut sim = protected(1);
    sim.create_object(json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotClass",
        "metadata": {"name": "standard", "annotations": {"snapshot.storage.kubernetes.io/is-default-class": "true"}},
        "driver": "stead.dev/local", "deletionPolicy": "Delete"}));
    round(&mut sim, PLENTY);
    for _ in 0..count {
        advance(&mut sim);
    }
    sim
}

fn round(sim: &mut Sim, free: [u64; 2]) -> usize {
    let usage = usage(sim, free);
    run_round(sim, &usage)
}

fn advance(sim: &mut Sim) {
    sim.tick(900);
    sim.settle();
    complete(sim);
}

/// Completes the pending snapshots, as the controller and the node would.
fn complete(sim: &mut Sim) {
    for group in sim.world.clone().group_snapshots.iter().filter(|group| group.has_work()) {
        let sources = snapshot::sources(&sim.world, "default", group.workload()).expect("volumes");
        let members: Vec<Value> = sources.iter().map(|(_, claim)| group.new_member(claim, 1)).collect();
        let names: Vec<&Value> = members.iter().map(|member| &member["metadata"]["name"]).collect();
        let status = json!({"phase": "Completed", "snapshots": names, "snapshotTime": sim.now, "completionTime": sim.now});
        sim.edit("GroupSnapshot", name(&group.metadata), |group| group["status"] = status);
        for member in members {
            sim.create_object(member);
        }
    }
    sim.settle();
    for content in sim.world.clone().snapshot_contents.unsettled() {
        assert!(sim.apply_action(&mark_ready(content, 0, 20)).is_ok());
    }
    sim.settle();
}

fn create(sim: &mut Sim, name: &str, labels: &Value, spec: &Value) {
    sim.tick(1);
    sim.create_object(json!({"apiVersion": "stead.dev/v1", "kind": "GroupSnapshot",
        "metadata": {"name": name, "namespace": "default", "labels": labels}, "spec": spec}));
    complete(sim);
}

/// Returns the names of the snapshots that are not being deleted, oldest first.
fn remaining(sim: &Sim) -> Vec<String> {
    let mut all: Vec<_> =
        sim.world.group_snapshots.iter().filter(|one| !is_terminating(&one.metadata)).collect();
    all.sort_by_key(|one| one.taken_at());
    all.iter().map(|one| name(&one.metadata).to_owned()).collect()
}

#[test]
fn shortage_thins_snapshots_and_keeps_the_schedule() {
    let mut sim = with_snapshots(9);
    let before = remaining(&sim);
    assert_eq!(round(&mut sim, [35, 100]), 0, "there is room to restore, to run and to grow");
    assert_eq!(round(&mut sim, [25, 100]), 3);
    let after = remaining(&sim);
    assert_eq!((after.len(), after.first(), after.last()), (6, before.first(), before.last()));
    assert_eq!(sim.names("SnapshotSchedule"), [SCHEDULE]);
    assert!(skipped(&sim).contains("fewer snapshots: node node-a is short of space"), "{}", skipped(&sim));
    assert_eq!(round(&mut sim, PLENTY), 0);
    assert_eq!(skipped(&sim), "");
}

#[test]
fn old_measurement_deletes_nothing() {
    let mut sim = with_snapshots(3);
    let mut usage = usage(&sim, FULL);
    usage.disks[0].is_stale = true;
    assert_eq!(run_round(&mut sim, &usage), 0);
    assert_eq!(sim.names("SnapshotSchedule"), [SCHEDULE]);
}

#[test]
fn full_disk_keeps_and_names_the_snapshots_that_only_a_user_may_delete() {
    let mut sim = with_snapshots(2);
    let in_use = remaining(&sim).remove(0);
    let member = &sim.world.group_snapshots.get("default", &in_use).unwrap().status.snapshots[0].clone();
    let source = json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": member});
    sim.create_object(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "copy", "namespace": "default"}, "spec": {"dataSource": source, "dataSourceRef": source}}));
    create(&mut sim, "manual", &json!({}), &json!({"statefulSet": "web"}));
    create(&mut sim, "update", &json!({}), &json!({"statefulSet": "web", "beforeUpdate": true}));
    advance(&mut sim);
    advance(&mut sim);
    let newest = remaining(&sim).pop().unwrap();
    assert_eq!(round(&mut sim, FULL), 2);
    assert_eq!(round(&mut sim, FULL), 0);
    assert_eq!(remaining(&sim), [&in_use, "manual", "update", &newest]);
    let named = format!(
        "these stay on node node-a until you delete them: groupsnapshot/manual -n default (manual), \
         groupsnapshot/update -n default (from before an update), groupsnapshot/{in_use} -n default (in use) and 1 more"
    );
    assert!(skipped(&sim).ends_with(&named), "{}", skipped(&sim));
    assert!(sim.names("SnapshotSchedule").is_empty(), "the newest snapshot must not grow either");
}

#[test]
fn last_snapshot_of_a_recreated_pvc_is_neither_thinned_nor_expired() {
    let mut sim = with_snapshots(4);
    let before = remaining(&sim);
    for content in sim.names("VolumeSnapshotContent") {
        let owner =
            &sim.get("VolumeSnapshotContent", "", &content).unwrap()["spec"]["volumeSnapshotRef"]["name"];
        if before[..2].iter().any(|old| owner.as_str().unwrap().starts_with(old)) {
            sim.edit("VolumeSnapshotContent", &content, |content| {
                content["spec"]["source"]["volumeHandle"] = "pvc-former".into();
            });
        }
    }
    assert_eq!(round(&mut sim, FULL), 2);
    round(&mut sim, FULL);
    sim.tick(3 * 86_400);
    assert_eq!(round(&mut sim, FULL), 0);
    assert_eq!(remaining(&sim), [&*before[1], &before[3]]);
    let named = format!("groupsnapshot/{} -n default (the last of a deleted or replaced volume)", before[1]);
    assert!(skipped(&sim).contains(&named), "{}", skipped(&sim));
}

#[test]
fn snapshots_expire_without_their_schedule_except_the_newest() {
    let mut sim = with_snapshots(3);
    // Release 0.4 did not label them.
    let oldest = remaining(&sim).remove(0);
    sim.edit("GroupSnapshot", &oldest, |group| {
        group["metadata"]["labels"] = json!({SCHEDULE_LABEL: SCHEDULE});
    });
    let newest = remaining(&sim).pop().unwrap();
    sim.remove("BackupSchedule", "protect", &[]);
    assert_eq!(round(&mut sim, PLENTY), 0);
    assert!(sim.names("SnapshotSchedule").is_empty());
    sim.tick(86_400 - 1800);
    assert_eq!(round(&mut sim, PLENTY), 0);
    sim.tick(1);
    assert_eq!(round(&mut sim, PLENTY), 1);
    sim.tick(86_400);
    assert_eq!(round(&mut sim, PLENTY), 1);
    assert_eq!(remaining(&sim), [newest]);
}

#[test]
fn snapshots_without_a_schedule_do_not_expire_by_a_step_of_the_clock() {
    let mut sim = with_snapshots(3);
    sim.remove("BackupSchedule", "protect", &[]);
    round(&mut sim, PLENTY);
    sim.tick(3 * 86_400);
    let expired_after = |minutes| {
        let steady_for = jiff::SignedDuration::from_mins(minutes);
        protection::plan(&sim.world, &usage(&sim, PLENTY), sim.now, steady_for).deletions.len()
    };
    assert_eq!([0, 24 * 60 - 20, 24 * 60].map(expired_after), [0, 1, 2]);
}

#[test]
fn snapshots_of_a_suspended_or_a_users_schedule_stay() {
    let mut sim = with_snapshots(2);
    sim.edit("SnapshotSchedule", SCHEDULE, |schedule| schedule["spec"]["suspend"] = true.into());
    for name in ["own-1", "own-2"] {
        create(&mut sim, name, &json!({SCHEDULE_LABEL: "deleted"}), &json!({"statefulSet": "web"}));
    }
    sim.tick(3 * 86_400);
    assert_eq!(round(&mut sim, FULL), 0);
    assert_eq!(round(&mut sim, FULL), 0);
    assert_eq!(remaining(&sim).len(), 4);
}

/// Adds the set `large`, and returns the measurements in which `web` has one byte.
fn add_large_set(sim: &mut Sim, bytes: u64, free: u64) -> Usage {
    let small = sim.names("PersistentVolume");
    let mut set = sim.get("StatefulSet", "default", "web").unwrap().clone();
    set["metadata"] = json!({"name": "large", "namespace": "default"});
    set["status"] = json!({"replicas": 0});
    set["spec"]["selector"] = json!({"matchLabels": {"app": "large"}});
    set["spec"]["template"]["metadata"]["labels"] = json!({"app": "large"});
    set["spec"]["template"]["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "node-a"});
    sim.create_object(set);
    sim.settle();
    let mut usage = usage(sim, [free, 0]);
    assert_eq!(usage.volumes.len(), 2);
    for (volume, size) in &mut usage.volumes {
        *size = if small.contains(volume) { 1 } else { bytes };
    }
    usage
}

#[test]
fn volume_that_fills_half_the_disk_is_the_only_one_without_snapshots() {
    for snapshots in [None, Some(3)] {
        let mut sim = snapshots.map_or_else(|| protected(1), with_snapshots);
        let usage = add_large_set(&mut sim, 50, 45);
        assert_eq!(run_round(&mut sim, &usage), 0);
        assert_eq!(sim.names("SnapshotSchedule"), [SCHEDULE]);
        assert!(skipped(&sim).contains("no snapshots: node node-a would have no room"), "{}", skipped(&sim));
    }
}

#[test]
fn room_for_a_restore_is_given_up_once_thinning_has_failed_to_make_it() {
    let mut sim = with_snapshots(2);
    // Other files take a third of the disk.
    let usage = add_large_set(&mut sim, 35, 30);
    assert_eq!(run_round(&mut sim, &usage), 1);
    assert_eq!(run_round(&mut sim, &usage), 0);
    advance(&mut sim);
    advance(&mut sim);
    // A new leader has no measurements at first.
    assert_eq!(run_round(&mut sim, &Usage::default()), 0);
    assert_eq!(run_round(&mut sim, &usage), 0);
    assert_eq!(remaining(&sim).len(), 3);
}

#[test]
fn failed_write_is_reported_to_the_schedules_of_its_namespace_until_it_succeeds() {
    let mut sim = protected(1);
    for (namespace, expected) in [("other", ""), ("default", "exceeded quota"), ("other", "")] {
        for action in
            protection::record_errors(&sim.world, &[(namespace.to_owned(), "exceeded quota".to_owned())])
        {
            assert!(sim.apply_action(&action).is_ok());
        }
        assert_eq!(
            sim.world.backup_schedules.get("default", "protect").unwrap().status.protection_error,
            expected
        );
    }
}

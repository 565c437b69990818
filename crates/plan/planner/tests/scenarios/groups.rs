//! Tests of consistency groups, their snapshots and schedules.

use codec::Codec;
use plan_core::workload::WorkloadRef;
use serde_json::{Value, json};
use storage_plan::copies::list::CopyList;
use storage_plan::group::rollback::{Request, select_for_claim, select_for_workload};
use storage_plan::group::{self, GroupSnapshotExt, LABEL, MAX_FREEZE_ANNOTATION, snapshot};
use storage_plan::restore::choice::{Members, Subject};

use crate::script::run_line;
use crate::sim::Sim;
use crate::why::why;

pub(crate) const WEB: WorkloadRef<'_> = WorkloadRef::StatefulSet("web");

/// Creates the set `web` with two replicas, and a schedule that runs every minute and keeps two snapshots.
pub(crate) fn scheduled() -> Sim {
    let mut sim = Sim::new();
    run_line(&mut sim, "up replicas=2 claims");
    sim.create_object(json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotClass",
        "metadata": {"name": "standard", "annotations": {"snapshot.storage.kubernetes.io/is-default-class": "true"}},
        "driver": "stead.dev/local", "deletionPolicy": "Delete"}));
    sim.create_object(json!({"apiVersion": "stead.dev/v1", "kind": "SnapshotSchedule",
        "metadata": {"name": "s", "namespace": "default"},
        "spec": {"statefulSet": "web", "schedule": "* * * * *", "retention": {"keepLast": 2}}}));
    sim.settle();
    sim
}

/// Advances to the next scheduled snapshot, finishes it, and returns its name.
pub(crate) fn run_next(sim: &mut Sim, phase: &str) -> String {
    sim.tick(60);
    sim.settle();
    finish(sim, phase)
}

/// Finishes the pending snapshot as the controller would, and returns its name.
pub(crate) fn finish(sim: &mut Sim, phase: &str) -> String {
    let group = sim.world.group_snapshots.iter().find(|group| group.has_work()).expect("a snapshot").clone();
    let sources = snapshot::sources(&sim.world, "default", WEB).expect("volumes");
    let members: Vec<Value> = sources.iter().map(|(_, claim)| group.new_member(claim, 1)).collect();
    let names: Vec<&Value> = if phase == "Completed" {
        members.iter().map(|member| &member["metadata"]["name"]).collect()
    } else {
        Vec::new()
    };
    let name = group.metadata.name.clone().expect("a name");
    let now = sim.now.to_string();
    let status = json!({"phase": phase, "message": "no space", "snapshots": names, "snapshotTime": now, "completionTime": now});
    sim.edit("GroupSnapshot", &name, |group| group["status"] = status);
    for member in members {
        sim.create_object(member);
    }
    sim.settle();
    name
}

/// Returns the input of a choice for which no node has listed its copies.
pub(crate) fn subject(sim: &Sim, argument: &str) -> Subject {
    let members = Members::find(&sim.world, "default", argument).expect("a group");
    let lists = members.claims.iter().map(|claim| (claim.clone(), CopyList::default())).collect();
    Subject::new(&sim.world, &members, lists)
}

#[test]
fn label_and_shared_pods_join_groups() {
    let mut sim = scheduled();
    for claim in ["a", "b"] {
        sim.create_object(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": claim, "namespace": "default"}, "spec": {}}));
    }
    let sizes = |sim: &Sim| -> Vec<_> {
        group::groups(&sim.world, "default")
            .iter()
            .map(|group| (group.claims.len(), group.pods.len()))
            .collect()
    };
    assert_eq!(sizes(&sim), [(1, 0), (1, 0), (2, 2)]);
    let volumes =
        ["a", "b"].map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
    sim.create_object(json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "app", "namespace": "default", "labels": {LABEL: "shop"}},
        "spec": {"containers": [], "volumes": volumes}}));
    assert_eq!(sizes(&sim), [(2, 1), (2, 2)]);
    sim.edit("StatefulSet", "web", |set| set["metadata"]["labels"] = json!({LABEL: "shop"}));
    assert_eq!(sizes(&sim), [(4, 3)]);
}

#[test]
fn freeze_limit_is_the_lowest_annotation_or_the_default() {
    for (values, expected) in [
        (&[None][..], Some(600)),
        (&[None, None], Some(10)),
        (&[None, Some("40"), Some("30")], Some(30)),
        (&[Some("0")], None),
        (&[Some("1m")], None),
    ] {
        let annotations = values.iter().map(|value| value.map(|value| json!({MAX_FREEZE_ANNOTATION: value})));
        let pods: Vec<k8s_openapi::api::core::v1::Pod> = annotations
            .map(|all| Codec::read(json!({"metadata": {"annotations": all}}).into()).unwrap())
            .collect();
        let limit = group::freeze_limit(&pods.iter().collect::<Vec<_>>());
        assert_eq!(limit.ok().map(|limit| limit.as_secs()), expected, "{values:?}");
    }
}

#[test]
fn failed_snapshots_are_reported_and_do_not_displace_complete_ones() {
    let mut sim = scheduled();
    let [_, second, third, _, failed] =
        ["Completed", "Completed", "Completed", "Failed", "Failed"].map(|phase| run_next(&mut sim, phase));
    assert_eq!(sim.names("GroupSnapshot"), [second, third, failed]);
    assert_eq!(sim.world.snapshot_contents.len(), 4);
    let explanation = why(&sim, "snapshotschedule/s");
    assert!(explanation.contains("failed: no space"), "{explanation}");
    sim.remove("SnapshotSchedule", "s", &[]);
    sim.settle();
    assert_eq!(sim.world.snapshot_contents.len(), 4, "snapshots outlive their schedule");
}

#[test]
fn scheduled_snapshots_do_not_overlap() {
    let mut sim = scheduled();
    for _ in 0..3 {
        sim.tick(60);
        sim.settle();
    }
    assert_eq!(sim.world.group_snapshots.len(), 1);
}

#[test]
fn suspended_or_orphaned_schedule_creates_nothing() {
    for (field, value, expected) in [
        ("suspend", json!(true), "is suspended"),
        ("statefulSet", json!("db"), "statefulset/db does not exist"),
    ] {
        let mut sim = scheduled();
        sim.edit("SnapshotSchedule", "s", |schedule| schedule["spec"][field] = value);
        sim.tick(60);
        sim.settle();
        assert!(sim.world.group_snapshots.is_empty());
        let explanation = why(&sim, "snapshotschedule/s");
        assert!(explanation.contains(expected), "{explanation}");
    }
}

#[test]
fn rollback_selects_only_a_snapshot_of_all_replicas() {
    let mut sim = scheduled();
    let first = run_next(&mut sim, "Completed");
    let after_first = sim.now;
    let [second, _] = ["Completed", "Failed"].map(|phase| run_next(&mut sim, phase));
    let claim = &sim.names("PersistentVolumeClaim")[0];
    let subjects = [subject(&sim, "sts/web"), subject(&sim, &format!("pvc/{claim}"))];
    let [latest, by_time] =
        [None, Some(after_first)].map(|at| subjects.each_ref().map(|subject| Request::Newest(subject, at)));
    let by_name = Request::Named(&first);
    for ([of_set, of_claim], expected) in [(latest, &second), (by_time, &first), ([by_name; 2], &first)] {
        let selection = select_for_workload(&sim.world, "default", of_set, WEB).unwrap();
        assert_eq!(selection.name, *expected);
        assert_eq!(
            select_for_claim(&sim.world, "default", of_claim, claim).unwrap().name,
            selection.snapshots[0]
        );
    }
    let member = sim.names("VolumeSnapshot").remove(0);
    sim.remove("VolumeSnapshot", &member, &[]);
    run_line(&mut sim, "replicas 3");
    sim.settle();
    for (request, expected) in [(by_name, "is missing"), (latest[0], "would be ahead of the other replicas")]
    {
        let error = select_for_workload(&sim.world, "default", request, WEB).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn snapshot_does_not_expire_during_a_rollback_to_it() {
    let mut sim = scheduled();
    let first = run_next(&mut sim, "Completed");
    sim.create_object(json!({"apiVersion": "stead.dev/v1", "kind": "Restore",
        "metadata": {"name": "r", "namespace": "default"}, "spec": {"snapshots": sim.names("VolumeSnapshot")}}));
    run_next(&mut sim, "Completed");
    run_next(&mut sim, "Completed");
    assert!(sim.names("GroupSnapshot").contains(&first));
    sim.remove("Restore", "r", &[]);
    sim.settle();
    assert!(!sim.names("GroupSnapshot").contains(&first));
}

#[test]
fn snapshots_of_a_deleted_node_are_replaced_once_their_volumes_are_elsewhere() {
    let mut sim = scheduled();
    let old = ["Completed"; 2].map(|phase| run_next(&mut sim, phase));
    let node = sim.names("Node").remove(0);
    sim.create_object(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "other"}}));
    sim.remove("Node", &node, &[]);
    sim.settle();
    assert_eq!(sim.names("GroupSnapshot"), old, "the node may join again with its volumes");

    sim.tick(1);
    for volume in sim.names("PersistentVolume") {
        sim.edit("PersistentVolume", &volume, |volume| {
            volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"] =
                json!(["other"]);
        });
    }
    sim.settle();
    let new = sim.names("GroupSnapshot");
    assert!(new.len() == 1 && !old.contains(&new[0]), "{new:?}");
    assert_eq!(sim.world.snapshot_contents.len(), 0);
}

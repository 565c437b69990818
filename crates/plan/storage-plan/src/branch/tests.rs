use apimachinery::patch::merge;
use serde_json::Value;

use super::*;
use crate::operation::Next;
use crate::protection::{self, Disk, Usage};
use crate::restore::selection::world_with;

const GI: u64 = 1 << 30;

fn at(time: &str) -> Timestamp {
    format!("2026-01-01T{time}:00Z").parse().unwrap()
}

/// Returns a branch of `shop` that was refreshed at 04:00, its namespace, and the other objects.
fn world(change: &Value, others: &[Value]) -> World {
    let mut branch = json!({"apiVersion": API_VERSION, "kind": "Branch",
        "metadata": {"name": "staging", "namespace": "shop", "uid": "b", "creationTimestamp": at("03:00")},
        "status": {"phase": "Ready", "namespaceUid": "n", "populated": true, "lastTransitionTime": at("04:00"),
            "lastRefreshTime": at("04:00")}});
    merge::apply(&mut branch, change);
    let own = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "staging", "uid": "n", "labels": {LABEL: "b"}}});
    let source = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop", "uid": "s"}});
    world_with([&branch, &own, &source].into_iter().chain(others), |_| true)
}

fn summarize(actions: &[Action]) -> String {
    let summary = |action: &Action| match action {
        Action::Delete { target, .. } => format!("delete {}", target.name),
        Action::Patch { target, .. } => format!("patch {}", target.name),
        Action::PatchStatus { patch, .. } => {
            let status = &patch["status"];
            format!("{} scheduled={} evicted={}", status["phase"], status["scheduled"], status["evictedFrom"])
        }
        other => format!("{other:?}"),
    };
    Vec::from_iter(actions.iter().map(summary)).join(", ")
}

fn plan(change: &Value, others: &[Value], now: &str) -> String {
    summarize(&BranchPlanner.plan(&world(change, others), &Key::new("shop", "staging"), at(now)).actions)
}

/// Returns a bound PVC and its PV.
fn volume(ns: &str, claim: &str, volume: &str) -> [Value; 2] {
    let node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["a"]});
    [
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": claim, "namespace": ns, "uid": claim},
            "spec": {"volumeName": volume}, "status": {"phase": "Bound"}}),
        json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": volume},
            "spec": {"claimRef": {"namespace": ns, "name": claim, "uid": claim},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}}},
            "status": {"phase": "Bound"}}),
    ]
}

#[test]
fn refresh_begins_on_request_or_when_it_is_due() {
    let daily = json!({"spec": {"schedule": "0 5 * * *"}});
    assert_eq!(plan(&daily, &[], "04:59"), "");
    assert_eq!(plan(&daily, &[], "05:00"), r#""Pending" scheduled=true evicted=null"#);
    assert_eq!(
        plan(&json!({"spec": {"refresh": 1}}), &[], "04:01"),
        r#""Pending" scheduled=null evicted=null"#
    );
    assert_eq!(plan(&json!({"spec": {"refresh": 1}, "status": {"phase": "Copying"}}), &[], "04:01"), "");
}

#[test]
fn branch_ends_with_its_time_or_its_namespace() {
    let limited = json!({"spec": {"expiresAt": at("06:00")}});
    assert_eq!(plan(&limited, &[], "05:59"), "");
    assert_eq!(plan(&limited, &[], "06:00"), "delete staging");
    assert_eq!(plan(&json!({"status": {"namespaceUid": "former"}}), &[], "04:01"), "delete staging");
    let abandoned = json!({"spec": {"dryRun": true}, "status": {"phase": "Planned", "namespaceUid": null}});
    assert_eq!(plan(&abandoned, &[], "03:59"), "");
    assert_eq!(plan(&abandoned, &[], "04:00"), "delete staging");
}

#[test]
fn only_volumes_that_were_provisioned_for_the_branch_skip_the_trash() {
    let volumes = [
        volume("staging", "new", "pvc-new"),
        volume("staging", "bound", "archive"),
        volume("shop", "db", "pvc-db"),
    ];
    assert_eq!(plan(&json!({}), &volumes.concat(), "04:01"), "patch pvc-new");
}

#[test]
fn snapshot_stays_only_while_it_is_the_newest() {
    let snapshot = |name: &str, time: &str, owners: Value| {
        json!({"apiVersion": API_VERSION, "kind": "GroupSnapshot", "spec": {"statefulSet": "db"},
            "metadata": {"name": name, "namespace": "shop", "uid": name, "ownerReferences": owners},
            "status": {"phase": "Completed", "snapshotTime": at(time)}})
    };
    let owner = json!({"apiVersion": API_VERSION, "kind": "Branch", "name": "staging", "uid": "b", "controller": true});
    let own = snapshot("own", "04:00", json!([owner]));
    assert_eq!(plan(&json!({}), &[own.clone(), snapshot("older", "03:45", json!([]))], "04:01"), "");
    assert_eq!(plan(&json!({}), &[own, snapshot("newer", "04:15", json!([]))], "04:16"), "delete own");
}

#[test]
fn interrupted_scrub_starts_again_from_the_source() {
    let world = world(&json!({"status": {"phase": "Scrubbing"}}), &[]);
    let Next::Write(plan) = next_step(&world, world.branches.get("shop", "staging").unwrap(), at("04:01"))
    else {
        panic!("the SQL must not run twice on one copy");
    };
    assert_eq!(summarize(&plan.actions), r#""Pending" scheduled=null evicted=null"#);
}

#[test]
fn branch_leaves_room_to_restore_its_source() {
    let volumes = [volume("staging", "copy", "pvc-copy"), volume("shop", "db", "pvc-db")].concat();
    let world = world(&json!({}), &volumes);
    let usage = |free: u64| Usage {
        volumes: [("pvc-copy".to_owned(), 20 * GI), ("pvc-db".to_owned(), 20 * GI)].into(),
        disks: vec![Disk {
            node: "a".to_owned(),
            paths: vec![None],
            total: 100 * GI,
            free: free * GI,
            is_stale: false,
        }],
    };
    let another = [&**world.volumes.get("", "pvc-db").unwrap()];
    assert_eq!(protection::branches::check_room(&world, &usage(45), &another), Ok(()));
    let refusal = protection::branches::check_room(&world, &usage(44), &another).unwrap_err();
    assert!(refusal.starts_with("the branch needs 20"), "{refusal}");
    let round = |free| protection::plan(&world, &usage(free), at("04:01"), SignedDuration::ZERO).actions;
    assert_eq!(summarize(&round(25)), "");
    assert_eq!(summarize(&round(24)), r#""Pending" scheduled=null evicted="a""#);
}

//! Snapshots of claims, and claims that are filled from snapshots and from other claims.

use serde_json::{Value, json};

use crate::sim::Sim;
use crate::why::why;

/// A cluster whose claims get volumes at once, with the claim `data`.
fn with_data() -> Sim {
    let mut sim = Sim::new();
    sim.edit("StorageClass", "local", |class| class["volumeBindingMode"] = "Immediate".into());
    sim.make(class("kept", "Retain"));
    let mut standard = class("standard", "Delete");
    standard["metadata"]["annotations"] = json!({"snapshot.storage.kubernetes.io/is-default-class": "true"});
    sim.make(standard);
    sim.make(claim("data", json!({})));
    sim.settle();
    sim.log.clear();
    sim.events.clear();
    sim
}

fn class(name: &str, policy: &str) -> Value {
    json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotClass", "metadata": {"name": name},
        "driver": "stead.dev/local", "deletionPolicy": policy})
}

fn claim(name: &str, spec: Value) -> Value {
    let mut claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "local",
                 "resources": {"requests": {"storage": "1Gi"}}}});
    for (key, value) in spec.as_object().expect("fields") {
        claim["spec"][key] = value.clone();
    }
    claim
}

fn snapshot(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
        "metadata": {"name": name, "namespace": "default"}, "spec": spec})
}

fn of(claim: &str) -> Value {
    json!({"source": {"persistentVolumeClaimName": claim}})
}

fn from(snapshot: &str) -> Value {
    json!({"dataSource": {"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": snapshot}})
}

fn held<'s>(sim: &'s Sim, kind: &str, name: &str) -> &'s Value {
    sim.get(kind, "default", name).unwrap_or_else(|| panic!("no {kind} {name}"))
}

fn finalizers(sim: &Sim, kind: &str, name: &str) -> Vec<String> {
    let all = held(sim, kind, name)["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
    all.iter()
        .map(|one| one.as_str().expect("a text").rsplit('/').next().expect("a word").to_owned())
        .collect()
}

fn contents(sim: &Sim) -> usize {
    sim.world.snapshot_contents.len()
}

#[test]
fn a_snapshot_is_taken_and_fills_a_claim() {
    let mut sim = with_data();
    sim.make(snapshot("first", of("data")));
    sim.plan_only();
    assert_eq!(held(&sim, "VolumeSnapshot", "first")["status"]["readyToUse"], false);
    assert_eq!(
        finalizers(&sim, "PersistentVolumeClaim", "data"),
        ["pvc-protection", "pvc-as-source-protection"],
        "its claim stays for as long"
    );
    insta::assert_snapshot!(why(&sim, "vs/first"), @"volumesnapshot/first: its data is being copied");
    sim.settle();
    let taken = held(&sim, "VolumeSnapshot", "first");
    assert_eq!(taken["status"]["readyToUse"], true);
    assert_eq!(taken["status"]["restoreSize"], "1Gi");
    assert_eq!(taken["status"]["creationTime"], "2026-01-01T00:00:00Z");
    assert_eq!(taken["spec"]["volumeSnapshotClassName"], "standard");
    assert_eq!(finalizers(&sim, "PersistentVolumeClaim", "data"), ["pvc-protection"]);
    assert_eq!(
        sim.events,
        [
            "CreatingSnapshot Waiting for a snapshot default/first to be created by the CSI driver.",
            "SnapshotCreated Snapshot default/first was successfully created by the CSI driver.",
            "SnapshotReady Snapshot default/first is ready to use.",
        ]
    );
    sim.make(claim("restored", from("first")));
    sim.settle();
    assert_eq!(held(&sim, "PersistentVolumeClaim", "restored")["status"]["phase"], "Bound");
    let filled = sim.log.iter().find(|line| line.starts_with("fill ")).expect("it is filled");
    assert!(filled.starts_with("fill restored from snapshot-"), "{filled}");
}

#[test]
fn a_claim_waits_for_its_snapshot_and_takes_no_empty_volume_instead() {
    let mut sim = with_data();
    sim.make(json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "free"},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "storageClassName": "local",
                 "persistentVolumeReclaimPolicy": "Retain", "hostPath": {"path": "/data"}}}));
    sim.make(claim("restored", from("later")));
    sim.settle();
    assert_eq!(held(&sim, "PersistentVolumeClaim", "restored")["status"]["phase"], "Pending");
    insta::assert_snapshot!(why(&sim, "pvc/restored"), @"
    pvc/restored is not filled yet: volumesnapshot/later does not exist
    → create it, or delete the PVC and create it anew with another spec.dataSource
    ");
    sim.full_disk = true;
    sim.make(snapshot("later", of("data")));
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/restored"), @"
    pvc/restored is not filled yet: volumesnapshot/later is not ready to use
    └ volumesnapshot/later has failed so far, and is tried again: the disk is full
    ");
    assert_eq!(held(&sim, "VolumeSnapshot", "later")["status"]["error"]["message"], "the disk is full");
    sim.full_disk = false;
    sim.settle();
    assert_eq!(held(&sim, "VolumeSnapshot", "later")["status"]["error"], Value::Null);
    assert_eq!(held(&sim, "PersistentVolumeClaim", "restored")["status"]["phase"], "Bound");
    assert_ne!(held(&sim, "PersistentVolumeClaim", "restored")["spec"]["volumeName"], "free");
}

#[test]
fn a_claim_is_filled_from_another_one() {
    let mut sim = with_data();
    let source = json!({"dataSourceRef": {"kind": "PersistentVolumeClaim", "name": "data"}});
    sim.make(claim("copy", source));
    sim.plan_only();
    assert!(finalizers(&sim, "PersistentVolumeClaim", "data").contains(&"cloning-protection".to_owned()));
    sim.settle();
    assert!(sim.log.contains(&"fill copy from data".to_owned()), "{:?}", sim.log);
    assert_eq!(held(&sim, "PersistentVolumeClaim", "copy")["status"]["phase"], "Bound");
    assert_eq!(finalizers(&sim, "PersistentVolumeClaim", "data"), ["pvc-protection"]);
}

#[test]
fn a_claim_that_is_deleted_goes_when_it_has_been_copied() {
    let mut sim = with_data();
    let mut copy = claim("copy", json!({"dataSourceRef": {"kind": "PersistentVolumeClaim", "name": "data"}}));
    copy["spec"]["storageClassName"] = "later".into();
    sim.make(copy);
    sim.settle();
    sim.remove("PersistentVolumeClaim", "data", &[]);
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/data"), @r#"
    pvc/data is being deleted: it goes once the PVCs that copy it are filled
    └ pvc/copy has no volume: storageclass.storage.k8s.io "later" not found
      → create it: echo '{"apiVersion":"storage.k8s.io/v1","kind":"StorageClass","metadata":{"name":"later"},"provisioner":"stead.dev/local"}' | stead apply -f -
      → or recreate the PVC with an existing StorageClass: local
    "#);
    sim.make(
        json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "later"},
        "provisioner": "stead.dev/local"}),
    );
    sim.settle();
    assert_eq!(held(&sim, "PersistentVolumeClaim", "copy")["status"]["phase"], "Bound");
    assert!(sim.get("PersistentVolumeClaim", "default", "data").is_none());
}

#[test]
fn what_can_never_be_filled_says_so() {
    let mut sim = with_data();
    sim.make(snapshot("first", of("data")));
    sim.settle();
    let mut smaller = from("first");
    smaller["resources"] = json!({"requests": {"storage": "500Mi"}});
    let mut device = from("first");
    device["volumeMode"] = "Block".into();
    let foreign = json!({"dataSourceRef": {"apiGroup": "example.com", "kind": "Backup", "name": "b"}});
    for (name, spec, words) in [
        ("smaller", smaller, "500Mi is less than the 1Gi of volumesnapshot/first: ask for 1Gi or more"),
        ("device", device, "spec.volumeMode: \"Block\""),
        ("foreign", foreign, "fills volumes from a VolumeSnapshot or a PersistentVolumeClaim"),
    ] {
        sim.make(claim(name, spec));
        sim.settle();
        let said = held(&sim, "PersistentVolumeClaim", name)["status"]["conditions"][0].to_string();
        assert!(said.contains("ProvisioningFailed") && said.contains(&words.replace('"', "\\\"")), "{said}");
    }
}

#[test]
fn a_deleted_snapshot_takes_its_data_along_where_the_class_says_so() {
    let mut sim = with_data();
    sim.make(snapshot("gone", of("data")));
    let mut retained = of("data");
    retained["volumeSnapshotClassName"] = "kept".into();
    sim.make(snapshot("retained", retained));
    sim.settle();
    assert_eq!(contents(&sim), 2);
    sim.log.clear();
    for name in ["gone", "retained"] {
        sim.remove("VolumeSnapshot", name, &[]);
        sim.settle();
        assert!(sim.get("VolumeSnapshot", "default", name).is_none(), "{name}");
    }
    assert_eq!(sim.log.iter().filter(|line| *line == "delete the data of a snapshot").count(), 1);
    assert_eq!(contents(&sim), 1, "what is retained is there for another snapshot");

    // Somebody makes a content of what is on the disk, and a snapshot of that.
    sim.make(json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotContent",
        "metadata": {"name": "by-hand"}, "spec": {"driver": "stead.dev/local", "deletionPolicy": "Retain",
            "source": {"snapshotHandle": "snapshot-1"}, "volumeSnapshotRef": {"namespace": "default", "name": "again"}}}));
    sim.make(snapshot("again", json!({"source": {"volumeSnapshotContentName": "by-hand"}})));
    sim.settle();
    assert_eq!(held(&sim, "VolumeSnapshot", "again")["status"]["readyToUse"], true);
}

#[test]
fn a_snapshot_is_not_deleted_under_a_claim_that_it_fills() {
    let mut sim = with_data();
    sim.make(snapshot("first", of("data")));
    sim.settle();
    sim.edit("StorageClass", "local", |class| class["volumeBindingMode"] = "WaitForFirstConsumer".into());
    sim.make(claim("restored", from("first")));
    sim.settle();
    sim.remove("VolumeSnapshot", "first", &[]);
    sim.settle();
    insta::assert_snapshot!(why(&sim, "vs/first"), @r"
    volumesnapshot/first is being deleted and goes once pvc/restored is filled
    └ pvc/restored has no volume yet: class local creates one when a pod that mounts it has a node (WaitForFirstConsumer)
      └ no pod mounts it yet: it gets its volume when one does
    → let a pod mount that PVC, or delete it (this deletes the snapshot's data, unless its deletion policy is Retain): stead delete pvc restored
    ");
    sim.remove("PersistentVolumeClaim", "restored", &[]);
    sim.settle();
    assert!(sim.get("VolumeSnapshot", "default", "first").is_none());
}

#[test]
fn no_snapshot_begins_of_a_claim_that_is_going_or_has_no_volume() {
    let mut sim = with_data();
    sim.make(snapshot("early", of("missing")));
    sim.settle();
    assert!(why(&sim, "vs/early").contains("pvc/missing does not exist"));
    sim.make(claim("missing", json!({})));
    sim.settle();
    assert_eq!(held(&sim, "VolumeSnapshot", "early")["status"]["readyToUse"], true);
    sim.remove("PersistentVolumeClaim", "data", &[]);
    sim.make(snapshot("late", of("data")));
    sim.settle();
    assert_eq!(held(&sim, "VolumeSnapshot", "late")["status"]["readyToUse"], false);
    assert!(sim.get("PersistentVolumeClaim", "default", "data").is_none(), "nothing keeps the claim");
}

#[test]
fn naming_another_claims_volume_allows_no_clone_snapshot_or_expansion() {
    let mut sim = with_data();
    let volume = held(&sim, "PersistentVolumeClaim", "data")["spec"]["volumeName"].clone();
    let mut forged =
        claim("forged", json!({"volumeName": volume, "resources": {"requests": {"storage": "2Gi"}}}));
    forged["metadata"]["annotations"] = json!({"pv.kubernetes.io/bind-completed": "yes"});
    sim.make(forged);
    sim.edit("PersistentVolumeClaim", "forged", |claim| {
        claim["status"] = json!({"phase": "Bound", "capacity": {"storage": "1Gi"}});
    });
    sim.make(claim("clone", json!({"dataSource": {"kind": "PersistentVolumeClaim", "name": "forged"}})));
    sim.make(snapshot("copy", of("forged")));
    sim.settle();
    assert_eq!(held(&sim, "PersistentVolumeClaim", "clone")["status"]["phase"], "Pending");
    assert_eq!(contents(&sim), 0);
    assert!(why(&sim, "vs/copy").contains("pvc/forged is Lost"));
    let volume = sim.get("PersistentVolume", "", volume.as_str().unwrap()).unwrap();
    assert_eq!(volume["spec"]["capacity"]["storage"], "1Gi");
}

#[test]
fn pending_snapshot_is_not_taken_after_its_volume_changes_owner() {
    let mut sim = with_data();
    sim.make(snapshot("late", of("data")));
    sim.plan_only();
    assert_eq!(contents(&sim), 1);
    let volume = held(&sim, "PersistentVolumeClaim", "data")["spec"]["volumeName"].clone();
    sim.edit("PersistentVolume", volume.as_str().unwrap(), |volume| {
        volume["spec"]["claimRef"]["uid"] = "other".into();
    });
    sim.settle();
    assert_eq!(held(&sim, "VolumeSnapshot", "late")["status"]["readyToUse"], false);
    assert!(why(&sim, "vs/late").contains("pvc/data is no longer bound"));
}

#[test]
fn naming_another_snapshots_content_allows_no_restore_or_deletion() {
    let mut sim = with_data();
    sim.make(snapshot("first", of("data")));
    sim.settle();
    let content = held(&sim, "VolumeSnapshot", "first")["status"]["boundVolumeSnapshotContentName"].clone();
    sim.make(snapshot("forged", json!({"source": {"volumeSnapshotContentName": content}})));
    sim.make(claim("restored", from("forged")));
    sim.settle();
    assert_eq!(held(&sim, "PersistentVolumeClaim", "restored")["status"]["phase"], "Pending");
    sim.remove("VolumeSnapshot", "forged", &[]);
    sim.settle();
    assert_eq!(contents(&sim), 1);
}

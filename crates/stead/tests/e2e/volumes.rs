//! Tests PVC binding, deletion protection and reclaim policies.

pub(crate) mod contract;
mod csi;
mod damage;
mod devices;
mod disks;
mod ephemeral;
mod expansion;
mod files;
mod full_disk;
mod groups;
mod images;
mod moves;
mod nfs;
mod postgres;
mod snapshots;
mod trash;

use std::path::Path;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use serde_json::json;

use crate::harness::{Stead, TestNamespace, condition, is_ready};

fn storage_class_yaml(name: &str, mode: &str, policy: &str) -> String {
    format!(
        "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: {name}}}, \
         provisioner: stead.dev/local, volumeBindingMode: {mode}, reclaimPolicy: {policy}}}\n"
    )
}

fn pvc_yaml(name: &str, class: &str) -> String {
    let class = if class.is_empty() { String::new() } else { format!("storageClassName: {class}, ") };
    format!(
        "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}}, spec: {{{class}\
         accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}}}\n"
    )
}

/// Returns the manifest of a pod that mounts a PVC at `/data`.
fn consumer_pod_yaml(name: &str, claim: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{terminationGracePeriodSeconds: 1, \
         containers: [{{name: main, image: busybox, command: [sleep, infinity], \
         volumeMounts: [{{name: data, mountPath: /data}}]}}], \
         volumes: [{{name: data, persistentVolumeClaim: {{claimName: {claim}}}}}]}}}}\n"
    )
}

fn wait_for_bound_volume(stead: &Stead, claim: &str) -> String {
    stead.wait("jsonpath={.status.phase}=Bound", &format!("pvc/{claim}"));
    stead.field(&format!("pvc {claim}"), ".spec.volumeName")
}

fn volume_path(stead: &Stead, volume: &str) -> String {
    stead.field(&format!("pv {volume}"), ".spec.local.path")
}

#[test]
#[ignore = "needs root"]
fn pvc_waits_for_missing_storage_class_with_event() {
    let stead = Stead::start("volumes-class", &["busybox"]);
    stead.apply(&pvc_yaml("early", "later"));
    assert_eq!(
        stead.event("pvc/early", "ProvisioningFailed"),
        "storageclass.storage.k8s.io \"later\" not found"
    );
    assert_eq!(stead.field("pvc early", ".status.phase"), "Pending");
    stead.apply(&storage_class_yaml("later", "Immediate", "Delete"));
    wait_for_bound_volume(&stead, "early");
    // A PVC without a class gets the default StorageClass.
    stead.apply(&pvc_yaml("plain", ""));
    stead.apply(&consumer_pod_yaml("plain", "plain"));
    stead.wait("condition=Ready", "pod/plain");
    wait_for_bound_volume(&stead, "plain");
}

#[test]
#[ignore = "needs root"]
fn pvc_waits_for_first_consumer() {
    let stead = Stead::start("volumes-consumer", &["busybox"]);
    stead.apply(&storage_class_yaml("fast-ssd", "WaitForFirstConsumer", "Delete"));
    stead.apply(&pvc_yaml("data", "fast-ssd"));
    assert_eq!(
        stead.event("pvc/data", "WaitForFirstConsumer"),
        "waiting for first consumer to be created before binding"
    );
    assert_eq!(stead.field("pvc data", ".status.phase"), "Pending");
    stead.apply(&consumer_pod_yaml("first", "data"));
    stead.wait("condition=Ready", "pod/first");
    wait_for_bound_volume(&stead, "data");

    // A deleted PVC and its data remain while a pod uses it.
    stead.shell("first", "echo kept > /data/x");
    stead.run("delete pvc data --wait=false");
    stead.wait("jsonpath={.metadata.deletionTimestamp}", "pvc/data");
    assert_eq!(stead.shell("first", "cat /data/x"), "kept\n");
    stead.run("delete pod first");
    stead.wait("delete", "pvc/data");
}

/// Many Helm charts request sizes that suit their authors' disks.
#[test]
#[ignore = "needs root"]
fn pvc_larger_than_disk_binds_with_warning() {
    let stead = Stead::start("volumes-large", &["busybox"]);
    stead
        .apply(&(pvc_yaml("data", "").replace("1Mi", "500Ti") + "---\n" + &consumer_pod_yaml("one", "data")));
    stead.wait("condition=Ready", "pod/one");
    wait_for_bound_volume(&stead, "data");
    let message = stead.event("pvc/data", "VolumeLargerThanDisk");
    assert!(message.starts_with("the PVC requests 500Ti, but the disk has only "), "{message}");
}

#[test]
#[ignore = "needs root"]
fn data_is_removed_only_with_reclaim_policy_delete() {
    let stead = Stead::start("volumes-reclaim", &["busybox"]);
    for policy in ["Retain", "Delete"] {
        let name = policy.to_lowercase();
        stead.apply(&storage_class_yaml(&name, "Immediate", policy));
        stead.apply(&pvc_yaml(&name, &name));
        stead.apply(&consumer_pod_yaml(&name, &name));
        stead.wait("condition=Ready", &format!("pod/{name}"));
        stead.shell(&name, "echo row > /data/x");
    }
    let retained = wait_for_bound_volume(&stead, "retain");
    let deleted = wait_for_bound_volume(&stead, "delete");
    let retained_path = volume_path(&stead, &retained);
    let deleted_path = volume_path(&stead, &deleted);
    // Deleting a pod keeps the data for its replacement.
    stead.run("delete pod retain delete");
    for name in ["retain", "delete"] {
        stead.apply(&consumer_pod_yaml(name, name));
        stead.wait("condition=Ready", &format!("pod/{name}"));
        assert_eq!(stead.shell(name, "cat /data/x"), "row\n");
    }
    stead.run("delete pod retain delete");
    stead.run("delete pvc retain delete");
    stead.wait("delete", &format!("pv/{deleted}"));
    assert!(!Path::new(&deleted_path).exists(), "{deleted_path} is gone");
    stead.wait("jsonpath={.status.phase}=Released", &format!("pv/{retained}"));
    assert_eq!(std::fs::read_to_string(Path::new(&retained_path).join("x")).unwrap(), "row\n");
}

#[test]
#[ignore = "needs root"]
fn pvc_is_not_reused_while_previous_pod_is_running() {
    let fixture = TestNamespace::new("volumes-former");
    fixture.create::<PersistentVolumeClaim>(json!({"metadata": {"name": "data"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}));
    // The container ignores SIGTERM, and is ready once it has logged its hostname.
    let script = "trap '' TERM; while :; do hostname >> /data/log; sleep 0.01; done";
    fixture.create::<Deployment>(json!({"metadata": {"name": "db"}, "spec": {
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {
            "containers": [{"name": "main", "image": "busybox", "command": ["sh", "-c", script],
                "readinessProbe": {"exec": {"command": ["sh", "-c", "grep -q $(hostname) /data/log"]}},
                "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}}}}));
    let next = |previous: &[String]| {
        let is_next = |(name, pod): (&String, &Pod)| is_ready(pod) && !previous.contains(name);
        let pods =
            fixture.watch_until("another pod is ready", |pods| pods.len() == 1 && pods.iter().all(is_next));
        pods.into_keys().next().expect("one pod")
    };
    let mut names = vec![next(&[])];
    for _ in 0..3 {
        fixture.run(&format!("delete pod {} --force --grace-period=0", names[names.len() - 1]));
        names.push(next(&names));
    }
    let log = fixture.run(&format!("exec {} -- cat /data/log", names[names.len() - 1]));
    let mut writers: Vec<&str> = log.lines().collect();
    writers.dedup();
    assert_eq!(writers, names, "one after the other");
}

#[test]
#[ignore = "needs root"]
fn access_modes_limit_pvc_sharing() {
    let fixture = TestNamespace::new("volumes-modes");
    let claim = |name: &str, mode: &str| {
        fixture.create::<PersistentVolumeClaim>(json!({"metadata": {"name": name}, "spec": {
            "accessModes": [mode], "resources": {"requests": {"storage": "1Mi"}}}}));
    };
    let create_pod = |name: &str, claim: &str| {
        fixture.create::<Pod>(json!({"metadata": {"name": name}, "spec": {
            "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "main", "image": "busybox", "command": ["sleep", "infinity"],
                "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]}}));
    };
    claim("shared", "ReadOnlyMany");
    claim("single", "ReadWriteOncePod");
    for (name, claim) in [("reader-0", "shared"), ("reader-1", "shared"), ("first", "single")] {
        create_pod(name, claim);
        fixture.watch_object_until::<Pod>(name, "ready", is_ready);
    }
    create_pod("second", "single");
    fixture.watch_object_until::<Pod>("second", "the wait is explained", |pod| {
        let message = condition(pod, "PodScheduled").and_then(|condition| condition.message.as_deref());
        message.is_some_and(|message| message.contains("ReadWriteOncePod"))
    });
    fixture.delete::<Pod>("first");
    fixture.watch_object_until::<Pod>("second", "ready", is_ready);
}

/// Reads a file from the directory of a snapshot, which is packed unless the host has reflinks.
fn read_in_snapshot(stead: &Stead, dir: &std::path::Path, file: &str) -> String {
    let scratch = tempfile::tempdir().expect("a directory");
    let mut data = dir.join("data");
    if !data.exists() {
        data = scratch.path().join("data");
        stead.run(&format!("volume extract '{}' '{}'", dir.display(), data.display()));
    }
    std::fs::read_to_string(data.join(file)).expect("a file in the snapshot")
}

//! Backups that lack data report it when they are created, listed and restored.

use std::fs;

use serde_json::json;

use super::{OffsiteStorage, pvc_and_pod_yaml};
use crate::harness::{Hosts, Stead};

const MANUAL: &str = "
{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk}, spec: {storageClassName: manual,
  capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce], hostPath: {path: /mnt/disk}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: manual}, spec: {storageClassName: manual,
  accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
";
const SKIPPED: &str = "skipped: PVC default/manual (no pod has written to its hostPath /mnt/disk";

/// Starts a pod with a PVC of the same name, and returns the name of its volume.
fn start_pod(server: &Stead, name: &str, node: &str) -> String {
    let manifest =
        pvc_and_pod_yaml(name, "standard", "Filesystem", "volumeMounts: [{name: it, mountPath: /data}]");
    server.apply(
        &manifest.replace(
            "containers:",
            &format!("nodeSelector: {{kubernetes.io/hostname: {node}}}, containers:"),
        ),
    );
    server.wait("condition=Ready", &format!("pod/{name}"));
    server.field(&format!("pvc/{name}"), ".spec.volumeName")
}

/// Adds an excluded PVC, and a `local` PV on the worker.
fn add_excluded_and_local_volumes(server: &Stead, offsite: &OffsiteStorage) {
    start_pod(server, "cache", "a");
    server.run("annotate pvc cache stead.dev/exclude-from-backup=true");
    let dir = offsite.path("ssd");
    fs::create_dir(&dir).and_then(|()| fs::write(dir.join("row"), "local")).expect("a file");
    let local = format!(
        "local: {{path: {dir:?}}}, nodeAffinity: {{required: {{nodeSelectorTerms: [{{matchExpressions: \
         [{{key: kubernetes.io/hostname, operator: In, values: [b]}}]}}]}}}}"
    );
    server.apply(
        &MANUAL
            .replace("manual", "ssd")
            .replace("name: disk", "name: ssd")
            .replace("hostPath: {path: /mnt/disk}", &local),
    );
    server.wait("jsonpath={.status.phase}=Bound", "pvc/ssd");
}

/// Backs up every kind of volume while the worker is running.
fn back_up_everything(server: &Stead, worker: &Stead, offsite: &OffsiteStorage) {
    let error = worker.expect_failure(&offsite.backup_command("create", ""));
    assert!(error.contains("run the backup on a server"), "{error}");
    let secret = server.field("backuprepository/backups", ".spec.secretName");
    assert!(worker.expect_failure(&format!("get secret {secret} -n kube-system")).contains("forbidden"));
    add_excluded_and_local_volumes(server, offsite);
    let output = server.run("backup create");
    assert!(output.contains(" is stored: 7 volumes, "), "{output}");
    assert!(output.contains("skipped: PVC default/cache (excluded by"), "{output}");
    assert_eq!(
        offsite.run_restic(&offsite.path("backups"), &["dump", "latest", "/volumes/ssd/data/row"]),
        "local"
    );
}

#[test]
#[ignore = "needs root"]
fn every_volume_that_a_backup_lacks_is_named() {
    let (offsite, hosts) = (OffsiteStorage::new(), Hosts::new(2));
    let server = hosts.up(0, &["busybox"], &[]);
    let mut node = hosts.join(1, &server.run("node token"), &["busybox"], &[]);
    start_pod(&server, "near", "a");
    server.shell("near", "echo precious > /data/row");
    server.apply(MANUAL);
    server.wait("jsonpath={.status.phase}=Bound", "pvc/manual");
    let output = server.run(&offsite.backup_command("create", "--init"));
    assert!(output.contains(SKIPPED) && !output.contains("partial"), "{output}");

    start_pod(&server, "far", "b");
    server.apply(
        "{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: old}, \
         spec: {source: {persistentVolumeClaimName: far}}}",
    );
    server.wait("jsonpath={.status.readyToUse}=true", "volumesnapshot/old");
    let [lost, kept, _] = [("lost", "a"), ("kept", "b"), ("going", "a")]
        .map(|(pod, node_name)| start_pod(&server, pod, node_name));
    server.run(&format!(r#"patch pv {kept} -p '{{"spec":{{"persistentVolumeReclaimPolicy":"Retain"}}}}'"#));
    server.run("delete pod/lost pod/kept pvc/kept");
    server.run("delete pvc going --wait=false");
    back_up_everything(&server, &node, &offsite);
    node.stop();
    fs::remove_dir_all(server.dir().join("volumes").join(&lost)).expect("removed");
    let assert_names_all = |output: &str| {
        for line in [
            "missing: PVC default/far (its data is on node b",
            "missing: PVC default/lost (the directory of volume",
            &format!("missing: pv {kept} (its data is on node b"),
            "missing: volumesnapshot default/old (its data is on node b",
            SKIPPED,
        ] {
            assert!(output.contains(line), "{line}: {output}");
        }
        assert!(output.contains("partial") && !output.contains("default/near"), "{output}");
    };
    assert_names_all(&server.expect_failure(&offsite.backup_command("create", "")));
    assert_names_all(&server.run(&offsite.backup_command("create", "--allow-partial")));
    let listed = offsite.list(&server);
    assert_eq!((&listed[0]["missing"], &listed[0]["skipped"]), (&json!([]), &json!(["default/manual"])));
    assert_eq!(listed[2]["missing"][0], "default/far");
    let partial = listed[2]["id"].as_str().expect("an ID");
    offsite.check_with_restic(&offsite.path("backups"));
    let table = server.run(&offsite.backup_command("ls", ""));
    assert!(
        table.contains("partial, missing: default/far, ") && table.contains("skipped: default/manual"),
        "{table}"
    );

    // The copy has only this machine, and a network of its own.
    let other = Hosts::new(1);
    let mut restored = other.up(0, &[], &[]);
    restored.stop_with("down --purge --yes");
    assert!(
        restored
            .expect_failure(&offsite.backup_command("restore", &format!("{partial} --node-name b")))
            .contains("b is another node")
    );
    assert_names_all(&restored.run(&offsite.backup_command("restore", &format!("{partial} --node-name a"))));
    restored.up();
    assert_eq!(restored.field("pod/far", ".status.containerStatuses[0].ready"), "false");
    assert_eq!(restored.field("pvc/lost", ".spec.volumeName"), lost);
    restored.wait("condition=Ready", "pod/near");
    assert_eq!(restored.shell("near", "cat /data/row"), "precious\n");
}

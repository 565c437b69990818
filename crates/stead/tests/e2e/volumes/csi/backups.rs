//! Backups and restores of CSI volumes on a worker.

use serde_json::{Value, json};

use super::{NAME, Storage, wait_for_bound_volume, wait_for_event, wait_until_detached};
use crate::backups::OffsiteStorage;
use crate::harness::{Hosts, IDLE_SCRIPT, Stead, until};

const RESTORE: &str = "backup restore --only sts/db --yes";

/// Returns a set with a file system at `/data` and a device at `/dev/raw`.
fn stateful_set() -> Value {
    let template = |name: &str, mode: &str| {
        json!({"metadata": {"name": name}, "spec": {"storageClassName": "csi", "volumeMode": mode,
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}})
    };
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"},
        "spec": {"replicas": 2, "podManagementPolicy": "Parallel", "selector": {"matchLabels": {"app": "db"}},
            "volumeClaimTemplates": [template("data", "Filesystem"), template("raw", "Block")],
            "template": {"metadata": {"labels": {"app": "db"}},
                "spec": {"terminationGracePeriodSeconds": 1,
                    "containers": [{"name": "main", "image": "busybox", "command": ["sh", "-c", IDLE_SCRIPT],
                        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
                        "volumeDevices": [{"name": "raw", "devicePath": "/dev/raw"}]}]}}}})
}

fn set_unschedulable(stead: &Stead, node: &str, value: bool) {
    stead.run(&format!("patch node {node} -p '{}'", json!({"spec": {"unschedulable": value}})));
}

fn in_both_pods(stead: &Stead, script: &str) -> [String; 2] {
    ["db-0", "db-1"].map(|pod| {
        stead.wait_for_pod_ready(pod);
        stead.shell(pod, script)
    })
}

#[track_caller]
fn assert_rows(stead: &Stead, row: &str) {
    let expected = ["db-0", "db-1"].map(|pod| format!("{row} {pod}\n").repeat(2));
    assert_eq!(in_both_pods(stead, "cat /data/row; head -n 1 /dev/raw"), expected);
}

/// The pod interrupts the backup that reads its volumes. The next attempt mounts them without it.
fn back_up_while_a_pod_terminates(server: &Stead, offsite: &OffsiteStorage) {
    let hook = json!(["sh", "-c", "touch /held; until test -e /released; do sleep 0.1; done"]);
    server.run(&format!(
        "annotate pod db-0 stead.dev/before-snapshot='{hook}' stead.dev/snapshot-timeout-seconds=600"
    ));
    std::thread::scope(|scope| {
        scope.spawn(|| server.run(&offsite.backup_command("create", "--init")));
        until("the backup has begun", || server.try_run("exec db-0 -- ls /held").status.success());
        server.run("scale sts/db --replicas=1");
        server.wait("delete", "pod/db-1");
        server.shell("db-0", "touch /released");
    });
    until("unused volumes are detached", || server.run("get volumeattachments -o name").lines().count() == 2);
}

#[test]
#[ignore = "needs root"]
fn volumes_on_a_worker_are_backed_up_and_restored() {
    let (storage, offsite, hosts) = (Storage::new(), OffsiteStorage::new(), Hosts::new(3));
    let server = hosts.up(0, &["busybox"], &[]);
    let worker = hosts.join(1, &server.run("node token"), &["busybox"], &[]);
    set_unschedulable(&server, "a", true);
    storage.install(&server, "Bidirectional");
    server.apply(&stateful_set().to_string());
    in_both_pods(&server, "echo old $HOSTNAME | tee /data/row > /dev/raw");
    assert!(server.run(&format!("get nodes -l {NAME}/zone=one -o name")).contains("node/b\n"));
    let call = storage.calls("volume", &wait_for_bound_volume(&server, "data-db-0")).pop().expect("a call");
    assert_eq!([&call["node"], &call["secrets"]["key"], &call["flags"][0]], ["b", "publish", "test-option"]);

    back_up_while_a_pod_terminates(&server, &offsite);
    server.run("scale sts/db --replicas=2");
    in_both_pods(&server, "echo new $HOSTNAME | tee /data/row > /dev/raw");

    let output = server.run(&format!("{RESTORE} --keep-objects"));
    assert_rows(&server, "old");
    server.run(&format!("{} --yes", output.split_once("to undo: stead ").expect("a command").1.trim()));
    assert_rows(&server, "new");

    // The volumes follow their pod to another node.
    set_unschedulable(&server, "a", false);
    set_unschedulable(&server, "b", true);
    server.replace_pod("db-1");
    assert_rows(&server, "new");
    assert_eq!(server.field("pod/db-1", ".spec.nodeName"), "a");

    // Deleted PVCs get new volumes of the driver.
    server.run("scale sts/db --replicas=0");
    server.run("delete pvc --all");
    wait_until_detached(&server);
    server.run(RESTORE);
    server.run("scale sts/db --replicas=2");
    assert_rows(&server, "old");
    let volume = wait_for_bound_volume(&server, "raw-db-0");
    drop((worker, server));
    assert!(storage.history(&volume).ends_with("Unpublish Unstage"), "a purge calls the driver");
    assert!(storage.calls("method", "DetachWhileStaged").is_empty());

    // A disaster recovery does not use the original's storage.
    let (recovered, _) =
        Stead::start_prepared_on(&hosts.share(2), &offsite.backup_command("restore", "--node-name c"));
    set_unschedulable(&recovered, "c", false);
    recovered.run("scale sts/db --replicas=2");
    assert_rows(&recovered, "old");
    assert_eq!(recovered.field("pv", ".items[*].spec.csi"), "");
}

#[test]
#[ignore = "needs root"]
fn backup_reads_the_drivers_snapshots_and_deletes_them() {
    let (storage, offsite) = (Storage::new(), OffsiteStorage::new());
    let mut stead = Stead::start("csi-snapshots", &["busybox"]);
    storage.install(&stead, "Bidirectional");
    stead.apply(&stateful_set().to_string());
    stead.apply(&format!(
        "{{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshotClass, metadata: {{name: csi}}, \
         driver: {NAME}, deletionPolicy: Delete}}"
    ));
    let write =
        |stead: &Stead, row| in_both_pods(stead, &format!("echo {row} $HOSTNAME | tee /data/row > /dev/raw"));
    let copies = |stead: &Stead| -> Vec<String> {
        let names = stead.run("get pvc,vs -o name");
        names.lines().filter(|name| name.contains("/stead-backup-")).map(str::to_owned).collect()
    };
    write(&stead, "first");
    storage
        .with_fault("fail-CreateSnapshot", || drop(stead.run(&offsite.backup_command("create", "--init"))));
    wait_for_event(&stead, "pvc/data-db-0", "BackupSnapshotFailed", "injected failure");
    until("the failed snapshots are deleted", || copies(&stead).is_empty());

    write(&stead, "old");
    storage.with_fault("skip-CreateVolume", || {
        stead.apply(
            "{apiVersion: stead.dev/v1, kind: Backup, metadata: {name: b, namespace: kube-system}, \
             spec: {allNamespaces: true}}",
        );
        until("all snapshots have a PVC", || copies(&stead).len() == 8);
        let abandoned = copies(&stead);
        stead.kill();
        stead.up();
        until("the next attempt replaces the copies", || {
            let copies = copies(&stead);
            copies.len() == 8 && !copies.iter().any(|copy| abandoned.contains(copy))
        });
        write(&stead, "new");
    });
    stead.wait("jsonpath={.status.phase}=Completed", "backup/b -n kube-system");
    until("the copies are deleted", || copies(&stead).is_empty());
    stead.run(&format!("{RESTORE} --keep-objects"));
    assert_rows(&stead, "old");
}

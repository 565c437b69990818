//! The data of `hostPath` PVs is backed up, returns in restores, and is never replaced by an empty directory.

use std::fs;
use std::path::Path;

use serde_json::json;

use super::OffsiteStorage;
use super::coverage::protect;
use super::disaster::wait_for_why;
use crate::harness::{Hosts, Stead, until};

/// Starts a StatefulSet whose PVC is on a `hostPath` PV without a node affinity, as in the tutorials.
fn start_set(stead: &Stead, name: &str, path: &Path) {
    stead.apply(&manifest(name, path));
    stead.wait_for_pod_ready(&format!("{name}-0"));
    wait_for_data_node(stead, name, "b");
}

fn manifest(name: &str, path: &Path) -> String {
    let modes = ["ReadWriteOnce"];
    let size = json!({"storage": "1Mi"});
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {"storageClassName": name, "capacity": size, "accessModes": modes, "hostPath": {"path": path}}});
    let container = json!({"name": "main", "image": "busybox", "command": ["sleep", "infinity"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let claim = json!({"metadata": {"name": "data"},
        "spec": {"storageClassName": name, "accessModes": modes, "resources": {"requests": size}}});
    let labels = json!({"app": name});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": labels}, "volumeClaimTemplates": [claim], "template": {
            "metadata": {"labels": labels}, "spec": {"terminationGracePeriodSeconds": 0, "containers": [container]}}}});
    format!("{volume}\n---\n{set}")
}

fn wait_for_data_node(stead: &Stead, volume: &str, node: &str) {
    let recorded = || stead.field(&format!("pv/{volume}"), r".metadata.annotations.stead\.dev/data-node");
    until("the PV names the node of its data", || recorded() == node);
}

/// Backs up `sts/db` on a worker, beside a set whose path is a link to the worker's data directory.
fn back_up_and_restore(offsite: &OffsiteStorage, dir: &Path) {
    let hosts = Hosts::new(2);
    let server = hosts.up(0, &["busybox"], &[]);
    let worker = hosts.join(1, &server.run("node token"), &["busybox"], &[]);
    server.run("cordon a");
    start_set(&server, "db", dir);
    server.shell("db-0", "echo precious > /data/row");
    fs::create_dir(worker.dir().join("inside")).expect("a directory");
    std::os::unix::fs::symlink(worker.dir().join("inside"), offsite.path("link")).expect("a link");
    start_set(&server, "linked", &offsite.path("link"));
    until("the node has resolved the link", || {
        server.run("get node b -o json").contains("refused-host-paths")
    });
    server.run("uncordon a");

    server.run(&offsite.backup_command("create", "--init"));
    let output = protect(&server, "");
    for text in [
        "sts/db in namespace default gets backups",
        "sts/linked in namespace default gets no copies",
        "link overlaps a directory of stead",
    ] {
        assert!(output.contains(text), "{text}: {output}");
    }
    super::coverage::wait_for_maintenance(&server);
    assert_eq!(offsite.list(&server)[0]["skipped"], json!(["default/data-linked-0"]));

    // The other node is idle, and would otherwise get the pod.
    fs::remove_dir_all(dir).expect("removed");
    server.run("delete pod db-0");
    restore_as_advised(&server, "b", dir);
}

/// Waits until `sts/db` lacks its directory on `node`, and runs the restore that `stead why` prints.
fn restore_as_advised(server: &Stead, node: &str, dir: &Path) {
    let why = wait_for_why(server, "sts/db", &format!("is missing on node {node}"));
    assert!(!dir.exists(), "{why}");
    let advice =
        why.split('`').find_map(|part| part.strip_prefix("stead backup restore")).expect("a command");
    server.run(&format!("backup restore {advice} --yes"));
    server.wait_for_pod_ready("db-0");
    assert_eq!(fs::read_to_string(dir.join("row")).expect("the row"), "precious\n");
}

#[test]
#[ignore = "needs root"]
fn host_path_data_returns_or_its_pod_waits() {
    let offsite = OffsiteStorage::new();
    let dir = offsite.path("tutorial/data");
    back_up_and_restore(&offsite, &dir);

    let hosts = Hosts::new(1);
    let mut stead = hosts.connect(0, "");
    let restore = offsite.backup_command("restore", "--node-name a --replacement --yes");
    fs::write(dir.join("row"), "newer\n").expect("a file");
    let elsewhere = offsite.path("elsewhere");
    let refusal = stead.expect_failure(&format!("{restore} --data-dir {}", elsewhere.display()));
    assert!(refusal.contains("pv/db (") && refusal.contains("--host-volumes=keep"), "{refusal}");
    assert!(!elsewhere.exists());
    let kept = stead.run(&format!("{restore} --data-dir {} --host-volumes=keep", elsewhere.display()));
    assert!(kept.contains("with 0 volumes") && kept.contains("data is kept"), "{kept}");

    fs::remove_dir_all(&dir).and_then(|()| fs::remove_file(offsite.path("link"))).expect("removed");
    stead.prepare_and_start(&restore);
    stead.wait_for_pod_ready("db-0");
    stead.apply(&manifest("db", &dir));
    stead.run("delete pod db-0");
    stead.wait_for_pod_ready("db-0");
    assert_eq!(stead.shell("db-0", "cat /data/row"), "precious\n");
    let why = wait_for_why(&stead, "sts/linked", "is missing on node a");
    let advice = why.split('`').find_map(|part| part.strip_prefix("stead annotate")).expect("a command");
    stead.run(&format!("annotate {advice}"));
    stead.wait_for_pod_ready("linked-0");
    wait_for_data_node(&stead, "linked", "a");
}

#[test]
#[ignore = "needs root"]
fn host_path_data_of_a_removed_node_is_restored_where_its_pod_waits() {
    let (offsite, hosts) = (OffsiteStorage::new(), Hosts::new(3));
    let dir = offsite.path("tutorial/data");
    let server = hosts.up(0, &["busybox"], &[]);
    let token = server.run("node token --worker");
    let mut lost = hosts.join(1, &token, &["busybox"], &[]);
    server.run("cordon a");
    start_set(&server, "db", &dir);
    server.shell("db-0", "echo precious > /data/row");
    server.run(&offsite.backup_command("create", "--init"));
    let _spare = hosts.join(2, &token, &["busybox"], &[]);

    lost.kill();
    fs::remove_dir_all(&dir).expect("removed");
    server.run("delete node b");
    wait_for_why(&server, "sts/db", "node/b is not registered");
    server.run("delete pod db-0 --force --grace-period=0");
    restore_as_advised(&server, "c", &dir);
    wait_for_data_node(&server, "db", "c");
}

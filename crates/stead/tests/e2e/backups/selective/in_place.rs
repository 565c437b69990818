//! Restores that replace data, and their failures.

use std::fs;

use serde_json::json;

use super::{assert_fails, in_pod, restore_with_kills, stateful_set, undo_command};
use crate::backups::{OffsiteStorage, largest_file};
use crate::harness::{Hosts, Stead, until};

const RESTORE: &str = "backup restore --only sts/db --yes";

#[test]
#[ignore = "needs root"]
fn a_set_is_restored_in_place_and_the_restore_is_undone() {
    let (offsite, mut stead) = (OffsiteStorage::new(), Stead::start("restore-place", &["busybox"]));
    stead.run("create secret generic db --from-literal=PASSWORD=old");
    stead.apply(&stateful_set("default", 2, "standard").to_string());
    for pod in ["db-0", "db-1"] {
        in_pod(&stead, pod, "echo old > /data/row");
    }
    stead.run(&offsite.backup_command("create", "--init"));
    stead.run(r#"patch secret db -p '{"stringData":{"PASSWORD":"new"}}'"#);
    stead.run("scale sts/db --replicas=3");
    stead.run("annotate sts/db stead.dev/members=3+");
    for pod in ["db-0", "db-1", "db-2"] {
        in_pod(&stead, pod, "echo new > /data/row");
    }
    assert_fails(&stead, "backup restore --only sts/db", "confirm with --yes");
    assert_fails(&stead, "backup restore --only pvc/data-db-0", "will not be consistent with pvc/data-db-1");
    assert_fails(&stead, "backup restore --only sts/typo --yes", "no complete backup contains sts/typo");
    assert_fails(&stead, &format!("{RESTORE} --at 2001-01-01"), "no complete backup made by 2001");
    assert_eq!(stead.run("get restores -o name"), "");

    let id = offsite.list(&stead)[0]["id"].as_str().expect("an ID").to_owned();
    let undo = undo_command(&stead.run(&format!("{RESTORE} {id}")));
    let state = |pod| in_pod(&stead, pod, "echo $(cat /data/row) $PASSWORD");
    assert_eq!(["db-0", "db-1"].map(state), ["old old"; 2]);
    assert_eq!(stead.field("sts/db", ".spec.replicas"), "2");
    assert_eq!(fs::read_dir(stead.dir().join("volumes/.trash")).expect("the trash").count(), 3);
    let output = stead.run(&undo);
    assert_eq!(["db-0", "db-1", "db-2"].map(state), ["new new"; 3]);
    assert_fails(&stead, "scale sts/db --replicas=1", "a replica count of at least 3");
    stead.run("annotate sts/db stead.dev/members-");
    let undone =
        output.strip_prefix("undoing restore/").and_then(|rest| rest.split(':').next()).expect("a name");
    assert_fails(&stead, &format!("backup restore --undo {undone} --yes"), "has already been undone");

    cancelling_keeps_the_current_data(&stead);
    resumes_after_a_kill_in_each_phase(&mut stead);
    offsite.check_with_restic(&offsite.path("backups"));
}

fn cancelling_keeps_the_current_data(stead: &Stead) {
    let volumes = stead.run("volume ls -o name");
    // PID 1 ignores SIGTERM, so the restore has to wait for this pod.
    stead.apply(
        "{apiVersion: v1, kind: Pod, metadata: {name: slow}, spec: {terminationGracePeriodSeconds: 600, \
         containers: [{name: main, image: busybox, command: [sleep, '600']}], \
         volumes: [{name: data, persistentVolumeClaim: {claimName: data-db-0}}]}}",
    );
    stead.wait_for_pod_ready("slow");
    stead.run("delete pod slow --wait=false");
    stead.apply("{apiVersion: stead.dev/v1, kind: Restore, metadata: {name: stuck}, spec: {only: [sts/db]}}");
    until("the restore waits", || {
        stead.run("why restore/stuck").contains("waiting for pod/slow to terminate")
    });
    assert_fails(stead, RESTORE, "restore default/stuck is using the same PVCs");
    stead.run("delete restore stuck");
    stead.run("delete pod slow --grace-period=1");
    assert_eq!(in_pod(stead, "db-0", "echo $(cat /data/row) $PASSWORD"), "new new");
    assert_eq!(stead.run("volume ls -o name"), volumes);
}

fn resumes_after_a_kill_in_each_phase(stead: &mut Stead) {
    let phases = ["Provisioning", "Staging", "Stopping", "Replacing", "Starting", "Completed"];
    restore_with_kills(stead, &phases);
    assert_eq!(["db-0", "db-1"].map(|pod| in_pod(stead, pod, "cat /data/row")), ["old"; 2]);
    stead.run("backup restore --undo killed --yes");
    assert_eq!(["db-0", "db-1"].map(|pod| in_pod(stead, pod, "cat /data/row")), ["new"; 2]);
}

#[test]
#[ignore = "needs root"]
fn restore_downloads_only_the_chunks_that_the_volume_lacks() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("restore-reuse", &["busybox"]);
    stead.apply(&stateful_set("default", 1, "standard").to_string());
    in_pod(&stead, "db-0", "head -c 8000000 /dev/urandom >/data/table; echo old >/data/row");
    let content = || in_pod(&stead, "db-0", "cat /data/table /data/row | md5sum");
    let expected = content();
    stead.run(&offsite.backup_command("create", "--init -n default"));
    // A restore that reads the table from the repository now fails.
    let pack = largest_file(&offsite.path("backups/data"));
    let mut bytes = fs::read(&pack).expect("a pack");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&pack, bytes).expect("a pack");

    in_pod(&stead, "db-0", "echo new >/data/row");
    stead.run(RESTORE);
    assert_eq!(content(), expected);
    in_pod(&stead, "db-0", "rm /data/table");
    assert_fails(&stead, RESTORE, "is damaged");
}

#[test]
#[ignore = "needs root"]
fn volume_with_a_snapshot_is_patched_from_a_backup_and_the_undo_needs_neither() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("restore-patch", &["busybox"]);
    stead.apply(&stateful_set("default", 1, "standard").to_string());
    // Larger files would need write tracking, which the host's disk may lack.
    let write =
        "for name in table small $(seq 30); do head -c 200000 /dev/urandom >$name; done; ln small link";
    in_pod(&stead, "db-0", &format!("cd /data; {write}; mkdir dir; ln -s ../row dir/row; echo old >row"));
    let content = || in_pod(&stead, "db-0", "cd /data; md5sum table small link dir/*; stat -c %h small");
    let inode = || in_pod(&stead, "db-0", "stat -c %i /data/table");
    let saved = content();
    stead.run(&offsite.backup_command("create", "--init -n default"));
    in_pod(&stead, "db-0", "cd /data; echo new >row; rm link; echo more >>small; touch dir/new");
    stead.run("volume snapshot sts/db --name later");
    in_pod(&stead, "db-0", "echo last | dd of=/data/table bs=1k seek=50 conv=notrunc");
    let replaced = content();
    let before = inode();

    let output = stead.run(RESTORE);
    assert_eq!(content(), saved);
    let is_packed =
        |entry: std::io::Result<fs::DirEntry>| entry.is_ok_and(|dir| dir.path().join("map").exists());
    // With reflinks, the files are new ones that share their blocks.
    if fs::read_dir(stead.dir().join("volumes")).expect("volumes").any(is_packed) {
        assert_eq!(inode(), before);
    }
    stead.run("delete groupsnapshot later");
    fs::rename(offsite.path("backups"), offsite.path("gone")).expect("a repository");
    stead.run(&undo_command(&output));
    assert_eq!(content(), replaced);
}

#[test]
#[ignore = "needs root"]
fn no_pod_starts_on_a_volume_whose_restore_failed() {
    let (offsite, stead) = (OffsiteStorage::new(), Stead::start("restore-failed", &["busybox"]));
    stead.apply(&stateful_set("default", 1, "standard").to_string());
    stead.run(&offsite.backup_command("create", "--init --allow-partial"));
    let packs = || {
        let dirs = fs::read_dir(offsite.path("backups/data")).expect("packs").flatten();
        dirs.flat_map(|dir| fs::read_dir(dir.path()).expect("packs").flatten())
            .map(|pack| pack.path())
            .collect::<Vec<_>>()
    };
    let image_packs = packs();
    in_pod(&stead, "db-0", "echo old > /data/row; head -c 3000000 /dev/urandom > /data/table");
    stead.run(&offsite.backup_command("create", ""));
    let new_packs = packs().into_iter().filter(|pack| !image_packs.contains(pack));
    let pack = new_packs.max_by_key(|pack| pack.metadata().expect("a pack").len()).expect("a pack");
    let intact = fs::read(&pack).expect("a pack");
    let mut damaged = intact.clone();
    damaged[intact.len() / 2] ^= 1;
    fs::write(&pack, damaged).expect("a pack");

    in_pod(&stead, "db-0", "rm /data/table");
    let pod = stead.field("pod/db-0", ".metadata.uid");
    assert_fails(&stead, RESTORE, "cannot restore pvc/data-db-0");
    assert_eq!(stead.field("pod/db-0", ".metadata.uid"), pod, "the set is not stopped");

    stead.run("scale sts/db --replicas=0");
    stead.run("delete pvc data-db-0");
    assert_fails(&stead, RESTORE, "is damaged");
    stead.run("scale sts/db --replicas=1");
    assert!(stead.event("pod/db-0", "FailedScheduling").contains("is being restored"));
    let why = stead.run("why sts/db");
    assert!(why.contains("until it is completely restored") && why.contains("is damaged"), "{why}");
    let mut pinned = stateful_set("default", 1, "")["spec"]["template"]["spec"].take();
    pinned["nodeName"] = stead.field("nodes", ".items[0].metadata.name").into();
    pinned["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data-db-0"}}]);
    stead.apply(
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "pinned"}, "spec": pinned})
            .to_string(),
    );
    assert!(stead.event("pod/pinned", "FailedMount").contains("is being restored"));
    let why = stead.run("why pod/pinned");
    assert!(why.contains("until it is completely restored"), "{why}");

    fs::write(&pack, intact).expect("a pack");
    assert_fails(&stead, RESTORE, "pod/pinned uses pvc/data-db-0 and has no controller");
    stead.run("delete pod pinned");
    stead.run(RESTORE);
    assert_eq!(in_pod(&stead, "db-0", "cat /data/starts"), "[]\n[old]");
    offsite.check_with_restic(&offsite.path("backups"));
}

#[test]
#[ignore = "needs root"]
fn image_block_and_local_volumes_are_restored_in_place_and_with_their_namespace() {
    let (offsite, stead) = (OffsiteStorage::new(), Stead::start("restore-kinds", &["busybox"]));
    fs::create_dir(offsite.path("disk")).expect("a directory");
    let node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [stead.field("nodes", ".items[0].metadata.name")]});
    stead.apply(
        &json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"}, "spec": {
        "storageClassName": "manual", "capacity": {"storage": "16Mi"}, "accessModes": ["ReadWriteOnce"],
        "local": {"path": offsite.path("disk")},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}}}})
        .to_string(),
    );
    stead.apply(
        "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: image}, provisioner: stead.dev/local, \
         parameters: {backing: image}}",
    );
    for class in ["image", "manual"] {
        stead.run(&format!("create namespace {class}"));
        let mut set = stateful_set(class, 1, class);
        let mut device = stateful_set(class, 1, "image")["spec"]["volumeClaimTemplates"][0].take();
        (device["metadata"]["name"], device["spec"]["volumeMode"]) = ("raw".into(), "Block".into());
        set["spec"]["volumeClaimTemplates"].as_array_mut().expect("a list").push(device);
        set["spec"]["template"]["spec"]["containers"][0]["volumeDevices"] =
            json!([{"name": "raw", "devicePath": "/dev/raw"}]);
        stead.apply(&set.to_string());
        in_pod(&stead, &format!("db-0 -n {class}"), "echo old | tee /data/row > /dev/raw; sync /dev/raw");
    }
    stead.run(&offsite.backup_command("create", "--init"));
    for class in ["image", "manual"] {
        let run = |script| in_pod(&stead, &format!("db-0 -n {class}"), script);
        run("rm /data/row; echo new | tee /data/rows > /dev/raw; sync /dev/raw");
        let undo = undo_command(&stead.run(&format!("{RESTORE} -n {class}")));
        assert_eq!(run("cat /data/row*; head -c 3 /dev/raw"), "old\nold", "{class}");
        stead.run(&undo);
        assert_eq!(run("cat /data/row*; head -c 3 /dev/raw"), "new\nnew", "{class}");
    }
    stead.run("delete namespace image manual");
    let refusal = stead.expect_failure("backup restore --only ns/manual --yes");
    assert!(refusal.contains("pv/disk retains the latest data"), "{refusal}");
    for (class, flags) in [("image", ""), ("manual", "--accept RetainedVolume")] {
        stead.run(&format!("backup restore --only ns/{class} --yes {flags}"));
        assert_eq!(in_pod(&stead, &format!("db-0 -n {class}"), "cat /data/starts"), "[]\n[old]", "{class}");
    }
    assert!(offsite.path("disk/rows").exists(), "the retained PV is unchanged");
    offsite.check_with_restic(&offsite.path("backups"));

    stead.run("delete namespace manual");
    stead.run(refusal.split('`').find_map(|part| part.strip_prefix("stead ")).expect("a command"));
    stead.run("create namespace manual");
    stead.apply(&stateful_set("manual", 1, "manual").to_string());
    assert_eq!(in_pod(&stead, "db-0 -n manual", "cat /data/rows"), "new");
}

#[test]
#[ignore = "needs root"]
fn a_rollback_is_undone_after_a_move_to_another_node_or_backing() {
    let hosts = Hosts::new(2);
    let stead = hosts.up(0, &["busybox"], &["--links=vxlan"]);
    stead.apply(
        "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: image}, provisioner: stead.dev/local, \
         parameters: {backing: image}}",
    );
    stead.apply(&stateful_set("default", 1, "standard").to_string());
    in_pod(&stead, "db-0", "echo old > /data/row");
    let mut worker = hosts.join(1, &stead.run("node token"), &["busybox"], &[]);
    stead.wait("condition=Ready", "node/b");
    stead.run("volume snapshot sts/db");
    in_pod(&stead, "db-0", "echo new > /data/row");
    let mut undo = undo_command(&stead.run("volume rollback sts/db --yes"));
    assert_eq!(in_pod(&stead, "db-0", "cat /data/row"), "old");
    for (destination, expected) in [("--to b", "new"), ("--class image", "old"), ("--to a", "new")] {
        stead.run(&format!("volume move data-db-0 {destination}"));
        undo = undo_command(&stead.run(&undo));
        assert_eq!(in_pod(&stead, "db-0", "cat /data/row"), expected, "{destination}");
    }
    assert!(in_pod(&stead, "db-0", "grep -w /data /proc/mounts").contains("loop"));

    stead.run("volume move data-db-0 --to b");
    worker.kill();
    let refusal = stead.expect_failure("restore db --undo --yes");
    assert!(refusal.contains("--accept UnknownLastRestore"), "{refusal}");
}

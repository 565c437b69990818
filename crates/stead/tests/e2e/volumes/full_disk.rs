//! Tests volumes on a full disk: failed operations are reported, and complete once space is free.

use std::fs::File;
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use serde_json::json;

use super::{consumer_pod_yaml, pvc_yaml, wait_for_bound_volume};
use crate::advice::paste;
use crate::harness::{Disk, Stead, poll, until};

#[test]
#[ignore = "needs root"]
fn expansion_and_snapshot_resume_once_space_is_freed() {
    let disk = Disk::new("512m");
    let stead = Stead::start_in(disk.path(), "volumes-full", &["busybox"], &[]);
    let class = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: image}, allowVolumeExpansion: \
                 true, provisioner: stead.dev/local, parameters: {backing: image, fsType: xfs}}\n---\n";
    let claim = pvc_yaml("data", "image").replace("1Mi", "300Mi");
    stead.apply(&(class.to_owned() + &claim + "---\n" + &consumer_pod_yaml("one", "data")));
    stead.wait("condition=Ready", "pod/one");
    stead.shell(
        "one",
        "echo precious > /data/row; dd if=/dev/urandom of=/data/rows bs=1M count=40 2>/dev/null",
    );
    let filler_file = disk.fill(16 << 20);

    stead.run("patch pvc data --type merge -p '{\"spec\": {\"resources\": {\"requests\": {\"storage\": \"332Mi\"}}}}'");
    let message = stead.event("pvc/data", "VolumeResizeFailed");
    assert!(message.contains("needs 32Mi more, but only "), "{message}");
    assert!(message.contains("free space, or request less"), "{message}");
    assert!(stead.run("why pvc/data").contains("free space, or request less"));
    stead.apply(
        "{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: early}, \
         spec: {source: {persistentVolumeClaimName: data}}}",
    );
    stead.wait("jsonpath={.status.error.message}", "vs/early");
    let message = stead.field("vs early", ".status.error.message");
    assert!(message.contains("there is not enough space for a copy of "), "{message}");
    assert_eq!(stead.field("pvc data", ".status.capacity.storage"), "300Mi");
    assert_eq!(stead.shell("one", "cat /data/row"), "precious\n", "the pod has what it was promised");

    std::fs::remove_file(filler_file).expect("it is there");
    stead.wait("jsonpath={.status.capacity.storage}=332Mi", "pvc/data");
    stead.wait("jsonpath={.status.readyToUse}=true", "vs/early");
    assert_eq!(stead.field("pod one", ".status.containerStatuses[0].restartCount"), "0");
}

/// Creates ConfigMaps of `size` bytes until one is rejected. Returns the number created.
fn write_until_rejected(stead: &Stead, size: usize) -> usize {
    let try_create = |number: usize| {
        let text = "x".repeat(size);
        let name = format!("n{size}-{number}");
        let config_map =
            format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}, data: {{a: {text}}}}}");
        stead.run_with_stdin("create -f -", &config_map).status.success()
    };
    (0..1000).find(|number| !try_create(*number)).expect("the disk is full")
}

#[test]
#[ignore = "needs root"]
fn operations_that_free_space_work_on_full_disk() {
    let disk = Disk::new("384m");
    let mut stead = Stead::start_in(disk.path(), "volumes-full-room", &["busybox", "myapp"], &[]);
    stead.apply(&(pvc_yaml("data", "") + "---\n" + &consumer_pod_yaml("one", "data")));
    stead.wait("condition=Ready", "pod/one");
    disk.fill(0);
    for size in [900_000, 9_000, 90] {
        write_until_rejected(&stead, size);
    }
    // With the disk still full, stead restarts and performs the operations that free space.
    stead.stop();
    stead.up();
    stead.run("label pod one going=soon");
    stead.run("delete pod one");
    stead.run("delete pvc data");
    stead.run("delete configmaps --all");
    assert_eq!(write_until_rejected(&stead, 90), 0);
    let removed = stead.run("image prune --all");
    assert!(removed.contains("removed docker.io/library/myapp:latest"), "{removed}");
    // Removing stead itself must also work on a full disk; the test's teardown checks that.
    disk.fill(0);
}

#[test]
#[ignore = "needs root"]
fn images_are_pruned_on_full_ext4() {
    let disk = Disk::ext4("1g");
    let mut stead = Stead::start_in(disk.path(), "volumes-full-ext4", &["busybox"], &[]);
    stead.stop();
    let filler = File::create(disk.path().join("filler")).expect("a file");
    // ext4 keeps the blocks that it could allocate.
    assert_eq!(fallocate(filler, FallocateFlags::empty(), 0, 1 << 30), Err(Errno::NOSPC));
    assert!(std::fs::write(disk.path().join("probe"), "x").is_err(), "the disk must be full");

    let removed = stead.run("image prune --all");
    assert!(removed.contains("removed docker.io/library/busybox:latest"), "{removed}");
}

#[test]
#[ignore = "needs root"]
fn volume_undeleted_on_full_disk_is_adopted_once_space_is_freed() {
    let disk = Disk::new("384m");
    let stead = Stead::start_in(disk.path(), "volumes-full-trash", &["busybox"], &[]);
    stead.apply(&(pvc_yaml("data", "") + "---\n" + &consumer_pod_yaml("one", "data")));
    stead.wait("condition=Ready", "pod/one");
    stead.shell("one", "echo precious > /data/row");
    let volume = wait_for_bound_volume(&stead, "data");
    stead.run("delete pod one");
    stead.run("delete pvc data");
    stead.wait("delete", &format!("pv/{volume}"));

    let filler_file = disk.fill(0);
    // Exhaust the store's own free space too, with large objects and then small ones.
    for size in [900_000, 9_000, 90] {
        write_until_rejected(&stead, size);
    }
    let error = stead.expect_failure(&format!("volume undelete {volume}"));
    assert!(error.contains("no space left on its disk"), "{error}");
    let listing = stead.run("volume ls");
    let line = listing.lines().find(|line| line.starts_with(&volume)).expect("it is there");
    assert!(!line.contains("InTrash"), "{line}");

    std::fs::remove_file(filler_file).expect("it is there");
    stead.run(&format!("volume adopt {volume}"));
    assert_eq!(wait_for_bound_volume(&stead, "data"), volume);
    stead.apply(&consumer_pod_yaml("two", "data"));
    stead.wait("condition=Ready", "pod/two");
    assert_eq!(stead.shell("two", "cat /data/row"), "precious\n");
}

/// Puts 8 MiB of data into the trash, as if a volume had been deleted so many hours ago.
fn add_to_trash(stead: &Stead, name: &str, hours: u64) -> std::path::PathBuf {
    let deleted_at =
        UNIX_EPOCH.elapsed().expect("the clock is set").saturating_sub(Duration::from_hours(hours));
    let dir = stead.dir().join(format!("volumes/.trash/{name}@{}", deleted_at.as_secs()));
    std::fs::create_dir_all(dir.join("data")).expect("a directory");
    std::fs::write(dir.join("data/rows"), vec![7; 8 << 20]).expect("there is space");
    dir
}

/// Starts the set `log` with a volume of 16Mi, to which it appends while the file `/data/go` exists.
fn start_runaway(stead: &Stead) {
    let script = "trap exit TERM; while sleep 0.05; do \
                  [ -e /data/go ] && dd if=/dev/zero bs=1M count=1 >> /data/log 2>/dev/null; done";
    let container = json!({"name": "main", "image": "busybox", "command": ["sh", "-c", script],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let claim = json!({"metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}});
    let labels = json!({"app": "log"});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "log"}, "spec": {
        "selector": {"matchLabels": labels}, "volumeClaimTemplates": [claim],
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}}}});
    stead.apply(&set.to_string());
    stead.wait_for_pod_ready("log-0");
}

#[test]
#[ignore = "needs root"]
fn last_space_goes_neither_to_the_trash_nor_to_a_volume_over_its_size() {
    // The trash gives way below 192 MiB, and the reserve is 128 MiB.
    let disk = Disk::new("512m");
    let mut stead = Stead::start_in(disk.path(), "volumes-over-size", &["busybox"], &["--alert-delay", "1s"]);
    stead.apply(&(pvc_yaml("db", "").replace("1Mi", "1Gi") + "---\n" + &consumer_pod_yaml("db", "db")));
    stead.wait("condition=Ready", "pod/db");
    start_runaway(&stead);
    let [friday, today] =
        [("friday", 72), ("today", 1)].map(|(name, hours)| add_to_trash(&stead, name, hours));
    disk.fill(220 << 20);
    assert!(stead.run("volume ls").contains("InTrash (26 days left)"));

    let data = stead.dir().join("volumes").join(wait_for_bound_volume(&stead, "data-log-0")).join("data");
    File::create(data.join("go")).expect("a file");
    let wait_for_text = |stead: &Stead, command: &str| {
        poll(|| {
            let text = String::from_utf8_lossy(&stead.try_run(command).stdout).into_owned();
            if text.contains("pvc/data-log-0 is over its size") { Ok(text) } else { Err(text) }
        })
    };
    wait_for_text(&stead, "why sts/log");
    wait_for_text(&stead, "get alerts -o yaml");
    until("the old entry has given way", || !friday.exists());
    assert!(today.exists());
    stead.shell("db", "dd if=/dev/zero of=/data/rows bs=1M count=16");
    assert_eq!(stead.field("pod db", ".status.containerStatuses[0].restartCount"), "0");

    // Neither a restart of stead nor a new pod ends the stop.
    stead.stop();
    stead.up();
    stead.run("delete pod log-0");
    let explanation = wait_for_text(&stead, "why pod/log-0");
    assert!(explanation.contains("is stopped, so that the other volumes can still write"), "{explanation}");
    std::fs::remove_file(data.join("go")).expect("it exists");
    let resize = explanation.lines().find_map(|line| line.find("stead patch").map(|start| &line[start..]));
    paste(resize.expect("a command that resizes the PVC"));
    stead.wait_for_pod_ready("log-0");
}
